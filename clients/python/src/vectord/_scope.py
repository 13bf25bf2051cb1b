"""Tells code whether it runs inside a worker's function, and in which step."""

from __future__ import annotations

import contextvars
import threading
import time
import unicodedata
from typing import Literal, NamedTuple, Protocol, cast

from . import errors

Level = Literal["debug", "info", "warning", "error"]

TENANT_BYTES_MAX = 128


class Run(Protocol):
    """What the client and the log know of the run of a function. The worker's journal is one."""

    cancelled: threading.Event
    has_completed: bool

    @property
    def undoing(self) -> bool:
        """Whether this is the last run of a task that was stopped."""
        ...

    def is_open(self) -> bool:
        """Reports whether the function can still store something."""
        ...

    def log(self, text: str, level: Level) -> None:
        """Adds a line to the task's log."""
        ...


class Try:
    """One call of the function of a step."""

    __slots__ = ("abandoned", "announced", "began", "flow", "running", "step", "suspended", "waits")

    def __init__(self, step: str, *, announced: bool, flow: object = None) -> None:
        self.step = step
        self.flow = flow
        """Identifies the thread and the asyncio task of a function that may have steps of its own.
        None for other functions."""
        self.began = time.perf_counter()
        self.running = True
        self.announced = announced
        """The server knows that it runs."""
        self.abandoned = False
        """It has timed out, but its thread may go on."""
        self.waits: dict[str, None] = {}
        """The names of the inner steps for which its function waits."""
        self.suspended = False
        """Its function has got Suspended, so whatever it returns is no outcome."""

    def seconds(self) -> float:
        return time.perf_counter() - self.began


class Scope(NamedTuple):
    journal: Run
    task: object
    """What `current_task` returns."""
    trying: Try | None


current: contextvars.ContextVar[Scope | None] = contextvars.ContextVar("vectord", default=None)


class Task(Protocol):
    """What the client knows of the task whose function calls it."""

    @property
    def id(self) -> str: ...

    @property
    def fairness_key(self) -> str: ...


def task() -> Task | None:
    """Returns the task whose function has started the caller, even if the function has ended."""
    scope = current.get()
    return None if scope is None else cast(Task, scope.task)


def is_tenant(name: str) -> bool:
    """Reports whether the server accepts a name for a tenant. Not every fairness key is one."""
    has_control = any(unicodedata.category(character) == "Cc" for character in name)
    return 0 < len(name.encode()) <= TENANT_BYTES_MAX and "/" not in name and not has_control


def in_function() -> bool:
    """Reports whether the caller holds one of a worker's places."""
    scope = current.get()
    return scope is not None and scope.journal.is_open()


def is_left_over() -> bool:
    """Reports whether the caller is a branch of a function that has ended and may run again."""
    scope = current.get()
    return scope is not None and not scope.journal.is_open() and not scope.journal.has_completed


def blocking_wait(call: str) -> errors.Fail:
    """Returns the error for a function that waits for other tasks through the client."""
    return errors.Fail(
        f"{call} would keep this worker's place while it waits, which can deadlock all workers: "
        "use task.call, or task.spawn and task.gather",
        code="blocking_wait",
    )
