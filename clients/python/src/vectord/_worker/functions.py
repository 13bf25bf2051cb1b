"""Calls the functions of the user."""

from __future__ import annotations

import asyncio
import inspect
import logging
import time
import typing
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from .. import _json
from ..errors import Fail, NotForMe, Retry, Stopped
from .running import Leased, Outcome, RunningTask, failed, released

logger = logging.getLogger("vectord")


class Function:
    """A function that does the tasks of one type."""

    def __init__(self, call: Callable[..., Any], name: str, examples: Sequence[str]) -> None:
        self.call = call
        self.name = name
        self.examples = tuple(examples)
        self.is_async = inspect.iscoroutinefunction(call)
        self._task_parameter: str | None = None
        input_type: Any = None
        takes_input = False
        hints = typing.get_type_hints(call)
        for parameter in inspect.signature(call).parameters.values():
            if hints.get(parameter.name) is RunningTask:
                self._task_parameter = parameter.name
            elif not takes_input:
                takes_input, input_type = True, hints.get(parameter.name, Any)
            elif parameter.default is parameter.empty and parameter.kind not in (
                parameter.VAR_POSITIONAL,
                parameter.VAR_KEYWORD,
            ):
                raise TypeError(
                    f"{name}() has the parameter {parameter.name!r}, but a task has only one input: "
                    "take a dataclass, and vectord.RunningTask if you need the task itself"
                )
        self._decode = _reader(input_type) if takes_input else None

    def arguments(self, task: RunningTask, payload: msgspec.Raw) -> tuple[list[Any], dict[str, Any]]:
        """Returns the arguments for the task. Raises an error if the payload does not fit."""
        positional = [] if self._decode is None else [self._decode(payload)]
        return positional, {} if self._task_parameter is None else {self._task_parameter: task}


def _reader(wanted: Any) -> Callable[[msgspec.Raw], Any]:
    validate = getattr(wanted, "model_validate_json", None)  # pydantic
    if validate is not None:
        return lambda payload: validate(bytes(payload))
    return msgspec.json.Decoder(wanted).decode


Functions = Mapping[str, Function]


def _find(functions: Functions, leased: Leased) -> Function | Outcome:
    if leased.type in functions:
        return functions[leased.type]
    if not leased.type and len(functions) == 1:
        return next(iter(functions.values()))
    known = ", ".join(sorted(functions))
    if not leased.type:
        return _rejected(leased, "unknown_type", f"the task has no type, and this worker has several: {known}")
    # Another worker of the queue may have the function, so the task is tried again.
    return _rejected(leased, "unknown_type", f"this worker has no function {leased.type!r}, only {known}", final=False)


def _rejected(leased: Leased, code: str, message: str, *, final: bool = True) -> Outcome:
    logger.warning("task %s cannot be done: %s", leased.task_id, message)
    return failed(leased, code, message, final=final)


def outcome_of(error: BaseException, task: RunningTask, leased: Leased) -> Outcome:
    """Returns what an exception of a function means for its task."""
    if task.question is not None:
        return task.question
    match error:
        # Libraries let CancelledError escape, too. The attempt is free only if the worker ended it.
        case Stopped() | asyncio.CancelledError() if task.cancelled.is_set():
            return released(leased)
        case NotForMe():
            return released(leased, not_for_me=True)
        case Retry():
            return failed(leased, error.code, str(error), after=error.after)
        case Fail():
            return failed(leased, error.code, str(error), final=True)
        case _:
            logger.warning("task %s (%s) failed", leased.task_id, leased.type or leased.queue, exc_info=error)
            return failed(leased, type(error).__name__, str(error))


def _completed(task: RunningTask, leased: Leased, result: object) -> Outcome:
    try:
        return task.question or task.completed(result)
    except _json.ENCODE_ERRORS as e:
        logger.warning("the result of task %s is no JSON: %s", leased.task_id, e)
        return failed(leased, "invalid_result", str(e), final=True)


def _prepare(functions: Functions, leased: Leased, task: RunningTask) -> Callable[[], Any] | Outcome:
    """Returns the call that does the task, or an outcome if there can be none."""
    function = _find(functions, leased)
    if isinstance(function, Outcome):
        return function
    try:
        positional, named = function.arguments(task, leased.payload)
    except (ValueError, msgspec.MsgspecError) as e:
        return _rejected(leased, "invalid_payload", f"the payload does not fit: {e}")
    return lambda: function.call(*positional, **named)


def run(functions: Functions, leased: Leased, task: RunningTask, invoke: Callable[[Callable[[], Any]], Any]) -> Outcome:
    """Does a task whose function is not async. `invoke` calls it."""
    call = _prepare(functions, leased, task)
    if isinstance(call, Outcome):
        return call
    begin = time.perf_counter()
    try:
        outcome = _completed(task, leased, invoke(call))
    except BaseException as e:
        outcome = outcome_of(e, task, leased)
    outcome.seconds = time.perf_counter() - begin
    return outcome


async def run_async(functions: Functions, leased: Leased, task: RunningTask) -> Outcome:
    """Does a task whose function is async."""
    call = _prepare(functions, leased, task)
    if isinstance(call, Outcome):
        return call
    begin = time.perf_counter()
    try:
        outcome = _completed(task, leased, await call())
    except BaseException as e:
        outcome = outcome_of(e, task, leased)
    outcome.seconds = time.perf_counter() - begin
    return outcome
