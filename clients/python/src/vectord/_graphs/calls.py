"""Names the calls that a node makes: of graphs, of each `@task`, and of tools. `_calls` has the rule.

LangGraph numbers such calls as they come, and finds their checkpoints by these numbers. Here the
number follows from the name, so that new code may add and remove calls.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import collections
import contextlib
import contextvars
import hashlib
import re
import threading
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from langchain_core.messages import BaseMessage
from langgraph.channels import BaseChannel

from .. import _calls
from .._adapters import setting
from .._worker.journal.names import WITHIN, digest
from .thread import Thread

DEFAULT_NAME = "LangGraph"  # of a graph
PREFIX_BYTES_MAX = 32
REMEDY = "make the call within `with vectord.langgraph.call_name(…)`"

_OLDER_TAG = re.compile(r"\b[0-9a-f]{12}-[0-9a-f]{12}-\d+-\d+-[0-9a-f]{8}\b")
"""Earlier releases have put it into the names of a call's steps. No call can reach these now."""

present: contextvars.ContextVar[Calls | None] = contextvars.ContextVar("vectord_calls", default=None)
"""The calls of the node around the caller."""
entered: contextvars.ContextVar[Call | None] = contextvars.ContextVar("vectord_call", default=None)
"""The call for which LangGraph works, until it begins a node or the function of a task."""
_named = contextvars.ContextVar[tuple["Calls | None", str | None]]("vectord_call_name", default=(None, None))


def call_name(name: str) -> contextlib.AbstractContextManager[None]:
    """Names the graph or the `@task` that a node calls in this block. A replay then finds the call
    by that name, also if its input has changed. The name must be unique within the node."""
    if not isinstance(name, str) or not name:  # pyright: ignore[reportUnnecessaryIsInstance]
        raise ValueError(f"the name of a call is {name!r}, expected a text")
    return setting(_named, (present.get(), name))


class Call:
    """One call. Before its first effect, a `@task` needs `admit`, and any other call `begin`."""

    def __init__(self, thread: Thread, identity: _calls.Identity) -> None:
        self._thread = thread
        self._call = _calls.Level.of(thread.task).open(identity)

        self.step = self._call.step
        self.prefix = ""
        """Begins the names of its steps."""
        place = ascii([thread.task.current_step, thread.journal.full_name(self.step)])
        self.number: int | None = int(digest(place.encode())[:12], 16) + 1
        """None if LangGraph must number it by its position."""
        self.found: list[tuple[str, Any]] = []
        """The writes that LangGraph has found for a `@task`, in its checkpoint or its cache."""

    async def admit(self) -> None:
        await self._call.admit(older=self._older())

    async def begin(self) -> None:
        if self._thread.task.can_have_steps:
            label = ascii(self._call.identity.name or self._call.identity.agent)[1:-1][:PREFIX_BYTES_MAX]
            self.prefix = await self._call.begin(label, older=self._older()) + ": "

    def opened(self) -> contextlib.AbstractContextManager[object]:
        """Makes the call of a graph count as a running step until its `end`."""
        journal = self._thread.journal
        if journal.in_plain_step():
            return contextlib.nullcontext()
        return journal.turns().begin(journal.full_name(self.step), None)

    async def end(self) -> None:
        """Lets graphs end in their first order. Their nodes cannot, because a replay skips them."""
        with self._thread.journal.steps_of_adapter():
            await self._thread.task.step(f"{self.prefix}end", lambda: None)

    def _older(self) -> list[str]:
        names = self._thread.journal.stored_within(str(self._thread.task.current_step))
        return [] if self._call.is_stored else [one for one in names if _OLDER_TAG.search(one.rpartition(WITHIN)[2])]


class Calls:
    """The calls of one node, also those in its inner steps."""

    def __init__(self, thread: Thread, in_branch: Callable[[], bool]) -> None:
        self._thread = thread
        self._in_branch = in_branch
        self._lock = threading.Lock()  # guards _counts
        self._counts = collections.Counter[tuple[str, object, str]]()

    def of_graph(self, graph: Any, input: Any, settings: Mapping[str, Any], context: Any) -> Call:
        nodes = {name: node.bound for name, node in graph.nodes.items()}
        data = [_accepted(graph, input), settings]
        if graph.get_name() == DEFAULT_NAME:
            data.append({name: sorted(getattr(node, "tools_by_name", ())) for name, node in nodes.items()})

        has_memory = graph.checkpointer is True  # it finds the memory of earlier runs by its position
        if has_memory:
            data.append(self.count("graph with memory"))

        call = self._open(graph.get_name(), data, list(nodes.values()), context)
        if has_memory:
            call.number = None
        return call

    def of_task(self, function: Any, arguments: Any) -> Call:
        owner = getattr(function, "__self__", None)
        objects = [getattr(function, "__func__", function), owner]  # each access to a method makes a new object
        with_class = getattr(function, "__qualname__", "").rpartition("<locals>.")[2]
        return self._open(getattr(function, "__name__", type(function).__name__), [with_class, arguments], objects)

    def of_tool(self, tool_call: Any) -> Call:
        return self._open(tool_call["name"], tool_call["args"], [])

    def _open(self, agent: str, input: Any, objects: Sequence[object], context: Any = None) -> Call:
        owner, name = _named.get()
        name = name if owner is self else None
        identity = _calls.Identity(agent, input, REMEDY, self._in_branch(), name, context, objects, _simplified)
        return Call(self._thread, identity)

    def count(self, kind: str, name: str = "") -> int:
        """Counts a use of a name in the present try of the caller's step."""
        outer = self._thread.journal.outer_step()
        key = kind, outer and outer.trying, self._thread.journal.full_name(name)
        with self._lock:
            self._counts[key] += 1
            return self._counts[key]

    def forget(self, kind: str) -> None:
        with self._lock:
            self._counts = collections.Counter({key: n for key, n in self._counts.items() if key[0] != kind})

    def restart(self) -> None:
        """Begins another attempt of the node."""
        _calls.Level.of(self._thread.task).restart()
        with self._lock:
            self._counts.clear()


def _accepted(graph: Any, input: Any) -> Any:
    """Returns an input without the keys that the graph ignores."""
    if not isinstance(input, dict) or not hasattr(graph, "builder") or "__root__" in graph.channels:
        return input
    return {key: value for key, value in input.items() if isinstance(graph.channels.get(key), BaseChannel)}


def _simplified(value: Any) -> Any:
    """Returns the data of a message, without its random ID, or those of an array, a tensor or a table."""
    if isinstance(value, BaseMessage):
        tool_calls = [[call["name"], call["args"]] for call in getattr(value, "tool_calls", ())]
        hidden = [value.additional_kwargs, getattr(value, "artifact", None)]
        return [value.type, value.name, value.content, tool_calls, hidden]
    if not hasattr(type(value), "__array__"):
        return value

    try:
        array = value.__array__()
    except (TypeError, RuntimeError):  # a tensor on another device, or with gradients
        return value.tolist() if hasattr(value, "tolist") else value

    content = array.tolist() if array.dtype.hasobject else hashlib.sha256(array.tobytes()).hexdigest()
    return [str(array.dtype), array.shape, list(getattr(value, "columns", ())), content]
