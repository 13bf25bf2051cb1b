"""Steps, waits and output, in every mode of running a function."""

import asyncio
import concurrent.futures
import contextlib
import dataclasses
import email.utils
import hashlib
import logging
import re
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pydantic
import pytest
from conftest import GIVE_UP_SECONDS, eventually

import vectord
from vectord import AsyncRunningTask, RunningTask

log = logging.getLogger("agent")
log.setLevel(logging.INFO)

QUICK: Any = {"initial_ms": 1, "factor": 1}
in_and_out_of_process = pytest.mark.parametrize("processes", [0, 1])


@pytest.fixture(autouse=True)
def quick_attempts(client: vectord.Client, queue: str) -> None:
    client.queues.set(queue, backoff=QUICK)


def worker_of(queue: str, *functions: Callable[..., Any], **options: Any) -> vectord.Worker:
    worker = vectord.Worker(queue, **options)
    for function in functions:
        worker.task(function)
    return worker


def end_of(client: vectord.Client, task_id: str) -> vectord.Task:
    client.tasks.results([task_id], return_exceptions=True, timeout=GIVE_UP_SECONDS)
    return client.tasks.get(task_id)


def steps_of(client: vectord.Client, task_id: str) -> dict[str, str]:
    return {step.name: step.status for step in client.tasks.steps(task_id)}


@dataclasses.dataclass
class Plan:
    numbers: list[int]


def pay(file: str, what: str) -> Plan:
    """Stands for a call that costs money."""
    with open(file, "a") as bill:
        print(what, file=bill)
    log.info("paid for %s", what)
    return Plan([1, 2])


def double(number: int) -> int:
    if number < 0:
        raise vectord.Fail("negative", code="sign")
    return 2 * number


def agent(bill: str, task: RunningTask) -> list[Any]:
    plan = task.step("plan", pay, bill, "plan")
    if task.attempt == 1:
        raise ConnectionError("after the plan")
    doubled = task.gather([task.spawn(f"double {n}", "double", n) for n in plan.numbers])
    total = task.call("total", "double", sum(doubled))
    task.sleep("nap", 0.01)
    answer = task.ask("OK?")

    def write() -> str:
        task.stream("a\u2028b")
        task.stream({"n": 2})
        return task.idempotency_key

    return [total, answer, task.step("write", write)]


async def async_agent(bill: str, task: AsyncRunningTask) -> list[Any]:
    plan = await task.step("plan", pay, bill, "plan")
    if task.attempt == 1:
        raise ConnectionError("after the plan")
    doubled = await task.gather([await task.spawn(f"double {n}", "double", n) for n in plan.numbers])
    total = await task.call("total", "double", sum(doubled))
    await task.sleep("nap", 0.01)
    answer = await task.ask("OK?")

    async def write() -> str:
        await task.stream("a\u2028b")
        await task.stream({"n": 2})
        return task.idempotency_key

    return [total, answer, await task.step("write", write)]


@in_and_out_of_process
@pytest.mark.parametrize("kind", ["agent", "async_agent"])
def test_whole_run(client: vectord.Client, queue: str, tmp_path: Path, kind: str, processes: int) -> None:
    """One place is enough for a parent and its children, and two attempts for all the waits."""
    bill = tmp_path / "bill"
    with worker_of(queue, agent, async_agent, double, processes=processes):
        task = client.tasks.submit(queue, str(bill), type=kind, max_attempts=2)
        eventually("the question", lambda: client.tasks.get(task).status in ("input_required", "failed"))
        with pytest.raises(TimeoutError):
            client.runs.wait(task, timeout=0)
        client.tasks.answer(task, "yes")
        events = list(client.tasks.stream(task))
        run = client.runs.wait(task)
    assert client.tasks.result(task) == [12, "yes", f"{task}-{hashlib.sha256(b'write').hexdigest()[:16]}"]
    assert bill.read_text() == "plan\n"
    assert (run.status, [one.parent_id for one in run.tasks]) == ("completed", [None, task, task, task])
    chunks = [event for event in events if event.type == "chunk"]
    assert [(event.step, event.chunk) for event in chunks] == [("write", "a\u2028b"), ("write", {"n": 2})]
    assert list(client.tasks.stream(task, after=chunks[0].id))[0] == chunks[1]
    assert (events[-1].type, events[-1].status) == ("end", "completed")
    kinds = [step.kind for step in client.tasks.steps(task)]
    assert kinds == ["function", "task", "task", "task", "sleep", "question", "function"]
    [line] = client.tasks.logs(task).logs
    assert (line.log, line.level, line.step, line.attempt) == ("paid for plan", "info", "plan", 1)


