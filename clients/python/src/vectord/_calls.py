"""Names the calls of all adapters: runs of agents, graphs, and a graph's `@task`s.

1. A name that the program gives is the identity of a call.
2. Otherwise it is the agent's name, a digest of its input, and a count of equal calls.
3. Equal calls in parallel branches must use the very same objects. No digest describes a client, so
   a call in a branch with one in its input needs a name.
4. An unknown call may be a stored one that has changed. It begins only after the replay has reached
   the stored calls, and otherwise parks the task. It never takes one over.

Each call has one step that is named after its identity. A count is enough for equal calls, because
the journal hands out outcomes in their first order.
"""

# This module looks into values of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false
# pyright: reportPrivateUsage=false

from __future__ import annotations

import asyncio
import collections
import dataclasses
import datetime
import enum
import itertools
import numbers
import pathlib
import re
import threading
import uuid
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, NoReturn

import msgspec

from . import _snapshots
from ._adapters import Task, awaited, fitted
from ._worker.cache import Stored
from ._worker.journal.names import digest
from ._worker.pauses import follow_async

LABEL_BYTES_MAX = 40  # so that the name of an inner step keeps its digest
DEPTH_MAX = 32  # of the containers around a value

_LEVELS = "_vectord_calls"  # the attribute through which levels live as long as their task
_STEP = re.compile(r"\(call\) (?P<agent>.*) (?P<input>[0-9a-f]{12})( #\d+)?$|\(named call\) ")
_PRINTABLE = (
    *(str, bytes, bytearray, numbers.Number, enum.Enum, uuid.UUID, pathlib.PurePath, range, re.Pattern),
    *(datetime.date, datetime.timedelta, datetime.tzinfo),
)


@dataclasses.dataclass(frozen=True)
class Identity:
    """What an adapter knows of a call before it begins."""

    agent: str
    """The name of the agent, the graph or the function."""
    input: object
    """It must be equal in each replay, so leave out random ids and the times of messages."""
    remedy: str
    """Tells how to name such a call, as in "give the run a run_id"."""
    in_branch: bool
    name: str | None = None
    context: object = None
    """More input, which tools change in place."""
    objects: Sequence[object] = ()
    """The code and the settings, which a deployment may change. Only equal calls compare them."""
    simplify: Callable[[Any], Any] = lambda value: value
    """Replaces each value of the framework, at any depth, by the data that count."""


class _Record(msgspec.Struct):
    """The result of a call's step."""

    input: str
    prefix: str


class _Known(NamedTuple):
    """A call that an earlier execution has stored."""

    agent: str | None
    """None for a call with a name."""
    input: str
    prefix: str


class _Described(NamedTuple):
    digest: str
    opaque: list[object]
    """The values of which the digest has only the classes."""


