"""Finds the stored steps of a run, although a replay may begin its runs in another order.

A place is a task's function, or one try of a step that has steps. Each run there begins with a step
such as "support #2: start", which stores a `Start`, and whose name begins the names of its other
steps. A replay gives each run the name that has its `Start`.

If none has, the run is a new one or has changed. Outside of branches, it then takes the next stored
name, as a step keeps its name when its arguments change. The order of branches means nothing, so
there the task is parked if the run may be one that is stored.
"""

from __future__ import annotations

import asyncio
import collections
import dataclasses
import threading
import time
import weakref
from typing import Any

from .. import RunningTask, _scope
from .._adapters import fitted
from . import steps
from .starts import Start, Twin

GAP_MAX = 64  # between the numbers of stored runs, because a crash may lose the starts of branches
PATIENCE_SECONDS = 1.0  # how long a new run waits for the next branch to reach its stored run
POLL_SECONDS = 0.002


class Place:
    """Knows the names that one execution of a function has used."""

    def __init__(self, step_try: object) -> None:
        self._try = step_try
        self._uses = collections.Counter[str]()
        self._rosters: dict[str, Roster] = {}
        self.flow: asyncio.Task[Any] | None = None
        """The asyncio task of the function, if the adapter has called that."""
        self.branch_runs: set[str] = set()
        """The default ids of the runs that branches have begun."""

    @classmethod
    def current(cls) -> Place:
        task, scope = steps.task(), _scope.current.get()
        step_try = scope.trying if scope is not None and task.current_step is not None else None

        places = _places.setdefault(task, {})
        place = places.setdefault(task.current_step, cls(step_try))
        if place._try is not step_try:
            place = places[task.current_step] = cls(step_try)
        return place

    def unique(self, name: str, *, use: bool = True) -> str:
        """Returns a name with a number, if it has been used before."""
        earlier = self._uses[name]
        self._uses[name] += use
        return _numbered(name, earlier + 1)

    def roster(self, agent: str) -> Roster:
        return self._rosters.setdefault(agent, Roster(agent))

    def is_in_branch(self) -> bool:
        """Like `task.in_branch`, but the event loop of `run_sync` alone makes no branch."""
        task = steps.task()
        if self.flow is not None:
            return asyncio.current_task() is not self.flow

        if isinstance(task, RunningTask) and threading.get_ident() == task._thread:  # pyright: ignore[reportPrivateUsage]
            return len(asyncio.all_tasks()) > 1
        return task.in_branch


# By task and step. Each execution of a function has a new task object.
_places: weakref.WeakKeyDictionary[object, dict[str | None, Place]] = weakref.WeakKeyDictionary()


class Roster:
    """The runs of one agent in one place."""

    def __init__(self, agent: str) -> None:
        self._agent = agent
        self._loading = threading.Lock()  # never waited for, because branches may share a thread
        self._is_loaded = False
        self._lock = threading.Lock()  # guards the fields below
        self._free: dict[str, Start] = {}  # stored runs that this replay has not reached, by name
        self._taken_over: dict[str, str] = {}  # stored runs that changed runs have got, by `Start.key`
        self._count = 0
        self._reached_at = time.monotonic()
        self.known_deps: dict[int, Any] = {}
        """For `Start.of`."""
        self.twins: dict[str, Twin] = {}
        """The first run with each `Start.key`."""

    async def name_of(self, start: Start) -> str:
        """Returns the name of a run, and stores its start if it is new."""
        await self._load()
        name = self._take_equal(start) or await self._take_changed(start)
        if name is not None:
            return name

        with self._lock:
            self._count += 1
            name = _numbered(self._agent, self._count)

        async def describe() -> dict[str, Any]:
            return dataclasses.asdict(start)

        await steps.step(_start_step(name), describe)
        return name

    async def _load(self) -> None:
        while not self._loading.acquire(blocking=False):
            await asyncio.sleep(POLL_SECONDS)

        try:
            number = self._count
            while not self._is_loaded and number < self._count + GAP_MAX:
                number += 1
                await self._load_run(number)
            self._is_loaded = True
        finally:
            self._loading.release()

    async def _load_run(self, number: int) -> None:
        name = _numbered(self._agent, number)
        if not steps.task().has_step(_start_step(name)):
            return

        async def lost() -> Any:
            """A crash has come before the start was stored, and so before any call."""

        stored = await steps.step(_start_step(name), lost)
        self._count, self._reached_at = number, time.monotonic()
        if stored is not None:
            self._free[name] = Start(**stored)

    def _take_equal(self, start: Start) -> str | None:
        with self._lock:
            name = next((name for name, stored in self._free.items() if stored.key == start.key), None)
            if name is not None:
                return self._take(name)

        if name := self._taken_over.get(start.key):
            steps.task().park(f"the steps of {name!r} belong to a run before which the code now has another one")
        return None

    async def _take_changed(self, start: Start) -> str | None:
        """Returns the name of the stored run that an unknown one continues, or None if it is new."""
        with self._lock:
            in_order = (name for name, stored in self._free.items() if start.follows_in_order(stored))
            if name := next(in_order, None):
                return self._take_over(name)

        # A mere crash leaves new runs too. Then other branches soon reach the stored ones.
        began = time.monotonic()
        while self._suspects(start) and time.monotonic() < max(began, self._reached_at) + PATIENCE_SECONDS:
            await asyncio.sleep(POLL_SECONDS)

        suspects = self._suspects(start)
        with self._lock:
            alike = [name for name in suspects if name in self._free and start.is_alike(self._free[name])]
            if len(alike) == 1:
                return self._take_over(alike[0])

        if suspects:
            remedy = "if a prompt or deps differ in each replay, give the run a run_id"
            steps.task().park(f"no run has continued {suspects[0]!r}, and another would begin instead: {remedy}")
        return None

    def _suspects(self, start: Start) -> list[str]:
        with self._lock:
            return [name for name, stored in self._free.items() if start.may_replace(stored)]

    def _take_over(self, name: str) -> str:
        self._taken_over[self._free[name].key] = name
        return self._take(name)

    def _take(self, name: str) -> str:
        del self._free[name]
        self._reached_at = time.monotonic()
        return name


def _numbered(name: str, number: int) -> str:
    return name if number == 1 else f"{name} #{number}"


def _start_step(run: str) -> str:
    return fitted(f"{run}: start")
