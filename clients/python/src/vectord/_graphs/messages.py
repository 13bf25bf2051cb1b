"""Finds messages and tool calls in the values of a graph."""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from langchain_core.messages import AIMessage, BaseMessage, HumanMessage, ToolMessage
from langgraph.types import Command

from .._adapters import ToolCall
from .hooks import Work

DEPTH_MAX = 4  # of the containers around a message


def messages_in(value: Any, depth: int = DEPTH_MAX) -> Iterator[BaseMessage]:
    """Yields the messages in a write, a channel or a command."""
    if isinstance(value, BaseMessage):
        yield value
    elif isinstance(value, Command):
        yield from messages_in(value.update, depth)
    elif depth > 0 and isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from messages_in(item, depth - 1)


def history(work: Work, *, with_writes: bool = False) -> list[BaseMessage]:
    """Returns the conversation of an agent."""
    return list(messages_in(work.read("messages", with_writes=with_writes)))


def last_answer(messages: Sequence[BaseMessage]) -> AIMessage | None:
    """Returns the model's last message, unless the user has written after it."""
    last = next((one for one in reversed(messages) if isinstance(one, AIMessage | HumanMessage)), None)
    return last if isinstance(last, AIMessage) else None


def last_results(messages: Sequence[BaseMessage]) -> list[ToolMessage]:
    """Returns the results that follow the model's last message."""
    start = max((i for i, one in enumerate(messages) if isinstance(one, AIMessage)), default=len(messages))
    return [one for one in messages[start:] if isinstance(one, ToolMessage)]


def calls_of(task_id: str, message: AIMessage) -> dict[str, ToolCall]:
    """Returns the calls of a message by the provider's IDs. Their own IDs depend on the message and
    not on a step, because a call passes through several nodes."""
    calls: dict[str, ToolCall] = {}
    for call in [*message.tool_calls, *message.invalid_tool_calls]:
        id = hashlib.sha256(ascii([task_id, message.id, call["id"]]).encode()).hexdigest()[:16]
        calls[str(call["id"])] = ToolCall(id, call["name"] or "tool", call["args"])
    return calls


def find_call(task_id: str, messages: Iterable[BaseMessage], provider_id: str) -> ToolCall | None:
    """Returns the newest call with a provider's ID."""
    for message in reversed(list(messages)):
        if isinstance(message, AIMessage) and (call := calls_of(task_id, message).get(provider_id)):
            return call
    return None
