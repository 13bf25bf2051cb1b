"""Workers against a real server."""

import asyncio
import dataclasses
import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
from pathlib import Path
from typing import Annotated, Any, TypedDict

import msgspec
import pydantic
import pytest
from conftest import eventually, needs_model

import vectord


@dataclasses.dataclass
class Mail:
    sender: str
    words: int = 3


class Letter(TypedDict):
    text: str


def test_typed_input(client: vectord.Client, queue: str) -> None:
    class Parcel(pydantic.BaseModel):
        weight: float

    worker = vectord.Worker(queue)

    @worker.task
    def reply(mail: Mail) -> str:
        return f"{mail.sender} {mail.words}"

    @worker.task(type="shout")
    def to_upper(letter: Letter) -> Letter:
        return {"text": letter["text"].upper()}

    @worker.task
    def double(parcel: Parcel) -> Parcel:
        return Parcel(weight=parcel.weight * 2)

    @worker.task
    def nothing() -> None:
        pass

    @worker.task
    def only_task(task: vectord.RunningTask) -> list[Any]:
        return [task.attempt, task.type, task.queue, task.metadata]

    with worker:
        ids = client.tasks.submit_many(
            queue,
            [
                {"type": "reply", "payload": Mail("ada")},
                {"type": "shout", "payload": {"text": "hey"}},
                {"type": "double", "payload": Parcel(weight=2)},
                {"type": "nothing", "payload": {"ignored": True}},
                {"type": "only_task", "metadata": {"a": 1}},
                {"type": "reply", "payload": {"sender": 3}},
            ],
        )
        assert client.tasks.results(ids[:5]) == [
            "ada 3",
            {"text": "HEY"},
            {"weight": 4.0},
            None,
            [1, "only_task", queue, {"a": 1}],
        ]
        with pytest.raises(vectord.TaskFailed, match=r"Expected `str`, got `int` - at `\$.sender`") as e:
            client.tasks.result(ids[5])
        assert e.value.code == "invalid_payload"


def test_types_of_tasks(client: vectord.Client, queue: str) -> None:
    client.queues.set(queue, max_attempts=1)
    worker = vectord.Worker(queue)
    worker.task(type="one")(lambda: 1)
    with worker:
        assert client.tasks.result(client.tasks.submit(queue)) == 1
        early = client.tasks.submit(queue, type="two")
        assert client.tasks.result(client.tasks.submit(queue, type="one")) == 1
        assert client.tasks.get(early).attempt == 0
    worker.task(type="two")(lambda: 2)
    with worker:
        assert client.tasks.result(early) == 2


@needs_model
def test_text_chooses_the_function(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue)
    worker.task(type="reply", description="answers a customer")(lambda: "reply")
    worker.task(type="clean", examples=["remove junk from the inbox"])(lambda: "clean")
    with worker:
        ids = client.tasks.submit_many(queue, [{"text": "delete the spam"}, {"text": "respond to this client"}])
        assert client.tasks.results(ids) == ["clean", "reply"]


@dataclasses.dataclass
class Shipment:
    carrier: Annotated[str, msgspec.Meta(description="such as DHL or UPS")]
    grams: int


class Postcard(pydantic.BaseModel):
    postage: str = pydantic.Field(description="é" * 600)


@needs_model
def test_fields_of_the_input_choose_the_function(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue, name=queue)

    @worker.task(description="sends something")
    def first(card: Postcard) -> None: ...

    @worker.task(description="sends something")
    def second(shipment: Shipment) -> None: ...

    with worker:
        parameters = {f.name: f.parameters for f in client.agents.get(queue).functions or []}
        assert parameters == {"first": {"postage": "é" * 512}, "second": {"carrier": "such as DHL or UPS", "grams": ""}}
        for text, name in {"send it with DHL": "second", "send it with postage": "first"}.items():
            assert [c.function for c in client.agents.route(queue, text=text, limit=1).candidates] == [name]


@needs_model
def test_text(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue)

    @worker.task
    def about(task: vectord.RunningTask) -> str:
        return task.text

    with worker:
        assert client.tasks.result(client.tasks.submit(queue, text="summarize the requests")) == "summarize the requests"


