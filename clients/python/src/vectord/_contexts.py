"""Lets a tool's changes to the context of its agent survive a replay, which skips the tool.

    tracker = Tracker.of(task, context)

    async def call():
        return await tracker.record(tool())  # the result, and the changes as JSON

    result, changes = await task.step(name, call)
    tracker.apply(changes)  # does nothing if the tool has just run

Tools work on the real context, so that parallel ones see each other as they do without a task. The
tracker compares snapshots whenever another coroutine gets its turn, and so knows who has changed
what. A change between two turns comes from a thread or an asyncio task of a tool, and counts for the
next tool that goes on. So code that runs beside tools and again in each replay, such as a hook, must
go through `repeated`. Otherwise its changes would be stored, and made twice. The steps within a tool
have records of their own, which `keepers` stores.

A replay may reach parallel tools in another order. So changes have a logical time: the latest value
of a key wins, appended items find their places, and changes of a number add up.
"""

# This module looks into values of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import collections
import contextlib
import contextvars
import dataclasses
import decimal
import secrets
import threading
import types
from collections.abc import Awaitable, Callable, Generator, Iterator
from typing import Any, NamedTuple, TypeVar

from . import _snapshots
from ._adapters import Task
from ._snapshots import ABSENT, Missing, Part, Unstorable, is_same
from ._worker import keepers
from .errors import Suspended

T = TypeVar("T")

Changes = list[dict[str, Any]]
"""What a tool has done to a context, as plain JSON."""

EDITS_KEPT = 4096  # see `_Made`

_TRACKERS = "_vectord_trackers"  # the attribute through which trackers live as long as their task
_NUMBERS = (int, float, decimal.Decimal)


class _Edit(NamedTuple):
    """A new value for a key of a part, or new items at an index of a list."""

    part: Any
    key: Any
    old: Any
    new: Any
    name: str = ""
    is_stored: bool = False
    """A step within the tool has it."""

    @property
    def is_splice(self) -> bool:
        return isinstance(self.part, (list, collections.deque))

    @property
    def place(self) -> tuple[int, Any]:
        return id(self.part), self.key


@dataclasses.dataclass(eq=False)
class _Record:
    """The changes of one try of a tool."""

    is_stored: bool = True
    is_step: bool = False
    """It is a step within a tool."""
    changes: Changes = dataclasses.field(default_factory=list)
    edits: list[_Edit] = dataclasses.field(default_factory=list)
    stored: Changes = dataclasses.field(default_factory=list)
    """The changes for its step, once it has ended."""

    def take_over(self, other: _Record) -> None:
        self.changes += other.changes
        self.edits += other.edits
        other.changes, other.edits = [], []


class _Made:
    """The latest edits in this process, with their parts. A context may hold an object that outlives
    the task's function. A replay in the same process must not change that object again."""

    def __init__(self) -> None:
        self._parts = collections.OrderedDict[str, Any]()

    def add(self, edit: _Edit) -> None:
        self._parts[edit.name] = edit.part
        if len(self._parts) > EDITS_KEPT:
            self._parts.popitem(last=False)

    def remove(self, edit: _Edit) -> None:
        self._parts.pop(edit.name, None)

    def has(self, edit: _Edit) -> bool:
        return self._parts.get(edit.name) is edit.part


_made = _Made()
_records = contextvars.ContextVar[tuple[tuple["Tracker", _Record], ...]]("vectord_records", default=())


