"""Finds the stored steps of a run, although a replay may begin its runs in another order.

Each run begins with a step such as "agent run #3: start". That step stores the run's `Start` and its
name, such as "support #2", which begins the names of its other steps. A replay gives each run the
name that is stored with its `Start`.

A run with an unknown `Start` is either new, or a stored run that has changed. A new run must not get
the stored answers, and a changed one must not pay again. If it could be both, the task is parked.
"""

from __future__ import annotations

import asyncio
import collections
import dataclasses
import threading
import time
from typing import Any, NoReturn

from . import steps
from .starts import Start

GAP_MAX = 64  # between the numbers of stored starts, because a crash may lose those of branches
PATIENCE_SECONDS = 10.0  # how long a new run waits for the next branch to reach its stored run
CHANGED_PATIENCE_SECONDS = 1.0  # the same, if it could continue one of them
POLL_SECONDS = 0.002


class Roster:
    """The runs of all agents in one place."""

    def __init__(self, earlier_try: Roster | None) -> None:
        self._loading = threading.Lock()  # never waited for, because branches may share a thread
        self._is_loaded = False
        self._lock = threading.Lock()  # guards the fields below
        self._free: dict[str, Start] = {}  # stored runs that this replay has not reached, by name
        self._start_steps: dict[str, str] = {}  # of the stored runs, by name
        self._taken_over: dict[str, str] = {}  # the names of stored runs that changed runs have got, by key
        self._last_run = collections.Counter[str]()  # the highest number in the names of each agent
        self._reached_at = time.monotonic()

        # The number of the last start. `has_step` does not report the steps of an earlier try.
        self._last_start: int = earlier_try._last_start if earlier_try else 0

    async def name_of(self, start: Start) -> str:
        """Returns the name of a run, and stores its start if it is new."""
        await self._load()
        return self._take_equal(start) or await self._take_changed(start) or await self._add(start)

    # Stored starts.

    async def _add(self, start: Start) -> str:
        with self._lock:
            self._last_start += 1
            self._last_run[start.agent] += 1
            step, number = _start_step(self._last_start), self._last_run[start.agent]

        async def describe() -> dict[str, Any]:
            return {"number": number, "start": dataclasses.asdict(start)}

        await steps.step(step, describe)
        return numbered(start.agent, number)

    async def _load(self) -> None:
        while not self._loading.acquire(blocking=False):
            await asyncio.sleep(POLL_SECONDS)

        try:
            number = 0
            while not self._is_loaded and number < self._last_start + GAP_MAX:
                number += 1
                if number <= self._last_start or steps.task().has_step(_start_step(number)):
                    await self._load_start(number)
            self._is_loaded = True
        finally:
            self._loading.release()

    async def _load_start(self, number: int) -> None:
        async def lost() -> Any:
            """A crash has come before the start was stored, and so before any call."""

        stored = await steps.step(_start_step(number), lost)
        self._last_start = max(self._last_start, number)
        self._reached_at = time.monotonic()
        if stored is None:
            return

        start = Start(**stored["start"])
        name = numbered(start.agent, stored["number"])
        self._free[name] = start
        self._start_steps[name] = _start_step(number)
        self._last_run[start.agent] = max(self._last_run[start.agent], stored["number"])

    # Finding a stored run.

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
        in_row = any(start.is_in_row_with(stored) for stored in self._suspects(start).values())
        if not in_row:
            await self._wait_for_branches(start)

        suspects = self._suspects(start)
        if not suspects:
            return None

        with self._lock:
            alike = [name for name, stored in suspects.items() if name in self._free and start.continues(stored)]
            if alike and (in_row or len(alike) == 1):  # in a row, the order decides
                self._taken_over[suspects[alike[0]].key] = alike[0]
                return self._take(alike[0])

        name, stored = next(iter(suspects.items()))
        _park(start, name, stored, self._start_steps[name])

    async def _wait_for_branches(self, start: Start) -> None:
        """A mere crash leaves new runs too. Then other branches soon reach the stored ones."""
        began = time.monotonic()
        while suspects := self._suspects(start):
            may_continue = any(map(start.continues, suspects.values()))
            patience = CHANGED_PATIENCE_SECONDS if may_continue else PATIENCE_SECONDS
            if time.monotonic() > max(began, self._reached_at) + patience:
                return
            await asyncio.sleep(POLL_SECONDS)

    def _suspects(self, start: Start) -> dict[str, Start]:
        """Returns the free runs of which an unknown one may be a changed form."""
        with self._lock:
            return {name: stored for name, stored in self._free.items() if start.may_replace(stored)}

    def _take(self, name: str) -> str:
        del self._free[name]
        self._reached_at = time.monotonic()
        return name


def _park(start: Start, name: str, stored: Start, first_step: str) -> NoReturn:
    if start.agent == stored.agent:
        problem = f"a run with another prompt, model or deps begins in the place of {name!r}"
        remedy = "If they differ in each replay, as the time does, compute them in a step or give the run a run_id"
    else:
        problem = f"the agent {start.agent!r} begins a run in the place of {name!r}"
        remedy = f"If it was renamed, give it VectordDurability(name={stored.agent!r})"

    task = steps.task()
    step = task._journal.full_name(first_step)  # pyright: ignore[reportPrivateUsage]
    task.park(f"{problem}. {remedy}. To pay for it again, rerun the task from the step {step!r}")


def numbered(name: str, number: int) -> str:
    return name if number == 1 else f"{name} #{number}"


def _start_step(number: int) -> str:
    return f"{numbered('agent run', number)}: start"
