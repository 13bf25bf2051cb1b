"""Finds the calls that a node has made before: of graphs, of each `@task`, and of tools.

LangGraph numbers such calls in the order in which they come. But the branches of a replay reach
them in another order, because stored steps return at once. So each call gets a tag with digests of
its identity. The tag is in the names of its steps, and gives LangGraph its number.

A new tag is either a further call, or a stored call whose input has changed, and which must not pay
again. A replay reaches all stored calls without a further one. So a new call waits until it has,
and parks the task if it does not.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import contextvars
import dataclasses
import re
import secrets
import threading
import time
from collections.abc import Generator

from .._worker.journal import WITHIN, Journal, digest
from .identities import Identity

PATIENCE_SECONDS = 10.0
"""How long a new call waits for other branches to reach the next stored call."""
DETAILS_PATIENCE_SECONDS = 2.0
"""After this, it continues a stored call that differs only in its details."""
PAUSE_SECONDS = 0.005

_TAG = re.compile(r"\b[0-9a-f]{12}-[0-9a-f]{4}-\d+\b")  # the essence, the details, and a count of equal calls

present: contextvars.ContextVar[Calls | None] = contextvars.ContextVar("vectord_calls", default=None)
"""The calls of the node around the caller."""
entered: contextvars.ContextVar[Call | None] = contextvars.ContextVar("vectord_call", default=None)
"""The call for which LangGraph works, until it begins a node or the function of a task."""


@dataclasses.dataclass
class Scope:
    """The calls of one try of a step. Any thread may use it with the lock."""

    unreached: set[str]
    """The tags of stored calls that the try has not made yet."""
    begun: set[str]
    """The tags of the calls that have steps. All tries share them."""
    uses: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter[str])
    names: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter[str])
    """How often `next_name` has got each name."""
    taken_over: set[str] = dataclasses.field(default_factory=set[str])
    """The tags of stored calls that a call with other details has continued."""
    lock: threading.Lock = dataclasses.field(default_factory=threading.Lock)

    def count(self, key: str) -> int:
        with self.lock:
            self.uses[key] += 1
            return self.uses[key]

    def reach(self, tag: str) -> bool:
        """Reports whether a call with this tag is stored."""
        with self.lock:
            is_stored = tag in self.unreached
            self.unreached.discard(tag)
            return is_stored

    def similar(self, tag: str) -> list[str]:
        """Returns the unreached calls with the same essence."""
        essence = tag.partition("-")[0]
        with self.lock:
            return sorted(other for other in self.unreached if other.startswith(essence))


class Call:
    """One call of a graph, a `@task` or a tool."""

    def __init__(self, journal: Journal, scope: Scope, name: str, tag: str) -> None:
        self.name = name
        self.tag = tag
        self.is_positional = False
        """LangGraph must number it by its position."""

        self._journal = journal
        self._scope = scope
        self._is_stored = scope.reach(tag)
        if tag in scope.taken_over:
            journal.park(f"two calls of {name!r} with the same input fit one stored call: give each its own name")

    @property
    def is_settled(self) -> bool:
        return self._is_stored or not self._scope.unreached

    @property
    def number(self) -> int:
        """For LangGraph, which derives namespaces and IDs from it."""
        if not self.is_settled and self._scope.similar(self.tag):  # the tag may change, so it must find nothing
            return secrets.randbits(48) + 1
        return int(digest(self.tag.encode())[:12], 16) + 1

    async def settle(self) -> None:
        """Returns when the call may begin, and its tag is final."""
        scope = self._scope
        left, since = len(scope.unreached), time.monotonic()

        while not self.is_settled:
            if len(scope.unreached) < left:
                left, since = len(scope.unreached), time.monotonic()
            waited = time.monotonic() - since

            if (scope.taken_over or waited > DETAILS_PATIENCE_SECONDS) and self._take_over():
                return
            if waited > PATIENCE_SECONDS:
                self._journal.park(
                    f"the step {self._journal.current_step()!r} calls {self.name!r} anew, and no longer makes an "
                    "earlier call: keep graphs and their inputs the same, and compute what changes in a step"
                )
            await asyncio.sleep(PAUSE_SECONDS)

    def note_step(self) -> None:
        """Notes that the call has a step, so that later tries must make it again."""
        self._scope.begun.add(self.tag)

    def _take_over(self) -> bool:
        for tag in self._scope.similar(self.tag):
            if self._scope.reach(tag):
                self._scope.taken_over.add(tag)
                self.tag, self._is_stored = tag, True
                return True
        return False


class Calls:
    """The calls of one node, also those in its inner steps."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._lock = threading.Lock()  # guards the fields below
        self._scopes: dict[object, Scope] = {}  # by the tries of outer steps, and the names of other steps
        self._begun: dict[str, set[str]] = {}  # by the names of steps

    def restart(self) -> None:
        """Begins another attempt of the node."""
        with self._lock:
            self._scopes.clear()

    def open(self, identity: Identity) -> Call:
        scope = self.scope()
        place = [self._journal.current_step(), self._journal.full_name("call")]  # the second has a tool's prefix
        essence = digest(ascii([place, identity.essence]).encode())[:12]
        details = digest(ascii(identity.details).encode())[:4]

        stem = f"{essence}-{details}"
        return Call(self._journal, scope, identity.name, f"{stem}-{scope.count(stem)}")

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
                return self._scopes.setdefault(self._journal.current_step(), Scope(set(), set()))

            if step.name not in self._begun:
                names = (name.rpartition(WITHIN)[2] for name in self._journal.stored_within(step.name))
                self._begun[step.name] = {tag for name in names for tag in _TAG.findall(name)}
            if step.trying not in self._scopes:
                self._scopes[step.trying] = Scope(set(self._begun[step.name]), self._begun[step.name])
            return self._scopes[step.trying]


@contextlib.contextmanager
def entering(call: Call | None) -> Generator[None]:
    token = entered.set(call)
    try:
        yield
    finally:
        entered.reset(token)