def test_failures(client: vectord.Client, queue: str) -> None:
    client.queues.set(queue, backoff={"initial_ms": 1, "factor": 1}, max_attempts=3)
    worker = vectord.Worker(queue, concurrency=4)

    @worker.task
    def unlucky(task: vectord.RunningTask) -> int:
        if task.attempt == 1:
            raise ValueError("the first time")
        if task.attempt == 2:
            raise vectord.Retry("the second time", after=0.001)
        return task.attempt

    @worker.task
    def hopeless() -> None:
        raise vectord.Fail("no such address", code="bounced")

    @worker.task
    def always() -> None:
        raise KeyError("again")

    @worker.task
    def strange() -> object:
        return object()

    with worker:
        ids = [client.tasks.submit(queue, type=name) for name in ("unlucky", "hopeless", "always", "strange")]
        results = client.tasks.results(ids, return_exceptions=True)
    assert results[0] == 3
    assert [(e.code, e.message) for e in results[1:3]] == [("bounced", "no such address"), ("KeyError", "'again'")]
    assert results[3].code == "invalid_result"
    assert [client.tasks.get(id).attempt for id in ids] == [3, 1, 3, 1]


def test_questions(client: vectord.Client, queue: str) -> None:
    """A function asks twice, and the worker is replaced in between."""
    calls: list[int] = []

    def book(task: vectord.RunningTask) -> list[Any]:
        calls.append(task.attempt)
        return [task.ask("where to?"), task.ask({"question": "when?", "choices": [1, 2]})]

    task = client.tasks.submit(queue)
    for question, answer in (("where to?", "Oslo"), ({"question": "when?", "choices": [1, 2]}, False)):
        worker = vectord.Worker(queue)
        worker.task(book)
        with worker:
            eventually("a question", lambda: client.tasks.get(task).status == "input_required")
            assert client.tasks.get(task).input_request["question"] == question
            client.tasks.answer(task, answer)
            if answer is False:
                assert client.tasks.result(task) == ["Oslo", False]
    assert len(calls) >= 3


def question_of(client: vectord.Client, task_id: str) -> tuple[Any, int]:
    """Waits until a task asks, and returns its question and its attempt."""
    eventually("a question", lambda: client.tasks.get(task_id).status not in ("queued", "running"))
    task = client.tasks.get(task_id)
    assert task.status == "input_required"
    return task.input_request["question"], task.attempt


def test_an_answer_fits_only_its_question(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue)

    @worker.task
    def refund(task: vectord.RunningTask) -> list[Any]:
        amount = 20 if task.attempt < 3 else 2000
        question = {"amount": amount, "unit": "€"} if task.attempt % 2 else {"unit": "€", "amount": amount}
        try:
            return [amount, task.ask(question), task.ask("Sure?")]
        except BaseException:  # the question is asked nevertheless
            return []

    with worker:
        task = client.tasks.submit(queue)
        questions = [{"amount": 20, "unit": "€"}, "Sure?", {"amount": 2000, "unit": "€"}, "Sure?"]
        for attempt, question in enumerate(questions, 1):
            assert question_of(client, task) == (question, attempt)
            if attempt > 1:
                with pytest.raises(vectord.VectordError) as late:
                    client.tasks.answer(task, "late", attempt=attempt - 1)
                assert late.value.code == "question_replaced"
            client.tasks.answer(task, attempt, attempt=attempt)
        assert client.tasks.result(task) == [2000, 3, 4]


def test_a_question_that_always_changes(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue)

    @worker.task
    def ask(task: vectord.RunningTask) -> Any:
        return task.ask(task.attempt)

    with worker:
        task = client.tasks.submit(queue)
        for attempt in range(1, 7):
            assert question_of(client, task) == (attempt, attempt)
            client.tasks.answer(task, "yes")
        with pytest.raises(vectord.TaskFailed) as failure:
            client.tasks.result(task)
        assert failure.value.code == "unstable_question"


def raises_cancelled() -> None:
    raise asyncio.CancelledError


def raises_stopped() -> None:
    raise vectord.Stopped


async def awaits_cancelled() -> None:
    helper = asyncio.create_task(asyncio.Event().wait())
    helper.cancel()
    await helper


async def cancels_all() -> None:
    for task in asyncio.all_tasks():
        task.cancel()


async def helper_exits() -> None:
    async def helper() -> None:
        sys.exit(1)

    await asyncio.create_task(helper())


@pytest.mark.parametrize("processes", [0, 1])
def test_stray_cancellations_count(client: vectord.Client, queue: str, processes: int) -> None:
    codes = {
        raises_cancelled: "CancelledError",
        raises_stopped: "Stopped",
        cancels_all: "CancelledError",
        helper_exits: "SystemExit",
        awaits_cancelled: "CancelledError",
    }
    worker = vectord.Worker(queue, processes=processes, concurrency=2)
    for function in codes:
        worker.task(function)
    with worker:
        for function, code in codes.items():
            task = client.tasks.submit(queue, type=function.__name__, max_attempts=1)
            with pytest.raises(vectord.TaskFailed) as failure:
                client.tasks.result(task)
            assert (failure.value.code, client.tasks.get(task).attempt) == (code, 1)


