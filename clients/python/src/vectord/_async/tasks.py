"""Tasks: submit them, wait for their results, and change them."""

from __future__ import annotations

import datetime
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from typing import Any, Literal, TypeVar, Unpack

import msgspec

from .. import _json, _requests, _scope, errors, models
from .._effects import shows_effects
from .._options import NewTask, TaskOptions, TaskSelection, selection_body, task_body
from .._progress import Progress, batches
from . import events
from .transport import AsyncTransport

R = TypeVar("R")
T = TypeVar("T")

BATCH_MAX = 1000  # tasks in one request
ALL: Sequence[str] = []  # this very list is the default of task_ids; other empty lists mean none
BACKPRESSURE_PAUSE_MAX = 1.0  # seconds between two batches for a queue that is full

# Inside of the class below, the name list is a method.
Ids = list[str]
Results = list[Any]
Steps = list[models.Step]


class _Submitted(msgspec.Struct):
    task_id: str = ""
    error: str = ""
    code: str | None = None
    retry_after_ms: int | None = None
    http_status: int = 422
    effect: str = "unknown"


class _SubmittedTasks(msgspec.Struct):
    tasks: list[_Submitted]


class _Result(msgspec.Struct):
    task_id: str
    status: str
    result: Any = None
    error: models.TaskError | None = None


class _Results(msgspec.Struct):
    tasks: list[_Result]


class _Page(msgspec.Struct):
    tasks: list[models.Task]
    next_after: str | None = None


class _Changed(msgspec.Struct):
    changed: int
    next_after: str | None = None


class _Count(msgspec.Struct):
    count: int


class _Redriven(msgspec.Struct):
    redriven: int


class _Decisions(msgspec.Struct):
    decisions: list[models.Decision]


class _Steps(msgspec.Struct):
    steps: list[models.Step]
    next_after: int | None = None