class Cat(pydantic.BaseModel):
    lives: int


class Dog(pydantic.BaseModel):
    tricks: int


def test_types_of_results(client: vectord.Client, queue: str) -> None:
    def cats() -> "list[Cat]":
        return [Cat(lives=9)]

    def pet() -> Cat | Dog:
        return Dog(tricks=1)

    def typed(task: RunningTask) -> str:
        values = [
            task.step("plain", lambda: (1, Plan([]))),
            task.step("named", lambda: {"numbers": [3]}, returns=Plan),
            task.step("cats", cats),
            task.step("pet", pet),
        ]
        seen.append(values)
        return repr(task.call("child", "double", 1, returns=float))

    seen: list[Any] = []
    with worker_of(queue, typed, double):
        assert client.tasks.result(client.tasks.submit(queue, type="typed")) == "2.0"
    assert seen == 2 * [[(1, Plan([])), Plan([3]), [Cat(lives=9)], Dog(tricks=1)]]


def test_redrive_continues_at_the_failed_step(client: vectord.Client, queue: str) -> None:
    users: dict[str, int] = {}
    calls: list[str] = []

    def look_up(task: RunningTask) -> int:
        task.step("first", calls.append, "first")
        return task.step("user", lambda: users["eve"])

    with worker_of(queue, look_up):
        task = client.tasks.submit(queue, max_attempts=1)
        error = end_of(client, task).error
        assert error and (error.code, error.step) == ("KeyError", "user")
        assert 'users["eve"]' in (error.traceback or "")
        assert steps_of(client, task) == {"first": "completed", "user": "failed"}
        users["eve"] = 7
        client.tasks.redrive(queue)
        assert client.tasks.result(task) == 7
    assert calls == ["first"]


def test_mistakes_are_final(client: vectord.Client, queue: str) -> None:
    """They hold even if the function catches them. Only blocking_wait is raised again here."""
    mistakes: list[Callable[[RunningTask], object]] = []

    def mistaken(number: int, task: RunningTask) -> None:
        try:
            mistakes[number](task)
        except vectord.Fail as e:
            if e.code == "blocking_wait":
                raise

    def f(code: str, mistake: Callable[[RunningTask], object]) -> None:
        mistakes.append(mistake)
        task = end_of(client, client.tasks.submit(queue, len(mistakes) - 1, type="mistaken"))
        assert (task.error and task.error.code, task.attempt) == (code, 1)

    with worker_of(queue, mistaken):
        f("duplicate_step", lambda task: [task.step("a", int), task.step("a", int)])
        f("nested_step", lambda task: task.step("a", task.sleep, "b", 1))
        f("nested_step", lambda task: task.step("a", task.submit, queue))
        f("invalid_step", lambda task: task.step("x" * 129, int))
        f("invalid_result", lambda task: task.step("a", object))
        f("invalid_result", lambda task: task.step("a", lambda: "x" * (16 << 20)))
        f("invalid_result", lambda task: task.step("a", str, returns=Plan))
        f("invalid_payload", lambda task: task.spawn("a", "double", object()))
        f("blocking_wait", lambda task: client.tasks.result(task.id))
        f("blocking_wait", lambda task: client.runs.wait(task.id))