class Level:
    """The calls of a task's function, or of one try of a step that has steps. Any thread may use it."""

    @classmethod
    def of(cls, task: Task) -> Level:
        """Returns the level of the caller."""
        outer = task._journal.outer_step()
        levels: dict[str | None, Level] = vars(task).setdefault(_LEVELS, {})
        name, step_try = task.current_step, outer and outer.trying

        with task._journal._lock:
            level = levels.get(name)
            if level is None or level._try is not step_try:
                level = levels[name] = cls(task, step_try, level)
            return level

    def __init__(self, task: Task, step_try: object, earlier: Level | None) -> None:
        self.task = task
        self._try = step_try
        self._lock = threading.RLock()  # guards the fields below
        self._uses = collections.Counter[str]()
        self._firsts: dict[str, tuple[Identity, _Described]] = {}  # of equal calls, by their first step
        self._contexts: dict[int, tuple[object, _Described]] = {}  # as a branch has first passed them

        found = ((step.name, _known(step)) for step in task._journal.unreached() if task.can_have_steps)
        self._stored: dict[str, _Known] = earlier._stored if earlier else {name: one for name, one in found if one}
        self.prefixes: set[str] = earlier.prefixes if earlier else {one.prefix for one in self._stored.values()}
        """Those that calls have got, in any try."""
        self._admitted: dict[str, _Known] = earlier._admitted if earlier else {}  # in any try of this execution
        self._opened: set[str] = set()  # in this try

    def next_name(self, name: str) -> str:
        """Returns a name, with a number if this try has used it before."""
        return numbered(name, self._uses[self.task._journal.full_name(name)] + 1)

    def use_name(self, name: str) -> str:
        """Returns `next_name`, and uses it up."""
        with self._lock:
            unique = self.next_name(name)
            self._uses[self.task._journal.full_name(name)] += 1
            return unique

    def without_call(self, ending: str) -> list[str]:
        """Returns the unreached steps whose names have an ending, but not the prefix of a known call."""
        journal = self.task._journal
        known = {journal.full_name(fitted(prefix + ending)) for prefix in self.prefixes}
        return [step.name for step in journal.unreached() if step.name.endswith(ending) and step.name not in known]

    def restart(self) -> None:
        """Counts anew, for a framework that retries a function within one try."""
        with self._lock:
            self._uses.clear()
            self._opened.clear()
            self._firsts.clear()
            self._contexts.clear()

    def open(self, identity: Identity) -> Call:
        """Names a call. It neither waits nor raises, so call it at once, in the branch of the call."""
        with self._lock:
            described = self._describe(identity)
            if identity.name is None:
                step = f"(call) {_label(identity.agent)} {described.digest}"
            else:
                step = f"(named call) {_label(identity.name)}"

            first = self._firsts.setdefault(self.task._journal.full_name(step), (identity, described))
            doubt = _doubt(identity, described, *first) if self.task.can_have_steps else ""
            step = self.use_name(step)
            self._opened.add(self.task._journal.full_name(step))
            return Call(self, identity, described.digest, step, doubt)

    def _describe(self, identity: Identity) -> _Described:
        context = _describe(identity.context, identity.simplify)
        if identity.in_branch:  # the tools of other branches may change it at any time
            _, context = self._contexts.setdefault(id(identity.context), (identity.context, context))

        given = _describe(identity.input, identity.simplify)
        both = digest(f"{self.task.id} {given.digest} {context.digest}".encode())
        return _Described(both[:12], given.opaque + context.opaque)


@dataclasses.dataclass
class Call:
    """One call. Before its first effect, it needs `begin`, `admit` or `adopt`."""

    level: Level
    identity: Identity
    input: str
    step: str
    """Unique in its level, and equal in each replay."""
    doubt: str
    """Why a replay could take it for another call, or ""."""

    @property
    def is_stored(self) -> bool:
        return self.level.task._journal.full_name(self.step) in self.level._stored

    async def begin(self, prefix: str, *, older: Sequence[str] = ()) -> str:
        """Admits the call and stores its step. Returns the text that begins the names of its other
        steps: `prefix`, with a number if another call has that."""
        await self.admit(older=older)
        level, task = self.level, self.level.task

        def record() -> dict[str, str]:
            with level._lock:
                names = (numbered(prefix, number) for number in itertools.count(1))
                free = next(name for name in names if name not in level.prefixes)
                level.prefixes.add(free)
            return {"input": self.input, "prefix": free}

        with task._journal.steps_of_adapter():
            stored = await awaited(task.step, self.step, record)
        return stored["prefix"]

    async def admit(self, *, older: Sequence[str] = ()) -> None:
        """Returns when the call may begin. The caller must then reach a step named `self.step`.

        `older` has the full names of stored steps that stand for calls without such a step.
        """
        task = self.level.task
        if self.doubt:
            self._refuse(has_paid=self.is_stored or bool(older))
        if self.is_stored or not task.can_have_steps:
            return

        suspects = {name for name, stored in self.level._stored.items() if self._may_be(stored)} | set(older)
        unreached = [step.name for step in task._journal.unreached() if step.name in suspects] if suspects else []
        if unreached:
            message = self._unknown(unreached[0])
            await follow_async(task._journal.until_reached(unreached, message, asyncio.get_running_loop()))
        await self._await_earlier_tries()

    async def _await_earlier_tries(self) -> None:
        """A retry in the same execution must repeat the calls of earlier tries, as a replay must."""
        level, journal = self.level, self.level.task._journal
        step = journal.full_name(self.step)
        if step in level._admitted:
            return

        with level._lock:
            left = {name for name in level._admitted.keys() - level._opened if self._may_be(level._admitted[name])}
        if left:
            loop = asyncio.get_running_loop()
            await follow_async(journal._until(journal.turns(), lambda: left <= level._opened, loop))
        if left := left - level._opened:
            journal.park(self._unknown(min(left)))

        with level._lock:
            level._admitted[step] = _Known(None if self.identity.name else _label(self.identity.agent), self.input, "")

    def adopt(self, prefix: str) -> str:
        """Continues a call whose steps were stored before calls had a step of their own."""
        if self.doubt:
            self._refuse(has_paid=True)
        self.level.prefixes.add(prefix)
        return prefix

    def _may_be(self, stored: _Known) -> bool:
        """A new name means a new call, unless a stored call may have got that name since."""
        return self.identity.name is None or stored.input == self.input or stored.agent == _label(self.identity.agent)

    def _refuse(self, *, has_paid: bool) -> NoReturn:
        journal = self.level.task._journal
        message = f"{self.doubt}, so a replay could swap their answers: {self.identity.remedy}"
        if has_paid:  # the code that has stored the call can still finish it
            journal.park(message)
        journal.reject("not_durable", message)

    def _unknown(self, stored: str) -> str:
        return (
            f"{self.identity.agent!r} gets a new call, and the replay does not reach a stored one. Keep its name and "
            f"its input the same, and compute what changes in a step. For a call that is really new, or whose input "
            f"always changes, {self.identity.remedy}. To pay again, rerun the task from the step {stored!r}"
        )


