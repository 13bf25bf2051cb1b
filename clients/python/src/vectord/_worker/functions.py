"""Calls the functions of the user."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import inspect
import threading
import time
import traceback
import typing
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from .. import _replaying, _scope, errors
from .._values import decoder
from . import outcomes
from .async_task import AsyncRunningTask
from .interrupter import Interrupter
from .journal import Journal
from .logs import logger
from .outcomes import Leased, Outcome, failed, released
from .parameters import parameters_of
from .sender import Sender, Signal, wake
from .sync_task import RunningTask
from .task import BaseTask, Report


class Function:
    """A function that does the tasks of one type."""

    def __init__(
        self, call: Callable[..., Any], name: str, description: str = "", examples: Sequence[str] = ()
    ) -> None:
        if isinstance(examples, str):
            raise TypeError(f"the examples of {name}() are one text, expected a list of texts")
        self.call = call
        self.name = name
        self.description = description
        self.examples = tuple(examples)
        self.is_async = inspect.iscoroutinefunction(call)
        self.task_class: type[BaseTask] = AsyncRunningTask if self.is_async else RunningTask
        self._task_parameter: str | None = None
        input_type: Any = None
        self._input_parameter: str | None = None  # set if the input cannot be the first argument
        takes_input = False
        hints = typing.get_type_hints(call)
        for parameter in inspect.signature(call).parameters.values():
            if hints.get(parameter.name) in (RunningTask, AsyncRunningTask):
                self._task_parameter, self.task_class = parameter.name, hints[parameter.name]
            elif not takes_input:
                takes_input, input_type = True, hints.get(parameter.name, Any)
                if self._task_parameter is not None or parameter.kind is parameter.KEYWORD_ONLY:
                    self._input_parameter = parameter.name
            elif parameter.default is parameter.empty and parameter.kind not in (
                parameter.VAR_POSITIONAL,
                parameter.VAR_KEYWORD,
            ):
                raise TypeError(
                    f"{name}() has the parameter {parameter.name!r}, but a task has only one input: "
                    "take a dataclass, and vectord.RunningTask if you need the task itself"
                )
        if self.task_class is AsyncRunningTask and not self.is_async:
            raise TypeError(f"{name}() takes a vectord.AsyncRunningTask, so define it with async def")
        self._decode = decoder(input_type) if takes_input else None
        self._parameters = parameters_of(input_type) if description or examples else {}

    def registration(self) -> dict[str, Any]:
        """Returns the function in the form of the API."""
        fields = {
            "name": self.name,
            "description": self.description,
            "examples": self.examples,
            "parameters": self._parameters,
        }
        return {name: value for name, value in fields.items() if value}

    def bind(self, task: BaseTask, payload: msgspec.Raw) -> Callable[[], Any]:
        """Returns the call that does the task. Raises Fail if the payload does not fit."""
        named: dict[str, Any] = {} if self._task_parameter is None else {self._task_parameter: task}
        if self._decode is None:
            return functools.partial(self.call, **named)
        try:
            value = self._decode(payload)
        except (ValueError, msgspec.MsgspecError) as e:
            raise errors.Fail(f"the payload does not fit: {e}", code="invalid_payload") from None
        if self._input_parameter is None:
            return functools.partial(self.call, value, **named)
        return functools.partial(self.call, **named, **{self._input_parameter: value})


class Functions:
    """The functions of a worker, and what they need to reach the server."""

    def __init__(self, by_name: Mapping[str, Function], sender: Sender, report: Report) -> None:
        self.by_name = by_name
        self.sender = sender
        self.report = report
        self._only = next(iter(by_name)) if len(by_name) == 1 else ""

    def find(self, leased: Leased) -> Function | None:
        return self.by_name.get(leased.function or leased.type or self._only)


class Call:
    """One run of a function for one lease. `stop` and `abandon` may be called from any thread."""

    def __init__(self, functions: Functions, leased: Leased) -> None:
        self.leased = leased
        self._functions = functions
        self._function = functions.find(leased)
        self._journal = Journal(leased, functions.sender, self._interrupt)
        self._interrupter = Interrupter()
        self._work: asyncio.Task[Any] | None = None  # set while an async function runs
        self._task: BaseTask | None = None

    def stop(self) -> None:
        """Interrupts the function. It can still store its last log lines."""
        self._journal.stop()

    def abandon(self) -> Outcome:
        """Makes sure that the function stores nothing more, whether it ends or not."""
        self._journal.stop()
        self._journal.close()
        return self._interrupted()

    def _interrupted(self) -> Outcome:
        """Returns the outcome of a function that was told to stop."""
        journal = self._journal
        if journal.outbox.cancel_requested and not journal.may_undo:
            return outcomes.cancelled(self.leased)
        outcome = released(self.leased)
        outcome.stopped = not journal.may_undo
        return outcome

    def _interrupt(self) -> None:
        self._interrupter.interrupt()
        if (work := self._work) is not None:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                work.get_loop().call_soon_threadsafe(work.cancel)

    def run(self) -> Outcome:
        """Does the task in this thread. Raises nothing."""
        if self._function is not None and self._function.is_async:
            return _run_in_own_loop(self)
        return contextvars.copy_context().run(self._run)  # so that no function sees the variables of the last one

    def _run(self) -> Outcome:
        begin = time.perf_counter()
        result, error = None, None
        try:
            if self._journal.is_incomplete():
                self._load()
            result = self._interrupter.run(self._bind())
            if inspect.iscoroutine(result):  # a decorator hides that the function is async
                result.close()
                raise errors.Fail(
                    "the function has returned a coroutine: define it with async def", code="invalid_result"
                )
        except BaseException as e:
            error = e
        while (signal := self._journal.settling(None)) is not None:
            signal.wait()
        return self._finish(result, error, begin)

    async def run_async(self) -> Outcome:
        """Does the task in this asyncio task. Raises nothing."""
        begin = time.perf_counter()
        result, error = None, None
        try:
            self._work = asyncio.current_task()
            if self._journal.is_incomplete():
                await _in_thread(self._load)
            if self._journal.cancelled.is_set():
                raise errors.Stopped
            result = await self._bind()()
            await asyncio.sleep(0)  # a cancellation that is still pending belongs to the function
        except BaseException as e:
            error = e
        self._work = None
        if self._task is not None:
            self._task.function_ended(error)
        while (signal := self._journal.settling(asyncio.get_running_loop())) is not None:
            with contextlib.suppress(asyncio.CancelledError):  # only `abandon` ends this wait
                await signal.wait_async()
        return self._finish(result, error, begin)

    def _load(self) -> None:
        try:
            self._journal.load()
        except errors.Unavailable as e:
            raise errors.Retry(f"the task's steps cannot be read: {e}", after=1, code="unavailable") from e

    def _bind(self) -> Callable[[], Any]:
        if self._function is None:  # another worker may have it, so the task is tried again
            wanted, known = self.leased.function or self.leased.type, ", ".join(sorted(self._functions.by_name))
            raise errors.Retry(f"this worker has no function {wanted!r}, only {known}", code="unknown_type")
        if self.leased.attempts:
            done = self._journal.known.ended if self._journal.known else 0
            steps = "1 step" if done == 1 else f"{done} steps"
            logger.warning("resuming %s: attempt %d, %s already done", self._title(), self.leased.attempt, steps)
        self._task = self._function.task_class(self._journal, self._functions.report)
        _scope.current.set(_scope.Scope(self._journal, self._task, None))
        try:
            return self._function.bind(self._task, self.leased.payload)
        except errors.Fail as e:
            if self.leased.steps:  # it has fitted the code that stored these
                self._journal.park(str(e))
            raise

    def _finish(self, result: object, error: BaseException | None, begin: float) -> Outcome:
        try:
            outcome = self._outcome(result, error)
        except BaseException as e:  # from a method of the user's result or exception
            described = outcomes.describe(e if error is None else error)
            outcome = failed(self.leased, described.code, described.message)
        self._journal.has_completed = outcome.call == "complete"
        if _replaying.is_active() and self._journal.known is not None:
            self._journal.send_trace()
        self._journal.close()
        if self._journal.known is not None and not self._journal.has_completed:
            self._functions.sender.cache.keep(self.leased.task_id, self._journal.known)
        if error is not None:  # its frames are in a cycle, and may hold the values of all steps
            traceback.clear_frames(error.__traceback__)
        outcome.seconds = time.perf_counter() - begin
        return outcome

    def _outcome(self, result: object, error: BaseException | None) -> Outcome:
        journal, leased = self._journal, self.leased
        if (refusal := journal.outbox.refusal) is not None:
            logger.warning("the server refused a step or the output of task %s: %s", leased.task_id, refusal)
            return outcomes.refused(leased, refusal)
        if journal.outbox.closed:
            return released(leased)
        if journal.mistake is not None:
            return self._raised(journal.mistake)
        if (misfit := journal.misfit) is not None:
            logger.warning(
                "parking task %s until a worker of another version starts: %s", leased.task_id, misfit.message
            )
            return released(leased, park=True, error=misfit)
        if journal.suspended:
            return journal.waiting()
        if (rest := journal.rest_of_undoing()) is not None:
            return rest
        if journal.not_undone:
            return failed(leased, "not_undone", journal.not_undone, final=True)
        if error is None and journal.was_stopped:
            return outcomes.cancelled(leased)
        if error is None and journal.may_undo:  # it has swallowed the interruption of a step
            return self._interrupted()
        if error is None:
            assert self._task is not None
            try:
                return self._task.completed(result)
            except errors.Fail as e:
                return self._raised(e)
        # Libraries let CancelledError escape, too. The attempt is free only if the worker ended it.
        stopped = isinstance(outcomes.decisive(error), (errors.Stopped, asyncio.CancelledError))
        if journal.cancelled.is_set() and (stopped or journal.may_undo):
            return self._interrupted()
        return outcomes.cancelled(leased) if stopped and leased.undoing else self._raised(error)

    def _raised(self, error: BaseException) -> Outcome:
        leased = self.leased
        outcome = outcomes.raised(leased, error)
        if outcome.call == "fail":
            expected = isinstance(error, (errors.Fail, errors.Retry))
            message = outcomes.describe(error).message
            logger.warning("%s failed: %s", self._title(), message, exc_info=not expected and error)
        return outcome

    def _title(self) -> str:
        leased = self.leased
        return f"task {leased.task_id} ({leased.function or leased.type or leased.queue})"


def current_task() -> RunningTask | AsyncRunningTask | None:
    """Returns the task of the worker's function in which the caller runs, or None outside of one.

    An async function has an AsyncRunningTask, unless it takes a RunningTask.
    """
    scope = _scope.current.get()
    return typing.cast(Any, scope.task) if scope is not None and scope.journal.is_open() else None


def new_loop() -> asyncio.AbstractEventLoop:
    """Returns an event loop for functions."""

    def report(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        # A function that was suspended or stopped leaves behind asyncio tasks that nobody awaits.
        if not isinstance(context.get("exception"), (errors.Suspended, errors.Stopped)):
            loop.default_exception_handler(context)

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(report)
    return loop


_loops = threading.local()


def _run_in_own_loop(call: Call) -> Outcome:
    """Runs an async function in this thread's own loop. The loop stays, because clients that
    functions share belong to the loop in which they were first used."""
    if not hasattr(_loops, "loop"):
        _loops.loop = new_loop()
    loop: asyncio.AbstractEventLoop = _loops.loop
    work = loop.create_task(call.run_async())
    work.add_done_callback(lambda _: loop.stop())
    while not work.done():
        run_until_stopped(loop)
    return outcome_of(call, work)


def run_until_stopped(loop: asyncio.AbstractEventLoop) -> None:
    """Runs a loop. An asyncio task that raises SystemExit or KeyboardInterrupt ends this early, and
    the function that awaits that task gets the error, too."""
    with contextlib.suppress(SystemExit, KeyboardInterrupt):
        loop.run_forever()


def outcome_of(call: Call, work: asyncio.Task[Outcome]) -> Outcome:
    """Returns the outcome of a finished `run_async`, which may be cancelled before its first line."""
    return released(call.leased) if work.cancelled() else work.result()


async def _in_thread(function: Callable[[], None]) -> None:
    """Calls a function in a thread of its own. Functions may occupy all threads of the loop's
    executor."""
    signal = Signal(asyncio.get_running_loop())
    raised: list[Exception] = []

    def run() -> None:
        try:
            function()
        except Exception as e:
            raised.append(e)
        wake([signal])

    threading.Thread(target=run, name="vectord-load", daemon=True).start()
    await signal.wait_async()
    if raised:
        raise raised[0]
