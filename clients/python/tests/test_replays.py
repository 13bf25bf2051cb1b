"""Each run of a function gets the same values and errors from its steps, and can undo its work."""

import asyncio
import collections
import contextlib
import dataclasses
import datetime
import decimal
import math
import threading
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

import anthropic
import openai
import pydantic
import pytest
from conftest import GIVE_UP_SECONDS, eventually
from model_server import Call, ModelServer, Reply
from test_steps import end_of, in_and_out_of_process, worker_of

import vectord
from vectord import AsyncRunningTask, RunningTask

ONCE = vectord.StepPolicy(retries=0)


def in_two_runs(client: vectord.Client, queue: str, work: Callable[[RunningTask], object]) -> list[Any]:
    """Returns what some work has returned or raised in its first run, and in a replay."""
    outcomes: list[Any] = []

    def main(task: RunningTask) -> None:
        try:
            outcomes.append(work(task))
        except Exception as e:
            outcomes.append(e)
        task.sleep("replay", 0)

    client.queues.set(queue, backoff={"initial_ms": 1, "factor": 1})
    with worker_of(queue, main):
        client.tasks.result(client.tasks.submit(queue), timeout=GIVE_UP_SECONDS)
    assert len(outcomes) == 2
    return outcomes


class Text(str):
    pass


def test_values_keep_their_classes(client: vectord.Client, queue: str) -> None:
    message = anthropic.types.Message.construct(id="1", content=[{"type": "text", "text": "Hello"}], unknown=1)
    values: list[Any] = [message, Text("a"), {1: (b"\xff", {decimal.Decimal("0.10")})}, collections.Counter("aab")]
    values.append(datetime.datetime(2030, 1, 2, tzinfo=datetime.UTC))
    for got in in_two_runs(client, queue, lambda task: task.step("a", lambda: values)):
        assert (got, repr(got), type(got[1])) == (values, repr(values), Text)


@pytest.mark.parametrize("value", [math.nan, pydantic.SecretStr("a"), threading.Lock()], ids=["nan", "secret", "lock"])
def test_values_that_would_change_are_refused(client: vectord.Client, queue: str, value: object) -> None:
    def main(task: RunningTask) -> None:
        task.step("a", lambda: {"in": [value]})

    with worker_of(queue, main):
        error = end_of(client, client.tasks.submit(queue)).error
    assert error and (error.code, error.step) == ("invalid_result", "a")


@pytest.mark.parametrize(("status", "requests"), [(200, 1), (401, 1), (500, 5)])
def test_client_of_openai(client: vectord.Client, queue: str, status: int, requests: int) -> None:
    with ModelServer(lambda _: Reply("Hello", [Call("look")], status)) as model:
        create = openai.OpenAI(base_url=model.url, api_key="none", max_retries=0).chat.completions.create
        messages = [{"role": "user", "content": "Hi"}]
        outcomes = in_two_runs(client, queue, lambda task: task.step("m", create, model="m", messages=messages))
    assert len(model.requests) == requests
    for got in outcomes:
        if status == 200:
            assert got.choices[0].message.tool_calls[0].function.name == "look"
        else:
            assert type(got) is {401: openai.AuthenticationError, 500: openai.InternalServerError}[status]
            assert (got.status_code, got.response.json()["error"]["message"]) == (status, "Hello")


class Declined(Exception):
    __slots__ = ("cents",)

    def __init__(self, card: str, *, cents: int) -> None:
        super().__init__(f"{card} is declined")
        self.cents, self.lock = cents, threading.Lock()


