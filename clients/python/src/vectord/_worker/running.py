"""The task that a function works on."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import inspect
import threading
import time
import typing
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, NoReturn, TypeVar, Unpack, overload

import msgspec

from .. import _json, _scope, errors, models
from .._memories import Dedup, MemoryOptions, memory_body
from .._options import ChildOptions, TaskOptions, task_body
from .._values import Decode, decoder
from . import outcomes
from .awaiting import Calls, Pending
from .decoders import result_decoder
from .interrupter import Interrupter
from .journal import Journal, Step, Stored, digest
from .logs import Level
from .outcomes import Leased, Outcome
from .sender import Entry, Signal

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

PROGRESS_BYTES_MAX = 16 << 10
LINGER_SECONDS = 0.05
"""How long a wait in a function's helper thread or asyncio task lets the other helpers reach their
own steps and waits, before it suspends them all."""

TYPE_ATTRIBUTE = "_vectord_type"  # in which `Worker.task` notes the type of a function's tasks

Report = Callable[[Leased, bytes], None]


@dataclasses.dataclass(frozen=True)
class Child:
    """A task that `spawn` has submitted. `gather` waits for it."""

    id: str
    name: str
    """The name of its step."""
    returns: Any = None
    """The type of its result; None: plain JSON."""


class BaseTask:
    """What RunningTask and AsyncRunningTask have in common."""

    def __init__(self, journal: Journal, report: Report) -> None:
        self._journal = journal
        self._leased = journal.leased
        self._report = report
        self._tasks: dict[str, list[msgspec.Raw]] = {}
        self._memories: dict[str, Any] | None = None
        self._thread = threading.get_ident()  # in which the function runs
        self._flow = _asyncio_task()  # in which the function runs, if it is async
        self.cancelled = journal.cancelled
        """Set when nobody wants the result any more. The function is also interrupted."""

    @property
    def id(self) -> str:
        """The id of the task."""
        return self._leased.task_id

    @property
    def queue(self) -> str:
        """The queue of the task."""
        return self._leased.queue

    @property
    def type(self) -> str:
        """The type with which the task was submitted."""
        return self._leased.type

    @property
    def text(self) -> str:
        """What the task is about, if it was submitted with a `text`."""
        return self._leased.text

    @property
    def attempt(self) -> int:
        """How often the task was handed out so far, with this time, and also after waits."""
        return self._leased.attempt

    @property
    def lease_id(self) -> str:
        """A fencing token: later holders of the task have greater ones (they sort as text)."""
        return self._leased.lease_id

    @property
    def metadata(self) -> Mapping[str, Any]:
        """The metadata with which the task was submitted."""
        return self._leased.metadata or {}

    @property
    def parents(self) -> Sequence[models.Parent]:
        """The tasks on which this one depends, with their results."""
        return self._leased.parents or ()

    @property
    def parent_id(self) -> str | None:
        """The task that has called or submitted this one."""
        return self._leased.parent_id

    @property
    def run_id(self) -> str:
        """The id of the first task of the run to which this one belongs."""
        return self._leased.run_id or self._leased.task_id

    @property
    def idempotency_key(self) -> str:
        """A key for the current step that is the same in each attempt. Give it to outside services,
        so that a step which is repeated after a crash has its effect once."""
        step = self._journal.current_step()
        if step is None:
            raise RuntimeError("only a step has an idempotency key: read it inside the step's function")
        return f"{self.id}-{digest(step.encode())}"

    def progress(self, value: object) -> None:
        """Stores how far the task is: any JSON up to 16 KiB. Others see it in
        `client.tasks.get`."""
        data = outcomes.encode_within(value, PROGRESS_BYTES_MAX, "the progress")
        if self._journal.is_open():
            self._report(self._leased, data)

    def log(self, text: str, level: Level = "info") -> None:
        """Adds a line to the task's log, which keeps its first 4 KiB.

        Records of the `logging` module get there too, if their logger's level lets them pass. In a
        thread that the function has started, that works only inside steps.
        """
        if level not in typing.get_args(Level):
            raise ValueError(f"level is {level!r}, expected debug, info, warning or error")
        self._journal.log(str(text), level)

    def submit(
        self, queue: str, payload: object = None, *, ref: str | None = None, **options: Unpack[TaskOptions]
    ) -> None:
        """Submits a task together with the result of this one: both are stored, or neither.

        `depends_on` of a later one can name the `ref` of an earlier one in the same queue.
        """
        self._refuse_in_step("submit")
        task = task_body({"payload": payload, "ref": ref, **options})
        self._tasks.setdefault(queue, []).append(self._encode_now(task))

    def remember(
        self, text: str, *, collection: str, dedup: Dedup | None = None, **options: Unpack[MemoryOptions]
    ) -> None:
        """Stores a memory together with the result of this task: both, or neither.

        All memories of a task go to the same collection, with the same `dedup`.
        """
        self._refuse_in_step("remember")
        memory = self._encode_now(memory_body({"text": text, **options}))
        action = None if dedup is None else {"action": dedup}
        if self._memories is None:
            self._memories = {"collection": collection, "memories": [], **({"dedup": action} if action else {})}
        elif (collection, action) != (self._memories["collection"], self._memories.get("dedup")):
            first = self._memories["collection"]
            raise ValueError(f"this task already remembers something in {first!r}: use the same collection and dedup")
        self._memories["memories"].append(memory)

    def _encode_now(self, body: object) -> msgspec.Raw:
        """Encodes what is stored with the result, because the function may change its values later."""
        try:
            return msgspec.Raw(_json.encode(body))
        except _json.ENCODE_ERRORS as e:
            self._journal.reject("invalid_result", f"the task or memory cannot be stored: {e}")

    def _refuse_in_step(self, call: str) -> None:
        if (step := self._journal.current_step()) is not None:
            message = f"task.{call} inside the step {step!r} would be lost when a later run skips that step"
            self._journal.reject("nested_step", message, step)

    def completed(self, result: object) -> Outcome:
        """For the worker: returns the outcome with the result and all that is stored with it."""
        return outcomes.completed(self._leased, result, self._tasks, self._memories)

    def function_ended(self, error: BaseException | None) -> None:
        """For the worker: the function has returned, or raised this error."""

    def _decoder(self, name: str, function: object, returns: Any) -> Decode:
        """Checks the function of a step, and returns the decoder for its result."""
        if not callable(function):
            got = function.__class__.__name__
            if inspect.iscoroutine(function):
                function.close()
            message = f"the step {name!r} got a {got}, expected a function: write task.step({name!r}, f, x), not f(x)"
            self._journal.reject("invalid_step", message)
        return result_decoder(function, returns)

    def _spawn(
        self, name: str, kind: object, payload: object, options: Mapping[str, Any], signal: Signal | None
    ) -> Stored | Entry:
        if callable(kind):
            kind = getattr(kind, TYPE_ATTRIBUTE, None) or kind.__name__
        return self._journal.spawn(name, task_body({"type": kind, "payload": payload, **options}), signal)

    def _results(self, children: Sequence[Child], return_exceptions: bool) -> list[Any] | None:
        """Returns the results of children, or None if one of them has not ended."""
        for child in children:
            if isinstance(child, Pending):
                child.reject()
        steps = self._journal.children([child.name for child in children])
        if steps is None:
            return None
        results: list[Any] = []
        for child, step in zip(children, steps, strict=True):
            if step.status == "completed":
                results.append(self._journal.decode(step.name, step.result, decoder(child.returns or Any)))
                continue
            reason = step.error or models.TaskError(code="failed")
            error = errors.ChildFailed(step.name, step.task_id, reason, elsewhere=step.queue != self.queue)
            outcomes.blame(error, step.name)
            if not return_exceptions:
                raise error
            results.append(error)
        return results

    def _linger(self) -> float:
        in_function = threading.get_ident() == self._thread and _asyncio_task() is self._flow
        return 0 if in_function else LINGER_SECONDS


class RunningTask(BaseTask):
    """The task that a function works on. A function that has a parameter of this type gets it there.

    `sleep`, `call`, `gather` and `ask` wait without holding the worker: the function ends there,
    and later runs again from its beginning, perhaps on another machine. So put all that costs money
    or differs from run to run into steps. Threads that the function starts may use the task, too.
    """

    @overload
    def step(self, name: str, function: Callable[..., T], /, *args: Any, returns: None = None, **kwargs: Any) -> T: ...

    @overload
    def step(self, name: str, function: Callable[..., Any], /, *args: Any, returns: type[T], **kwargs: Any) -> T: ...

    @overload
    def step(self, name: str, function: Callable[..., Any], /, *args: Any, returns: Any, **kwargs: Any) -> Any: ...

    def step(self, name: str, function: Callable[..., Any], /, *args: Any, returns: Any = None, **kwargs: Any) -> Any:
        """Calls a function and stores its result. Later runs get that result without the call.

        The name identifies the step, so use it once in a task. The result is any JSON up to 16 MiB.
        Each run gets it as decoded from that JSON, with the type `returns`, or else that of the
        function's return annotation. A result that would come back changed fails the task.

        If the function raises an error, the step may be tried again. If the caller goes on instead,
        the first use of the name in a later run raises StepFailed.
        """
        self._refuse_in_loop("step")
        journal = self._journal
        decode = self._decoder(name, function, returns)
        step = journal.begin(name)
        if isinstance(step, Stored):
            return journal.decode(name, step.result, decode)
        delivered = False
        try:
            signal = Signal()
            try:
                entry, value = journal.succeed(step, self._call(step, function, args, kwargs), decode, signal)
            except Exception as e:
                journal.fail(step, e, signal)
                signal.wait()
                raise
            signal.wait()
            _require_stored(entry)
            delivered = True
            return value
        finally:
            journal.end(step, delivered=delivered)

    def _call(self, step: Step, function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        def call() -> Any:
            value = function(*args, **kwargs)
            return asyncio.run(value) if inspect.iscoroutine(value) else value

        token = _scope.current.set(_scope.Scope(self._journal, step))
        try:
            if threading.get_ident() == self._thread:
                return call()
            interrupter = Interrupter()
            step.interrupt = interrupter.interrupt
            return interrupter.run(call)
        finally:
            _scope.current.reset(token)

    def spawn(
        self,
        name: str,
        type: str | Callable[..., Any] | None = None,
        payload: object = None,
        *,
        returns: Any = None,
        **options: Unpack[ChildOptions],
    ) -> Child:
        """Submits a child task, once for each name, and returns without waiting for it.

        `type` is the child's function or its name. The child goes to this task's queue unless you
        give another `queue`. `returns` is the type of its result. Cancelling this task also cancels
        the child.
        """
        self._refuse_in_loop("spawn")
        signal = Signal()
        spawned = self._spawn(name, type, payload, options, signal)
        if isinstance(spawned, Entry):
            signal.wait()
        return _child(name, spawned, returns)

    def gather(self, children: Iterable[Child], *, return_exceptions: bool = False) -> list[Any]:
        """Waits until all children have ended, and returns their results in the same order.

        Raises ChildFailed for the first one that has failed or was cancelled. With
        `return_exceptions`, that error is returned in the place of the result.
        """
        self._refuse_in_loop("gather")
        results = self._results(list(children), return_exceptions)
        return self._suspend() if results is None else results

    def call(
        self,
        name: str,
        type: str | Callable[..., Any] | None = None,
        payload: object = None,
        *,
        returns: Any = None,
        **options: Unpack[ChildOptions],
    ) -> Any:
        """Submits a child task like `spawn`, and waits for its result like `gather`."""
        self._refuse_in_loop("call")
        self._spawn(name, type, payload, options, None)
        return self.gather([Child("", name, returns)])[0]

    def sleep(self, name: str, duration: _json.Seconds) -> None:
        """Waits for some seconds, counted from the first run that gets here."""
        self._refuse_in_loop("sleep")
        if not self._journal.sleep(name, duration):
            self._suspend()

    def ask(self, question: object) -> Any:
        """Asks the people who follow the task, and waits until `client.tasks.answer` answers.

        An answer belongs to its question, and to the questions before it. If the next run asks
        something else, people are asked again. After five such changes the task fails.
        """
        answered = self._journal.ask(question)
        return self._suspend() if answered is None else msgspec.json.decode(answered.result)

    def stream(self, chunk: object) -> None:
        """Sends any JSON up to 64 KiB to those who read `client.tasks.stream`.

        It returns at once, unless the server is far behind.
        """
        self._refuse_in_loop("stream")
        if (signal := self._journal.stream(chunk, None)) is not None:
            signal.wait()

    def _suspend(self) -> NoReturn:
        if _asyncio_task() is None and (seconds := self._linger()):
            time.sleep(seconds)
        self._journal.suspend()

    def _refuse_in_loop(self, call: str) -> None:
        if self._flow is not None and threading.get_ident() == self._thread:
            message = f"task.{call} would block the event loop: take a vectord.AsyncRunningTask, and await it"
            self._journal.reject("blocking_call", message)


@dataclasses.dataclass
class _Orphan:
    """A running step whose caller was cancelled."""

    step: Step
    work: asyncio.Task[Any]
    cancellation: asyncio.CancelledError

    def cancel(self) -> None:
        if self.step.interrupt is not None:
            self.step.interrupt()


def _awaited(method: F) -> F:
    """Makes it a final error not to await an async method."""

    @functools.wraps(method)
    def call(task: AsyncRunningTask, /, *args: Any, **kwargs: Any) -> Pending:
        task.calls.check()
        return Pending(task.calls, method.__name__, method(task, *args, **kwargs))

    return typing.cast(F, call)


class AsyncRunningTask(BaseTask):
    """The task that an async function works on. It has the methods of RunningTask.

    Await `step`, `spawn`, `gather`, `call`, `sleep`, `ask` and `stream`, or else the task fails.

    Steps and waits may run concurrently, with `asyncio.gather` or a `TaskGroup`. If one member
    waits or fails, the running steps of the others still finish and are stored. A step whose caller
    was cancelled for another reason, such as `asyncio.timeout`, is cancelled when the function
    begins its next step or ends.
    """

    def __init__(self, journal: Journal, report: Report) -> None:
        super().__init__(journal, report)
        self._works: set[asyncio.Task[Any]] = set()  # the loop has only weak references to them
        self._orphans: dict[Step, _Orphan] = {}
        self.calls = Calls(journal)
        """For the worker: the calls that the function still has to await."""

    @overload
    async def step(
        self, name: str, function: Callable[..., Awaitable[T]], /, *args: Any, returns: None = None, **kwargs: Any
    ) -> T: ...

    @overload
    async def step(
        self, name: str, function: Callable[..., T], /, *args: Any, returns: None = None, **kwargs: Any
    ) -> T: ...

    @overload
    async def step(
        self, name: str, function: Callable[..., Any], /, *args: Any, returns: type[T], **kwargs: Any
    ) -> T: ...

    @overload
    async def step(
        self, name: str, function: Callable[..., Any], /, *args: Any, returns: Any, **kwargs: Any
    ) -> Any: ...

    @_awaited
    async def step(
        self, name: str, function: Callable[..., Any], /, *args: Any, returns: Any = None, **kwargs: Any
    ) -> Any:
        """Like `RunningTask.step`. The function runs in the event loop, so pass one that blocks to
        `asyncio.to_thread`: `await task.step("read", asyncio.to_thread, read, path)`."""
        journal = self._journal
        decode = self._decoder(name, function, returns)
        if self._orphans:
            await self._cancel_orphans()
        step = journal.begin(name)
        if isinstance(step, Stored):
            return journal.decode(name, step.result, decode)
        loop = asyncio.get_running_loop()
        ended: asyncio.Future[None] = loop.create_future()
        work = loop.create_task(self._run(step, functools.partial(function, *args, **kwargs), decode))
        step.interrupt = functools.partial(_cancel_step, step, work)
        self._works.add(work)
        work.add_done_callback(functools.partial(self._step_ended, step, ended))
        try:
            await ended
        except asyncio.CancelledError as e:
            # Nothing tells a task group's cancellation from a timeout's, but what follows does.
            if not step.running:
                journal.end(step, delivered=False)
            elif not journal.suspended:
                self._orphans[step] = _Orphan(step, work, e)
            raise
        return work.result()

    async def _run(self, step: Step, call: Callable[[], Any], decode: Decode) -> Any:
        _scope.current.set(_scope.Scope(self._journal, step))
        signal = Signal(asyncio.get_running_loop())
        try:
            value = call()
            entry, value = self._journal.succeed(
                step, await value if inspect.isawaitable(value) else value, decode, signal
            )
        except Exception as e:
            self._journal.fail(step, e, signal)
            await signal.wait_async()
            raise
        await signal.wait_async()
        _require_stored(entry)
        return value

    def _step_ended(self, step: Step, ended: asyncio.Future[None], work: asyncio.Task[Any]) -> None:
        self._works.discard(work)
        self._orphans.pop(step, None)
        succeeded = not work.cancelled() and work.exception() is None
        self._journal.end(step, delivered=succeeded and not ended.done())
        if not ended.done():
            ended.set_result(None)

    async def _cancel_orphans(self) -> None:
        orphans = list(self._orphans.values())
        for orphan in orphans:
            orphan.cancel()
        await asyncio.wait([orphan.work for orphan in orphans])

    def completed(self, result: object) -> Outcome:
        self.calls.check(at_end=True)
        return super().completed(result)

    def function_ended(self, error: BaseException | None) -> None:
        if not self._orphans:
            return
        # A task group raises an exception group. A timeout raises an error that has the
        # cancellation as its cause.
        causes = [] if error is None else list(outcomes.chain(error))
        by_group = any(isinstance(cause, BaseExceptionGroup) for cause in causes)
        timeouts = [cause for one in causes if isinstance(one, TimeoutError) for cause in outcomes.chain(one)]
        for orphan in list(self._orphans.values()):
            if not by_group or self._journal.suspended or any(cause is orphan.cancellation for cause in timeouts):
                orphan.cancel()

    @_awaited
    async def spawn(
        self,
        name: str,
        type: str | Callable[..., Any] | None = None,
        payload: object = None,
        *,
        returns: Any = None,
        **options: Unpack[ChildOptions],
    ) -> Child:
        """Like `RunningTask.spawn`."""
        signal = Signal(asyncio.get_running_loop())
        spawned = self._spawn(name, type, payload, options, signal)
        if isinstance(spawned, Entry):
            await signal.wait_async()
        return _child(name, spawned, returns)

    @_awaited
    async def gather(self, children: Iterable[Child], *, return_exceptions: bool = False) -> list[Any]:
        """Like `RunningTask.gather`."""
        results = self._results(list(children), return_exceptions)
        return await self._suspend() if results is None else results

    @_awaited
    async def call(
        self,
        name: str,
        type: str | Callable[..., Any] | None = None,
        payload: object = None,
        *,
        returns: Any = None,
        **options: Unpack[ChildOptions],
    ) -> Any:
        """Like `RunningTask.call`."""
        self._spawn(name, type, payload, options, None)
        return (await self.gather([Child("", name, returns)]))[0]

    @_awaited
    async def sleep(self, name: str, duration: _json.Seconds) -> None:
        """Like `RunningTask.sleep`."""
        if not self._journal.sleep(name, duration):
            await self._suspend()

    @_awaited
    async def ask(self, question: object) -> Any:
        """Like `RunningTask.ask`."""
        answered = self._journal.ask(question)
        return await self._suspend() if answered is None else msgspec.json.decode(answered.result)

    @_awaited
    async def stream(self, chunk: object) -> None:
        """Like `RunningTask.stream`."""
        if (signal := self._journal.stream(chunk, asyncio.get_running_loop())) is not None:
            await signal.wait_async()

    async def _suspend(self) -> NoReturn:
        await asyncio.sleep(self._linger())
        self._journal.suspend()


def _asyncio_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # this thread runs no event loop
        return None


def _cancel_step(step: Step, work: asyncio.Task[Any]) -> None:
    def cancel() -> None:
        if step.result is None:  # otherwise it only waits until its result is stored
            work.cancel()

    with contextlib.suppress(RuntimeError):  # the loop is closed
        work.get_loop().call_soon_threadsafe(cancel)


def _require_stored(entry: Entry) -> None:
    if not entry.stored:
        raise errors.Stopped


def _child(name: str, spawned: Stored | Entry, returns: Any) -> Child:
    if isinstance(spawned, Stored):
        return Child(spawned.task_id, name, returns)
    _require_stored(spawned)
    return Child(spawned.child_id, name, returns)