@needs_model
def test_stored_together(client: vectord.Client, queue: str) -> None:
    notes = client.memories(queue)
    notes.create()
    worker = vectord.Worker(queue)

    @worker.task
    def plan(task: vectord.RunningTask) -> str:
        task.submit(queue, 20, type="double", ref="a")
        task.submit(queue, type="add", depends_on=["a"])
        task.remember("Ada prefers trains.", collection=queue, user_id="ada")
        with pytest.raises(ValueError, match="same collection and dedup"):
            task.remember("Ada prefers trains.", collection=queue, dedup="skip")
        return "planned"

    @worker.task
    def double(number: int) -> int:
        return 2 * number

    @worker.task
    def add(task: vectord.RunningTask) -> int:
        return sum(parent.result for parent in task.parents) + 2

    with worker:
        task = client.tasks.submit(queue, type="plan")
        assert client.tasks.result(task) == "planned"
        [last] = eventually("the last task", lambda: list(client.tasks.list(queue=queue, type="add")))
        assert client.tasks.result(last.task_id) == 42
    [memory] = notes.search("how does she travel?", user_id="ada")
    assert (memory.text, memory.user_id, memory.source_task_id) == ("Ada prefers trains.", "ada", task)


def test_refused_completion(client: vectord.Client, queue: str) -> None:
    """What the server refuses fails its own task, and no other one."""
    client.queues.set(queue, max_attempts=1)
    worker = vectord.Worker(queue, concurrency=8)

    @worker.task
    def remember(where: str, task: vectord.RunningTask) -> str:
        if where:
            task.remember("x", collection=where)
        return "done"

    with worker:
        ids = client.tasks.submit_many(queue, [{"payload": "nowhere" if i == 3 else ""} for i in range(8)])
        results = client.tasks.results(ids, return_exceptions=True)
    failed = results.pop(3)
    assert results == ["done"] * 7
    assert "nowhere" in failed.message


@pytest.mark.parametrize("kind", ["thread", "async", "process"])
def test_long_task(client: vectord.Client, queue: str, kind: str) -> None:
    """Progress arrives, the lease is extended, and a cancelled function is interrupted."""
    client.queues.set(queue, lease_seconds=5)
    worker = vectord.Worker(queue, processes=1 if kind == "process" else 0)
    worker.task(type="long")(long_async if kind == "async" else long)
    with worker:
        task = client.tasks.submit(queue)
        leases = {
            eventually(
                "progress",
                lambda: client.tasks.get(task).progress == {"step": 1} and client.tasks.get(task).lease_expires_at,
            ),
        }
        while len(leases) < 2:
            leases.add(client.tasks.get(task).lease_expires_at)
        client.tasks.cancel(task)
        with pytest.raises(vectord.TaskCancelled):
            client.tasks.result(task)


def long(task: vectord.RunningTask) -> None:
    task.progress({"step": 1})
    while not task.cancelled.is_set():
        time.sleep(0.001)
    while True:  # only an exception ends it
        time.sleep(0.001)


async def long_async(task: vectord.RunningTask) -> None:
    task.progress({"step": 1})
    await asyncio.sleep(1000)


def test_processes(client: vectord.Client, queue: str) -> None:
    """Functions run in other processes. If one dies, its task is tried again."""
    client.queues.set(queue, backoff={"initial_ms": 1, "factor": 1})
    worker = vectord.Worker(queue, processes=2)
    worker.task(dies_once)
    worker.task(sleeps)
    with worker:
        first = client.tasks.submit(queue, type="dies_once")
        pid, attempt = client.tasks.result(first)
        assert pid != os.getpid() and attempt == 2
        assert client.tasks.result(client.tasks.submit(queue, 3, type="sleeps")) == 3
    with pytest.raises(ValueError, match="define it at the top of a module"):
        nested = vectord.Worker(queue, processes=1)
        nested.task(type="x")(lambda: None)
        nested.__enter__()


def dies_once(task: vectord.RunningTask) -> tuple[int, int]:
    if task.attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    return os.getpid(), task.attempt


async def sleeps(value: int) -> int:
    await asyncio.sleep(0)
    return value


def test_async_functions_are_concurrent(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue, concurrency=20)
    meeting = asyncio.Barrier(20)

    @worker.task
    async def meet(number: int) -> int:
        await meeting.wait()
        return number

    with worker:
        ids = client.tasks.submit_many(queue, [{"payload": i} for i in range(20)])
        assert client.tasks.results(ids) == list(range(20))


