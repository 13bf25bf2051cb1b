"""Clients that are used before and after a fork."""

import asyncio
import concurrent.futures
import http.server
import json
import os
import signal
import threading
import traceback
from collections.abc import Callable, Iterator
from typing import Any

import httpx
import pytest
from conftest import GIVE_UP_SECONDS, eventually

import vectord

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")


def in_child(function: Callable[[], object]) -> None:
    """Calls a function in a forked process, where it must return a true value."""
    if (child := os.fork()) == 0:
        signal.alarm(GIVE_UP_SECONDS)
        try:
            os._exit(0 if function() else 1)
        except BaseException:
            traceback.print_exc()
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0


class Ports(http.server.BaseHTTPRequestHandler):
    """Answers a count with the client's port, which identifies the connection."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        body = json.dumps({"result": {"count": self.client_address[1]}}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Ports) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize("kind", ["one server", "two servers", "own http"])
def test_child_has_its_own_connection(url: str, kind: str) -> None:
    urls = [url, url + "/other"] if kind == "two servers" else url
    own = httpx.Client(limits=httpx.Limits(keepalive_expiry=None)) if kind == "own http" else None
    with vectord.Client(urls, http=own) as client:
        port = client.tasks.count()

        def child() -> bool:
            with client:
                return port != client.tasks.count() == client.tasks.count()

        in_child(child)
        client.tasks.count()  # fails if the child has closed the client
        assert own is None or client.tasks.count() == port


@pytest.mark.parametrize("own", [False, True])
def test_asynchronous_child(url: str, own: bool) -> None:
    client = vectord.AsyncClient(url, http=httpx.AsyncClient() if own else None)
    with asyncio.Runner() as runner:
        port = runner.run(client.tasks.count())

        async def child() -> bool:
            async with client:
                return await client.tasks.count() != port

        in_child(lambda: asyncio.run(child()))
        runner.run(client.tasks.count())
        runner.run(client.aclose())


def test_lock_that_is_held_at_the_fork(url: str) -> None:
    own: Any = httpx.Client()
    with vectord.Client(url, http=own) as client, own._transport._pool._optional_thread_lock:
        in_child(client.tasks.count)


def test_unknown_transport_is_refused(url: str) -> None:
    client = vectord.Client(url, http=httpx.Client(transport=httpx.BaseTransport()))
    in_child(lambda: pytest.raises(RuntimeError, client.tasks.count).match("after the fork"))


def test_both_processes_get_all_events(client: vectord.Client, queue: str) -> None:
    task = client.tasks.submit(queue)
    events = client.events(queue=queue)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        first = pool.submit(next, events)
        eventually("an event", lambda: client.tasks.submit(queue) and first.done())

    def sees_the_end() -> bool:
        return any(event.status == "cancelled" for event in events)

    in_child(lambda: client.tasks.cancel(task) and sees_the_end())
    assert sees_the_end()


def test_child_leaves_the_private_server_alone() -> None:
    with vectord.local() as server:
        private: Any = server

        def child() -> bool:
            closed = private.process.stdin.closed
            server.stop()
            return closed

        in_child(child)
        assert os.listdir(private._temporary)
        assert vectord.Client(server.url).tasks.count() == 0