@shows_effects
class AsyncTasks:
    """The tasks of all queues. `client.tasks` is one."""

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport

    async def submit(self, queue: str, payload: object = None, **options: Unpack[TaskOptions]) -> str:
        """Submits a task and returns its id. The server has stored the task by then.

        The payload is any JSON value, a dataclass or a pydantic model. If the queue is full, the
        client waits and tries again, and finally raises QueueFull.
        """
        key = options.get("idempotency_key") or _requests.new_key()  # makes it safe to repeat the request
        task = {"payload": payload, **options, "idempotency_key": key}
        path = _requests.path("queues", queue, "tasks")
        return await self._post_keyed(path, _Submitted, Progress([task], key), task_body(task), lambda one: one.task_id)

    async def _post_keyed(
        self, path: str, wanted: type[R], progress: Progress[T], body: object, result_of: Callable[[R], T]
    ) -> T:
        """Sends one item that has an idempotency key. An error can send it again under that key."""
        content = _json.frozen(body)

        async def go_on() -> T:
            with progress.reported(go_on), progress.sending([0]):
                progress.store([0], [result_of(await self._transport.call("POST", path, wanted, content))])
            return progress.stored[0]

        return await go_on()

    async def submit_many(self, queue: str, tasks: Iterable[NewTask], *, idempotency_key: str | None = None) -> Ids:
        """Submits many tasks and returns their ids, in the same order.

        Tasks can depend on each other: give a `ref` to some, and name it in `depends_on` of others.
        Then there may be at most 1,000 tasks, and the server accepts all of them or none. With an
        `idempotency_key`, a second call with the same tasks submits only the missing ones.

        An error has the ids of the accepted tasks in `stored`, and its `resume()` submits the others.
        """
        path = _requests.path("queues", queue, "tasks")
        key = idempotency_key or _requests.new_key()
        progress = Progress[str]([], key)
        bodies: list[msgspec.Raw] = []
        related = False
        for i, task in enumerate(tasks):
            keyed = {**task, "idempotency_key": task.get("idempotency_key") or f"{key}/{i}"}
            body = task_body(keyed)
            related = related or "ref" in body or "queue" in body
            progress.items.append(keyed)
            bodies.append(_json.frozen(body))
        limit = [len(body) for body in bodies], _json.BATCH_BYTES_MAX

        async def go_on() -> Ids:
            with progress.reported(go_on):
                missing = progress.missing(range(len(bodies)))
                for batch in batches(missing, len(missing)) if related else batches(missing, BATCH_MAX, limit):
                    await self._submit_batch(path, bodies, batch, progress)
            return progress.results()

        return await go_on()

    async def _submit_batch(
        self, path: str, bodies: Sequence[msgspec.Raw], batch: Sequence[int], progress: Progress[str]
    ) -> None:
        """Submits the tasks at some positions, and repeats those that the server refuses for now."""
        attempts = _requests.Attempts(1, repeatable=True)
        end = time.monotonic() + self._transport.retry_seconds
        missing = batch
        while True:
            with progress.sending_batch(missing):
                body = {"tasks": [bodies[i] for i in missing]}
                answers = (await self._transport.call("POST", path, _SubmittedTasks, body)).tasks
                error = _note_answers(progress, missing, answers)
            if error is None:
                break

            pause = attempts.next(error)
            if pause is None or time.monotonic() + pause > end:
                raise error
            missing = progress.missing(missing)
            await self._transport.pause(pause)

        slow_down = max((answer.retry_after_ms or 0 for answer in answers), default=0) / 1000
        if slow_down and len(progress.stored) < len(bodies):
            await self._transport.pause(min(slow_down, BACKPRESSURE_PAUSE_MAX))

    async def get(self, task_id: str) -> models.Task:
        """Returns the current state of a task."""
        return await self._transport.call("GET", _requests.path("tasks", task_id), models.Task)

    async def result(self, task_id: str, *, timeout: float | None = None) -> Any:
        """Waits until a task has ended, and returns its result.

        Raises TaskFailed or TaskCancelled if there is none, and TimeoutError if the task has not
        ended after `timeout` seconds. The task goes on in this case.

        A worker's function must not wait like this, and gets an error that names `task.call`.
        """
        return (await self.results([task_id], timeout=timeout))[0]

    async def results(
        self, task_ids: Iterable[str], *, timeout: float | None = None, return_exceptions: bool = False
    ) -> Results:
        """Waits until all tasks have ended, and returns their results in the same order.

        Raises the same errors as `result`. With `return_exceptions`, TaskFailed and TaskCancelled
        are returned in the place of the result.
        """
        ids = list(task_ids)
        end = None if timeout is None else time.monotonic() + timeout
        ended: dict[str, Any] = {}
        missing = list(dict.fromkeys(ids))
        in_function = _scope.in_function()
        while missing:
            left = _requests.WAIT_SECONDS if end is None else max(0.0, end - time.monotonic())
            wait = 0 if in_function else min(left, _requests.WAIT_SECONDS)
            body = {"task_ids": missing[:BATCH_MAX], "wait_ms": int(wait * 1000)}
            answer = await self._transport.call("POST", "/tasks/results", _Results, body, wait=wait, reads=True)
            for task in answer.tasks:
                value = _value(task)
                if value is _running:
                    if in_function and timeout != 0:
                        raise _scope.blocking_wait("client.tasks.result")
                    continue
                if isinstance(value, errors.VectordError) and not return_exceptions:
                    raise value
                ended[task.task_id] = value
            missing = [one for one in missing if one not in ended]
            if missing and end is not None and time.monotonic() >= end:
                message = f"{len(missing)} of {len(ids)} tasks have not ended after {timeout} seconds"
                raise TimeoutError(message + await self._explain(missing[0]))
        return [ended[one] for one in ids]

    async def _explain(self, task_id: str) -> str:
        """Says what a task waits for, or nothing if the server does not tell at once."""
        try:
            task = await self._transport.call("GET", _requests.path("tasks", task_id), models.Task, retry_seconds=0)
        except errors.VectordError:
            return ""
        return f": task {task_id} is {task.status}" + (f" ({task.waiting_reason})" if task.waiting_reason else "")

    def stream(self, task_id: str, *, after: int = 0) -> AsyncIterator[models.StreamEvent]:
        """Iterates over what a task streams, in order and without gaps, until the task has ended.

        It begins with the first chunk, or after the event with the id `after`, and continues there
        when the connection breaks. If the server no longer has the next chunk, it raises EventsLost.
        """
        return events.stream(self._transport, _requests.path("tasks", task_id, "stream"), after)

    async def steps(self, task_id: str, *, with_result: bool = True) -> Steps:
        """Returns the steps of a task, the oldest first."""
        path = _requests.path("tasks", task_id, "steps")
        steps: Steps = []
        after: int | None = 0
        while after is not None:
            page = await self._transport.call("GET", path, _Steps, query={"after": after, "with_result": with_result})
            steps += page.steps
            after = page.next_after
        return steps

    async def logs(self, task_id: str) -> models.Logs:
        """Returns the newest log lines of a task."""
        return await self._transport.call("GET", _requests.path("tasks", task_id, "logs"), models.Logs)

    async def list(self, **selection: Unpack[TaskSelection]) -> AsyncIterator[models.Task]:
        """Iterates over all matching tasks, the newest first."""
        body = selection_body(selection)
        while True:
            page = await self._transport.call("POST", "/tasks/scroll", _Page, body, reads=True)
            for task in page.tasks:
                yield task
            if page.next_after is None:
                return
            body["after"] = page.next_after

    async def count(self, **selection: Unpack[TaskSelection]) -> int:
        """Returns the number of matching tasks."""
        body = selection_body(selection)
        return (await self._transport.call("POST", "/tasks/count", _Count, body, reads=True)).count

    async def change(
        self,
        action: Literal["cancel", "abandon", "redrive", "update", "delete"],
        *,
        priority: int | Literal["low", "normal", "high"] | None = None,
        run_at: datetime.datetime | None = None,
        deadline: datetime.datetime | None = None,
        timeout: _json.Seconds | None = None,
        max_attempts: int | None = None,
        payload: Any = None,
        metadata: Mapping[str, Any] | None = None,
        with_run: bool = False,
        **selection: Unpack[TaskSelection],
    ) -> int:
        """Changes all matching tasks, and returns their number.

        "update" replaces the given fields of tasks that wait. With `with_run`, "delete" also deletes
        the other tasks of their runs, which must have ended.
        """
        select = selection_body(selection)
        times = {"run_at": run_at, "deadline": deadline, "timeout": timeout}
        fields = {"priority": priority, "max_attempts": max_attempts, "payload": payload, "metadata": metadata}
        body = {"action": action, "with_run": with_run, **task_body({**times, **fields})}
        # A task may have failed again, or begun another wait, and the server cannot tell a repetition.
        repeatable = action != "redrive" and run_at is None
        progress = Progress[int]([dict(select)], repeatable=repeatable)  # the selections of the requests so far

        async def go_on() -> int:
            with progress.reported(go_on):
                while pages := progress.missing(range(len(progress.items))):
                    with progress.sending(pages):
                        page = body | {"select": progress.items[-1]}
                        answer = await self._transport.call("POST", "/tasks/change", _Changed, page, repeatable=False)
                        if answer.next_after is not None:
                            progress.items.append(select | {"after": answer.next_after})
                        progress.store(pages, [answer.changed])
            return sum(progress.results())

        return await go_on()

    async def cancel(self, task_id: str) -> models.Task:
        """Cancels a task and the children that it has called. Running functions are stopped."""
        return await self._transport.call("POST", _requests.path("tasks", task_id, "cancel"), models.Task)

    async def reassign(self, task_id: str, agent_id: str) -> models.Task:
        """Gives a task to another agent without losing an attempt. The queue learns from it."""
        path = _requests.path("tasks", task_id, "reassign")
        return await self._transport.call("POST", path, models.Task, {"agent_id": agent_id})

    async def answer(
        self,
        task_id: str,
        answer: object,
        *,
        name: str | None = None,
        attempt: int | None = None,
        by: str | None = None,
    ) -> models.Task:
        """Answers one of the `questions` of a task, which then continues.

        Pass the `name` of the question that you have read. Without it, the answer is for the first
        open one. `attempt` is what the task had when you read the question: if it has asked anew
        since then, the error has the code `question_replaced`. The step records `by` as `claimed_by`.
        """
        path = _requests.path("tasks", task_id, "input")
        body = {"response": answer, **_given(name=name, attempt=attempt, by=by)}
        return await self._transport.call("POST", path, models.Task, body, repeatable=False)

    async def send(
        self,
        task_id: str,
        message: object,
        *,
        topic: str = "default",
        by: str | None = None,
        idempotency_key: str | None = None,
    ) -> models.Task:
        """Sends any JSON up to 1 MiB to a task, which keeps it until `task.receive` asks for it.

        Raises TaskEnded if the task has ended. It ignores a second message with the same key.
        """
        key = idempotency_key or _requests.new_key()
        body = {"message": message, "topic": topic, "idempotency_key": key, **_given(by=by)}
        path = _requests.path("tasks", task_id, "messages")
        return await self._post_keyed(path, models.Task, Progress([message], key), body, lambda task: task)

    async def rerun(self, task_id: str, step: str | None = None, *, keep_later: bool = False) -> models.Task:
        """Runs a task again from a step, on a worker of any version. The task may wait or have
        ended.

        It forgets that step and all later ones, and their children are cancelled. Without a step, a
        parked task tries again with all of its steps. With `keep_later`, only that step runs again.
        """
        path = _requests.path("tasks", task_id, "rerun")
        body = _given(step=step, keep_later=keep_later)
        return await self._transport.call("POST", path, models.Task, body, repeatable=False)

    async def redrive(self, queue: str, task_ids: Sequence[str] = ALL) -> int:
        """Gives failed tasks of a queue new attempts, by default all of them, and returns their
        number. They keep their stored steps, and retry those that failed last: see `rerun` for
        others."""
        path = _requests.path("queues", queue, "dead_letters", "redrive")
        # Never redrive everything because a variable was not set.
        if task_ids is None:  # pyright: ignore[reportUnnecessaryComparison]
            raise ValueError("task_ids is None: give ids, or leave it out for all failed tasks")
        body = {} if task_ids is ALL else {"task_ids": task_ids}
        return (await self._transport.call("POST", path, _Redriven, body, repeatable=False)).redriven

    async def route(self, task_id: str) -> Sequence[models.Decision]:
        """Explains for each attempt why the task went to its worker."""
        path = _requests.path("tasks", task_id, "route")
        return (await self._transport.call("GET", path, _Decisions)).decisions