def test_slow_function_keeps_no_others(client: vectord.Client, queue: str) -> None:
    """A worker of fast functions takes tasks ahead. When one blocks, others get what waits behind
    it."""
    release = threading.Event()
    results: list[int] = []
    first, second = vectord.Worker(queue, name=f"{queue}-1"), vectord.Worker(queue, name=f"{queue}-2")

    @first.task
    def work(number: int) -> None:
        if number == 500:
            release.wait()

    @second.task(type="work")
    def help(number: int) -> None:
        results.append(number)

    with first:
        ids = client.tasks.submit_many(queue, [{"payload": i} for i in range(1000)])
        eventually("the slow task", lambda: client.tasks.get(ids[500]).status == "running")
        with second:
            client.tasks.results(ids[:500] + ids[501:])
            release.set()
            client.tasks.result(ids[500])
    assert results


PROGRAM = """
    import os, signal, sys, time
    import vectord

    worker = vectord.Worker(sys.argv[1], concurrency=3, grace=float(sys.argv[2]))

    @worker.task
    def crash(task: vectord.RunningTask):
        if task.attempt == 1:
            os.kill(os.getpid(), signal.SIGKILL)
        return task.attempt

    @worker.task
    def wait(path: str):
        open(path, "w").close()
        while os.path.exists(path):
            time.sleep(0.001)
        return "finished"

    worker.run()
"""


class Program:
    """A worker in a process of its own."""

    def __init__(self, folder: Path, queue: str, grace: float = 30) -> None:
        file = folder / "program.py"
        file.write_text(textwrap.dedent(PROGRAM))
        self.process = subprocess.Popen([sys.executable, file, queue, str(grace)], stderr=subprocess.PIPE)

    def end(self) -> int:
        assert self.process.stderr is not None
        print(self.process.stderr.read().decode())
        return self.process.wait()


def test_crashed_worker(client: vectord.Client, queue: str, tmp_path: Path) -> None:
    """The next worker gives back at once what the crashed one held, and counts the attempt that
    crashed."""
    client.queues.set(queue, lease_seconds=3600, backoff={"initial_ms": 1, "factor": 1})
    waits = tmp_path / "waits"
    bystander = client.tasks.submit(queue, str(waits), type="wait")
    first = Program(tmp_path, queue)
    eventually("the start of a function", waits.exists)
    crashes = client.tasks.submit(queue, type="crash")
    assert first.end() == -signal.SIGKILL
    waits.unlink()
    second = Program(tmp_path, queue)
    assert client.tasks.result(crashes) == 2
    eventually("another attempt", waits.exists)
    assert client.tasks.get(bystander).attempt == 2
    waits.unlink()
    assert client.tasks.result(bystander) == "finished"
    second.process.terminate()
    assert second.end() == 0
    assert [agent for agent in client.agents.list() if queue in agent.queues] == []


def test_graceful_shutdown(client: vectord.Client, queue: str, tmp_path: Path) -> None:
    """After SIGTERM, running functions finish, and others go back without losing an attempt."""
    waits = tmp_path / "waits"
    task = client.tasks.submit(queue, str(waits), type="wait")
    program = Program(tmp_path, queue)
    eventually("the start of the function", waits.exists)
    program.process.terminate()
    eventually("the end of new tasks", lambda: b"stopping" in program.process.stderr.readline())  # type: ignore[union-attr]
    waits.unlink()
    assert client.tasks.result(task) == "finished"
    assert program.end() == 0

    task = client.tasks.submit(queue, str(waits), type="wait")
    program = Program(tmp_path, queue, grace=0)
    eventually("the start of the function", waits.exists)
    program.process.terminate()
    assert program.end() == 0
    assert client.tasks.get(task).status == "queued"
    client.tasks.cancel(task)


def test_two_workers_with_one_name(server: vectord.Server, queue: str) -> None:
    first, second = (vectord.Worker(queue, name=queue) for _ in range(2))
    first.task(long)
    second.task(long)
    with first, pytest.raises(ValueError, match="already runs on this machine"):
        second.__enter__()


def test_mistakes() -> None:
    with pytest.raises(ValueError, match="at least one queue"):
        vectord.Worker()
    worker = vectord.Worker("q")
    with pytest.raises(ValueError, match="no function"):
        worker.__enter__()
    with pytest.raises(TypeError, match="only one input"):

        @worker.task
        def add(a: int, b: int) -> int:
            return a + b

    worker.task(long)
    with pytest.raises(ValueError, match="already has a function"):
        worker.task(long)