def test_mistakes_with_await(client: vectord.Client, queue: str) -> None:
    paid: list[str] = []

    async def forgetful(mistake: str, task: AsyncRunningTask) -> None:
        loose: Any = task
        match mistake:
            case "coroutine":
                await loose.step("a", asyncio.sleep(0))
            case "value":
                await loose.step("a", "text")
            case "truth":
                if loose.ask("Pay?"):
                    paid.append(mistake)
            case "comparison":
                if loose.ask("Pay?") != "no":
                    paid.append(mistake)
            case "dropped":
                loose.sleep("nap", 60)
                await task.step("pay", paid.append, mistake)
            case "spawns":
                await task.gather([loose.spawn("a", "double", 1)])
            case _:
                kept.append(task.stream("last"))

    def f(mistake: str, code: str) -> None:
        task = end_of(client, client.tasks.submit(queue, mistake))
        assert (task.error and task.error.code, task.attempt, paid) == (code, 1, [])

    kept: list[object] = []
    with worker_of(queue, forgetful):
        f("coroutine", "invalid_step")
        f("value", "invalid_step")
        for mistake in ("truth", "comparison", "dropped", "spawns", "kept"):
            f(mistake, "missing_await")
    kept.clear()


def test_errors_explain_themselves(client: vectord.Client, queue: str) -> None:
    loose: Any = client
    with pytest.raises(TypeError, match="expected a datetime"):
        loose.tasks.submit(queue, deadline=60)
    with pytest.raises(TypeError, match="no duration"):
        loose.tasks.submit(queue, delay="1s")
    task = client.tasks.submit(queue, type="parent")
    with worker_of(queue, double):
        reason = eventually("a reason", lambda: client.tasks.get(task).waiting_reason)
        with pytest.raises(TimeoutError) as waiting:
            client.tasks.result(task, timeout=0)
    assert f"is queued ({reason})" in str(waiting.value)
    worker = vectord.Worker(queue)

    @worker.task(type="twice")
    def child(number: int) -> int:
        return double(number)

    @worker.task
    def parent(task: RunningTask) -> None:
        task.step("negate", double, -task.call("child", child, 1))

    with worker, pytest.raises(vectord.TaskFailed) as failure:
        client.tasks.result(task)
    assert failure.value.step == "negate" and "in double" in (failure.value.traceback or "")
    failure.match(f"vectord tasks redrive {task}$")
    with pytest.raises(vectord.TaskEnded):
        client.tasks.answer(task, "late")


def test_blocking_call_in_the_loop(client: vectord.Client, queue: str) -> None:
    async def blocks(task: RunningTask) -> None:
        task.step("a", int)

    with worker_of(queue, blocks), pytest.raises(vectord.TaskFailed, match="AsyncRunningTask"):
        client.tasks.result(client.tasks.submit(queue))


def test_refused_step_spares_the_others(client: vectord.Client, queue: str) -> None:
    together = threading.Barrier(8)

    def parent(priority: int, task: RunningTask) -> None:
        together.wait()
        task.spawn("child", "nobody", priority=priority)

    with worker_of(queue, parent, concurrency=8):
        ids = client.tasks.submit_many(queue, [{"type": "parent", "payload": 99 if i == 3 else 1} for i in range(8)])
        ended = [end_of(client, one) for one in ids]
    assert [(task.status, task.attempt) for task in ended] == [
        ("failed" if i == 3 else "completed", 1) for i in range(8)
    ]


def test_concurrent_steps_keep_their_order(client: vectord.Client, queue: str) -> None:
    """Phases in which a task sends alone alternate with those in which requests are shared."""

    def busy(task: RunningTask) -> None:
        def count(thread: int) -> None:
            for n in range(30):
                task.step(f"{thread} {n}", task.stream if n % 5 == 0 else len, [thread, n])

        count(0)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(count, (1, 2, 3)))

    with worker_of(queue, busy, concurrency=2):
        for task in client.tasks.submit_many(queue, [{"max_attempts": 1} for _ in range(3)]):
            chunks = [event.chunk for event in client.tasks.stream(task) if event.type == "chunk"]
            assert sorted(chunks, key=lambda chunk: chunk[0]) == [[t, n] for t in range(4) for n in range(0, 30, 5)]
            assert list(steps_of(client, task).values()) == 120 * ["completed"]


