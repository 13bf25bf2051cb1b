"""Tests the manual clock and crash tests. Package vectordtest has further cases for the server."""

from __future__ import annotations

import asyncio
import datetime
import http.server
import threading
import time
import uuid
from collections.abc import Iterator
from typing import Any
from unittest import mock

import httpx
import pytest
from conftest import needs_model

import vectord


@pytest.fixture(scope="module")
def manual() -> Iterator[vectord.Server]:
    with vectord.local(manual_clock=True) as server:
        yield server
    assert server.process.returncode == 0, "the server has failed, or an answer contradicts its description"


@pytest.fixture
def client(manual: vectord.Server) -> Iterator[vectord.Client]:
    with vectord.Client(manual.url) as client:
        yield client


@pytest.fixture
def worker(manual: vectord.Server, queue: str) -> vectord.Worker:
    return vectord.Worker(queue, url=manual.url, version="1", concurrency=2)


def test_schedules_retries_and_expiry_follow_the_clock(
    manual: vectord.Server, client: vectord.Client, worker: vectord.Worker, queue: str
) -> None:
    tries: list[str] = []

    def flaky(task_id: str) -> None:
        tries.append(task_id)
        if tries.count(task_id) == 1:
            raise OSError("not yet")

    @worker.task
    def daily(_: None, task: vectord.RunningTask) -> None:
        task.step("flaky", flaky, task.id)

    began = manual.clock.now()
    client.states.set("brief", 1, ttl=datetime.timedelta(days=2))
    client.schedules.set("daily", queue, every=datetime.timedelta(days=1))
    with worker:
        assert manual.clock.advance("3d") - began == datetime.timedelta(days=3)
        assert len(tries) == 5  # the third task waits for its backoff
        manual.clock.advance(datetime.timedelta(seconds=2))
        assert len(tries) == 6
    client.schedules.delete("daily")
    with pytest.raises(vectord.NotFound):
        client.states.get("brief")


def test_crash_test_passes_a_correct_function(manual: vectord.Server, worker: vectord.Worker, queue: str) -> None:
    bank = mock.Mock(**{"pay.return_value": "paid"})

    async def pay(amount: int) -> str:
        paid: str = bank.pay(amount)
        await asyncio.sleep(amount / 1000)  # so that one step runs while the other ends
        return paid

    @worker.task
    async def order(_: None, task: vectord.AsyncRunningTask) -> list[Any]:
        ticket = await task.step("ticket", lambda: uuid.uuid4().hex)
        paid = await asyncio.gather(task.step("a", pay, 1), task.step("b", pay, 20))
        await task.sleep("rest", datetime.timedelta(days=3))
        return [ticket, paid, await task.ask("Well?", name="review"), await task.receive("note")]

    with worker:
        report = manual.clock.crash_test(
            queue, effects=lambda: bank.mock_calls, answers={"review": "yes"}, messages={"default": [7]}
        )
    assert report.result[1:] == [["paid", "paid"], "yes", 7]
    assert len(report.crashes) >= 6


def test_crash_test_finds_an_effect_and_a_time(manual: vectord.Server, worker: vectord.Worker, queue: str) -> None:
    bank = mock.Mock()

    @worker.task
    def order(amount: int, task: vectord.RunningTask) -> dict[str, int]:
        bank.pay(amount)
        task.step("note", int)
        return {"at": time.time_ns()}

    with worker, pytest.raises(vectord.CrashTestFailed, match=r"an effect repeats: call\.pay\(5\)") as failure:
        manual.clock.crash_test(queue, 5, effects=lambda: bank.mock_calls, before=bank.reset_mock)
    assert [problem.kind for problem in failure.value.report.problems] == ["effect_repeats", "result_differs"]


def test_crash_test_reports_a_parked_task(manual: vectord.Server, worker: vectord.Worker, queue: str) -> None:
    @worker.task
    def order(_: None, task: vectord.RunningTask) -> None:
        task.step("pay", len, uuid.uuid4().hex)

    with worker, pytest.raises(vectord.CrashTestFailed, match=r'after the step "pay", a task is parked: .*pay'):
        manual.clock.crash_test(queue)


def test_bad_input_is_refused(manual: vectord.Server, server: vectord.Server) -> None:
    for duration in ("3 days", "-1s", -1, float("nan")):
        with pytest.raises(ValueError, match="duration"):
            manual.clock.advance(duration)
    with pytest.raises(vectord.InvalidRequest, match="by_ms"):
        manual.clock.advance("99999d")
    with pytest.raises(vectord.InvalidRequest, match="idempotency_key"):
        manual.clock.crash_test("q", idempotency_key="once")

    for refused in (server.clock.now, server.clock.settle, lambda: server.clock.crash_test("q")):
        with pytest.raises(vectord.VectordError, match="has a real clock"):
            refused()


@pytest.mark.long
def test_a_function_that_hangs_is_named(
    manual: vectord.Server, client: vectord.Client, worker: vectord.Worker, queue: str
) -> None:
    begun, go_on = threading.Event(), threading.Event()

    @worker.task
    def hang(_: None) -> None:
        begun.set()
        go_on.wait()

    clock = vectord.Clock(manual.url, timeout=2)
    with worker:
        task_id = client.tasks.submit(queue)
        begun.wait()
        with pytest.raises(vectord.Conflict, match=f"task {task_id} .* runs on"):
            clock.advance("1d")
        go_on.set()
        manual.clock.advance("1h")
    clock.close()
    assert client.tasks.get(task_id).attempt == 1


@pytest.mark.long
@needs_model
def test_texts_and_memories_work_while_the_clock_stands(
    manual: vectord.Server, client: vectord.Client, worker: vectord.Worker, queue: str
) -> None:
    @worker.task(examples=["give me my money back"])
    def refund(_: None) -> str:
        return "refund"

    @worker.task(examples=["where is my parcel"])
    def track(_: None) -> str:
        return "track"

    with worker:
        for text, function in [("I want a refund", "refund"), ("has my parcel been shipped?", "track")] * 2:
            task_id = client.tasks.submit(queue, text=text)
            manual.clock.settle()
            assert client.tasks.get(task_id).result == function

        client.tasks.submit(queue, text="I want a refund", tags=["nobody has this"])
        manual.clock.advance("300d")

    memories = client.memories("notes")
    memories.create()
    memories.add("the parcel is at the door", ttl=datetime.timedelta(days=1))
    assert len(memories.search("parcel")) == 1
    manual.clock.advance("2d")
    assert len(memories.search("parcel")) == 0
    client.purge()


@pytest.mark.long
def test_an_advance_waits_for_webhooks() -> None:
    received: list[bytes] = []

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            received.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(204)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{receiver.server_port}/"
        with vectord.local(manual_clock=True, options=["--webhook-urls", url]) as server:
            with vectord.Client(server.url) as client:
                for days in (1, 1, 9):
                    client.tasks.submit("q", deadline=server.clock.now() + datetime.timedelta(days=days))
            webhook = {"url": url, "secrets": ["whsec_" + "A" * 32]}
            httpx.put(f"{server.url}/queues/q/webhook", json=webhook).raise_for_status()

            server.clock.advance("1d")
            assert len(received) == 2
            server.clock.advance("30d")
            assert len(received) == 3
        receiver.shutdown()
