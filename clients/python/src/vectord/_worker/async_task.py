"""The task of an async function, whose steps may run concurrently and may be cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import inspect
import typing
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, NoReturn, TypeVar, Unpack, overload

from .. import _json, _scope, errors
from .._options import ChildOptions
from . import callers, inputs, keepers, outcomes
from .awaiting import Calls, Pending
from .cache import Stored
from .decoders import result_decoder
from .journal import Journal, is_cleaning_up
from .journal.output import ChunkType
from .journal.state import Step
from .journal.turns import Operation
from .outcomes import Outcome
from .pauses import follow_async
from .policy import DEFAULT, InPlacePolicy, StepPolicy
from .sender import Entry, Signal
from .task import (
    LINGER_SECONDS,
    SHORT_BACKOFF_SECONDS,
    BaseTask,
    Report,
    StepCall,
    timeout_error,
)
from .waiter import Ended, NewChild, Open, child_of
from .waits import Ask, Audience, Child, Details, First, Receive, Sleep, Wait

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

CANCELLATION_SLACK_SECONDS = 5.0
"""How much longer than in the first run it may take until a step is cancelled again."""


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
        if method.__name__ == "step" and is_cleaning_up():  # an asyncio task could not tell
            kwargs["policy"] = dataclasses.replace(kwargs.get("policy", DEFAULT), undo=True)
        return Pending(task.calls, method.__name__, method(task, *args, **kwargs))

    return typing.cast(F, call)


class AsyncRunningTask(BaseTask):
    """The task that an async function works on. It has the methods of RunningTask.

    Await `stream`, `step`, `spawn` and all waits, or else the task fails.

    Steps and waits may run concurrently, with `asyncio.gather` or a `TaskGroup`. If one member
    waits, the others go on until they wait, too. If one fails, the running steps of the others
    still finish and are stored. A step whose caller was cancelled for another reason, such as
    `asyncio.timeout`, is cancelled when the function begins its next step or ends. Unless that next
    step has the same name, the step is given up for good: in later runs, it only waits until its
    caller is cancelled again.
    """

    def __init__(self, journal: Journal, report: Report) -> None:
        super().__init__(journal, report)
        self._works: set[asyncio.Task[Any]] = set()  # the loop has only weak references to them
        self._orphans: dict[Step, _Orphan] = {}
        self.calls = Calls(journal)
        """For the worker: the calls that the function still has to await."""

    @overload
    async def step(
        self,
        name: str,
        function: Callable[..., Awaitable[T]],
        /,
        *args: Any,
        returns: None = None,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> T: ...

    @overload
    async def step(
        self,
        name: str,
        function: Callable[..., T],
        /,
        *args: Any,
        returns: None = None,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> T: ...

    @overload
    async def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: type[T],
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> T: ...

    @overload
    async def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: Any,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> Any: ...

    @_awaited
    async def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: Any = None,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> Any:
        """Like `RunningTask.step`. The function runs in the event loop, so pass one that blocks to
        `asyncio.to_thread`: `await task.step("read", asyncio.to_thread, read, path)`."""
        journal = self._journal
        if journal.in_plain_step():
            return await _resolved(function(*args, **kwargs))

        loop = asyncio.get_running_loop()
        operation, signature = self._reach(name, function, args, kwargs, policy)
        with operation:
            decode, shown = result_decoder(function, returns), None
            if operation.key is None and not journal.is_marked(operation.name):
                shown = inputs.describe(function, args, kwargs)
                await follow_async(journal.until_beginning(operation, signature, shown, loop))

            await self._cancel_orphans()
            if (marked := journal.begin_marked(operation.name)) is not None:
                operation.turns.step_aside(operation)
                await self._await_cancellation(*marked)

            step = self._begin(operation, signature, shown, policy)
            if isinstance(step, Stored):
                if not step.ended:
                    await self._suspend(operation, Open([step.name]))
                await follow_async(journal.until_outcome(operation, loop))
                keepers.restore(journal, step)
                return journal.outcome(step, decode)

            run = functools.partial(function, *args, **kwargs)
            call = StepCall(run, decode, returns is not None, policy, keepers.of_caller(journal))
            await self._run_apart(step, call)

            if step.outcome is None:
                await self._suspend(operation, Open(list(step.waits) or [step.name]))
            await follow_async(journal.until_outcome(operation, loop))
            return self._deliver(step)

    async def _run_apart(self, step: Step, call: StepCall) -> None:
        """Runs a step in an asyncio task of its own, which goes on if the caller is cancelled."""
        journal = self._journal
        loop = asyncio.get_running_loop()
        ended = callers.StepEnd(loop=loop)
        work = loop.create_task(self._run(step, call))
        step.interrupt = functools.partial(_cancel_step, step, work)
        self._works.add(work)
        work.add_done_callback(functools.partial(self._step_ended, step, ended))

        try:
            await ended
        except asyncio.CancelledError as e:
            journal.give_up(step, by_group=ended.by_group)
            if not step.running:
                journal.end(step, delivered=False)
            elif not journal.is_suspended() and not self._leased.undoing:
                self._orphans[step] = _Orphan(step, work, e)
            raise

        work.result()

    async def _await_cancellation(self, step: Step, seconds: float) -> NoReturn:
        """Repeats a step that the function has given up. See `Journal.give_up`."""
        waiting = asyncio.ensure_future(asyncio.sleep(seconds + CANCELLATION_SLACK_SECONDS))
        step.interrupt = functools.partial(_cancel_step, step, waiting)

        try:
            await waiting
        finally:
            self._journal.end(step, delivered=True)

        self._journal.park(f"an earlier run has cancelled the step {step.name!r}, and this one does not", step.name)

    async def _run(self, step: Step, call: StepCall) -> None:
        """Tries a step until it has ended, its function waits, or its backoff is too long to keep
        the worker."""
        if step.follows_marks:
            await self._flush()

        while True:
            try:
                backoff = await self._try(step, call)
            except (errors.Suspended, BaseExceptionGroup):
                if self._journal.pass_on_waits(step):
                    return
                raise

            if not backoff or (backoff > SHORT_BACKOFF_SECONDS and not isinstance(call.policy, InPlacePolicy)):
                return

            await asyncio.sleep(backoff)
            if self._journal.cancelled.is_set():
                raise errors.Stopped

    async def _flush(self) -> None:
        """Waits until the server has stored all that the function has sent."""
        outbox = self._journal.outbox
        signal = outbox.flush(asyncio.get_running_loop())
        if signal is None:
            return

        await signal.wait_async()
        if outbox.closed:
            raise errors.Stopped

    async def _try(self, step: Step, call: StepCall) -> float:
        """Calls the function of a step once. Returns the seconds until the next try, or 0."""
        journal = self._journal
        loop = asyncio.get_running_loop()
        if journal.is_limited(step.name):
            signal = Signal(loop)
            entry = journal.request_turn(step, signal)
            await signal.wait_async()
            if backoff := journal.backoff(step, entry):
                return backoff

        signal = Signal(loop)
        try:
            value = await self._call(step, call)
            entry = journal.succeed(step, value, call.decode, call.converts, signal)
        except Exception as e:
            entry = journal.fail(step, e, call.policy, signal)

        await signal.wait_async()
        return journal.backoff(step, entry)

    async def _call(self, step: Step, call: StepCall) -> Any:
        token = self._begin_try(step, call.policy)
        trying = step.trying
        assert trying is not None

        seconds = call.policy.timeout_seconds
        limit = asyncio.timeout(seconds)
        try:
            async with limit:
                if call.keepers:
                    return await keepers.keep(self._journal, step, call.keepers, _called(call))
                return await _resolved(call.run())
        except TimeoutError as e:
            if seconds is None or not limit.expired():
                raise
            trying.abandoned = True
            raise timeout_error(step, seconds) from e
        finally:
            trying.running = False
            _scope.current.reset(token)

    def _step_ended(self, step: Step, ended: asyncio.Future[None], work: asyncio.Task[Any]) -> None:
        self._works.discard(work)
        self._orphans.pop(step, None)

        succeeded = not work.cancelled() and work.exception() is None
        self._journal.end(step, delivered=succeeded and not ended.done())
        if not ended.done():
            ended.set_result(None)

    async def _cancel_orphans(self) -> None:
        """Cancels the running steps that the caller's function has given up."""
        if not self._orphans:
            return

        outer = self._journal.outer_step()
        orphans = [orphan for orphan in self._orphans.values() if orphan.step.outer is outer]
        if not orphans:
            return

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
            timed_out = any(cause is orphan.cancellation for cause in timeouts)
            if timed_out or not by_group or self._journal.suspended:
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
        loop = asyncio.get_running_loop()
        child = self._waiter.child(name, type, payload, options)
        await follow_async(self._waiter.until_submission(child, loop))

        signal = Signal(loop)
        with self._journal.turns().arrival():  # in a replay, it returns at once
            spawned = self._waiter.spawn(child, signal)
            if isinstance(spawned, Entry):
                await signal.wait_async()
            elif self.in_branch:
                await asyncio.sleep(0)  # the other branches have gone on here before
        return child_of(child.name, spawned, returns)

    @_awaited
    async def gather(self, children: Iterable[Child], *, return_exceptions: bool = False) -> list[Any]:
        """Like `RunningTask.gather`."""
        return await self._wait(functools.partial(self._waiter.gather, list(children), return_exceptions))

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
        return await self._call_child(self._waiter.child(name, type, payload, options), returns)

    @_awaited
    async def delegate(
        self, name: str, job: str, payload: object = None, *, returns: Any = None, **options: Unpack[ChildOptions]
    ) -> Any:
        """Like `RunningTask.delegate`."""
        return await self._call_child(self._waiter.delegation(name, job, payload, options), returns)

    @_awaited
    async def sleep(self, name: str, duration: _json.Seconds) -> None:
        """Like `RunningTask.sleep`."""
        await self._wait(lambda: self._waiter.wait(name, Sleep(duration)))

    @_awaited
    async def ask(
        self,
        question: object,
        *,
        name: str | None = None,
        choices: Sequence[str] | None = None,
        details: Details | None = None,
        audience: Audience | None = None,
        timeout: _json.Seconds | None = None,
        returns: Any = None,
    ) -> Any:
        """Like `RunningTask.ask`."""
        asked = Ask(question, choices=choices, details=details, audience=audience, returns=returns)
        return await self._wait(lambda: self._waiter.wait(name, asked, timeout))

    @_awaited
    async def receive(
        self, name: str, *, topic: str = "default", timeout: _json.Seconds | None = None, returns: Any = None
    ) -> Any:
        """Like `RunningTask.receive`."""
        return await self._wait(lambda: self._waiter.wait(name, Receive(topic, returns=returns), timeout))

    @_awaited
    async def first(self, name: str, /, **waits: Wait) -> First:
        """Like `RunningTask.first`."""
        return await self._wait(lambda: self._waiter.first(name, waits))

    @_awaited
    async def stream(self, chunk: object, *, source: str | None = None, type: ChunkType = "chunk") -> None:
        """Like `RunningTask.stream`."""
        if (signal := self._journal.stream(chunk, source, type, asyncio.get_running_loop())) is not None:
            await signal.wait_async()

    async def _call_child(self, child: NewChild, returns: Any) -> Any:
        await follow_async(self._waiter.until_submission(child, asyncio.get_running_loop()))
        return await self._wait(lambda: self._waiter.call(child, returns))

    async def _wait(self, open_wait: Callable[[], Open | Ended]) -> Any:
        """Returns the outcome of a wait in its turn, or suspends the function."""
        operation, wait = self._await_wait(open_wait)
        with operation:
            if isinstance(wait, Open):
                await self._suspend(operation, wait)
            await follow_async(self._journal.until_outcome(operation, asyncio.get_running_loop()))
            return wait.deliver()

    async def _suspend(self, operation: Operation, wait: Open) -> NoReturn:
        """Suspends the function. An asyncio task first lets the others go on until they wait,
        too."""
        journal = self._journal
        trying = journal.wait_for(wait.names)

        try:
            await asyncio.sleep(0)
            if self.in_branch and not callers.blocks_loop.get():
                await self._linger(operation)
        except asyncio.CancelledError:
            journal.withdraw(wait.names, trying)
            raise

        journal.suspend(trying)

    async def _linger(self, operation: Operation) -> None:
        """Waits until no other branch begins a step any more, or one has suspended the function."""
        for outer in self._journal.lingering(operation, asyncio.get_running_loop()):
            signal = None if self._orphans else self._journal.idleness(asyncio.get_running_loop(), outer)
            if signal is not None:
                await signal.wait_async()
            await asyncio.sleep(LINGER_SECONDS)


async def _called(call: StepCall) -> Any:
    return await _resolved(call.run())


async def _resolved(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


def _cancel_step(step: Step, work: asyncio.Task[Any]) -> None:
    def cancel() -> None:
        if step.reported is None:  # otherwise it only waits until its try is stored
            work.cancel()

    with contextlib.suppress(RuntimeError):  # the loop is closed
        work.get_loop().call_soon_threadsafe(cancel)