class Tracker:
    """Follows one context through one run of a task's function."""

    @classmethod
    def of(cls, task: Task, context: object) -> Tracker:
        """Returns the same tracker for all agents that share a context, so that they have one
        logical time. Raises `not_durable` if the context is too large."""
        trackers: dict[int, Tracker] = vars(task).setdefault(_TRACKERS, {})
        return trackers.get(id(context)) or trackers.setdefault(id(context), cls(task, context))

    def __init__(
        self,
        task: Task,
        context: object,
        *,
        is_foreign: Callable[[object], bool] | None = None,
        is_shared: bool = False,
    ) -> None:
        """`is_foreign` tells the values whose contents do not count. With `is_shared`, other tasks
        may change the context too, so only the changes of a recorded coroutine itself count."""
        self.task = task
        self.lost: list[str] = []
        """Describes the changes that could not be stored."""
        self._context = context
        self._is_foreign = is_foreign
        self._is_shared = is_shared
        self._lock = threading.RLock()  # guards the fields below
        self._snapshot = self._take()
        self._names = _snapshots.Names()
        self._running: list[_Record] = []
        self._turn: _Record | None = None  # of the tool whose coroutine runs at this moment
        self._unclaimed = _Record()  # the changes between turns
        self._time = 0
        self._seen: set[str] = set()  # the ids of the changes that the context has
        self._early: Changes = []  # they wait for a part that another tool adds
        self._written: dict[tuple[int, Any], int] = {}  # the changed keys, and when a replay has set each
        self._appended: dict[int, list[list[int]]] = {}  # times and indexes, for each list

    async def record(self, call: Awaitable[T], *, undo: bool = False, is_step: bool = False) -> tuple[T, Changes]:
        """Awaits the call of a tool, and returns its result and its changes. If it raises an error,
        its changes are undone, because the step is tried again or stores none. With `undo`, they
        are undone in any case."""
        if not self._snapshot:  # the context cannot change
            return await call, []

        with self.recording(undo=undo, is_step=is_step) as record:
            result = await _in_turns(call, lambda: self._turn_of(record))
        return result, record.stored

    @contextlib.contextmanager
    def recording(self, *, undo: bool = False, is_step: bool = False) -> Generator[_Record]:
        """Like `record`, for a block that may run in a thread."""
        outer, record = self._enclosing(), _Record(is_step=is_step)
        with self._lock:
            self._settle_others()
            if outer is not None:
                self._claim(outer)
            self._running.append(record)

        token = _records.set((*_records.get(), (self, record)))
        keeping = keepers.around.set(tuple(dict.fromkeys([*keepers.around.get(), self])))
        try:
            yield record
        except GeneratorExit:
            raise
        except BaseException as e:
            if isinstance(e, Suspended):  # its finished steps still count, also for the tools beside it
                record.edits = [edit for edit in record.edits if not edit.is_stored]
            self._end(record, undo=True)
            raise
        finally:
            with contextlib.suppress(ValueError):  # the garbage collector closes it from elsewhere
                _records.reset(token)
                keepers.around.reset(keeping)

        self._end(record, undo=undo)
        if self._is_foreign is None:
            self.warn()
        if not undo:
            record.stored = sorted(record.changes, key=lambda change: change["time"]) if record.is_stored else []
            if outer is not None:
                record.edits = _stored(record.edits)
                outer.take_over(record)

    def so_far(self, record: _Record) -> Changes:
        """Returns the changes of a running record. Later calls return the same ones first."""
        with self._lock:
            self._settle_others()
            record.take_over(self._unclaimed)
            return list(record.changes)

    def forget(self) -> None:
        """Keeps the changes of the caller's record out of its step, because a replay runs its code."""
        if (record := self._enclosing()) is not None:
            record.is_stored = False

    def warn(self) -> None:
        """Logs the changes that could not be stored."""
        while self.lost:
            self.task.log(f"{self.lost.pop(0)}, which cannot be stored: a replay will lack it", "warning")

    @property
    def parts(self) -> _snapshots.Snapshot:
        """Those of the latest snapshot. The result does not change."""
        return self._snapshot

    async def repeated(self, call: Awaitable[T]) -> T:
        """Awaits code that runs again in each replay, so that no tool beside it gets its changes."""
        if not self._snapshot:
            return await call

        owner = self._enclosing() or _Record(is_stored=False)  # a replay skips the hooks within a finished tool
        return await _in_turns(call, lambda: self._turn_of(owner, is_tool=False))

    def apply(self, changes: Changes) -> None:
        """Makes the stored changes of a tool, unless the context has them."""
        with self._lock:
            new = [change for change in changes if change["id"] not in self._seen]
            if not new:
                return

            self._settle_others()
            self._seen.update(change["id"] for change in new)
            self._time = max(self._time, *(change["time"] for change in new))
            self._early += new

            owner = self._enclosing() or _Record()
            owner.changes += new
            owner.edits += _stored(self._catch_up())

    def check(self) -> None:
        """Parks the task if stored changes do not fit the context. Call it between the turns of a
        model, when all tools have ended."""
        with self._lock:
            if self._early and not self._running:
                self.task.park("a step has changed a part of the context that is gone, or whose class is gone")

    # Who has changed what.

    def _take(self) -> _snapshots.Snapshot:
        return _snapshots.take(self._context, self._is_foreign)

    def _enclosing(self) -> _Record | None:
        """Returns the record of the tool in which the caller runs."""
        records = (record for tracker, record in reversed(_records.get()) if tracker is self)
        return next((record for record in records if record in self._running), None)

    @contextlib.contextmanager
    def _turn_of(self, owner: _Record, *, is_tool: bool = True) -> Generator[None]:
        """Gives an owner the changes of a block. A tool that runs alone needs no snapshots."""
        with self._lock:
            if self._has_rivals(owner):
                self._settle_others()
            if is_tool:
                self._claim(owner)
            interrupted, self._turn = self._turn, owner

        try:
            yield
        finally:
            with self._lock:
                self._turn = interrupted
                if self._has_rivals(owner):
                    self._settle(owner)

    def _claim(self, owner: _Record) -> None:
        """Gives an owner the changes between turns. A running step has the better claim, because the
        changes of a tool that waits are undone."""
        if owner.is_step or not any(record.is_step for record in self._running):
            owner.take_over(self._unclaimed)

    def _has_rivals(self, owner: _Record) -> bool:
        return self._is_shared or any(record is not owner for record in self._running)

    def _settle_others(self) -> None:
        """Takes note of the changes that were made before the caller's."""
        if not self._running or (self._is_shared and self._turn is None):
            self._settle(None)
        elif self._turn is not None:
            self._settle(self._turn)
        else:
            self._settle(self._running[0] if len(self._running) == 1 else self._unclaimed)

    def _end(self, record: _Record, *, undo: bool) -> None:
        with self._lock:
            self._running.remove(record)
            self._settle(record)
            self._claim(record)

            if undo:
                self._undo(record)
            elif self._early:
                self._catch_up()

    def _settle(self, owner: _Record | None) -> None:
        """Gives an owner all changes since the last snapshot."""
        before, after = self._snapshot, self._take()
        self._snapshot = after
        edits = [edit for key in before.keys() & after.keys() for edit in _compare(before[key], after[key])]
        if not edits:
            return

        if owner is not None and owner.is_stored:
            self._time += 1
            self._describe(edits, before, owner)
        for edit in edits:
            if not edit.is_splice:
                self._written.setdefault(edit.place, 0)

    def _describe(self, edits: list[_Edit], before: _snapshots.Snapshot, owner: _Record) -> None:
        change: dict[str, Any] = {"id": secrets.token_hex(6), "time": self._time, "edits": []}
        writer = _snapshots.Writer(before, self._snapshot, self._names, change["id"])

        for edit in edits:
            try:
                written = self._write(edit, writer)
            except Unstorable as e:
                where = ".".join(map(str, ("context", *before[id(edit.part)].path, edit.key)))
                self.lost.append(f"{where} has got a {e}")
                continue

            edit = edit._replace(name=f"{change['id']}.{len(change['edits'])}")
            change["edits"].append(written)
            owner.edits.append(edit)
            _made.add(edit)

        if change["edits"]:
            owner.changes.append(change)
            self._seen.add(change["id"])

    def _write(self, edit: _Edit, writer: _snapshots.Writer) -> dict[str, Any]:
        written = {"part": writer.write(edit.part), "key": writer.write(edit.key)}
        if edit.is_splice:
            written["appends"] = not edit.old and edit.key + len(edit.new) == len(
                self._snapshot[id(edit.part)].contents
            )
            return written | {"old": writer.write(tuple(edit.old)), "new": writer.write(tuple(edit.new))}

        if type(edit.old) in _NUMBERS:
            written |= {"old": writer.write(edit.old), "again": self._is_shared or edit.place in self._written}
        return written | {"new": writer.write(edit.new)}

    # Making changes again, and undoing them.

    def _catch_up(self) -> list[_Edit]:
        """Makes the stored changes whose parts are there, and returns their edits."""
        made: list[_Edit] = []
        waiting, self._early = sorted(self._early, key=lambda change: change["time"]), []

        for change in waiting:
            try:  # all paths lead through the context as it was before the change
                edits = [self._read(one, f"{change['id']}.{n}") for n, one in enumerate(change["edits"])]
            except Missing:
                self._early.append(change)
                continue

            for edit, written in zip(edits, change["edits"], strict=True):
                if not _made.has(edit):
                    made.append(self._redo(edit, written, change["time"]))
                    _made.add(edit)

        self._snapshot = self._take()
        return made

    def _read(self, written: dict[str, Any], name: str) -> _Edit:
        fields = (written.get(field) for field in ("part", "key", "old", "new"))
        part, key, old, new = (_snapshots.read(field, self._context, self._names) for field in fields)

        edit = _Edit(part, key, old, new, name)
        if edit.is_splice != ("appends" in written):
            raise Missing("a list has become something else, or the reverse")
        return edit

    def _redo(self, edit: _Edit, written: dict[str, Any], time: int) -> _Edit:
        """Makes a stored edit, and returns what it has done."""
        if edit.is_splice:
            if written["appends"]:
                edit = edit._replace(key=self._place_appended(edit, time))
            _splice(edit)
            return edit

        present, new = _snapshots.get(edit.part, edit.key), edit.new
        if written.get("again") or edit.place in self._written:  # others change it, too
            if _are_numbers(present, edit.old, new):
                new = new if present == edit.old else present + (new - edit.old)
            elif self._written.get(edit.place, 0) > time:
                new = present

        _snapshots.put(edit.part, edit.key, new)
        self._written[edit.place] = max(time, self._written.get(edit.place, 0))
        return edit._replace(old=present, new=new)

    def _place_appended(self, edit: _Edit, time: int) -> int:
        """Returns the index for appended items: before those that were appended later."""
        marks = self._appended.setdefault(id(edit.part), [])
        later = [mark for mark in marks if mark[0] > time]
        index = min([len(edit.part), *(mark[1] for mark in later)])

        for mark in later:
            mark[1] += len(edit.new)
        marks.append([time, index])
        return index

    def _undo(self, record: _Record) -> None:
        for edit in reversed(record.edits):
            _made.remove(edit)
            if edit.is_splice:
                _splice(edit._replace(old=edit.new, new=edit.old))
                continue

            present = _snapshots.get(edit.part, edit.key)
            if is_same(present, edit.new):
                _snapshots.put(edit.part, edit.key, edit.old)
            elif _are_numbers(present, edit.old, edit.new):
                _snapshots.put(edit.part, edit.key, present - (edit.new - edit.old))

        self._seen -= {change["id"] for change in record.changes}
        self._snapshot = self._take()


