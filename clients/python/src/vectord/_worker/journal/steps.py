"""Begins the function steps of a run, and reports their tries."""

from __future__ import annotations

import asyncio
import functools
import re
import sys

import msgspec

from ... import _json, _scope, errors, models
from ..._values import Decode
from .. import failures, outcomes, shapes
from ..cache import Stored
from ..outcomes import RESULT_BYTES_MAX
from ..policy import StepPolicy, retry_fields
from ..sender import Entry, Signal
from .names import NAME_BYTES_MAX, is_name
from .replay import Replay
from .state import Step, within_field
from .turns import Operation, next_order

RUNNING_AFTER_SECONDS = 0.5
"""How long a try runs before the server learns of it."""


class FunctionSteps(Replay):
    """Leads each step from the claim of its name to its end."""

    def reach(self, name: str) -> Operation:
        """Opens the operation of a function step."""
        stored = (self._given_up.get(name) or self._stored.get(name)) if isinstance(name, str) else None  # pyright: ignore[reportUnnecessaryIsInstance]
        if stored is None and not is_name(name):
            self._claim(name, "function")  # refuses it
        return self.turns().begin(name, stored)

    def begin(self, operation: Operation, *, undo: bool) -> Stored | Step:
        """Returns the step of an operation if it has ended or is in a backoff. Otherwise it returns a
        step to try, which needs an `end`."""
        name = operation.name
        with self._lock:
            stored = self._claim(name, "function", undo=undo)
            if stored is not None and (stored.ended or stored.until):
                if stored.ended and operation.key is None:  # a cancelled caller has left it behind
                    operation.turns.line_up(operation, stored.key)
                self._skip_inner(name)
                return stored
            self._sender.watch(self.announce_tries)
            self._count_beginning()
            step = self._running[name] = Step(name, stored.failures if stored else 0, operation)
            step.handles = list(self._seen)
            step.outer = self.outer_step()
            step.follows_marks = self._mark(name)
            return step

    def _count_beginning(self) -> None:
        self.begun += 1
        for outer in self._outer_steps():
            outer.begun += 1

    def begin_try(self, step: Step, flow: object) -> _scope.Try:
        """Begins a call of a step's function. It finds the inner steps of earlier calls as stored."""
        if step.inner:
            with self._lock:
                self._free_inner(step)
        step.trying = _scope.Try(step.name, announced=self.is_limited(step.name), flow=flow)
        return step.trying

    def _free_inner(self, outer: Step) -> None:
        """Lets the function of a step use the names of its inner steps again."""
        for name, stored in outer.inner.items():
            self._used.discard(name)
            if stored is not None:
                self._given_up[name] = stored
        outer.inner, outer.asked, outer.turns = {}, {}, None

    def restart_outer_step(self) -> None:
        """Lets the caller's step use its inner names again, for a framework that retries by itself."""
        with self._lock:
            if (outer := self.outer_step()) is not None:
                self._free_inner(outer)

    def is_limited(self, name: str) -> bool:
        """Reports whether each try of a step must ask the rate limit first."""
        patterns = self.leased.limited_steps
        return any(re.fullmatch(re.escape(one).replace(r"\*", ".*"), name) for one in patterns)

    def request_turn(self, step: Step, signal: Signal) -> Entry:
        """Tells the server that a try wants to begin."""
        step.reported = None
        return self._send(Entry("step", self._report(step, b'"running":true'), signal, step.name), signal)

    def announce_tries(self, seconds: float = RUNNING_AFTER_SECONDS) -> bool:
        """Tells the server of the tries that take a while. Returns False once this run has
        ended."""
        with self._lock:
            for step in self._running.values():
                self._announce(step, seconds)
        return not self.outbox.closed

    def _announce(self, step: Step, seconds: float) -> None:
        one = step.trying
        if one is not None and not one.announced and one.seconds() >= seconds:
            one.announced = True
            report = self._report(step, b'"running":true,"duration_ms":%d' % (one.seconds() * 1000))
            self.outbox.offer(Entry("step", report))

    def succeed(self, step: Step, value: object, decode: Decode | None, converts: bool, signal: Signal) -> Entry:
        """Sends the result of a try."""
        if step.is_suspended():
            raise errors.Suspended
        try:
            stored = shapes.store(value, decode, converts=converts)
            if len(stored.data) > RESULT_BYTES_MAX:
                raise ValueError(
                    f"it has {len(stored.data):,} bytes as JSON, at most {RESULT_BYTES_MAX:,} are possible"
                )
        except _json.ENCODE_ERRORS as e:
            self.reject("invalid_result", f"the result of the step {step.name!r} cannot be stored: {e}", step.name)
        step.value = stored.value
        step.reported = Stored(step.name, "function", "completed", result=msgspec.Raw(stored.data), type=stored.shape)
        shape = b',"type":' + msgspec.json.encode(stored.shape) if stored.shape else b""
        return self._end_try(step, b'"result":' + stored.data + shape, signal)

    def fail(self, step: Step, error: Exception, policy: StepPolicy, signal: Signal) -> Entry:
        """Sends the error of a try. Raises the errors that are no outcome of the step."""
        if self.cancelled.is_set():  # the error is probably a result of the interruption
            raise errors.Stopped from error
        if step.is_suspended():
            raise errors.Suspended from error
        if isinstance(error, errors.NotForMe):
            raise error
        described, packed = outcomes.describe(outcomes.decisive(error)), msgspec.Raw(failures.pack(error))
        described.traceback = outcomes.traceback_of(error)
        described.step = outcomes.failed_step(outcomes.decisive(error), among=step.inner)
        reason = models.TaskError(code=described.code, message=described.message, step=described.step or None)
        step.value, step.reported = error, Stored(step.name, "function", "failed", result=packed, error=reason)
        fields = {"error": described, "result": packed, **retry_fields(policy, error)}
        return self._end_try(step, msgspec.json.encode(fields)[1:-1], signal)

    def _end_try(self, step: Step, fields: bytes, signal: Signal) -> Entry:
        with self._lock:  # so that no announcement follows
            one, step.trying = step.trying, None
        report = self._report(step, b'"duration_ms":%d,%b' % (one.seconds() * 1000 if one else 0, fields))
        entry = Entry("step", report, signal, step.name)
        entry.on_queued = functools.partial(_line_up, step)
        return self._send(entry, signal)

    def _report(self, step: Step, fields: bytes) -> bytes:
        if step.failures:
            fields += b',"failures":%d' % step.failures
        elif step.input is not None:
            fields += b',"input":' + step.input
        if step.handles:
            fields += b',"handles":' + msgspec.json.encode(step.handles)

        head = {"name": step.name, **within_field(step.outer), **(step.operation.place if step.operation else {})}
        if step.signature:
            head["signature"] = step.signature
        return b"%b,%b}" % (msgspec.json.encode(head)[:-1], fields)

    def _send(self, entry: Entry, signal: Signal) -> Entry:
        if signal.future is None:
            self.outbox.add_blocking(entry)
        else:
            self.outbox.add(entry)
        return entry

    def backoff(self, step: Step, entry: Entry) -> float:
        """Takes the response to a report. Returns the seconds until the next try, or 0."""
        if not entry.stored:
            raise errors.Stopped
        if step.handles:
            with self._lock:
                self._seen = {name: None for name in self._seen if name not in step.handles}
        if step.reported is not None and step.reported.status == "failed":
            step.failures += 1
        if not entry.retry_in_ms:
            step.outcome = step.reported
        elif step.operation is not None:
            step.operation.turns.step_aside(step.operation)
        step.reported = None
        return entry.retry_in_ms / 1000

    def pass_on_waits(self, step: Step) -> bool:
        """Reports whether inner waits have ended the try of a step. Its caller must then wait for
        `step.waits`."""
        with self._lock:
            trying = step.trying
            if trying is not None and trying.suspended and self.misfit is None and not self.cancelled.is_set():
                step.waits = list(trying.waits)
            return bool(step.waits)

    def end(self, step: Step, *, delivered: bool) -> None:
        """Ends a step. Its name may be used again, unless the caller has got its outcome."""
        with self._lock:
            step.running, step.trying = False, None
            self._running.pop(step.name, None)
            stored = step.outcome or Stored(step.name, "function", "waiting", failures=step.failures)
            if not delivered:
                self._used.discard(step.name)
                self._given_up[step.name] = stored
            elif step.outer is not None:
                step.outer.inner[step.name] = stored
            if step.outcome is None:
                self._free_inner(step)
            else:
                self._finished.add(step.name)
            self._wake_idle()

    def _claim(self, name: str, kind: str, *, undo: bool = False) -> Stored | None:
        """Uses up a name, and returns the step that is stored under it."""
        self._refuse_nesting(name)
        self._refuse_fork()
        if self.mistake is not None:
            raise self.mistake
        stored = (self._given_up.get(name) or self._stored.get(name)) if isinstance(name, str) else None  # pyright: ignore[reportUnnecessaryIsInstance]
        if stored is None and not is_name(name):
            expected = f"1 to {NAME_BYTES_MAX} bytes without control characters"
            self.reject("invalid_step", f"{name!r} cannot be the name of a step, expected {expected}")
        starts = stored is None or (kind == "function" and not stored.ended)
        if self.cancelled.is_set():
            self.may_undo |= undo
            raise errors.Stopped
        if self.misfit is not None or self._ended or (starts and self.suspended):
            raise self._suspension()
        if (trying := self._outer_try()) is not None and trying.suspended and (starts or not trying.running):
            raise errors.Suspended
        if name in self._used:
            self.reject("duplicate_step", f"the step {name!r} is used twice: give each its own name", name)
        if stored is not None and stored.kind != kind:
            self.park(f"the step {name!r} is stored as a {stored.kind}, and is a {kind} now", name)
        if starts and self.leased.undoing and not undo:
            if is_stopping():  # the rest of its block is skipped, too
                self.not_undone = f"the {kind} {name!r} cannot undo work: use a task.step"
            self.stop_last_run()
        self._used.add(name)
        if outer_steps := self._outer_steps():
            outer_steps[0].inner[name] = None
        if starts:
            for outer in reversed(outer_steps):  # a rerun from one of them must forget this step
                self._announce(outer, 0)
            self._replays = 0
        elif self._replays and stored is not None and stored.ended:
            self._replays -= 1
        return stored


def _line_up(step: Step) -> None:
    """Gives the outcome of a try its turn, in the order in which the server gets the reports."""
    if step.reported is not None and step.operation is not None:
        step.reported.order = next_order()
        step.operation.turns.line_up(step.operation, step.reported.key)


def is_stopping() -> bool:
    """Reports whether the caller is in a block that handles the interruption of its function."""
    if (error := sys.exception()) is None or (scope := _scope.current.get()) is None:
        return False
    kinds = (errors.Stopped, asyncio.CancelledError) if scope.journal.cancelled.is_set() else errors.Stopped
    return any(isinstance(one, kinds) for one in outcomes.chain(error))
