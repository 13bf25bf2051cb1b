"""Wraps the places where a node calls a graph, and where middleware calls a tool."""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Generator, Iterator
from typing import Any

from langchain_core.messages import ToolMessage
from langgraph._internal._config import ensure_config
from langgraph.prebuilt import ToolNode
from langgraph.pregel import Pregel

from .._adapters import fitted, setting
from . import identities
from .calls import Call, entered
from .hooks import block_on, is_of_node, tool_label
from .nodes import Node, current
from .patches import Patch

_END = object()


def _stream(original: Any, graph: Any, input: Any, config: Any = None, **options: Any) -> Iterator[Any]:
    events = original(graph, input, config, **options)
    node = current.get()
    if not isinstance(node, Node):
        return events

    def as_call() -> Iterator[Any]:
        call = _open_graph(node, graph, input, config, options.get("context"))
        if call is not None and not call.is_settled:
            block_on(call.settle())

        with contextlib.closing(events):
            while True:
                with setting(entered, call):
                    event = next(events, _END)
                if event is _END:
                    return
                yield event

    return as_call()


def _astream(original: Any, graph: Any, input: Any, config: Any = None, **options: Any) -> AsyncIterator[Any]:
    events = original(graph, input, config, **options)
    node = current.get()
    if not isinstance(node, Node):
        return events

    async def as_call() -> AsyncIterator[Any]:
        call = _open_graph(node, graph, input, config, options.get("context"))
        if call is not None:
            await call.settle()

        async with contextlib.aclosing(events):
            while True:
                with setting(entered, call):  # the caller may read other graphs in between
                    event = await anext(events, _END)
                if event is _END:
                    return
                yield event

    return as_call()


def _open_graph(node: Node, graph: Any, input: Any, config: Any, context: Any) -> Call | None:
    """Returns None for a graph that is the whole node, or that has a thread of its own."""
    config = ensure_config(graph.config, config)
    if node.work.is_graph or not is_of_node(config):
        return None

    configurable = config.get("configurable", {})
    settings = {key: value for key, value in configurable.items() if not key.startswith(("__", "checkpoint_"))}
    identity = identities.of_graph(graph, input, [settings, context])
    if graph.checkpointer is not True:
        return node.calls.open(identity)

    # Such a graph finds the memory of earlier runs by its position.
    position = node.calls.scope().count("graphs with memory")
    call = node.calls.open(identity._replace(essence=[identity.essence, position]))
    call.is_positional = True
    return call


def _call_tool(original: Any, tools: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
    node = current.get()
    if not isinstance(node, Node) or node.work.tool is None:
        return original(tools, request, *args, **kwargs)

    with _tool_use(node, request.tool_call) as use:
        if use.is_new:
            block_on(use.store())
        with use.own_names():
            return use.ended(original(tools, request, *args, **kwargs))


async def _acall_tool(original: Any, tools: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
    node = current.get()
    if not isinstance(node, Node) or node.work.tool is None:
        return await original(tools, request, *args, **kwargs)

    with _tool_use(node, request.tool_call) as use:
        if use.is_new:
            await use.store()
        with use.own_names():
            return use.ended(await original(tools, request, *args, **kwargs))


class _ToolUse:
    """One execution of a tool. Middleware may make several of one call of the model."""

    def __init__(self, node: Node, call: Call | None, *, is_new: bool) -> None:
        self.call = call
        """None for the model's own call, whose steps need no tag."""
        self.is_new = is_new
        self.has_succeeded = False
        self._node = node

    async def store(self) -> None:
        """Gives the call a step, because the tool may have none by which a replay could know it."""
        assert self.call is not None
        await self.call.settle()

        self.call.note_step()
        await self._node.run.task.step(fitted(f"{self.call.tag} {self.call.name}"), lambda: None)

    def own_names(self) -> contextlib.AbstractContextManager[None]:
        return self._node.run.journal.prefixed("" if self.call is None else f"{self.call.tag}: ")

    def ended(self, result: Any) -> Any:
        self.has_succeeded = not (isinstance(result, ToolMessage) and result.status == "error")
        return result


@contextlib.contextmanager
def _tool_use(node: Node, tool_call: Any) -> Generator[_ToolUse]:
    """Only a retry, which has the arguments of a failed execution, finds the steps of that one."""
    identity = identities.of_tool(tool_call)
    failed = node.failed_tools.setdefault(ascii(identity), [])

    if failed:
        use = _ToolUse(node, failed.pop(), is_new=False)
        node.run.journal.restart_outer_step()
        node.calls.free_names()
    elif tool_label(tool_call) == node.work.tool and node.calls.scope().count("the model's call") == 1:
        use = _ToolUse(node, None, is_new=False)
    else:
        use = _ToolUse(node, node.calls.open(identity), is_new=True)

    try:
        yield use
    finally:
        if not use.has_succeeded:
            failed.append(use.call)


_OF_TOOL = "self request input_type config"

PATCHES = (
    Patch(Pregel, "stream", None, _stream, probe_calls=1),
    Patch(Pregel, "astream", None, _astream, probe_calls=1),
    Patch(ToolNode, "_execute_tool_sync", _OF_TOOL, _call_tool, probe_calls=1),
    Patch(ToolNode, "_execute_tool_async", _OF_TOOL, _acall_tool, probe_calls=1),
)
