"""Wraps the places where a node calls a graph or a `@task`, and where middleware calls a tool."""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false, reportPrivateUsage=false

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Generator, Iterator
from typing import Any

from langchain_core.messages import ToolMessage
from langgraph._internal._config import ensure_config
from langgraph.prebuilt import ToolNode
from langgraph.pregel import Pregel, _loop

from .._adapters import setting
from .._snapshots import is_same
from .calls import Call, entered
from .hooks import block_on, is_of_node, tool_label
from .nodes import Node, Paused, current
from .patches import Patch

_END = object()


def _stream(original: Any, graph: Any, input: Any, config: Any = None, **options: Any) -> Iterator[Any]:
    events = original(graph, input, config, **options)
    call = _open_graph(graph, input, config, options.get("context"))
    return events if call is None else _events_of(call, events)


def _astream(original: Any, graph: Any, input: Any, config: Any = None, **options: Any) -> AsyncIterator[Any]:
    events = original(graph, input, config, **options)
    call = _open_graph(graph, input, config, options.get("context"))
    return events if call is None else _aevents_of(call, events)


def _events_of(call: Call, events: Any) -> Iterator[Any]:
    def next_event() -> Any:
        with setting(entered, call):  # the caller may read other graphs in between
            return next(events, _END)

    with contextlib.closing(events), call.opened():
        block_on(call.begin())
        try:
            while (event := next_event()) is not _END:
                yield event
        except Exception as e:
            if not isinstance(e, Paused):
                block_on(call.end())
            raise
        block_on(call.end())


async def _aevents_of(call: Call, events: Any) -> AsyncIterator[Any]:
    async def next_event() -> Any:
        with setting(entered, call):
            return await anext(events, _END)

    async with contextlib.aclosing(events):
        with call.opened():
            await call.begin()
            try:
                while (event := await next_event()) is not _END:
                    yield event
            except Exception as e:
                if not isinstance(e, Paused):
                    await call.end()
                raise
            await call.end()


def _open_graph(graph: Any, input: Any, config: Any, context: Any) -> Call | None:
    """Returns None outside of nodes, and for a graph that is the whole node or has a thread of its own."""
    node = current.get()
    if not isinstance(node, Node) or node.work.is_graph:
        return None
    config = ensure_config(graph.config, config)
    if not is_of_node(config):
        return None

    # All calls of the node inherit its settings and its context, so these tell none from another.
    settings = {
        key: value
        for key, value in config.get("configurable", {}).items()
        if not key.startswith(("__", "checkpoint_")) and not is_same(value, node.work.settings.get(key))
    }
    return node.calls.of_graph(graph, input, settings, None if context is node.run.context.value else context)


def _accept_task(original: Any, *args: Any, **kwargs: Any) -> Any:
    return _without_writes(original(*args, **kwargs))


async def _aaccept_task(original: Any, *args: Any, **kwargs: Any) -> Any:
    return _without_writes(await original(*args, **kwargs))


def _without_writes(task: Any) -> Any:
    """Makes a finished `@task` pass through its step. LangGraph would return it at once, out of order."""
    node, call = current.get(), entered.get()
    if task is not None and call is not None and isinstance(node, Node) and node.run.task.can_have_steps:
        call.found = list(task.writes)
        task.writes.clear()
    return task


def _call_tool(original: Any, tools: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
    node = current.get()
    if not isinstance(node, Node) or node.work.tool is None:
        return original(tools, request, *args, **kwargs)

    with _tool_use(node, request.tool_call) as use:
        if use.new_call is not None:
            block_on(use.new_call.begin())
        with use.own_names():
            return use.ended(original(tools, request, *args, **kwargs))


async def _acall_tool(original: Any, tools: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
    node = current.get()
    if not isinstance(node, Node) or node.work.tool is None:
        return await original(tools, request, *args, **kwargs)

    with _tool_use(node, request.tool_call) as use:
        if use.new_call is not None:
            await use.new_call.begin()
        with use.own_names():
            return use.ended(await original(tools, request, *args, **kwargs))


class _ToolUse:
    """One execution of a tool. Middleware may make several of one call of the model."""

    def __init__(self, node: Node, call: Call | None, *, is_new: bool) -> None:
        self.call = call
        """None for the model's own call, whose steps need no prefix."""
        self.new_call = call if is_new else None
        self.has_succeeded = False
        self._node = node

    def own_names(self) -> contextlib.AbstractContextManager[None]:
        return self._node.run.journal.prefixed("" if self.call is None else self.call.prefix)

    def ended(self, result: Any) -> Any:
        self.has_succeeded = not (isinstance(result, ToolMessage) and result.status == "error")
        return result


@contextlib.contextmanager
def _tool_use(node: Node, tool_call: Any) -> Generator[_ToolUse]:
    """Only a retry, which has the arguments of a failed execution, finds the steps of that one."""
    failed = node.failed_tools.setdefault(tool_label(tool_call), [])

    if failed:
        use = _ToolUse(node, failed.pop(), is_new=False)
        node.run.journal.restart_outer_step()
        node.calls.forget("job")
    elif tool_label(tool_call) == node.work.tool and node.calls.count("the model's call") == 1:
        use = _ToolUse(node, None, is_new=False)
    else:
        use = _ToolUse(node, node.calls.of_tool(tool_call), is_new=True)

    try:
        yield use
    finally:
        if not use.has_succeeded:
            failed.append(use.call)


_OF_TOOL = "self request input_type config"
_OF_PUSH = "self task write_idx call"

PATCHES = (
    Patch(Pregel, "stream", None, _stream, probe_calls=1),
    Patch(Pregel, "astream", None, _astream, probe_calls=1),
    Patch(_loop.SyncPregelLoop, "accept_push", _OF_PUSH, _accept_task, probe_calls=1),
    Patch(_loop.AsyncPregelLoop, "aaccept_push", _OF_PUSH, _aaccept_task, probe_calls=1),
    Patch(ToolNode, "_execute_tool_sync", _OF_TOOL, _call_tool, probe_calls=1),
    Patch(ToolNode, "_execute_tool_async", _OF_TOOL, _acall_tool, probe_calls=1),
)
