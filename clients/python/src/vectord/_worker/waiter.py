"""Opens the waits of a function, and finds out how they have ended.

Nothing here blocks. A wait returns an Open or an Ended. The task then suspends its function, or
waits for the turn of the outcome, in a thread or in an event loop.
"""

from __future__ import annotations

import functools
import itertools
import operator
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from .. import _json, errors, models
from .._options import task_body
from .._values import Decode, decoder
from . import outcomes, signatures
from .awaiting import Pending
from .cache import Stored
from .journal import Journal
from .journal.doubts import CHILD, Loop
from .journal.names import derived_name, is_name
from .pauses import Pauses
from .policy import check_replay_options
from .sender import Entry, Signal
from .signatures import Signature
from .waits import Ask, Child, First, Receive, Sleep, Wait

TYPE_ATTRIBUTE = "_vectord_type"  # in which `Worker.task` notes the type of a function's tasks


class Open(NamedTuple):
    """The steps for which a wait must still wait."""

    names: Sequence[str]


class Ended(NamedTuple):
    """A wait that is over. `deliver` returns its value or raises its error, when it is its turn."""

    step: Stored | None
    """The step that has ended last; None if there was nothing to wait for."""
    deliver: Callable[[], Any]


class NewChild(NamedTuple):
    """A child that the function has reached."""

    name: str
    fields: dict[str, Any]
    signature: Signature | None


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
        self._places: dict[str, Mapping[str, str]] = {}  # of children that are about to be submitted

    def child(self, name: str, kind: object, payload: object, options: Mapping[str, Any]) -> NewChild:
        """Describes a child with a type."""
        if callable(kind):
            kind = getattr(kind, TYPE_ATTRIBUTE, None) or kind.__name__
        return self._child(name, {"type": kind, "payload": payload, **options}, {})

    def delegation(self, name: str, job: str, payload: object, options: Mapping[str, Any]) -> NewChild:
        """Describes a child whose text finds its function."""
        if not isinstance(job, str) or not job or {"text", "vector"} & options.keys():  # pyright: ignore[reportUnnecessaryIsInstance]
            self._journal.reject("invalid_step", f"the step {name!r} needs a job in words, and no other text or vector")

        task = {"text": job, "payload": job if payload is None else payload, **options}
        return self._child(name, task, {"delegate": True})

    def _child(self, name: str, options: dict[str, Any], fields: dict[str, Any]) -> NewChild:
        journal = self._journal
        ignore, renamed_from, is_new = options.pop("ignore", ()), options.pop("renamed_from", None), options.pop("new", False)
        check_replay_options(ignore, renamed_from)
        name = journal.stored_name(name, renamed_from)

        task, signature = task_body(options), None
        if journal.needs_signature(name):
            signature = signatures.of_child(journal.leased.task_id, task, ignore, is_new=is_new)
            journal.compare(name, signature)
            fields["signature"] = signature.text
        return NewChild(name, {"task": task, **fields}, signature)

    def until_submission(self, child: NewChild, loop: Loop) -> Pauses:
        """Yields the pauses before a child may be submitted."""
        journal = self._journal
        if not is_name(child.name) or journal.has(child.name):
            return

        with journal.turns().begin(child.name, None) as operation:
            yield from journal.until_beginning(operation, child.signature, CHILD, loop)
        self._places[child.name] = operation.place

    def spawn(self, child: NewChild, signal: Signal | None) -> Stored | Entry:
        """Submits a child, unless an earlier run has done so. The signal wakes when it is stored."""
        return self._journal.open(child.name, "task", child.fields, signal, self._places.pop(child.name, None))

    def call(self, child: NewChild, returns: Any) -> Open | Ended:
        """Submits a child, and waits for its result."""
        self.spawn(child, None)
        return _mapped(self.gather([Child("", child.name, returns)], return_exceptions=False), operator.itemgetter(0))

    def gather(self, children: Sequence[Child], return_exceptions: bool) -> Open | Ended:
        """Waits for the results of all children."""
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

        def deliver() -> list[Any]:
            for step in failed:
                journal.saw(step)
            if failed and not return_exceptions:
                raise self._child_error(failed[0])
            return [self._child_result(child, step) for child, step in zip(children, steps, strict=True)]

        return Ended(max(steps, key=lambda step: step.key, default=None), deliver)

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

    def wait(self, name: str | None, wait: Ask | Receive | Sleep, timeout: _json.Seconds | None = None) -> Open | Ended:
        """Opens a wait. After a value of another type, it waits again."""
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

    def _outcome(self, name: str, step: Stored | Entry, returns: Any) -> Open | Ended:
        if isinstance(step, Stored) and step.ended:
            return Ended(step, functools.partial(self._journal.outcome, step, _decoder(returns)))

        if self._journal.undoing:
            self._journal.stop_last_run()
        return Open([name])

    def first(self, name: str, waits: Mapping[str, Wait]) -> Open | Ended:
        """Waits for the wait that ends first. After a value of another type, all race again."""
        name = self._journal.full_name(name)
        later_names = _later_names(name)
        while True:
            decided = self._race(name, waits)
            if isinstance(decided, Open):
                return decided

            race, winner = decided
            wait, name = waits[winner.key], next(later_names)
            if winner.step is None:
                results = self.gather([typing.cast(Child, wait)], return_exceptions=False)
                outcome = _mapped(results, operator.itemgetter(0))
            elif self._journal.passes_over(winner.step, _decoder(wait.returns), name):
                continue
            else:
                outcome = self._outcome(winner.name, winner.step, wait.returns)

            outcome = _mapped(outcome, functools.partial(First, winner.key))
            return outcome if isinstance(outcome, Open) else outcome._replace(step=race)

    def _race(self, name: str, waits: Mapping[str, Wait]) -> tuple[Stored | None, _Member] | Open:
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
        outcome = self._outcome(name, race, None)
        if isinstance(outcome, Open):
            return outcome

        winner = outcome.deliver()
        if winner not in members:
            journal.park(f"the step {name!r} no longer waits for {winner!r}, which came first", name)
        return outcome.step, members[winner]


def _mapped(outcome: Open | Ended, convert: Callable[[Any], Any]) -> Open | Ended:
    if isinstance(outcome, Open):
        return outcome
    return Ended(outcome.step, lambda: convert(outcome.deliver()))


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
