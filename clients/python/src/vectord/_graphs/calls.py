"""Finds the calls that a node has made before: of graphs, of each `@task`, and of tools.

LangGraph numbers such calls in the order in which they come. But the branches of a replay reach
them in another order, because stored steps return at once. So each call gets a tag with digests of
its identity. The tag is in the names of its steps, and gives LangGraph its number.

A new tag is either a further call, or a stored call that has changed, and which must not pay again.
A replay reaches all stored calls without a further one. So a new call waits until it has reached
those that may be its earlier form. Meanwhile it may continue one of them, but only if it cannot be
another call. Otherwise it parks the task.
"""

from __future__ import annotations

import asyncio
import collections
import contextvars
import dataclasses
import re
import secrets
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from .._worker.journal import Journal
from .._worker.journal.names import WITHIN, digest
from .._worker.journal.state import latest_step
from .identities import Identity

PATIENCE_SECONDS = 10.0
"""How long a new call waits for other branches to reach the next stored call."""
CHANGED_PATIENCE_SECONDS = 2.0
"""After this, it may continue a stored call with the same essence."""
PAUSE_SECONDS = 0.005

_TAG = re.compile(r"\b([0-9a-f]{12})-([0-9a-f]{6})([0-9a-f]{6})-(\d+)-(\d+)-([0-9a-f]{4})([0-9a-f]{4})\b")

present: contextvars.ContextVar[Calls | None] = contextvars.ContextVar("vectord_calls", default=None)
"""The calls of the node around the caller."""
entered: contextvars.ContextVar[Call | None] = contextvars.ContextVar("vectord_call", default=None)
"""The call for which LangGraph works, until it begins a node or the function of a task."""


class Tag(NamedTuple):
    """The digests of an `Identity`, and the circumstances in which the call was made first."""

    essence: str
    code: str
    state: str
    repetition: int
    """Counts the calls with the same three digests."""
    position: int
    """Counts the calls with the same essence. It is 0 if the order of the call may vary."""
    after: str
    """A digest of the step that the caller's branch has reached before."""
    version: str
    """A digest of the worker's version."""

    @classmethod
    def all_in(cls, name: str) -> list[Tag]:
        return [
            cls(essence, code, state, int(repetition), int(position), after, version)
            for essence, code, state, repetition, position, after, version in _TAG.findall(name)
        ]

    @property
    def key(self) -> tuple[str, str, str, int]:
        """Equal for a call and its replays."""
        return self.essence, self.code, self.state, self.repetition

    def may_replace(self, stored: Tag) -> bool:
        """Reports whether this call may be a changed form of a stored one."""
        is_of_other_branch = self.position == stored.position == 0 and self.after != stored.after
        return self.version != stored.version or not is_of_other_branch

    def __str__(self) -> str:
        return f"{self.essence}-{self.code}{self.state}-{self.repetition}-{self.position}-{self.after}{self.version}"


@dataclasses.dataclass
class _Kin:
    """The calls of one try that have the same essence."""

    count: int = 0
    unmatched: int = 0
    """How many have found no stored call."""
    is_in_row: bool = True
    """The node itself has made them, one after the other."""
    firsts: dict[tuple[str, str], tuple[object, Identity]] = dataclasses.field(default_factory=lambda: {})
    """The branch and the identity of the first call with each code and state."""


class Scope:
    """The calls of one try of a step. Any thread may use it."""

    def __init__(self, begun: set[Tag]) -> None:
        self.begun = begun
        """The tags of the calls that have steps. All tries share them."""
        self.lock = threading.RLock()  # guards the fields below
        self.unreached = {tag.key: tag for tag in begun}
        """The stored calls that the try has not made yet."""
        self.taken_over: set[tuple[str, str, str, int]] = set()
        """The keys of stored calls that a changed call has continued."""
        self.kin: dict[str, _Kin] = collections.defaultdict(_Kin)
        self.names = collections.Counter[str]()
        """How often `next_name` has got each name."""
        self._uses = collections.Counter[object]()

    def count(self, key: object) -> int:
        with self.lock:
            self._uses[key] += 1
            return self._uses[key]

    def similar(self, tag: Tag) -> list[Tag]:
        """Returns the unreached calls with the same essence."""
        with self.lock:
            return [other for other in self.unreached.values() if other.essence == tag.essence]

    def has_suspects(self, tag: Tag) -> bool:
        """Reports whether a new call may be a changed form of an unreached one."""
        with self.lock:
            return any(map(tag.may_replace, self.unreached.values()))

    def take_over(self, tag: Tag) -> Tag | None:
        """Returns the stored call that a changed one continues, or None if that is in doubt."""
        with self.lock:
            stored = self._origin(tag)
            if stored is None:
                return None

            del self.unreached[stored.key]
            self.taken_over.add(stored.key)
            self.kin[tag.essence].unmatched -= 1
            return stored

    def _origin(self, tag: Tag) -> Tag | None:
        kin, similar = self.kin[tag.essence], self.similar(tag)

        # With new code, other objects or settings may mean an inserted call.
        deployed = [other for other in similar if other.version != tag.version and other.state == tag.state]

        were_in_row = all(other.position for other in list(self.begun) if other.essence == tag.essence)
        if were_in_row and kin.is_in_row:
            fitting = [other for other in similar if other.version == tag.version] + deployed
            return next((other for other in fitting if other.position == tag.position), None)

        # With the same code, another branch may ask the same for somebody else.
        return deployed[0] if len(deployed) == len(similar) == kin.unmatched == 1 else None