def test_failed_child(client: vectord.Client, queue: str) -> None:
    def tolerant(task: RunningTask) -> list[Any]:
        good, bad = task.gather([task.spawn("a", "double", 1), task.spawn("b", "double", -1)], return_exceptions=True)
        return [good, bad.step, bad.error.code]

    async def strict(task: AsyncRunningTask) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(task.call("bad", "double", -1))

    with worker_of(queue, tolerant, strict, double):
        assert client.tasks.result(client.tasks.submit(queue, type="tolerant")) == [2, "b", "sign"]
        task = end_of(client, client.tasks.submit(queue, type="strict"))
    assert task.error and (task.error.code, task.error.step, task.attempt) == ("child_failed", "bad", 2)


def test_error_of_child_stays_in_its_queue(client: vectord.Client, queue: str) -> None:
    def parent(task: RunningTask, child_queue: str) -> None:
        task.call("bad", "double", -1, queue=child_queue)

    with worker_of(queue, parent, double), worker_of(queue + "-2", double):
        for child_queue in queue, queue + "-2":
            error = end_of(client, client.tasks.submit(queue, child_queue, type="parent")).error
            assert error and error.code == "child_failed"
            words = re.findall(r"\w+", f"{error.message} {error.traceback}")
            assert ["sign" in words, "negative" in words] == 2 * [child_queue == queue]


def test_delete_with_run(client: vectord.Client, queue: str) -> None:
    def parent(task: RunningTask) -> None:
        task.call("a", "double", 1)

    with worker_of(queue, parent, double):
        client.tasks.result(client.tasks.submit(queue, type="parent"))
    assert client.tasks.change("delete", queue=queue, type="parent", with_run=True) == 2


def test_suspension_holds(client: vectord.Client, queue: str) -> None:
    paid: list[Any] = []

    async def careless(task: AsyncRunningTask) -> None:
        [answer] = await asyncio.gather(task.ask("Pay?"), return_exceptions=True)
        await asyncio.gather(task.step("pay", paid.append, answer), return_exceptions=True)

    with worker_of(queue, careless):
        task = client.tasks.submit(queue)
        eventually("the question", lambda: client.tasks.get(task).status == "input_required")
        client.tasks.answer(task, "yes")
        client.tasks.result(task)
    assert paid == ["yes"]


@pytest.mark.parametrize("other", ["waits", "fails"])
@pytest.mark.parametrize("kind", ["gather", "group", "threads"])
def test_running_steps_finish(client: vectord.Client, queue: str, kind: str, other: str) -> None:
    """A step that still runs when its function ends is stored, and does not run again."""
    began, ended = threading.Event(), threading.Event()
    calls: list[int] = []

    def slow() -> None:
        calls.append(1)
        began.set()
        ended.wait()
        time.sleep(0.05)  # gives a wrong worker the time to end the lease

    async def branch(task: AsyncRunningTask) -> None:
        await asyncio.to_thread(began.wait)
        if other == "fails" and task.attempt == 1:
            raise ValueError("beside a step")
        ended.set()  # a wait in a branch lets the step finish first
        await task.sleep("nap", 0)

    async def gather(task: AsyncRunningTask) -> None:
        try:
            await asyncio.gather(task.step("slow", asyncio.to_thread, slow), branch(task))
        finally:
            ended.set()

    async def group(task: AsyncRunningTask) -> None:
        try:
            async with asyncio.TaskGroup() as members:
                members.create_task(task.step("slow", asyncio.to_thread, slow))
                members.create_task(branch(task))
        finally:
            ended.set()

    def threads(task: RunningTask) -> None:
        if task.attempt == 1:
            threading.Thread(target=task.step, args=("slow", slow)).start()
        began.wait()
        try:
            if other == "fails" and task.attempt == 1:
                raise ValueError("beside a step")
            task.sleep("nap", 0)
        finally:
            ended.set()

    with worker_of(queue, gather, group, threads):
        task = client.tasks.submit(queue, type=kind)
        client.tasks.result(task)
    assert (calls, steps_of(client, task)) == ([1], {"slow": "completed", "nap": "completed"})


