"""Hands out the outcomes of steps one at a time, and in a replay in their first order.

Parallel branches share things: a list of jobs, a semaphore, the first answer. So the order of the
outcomes decides which branch does what. The server records that order. Each step also records the
last outcome before it (`after`), and its parallel group (`beside`). From these, a replay knows which
steps had begun before an outcome was handed out, and holds the outcome back until it has reached
them, however slow their branches are. A step outside of groups makes nobody wait.

The function of the task and that of each outer step have Turns of their own.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import heapq
import itertools
import threading
import time
from collections.abc import Callable, Generator, Iterable, Mapping
from typing import Protocol

from .. import signatures
from ..cache import Key, Stored
from ..pauses import Pause, Pauses
from .names import GIVEN_UP, NOTE, derived_name, is_unnamed_question

PATIENCE_SECONDS = 10.0
"""How long a replay waits without any progress for a stored step that no branch has reached."""
THREAD_PATIENCE_SECONDS = 1.0
"""The same before threads get outcomes in another order. They take the permits of a semaphore in a
random order, so the thread that waits may hold the permit which the missing step needs."""
POLL_SECONDS = 0.02

_FIRST_ORDER_OF_RUN = 1 << 62  # above those of all stored steps
_BEFORE_ALL: Key = (-1, "", 0)

_orders = itertools.count(_FIRST_ORDER_OF_RUN)


def next_order() -> int:
    """Returns the order of something that happens now."""
    return next(_orders)


class Operation:
    """A step or a wait that the function has reached, until it gets the outcome or is cancelled."""

    __slots__ = ("group", "is_open", "key", "name", "pause", "place", "turns")

    def __init__(self, turns: Turns, name: str, place: Mapping[str, str]) -> None:
        self.turns = turns
        self.name = name
        self.place = place
        """The fields that tell the server where the function was."""
        self.group = place.get("beside", name)
        self.is_open = True
        self.key: Key | None = None
        """Its position in the line, while it is in it."""
        self.pause: Pause | None = None

    def __enter__(self) -> Operation:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if not self.is_open:
            return

        is_timed_out = kind is asyncio.CancelledError and self.key is not None and self.turns.is_held
        self.turns.close(self)
        if is_timed_out:
            self.turns.owner.replay_without_holds()


class Owner(Protocol):
    """What Turns need of their journal. They never call it with their lock."""

    version: str
    may_hold: bool

    @property
    def undoing(self) -> bool: ...

    def replay_without_holds(self) -> None: ...


class Turns:
    """The line in which the operations of one function wait. Any thread may call the methods."""

    def __init__(self, stored: Iterable[Stored], owner: Owner, is_quiet: Callable[[], bool]) -> None:
        self.owner = owner
        self._version = owner.version
        self._undoing = owner.undoing
        self._is_quiet = is_quiet  # no step of the function runs; never call it with the lock
        self._stored = {step.name: step for step in stored}
        self._lock = threading.RLock()  # guards the fields below, and is taken after all others
        self.unreached = {name: step for name, step in self._stored.items() if not name.endswith((GIVEN_UP, NOTE))}
        self._due = _by_group(self._stored)
        self._groups = set(self._due)
        self._by_signature: dict[str, list[Stored]] | None = None
        self._open: dict[Operation, None] = {}
        self._line: list[tuple[Key, int, Operation]] = []  # a heap; entries with outdated keys are skipped
        self._arriving = 0
        self._awaits_predecessors = not owner.undoing
        self.is_held = False
        """The line waits for a missing step. No outcome can have cancelled a caller meanwhile."""
        self._is_dissolved = False  # see `_dissolve`
        self._places: dict[str, Mapping[str, str]] = {}  # of the waits and children that this run has stored
        self._after: tuple[Key, str] = (_BEFORE_ALL, "")
        self._progress = (0, 0.0)  # the `changes` that a waiting operation has last seen, and when
        self.changes = 0
        """Counts the steps that were reached, and the turns that were taken."""
        self.peers: set[str] | None = None
        """Set once outcomes have left their first order although the code is the same. It has the
        functions of the missing steps that could have begun, and of those reached afterwards."""

    # Reaching a step.

    def begin(self, name: str, stored: Stored | None) -> Operation:
        """Opens the operation of a function step. One that has ended joins the line at once."""
        with self._lock:
            return self._open_operation(name, self._reach(name), stored)

    def reach_wait(self, name: str, place: Mapping[str, str] | None) -> Mapping[str, str]:
        """Notes that the function has reached a wait or a child, and returns its place."""
        with self._lock:
            place = self._places[name] = self._reach(name) if place is None else place
            self._wake_first()
        return place

    @contextlib.contextmanager
    def arrival(self) -> Generator[None]:
        """Holds the line, so that no other branch overtakes the caller before its next operation."""
        with self._lock:
            self._arriving += 1
        try:
            yield
        finally:
            with self._lock:
                self._arriving -= 1
                self._wake_first()

    def await_stop(self) -> Operation:
        """Opens the operation of a wait at which a last run stops. It follows all stored outcomes."""
        with self._lock:
            operation = self._open_operation("", {}, None)
            self.line_up(operation, (next_order(), "", 0))
            return operation

    def await_wait(self, name: str, stored: Stored | None) -> Operation:
        """Opens the operation of a wait that the function has reached."""
        with self._lock:
            return self._open_operation(name, self._places.get(name, {}), stored)

    def _reach(self, name: str) -> dict[str, str]:
        self.changes += 1
        step = self.unreached.pop(name, None)
        if step is not None and self.peers is not None:
            self.peers.add(signatures.function_in(step.signature))

        place = {"after": self._after[1]} if self._after[1] else {}
        group = (step and step.beside) or (next(iter(self._open)).group if self._open else name)
        if group != name and (step is None or not step.ended or step.beside):
            place["beside"] = group
        return place

    def _open_operation(self, name: str, place: Mapping[str, str], stored: Stored | None) -> Operation:
        operation = Operation(self, name, place)
        self._open[operation] = None
        if stored is not None and stored.ended:
            self.line_up(operation, stored.key)
        if len(self._open) > 1:
            self._wake_first()
        return operation

    # The line.

    def line_up(self, operation: Operation, key: Key) -> None:
        with self._lock:
            if operation.is_open:
                operation.key = key
                heapq.heappush(self._line, (key, next_order(), operation))

    def step_aside(self, operation: Operation) -> None:
        """Takes an operation out of the line, and leaves it open."""
        with self._lock:
            operation.key = None
            self._wake_first()

    def close(self, operation: Operation) -> None:
        with self._lock:
            operation.is_open, operation.key = False, None
            self._open.pop(operation, None)
            if self._open:
                self._wake_first()
            else:
                self._line.clear()

    def is_idle(self) -> bool:
        """Reports whether nobody waits for a turn."""
        with self._lock:
            return self._first() is None

    def has_stored(self) -> bool:
        """Reports whether an outcome of an earlier run may still be handed out."""
        with self._lock:
            first = self._first()
            return bool(self.unreached) or (first is not None and _is_stored(first))

    def takes_at_once(self, operation: Operation) -> bool:
        """Closes an operation if it is the only one, and nothing can come before its outcome. That is so
        for most steps. In an event loop, the other branches must be at rest."""
        with self._lock:
            if len(self._open) > 1 or self._arriving or self._undoing or operation.key is None:
                return False
            if self.unreached and (self._misses_step(operation) or self._misses_predecessor(operation)):
                return False
            self._hand_out(operation)
            return True

    def until_outcome(
        self, operation: Operation, loop: asyncio.AbstractEventLoop | None, is_over: Callable[[], bool]
    ) -> Pauses:
        """Yields the pauses until it is the turn of an outcome, and closes its operation. It waits
        for no missing step once `is_over`."""
        since = time.monotonic()
        while operation.key is not None:
            yield from self._until_first(operation, loop)
            with self._lock:
                if not self._is_first(operation):
                    continue
                if not self._misses_step(operation) and (loop is not None or not self._misses_predecessor(operation)):
                    self._hand_out(operation)
                    return
                if not self.owner.may_hold:
                    self._give_up_order(operation)
                    continue
                pause = operation.pause = Pause(loop, POLL_SECONDS)
                self.is_held = True

            yield pause
            if is_over() or self.stalled_seconds(since) > _patience(loop):
                self._give_up_order(operation)

    def until_beginning(self, operation: Operation, loop: asyncio.AbstractEventLoop | None) -> Pauses:
        """Yields the pauses until no stored outcome waits, which might cancel the caller's branch."""
        self.line_up(operation, (next_order(), "", 0))
        yield from self._until_first(operation, loop)
        self.step_aside(operation)

    def _until_first(self, operation: Operation, loop: asyncio.AbstractEventLoop | None) -> Pauses:
        """Yields the pauses until an operation is the first, with all other branches at rest."""
        has_rested = False
        while True:
            with self._lock:
                pause = operation.pause = None if self._is_first(operation) else Pause(loop)
                if pause is None and has_rested and self._undoing and not _is_stored(operation):
                    self._dissolve()
                if self._is_dissolved or (pause is None and has_rested):
                    return
            has_rested = pause is None
            yield pause

    def _dissolve(self) -> None:
        """Lets all operations go on at once, now and later. A last run has then got all that was done,
        and its branches get Stopped together, because the first that ends may end the others."""
        self._is_dissolved, self._due = True, {}
        for _, _, operation in sorted(self._line):
            if operation.pause is not None:
                operation.pause.end()

    def _hand_out(self, operation: Operation) -> None:
        assert operation.key is not None
        if operation.name:
            self._after = max(self._after, (operation.key, operation.name))
        self.changes += 1
        self.is_held = False
        self.close(operation)

    def _first(self) -> Operation | None:
        line = self._line
        while line and line[0][2].key != line[0][0]:
            heapq.heappop(line)
        return line[0][2] if line else None

    def _is_first(self, operation: Operation) -> bool:
        return self._is_dissolved or (not self._arriving and self._first() is operation)

    def _wake_first(self) -> None:
        if (first := self._first()) is not None and first.pause is not None:
            first.pause.end()

    # Steps that no branch has reached.

    def with_signature(self, signature: str) -> list[Stored]:
        with self._lock:
            if self._by_signature is None:
                self._by_signature = {}
                for step in self._stored.values():
                    if not step.name.endswith((GIVEN_UP, NOTE)):
                        self._by_signature.setdefault(step.signature, []).append(step)
            return self._by_signature.get(signature, [])

    def is_in_group(self, step: Stored) -> bool:
        return (step.beside or step.name) in self._groups

    def stalled_seconds(self, since: float) -> float:
        """Returns for how long the function has made no progress, counted from `since` at most."""
        now = time.monotonic()
        if self._progress[0] != self.changes or not self._is_quiet():
            self._progress = self.changes, now
        return now - max(since, self._progress[1])

    def holds_suspension(self, operation: Operation, loop: asyncio.AbstractEventLoop | None, since: float) -> bool:
        """Reports whether another branch may still get an outcome, while an operation waits."""
        with self._lock:
            if self._first() is not None:
                return True
            if not self._misses_step(operation):
                return False
        return self.stalled_seconds(since) <= _patience(loop)

    def _misses_step(self, operation: Operation) -> bool:
        """Reports whether a step is unreached that had begun before this outcome was handed out. For
        an operation without an outcome, all steps of its group count."""
        due = self._due.get(operation.group)
        while due and due[0][1].name not in self.unreached:
            due.popleft()
        return bool(due) and (operation.key is None or due[0][0] < operation.key)

    def _misses_predecessor(self, operation: Operation) -> bool:
        """Reports whether the outcome before a stored step is unreached. A thread may end a step before
        its sibling has started, so that they form no group."""
        step = self._stored.get(operation.name)
        before = step and self.unreached.get(step.after)
        return before is not None and self._awaits_predecessors and before.version == self._version and _is_expected(before)

    def _give_up_order(self, operation: Operation) -> None:
        """Lets the group of an operation make nobody wait any more. Stored outcomes have no effect,
        so that is harmless until something new begins."""
        with self._lock:
            self._awaits_predecessors = False
            if not self._misses_step(operation):
                return

            key, due = operation.key or _BEFORE_ALL, self._due.pop(operation.group)
            missing = [step for after, step in due if after < key and step.name in self.unreached]
            if own := [step for step in missing if step.version == self._version]:
                could_begin = (step for step in own if step.after not in self.unreached)
                self.peers = (self.peers or set()) | {signatures.function_in(step.signature) for step in could_begin}


