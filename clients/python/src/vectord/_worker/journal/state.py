"""The state of one run of a function, and the place of a caller among its steps."""

from __future__ import annotations

import abc
import contextlib
import contextvars
import dataclasses
import functools
import threading
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, NoReturn

from ... import _forks, _scope, errors
from .. import outcomes
from ..cache import Known, Stored
from ..outcomes import Leased
from ..sender import Outbox, Sender, Signal, wake
from .names import INNER_NAME_BYTES_MAX, WITHIN, digest, is_name
from .turns import Operation, Turns

_prefix: contextvars.ContextVar[tuple[Step | None, str]] = contextvars.ContextVar("vectord_prefix", default=(None, ""))
"""An outer step, and the text that begins the names of the caller's steps in it."""

_adapter_place: contextvars.ContextVar[tuple[object, bool]] = contextvars.ContextVar("vectord_adapter", default=(None, False))
"""The outer step, or the journal, in which the caller's steps are an adapter's own, and whether a
replay may skip them."""


@dataclasses.dataclass(eq=False, slots=True)
class Step:
    """A function step that has begun in this run."""

    name: str
    failures: int
    operation: Operation | None = None
    input: bytes | None = None
    signature: str = ""
    handles: Sequence[str] = ()
    outer: Step | None = None
    """The step whose function has begun this one."""
    inner: dict[str, Stored | None] = dataclasses.field(default_factory=dict[str, Stored | None])
    """The names that the present try has used, with what this run knows of its function steps."""
    asked: dict[str, int] = dataclasses.field(default_factory=dict[str, int])
    """How often the present try has asked each question, by its first name."""
    turns: Turns | None = None
    """Of the inner steps of the present try."""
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


class Unmarked(NamedTuple):
    """A step that was given up, and has no mark yet."""

    seconds: float
    by_group: bool
    outer: Step | None


class RunState(_scope.Run):
    """The fields that the parts of a journal share."""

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
        self._unmarked: dict[str, Unmarked] = {}  # see `give_up`
        self._marked: dict[str, float] = {}  # by this run
        self._notes: dict[str, Any] = {}  # of this run, as JSON
        self._used: set[str] = set()
        self._finished: set[str] = set()  # the function steps that have ended in this run
        self._reached: set[str] = set()  # the names of questions; unlike in `_used`, they stay
        self._replays = 0  # stored steps that this run has not reached; 0 once it has got beyond them
        self._turns: Turns | None = None  # of the task's function
        self._of_other_code: Mapping[str, list[Stored]] | None = None  # paid steps, by their signatures
        self._mismatched: set[str] = set()  # stored steps that this run has reached with other inputs
        self._declared_new: set[str] = set()  # steps of this run with the option `new`
        self._seen: dict[str, None] = {}  # failed steps whose errors the function has got, unless handled
        self._running: dict[str, Step] = {}
        self._idle: dict[Signal, Step | None] = {}  # each wakes when no step runs within its step
        self.begun = 0
        """How many steps have begun."""
        self._waits: dict[str, None] = {}  # the names of the steps for which the task must wait, in order
        self._asked: dict[str, int] = {}  # how often this run has asked each question, by its first name
        self._asked_anew: set[str] = set()  # the outer steps, or "", with a new question without a name
        self.may_hold = True
        """Outcomes may wait for steps that no branch has reached; see `replay_without_holds`."""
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

    def turns(self) -> Turns:
        """Returns the turns of the caller's function."""
        outer = self.outer_step()
        turns = self._turns if outer is None else outer.turns
        if turns is not None:
            return turns

        with self._lock:
            if outer is None:
                self._turns = self._turns or self._new_turns(None)
                return self._turns
            outer.turns = outer.turns or self._new_turns(outer)
            return outer.turns

    def _new_turns(self, outer: Step | None) -> Turns:
        if outer is None:
            stored = [step for step in self._stored.values() if not step.within]
        else:
            stored = [self._stored[name] for name in self.stored_within(outer.name)]
        return Turns(stored, self, functools.partial(self._is_quiet, outer))

    def _is_quiet(self, outer: Step | None) -> bool:
        with self._lock:
            return self._is_idle(outer)

    def is_adapters(self) -> bool:
        """Reports whether the caller's steps are an adapter's own."""
        place, _ = _adapter_place.get()
        return place is not None and place is (self.outer_step() or self)

    def may_be_skipped(self) -> bool:
        """Reports whether a framework may spare a replay the caller's steps."""
        return _adapter_place.get()[1] and self.is_adapters()

    def in_plain_step(self) -> bool:
        """Reports whether the caller runs in a step that may have no steps of its own."""
        return self.current_step() is not None and self.outer_step() is None

    @contextlib.contextmanager
    def steps_of_adapter(self, *, may_be_skipped: bool = False) -> Generator[None]:
        """Spares the steps of a block the checks of signatures, because an adapter has a rule of its own.

        No replay waits for steps that `may_be_skipped`, as a framework does with its own checkpoints.
        """
        token = _adapter_place.set((self.outer_step() or self, may_be_skipped))
        try:
            yield
        finally:
            _adapter_place.reset(token)

    def full_name(self, name: str) -> str:
        """Returns the name under which the caller's step of this name is stored."""
        outer = self.outer_step()
        if outer is None or not is_name(name):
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

    def _refuse_beginning(self) -> None:
        """Raises the error that ends the caller, if no step may begin in its function."""
        if self.cancelled.is_set():
            raise errors.Stopped
        if self.misfit is not None or self._ended or self.suspended:
            raise self._suspension()
        if self.is_suspended():
            raise errors.Suspended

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

    def is_open(self) -> bool:
        """Reports whether the caller can still store something for this run."""
        return not self.outbox.closed and self._process == _forks.process()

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

    @abc.abstractmethod
    def replay_without_holds(self) -> None:
        """Ends this run, because a timer has fired while an outcome was held."""

    @abc.abstractmethod
    def stop(self) -> None:
        """Interrupts the function. The outbox calls it."""


def within_field(outer: Step | None) -> dict[str, str]:
    """Returns the field that tells the server of a step's outer step."""
    return {} if outer is None else {"within": outer.name}