@pytest.mark.parametrize("kind", ["coroutines", "threads"])
def test_concurrent_waits_are_collected(client: vectord.Client, queue: str, kind: str) -> None:
    async def coroutines(task: AsyncRunningTask) -> list[int]:
        return await asyncio.gather(*(task.call(f"child {n}", "double", n) for n in range(3)))

    def threads(task: RunningTask) -> list[int]:
        together = threading.Barrier(3)

        def call(n: int) -> int:
            child = task.spawn(f"child {n}", "double", n)
            together.wait()
            return task.gather([child])[0]

        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            return list(pool.map(call, range(3)))

    with worker_of(queue, coroutines, threads, double):
        task = end_of(client, client.tasks.submit(queue, type=kind))
    assert (task.result, task.attempt) == ([0, 2, 4], 2)


def test_timeout_around_a_step(client: vectord.Client, queue: str) -> None:
    """A step that the function has given up does not keep the task."""

    async def give_up(task: AsyncRunningTask) -> None:
        async with asyncio.timeout(0.01):
            await task.step("call", asyncio.Event().wait)

    async def impatient(then: str, task: AsyncRunningTask) -> str:
        if then == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(give_up(task))
        try:
            await give_up(task)
        except TimeoutError:
            if then == "raise":
                raise
        return await task.step("call", lambda: "again") if then == "repeat" else "returned"

    def f(then: str, expected: str) -> None:
        task = end_of(client, client.tasks.submit(queue, then, max_attempts=1))
        assert (task.error.code if task.error else task.result) == expected

    with worker_of(queue, impatient):
        f("repeat", "again")
        f("return", "returned")
        f("raise", "TimeoutError")
        f("group", "TimeoutError")


@pytest.mark.parametrize("way", ["timeout", "wait_for", "race", "group", "late", "child", "old child", "handler"])
def test_step_that_was_given_up(client: vectord.Client, queue: str, way: str) -> None:
    """A replay takes the fallback too, although the card would now be charged at once."""
    charges: list[int] = []

    async def pay(task: AsyncRunningTask) -> Any:
        began, may_end = asyncio.Event(), asyncio.Event()

        async def card() -> str:
            charges.append(task.attempt)
            began.set()
            if task.attempt == 1:
                await may_end.wait()
            return "card"

        async def by_card() -> Any:
            if way == "wait_for":
                return await asyncio.wait_for(task.step("card", card), 0.05)
            if way == "group":
                async with asyncio.timeout(0.05), asyncio.TaskGroup() as group:
                    return group.create_task(task.step("card", card))
            if way != "race":
                async with asyncio.timeout(0.05):
                    try:
                        return await task.step("card", card)
                    except Exception:
                        return "a handler that the timeout passes by"
            steps = [asyncio.ensure_future(task.step(*one)) for one in (("card", card), ("other", began.wait))]
            await asyncio.wait(steps, return_when=asyncio.FIRST_COMPLETED)
            if steps[0].cancel():
                await asyncio.wait(steps)
                raise TimeoutError
            return steps[0].result()

        async def helper() -> str:
            return await task.step("card", card)

        if way == "old child":
            invoice = await task.spawn("invoice", double, 1)
            try:
                return await by_card()
            except TimeoutError:
                return (await task.gather([invoice]))[0]
        if way == "handler":  # of a task group's error, which has not cancelled the card
            try:
                raise ExceptionGroup("earlier", [ValueError()])
            except ExceptionGroup:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(helper(), 0.05)
                await task.sleep("replay", 0.001)
                return 2
        try:
            paid = await by_card()
        except TimeoutError:
            if way == "late":  # the card succeeds after all, before the fallback begins
                may_end.set()
                await asyncio.to_thread(eventually, "the card", lambda: steps_of(client, task.id).get("card") == "completed")
            paid = await (task.call("transfer", double, 1) if way == "child" else task.step("transfer", lambda: 2))
        await task.sleep("replay", 0.001)
        return paid

    with worker_of(queue, pay, double):
        task = end_of(client, client.tasks.submit(queue, type="pay"))
    assert (task.result, charges) == (2, [1])


