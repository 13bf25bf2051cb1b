"""The steps that a worker has fetched. It keeps them while their tasks wait."""

from __future__ import annotations

import collections
import threading
import time

import msgspec

from .. import _requests, models
from .._sync.transport import Transport
from .outcomes import Leased

CACHE_BYTES_MAX = 256 << 20
CACHE_SECONDS_MAX = 3600
STEP_BYTES = 512  # that a step needs besides its result
RANGES_MAX = 100  # in a request

Key = tuple[int, str, int]
"""Sorts outcomes as the function gets them."""

_NO_INPUT = msgspec.Raw()


class Stored(msgspec.Struct, eq=False, gc=False):
    """A step that the server has."""

    name: str
    kind: str
    status: str
    number: int = 0
    attempt: int = 0
    result: msgspec.Raw = msgspec.Raw(b"null")
    type: str = ""
    error: models.TaskError | None = None
    handled_by: int = 0
    failures: int = 0
    until: str = ""
    started_at: str = ""
    ended_at: str = ""
    task_id: str = ""
    queue: str = ""
    within: str = ""
    order: int = 0
    after: str = ""
    beside: str = ""
    signature: str = ""
    version: str = ""
    input: msgspec.Raw = _NO_INPUT
    """Kept only for a step without a signature."""
    fits: bool = False
    """A run has found that no field of its result was renamed."""

    @property
    def ended(self) -> bool:
        return self.status not in ("waiting", "running")

    @property
    def key(self) -> Key:
        return self.order, self.ended_at, self.number  # such times sort as texts


class _Page(msgspec.Struct):
    steps: list[Stored]
    next_after: int | None = None


class Known:
    """The steps of one task. They do not change while its function runs."""

    def __init__(self) -> None:
        self.by_name: dict[str, Stored] = {}
        self.inner: dict[str, set[str]] = {}
        """The names of the steps within each step that has any."""
        self.ended = 0
        """How many steps have ended."""
        self.last_start = ("", 0)
        """The latest time and attempt at which a step has begun. Such times sort as texts."""
        self.bytes = 0
        self.kept_at = 0.0
        self._open: list[Stored] = []  # the steps that may still change
        self._epoch = self._count = 0  # of the task, at the last update

    def fits(self, leased: Leased) -> bool:
        """Reports whether the steps that had ended are still the same."""
        return self._epoch == leased.steps_epoch

    def update(self, transport: Transport, leased: Leased) -> None:
        """Fetches the steps that are new, or may have changed."""
        gaps = sorted([*(step.number for step in self._open), self._count + 1])
        ranges = [f"{before + 1}-{gap - 1}" for before, gap in zip([0, *gaps], gaps, strict=False) if before + 1 < gap]
        for step in self._open:
            self._remove(step.name)
        self._open = []
        path = _requests.path("tasks", leased.task_id, "steps")
        after = 0 if gaps[0] <= leased.steps else None
        while after is not None:
            query = {"after": after, "known": ",".join(ranges[:RANGES_MAX]), "attempt": leased.attempt}
            page = transport.call("GET", path, _Page, query=query)
            for step in page.steps:
                self._add(step)
            after = page.next_after
        self._epoch, self._count = leased.steps_epoch, leased.steps

    def _add(self, step: Stored) -> None:
        self._remove(step.name)
        step.result = step.result.copy()  # otherwise it keeps the whole page in memory
        step.input = _NO_INPUT if step.signature else step.input.copy()
        self.by_name[step.name] = step
        if step.within:
            self.inner.setdefault(step.within, set()).add(step.name)
        self.bytes += STEP_BYTES + len(step.result)
        self.ended += step.ended
        self.last_start = max(self.last_start, (step.started_at, step.attempt))
        if not step.ended or (step.status == "failed" and not step.handled_by):
            self._open.append(step)

    def _remove(self, name: str) -> None:
        if (step := self.by_name.pop(name, None)) is not None:
            self.bytes -= STEP_BYTES + len(step.result)
            self.ended -= step.ended


class Cache:
    """Keeps the steps of tasks between their runs, and evicts the least recently used ones. Any
    thread may call its methods."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards the fields below
        self._tasks: collections.OrderedDict[str, Known] = collections.OrderedDict()
        self._bytes = 0

    def take(self, leased: Leased) -> Known:
        """Removes the steps of a task from the cache, and returns those that are still valid."""
        with self._lock:
            known = self._pop(leased.task_id)
        return known if known is not None and known.fits(leased) else Known()

    def keep(self, task_id: str, known: Known) -> None:
        """Adds steps that no function reads any more."""
        now = known.kept_at = time.monotonic()
        with self._lock:
            self._pop(task_id)
            self._tasks[task_id] = known
            self._bytes += known.bytes
            while self._tasks:
                oldest_id, oldest = next(iter(self._tasks.items()))
                if self._bytes <= CACHE_BYTES_MAX and now - oldest.kept_at < CACHE_SECONDS_MAX:
                    break
                self._pop(oldest_id)

    def _pop(self, task_id: str) -> Known | None:
        known = self._tasks.pop(task_id, None)
        self._bytes -= known.bytes if known is not None else 0
        return known
