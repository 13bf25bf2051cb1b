"""The steps that a run waits for: children, sleeps, questions and messages."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NoReturn

import msgspec

from ... import _json, _scope, errors
from ..._values import Decode
from .. import outcomes
from ..cache import Stored
from ..outcomes import RESULT_BYTES_MAX, Outcome
from ..sender import Entry, Signal
from ..waits import Ask
from .names import ASK_PREFIX, HOLDS_GIVEN_UP, digest, is_name, is_unnamed_question
from .output import LINE_BYTES_MAX, Output
from .state import Step, within_field
from .steps import FunctionSteps
from .turns import Operation

QUESTION_BYTES_MAX = 1 << 20


class Waiting(FunctionSteps, Output):
    """Opens such steps, and suspends the function until they end."""

    def open(
        self,
        name: str,
        kind: str,
        fields: Mapping[str, Any],
        signal: Signal | None = None,
        place: Mapping[str, str] | None = None,
    ) -> Stored | Entry:
        """Returns the stored step of this name, or sends a new one. It is no function step. A caller
        that has reached it earlier gives its `place`."""
        with self._lock:
            stored = self._claim(name, kind)
            place = self.turns().reach_wait(name, place)
            if kind == "question":
                self._reached.add(name)
            if stored is not None:
                if stored.type != fields.get("type", ""):
                    self.park(f"the step {name!r} has asked another question before", name)
                return stored
            handles = {"handles": list(self._seen)} if self._seen else {}
            try:
                step = {"name": name, **fields, **place, **handles, **within_field(self.outer_step())}
                data = outcomes.encode_within(step, RESULT_BYTES_MAX, "it")
            except _json.ENCODE_ERRORS as e:
                self.reject("invalid_payload", f"the {kind} {name!r} cannot be stored: {e}", name)
            self._mark(name)
            entry = Entry("child" if kind == "task" else "step", data, signal)
            self.outbox.add(entry)
            self._count_beginning()
            self._seen = {}  # later entries follow this one
            return entry

    def passes_over(self, step: Stored | Entry | None, decode: Decode | None, again: str) -> bool:
        """Reports whether a message or an answer is refused, so that the step `again` waits anew.

        Once a later step has begun, earlier code has accepted it. Then it is the code that does not
        fit, and `outcome` parks the task.
        """
        if not isinstance(step, Stored) or step.kind not in ("message", "question") or step.status != "completed":
            return False
        if self.has(again):
            return True
        if decode is None or self.known is None or (step.ended_at, step.attempt) < self.known.last_start:
            return False
        try:
            decode(step.result)
        except _json.ENCODE_ERRORS as e:
            text = f"the step {step.name!r} got a value of another type, so the task waits for the next one: {e}"
            self._output({"log": outcomes.cut(text, LINE_BYTES_MAX), "level": "warning"})
            return True
        return False

    def question(self, ask: Ask) -> dict[str, Any]:
        """Returns the fields of a question's step."""
        question, choices, audience = ask.question, ask.choices, ask.audience
        try:
            data = outcomes.encode_within(question, QUESTION_BYTES_MAX, "it")
            canonical = msgspec.json.encode(msgspec.json.decode(data), order="sorted")
        except _json.ENCODE_ERRORS as e:
            self.reject("invalid_question", f"the question cannot be stored: {e}")
        if choices is not None and (isinstance(choices, str) or not choices or not all(map(is_name, choices))):
            self.reject("invalid_question", f"the choices are {choices!r}, expected a list of short texts")
        if audience not in (None, "staff", "customer"):
            self.reject("invalid_question", f"the audience is {audience!r}, expected 'staff' or 'customer'")

        if unknown := set(ask.details or ()) - set(choices or ()):
            self.reject("invalid_question", f"there are details for {min(unknown)!r}, which is none of the choices")

        fields = {"question": msgspec.Raw(data), "type": digest(canonical), "choices": list(choices or ())}
        optional = {"audience": audience, "details": ask.details}
        return fields | {name: value for name, value in optional.items() if value}

    def name_question(self, fields: Mapping[str, Any]) -> str:
        """Returns the name for a question that the function has not named."""
        with self._lock:
            outer = self.outer_step()
            asked = self._asked if outer is None else outer.asked
            first_name = self.full_name(ASK_PREFIX + fields["type"])
            count = asked[first_name] = asked.get(first_name, 0) + 1

            name = self.full_name(ASK_PREFIX + fields["type"] + (f" {count}" if count > 1 else ""))
            if name not in self._stored:
                self._asked_anew.add("" if outer is None else outer.name)
            return name

    def children(self, names: Sequence[str]) -> list[Stored | None]:
        """Returns the steps of children, with None for those that have not ended."""
        self._refuse_nesting("gather")
        return [step if step is not None and step.ended else None for step in map(self._stored.get, names)]

    def wait_for(self, names: Sequence[str]) -> _scope.Try | None:
        """Notes steps for which the task must wait. Returns the try of the step around the caller,
        with which the caller then calls `suspend` or `withdraw`."""
        with self._lock:
            if not self.is_suspended() and not self._ended:  # otherwise the suspension may have cancelled them
                self._mark()
            self._waits.update(dict.fromkeys(names))
            self._replays = 0

            if (trying := self._outer_try()) is not None:
                trying.waits.update(dict.fromkeys(names))
            return trying

    def withdraw(self, names: Sequence[str], trying: _scope.Try | None) -> None:
        """Takes back the waits of a branch that was cancelled."""
        with self._lock:
            if self.is_suspended() or self.leased.undoing:
                return

            for name in names:
                self._waits.pop(name, None)
                if trying is not None:
                    trying.waits.pop(name, None)

    def lingering(self, operation: Operation, loop: asyncio.AbstractEventLoop | None) -> Iterator[Step | None]:
        """Yields the step around the caller, or None, again and again while other branches of its
        function go on. It stops once one of them has suspended that function."""
        outer, turns, since, seen = self.outer_step(), operation.turns, time.monotonic(), None
        while not self.is_suspended():
            progress = (outer or self).begun, turns.changes
            if progress == seen and (self._is_over() or not turns.holds_suspension(operation, loop, since)):
                return
            seen = progress
            yield outer

    def idleness(self, loop: asyncio.AbstractEventLoop | None, within: Step | None = None) -> Signal | None:
        """Returns a signal for the moment when no step runs, or None if none does. With `within`,
        only the inner steps of that step count."""
        with self._lock:
            if self._is_idle(within):
                return None

            signal = Signal(loop)
            self._idle[signal] = within
            return signal

    def suspend(self, trying: _scope.Try | None) -> NoReturn:
        """Ends the function of a try, or else that of the task. It runs again when one of its waits
        is over."""
        with self._lock:
            if trying is not None:
                trying.suspended = True
            elif self._waits and not self._ended:  # otherwise the function has not cared for this branch
                self.suspended = True
        raise errors.Suspended

    def replay_without_holds(self) -> None:
        """A replay skips the time of stored steps, but not that of a slow branch. So a timeout can end
        while its step waits for that branch, although the step was in time before. The function
        must not go on to its fallback. It runs again, and a step tells later runs to hold nothing."""
        with self._lock:
            if self.undoing or self._is_over():
                return

            self.outbox.offer(Entry("step", msgspec.json.encode({"name": HOLDS_GIVEN_UP, "sleep_ms": 1})))
            self._waits[HOLDS_GIVEN_UP] = None
            self.suspended = True

    def waiting(self) -> Outcome:
        """Returns the outcome of a suspended function."""
        with self._lock:
            # The function asks something else now. An old "Sure?" must not confirm the new
            # question.
            steps = self._stored.values() if self._asked_anew else ()
            answered = (step for step in steps if step.kind == "question" and step.ended)
            forget = [step.name for step in answered if self._is_replaced(step)]
            return outcomes.released(self.leased, wait_for=list(self._waits), forget=forget or None)

    def _is_replaced(self, question: Stored) -> bool:
        """Reports whether the function that had asked a question without a name asks another now."""
        return is_unnamed_question(question) and question.within in self._asked_anew and question.name not in self._reached

    def rest_of_undoing(self) -> Outcome | None:
        """Returns the outcome that asks for another last run, if a branch may have more to undo.
        The first branch that is done ends the function."""
        if not self.leased.undoing:
            return None
        return self.waiting() if self._waits else outcomes.released(self.leased) if self.began_in_branch else None