def test_step_that_a_failed_group_has_cancelled(client: vectord.Client, queue: str) -> None:
    """The error comes from no step, and the next attempt does not have it."""

    async def load(task: AsyncRunningTask) -> str:
        began = asyncio.Event()

        async def read() -> str:
            began.set()
            await asyncio.sleep(3600 if task.attempt == 1 else 0)
            return "read"

        async def flaky() -> None:
            await began.wait()
            if task.attempt == 1:
                raise ConnectionError

        try:
            raise KeyError("an earlier error")
        except KeyError:
            async with asyncio.TaskGroup() as group:
                reading = group.create_task(task.step("read", read))
                group.create_task(flaky())
        finally:
            await task.step("audit", lambda: None)
        return reading.result()

    with worker_of(queue, load):
        assert end_of(client, client.tasks.submit(queue)).result == "read"


@pytest.mark.long
def test_timeout_that_new_code_has_removed(client: vectord.Client, queue: str) -> None:
    async def pay(task: AsyncRunningTask) -> None:
        try:
            async with asyncio.timeout(0.05 if task.attempt == 1 else None):
                await task.step("card", asyncio.Event().wait)
        except TimeoutError:
            await task.sleep("deployment", 0.001)

    with worker_of(queue, pay):
        task_id = client.tasks.submit(queue)
        eventually("parking", lambda: client.tasks.get(task_id).parked)


def test_values_of_other_types(client: vectord.Client, queue: str) -> None:
    def chat(task: RunningTask) -> str:
        one = task.receive("one", returns=str)
        _, two = task.first("two", message=vectord.Receive(returns=str), late=vectord.Sleep(3600))
        return one + two + task.ask("Where?", name="w" * 128, returns=str)

    with worker_of(queue, chat):
        task_id = client.tasks.submit(queue)
        for message in (1, 2, "a", 3, "b"):
            client.tasks.send(task_id, message)
        for answer in (10115, "c"):
            eventually("a question", lambda: client.tasks.get(task_id).status == "input_required")
            client.tasks.answer(task_id, answer)
        assert end_of(client, task_id).result == "abc"
    assert [line.level for line in client.tasks.logs(task_id).logs] == 4 * ["warning"]


def test_accepted_message_that_no_longer_fits(client: vectord.Client, queue: str) -> None:
    def chat(task: RunningTask) -> None:
        task.receive("one", returns=str if task.has_step("two") else int)
        task.receive("two")

    with worker_of(queue, chat):
        task_id = client.tasks.submit(queue)
        for message in (1, 2):
            client.tasks.send(task_id, message)
        eventually("parking", lambda: client.tasks.get(task_id).parked)


def test_child_cannot_undo(client: vectord.Client, queue: str) -> None:
    def book(task: RunningTask) -> None:
        task.step("book", lambda: 1)
        try:
            task.ask("Keep it?")
        except vectord.Stopped:
            task.call("unbook", double, 1)
            raise

    with worker_of(queue, book):
        task_id = client.tasks.submit(queue)
        eventually("a question", lambda: client.tasks.get(task_id).status == "input_required")
        client.tasks.cancel(task_id)
        task = end_of(client, task_id)
    assert (task.status, task.error and task.error.code) == ("cancelled", "not_undone")


