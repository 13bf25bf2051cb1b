"""Keeps the names of steps unique, and equal in each replay.

A place is a task's function, or one try of a step that has steps. Names are unique in their place.
"""

from __future__ import annotations

import asyncio
import collections
import threading
import traceback
import weakref
from typing import Any

from .. import RunningTask, _scope
from . import steps
from .roster import Roster, numbered
from .starts import Twin


class Place:
    """Knows the names that one execution of a function has used."""

    def __init__(self, step_try: object, earlier_try: Place | None) -> None:
        self._try = step_try
        self._uses = collections.Counter[str]()
        self.roster: Roster = Roster(earlier_try.roster if earlier_try else None)
        self.flow: asyncio.Task[Any] | None = None
        """The asyncio task of the function, if the adapter has called that."""
        self.branch_runs: set[str] = set()
        """The default ids of the runs that branches have begun."""
        self.known_deps: dict[int, Any] = {}
        """For `Start.of`."""
        self.twins: dict[str, Twin] = {}
        """The first run with each `Start.key`."""

    @classmethod
    def current(cls) -> Place:
        task, scope = steps.task(), _scope.current.get()
        step_try = scope.trying if scope is not None and task.current_step is not None else None

        places = _places.setdefault(task, {})
        place = places.setdefault(task.current_step, cls(step_try, None))
        if place._try is not step_try:
            place = places[task.current_step] = cls(step_try, place)
        return place

    def next_name(self, name: str) -> str:
        """Returns a name, with a number if it has been used before."""
        return numbered(name, self._uses[name] + 1)

    def use_name(self, name: str) -> str:
        """Returns `next_name`, and uses it up."""
        unique = self.next_name(name)
        self._uses[name] += 1
        return unique

    def is_in_branch(self) -> bool:
        """Like `task.in_branch`, but the event loop of `run_sync` alone makes no branch."""
        task = steps.task()
        if self.flow is not None:
            return asyncio.current_task() is not self.flow

        if isinstance(task, RunningTask) and threading.get_ident() == task._thread:  # pyright: ignore[reportPrivateUsage]
            return not _is_in_run_sync() and len(asyncio.all_tasks()) > 1
        return task.in_branch


def _is_in_run_sync() -> bool:
    """Its loop may still have tasks of earlier runs, which are no branches."""
    return any(frame.f_code.co_name == "run_sync" for frame, _ in traceback.walk_stack(None))


# By task and step. Each execution of a function has a new task object.
_places: weakref.WeakKeyDictionary[object, dict[str | None, Place]] = weakref.WeakKeyDictionary()
