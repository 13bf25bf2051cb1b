"""The default serializer of `VectordSaver`.

A checkpoint names the class of each object. LangGraph's default serializer imports and calls
whatever it names, so all who may write a state could run code in the worker. Its strict serializer
calls only allowed classes, but returns a plain dict or list in place of any other object. The graph
would then go on with other values than it has stored, so this one raises an error instead.
"""

from __future__ import annotations

import contextlib
import importlib
from contextvars import ContextVar
from typing import Any

from langgraph.checkpoint.serde.event_hooks import SerdeEvent, register_serde_event_listener
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer

_blocked: ContextVar[set[tuple[str, str]] | None] = ContextVar("blocked", default=None)
"""Collects the modules and names of the refused classes while `loads_typed` runs."""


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
            raise TypeError(
                "a checkpoint has objects of classes that are not allowed. If you trust them, "
                f"use VectordSaver().with_allowlist({sorted(blocked)})"
            )
        return value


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
