"""Wraps private functions of LangGraph, and proves that the wrappers work.

Any release may change these functions. A graph would then run without steps, and pay again after
each wait. So a small graph must pass through all wrappers before the first real one runs.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import asyncio
import concurrent.futures
import contextvars
import functools
import importlib.metadata
import inspect
import threading
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import langsmith
from langchain_core.language_models import GenericFakeChatModel
from langchain_core.messages import AIMessage
from langchain_core.tools import StructuredTool
from langgraph.func import task
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode

from .. import Fail
from .._adapters import unsupported


class Patch(NamedTuple):
    owner: Any
    name: str
    parameters: str | None
    """The names of the original's parameters, with spaces between them. None if they are public."""
    wrapper: Callable[..., Any]
    """Gets the original, and then its arguments."""
    probe_calls: int
    """How often the probe calls the function at least."""


_lock = threading.Lock()  # guards _wrappers, and the patched attributes
_wrappers: set[Callable[..., Any]] = set()

_called = contextvars.ContextVar[list[str] | None]("vectord_probe", default=None)
"""In the probe, the names of the functions that it has called."""


def apply(patches: Sequence[Patch]) -> None:
    """Wraps the functions that are not wrapped yet. Raises `not_durable` if LangGraph differs."""
    with _lock:
        for patch in patches:
            _check_signature(patch)
        for patch in patches:
            _wrap(patch)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:  # outside of the caller's loop and step
        called = pool.submit(contextvars.Context().run, _probe).result()

    for patch in patches:
        if called.count(patch.name) < patch.probe_calls:
            raise _unfit(f"it no longer calls {patch.name} for all of its work")


def _check_signature(patch: Patch) -> None:
    function = getattr(patch.owner, patch.name, None)
    if not callable(function):
        raise _unfit(f"it has no function {patch.name}")

    parameters = " ".join(inspect.signature(function).parameters)
    if patch.parameters not in (None, parameters):
        raise _unfit(f"{patch.name} has the parameters {parameters!r}, expected {patch.parameters!r}")


def _wrap(patch: Patch) -> None:
    original = getattr(patch.owner, patch.name)
    if inspect.unwrap(original, stop=_wrappers.__contains__) in _wrappers:
        return

    @functools.wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        if (called := _called.get()) is not None:
            called.append(patch.name)
        return patch.wrapper(original, *args, **kwargs)

    _wrappers.add(wrapper)
    setattr(patch.owner, patch.name, wrapper)


def _probe() -> list[str]:
    """Runs a graph and a model with and without asyncio. Returns the wrapped functions that they call.

    LangGraph starts its four works in three ways: the input alone, two nodes side by side, and a
    `@task`.
    """
    called: list[str] = []
    _called.set(called)

    def nothing() -> None:
        """Does nothing."""

    def call_task(state: MessagesState) -> None:
        task(nothing)().result()

    builder = StateGraph(MessagesState)
    builder.add_node("tools", ToolNode([StructuredTool.from_function(nothing)])).add_edge(START, "tools")
    builder.add_node(call_task).add_edge(START, "call_task")
    input: Any = {"messages": [AIMessage("", tool_calls=[{"name": "nothing", "args": {}, "id": "probe"}])]}

    try:
        with langsmith.tracing_context(enabled=False):
            graph = builder.compile()
            graph.invoke(input)
            asyncio.run(graph.ainvoke(input))

            model = GenericFakeChatModel(messages=iter("ab"), cache=False)
            model.invoke("", stream=True)
            asyncio.run(model.ainvoke("", stream=True))
    except Exception as e:
        raise _unfit(f"a small graph fails with {e!r}") from e
    return called


def _unfit(reason: str) -> Fail:
    version = importlib.metadata.version("langgraph")
    remedy = "install the version that the extra vectord[langgraph] asks for"
    return unsupported(f"vectord cannot run the nodes of langgraph {version} as steps, because {reason}: {remedy}")
