"""Decides what the error of a try means for its step."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Collection
from typing import Any

from .. import _json, errors
from . import outcomes

RETRIES_MAX = 1000

_TEMPORARY_STATUSES = (408, 409, 425, 429)  # below 500


@dataclasses.dataclass(frozen=True, kw_only=True)
class StepPolicy:
    """Says how a step is tried. Pass it as `policy=` to `task.step`.

    By default, a step is retried as its queue retries tasks: four times, after 1, 2, 4 and 8
    seconds. It is not retried after `vectord.Fail`, or after an error with an HTTP status such as
    400 or 401, which would come again. The Retry-After header of an error counts like
    `vectord.Retry(after=…)`.
    """

    retries: int | None = None
    """How often the step is tried again. 0 lets the function see the first error."""
    backoff: _json.Seconds | None = None
    """The pause before the first retry. The later ones grow."""
    max_backoff: _json.Seconds | None = None
    timeout: _json.Seconds | None = None
    """A try that takes longer is interrupted, and fails with TimeoutError."""
    retry_if: Callable[[Exception], bool] | None = None
    """Says which errors are worth a retry, instead of their HTTP status."""
    undo: bool = False
    """The step also runs after its task was cancelled or has passed its deadline. One that is
    called in an `except` or `finally` block during `vectord.Stopped` does so anyway."""
    has_steps: bool = False
    """The function may have steps, waits and children of its own, as a tool of an agent may. Their
    names need to be unique only within this step. After a wait or a crash, the function runs again
    from its beginning, and finds them. Once it has returned, later runs skip all of it."""
    ignore: Collection[str] = ()
    """The arguments that may differ from run to run, or "*" for all. If another one differs once the
    step has ended, the task is parked."""
    renamed_from: str | None = None
    """The name that earlier code has given this step. Its runs keep their outcome."""
    new: bool = False
    """The step runs even if a stored one with the same function and input is still unreached."""

    def __post_init__(self) -> None:
        check_replay_options(self.ignore, self.renamed_from)
        if self.retries is not None and not 0 <= self.retries <= RETRIES_MAX:
            raise ValueError(f"retries is {self.retries}, expected 0 to {RETRIES_MAX}")
        for name in ("backoff", "max_backoff", "timeout"):
            duration = getattr(self, name)
            if duration is not None and not 0 < _json.milliseconds(duration) <= outcomes.DELAY_MILLISECONDS_MAX:
                raise ValueError(f"{name} is {duration!r}, expected from a millisecond to 7 days")

    @property
    def timeout_seconds(self) -> float | None:
        """The timeout as a number."""
        return None if self.timeout is None else _json.milliseconds(self.timeout) / 1000


class InPlacePolicy(StepPolicy):
    """For an async step that keeps its worker during any backoff, because its caller must not start over."""


def check_replay_options(ignore: object, renamed_from: object) -> None:
    if isinstance(ignore, str):
        raise TypeError(f"ignore is {ignore!r}, expected a list of names")
    if not isinstance(renamed_from, str | None):
        raise TypeError(f"renamed_from is {renamed_from!r}, expected one name: choose it with task.has_step")


DEFAULT = StepPolicy()

UNCHECKED = StepPolicy(ignore=["*"], new=True)
"""For the notes of adapters, which have no effect."""


def retry_fields(policy: StepPolicy, whole: Exception) -> dict[str, Any]:
    """Returns the fields of a failed try from which the server decides about the next one."""
    error = outcomes.decisive(whole)
    if policy.has_steps and outcomes.is_stored(error):  # another try would only get it again
        return {"max_retries": 0}

    fields: dict[str, Any] = {}
    if policy.retries is not None:
        fields["max_retries"] = policy.retries
    for name, duration in (("backoff_ms", policy.backoff), ("max_backoff_ms", policy.max_backoff)):
        if duration is not None:
            fields[name] = _json.milliseconds(duration)
    if isinstance(error, errors.Retry):
        delay = outcomes.delay_milliseconds(error.after)
        return fields if delay is None else fields | {"delay_ms": delay, "whole_queue": bool(error.whole_queue)}
    status, retry_after = _http_details(error)
    if isinstance(error, errors.Fail) or policy.retries == 0 or not _is_temporary(policy, whole, status):
        return {"max_retries": 0}
    delay = outcomes.delay_milliseconds(retry_after)
    return fields if delay is None else fields | {"delay_ms": delay}


def _is_temporary(policy: StepPolicy, error: Exception, status: int) -> bool:
    if policy.retry_if is not None:
        return bool(policy.retry_if(error))
    return not 400 <= status < 500 or status in _TEMPORARY_STATUSES


def _http_details(error: BaseException) -> tuple[int, str | None]:
    """Returns the status and the Retry-After header of an error of an HTTP client, or 0 and
    None."""
    with contextlib.suppress(Exception):  # the attributes of an error are user code
        source = getattr(error, "response", None)
        source = source if hasattr(source, "status_code") else error
        headers: Any = getattr(source, "headers", None) or {}
        return int(getattr(source, "status_code", 0)), headers.get("retry-after")
    return 0, None