_running = object()


def _note_answers(
    progress: Progress[str], positions: Sequence[int], answers: Sequence[_Submitted]
) -> errors.VectordError | None:
    """Notes what has become of each task. Returns the first final refusal, or else the first one."""
    refusals: list[errors.VectordError] = []
    for i, answer in zip(positions, answers, strict=True):
        if not answer.error:
            progress.stored[i] = answer.task_id
            continue

        retry_after = (answer.retry_after_ms or 0) / 1000 or None
        message = f"tasks[{i}]: {answer.error}"
        refusals.append(_requests.refusal(answer.http_status, message, answer.code, retry_after, answer.effect))
        if refusals[-1].effect != "none":
            progress.doubt([i])
    return min(refusals, key=lambda error: isinstance(error, errors.Unavailable), default=None)


def _given(**fields: object) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}


def _value(task: _Result) -> Any:
    match task.status:
        case "completed":
            return task.result
        case "failed":
            error = task.error or models.TaskError(code="failed")
            return errors.TaskFailed(
                error.message or error.code,
                code=error.code,
                task_id=task.task_id,
                step=error.step,
                traceback=error.traceback,
            )
        case "cancelled":
            return errors.TaskCancelled(f"task {task.task_id} was cancelled", task_id=task.task_id)
        case _:
            return _running
