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

DEPTH_MAX = 32  # of the containers around a value
DEFAULT_NAME = "LangGraph"  # of a graph

_PRINTABLE = (numbers.Number, enum.Enum, uuid.UUID, pathlib.PurePath, datetime.date, datetime.time, datetime.timedelta)


class Identity(NamedTuple):
    name: str
    essence: Any
    """Calls that differ in it never share a result."""
    details: Any
    """They tell calls with the same essence apart, but may change with a deployment or a process.
    Examples are prompts, and the attributes of a client."""


def of_graph(graph: Any, input: Any, settings: Any) -> Identity:
    """Describes the call of a graph. A graph without a name is known by its nodes and tools."""
    nodes = {name: node.bound for name, node in graph.nodes.items()}
    shape = {name: sorted(getattr(node, "tools_by_name", ())) for name, node in nodes.items()}
    functions = {
        name: _function(getattr(node, "afunc", None) or getattr(node, "func", None)) for name, node in nodes.items()
    }

    details = [_data(shape, []), _data(functions, []), _data(settings, objects := []), objects]
    name = graph.get_name()
    essence = [name, _data(_stored_part(graph, input), details)]
    if name == DEFAULT_NAME:
        essence.append(_data(shape, []))
    return Identity(name, essence, details)


def of_task(function: Any, arguments: Any) -> Identity:
    name = getattr(function, "__name__", type(function).__name__)
    details = [_function(function)]
    return Identity(name, [name, _data(arguments, details)], details)


def of_tool(tool_call: Any) -> Identity:
    details: list[Any] = []
    return Identity(tool_call["name"], [tool_call["name"], _data(tool_call["args"], details)], details)


def _stored_part(graph: Any, input: Any) -> Any:
    """Returns an input without the keys that the graph ignores, or that no checkpoint keeps."""
    if not isinstance(input, dict) or not hasattr(graph, "builder") or "__root__" in graph.channels:
        return input

    def is_stored(channel: Any) -> bool:
        return isinstance(channel, BaseChannel) and not isinstance(channel, UntrackedValue)

    return {key: value for key, value in input.items() if is_stored(graph.channels.get(key))}


def _data(value: Any, objects: list[Any], outer: tuple[int, ...] = ()) -> Any:
    """Returns a value as texts and lists. An object that is no data adds itself to `objects`."""
    if value is None or isinstance(value, (str, bytes, *_PRINTABLE)):
        return ascii(value)
    if id(value) in outer or len(outer) == DEPTH_MAX:
        return "..."

    def part(one: Any) -> Any:
        return _data(one, objects, (*outer, id(value)))

    if isinstance(value, BaseMessage):
        calls = [[call["name"], call["args"]] for call in getattr(value, "tool_calls", ())]
        return part([value.type, value.name, value.content, calls])
    if isinstance(value, list | tuple | deque):
        return [part(one) for one in value]
    if isinstance(value, Set):
        return sorted(map(part, value), key=ascii)
    if (fields := _fields(value)) is not None:
        return [[part(key), part(fields[key])] for key in sorted(fields, key=ascii)]

    objects.append(_attributes(value))
    return type(value).__name__


def _fields(value: Any) -> Mapping[Any, Any] | None:
    """Returns None for a value that is no record."""
    if isinstance(value, Mapping):
        is_message = "role" in value and "content" in value
        return {key: one for key, one in value.items() if not (is_message and key == "id")}
    if isinstance(value, Runnable | type):
        return None
    if isinstance(value, pydantic.BaseModel):
        return dict(value)
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return None


def _attributes(value: Any) -> list[str]:
    """Returns the texts and numbers of an object, such as the name of a model."""
    if hasattr(value, "__qualname__"):
        return _function(value)
    if hasattr(value, "__array__"):
        return [ascii(value)]

    attributes = {name: getattr(value, name, None) for name in getattr(value, "__slots__", ())}
    attributes |= getattr(value, "__dict__", {})
    return sorted(f"{name}={one!a}" for name, one in attributes.items() if isinstance(one, (str, *_PRINTABLE)))


def _function(function: Any) -> list[str]:
    """Returns the name of a function, and the prompts and models that a factory has given it."""
    parts = [getattr(function, "__qualname__", "")]
    for value in _enclosed(function):
        if isinstance(value, str | BaseMessage):
            parts.append(ascii(_data(value, [])))
        elif isinstance(value, Runnable):
            parts += _attributes(value)
    return parts


def _enclosed(function: Any) -> Iterator[Any]:
    while hasattr(function, "__wrapped__"):
        function = function.__wrapped__

    for cell in getattr(function, "__closure__", None) or ():
        with contextlib.suppress(ValueError):  # the variable has no value yet
            yield cell.cell_contents
