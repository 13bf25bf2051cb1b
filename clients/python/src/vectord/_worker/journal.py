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
import contextlib
import contextvars
import dataclasses
import hashlib
import re
import sys
import threading
import time
import typing
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from typing import Any, Literal, NamedTuple, NoReturn

import msgspec

from .. import _forks, _json, _requests, _scope, errors, models
from .._scope import Level
from .._values import Decode
from . import callers, failures, outcomes, shapes
from .cache import Known, Stored
from .outcomes import RESULT_BYTES_MAX, Leased, Outcome
from .policy import StepPolicy, retry_fields
from .sender import Entry, Outbox, Sender, Signal, wake
from .waits import Ask

NAME_BYTES_MAX = 128
CHUNK_BYTES_MAX = 64 << 10
LINE_BYTES_MAX = 4 << 10
QUESTION_BYTES_MAX = 1 << 20
UNSENT_BYTES_MAX = 1 << 20
"""Beyond this, `stream` waits for the server, and log lines are dropped."""

RUNNING_AFTER_SECONDS = 0.5
"""How long a try runs before the server learns of it."""

PAUSE_SECONDS = 0.001
ERROR_PATIENCE_SECONDS = 0.5
"""How long a replay waits for another branch to reach an earlier error."""

ASK_PREFIX = "ask "  # of the names of questions that the function has not named
GIVEN_UP = "(given up)"  # ends the name of the step that says so about another one
WITHIN = " > "  # between the names of an outer step and of an inner one
INNER_NAME_BYTES_MAX = 100  # which leaves room for the names that are derived from it

ChunkType = Literal["chunk", "tool_call", "tool_result"]

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")

_prefix: contextvars.ContextVar[tuple[Step | None, str]] = contextvars.ContextVar("vectord_prefix", default=(None, ""))
"""An outer step, and the text that begins the names of the caller's steps in it."""

latest_step: contextvars.ContextVar[str] = contextvars.ContextVar("vectord_latest_step", default="")
"""The step or wait that the caller's branch has reached last. It tells branches apart."""

_adapter_place: contextvars.ContextVar[object] = contextvars.ContextVar("vectord_adapter_place", default=None)
"""The outer step, or the journal, in which the caller's steps are an adapter's own."""


@dataclasses.dataclass(eq=False, slots=True)
class Step:
    """A function step that has begun in this run."""

    name: str
    failures: int
    input: bytes | None = None
    handles: Sequence[str] = ()
    outer: Step | None = None
    """The step whose function has begun this one."""
    inner: dict[str, Stored | None] = dataclasses.field(default_factory=dict[str, Stored | None])
    """The names that the present try has used, with what this run knows of its function steps."""
    asked: dict[str, int] = dataclasses.field(default_factory=dict[str, int])
    """How often the present try has asked each question, by its first name."""
    begun: int = 0
    """How many steps have begun within it."""
    waits: Sequence[str] = ()
    """The inner steps whose waits have suspended its function."""
    running: bool = True
    trying: _scope.Try | None = None
    """The try whose function is running."""
    reported: Stored | None = None
    """The step as it will be, unless the server wants another try."""
    outcome: Stored | None = None
    """Set once the step has ended."""
    value: Any = None
    """The result of the last try as a later run gets it, or its original error."""
    follows_marks: bool = False
    """It must not begin before the outbox has stored which steps the function has given up."""
    interrupt: Callable[[], object] | None = None
    """Ends the step, unless it runs in the function's own thread. Any thread may call it."""

    def is_suspended(self) -> bool:
        return self.trying is not None and self.trying.suspended

    def outwards(self) -> Iterator[Step]:
        """Yields this step, and then its outer steps."""
        step = self
        while step is not None:
            yield step
            step = step.outer


class _Unmarked(NamedTuple):
    """A step that was given up, and has no mark yet."""

    seconds: float
    by_group: bool
    outer: Step | None