def test_delays(client: vectord.Client, queue: str) -> None:
    afters: list[Any] = []

    def limited(number: int, task: RunningTask) -> None:
        if task.attempt == 1:
            raise vectord.Retry("429", after=afters[number], whole_queue=afters[number] == 3600)

    def submit(after: object) -> str:
        afters.append(after)
        return client.tasks.submit(queue, len(afters) - 1, max_attempts=1)

    with worker_of(queue, limited):
        for after in (0, 0.001, "0", email.utils.formatdate(usegmt=True)):
            assert end_of(client, submit(after)).status == "completed"
        for after in ("soon", -1, float("nan"), object()):
            error = end_of(client, submit(after)).error
            assert error and "expected seconds or an HTTP date" in (error.message or "")
        monthly = submit(30 * 24 * 3600)
        eventually("the delay", lambda: client.tasks.get(monthly).status not in ("queued", "running"))
        assert client.tasks.get(monthly).status == "scheduled"
        submit(3600)
        eventually("the delay of the queue", lambda: client.queues.get(queue).delayed_until)


def test_large_results(client: vectord.Client, queue: str) -> None:
    size = 15 << 20

    def page(length: int) -> str:
        return "x" * length

    def join(task: RunningTask) -> list[int]:
        own = task.step("own", page, size)
        return [len(own), len(task.call("child", "page", size)), *(len(parent.result) for parent in task.parents)]

    with worker_of(queue, page, join):
        pages = client.tasks.submit_many(queue, [{"type": "page", "payload": 1 << 20} for _ in range(2)])
        task = client.tasks.submit(queue, type="join", depends_on=pages)
        assert client.tasks.result(task) == [size, size, 1 << 20, 1 << 20]


def test_limits_of_output(client: vectord.Client, queue: str) -> None:
    def talkative(task: RunningTask) -> None:
        with pytest.raises(ValueError, match="the chunk has"):
            task.stream("x" * (64 << 10))
        with pytest.raises(ValueError, match="the progress has"):
            task.progress("x" * (16 << 10))
        task.log("é" * 5000, "error")
        for n in range(3000):
            task.stream([n, "x" * 1000])

    with worker_of(queue, talkative):
        task = client.tasks.submit(queue, max_attempts=1)
        assert [event.chunk[0] for event in client.tasks.stream(task) if event.type == "chunk"] == list(range(3000))
    assert [line.log for line in client.tasks.logs(task).logs] == ["é" * 2048]


@pytest.mark.usefixtures("killable")
def test_steps_and_streams_outlive_the_server(tmp_path: Path, port: int) -> None:
    server = vectord.local(tmp_path, port=port)
    killed = threading.Event()
    calls: list[int] = []

    def count(task: RunningTask) -> None:
        def one(n: int) -> None:
            calls.append(n)
            if n == 10:
                killed.wait()
            task.stream(n)

        for n in range(20):
            task.step(f"step {n}", one, n)

    try:
        with vectord.Client(server.url) as client, worker_of("q", count, url=server.url):
            chunks: list[int] = []
            for event in client.tasks.stream(client.tasks.submit("q")):
                chunks += [event.chunk] if event.type == "chunk" else []
                if len(chunks) == 10 and not killed.is_set():
                    server.process.kill()
                    server.process.wait()
                    killed.set()
                    server = vectord.local(tmp_path, port=port)
    finally:
        server.stop()
    assert calls == chunks == list(range(20))


def test_cancel_a_run(client: vectord.Client, queue: str) -> None:
    def parent(task: RunningTask) -> None:
        task.call("child", "nobody")

    with worker_of(queue, parent):
        task = client.tasks.submit(queue, type="parent")
        eventually("the wait", lambda: client.tasks.get(task).status == "blocked")
        client.runs.cancel(client.runs.get(task).tasks[1].task_id)
        assert [one.status for one in client.runs.wait(task).tasks] == ["cancelled", "cancelled"]
