"""The steps and waits of one run of a function.

A wait that is not over ends the function by raising Suspended. The journal remembers the wait, so
it holds even if the function catches that. From then on no step begins, but running steps finish
and are stored. The same is true after a mistake that is final, after a step that does not fit the
code, and after the function has ended.

A step whose policy says `has_steps` is an outer step: its function may have inner steps and waits,
whose stored names begin with its own. An inner wait suspends only that function. The outer step
then stores nothing, and its caller waits in its place. So waiting never counts towards a timeout.
"""

from __future__ import annotations

import asyncio
import dataclasses

from ... import _replaying, _requests, _scope, errors, models
from .. import callers, signatures
from ..logs import logger
from ..sender import Signal
from .names import HOLDS_GIVEN_UP
from .steps import is_stopping
from .waiting import Waiting


class Journal(Waiting):
    """Knows what one run of a function has done. All methods may be called from any thread."""

    # Before the function.

    def is_incomplete(self) -> bool:
        """Reports whether `load` has work to do."""
        return self.leased.steps > 0 or any(parent.result_omitted for parent in self.leased.parents or ())

    def load(self) -> None:
        """Fetches the stored steps, and the results of parents that the lease has left out."""
        leased, transport = self.leased, self._sender.transport
        transport.session.advance(leased.session)
        if leased.steps:
            known = self._sender.cache.take(leased)
            known.update(transport, leased)
            self.known, self._stored, self._replays = known, known.by_name, known.ended
            if (mark := known.by_name.get(HOLDS_GIVEN_UP)) is not None:
                self.may_hold, self._replays = False, known.ended - mark.ended
        parents = leased.parents or []
        for i, parent in enumerate(parents):
            if parent.result_omitted:
                task = transport.call("GET", _requests.path("tasks", parent.task_id), models.Task)
                parents[i] = dataclasses.replace(parent, result=task.result, result_omitted=None)

    # The end.

    @property
    def undoing(self) -> bool:
        """Whether this is the last run of a task that was stopped."""
        return self.leased.undoing

    def settling(self, loop: asyncio.AbstractEventLoop | None) -> Signal | None:
        """Returns the next signal to wait for after the function, or None when all is stored."""
        with self._lock:
            self._ended = True
            if (signal := self.idleness(loop)) is not None:
                return signal
        self._note_dropped_lines()
        return self.outbox.flush(loop)

    def stop(self) -> None:
        """Interrupts the function and its steps, once."""
        with self._lock:
            if self.cancelled.is_set():
                return
            self.cancelled.set()
            self.announce_tries(0)  # without any step, a cancelled task gets no last run
            steps = list(self._running.values())
            self.may_undo = bool(steps or self._waits or self._replays or (self.leased.steps and self.known is None))
        self._interrupt()
        for step in steps:
            if step.interrupt is not None:
                step.interrupt()

    def send_trace(self) -> None:
        """Tells the command `vectord replay` what the function has done with the stored steps."""
        with self._lock:
            unreached = {step.name for step in self.unreached() if step.signature != signatures.SKIPPABLE}
            trace = {
                "lease_id": self.leased.lease_id,
                "reached": [name for name in self._stored if name not in unreached],
                "declared_new": sorted(self._declared_new),
                "other_input": sorted(self._mismatched),
            }
        try:
            self._sender.transport.call("POST", _replaying.TRACE_PATH, bool, trace)
        except errors.VectordError as e:
            logger.warning("vectord replay has not learned which steps task %s has reached: %s", self.leased.task_id, e)

    def close(self) -> None:
        """Makes sure that this run stores nothing more, and waits for nothing more."""
        self.outbox.close()
        with self._lock:
            self._wake_idle()


def is_cleaning_up() -> bool:
    """Reports whether the steps of the caller may run although its task was stopped."""
    scope = _scope.current.get()
    return is_stopping() or (scope is not None and scope.journal.undoing and callers.in_finally())