class Journal:
    """Knows what one run of a function has done. All methods may be called from any thread."""

    def __init__(self, leased: Leased, sender: Sender, interrupt: Callable[[], object]) -> None:
        self.leased = leased
        self.version = sender.version
        self.outbox = Outbox(sender, leased, self.stop)
        self.cancelled = threading.Event()
        self.known: Known | None = None
        """Set once `load` has fetched steps."""
        self._sender = sender
        self._interrupt = interrupt
        self._process = _forks.process()
        self._began = time.monotonic()
        self._dropped_lines = 0
        self._lock = threading.RLock()  # guards the fields below, and is taken before the outbox's
        self._stored: Mapping[str, Stored] = {}  # by earlier runs
        self._given_up: dict[str, Stored] = {}  # steps of this run whose callers were cancelled
        self._unmarked: dict[str, _Unmarked] = {}  # see `give_up`
        self._marked: dict[str, float] = {}  # by this run
        self._used: set[str] = set()
        self._finished: set[str] = set()  # the function steps that have ended in this run
        self._reached: set[str] = set()  # the names of questions; unlike in `_used`, they stay
        self._replays = 0  # stored steps that this run has not reached; 0 once it has got beyond them
        self._unraised: dict[Stored, None] = {}  # see `pauses`
        self._just_raised = False  # a stored error may still be on its way to other branches
        self._seen: dict[str, None] = {}  # failed steps whose errors the function has got, unless handled
        self._running: dict[str, Step] = {}
        self._first_flows: dict[str | None, object] = {}  # by outer step, see `note_step_of`
        self._overlapped: set[str | None] = set()  # the outer steps whose functions have steps in branches
        self._idle: dict[Signal, Step | None] = {}  # each wakes when no step runs within its step
        self.begun = 0
        """How many steps have begun."""
        self._waits: dict[str, None] = {}  # the names of the steps for which the task must wait, in order
        self._asked: dict[str, int] = {}  # how often this run has asked each question, by its first name
        self._asked_anew: set[str] = set()  # the outer steps, or "", with a new question without a name
        self.suspended = False
        self.mistake: errors.Fail | None = None
        self.misfit: outcomes.Error | None = None
        self.may_undo = False
        """The function was interrupted where a last run would be, too, or has tried to undo
        something."""
        self.was_stopped = False
        self.not_undone = ""
        """Why a block that handles the stop of the task has not run to its end."""
        self.began_in_branch = False
        """A branch of the function has begun a step."""
        self.has_completed = False
        """The function has returned the result of the task."""
        self._ended = False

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
            self._unraised = dict.fromkeys(known.failed)
        parents = leased.parents or []
        for i, parent in enumerate(parents):
            if parent.result_omitted:
                task = transport.call("GET", _requests.path("tasks", parent.task_id), models.Task)
                parents[i] = dataclasses.replace(parent, result=task.result, result_omitted=None)

    # Function steps.

    def begin(self, name: str, *, undo: bool) -> Stored | Step:
        """Returns the step of this name if it has ended or is in a backoff. Otherwise it returns a
        step to try, which needs an `end`."""
        with self._lock:
            stored = self._claim(name, "function", undo=undo)
            if stored is not None and (stored.ended or stored.until):
                self._skip_inner(name)
                return stored
            if not self.begun:
                self._sender.watch(self.announce_tries)
            self._count_beginning()
            step = self._running[name] = Step(name, stored.failures if stored else 0, handles=list(self._seen))
            step.outer = self.outer_step()
            step.follows_marks = self._mark(name)
            return step

    def _count_beginning(self) -> None:
        self.begun += 1
        for outer in self._outer_steps():
            outer.begun += 1

    def _skip_inner(self, outer: str) -> None:
        """Notes that this run will not reach the stored steps within a step."""
        for name in self.known.inner.get(outer, ()) if self.known is not None else ():
            if (step := self._stored.get(name)) is not None:
                self._unraised.pop(step, None)
                self._replays = max(0, self._replays - step.ended)
                self._skip_inner(name)

    def begin_try(self, step: Step, flow: object) -> _scope.Try:
        """Begins a call of a step's function. It finds the inner steps of earlier calls as stored."""
        if step.inner:
            with self._lock:
                self._free_inner(step)
        latest_step.set(step.name)
        self._first_flows.pop(step.name, None)
        step.trying = _scope.Try(step.name, announced=self.is_limited(step.name), flow=flow)
        return step.trying

    def _free_inner(self, outer: Step) -> None:
        """Lets the function of a step use the names of its inner steps again."""
        for name, stored in outer.inner.items():
            self._used.discard(name)
            if stored is not None:
                self._given_up[name] = stored
        outer.inner, outer.asked = {}, {}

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
        return self._send(Entry("step", report, signal, step.name), signal)

    def _report(self, step: Step, fields: bytes) -> bytes:
        if step.failures:
            fields += b',"failures":%d' % step.failures
        elif step.input is not None:
            fields += b',"input":' + step.input
        if step.handles:
            fields += b',"handles":' + msgspec.json.encode(step.handles)
        if step.outer is not None:
            fields += b',"within":' + msgspec.json.encode(step.outer.name)
        return b'{"name":%b,%b}' % (msgspec.json.encode(step.name), fields)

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
                self._unmarked[step.name] = _Unmarked(round(time.monotonic() - self._began, 3), by_group, step.outer)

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
            mark = {"name": derived_name(name, GIVEN_UP), "result": self._marked[name], **_within(outer)}
            self.outbox.offer(Entry("step", msgspec.json.encode(mark)))
        return bool(names)

    def begin_marked(self, name: str) -> tuple[Step, float] | None:
        """If a step has a mark, returns a step that needs an `end`, and the mark's seconds."""
        if not isinstance(name, str):  # pyright: ignore[reportUnnecessaryIsInstance]
            return None
        with self._lock:
            seconds, mark = self._marked.get(name), self._stored.get(derived_name(name, GIVEN_UP))
            if mark is not None and mark.ended:
                seconds = msgspec.json.decode(mark.result, type=float)
            if seconds is None:
                return None
            for step in filter(None, (self._stored.get(name), mark)):
                self._unraised.pop(step, None)
                self._replays = max(0, self._replays - step.ended)
            self._skip_inner(name)
            step = self._running[name] = Step(name, 0)
            return step, seconds

    def pauses(self, step: Stored | None, *, in_branch: bool) -> Iterator[float]:
        """Yields the pauses before a stored error is raised, or with None, before a new step.

        Stored steps return at once. Without these pauses, a branch could overtake the error that
        came first in an earlier run, and that has cancelled the branch or chosen a handler.
        """
        end = time.monotonic() + ERROR_PATIENCE_SECONDS
        while (earlier := self._error_before(step)) is not None:
            if time.monotonic() < end:
                yield PAUSE_SECONDS
            else:  # the function no longer has that step
                with self._lock:
                    self._unraised.pop(earlier, None)
        if in_branch and self._just_raised:
            yield from 3 * [PAUSE_SECONDS]  # each level of nested task groups needs turns of the loop
            self._just_raised = False

    def _error_before(self, step: Stored | None) -> Stored | None:
        with self._lock:
            first = next(iter(self._unraised), None)
        return first if first is not None and (step is None or first.error_order() < step.error_order()) else None

    def is_new(self, name: str) -> bool:
        """Reports whether no earlier run has ended a step of this name."""
        return not isinstance(name, str) or (step := self._stored.get(name)) is None or not step.ended  # pyright: ignore[reportUnnecessaryIsInstance]

    def has(self, name: str) -> bool:
        """Reports whether an earlier run has stored a step of this name, or this one has begun
        it."""
        with self._lock:
            return name in self._stored or name in self._used

    def has_ended(self, name: str) -> bool:
        """Reports whether a function step of this name has ended, in this run or an earlier one."""
        with self._lock:
            return name in self._finished or not self.is_new(name)

    def stored_within(self, outer: str) -> list[str]:
        """Returns the names of the steps that earlier runs have stored directly within a step."""
        names = self.known.inner.get(outer, ()) if self.known is not None else ()
        return [name for name in names if name in self._stored]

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
            self._just_raised |= step in self._unraised
            self._unraised.pop(step, None)
            if not step.handled_by:
                self._seen[step.name] = None

    def current_step(self) -> str | None:
        """Returns the name of the step in whose function the caller runs. Raises Stopped in a try
        that has timed out."""
        scope = _scope.current.get()
        if scope is None or scope.journal is not self or scope.trying is None:
            return None
        if scope.trying.abandoned:
            raise errors.Stopped
        return scope.trying.step if scope.trying.running else None

    def outer_step(self) -> Step | None:
        """Returns the step in whose function the caller runs, if that may have steps of its own."""
        name = self.current_step()
        step = None if name is None else self._running.get(name)
        trying = None if step is None else step.trying
        return step if trying is not None and trying.flow is not None else None

    def in_plain_step(self) -> bool:
        """Reports whether the caller runs in a step that may have no steps of its own."""
        return self.current_step() is not None and self.outer_step() is None

    def has_had_parallel_steps(self) -> bool:
        """Reports whether branches of the caller's function have had steps. What follows may depend
        on which of them has ended first."""
        with self._lock:
            outer = self.outer_step()
            return (outer and outer.name) in self._overlapped or not self._is_idle(outer)

    def note_step_of(self, flow: object) -> None:
        """Notes the thread and the asyncio task that reach a step, stored or not."""
        with self._lock:
            outer = self.outer_step()
            if _adapter_place.get() is (outer or self):
                return

            name = outer and outer.name
            if self._first_flows.setdefault(name, flow) != flow:
                self._overlapped.add(name)

    @contextlib.contextmanager
    def steps_of_adapter(self) -> Generator[None]:
        """Hides the steps of a block from `note_step_of`. Frameworks use asyncio tasks of their own,
        which are no branches of the application."""
        token = _adapter_place.set(self.outer_step() or self)
        try:
            yield
        finally:
            _adapter_place.reset(token)

    def note_wait_in_branch(self) -> None:
        """Counts a wait of the caller as a parallel step."""
        with self._lock:
            outer = self.outer_step()
            self._overlapped.add(outer and outer.name)

    def full_name(self, name: str) -> str:
        """Returns the name under which the caller's step of this name is stored."""
        outer = self.outer_step()
        if outer is None or not _is_name(name):
            return name

        prefixed_step, prefix = _prefix.get()
        if prefixed_step is outer:
            name = prefix + name

        whole = outer.name + WITHIN + name
        if len(whole.encode()) <= INNER_NAME_BYTES_MAX:
            return whole
        short = digest(whole.encode()) + WITHIN + name
        return short.encode()[:INNER_NAME_BYTES_MAX].decode(errors="ignore")

    @contextlib.contextmanager
    def prefixed(self, prefix: str) -> Generator[None]:
        """Gives a block in an outer step names of its own, for a function that runs there twice."""
        token = _prefix.set((self.outer_step(), prefix))
        try:
            yield
        finally:
            _prefix.reset(token)

    def _outer_steps(self) -> list[Step]:
        """Returns the steps around the caller, the innermost first."""
        outer = self.outer_step()
        return [] if outer is None else list(outer.outwards())

    def _suspension(self) -> errors.Suspended:
        """Returns the error that ends the caller, and the tries of the steps around it."""
        for step in self._outer_steps():
            if step.trying is not None:
                step.trying.suspended = True
        return errors.Suspended()

    def _outer_try(self) -> _scope.Try | None:
        """Returns the try of the step around the caller. A branch that outlives a suspended try
        still belongs to it."""
        scope = _scope.current.get()
        trying = scope.trying if scope is not None and scope.journal is self else None
        if trying is None or trying.flow is None:
            return None
        return trying if trying.running or trying.suspended else None

    def is_suspended(self) -> bool:
        """Reports whether the caller's function, or that of the task, has got Suspended."""
        trying = self._outer_try()
        return self.suspended or (trying is not None and trying.suspended)

    def _claim(self, name: str, kind: str, *, undo: bool = False) -> Stored | None:
        """Uses up a name, and returns the step that is stored under it."""
        self._refuse_nesting(name)
        self._refuse_fork()
        if self.mistake is not None:
            raise self.mistake
        stored = (self._given_up.get(name) or self._stored.get(name)) if isinstance(name, str) else None  # pyright: ignore[reportUnnecessaryIsInstance]
        if stored is None and not _is_name(name):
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
        latest_step.set(name)
        if outer_steps := self._outer_steps():
            outer_steps[0].inner[name] = None
        if starts:
            for outer in reversed(outer_steps):  # a rerun from one of them must forget this step
                self._announce(outer, 0)
            self._replays = 0
        elif self._replays and stored is not None and stored.ended:
            self._replays -= 1
        return stored

    def stop_last_run(self) -> NoReturn:
        """Raises Stopped where a last run would go on. The task then cannot complete."""
        self.was_stopped = True
        raise errors.Stopped

    def _refuse_nesting(self, name: str) -> None:
        if (outer := self.current_step()) is not None and self.outer_step() is None:
            remedy = "move it out of there, or give that step StepPolicy(has_steps=True)"
            self.reject("nested_step", f"{name!r} is used inside the step {outer!r}: {remedy}", outer)

    def _refuse_fork(self) -> None:
        if self._process != _forks.process():
            raise RuntimeError("a forked process cannot use the task of its parent")

    def reject(self, code: str, message: str, step: str = "") -> NoReturn:
        """Raises a final error, which holds even if the function catches it."""
        error = errors.Fail(message, code=code)
        outcomes.blame(error, step)
        self.mistake = self.mistake or error
        raise error

    def park(self, message: str, step: str = "") -> NoReturn:
        """Ends the function, because what is stored does not fit its code."""
        self.misfit = self.misfit or outcomes.Error("misfit", outcomes.cut(message, outcomes.MESSAGE_BYTES_MAX), step)
        raise self._suspension()

    # Waits.

    def open(self, name: str, kind: str, fields: Mapping[str, Any], signal: Signal | None = None) -> Stored | Entry:
        """Returns the stored step of this name, or sends a new one. It is no function step."""
        with self._lock:
            stored = self._claim(name, kind)
            if kind == "question":
                self._reached.add(name)
            if stored is not None:
                if stored.type != fields.get("type", ""):
                    self.park(f"the step {name!r} has asked another question before", name)
                return stored
            handles = {"handles": list(self._seen)} if self._seen else {}
            try:
                step = {"name": name, **fields, **handles, **_within(self.outer_step())}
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
        if choices is not None and (isinstance(choices, str) or not choices or not all(map(_is_name, choices))):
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

    def lingering(self) -> Iterator[Step | None]:
        """Yields the step around the caller, or None, again and again while other branches of its
        function begin steps. It stops once one of them has suspended that function."""
        outer, begun = self.outer_step(), -1
        while not self.is_suspended() and begun != (outer or self).begun:
            begun = (outer or self).begun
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
        own_name = question.name.rpartition(WITHIN)[2] if question.within else question.name
        unnamed = own_name.startswith(ASK_PREFIX)
        return unnamed and question.within in self._asked_anew and question.name not in self._reached

    def rest_of_undoing(self) -> Outcome | None:
        """Returns the outcome that asks for another last run, if a branch may have more to undo.
        The first branch that is done ends the function."""
        if not self.leased.undoing:
            return None
        return self.waiting() if self._waits else outcomes.released(self.leased) if self.began_in_branch else None

    # Output.

    def stream(
        self, chunk: object, source: str | None, kind: ChunkType, loop: asyncio.AbstractEventLoop | None
    ) -> Signal | None:
        """Sends a chunk. Returns a signal to wait for if too much is unsent."""
        item: dict[str, Any] = {"chunk": msgspec.Raw(outcomes.encode_within(chunk, CHUNK_BYTES_MAX, "the chunk"))}
        if source is not None:
            if not _is_name(source):
                raise ValueError(
                    f"source is {source!r}, expected 1 to {NAME_BYTES_MAX} bytes without control characters"
                )
            item["source"] = source
        if kind != "chunk":
            if kind not in typing.get_args(ChunkType):
                raise ValueError(f"type is {kind!r}, expected chunk, tool_call or tool_result")
            item["type"] = kind

        self._refuse_fork()
        if self.is_suspended() and self.current_step() is None:
            raise errors.Suspended
        if not self._output(item):
            raise errors.Stopped
        return self.outbox.flush(loop) if self.outbox.unsent_bytes > UNSENT_BYTES_MAX else None

    def retract(self, step: str | None) -> None:
        """Takes back the chunks of a step, or with None, the chunks outside of steps."""
        if step is not None and not _is_name(step):
            raise ValueError(f"{step!r} cannot be the name of a step")

        self._refuse_fork()
        self.outbox.add(Entry("output", _json.encode({"type": "attempt", "step": step or ""})))

    def log(self, text: str, level: Level) -> None:
        """Sends a log line, unless an earlier run has sent it, too much is unsent or the lease has
        ended."""
        scope = _scope.current.get()
        trying = scope.trying if scope is not None else None
        if not self.is_open() or (trying.abandoned if trying is not None else self._replays > 0):
            return
        if self.outbox.unsent_bytes > UNSENT_BYTES_MAX:
            self._dropped_lines += 1
            return
        self._note_dropped_lines()
        self._output({"log": outcomes.cut(text, LINE_BYTES_MAX) or " ", "level": level})

    def _note_dropped_lines(self) -> None:
        if self._dropped_lines:
            count, self._dropped_lines = self._dropped_lines, 0
            self._output({"log": f"{count} log lines were dropped, because they came too fast", "level": "warning"})

    def _output(self, item: dict[str, Any]) -> bool:
        if (step := self.current_step()) is not None:
            item["step"] = step
        return self.outbox.offer(Entry("output", _json.encode(item)))

    # The end.

    @property
    def undoing(self) -> bool:
        """Whether this is the last run of a task that was stopped."""
        return self.leased.undoing

    def is_open(self) -> bool:
        """Reports whether the caller can still store something for this run."""
        return not self.outbox.closed and self._process == _forks.process()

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

    def close(self) -> None:
        """Makes sure that this run stores nothing more, and waits for nothing more."""
        self.outbox.close()
        with self._lock:
            self._wake_idle()

    def _is_idle(self, within: Step | None) -> bool:
        if self.outbox.closed or not self._running:
            return True
        if within is None:
            return False
        return not any(step is not within and within in step.outwards() for step in self._running.values())

    def _wake_idle(self) -> None:
        idle = [signal for signal, within in self._idle.items() if self._is_idle(within)]
        for signal in idle:
            del self._idle[signal]
        wake(idle)


