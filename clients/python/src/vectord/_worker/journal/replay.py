"""Makes a later run of a function take the way of the earlier ones."""

from __future__ import annotations

import sys
import time
from typing import Any

import msgspec

from ... import _json, errors, models
from ..._values import Decode
from .. import failures, outcomes, shapes
from ..cache import Stored
from ..sender import Entry
from .doubts import Doubts
from .names import GIVEN_UP, NOTE, derived_name
from .state import Step, Unmarked, within_field


class Replay(Doubts):
    """Returns stored outcomes, and marks the steps that were given up."""

    def give_up(self, step: Step, *, by_group: bool) -> None:
        """Notes that the caller of a step was cancelled, as by `asyncio.timeout`.

        If the function then begins another step, that may be a fallback, and no later run may get
        this step's outcome or try it. So a mark is stored first. With a mark, the step only waits
        until its caller is cancelled again, because no error of its own would take the same way
        through the function's handlers. The mark's result bounds that wait: it says how many
        seconds this run had taken.

        A task group cancels its members after a timeout around it, but also after an error. Only
        what the function handles next tells them apart.
        """
        with self._lock:
            if not self.leased.undoing:
                self._unmarked[step.name] = Unmarked(round(time.monotonic() - self._began, 3), by_group, step.outer)

    def _mark(self, beginning: str = "") -> bool:
        """Sends the marks that come before a new step or a wait, and reports whether there were
        any."""
        self._unmarked.pop(beginning, None)
        if not self._unmarked:
            return False

        outer = self.outer_step()  # only the function that has cancelled a step can go on without it
        names = [name for name, step in self._unmarked.items() if step.outer is outer]
        if names and _handles_failed_group():
            names = [name for name in names if not self._unmarked[name].by_group]
        for name in names:
            self._marked[name] = self._unmarked.pop(name).seconds
            mark = {"name": derived_name(name, GIVEN_UP), "result": self._marked[name], **within_field(outer)}
            self.outbox.offer(Entry("step", msgspec.json.encode(mark)))
        return bool(names)

    def store_note(self, step: Step, changes: list[Any]) -> None:
        """Sends the changes of a try before its result. See `keepers`."""
        with self._lock:
            earlier = self._notes_of(step.name) if changes else []
            if earlier or any(changes):
                name = derived_name(step.name, f"{len(earlier) + 1} {NOTE}")
                self._notes[name] = msgspec.Raw(msgspec.json.encode(changes))
                note = {"name": name, "result": self._notes[name], **within_field(step.outer)}
                self.outbox.add(Entry("step", msgspec.json.encode(note)))

    def last_note(self, name: str) -> list[Any]:
        with self._lock:
            notes = self._notes_of(name)
        return msgspec.json.decode(notes[-1]) if notes else []

    def _notes_of(self, step: str) -> list[msgspec.Raw]:
        notes: list[msgspec.Raw] = []
        while (name := derived_name(step, f"{len(notes) + 1} {NOTE}")) in self._notes or name in self._stored:
            notes.append(self._notes[name] if name in self._notes else self._stored[name].result)
        return notes

    def is_marked(self, name: str) -> bool:
        return name in self._marked or (bool(self._stored) and derived_name(name, GIVEN_UP) in self._stored)

    def begin_marked(self, name: str) -> tuple[Step, float] | None:
        """If a step has a mark, returns a step that needs an `end`, and the mark's seconds."""
        with self._lock:
            seconds, mark = self._marked.get(name), self._stored.get(derived_name(name, GIVEN_UP))
            if mark is not None and mark.ended:
                seconds = msgspec.json.decode(mark.result, type=float)
            if seconds is None:
                return None
            for step in filter(None, (self._stored.get(name), mark)):
                self._replays = max(0, self._replays - step.ended)
            self._skip_inner(name)
            step = self._running[name] = Step(name, 0)
            return step, seconds

    def outcome(self, step: Stored, decode: Decode | None, cause: Exception | None = None) -> Any:
        """Returns the result of a step that has ended, or raises its error."""
        if step.status == "completed":
            try:
                value = shapes.load(step.result, step.type if step.kind == "function" else "", decode)
                if step.kind == "function" and (decode or step.type) and not step.fits:
                    shapes.refuse_renaming(step.result, value)
                    step.fits = True
                return value
            except _json.ENCODE_ERRORS as e:
                # The error may quote the result, which readers of this queue may not see.
                why = "" if step.kind == "task" and step.queue != self.leased.queue else f": {e}"
                self.park(f"the stored result of the step {step.name!r} does not fit its type{why}", step.name)
        reason = step.error or models.TaskError(code="failed")
        if step.kind == "function":
            error = failures.unpack(step.result) or errors.StepFailed(step.name, reason.code, reason.message or "")
        else:
            error = TimeoutError(reason.message)
        self.saw(step)
        outcomes.blame(error, step.name, stored=outcomes.Error(reason.code, reason.message or "", reason.step or ""))
        raise error from cause or (failures.EarlierTry(reason.traceback) if reason.traceback else None)

    def saw(self, step: Stored) -> None:
        """Notes that the function gets the error of a step."""
        with self._lock:
            if not step.handled_by:
                self._seen[step.name] = None

    def _skip_inner(self, outer: str) -> None:
        """Notes that this run will not reach the stored steps within a step."""
        for name in self.known.inner.get(outer, ()) if self.known is not None else ():
            if (step := self._stored.get(name)) is not None:
                self._replays = max(0, self._replays - step.ended)
                self._skip_inner(name)


def _handles_failed_group() -> bool:
    """Reports whether the caller handles the error of a task group, which has cancelled its other
    members. Either a step has stored that error, or the next run may not have it."""
    chain = [] if (error := sys.exception()) is None else list(outcomes.chain(error))
    return isinstance(error, BaseExceptionGroup) and not any(isinstance(one, TimeoutError) for one in chain)
