"""A leased task, and the calls that end its lease."""

from __future__ import annotations

import contextlib
import datetime
import email.utils
import math
import traceback
from collections.abc import Container, Iterator, Sequence
from typing import Any, Literal, cast

import msgspec

from .. import _json, models
from .._redaction import Redactor, message_of
from ..errors import Fail, NotForMe, Retry, StepFailed, VectordError

CODE_BYTES_MAX = 128
MESSAGE_BYTES_MAX = 4096
TRACEBACK_BYTES_MAX = 16 << 10
RESULT_BYTES_MAX = 16 << 20  # of a task or a step
DELAY_MILLISECONDS_MAX = 7 * 24 * 3600 * 1000  # the server refuses a longer one

_STEP = "_vectord_step"  # the attribute in which an exception names the step that raised it
_STORED = "_vectord_stored"  # the attribute with the code and the message that the step has stored


class Leased(msgspec.Struct):
    """A task as the server hands it out. The payload stays JSON until the type of the function is
    known."""

    task_id: str
    lease_id: str
    queue: str
    attempt: int
    type: str = ""
    function: str = ""
    text: str = ""
    payload: msgspec.Raw = msgspec.Raw(b"null")
    metadata: dict[str, Any] | None = None
    parents: list[models.Parent] | None = None
    parent_id: str | None = None
    run_id: str | None = None
    fairness_key: str = ""
    attempts: tuple[object, ...] = ()
    """The failed or interrupted attempt that this one resumes, if any."""
    steps: int = 0
    steps_epoch: int = 0
    undoing: bool = False
    limited_steps: tuple[str, ...] = ()
    timeout_seconds: int = 0
    updated_at: str = ""
    lease_expires_at: str = ""
    session: str | None = None
    """Set by the engine: the position in the cluster's log at which it got the task."""


class Outcome(msgspec.Struct):
    """The last call about a lease, with its body as JSON."""

    call: Literal["complete", "fail", "release"]
    task_id: str
    lease_id: str
    body: bytes
    seconds: float = 0.0
    """How long the function ran."""
    stopped: bool = False
    """It is the release of a function that was interrupted, and has nothing to undo."""


class Error(msgspec.Struct, omit_defaults=True):
    code: str
    message: str
    step: str = ""
    traceback: str = ""


class _Completion(msgspec.Struct, omit_defaults=True):
    task_id: str
    lease_id: str
    result: msgspec.Raw
    tasks: dict[str, list[msgspec.Raw]] | None = None
    memories: dict[str, Any] | None = None


class _Failure(msgspec.Struct, omit_defaults=True):
    lease_id: str
    error: Error
    retryable: bool = True


class _Release(msgspec.Struct, omit_defaults=True):
    task_id: str
    lease_id: str
    not_for_me: bool = False
    wait_for: Sequence[str] | None = None
    forget: Sequence[str] | None = None
    park: bool = False
    delay_ms: int = 0
    whole_queue: bool = False
    error: Error | None = None


def completed(
    leased: Leased, result: object, tasks: dict[str, list[msgspec.Raw]], memories: dict[str, Any] | None
) -> Outcome:
    """Returns the outcome with a result and everything that is stored with it."""
    try:
        raw = msgspec.Raw(encode_within(result, RESULT_BYTES_MAX, "the result"))
        body = msgspec.json.encode(_Completion(leased.task_id, leased.lease_id, raw, tasks or None, memories))
    except _json.ENCODE_ERRORS as e:
        raise Fail(f"the result cannot be stored: {e}", code="invalid_result") from e
    return Outcome("complete", leased.task_id, leased.lease_id, body)


def failed(leased: Leased | Outcome, code: str, message: str, *, final: bool = False) -> Outcome:
    """Returns the outcome of a failed attempt."""
    return _failure(leased, Error(cut(code, CODE_BYTES_MAX), cut(message, MESSAGE_BYTES_MAX)), final)


def refused(leased: Leased | Outcome, error: VectordError) -> Outcome:
    """Returns the outcome of a task whose request the server has refused. That would repeat, so it
    is final, unless the server itself had a problem."""
    return failed(leased, error.code or "refused", error.message, final=(error.status or 500) < 500)


def _failure(leased: Leased | Outcome, error: Error, final: bool) -> Outcome:
    body = _Failure(leased.lease_id, error, not final)
    return Outcome("fail", leased.task_id, leased.lease_id, msgspec.json.encode(body))


def released(leased: Leased, **fields: Any) -> Outcome:
    """Returns the outcome of a task that is given back without counting the attempt."""
    body = _Release(leased.task_id, leased.lease_id, **fields)
    return Outcome("release", leased.task_id, leased.lease_id, msgspec.json.encode(body))


def cancelled(leased: Leased | Outcome) -> Outcome:
    """Returns the outcome that ends a cancelled task. After a release it would get a last run
    instead."""
    return failed(leased, "cancelled", "the function has stopped", final=True)


