"""Opens the waits of a function, and finds out how they have ended.

Nothing here blocks. A wait returns its value, an Open or a Failed. The task then suspends its
function or raises the error, in a thread or in an event loop.
"""

from __future__ import annotations

import functools
import itertools
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, NoReturn

from .. import _json, errors, models
from .._options import task_body
from .._values import Decode, decoder
from . import outcomes
from .awaiting import Pending
from .cache import Stored
from .journal import Journal
from .journal.names import derived_name
from .sender import Entry, Signal
from .waits import Ask, Child, First, Receive, Sleep, Wait

TYPE_ATTRIBUTE = "_vectord_type"  # in which `Worker.task` notes the type of a function's tasks


class Open(NamedTuple):
    """The steps for which a wait must still wait."""

    names: Sequence[str]


class Failed(NamedTuple):
    """The stored error of a wait. `throw` raises it, after the pauses for its step."""

    step: Stored
    throw: Callable[[], Any]


class _Member(NamedTuple):
    """One of the things for which `first` waits."""

    key: str
    name: str
    step: Stored | Entry | None
    """None for a child."""


class Waiter:
    """The children, sleeps, questions and messages of one run of a function."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def spawn(
        self, name: str, kind: object, payload: object, options: Mapping[str, Any], signal: Signal | None
    ) -> Stored | Entry:
        """Submits a child, unless an earlier run has done so. The signal wakes when it is stored."""
        if callable(kind):
            kind = getattr(kind, TYPE_ATTRIBUTE, None) or kind.__name__

        task = task_body({"type": kind, "payload": payload, **options})
        return self._journal.open(name, "task", {"task": task}, signal)

    def delegate(self, name: str, job: str, payload: object, options: Mapping[str, Any]) -> None:
        """Submits a child whose text finds its function, unless an earlier run has done so."""
        if not isinstance(job, str) or not job or {"text", "vector"} & options.keys():  # pyright: ignore[reportUnnecessaryIsInstance]
            self._journal.reject("invalid_step", f"the step {name!r} needs a job in words, and no other text or vector")

        task = task_body({"text": job, "payload": job if payload is None else payload, **options})
        self._journal.open(name, "task", {"task": task, "delegate": True})

    def gather(self, children: Sequence[Child], return_exceptions: bool) -> list[Any] | Open | Failed:
        """Returns the results of children once all have ended."""
        journal = self._journal
        for child in children:
            if isinstance(child, Pending):
                child.reject()

        # Also a last run waits, so that the children have stopped before their work is undone.
        found = journal.children([child.name for child in children])
        unfinished = [child.name for child, step in zip(children, found, strict=True) if step is None]
        if unfinished:
            return Open(unfinished)

        steps = [step for step in found if step is not None]
        failed = [step for step in steps if step.status != "completed"]
        if journal.undoing and any(not step.handled_by for step in failed):
            journal.stop_last_run()

        def throw() -> NoReturn:
            for step in failed:
                journal.saw(step)
            raise self._child_error(failed[0])

        if failed and not return_exceptions:
            return Failed(min(failed, key=Stored.error_order), throw)

        for step in failed:
            journal.saw(step)
        return [self._child_result(child, step) for child, step in zip(children, steps, strict=True)]

    def _child_result(self, child: Child, step: Stored) -> Any:
        if step.status != "completed":
            return self._child_error(step)
        return self._journal.outcome(step, _decoder(child.returns))

    def _child_error(self, step: Stored) -> errors.ChildFailed:
        reason = step.error or models.TaskError(code="failed")
        elsewhere = step.queue != self._journal.leased.queue

        error = errors.ChildFailed(step.name, step.task_id, reason, elsewhere=elsewhere)
        outcomes.blame(error, step.name)
        return error

    def wait(self, name: str | None, wait: Ask | Receive | Sleep, timeout: _json.Seconds | None = None) -> Any:
        """Returns the value of a wait. After a value of another type, it waits again."""
        name, step = self._open(name and self._journal.full_name(name), wait, timeout)

        for again in _later_names(name):
            if not self._journal.passes_over(step, _decoder(wait.returns), again):
                break
            name, step = self._open(again, wait, timeout)

        return self._outcome(name, step, wait.returns)

    def _open(self, name: str | None, wait: object, timeout: _json.Seconds | None) -> tuple[str, Stored | Entry]:
        """Stores the step of a wait, unless an earlier run has done so. Returns it with its
        name."""
        journal = self._journal
        if isinstance(wait, Sleep):
            kind = "sleep"
            fields = {"sleep_ms": max(1, _json.milliseconds(wait.duration))}
        elif isinstance(wait, Receive):
            kind = "message"
            fields = {"topic": wait.topic or "default"}
        elif isinstance(wait, Ask):
            kind = "question"
            fields = journal.question(wait)
        else:
            message = f"{name!r} is a {type(wait).__name__}, expected a Child, Ask, Receive or Sleep"
            journal.reject("invalid_step", message)

        if timeout is not None:
            fields |= {"timeout_ms": max(1, _json.milliseconds(timeout))}
        if name is None and kind == "question":
            name = journal.name_question(fields)

        name = typing.cast(str, name)  # the journal refuses anything else
        return name, journal.open(name, kind, fields)

    def _outcome(self, name: str, step: Stored | Entry, returns: Any) -> Any:
        if isinstance(step, Stored) and step.status == "completed":
            return self._journal.outcome(step, _decoder(returns))
        if isinstance(step, Stored) and step.ended:
            return Failed(step, functools.partial(self._journal.outcome, step, None))

        if self._journal.undoing:
            self._journal.stop_last_run()
        return Open([name])

    def first(self, name: str, waits: Mapping[str, Wait]) -> First | Open | Failed:
        """Returns the wait that has ended first. After a value of another type, all race again."""
        name = self._journal.full_name(name)
        later_names = _later_names(name)
        while True:
            winner = self._race(name, waits)
            if isinstance(winner, (Open, Failed)):
                return winner

            wait = waits[winner.key]
            if winner.step is None:
                results = self.gather([typing.cast(Child, wait)], return_exceptions=False)
                return results if isinstance(results, (Open, Failed)) else First(winner.key, results[0])

            name = next(later_names)
            if not self._journal.passes_over(winner.step, _decoder(wait.returns), name):
                value = self._outcome(winner.name, winner.step, wait.returns)
                return value if isinstance(value, (Open, Failed)) else First(winner.key, value)

    def _race(self, name: str, waits: Mapping[str, Wait]) -> _Member | Open | Failed:
        journal = self._journal
        if not waits:
            journal.reject("invalid_step", f"the step {name!r} waits for nothing")

        members: dict[str, _Member] = {}  # by the names of their steps
        for key, wait in waits.items():
            if isinstance(wait, Pending):
                wait.reject()
            if isinstance(wait, Child):
                members[wait.name] = _Member(key, wait.name, None)
            else:
                member, step = self._open(f"{name}/{key}", wait, None)
                members[member] = _Member(key, member, step)

        race = journal.open(name, "race", {"race": list(members)})
        winner = self._outcome(name, race, None)
        if isinstance(winner, (Open, Failed)):
            return winner

        if winner not in members:
            journal.park(f"the step {name!r} no longer waits for {winner!r}, which came first", name)
        return members[winner]


def child_of(name: str, spawned: Stored | Entry, returns: Any) -> Child:
    """Returns the child that `Waiter.spawn` has submitted, once its signal has woken."""
    if isinstance(spawned, Stored):
        return Child(spawned.task_id, name, returns)
    if not spawned.stored:
        raise errors.Stopped
    return Child(spawned.child_id, name, returns)


def _later_names(name: str) -> Iterator[str]:
    """Yields the names under which a wait is repeated after values of another type."""
    return (derived_name(name, f"again {number}") for number in itertools.count(2))


def _decoder(returns: Any) -> Decode | None:
    return None if returns is None else decoder(returns)