def numbered(name: str, number: int) -> str:
    return name if number == 1 else f"{name} #{number}"


def _doubt(call: Identity, described: _Described, first: Identity, of_first: _Described) -> str:
    """Returns why a replay could take a call for another one. `first` is the first equal call."""
    if call.name is None and call.in_branch and described.opaque:
        # Its twin may be late, and a crash may come before it. So there is no waiting for the second.
        kind = type(described.opaque[0]).__name__
        return f"a parallel call of {call.agent!r} has a {kind} in its input, which cannot be told from another call's"

    objects, others = [*call.objects, *described.opaque], [*first.objects, *of_first.opaque]
    has_same_objects = len(objects) == len(others) and all(map(_is_same, objects, others))
    if described.digest != of_first.digest:
        return f"two calls with different inputs have the name {call.name!r}"
    if (call.in_branch or first.in_branch) and not has_same_objects:
        return f"parallel calls of {call.agent!r} have the same input, but other objects or settings"
    return ""


def _is_same(a: object, b: object) -> bool:
    """Plain settings may be equal instead, because each call may build its own."""
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(_is_same(item, b[key]) for key, item in a.items())
    if isinstance(a, list | tuple) and isinstance(b, list | tuple):
        return len(a) == len(b) and all(map(_is_same, a, b))
    return _snapshots.is_same(a, b)


def _known(step: Stored) -> _Known | None:
    """Returns the call for which a step stands, if any."""
    match = _STEP.search(step.name)
    if match is None:
        return None

    try:
        record = msgspec.json.decode(step.result, type=_Record)
    except msgspec.ValidationError:  # it has not ended, or it has the result of the call itself
        record = _Record("", "")
    return _Known(match["agent"], match["input"] or record.input, record.prefix)


def _label(name: str) -> str:
    if name.isprintable() and len(name.encode()) <= LABEL_BYTES_MAX:
        return name
    return f"{ascii(name)[1 : LABEL_BYTES_MAX - 16]} {digest(ascii(name).encode())}"


def _describe(whole: object, simplify: Callable[[Any], Any]) -> _Described:
    """Looks into a value as the tracker of contexts does. The digest is equal in each process."""
    opaque: list[object] = []
    package = type(whole).__module__.partition(".")[0]
    parts: dict[int, tuple[object, str]] = {}  # with their digests

    def text(given: Any, depth: int) -> str:
        value = simplify(given)
        if isinstance(value, datetime.datetime | datetime.time):  # a stored one has another object as its zone
            return value.isoformat()
        if value is None or isinstance(value, (*_PRINTABLE, type)):
            return ascii(value)
        if depth == DEPTH_MAX or not _snapshots.is_part(type(value), package):
            opaque.append(value)
            return type(value).__name__

        if id(value) not in parts:
            parts[id(value)] = value, "..."  # for the values within it that lead back to it
            contents = _snapshots.contents_of(value)
            if isinstance(contents, list):
                items = [text(item, depth + 1) for item in contents]
            else:
                entries = sorted(((text(key, depth + 1), item) for key, item in contents.items()), key=lambda e: e[0])
                items = [(key, text(item, depth + 1)) for key, item in entries]
            parts[id(value)] = value, digest(ascii(items).encode())
        return parts[id(value)][1]

    return _Described(digest(text(whole, 0).encode()), opaque)