def test_errors_keep_their_classes(client: vectord.Client, queue: str) -> None:
    class Local(LookupError):
        pass

    def throw(error: Exception) -> None:
        raise error

    def catch(task: RunningTask, error: Exception) -> Any:
        with pytest.raises(type(error)) as caught:
            task.step(type(error).__name__, throw, error, policy=ONCE)
        return caught.value

    errors = [Declined("visa", cents=9), FileNotFoundError(2, "gone", "a.txt"), Local("a"), KeyError(1)]
    for got in in_two_runs(client, queue, lambda task: [catch(task, error) for error in errors]):
        assert list(map(str, got)) == list(map(str, errors))
        assert (got[0].cents, hasattr(got[0], "lock"), got[1].filename) == (9, False, "a.txt")


def test_input_hides_secrets(client: vectord.Client, queue: str) -> None:
    def search(query: str, api_key: str, openai_key: str) -> None:
        pass

    in_two_runs(client, queue, lambda task: task.step("a", search, "tea", api_key="swordfish", openai_key="tuna"))
    [task] = client.tasks.list(queue=queue)
    assert client.tasks.steps(task.task_id)[0].input == {"query": "tea", "api_key": "<hidden>", "openai_key": "<hidden>"}


def note(file: str, what: str) -> None:
    with open(file, "a") as notes:
        print(what, file=notes)


def trip(file: str, task: RunningTask) -> None:
    def fly() -> None:
        note(file, "flying")
        while True:
            threading.Event().wait(0.01)

    task.step("book", note, file, "booked")
    try:
        task.step("fly", fly)
    finally:
        task.step("unbook", note, file, "unbooked")


async def async_trip(file: str, task: AsyncRunningTask) -> None:
    async def fly() -> None:
        note(file, "flying")
        await asyncio.Event().wait()

    await task.step("book", note, file, "booked")
    try:
        await task.step("fly", fly)
    finally:
        await task.step("unbook", note, file, "unbooked")


@pytest.mark.long
@in_and_out_of_process
@pytest.mark.parametrize("kind", ["trip", "async_trip"])
def test_finally_undoes(client: vectord.Client, queue: str, tmp_path: Path, kind: str, processes: int) -> None:
    notes = tmp_path / "notes"
    client.queues.set(queue, cancel_grace_seconds=3600)
    with worker_of(queue, trip, async_trip, processes=processes):
        task = client.tasks.submit(queue, str(notes), type=kind)
        eventually("the flight", lambda: notes.exists() and "flying" in notes.read_text())
        client.tasks.cancel(task)
        assert end_of(client, task).status == "cancelled"
    assert notes.read_text().split() == ["booked", "flying", "unbooked"]


@pytest.mark.parametrize("kind", ["in_thread", "in_loop"])
def test_finally_after_a_block_that_has_ended(client: vectord.Client, queue: str, kind: str) -> None:
    """The cancellation comes after the answer, so no error is on its way when `finally` begins."""
    calls: list[str] = []

    def in_thread(task: RunningTask) -> None:
        task.step("start", calls.append, "start")
        try:
            task.ask("Done?")
        finally:
            task.step("stop", calls.append, "stop")
        with billing(task):
            try:
                pass
            finally:
                done()

    @contextlib.contextmanager
    def billing(task: RunningTask) -> Generator[None]:
        yield task.step("bill", calls.append, "bill")

    async def stop(task: AsyncRunningTask) -> None:
        await task.step("stop", calls.append, "stop")

    async def in_loop(task: AsyncRunningTask) -> None:
        await task.step("start", calls.append, "start")
        try:
            await task.ask("Done?")
        finally:
            await stop(task)
        await task.step("bill", calls.append, "bill")

    with worker_of(queue, in_thread, in_loop):
        task = client.tasks.submit(queue, type=kind)
        eventually("the question", lambda: client.tasks.get(task).status == "input_required")
        client.queues.pause(queue)
        client.tasks.answer(task, "yes")
        client.tasks.cancel(task)
        client.queues.resume(queue)
        assert (end_of(client, task).status, calls) == ("cancelled", ["start", "stop"])


