"""Describes a call of a graph, a `@task` or a tool, so that a replay recognizes it.

A description must be the same in each process. So it has no addresses, and no IDs of messages,
which are random.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import enum
import hashlib
import numbers
import pathlib
import uuid
from collections import deque
from collections.abc import Iterator, Mapping, Set
from typing import Any, NamedTuple

import pydantic
from langchain_core.messages import BaseMessage
from langchain_core.runnables import Runnable
from langgraph.channels import BaseChannel, UntrackedValue

from .. import _snapshots

DEPTH_MAX = 32  # of the containers around a value
DEFAULT_NAME = "LangGraph"  # of a graph

_PRINTABLE = (numbers.Number, enum.Enum, uuid.UUID, pathlib.PurePath, datetime.date, datetime.time, datetime.timedelta)


class Identity(NamedTuple):
    name: str
    essence: Any
    """Calls that differ in it never share a result."""
    code: Any
    """A deployment may change it, such as the prompt of an agent that has a name."""
    state: Any
    """It may differ from process to process, such as the attributes of a client."""
    objects: list[object]
    """The functions and clients, of which the other fields may describe only a part."""

    def has_objects_of(self, other: Identity) -> bool:
        return list(map(id, self.objects)) == list(map(id, other.objects))


def of_graph(graph: Any, input: Any, settings: Any) -> Identity:
    """Describes the call of a graph. A graph without a name is known by its nodes and tools."""
    nodes = {name: node.bound for name, node in graph.nodes.items()}
    shape = sorted((name, sorted(getattr(node, "tools_by_name", ()))) for name, node in nodes.items())
    functions = sorted((name, _function(_function_of(node))) for name, node in nodes.items())

    found = _Objects()
    stored, untracked = _split(graph, input)
    data = _data(stored, found)
    state = [_data([settings, untracked], found), found.states]
    objects = [*nodes.values(), *found.opaque]

    name = graph.get_name()
    if name == DEFAULT_NAME:  # with another prompt, it may be another agent
        return Identity(name, [name, data, shape], None, [state, functions], objects)
    return Identity(name, [name, data], [shape, functions], state, objects)


def of_task(function: Any, arguments: Any) -> Identity:
    """Describes the call of a `@task`. The variables that it encloses are arguments too."""
    name, found = getattr(function, "__name__", type(function).__name__), _Objects()
    with_class = getattr(function, "__qualname__", name).rpartition("<locals>.")[2]

    enclosed = list(_enclosed(function))
    data = _data([arguments, [value for value in enclosed if isinstance(value, (str, *_PRINTABLE))]], found)
    state = [found.states, _data(enclosed, _Objects())]  # of objects, that has only the types

    # Each access to a method makes a new object.
    objects = [getattr(function, "__func__", function), getattr(function, "__self__", None), *found.opaque]
    return Identity(name, [with_class, data], _function(function), state, objects)


def of_tool(tool_call: Any) -> Identity:
    name, found = tool_call["name"], _Objects()
    data = _data(tool_call["args"], found)
    return Identity(name, [name, data], None, found.states, found.opaque)


class _Objects:
    """Collects the values of a call that are no data, and the parts of messages that may vary."""

    def __init__(self) -> None:
        self.states: list[Any] = []
        self.opaque: list[object] = []
        """Those of libraries. Only their texts and numbers are described."""
        self._seen: dict[int, object] = {}

    def add(self, value: Any, outer: tuple[int, ...]) -> None:
        if id(value) in self._seen:
            self.states.append(list(self._seen).index(id(value)))
            return
        self._seen[id(value)] = value

        if isinstance(value, Runnable) or not _snapshots.is_part(type(value)):
            self.opaque.append(value)
            self.states.append(_attributes(value))
        else:
            self.states.append(_data(_snapshots.contents_of(value), self, outer))


def _split(graph: Any, input: Any) -> tuple[Any, Any]:
    """Returns the part of an input that checkpoints keep, and its untracked values. It leaves out the
    keys that the graph ignores."""
    if not isinstance(input, dict) or not hasattr(graph, "builder") or "__root__" in graph.channels:
        return input, None

    known = {key: value for key, value in input.items() if isinstance(graph.channels.get(key), BaseChannel)}
    untracked = {key: known.pop(key) for key in list(known) if isinstance(graph.channels[key], UntrackedValue)}
    return known, untracked


def _data(value: Any, objects: _Objects, outer: tuple[int, ...] = ()) -> Any:
    """Returns a value as texts and lists. An object that is no data adds itself to `objects`."""
    if isinstance(value, datetime.datetime | datetime.time):  # a stored one has another object as its zone
        return ["time", value.isoformat()]
    if value is None or isinstance(value, (str, bytes, *_PRINTABLE)):
        return ascii(value)
    if id(value) in outer or len(outer) == DEPTH_MAX:
        return "..."

    def part(one: Any) -> Any:
        return _data(one, objects, (*outer, id(value)))

    if isinstance(value, BaseMessage):
        objects.states.append(part([value.additional_kwargs, getattr(value, "artifact", None)]))
        calls = [[call["name"], call["args"]] for call in getattr(value, "tool_calls", ())]
        return part([value.type, value.name, value.content, calls])
    if isinstance(value, Mapping) and value.keys() >= {"id", "role", "content"}:  # a message, or a row
        objects.states.append(part(value["id"]))
        return part({key: one for key, one in value.items() if key != "id"})
    if isinstance(value, list | tuple | deque):
        return [part(one) for one in value]
    if isinstance(value, Set):
        return sorted(map(part, value), key=ascii)
    if (fields := _fields(value)) is not None:
        return [[part(key), part(fields[key])] for key in sorted(fields, key=ascii)]
    if (array := _array(value)) is not None:
        return part(array)

    objects.add(value, (*outer, id(value)))
    return type(value).__name__


def _fields(value: Any) -> Mapping[Any, Any] | None:
    """Returns None for a value that is no record."""
    if isinstance(value, Mapping):
        return value
    if isinstance(value, Runnable | type):
        return None
    if isinstance(value, pydantic.BaseModel):
        return dict(value)
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return None


def _array(value: Any) -> list[Any] | None:
    """Returns the content of an array, a tensor or a table, whose text shows only some numbers."""
    if not hasattr(type(value), "__array__"):
        return None
    try:
        array = value.__array__()
    except (TypeError, RuntimeError):  # a tensor on another device, or with gradients
        return [value.tolist()] if hasattr(value, "tolist") else None

    content = array.tolist() if array.dtype.hasobject else hashlib.sha256(array.tobytes()).hexdigest()
    return [str(array.dtype), array.shape, list(getattr(value, "columns", ())), content]


def _attributes(value: Any) -> list[str]:
    """Returns the texts and numbers of an object, such as the name of a model."""
    if hasattr(value, "__qualname__"):
        return _function(value)

    attributes = {name: getattr(value, name, None) for name in getattr(value, "__slots__", ())}
    attributes |= getattr(value, "__dict__", {})

    def counts(name: str, one: Any) -> bool:  # private numbers are usually counters
        return isinstance(one, str) or (isinstance(one, _PRINTABLE) and not name.startswith("_"))

    return sorted(f"{name}={one!a}" for name, one in attributes.items() if counts(name, one))


def _function_of(node: Any) -> Any:
    return getattr(node, "afunc", None) or getattr(node, "func", None)


def _function(function: Any) -> list[str]:
    """Returns the name of a function, and the prompts and models that a factory has given it."""
    parts = [getattr(function, "__qualname__", "")]
    for value in _enclosed(function):
        if isinstance(value, str | BaseMessage):
            parts.append(ascii(_data(value, _Objects())))
        elif isinstance(value, Runnable):
            parts += _attributes(value)
    return parts


def _enclosed(function: Any) -> Iterator[Any]:
    while hasattr(function, "__wrapped__"):
        function = function.__wrapped__

    for cell in getattr(function, "__closure__", None) or ():
        with contextlib.suppress(ValueError):  # the variable has no value yet
            yield cell.cell_contents