class Call:
    """One call of a graph, a `@task` or a tool."""

    def __init__(self, journal: Journal, scope: Scope, name: str, tag: Tag, *, is_stored: bool) -> None:
        self.name = name
        self.tag = tag
        self.is_positional = False
        """LangGraph must number it by its position."""

        self._journal = journal
        self._scope = scope
        self._is_stored = is_stored

    @property
    def is_settled(self) -> bool:
        return self._is_stored or not self._scope.has_suspects(self.tag)

    @property
    def number(self) -> int:
        """For LangGraph, which derives namespaces and IDs from it."""
        if not self.is_settled and self._scope.similar(self.tag):  # the tag may change, so it must find nothing
            return secrets.randbits(48) + 1
        return int(digest(str(self.tag).encode())[:12], 16) + 1

    async def settle(self) -> None:
        """Returns when the call may begin, and its tag is final."""
        scope = self._scope
        left, since = len(scope.unreached), time.monotonic()

        while not self.is_settled:
            if len(scope.unreached) < left:
                left, since = len(scope.unreached), time.monotonic()
            waited = time.monotonic() - since

            may_take_over = bool(scope.taken_over) or waited > CHANGED_PATIENCE_SECONDS
            if may_take_over and (stored := scope.take_over(self.tag)) is not None:
                self.tag, self._is_stored = stored, True
                return

            if waited > PATIENCE_SECONDS:
                self._journal.park(
                    f"the step {self._journal.current_step()!r} calls {self.name!r} anew, and no longer makes an "
                    "earlier call: give each graph its own name, keep its input the same, and compute what changes "
                    "in a step. If the context of a parallel call changes, make that call in a step of its own, "
                    "with StepPolicy(has_steps=True)"
                )
            await asyncio.sleep(PAUSE_SECONDS)

    def note_step(self) -> None:
        """Notes that the call has a step, so that later tries must make it again."""
        self._scope.begun.add(self.tag)


class Calls:
    """The calls of one node, also those in its inner steps."""

    def __init__(self, journal: Journal, in_branch: Callable[[], bool]) -> None:
        self._journal = journal
        self._in_branch = in_branch
        self._lock = threading.Lock()  # guards the fields below
        self._scopes: dict[object, Scope] = {}  # by the tries of outer steps, and the names of other steps
        self._begun: dict[str, set[Tag]] = {}  # by the names of steps

    def restart(self) -> None:
        """Begins another attempt of the node."""
        with self._lock:
            self._scopes.clear()

    def open(self, identity: Identity) -> Call:
        scope = self.scope()
        with scope.lock:
            tag = self._new_tag(scope, identity)
            self._refuse_twin(scope.kin[tag.essence], tag, identity)
            if tag.key in scope.taken_over:
                problem = f"two calls of {identity.name!r} with the same input fit one stored call"
                self._journal.park(f"{problem}: give each its own name")

            stored = scope.unreached.pop(tag.key, None)
            if stored is None:
                scope.kin[tag.essence].unmatched += 1
        return Call(self._journal, scope, identity.name, stored or tag, is_stored=stored is not None)

    def _new_tag(self, scope: Scope, identity: Identity) -> Tag:
        place = [self._journal.current_step(), self._journal.full_name("call")]  # the second has a tool's prefix
        essence = _digest([place, identity.essence])[:12]
        code, state = _digest(identity.code)[:6], _digest(identity.state)[:6]

        kin = scope.kin[essence]
        kin.count += 1
        if self._in_branch() or self._journal.has_had_parallel_steps():
            kin.is_in_row = False
        position = kin.count if kin.is_in_row else 0

        repetition = scope.count((essence, code, state))
        after, version = _digest(latest_step.get())[:4], _digest(self._journal.version)[:4]
        return Tag(essence, code, state, repetition, position, after, version)

    def _refuse_twin(self, kin: _Kin, tag: Tag, identity: Identity) -> None:
        """Calls with equal digests go by their order, so in branches they must be interchangeable."""
        branch, first = kin.firsts.setdefault((tag.code, tag.state), (_branch(), identity))
        if branch is _branch() or identity.has_objects_of(first):
            return

        problem = f"parallel calls of {identity.name!r} have the same input but other functions or objects"
        remedy = "give each its own name, or let them share one graph"
        self._journal.reject("not_durable", f"{problem}, so a replay could swap their answers: {remedy}")

    def next_name(self, name: str) -> str:
        """Returns a name for a step that the present try has not used."""
        scope, full_name = self.scope(), self._journal.full_name(name)
        with scope.lock:
            scope.names[full_name] += 1
            return f"{name} {scope.names[full_name]}"

    def free_names(self) -> None:
        """Lets the retry of a tool get the names of its earlier steps."""
        self.scope().names.clear()

    def scope(self) -> Scope:
        """Returns the scope of the caller's step."""
        step = self._journal.outer_step()

        with self._lock:
            if step is None:  # the caller's step cannot have steps, so no call is stored
                return self._scopes.setdefault(self._journal.current_step(), Scope(set()))

            if step.name not in self._begun:
                names = (name.rpartition(WITHIN)[2] for name in self._journal.stored_within(step.name))
                self._begun[step.name] = {tag for name in names for tag in Tag.all_in(name)}
            if step.trying not in self._scopes:
                self._scopes[step.trying] = Scope(self._begun[step.name])
            return self._scopes[step.trying]


def _branch() -> object:
    """Returns the caller's asyncio task, or else its thread."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return threading.current_thread()


def _digest(value: object) -> str:
    return digest(ascii(value).encode())
