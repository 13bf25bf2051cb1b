"""Tells code whether it runs inside a worker's function, and in which step."""

from __future__ import annotations

import contextvars
from typing import TYPE_CHECKING, NamedTuple

from . import errors

if TYPE_CHECKING:
    from ._worker.journal import Journal, Step


class Scope(NamedTuple):
    journal: Journal
    step: Step | None


current: contextvars.ContextVar[Scope | None] = contextvars.ContextVar("vectord", default=None)


def in_function() -> bool:
    """Reports whether the caller holds one of a worker's places."""
    scope = current.get()
    return scope is not None and scope.journal.is_open()


def blocking_wait(call: str) -> errors.Fail:
    """Returns the error for a function that waits for other tasks through the client."""
    return errors.Fail(
        f"{call} would keep this worker's place while it waits, which can deadlock all workers: "
        "use task.call, or task.spawn and task.gather",
        code="blocking_wait",
    )