def test_finally_does_not_undo_for_a_wait(client: vectord.Client, queue: str) -> None:
    calls: list[str] = []

    def main(task: RunningTask) -> None:
        try:
            task.sleep("nap", 0)
            task.step("work", calls.append, "work")
        finally:
            task.step("clean", calls.append, "clean")

    with worker_of(queue, main):
        client.tasks.result(client.tasks.submit(queue), timeout=GIVE_UP_SECONDS)
    assert calls == ["work", "clean"]


def decline() -> None:
    raise Declined("visa", cents=9)


@pytest.mark.parametrize("kind", ["gather", "group"])
@pytest.mark.parametrize("other", ["child", "question", "step"])
def test_first_error_wins_in_each_run(client: vectord.Client, queue: str, kind: str, other: str) -> None:
    """The other branch fails or goes on later, but a replay reaches it first."""
    calls: list[str] = []

    def hotel() -> None:
        raise vectord.Fail("no rooms")

    async def pack() -> None:
        calls.append("pack")
        await asyncio.Event().wait()

    async def branch(task: AsyncRunningTask) -> None:
        if other == "child":
            await task.call("hotel", hotel)
        elif other == "question":
            await task.ask("Anyone?", timeout=0)
        elif kind == "group":
            await task.step("pack", pack)

    async def main(task: AsyncRunningTask) -> None:
        try:
            if kind == "gather":
                await asyncio.gather(branch(task), task.step("card", decline, policy=ONCE))
            else:
                async with asyncio.TaskGroup() as group:
                    group.create_task(branch(task))
                    group.create_task(task.step("card", decline, policy=ONCE))
        except* Declined:
            await task.step("transfer", calls.append, "transfer")
        except* Exception:
            await task.step("voucher", calls.append, "voucher")
        await task.call("later", done)
        await task.sleep("again", 0)

    with worker_of(queue, main, hotel, done):
        client.tasks.result(client.tasks.submit(queue, type="main"), timeout=GIVE_UP_SECONDS)
    assert calls == ["pack"] * ((kind, other) == ("group", "step")) + ["transfer"]


def done() -> None:
    pass


@pytest.mark.parametrize("kind", ["gather", "group"])
def test_all_branches_undo(client: vectord.Client, queue: str, kind: str) -> None:
    calls: list[str] = []

    async def book(task: AsyncRunningTask, name: str, undo_steps: int) -> None:
        await task.step(name, done)
        try:
            await task.ask(name)
        except vectord.Stopped:
            for n in range(undo_steps):
                await task.step(f"undo {name} {n}", calls.append, f"{name} {n}")
            raise

    async def main(task: AsyncRunningTask) -> None:
        branches = book(task, "a", 1), book(task, "b", 4)
        if kind == "gather":
            await asyncio.gather(*branches)
        else:
            async with asyncio.TaskGroup() as group:
                for branch in branches:
                    group.create_task(branch)

    with worker_of(queue, main):
        task = client.tasks.submit(queue)
        eventually("the questions", lambda: client.tasks.get(task).status == "input_required")
        client.tasks.cancel(task)
        assert (end_of(client, task).status, client.tasks.get(task).error) == ("cancelled", None)
    assert sorted(calls) == ["a 0", "b 0", "b 1", "b 2", "b 3"]


@dataclasses.dataclass
class Price:
    item: str = ""
    cents: int = 0


@pytest.mark.parametrize("stored", [{"item": "tea"}, {"item": "tea", "cents": 0, "euros": 7}, {"euros": 7}])
def test_renamed_field_parks(client: vectord.Client, queue: str, stored: dict[str, Any]) -> None:
    """New code may add a field or remove one."""

    def main(task: RunningTask) -> None:
        task.step("price", lambda: stored, returns=Price if task.attempt > 1 else None)
        if task.attempt == 1:
            raise vectord.Retry(after=0)

    with worker_of(queue, main):
        id = client.tasks.submit(queue)
        eventually("an end", lambda: (task := client.tasks.get(id)).parked or task.status == "completed")
        assert bool(client.tasks.get(id).parked) == ("item" not in stored)
