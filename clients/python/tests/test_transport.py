"""How the client repeats requests, without a real server."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable

import httpx
import pytest

import vectord
from vectord import _alive

SERVERS = ["http://a", "http://b", "http://c"]

Answer = Callable[[httpx.Request], httpx.Response]


class Cluster:
    """Servers of which only a has a problem. `asked` has a letter for each request."""

    def __init__(self, a: Answer, others: Answer) -> None:
        self.asked = ""
        self._a = a
        self._others = others
        self.client = vectord.Client(SERVERS, http=httpx.Client(transport=httpx.MockTransport(self._answer)))

    def _answer(self, request: httpx.Request) -> httpx.Response:
        if request.url.path != "/livez":
            self.asked += request.url.host
        return self._a(request) if request.url.host == "a" else self._others(request)


def says(value: object) -> Answer:
    return lambda request: httpx.Response(200, json=value)


def refuses(request: httpx.Request) -> httpx.Response:
    raise httpx.ConnectError("refused", request=request)


def loses_answer(request: httpx.Request) -> httpx.Response:
    raise httpx.ReadError("reset", request=request)


def unavailable(request: httpx.Request) -> httpx.Response:
    return httpx.Response(503)


def takes(seconds: float, request: httpx.Request) -> None:
    """Pretends to need some time, a hundred times as fast."""
    limit = request.extensions["timeout"]["read"]
    time.sleep(min(seconds, limit) / 100)
    if seconds > limit:
        raise httpx.ReadTimeout("it took too long", request=request)


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_alive, "HANGS_SECONDS", _alive.HANGS_SECONDS / 100)


@pytest.mark.parametrize("problem", [refuses, loses_answer, unavailable])
def test_flags_leave_a_failed_server(problem: Answer) -> None:
    cluster = Cluster(problem, says({"value": 2}))
    assert [cluster.client.flags.evaluate("boost", 1) for _ in range(3)] == [2, 2, 2]
    assert cluster.asked == "abbb"

    nowhere = Cluster(problem, problem)
    assert nowhere.client.flags.evaluate("boost", 1) == 1
    assert nowhere.asked == "abc", "each server is asked once"


@pytest.mark.usefixtures("hasty")
def test_slow_requests_stay_at_their_server() -> None:
    def slow(request: httpx.Request) -> httpx.Response:
        if request.url.path != "/livez":
            takes(25, request)
        return httpx.Response(200, json={"result": {"memories": []}})

    cluster = Cluster(slow, slow)
    cluster.client.memories("notes").search("Where does she live?")
    assert cluster.asked == "a"


@pytest.mark.usefixtures("hasty")
def test_requests_leave_a_server_that_hangs() -> None:
    def hangs(request: httpx.Request) -> httpx.Response:
        takes(1000, request)
        raise AssertionError("unreachable")

    begin = time.monotonic()
    cluster = Cluster(hangs, says({"result": {"queues": []}}))
    cluster.client.queues.list()
    assert cluster.asked == "ab"
    assert time.monotonic() - begin < 0.3, "it did not wait for the timeout"


@pytest.mark.usefixtures("hasty")
def test_async_requests_leave_only_a_server_that_hangs() -> None:
    asked = ""

    async def answer(request: httpx.Request) -> httpx.Response:
        nonlocal asked
        living = request.url.host == "b"
        if request.url.path != "/livez":
            asked += request.url.host
            await asyncio.sleep(0.1 if living else 10)
        elif not living:
            raise httpx.ReadTimeout("no sign of life", request=request)
        return httpx.Response(200, json={"result": {"queues": []}})

    async def main() -> None:
        http = httpx.AsyncClient(transport=httpx.MockTransport(answer))
        async with vectord.AsyncClient(SERVERS, http=http) as client:
            await client.queues.list()

    asyncio.run(asyncio.wait_for(main(), 5))
    assert asked == "ab"


HARMFUL: dict[str, Callable[[vectord.Client], object]] = {
    "forget": lambda client: client.memories("notes").forget_all(user_id="ada"),
    "change": lambda client: client.tasks.change("delete", queue="q"),
    "redrive": lambda client: client.tasks.redrive("q"),
    "delete": lambda client: client.queues.delete("q", force=True),
    "remove": lambda client: client.agents.remove("a"),
}


@pytest.mark.parametrize("request_name", HARMFUL)
def test_harmful_requests_are_not_repeated(request_name: str) -> None:
    cluster = Cluster(loses_answer, says({"result": {}}))
    with pytest.raises(vectord.Unavailable):
        HARMFUL[request_name](cluster.client)
    assert cluster.asked == "a"


def test_events_leave_a_server_that_refuses_them() -> None:
    event = (
        'data: {"id": 5, "type": "queued", "task_id": "t", "queue": "q", "status": "queued", "attempt": 0, '
        '"time": "2026-01-01T00:00:00Z"}\n\n'
    )
    cluster = Cluster(unavailable, lambda _: httpx.Response(200, text=event))
    assert next(cluster.client.events(queue="q")).id == 5
    assert cluster.asked == "ab"


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
@pytest.mark.parametrize("follows", [False, True])
def test_redirects_are_refused(status: int, follows: bool) -> None:
    asked: list[str] = []

    def answer(request: httpx.Request) -> httpx.Response:
        asked.append(request.url.host)
        return httpx.Response(status, headers={"Location": "http://stranger/"})

    def f(call: Callable[[], object]) -> None:
        asked.clear()
        with pytest.raises(vectord.VectordError, match="redirects to http://stranger/") as raised:
            call()
        assert (raised.value.status, raised.value.code, asked) == (status, "redirect", ["a"])

    http = httpx.Client(transport=httpx.MockTransport(answer), follow_redirects=follows)
    client = vectord.Client("http://a", "key", http=http)
    f(lambda: client.states.get("plan"))
    f(lambda: client.tasks.submit("reports", 1))
    f(lambda: list(client.tasks.stream("0199a5e4-7c01-7c30-ab43-5d7f8e90a1b2")))


def test_slow_requests_succeed_at_one_address() -> None:
    limits: list[float] = []

    def slow(request: httpx.Request) -> httpx.Response:
        limits.append(request.extensions["timeout"]["read"])
        if limits[-1] < 25:
            raise httpx.ReadTimeout("it took too long", request=request)
        return httpx.Response(200, json={"result": {"memories": [], "deleted": 0}})

    def f(call: Callable[[vectord.Memories], object], want: list[int]) -> None:
        limits.clear()
        client = vectord.Client("http://a", retry_seconds=20, http=httpx.Client(transport=httpx.MockTransport(slow)))
        call(client.memories("notes"))
        assert [int(limit) for limit in limits] == want

    f(lambda memories: memories.search("Where does she live?"), [4, 8, 35])
    f(lambda memories: memories.search("long " * 30_000), [35])
    f(lambda memories: memories.forget_all(user_id="ada"), [35])


@pytest.mark.parametrize("ending", ["", 'event: error\ndata: {"error": "Service unavailable: no leader"}\n\n'])
def test_events_continue_when_their_node_ends_them(ending: str) -> None:
    def event(number: int, status: str) -> str:
        fields = {"id": number, "type": status, "task_id": "t", "queue": "q", "status": status, "attempt": 0}
        return f"data: {json.dumps(fields | {'time': '2026-01-01T00:00:00Z'})}\n\n"

    def cut_off(request: httpx.Request) -> httpx.Response:
        if request.url.path == "/tasks/t":
            return httpx.Response(200, json={"result": {"status": "completed"}})
        return httpx.Response(200, text=event(5, "queued") + ending)

    def healthy(request: httpx.Request) -> httpx.Response:
        assert request.headers["Last-Event-ID"] == "5"
        return httpx.Response(200, text=event(6, "completed"))

    assert [event.id for event in Cluster(cut_off, healthy).client.events(task_id="t")] == [5, 6]
