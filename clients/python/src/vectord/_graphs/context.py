"""Keeps what nodes do to the context of a run, because a replay skips finished nodes.

LangGraph runs nodes in asyncio tasks and threads of its own, so nobody knows which of two parallel
nodes has made a change. A node that ends therefore stores all changes so far, and a replay makes all
stored changes before the run. The steps within a node keep their own, as in any tool.
"""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import secrets
import threading
from collections.abc import Awaitable
from typing import TypeVar

from .. import AsyncRunningTask
from .._contexts import Tracker, _Record
from .._worker.journal.names import digest
from .thread import stored_results

T = TypeVar("T")


class Context:
    """The context of the run with the step `name`. Creating it makes the stored changes."""

    def __init__(self, task: AsyncRunningTask, name: str, value: object) -> None:
        self.value = value
        self._task = task
        self._tracker = Tracker.of(task, value)
        self._prefix = f"context {digest(ascii(name).encode())[:8]} "
        self._lock = threading.Lock()  # guards the fields below
        self._record: _Record | None = None
        self._stored = 0  # how many changes of the record have a step

        if self._tracker._snapshot:  # otherwise the context cannot change
            stored = stored_results(task._journal, self._prefix).values()
            self._tracker.apply([change for changes in stored for change in changes])
            self._tracker.check()

    async def track(self, run: Awaitable[T]) -> T:
        """Awaits a try of the run. Unlike those of a tool, its changes outlast an error."""
        if not self._tracker._snapshot:
            return await run

        with self._tracker.recording() as record:
            self._record, self._stored = record, 0
            try:
                return await run
            except BaseException as e:
                error = e

            if isinstance(error, Exception):
                await self.store_changes()
        raise error

    async def store_changes(self) -> None:
        """Stores the new changes in a step within the caller's."""
        with self._lock:
            changes = [] if self._record is None else self._tracker.so_far(self._record)[self._stored :]
            self._stored += len(changes)

        if changes:
            with self._task._journal.steps_of_adapter(may_be_skipped=True):
                await self._task.step(self._prefix + secrets.token_hex(6), lambda: changes)
