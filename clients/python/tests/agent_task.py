"""Follows a task that runs an agent, as its users would."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable, Generator, Iterator
from pathlib import Path
from typing import Any, Literal

import pytest
from conftest import GIVE_UP_SECONDS, eventually
from model_server import Hold, ModelServer

import vectord


class AgentTask:
    def __init__(self, client: vectord.Client, queue: str, payload: object = None) -> None:
        client.queues.set(queue, backoff={"initial_ms": 1, "factor": 1})
        self.client, self.queue = client, queue
        self.id = client.tasks.submit(queue, payload, type="main")

    def result(self) -> Any:
        return self.client.tasks.result(self.id, timeout=GIVE_UP_SECONDS)

    def failure(self) -> vectord.TaskFailed:
        with pytest.raises(vectord.TaskFailed) as failed:
            self.result()
        return failed.value

    def questions(self) -> dict[str, Any]:
        """Waits until the task asks something, and returns its open questions by their names."""

        def waiting() -> vectord.Task | None:
            task = self.client.tasks.get(self.id)
            assert task.status not in ("completed", "failed"), task.error
            return task if task.status == "input_required" else None

        return {one.name: one.question for one in eventually("a question", waiting).questions or ()}

    def answer(self, name: str, answer: object) -> None:
        assert name in self.questions()
        self.client.tasks.answer(self.id, answer, name=name)

    def steps(self) -> list[str]:
        return [step.name for step in self.client.tasks.steps(self.id)]

    def chunks(self) -> list[str]:
        """Returns the chunks that a reader keeps who follows the stream to its end."""
        kept: list[vectord.StreamEvent] = []
        for event in self.client.tasks.stream(self.id):
            if event.type == "chunk":
                kept.append(event)
            elif event.type == "attempt":
                kept = [chunk for chunk in kept if chunk.step != event.step]
        return [event.chunk for event in kept]

    def crash(self, main: Callable[..., Any], hold: Hold, chunk: str) -> None:
        """Runs the task in a process, and kills it when the model holds a reply after this
        chunk."""
        program = (
            f"import vectord, {main.__module__} as tests\n"
            f"worker = vectord.Worker({self.queue!r})\n"
            f"worker.task(type='main')(tests.{main.__name__})\n"
            "worker.run()"
        )
        with subprocess.Popen([sys.executable, "-c", program], cwd=Path(__file__).parent) as process:
            try:
                hold.wait_until_reached()
                next(event for event in self.client.tasks.stream(self.id) if event.chunk == chunk)
            finally:
                process.kill()


@contextlib.contextmanager
def working(queue: str, main: Callable[..., Any]) -> Generator[None]:
    worker = vectord.Worker(queue)
    worker.task(type="main")(main)
    with worker:
        yield


Start = Callable[[Callable[..., Any]], AgentTask]


@pytest.fixture
def start(client: vectord.Client, queue: str, model: ModelServer) -> Iterator[Start]:
    """Starts a worker with a function, and a task for it."""
    with contextlib.ExitStack() as workers:

        def start(main: Callable[..., Any]) -> AgentTask:
            workers.enter_context(working(queue, main))
            return AgentTask(client, queue)

        yield start


Code = Literal["asks", "pays", "refuses"]
"""What a version of an agent does when its model calls the tool that pays."""


@dataclasses.dataclass
class Deployment:
    """A change of an agent under a chat, whose model wants to pay once. People deny all calls."""

    old: Code
    new: Code
    denied_late: bool = False
    """The question is still open during the deployment."""

    def check(
        self, start: Start, answer: Callable[[vectord.AsyncRunningTask, Code], Awaitable[str]], paid: Callable[[], Any]
    ) -> None:
        """Checks that the new code neither pays nor asks about a payment that was made."""
        code: Code = self.old

        async def chat(_: None, task: vectord.AsyncRunningTask) -> str:
            text = await answer(task, code)
            await task.receive("next")
            return text

        task = start(chat)
        tasks = task.client.tasks
        if self.old == "asks":
            [name] = task.questions()
            code = self.new if self.denied_late else code
            task.answer(name, "deny")
        eventually("a wait", lambda: tasks.get(task.id).status == "blocked")
        before = task.steps()
        code = self.new
        tasks.send(task.id, "thanks")
        if self.old == "refuses":
            eventually("parking", lambda: tasks.get(task.id).parked)
            assert "has gone on without that call" in str(tasks.get(task.id).error)
        elif self.new == "refuses":
            eventually("parking", lambda: tasks.get(task.id).parked)
            assert "now refuses this call" in str(tasks.get(task.id).error)
            before += [step for step in task.steps() if "guardrail" in step]
        else:
            task.result()
        assert (len(paid()), task.steps()) == (self.old == "pays", before)


DEPLOYMENTS = [
    pytest.param(Deployment("asks", "pays", denied_late=True), id="open question"),
    pytest.param(Deployment("asks", "pays"), id="denial", marks=pytest.mark.long),
    pytest.param(Deployment("pays", "asks"), id="payment", marks=pytest.mark.long),
    pytest.param(Deployment("refuses", "pays"), id="refusal", marks=pytest.mark.long),
    pytest.param(Deployment("pays", "refuses"), id="late refusal", marks=pytest.mark.long),
]


def current_key() -> str:
    """Returns the idempotency key of the current step."""
    task = vectord.current_task()
    assert task is not None
    return task.idempotency_key


class Ledger:
    """The effects of tools, in a file that all processes of a test share."""

    VARIABLE = "TEST_LEDGER"

    def add(self, line: str) -> None:
        with open(os.environ[self.VARIABLE], "a") as file:
            print(line, file=file)

    def lines(self) -> list[str]:
        path = Path(os.environ[self.VARIABLE])
        return sorted(path.read_text().splitlines()) if path.exists() else []
