"""The default serializer of `VectordSaver`.

A checkpoint names the class of each object. LangGraph's default serializer imports and calls
whatever it names, so all who may write a state could run code in the worker. Its strict serializer
calls only allowed classes, but returns a plain dict or list in place of any other object. The graph
would then go on with other values than it has stored, so this one raises an error instead.
"""

from __future__ import annotations

import contextlib
import importlib
import inspect
from contextvars import ContextVar
from typing import Any

from langgraph.checkpoint.serde.event_hooks import SerdeEvent, register_serde_event_listener
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer

from .errors import Fail

_blocked: ContextVar[set[tuple[str, str]] | None] = ContextVar("blocked", default=None)
"""Collects the modules and names of the refused classes while `loads_typed` runs."""


class ClassNotAllowed(Fail, TypeError):
    """A stored value has a class that is not allowed. A retry would read the same bytes."""


class StrictSerializer(JsonPlusSerializer):
    """Reads only LangGraph's safe types, the types in a graph's schemas, and allowed ones."""

    def __init__(self) -> None:
        super().__init__(allowed_msgpack_modules=None)
        _let_graphs_allow_their_types()

    def loads_typed(self, data: tuple[str, bytes]) -> Any:
        blocked: set[tuple[str, str]] = set()
        token = _blocked.set(blocked)
        try:
            value = super().loads_typed(data)
        finally:
            _blocked.reset(token)

        if blocked:
            raise ClassNotAllowed(
                "a checkpoint has objects of classes that are not allowed. If you trust them, "
                f"use VectordSaver().with_allowlist({sorted(blocked)})",
                code="class_not_allowed",
            )
        return value


def response_classes(graph: Any) -> set[tuple[str, ...]]:
    """Returns the classes in the `response_format` of an agent, and of the agents in a graph.

    LangChain's `create_agent` puts them into no schema. Only the closure of its node "model" has
    them. If a later version keeps them elsewhere, `loads_typed` names the classes to allow.
    """
    schemas: list[Any] = []
    for one in [graph, *(inner for _, inner in graph.get_subgraphs(recurse=True))]:
        with contextlib.suppress(AttributeError, KeyError, TypeError, ValueError):  # it is no such agent
            variables = inspect.getclosurevars(one.nodes["model"].bound.func).nonlocals
            schemas.append(variables["initial_response_format"].schema)

    with contextlib.suppress(ImportError, AttributeError):
        allowlists: Any = importlib.import_module("langgraph._internal._serde")
        return allowlists.collect_allowlist_from_schemas(schemas=schemas)
    return set()


def _let_graphs_allow_their_types() -> None:
    """Makes `compile` pass the types in a graph's schemas to its checkpointer.

    LangGraph has no setting for that except LANGGRAPH_STRICT_MSGPACK, which it reads on import, and
    which would make all other checkpointers strict. This flag does not. If a later version lacks
    it, `loads_typed` names the types to allow.
    """
    with contextlib.suppress(ImportError):
        allowlists: Any = importlib.import_module("langgraph._internal._serde")
        allowlists.STRICT_MSGPACK_ENABLED = True


def _note_blocked(event: SerdeEvent) -> None:
    blocked = _blocked.get()
    if blocked is not None and event["kind"] in ("msgpack_blocked", "msgpack_method_blocked"):
        blocked.add((event["module"], event["name"]))


register_serde_event_listener(_note_blocked)