@types.coroutine
def _in_turns(
    call: Awaitable[T], turn: Callable[[], contextlib.AbstractContextManager[None]]
) -> Generator[Any, Any, T]:
    """Awaits a call, whose code runs in a block of `turn` from each of its pauses to the next."""
    steps = call.__await__()
    resume: Callable[[Any], Any] = steps.send
    given: Any = None

    while True:
        with turn():
            try:
                awaited = resume(given)
            except StopIteration as e:
                return e.value

        try:
            resume, given = steps.send, (yield awaited)
        except GeneratorExit:
            steps.close()
            raise
        except BaseException as e:
            resume, given = steps.throw, e


def _stored(edits: list[_Edit]) -> list[_Edit]:
    return [edit._replace(is_stored=True) for edit in edits]


def _compare(before: Part, after: Part) -> Iterator[_Edit]:
    old, new = before.contents, after.contents
    if isinstance(old, dict):
        for key in old | new:
            if not is_same(old.get(key, ABSENT), new.get(key, ABSENT)):
                yield _Edit(after.value, key, old.get(key, ABSENT), new.get(key, ABSENT))
        return

    start = _common_length(old, new)
    end = _common_length(old[start:][::-1], new[start:][::-1])
    if not start == len(old) == len(new):
        yield _Edit(after.value, start, old[start : len(old) - end], new[start : len(new) - end])


def _common_length(a: list[Any], b: list[Any]) -> int:
    differences = (i for i, pair in enumerate(zip(a, b, strict=False)) if not is_same(*pair))
    return next(differences, min(len(a), len(b)))


def _splice(edit: _Edit) -> None:
    """Replaces items of a list. Other tools may have moved them, so the nearest equal ones count."""
    items, count = list(edit.part), len(edit.old)
    indexes = sorted(range(len(items) - count + 1), key=lambda index: abs(index - edit.key))
    found = (index for index in indexes if all(map(is_same, items[index : index + count], edit.old)))

    index = next(found, edit.key)
    items[index : index + count] = edit.new
    kind: Any = list if isinstance(edit.part, list) else collections.deque  # a subclass has reacted once
    kind.clear(edit.part)
    kind.extend(edit.part, items)


def _are_numbers(*values: Any) -> bool:
    kinds = set(map(type, values))
    return kinds <= {int, float} or kinds <= {int, decimal.Decimal}
