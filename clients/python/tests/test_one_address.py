"""Clients and workers that reach their server through one address."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
from collections.abc import Iterator

import httpx
import pytest
from conftest import eventually
from proxy import Proxy

import vectord
from vectord import _requests, _silence

ABSENT = [408, 502, 503, 504]


@pytest.fixture
def proxy(server: vectord.Server) -> Iterator[Proxy]:
    with contextlib.closing(Proxy(server.url)) as proxy:
        yield proxy


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shortens the waits. Only the client's patience can end a silent request."""
    monkeypatch.setattr(_silence, "PATIENCE_SECONDS", 0.25)
    monkeypatch.setattr(_requests, "WAIT_SECONDS", 0.25)
    monkeypatch.setattr(_requests, "ANSWER_SECONDS", 3600)
    monkeypatch.setattr(_silence, "ANSWER_SECONDS", 3600)


@pytest.mark.parametrize("status", ABSENT)
def test_calls_leave_a_connection_whose_node_is_away(proxy: Proxy, queue: str, status: int) -> None:
    with vectord.Client(proxy.url) as client:
        client.tasks.submit(queue)
        proxy.refuse(status)
        task = client.tasks.submit(queue)
        assert client.tasks.count(queue=queue) == 2

        proxy.refuse(status)
        with pytest.raises(vectord.Unavailable, match=f"^{status} Away$"):
            client.tasks.answer(task, "not repeated")

        client.tasks.get(task)
        proxy.refuse(status)
        events = client.tasks.stream(task)
        vectord.Client().tasks.cancel(task)
        assert [event.type for event in events] == ["end"]


@pytest.mark.usefixtures("hasty")
def test_submit_is_repeated_once_after_silence(proxy: Proxy, queue: str) -> None:
    with vectord.Client(proxy.url, retry_seconds=0) as client:
        client.tasks.submit(queue)
        proxy.vanish()
        client.tasks.submit(queue)
        assert client.tasks.count(queue=queue) == 2


@pytest.mark.usefixtures("hasty")
def test_idle_connections_go_with_a_silent_one(proxy: Proxy, queue: str) -> None:
    async def main() -> None:
        async with vectord.AsyncClient(proxy.url) as client:
            await asyncio.gather(*(client.tasks.submit(queue) for _ in range(5)))
            proxy.vanish()
            await client.tasks.submit(queue)
            assert await client.tasks.count(queue=queue) == 6

    asyncio.run(main())
    assert len(proxy.failed) == 1


def test_the_system_probes_connections(proxy: Proxy) -> None:
    probed: list[int] = []

    def look(response: httpx.Response) -> None:
        connection = response.extensions["network_stream"].get_extra_info("socket")
        probed.append(connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))

    with vectord.Client(proxy.url, http=httpx.Client(event_hooks={"response": [look]})) as client:
        client.queues.list()
    assert probed and all(probed)


@pytest.mark.usefixtures("hasty")
def test_worker_outlasts_faults(proxy: Proxy, client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue, url=proxy.url)
    runs: list[int] = []
    go_on = threading.Event()

    @worker.task
    def job(task: vectord.RunningTask) -> int:
        task.step("work", runs.append, task.attempt)
        go_on.wait()
        return task.attempt

    with worker:
        proxy.outage = 502
        eventually("a new registration", lambda: any(line.startswith(b"PUT /agents/") for line in proxy.failed))
        proxy.passed.clear()
        proxy.outage = 0

        eventually("a poll", lambda: any(b"/tasks/lease" in line for line in proxy.passed))
        proxy.vanish()
        task = client.tasks.submit(queue)
        eventually("a stored step", lambda: client.tasks.steps(task))

        proxy.vanish()
        go_on.set()
        client.tasks.result(task)
        client.tasks.result(client.tasks.submit(queue))
    assert len(runs) == 2


def test_server_learns_when_the_client_gives_up() -> None:
    limits: list[str | None] = []

    def answer(request: httpx.Request) -> httpx.Response:
        limits.append(request.headers.get("Vectord-Abandon-After-Ms"))
        return httpx.Response(404)

    with vectord.Client("http://one", http=httpx.Client(transport=httpx.MockTransport(answer))) as client:
        for call in (lambda: client.states.set("k", 1), lambda: client.states.get("k")):
            with contextlib.suppress(vectord.NotFound):
                call()
    assert limits == ["4000", None]