def raised(leased: Leased, whole: BaseException) -> Outcome:
    """Returns what an exception of a function means for its task."""
    error = decisive(whole)
    if isinstance(error, NotForMe):
        return released(leased, not_for_me=True)
    described = msgspec.structs.replace(vars(error).get(_STORED) or describe(error))
    described.step = failed_step(error)
    # The next attempt would get the same error from the step. An error that only happens while the
    # function handles that one may pass.
    causes = chain(error, with_context=isinstance(error, Retry))
    final = isinstance(error, Fail) or any(_STORED in vars(one) for one in causes)
    if isinstance(error, Retry) and not final and (error.after is not None or error.whole_queue):
        if (delay := delay_milliseconds(error.after)) is not None:
            return released(leased, delay_ms=delay, whole_queue=bool(error.whole_queue), error=described)
    described.traceback = traceback_of(whole)
    return _failure(leased, described, final)


def decisive(error: BaseException) -> BaseException:
    """Returns the error itself, or the most serious member of an exception group."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    members = [decisive(member) for member in cast(BaseExceptionGroup[BaseException], error).exceptions]
    return min(members, key=lambda e: (not isinstance(e, Fail), not isinstance(e, Exception), isinstance(e, Retry)))


def chain(error: BaseException, *, with_context: bool = True) -> Iterator[BaseException]:
    """Yields an error, its members, their causes, and the errors that were being handled."""
    seen: set[int] = set()
    errors: list[BaseException | None] = [error]
    while errors:
        one = errors.pop()
        if one is not None and id(one) not in seen:
            seen.add(id(one))
            yield one
            errors += [one.__context__ if with_context else None, one.__cause__]
            if isinstance(one, BaseExceptionGroup):
                errors += cast(BaseExceptionGroup[BaseException], one).exceptions


def blame(error: BaseException, step: str, *, stored: Error | None = None) -> None:
    """Notes the step from which an error comes, and what the step has stored if it has failed for
    good."""
    vars(error)[_STEP] = step
    if stored is not None:
        vars(error)[_STORED] = stored
    for member in error.exceptions if isinstance(error, ExceptionGroup) else ():  # pyright: ignore
        blame(cast(BaseException, member), step, stored=stored)


def failed_step(error: BaseException, among: Container[str] | None = None) -> str:
    """Returns the step from which an error comes, or "". If that step has failed because of a step
    within it, it returns the innermost one. `among` limits the search to errors of these steps."""
    for one in chain(error):
        step, stored = vars(one).get(_STEP), vars(one).get(_STORED)
        if step and (among is None or step in among):
            return stored.step if stored is not None and stored.step else step
    return ""


def is_stored(error: BaseException) -> bool:
    """Reports whether an error comes from a step that has failed for good."""
    return _STORED in vars(error)


def describe(error: BaseException) -> Error:
    """Returns the code and the message of an error, even if its methods raise errors."""
    code = type(error).__name__
    message = message_of(error)

    with contextlib.suppress(BaseException):
        if isinstance(error, (Fail, Retry, StepFailed)):
            code = str(error.code) or code
        if isinstance(error, Retry) and (error.after is not None or error.whole_queue):
            if delay_milliseconds(error.after) is None:
                message = f"Retry got after={error.after!r}, expected seconds or an HTTP date: {message}"

    return Error(cut(code, CODE_BYTES_MAX), cut(message, MESSAGE_BYTES_MAX))


def traceback_of(error: BaseException) -> str:
    """Returns the end of the traceback of an error."""
    try:
        redactor = Redactor(error)
        lines = [redactor.redact(line) for line in traceback.format_exception(error)]
    except BaseException:
        lines = traceback.format_tb(error.__traceback__)

    text = "".join(cut(line, MESSAGE_BYTES_MAX) for line in lines)  # a long message must not displace the frames
    return text.encode()[-TRACEBACK_BYTES_MAX:].decode("utf-8", "ignore")


def delay_milliseconds(after: Any) -> int | None:
    """Reads a duration, a time, or a Retry-After header. Returns None for anything else."""
    try:
        if isinstance(after, str) and ":" in after:
            after = email.utils.parsedate_to_datetime(after)
            after = after.replace(tzinfo=after.tzinfo or datetime.UTC)
        if isinstance(after, datetime.datetime):
            after = max(0, after.timestamp() - datetime.datetime.now().timestamp())
        seconds = after.total_seconds() if isinstance(after, datetime.timedelta) else float(after)
        return min(max(1, math.ceil(seconds * 1000)), DELAY_MILLISECONDS_MAX) if seconds >= 0 else None
    except (TypeError, ValueError, OverflowError):
        return None


def cut(text: str, size: int) -> str:
    """Returns the beginning of a text, as valid UTF-8 of at most `size` bytes."""
    return text[:size].encode("utf-8", "replace")[:size].decode("utf-8", "ignore")


def encode_within(value: object, size: int, what: str) -> bytes:
    """Returns a value as JSON. Raises ValueError if that is longer than `size` bytes."""
    data = _json.encode(value)
    if len(data) > size:
        raise ValueError(f"{what} has {len(data):,} bytes as JSON, at most {size:,} are possible")
    return data