def _patience(loop: asyncio.AbstractEventLoop | None) -> float:
    return THREAD_PATIENCE_SECONDS if loop is None else PATIENCE_SECONDS


def _is_stored(operation: Operation) -> bool:
    return operation.key is not None and operation.key[0] < _FIRST_ORDER_OF_RUN


def _is_expected(step: Stored) -> bool:
    """Reports whether the same code must reach a step again. A question without a name may change."""
    return step.signature != signatures.SKIPPABLE and not is_unnamed_question(step)


def _by_group(stored: dict[str, Stored]) -> dict[str, collections.deque[tuple[Key, Stored]]]:
    """Returns the steps that a replay must reach, by their groups, each with the key of the outcome
    after which it has begun, and in that order."""
    groups: dict[str, list[tuple[Key, Stored]]] = {step.beside: [] for step in stored.values() if step.beside}
    for step in stored.values() if groups else ():
        members, after = groups.get(step.beside or step.name), _key_of_after(step, stored)
        was_given_up = derived_name(step.name, GIVEN_UP) in stored
        if members is not None and after is not None and _is_expected(step) and not was_given_up:
            members.append((after, step))
    return {name: collections.deque(sorted(members, key=lambda one: one[0])) for name, members in groups.items()}


def _key_of_after(step: Stored, stored: dict[str, Stored]) -> Key | None:
    """Returns None if a rerun has taken that outcome back."""
    if not step.after:
        return _BEFORE_ALL
    after = stored.get(step.after)
    return after.key if after is not None and after.ended else None