def is_stopping() -> bool:
    """Reports whether the caller is in a block that handles the interruption of its function."""
    if (error := sys.exception()) is None or (scope := _scope.current.get()) is None:
        return False
    kinds = (errors.Stopped, asyncio.CancelledError) if scope.journal.cancelled.is_set() else errors.Stopped
    return any(isinstance(one, kinds) for one in outcomes.chain(error))


def is_cleaning_up() -> bool:
    """Reports whether the steps of the caller may run although its task was stopped."""
    scope = _scope.current.get()
    return is_stopping() or (scope is not None and scope.journal.undoing and callers.in_finally())


def _handles_failed_group() -> bool:
    """Reports whether the caller handles the error of a task group, which has cancelled its other
    members. Either a step has stored that error, or the next run may not have it."""
    chain = [] if (error := sys.exception()) is None else list(outcomes.chain(error))
    return isinstance(error, BaseExceptionGroup) and not any(isinstance(one, TimeoutError) for one in chain)


def digest(data: bytes) -> str:
    """Returns the short hash that all of vectord's libraries use for steps."""
    return hashlib.sha256(data).hexdigest()[:16]


def derived_name(name: str, end: str) -> str:
    """Returns the name of a step that belongs to another one."""
    whole = f"{name} {end}"
    return whole if len(whole.encode(errors="replace")) <= NAME_BYTES_MAX else f"{digest(ascii(name).encode())} {end}"


def _within(outer: Step | None) -> dict[str, str]:
    """Returns the field that tells the server of a step's outer step."""
    return {} if outer is None else {"within": outer.name}


def _is_name(name: object) -> bool:
    return isinstance(name, str) and not _CONTROL.search(name) and 0 < len(name.encode()) <= NAME_BYTES_MAX
