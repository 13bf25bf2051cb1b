"""Takes over the execution of nodes from LangGraph.

LangGraph has no public way to wrap every node. A copy of a graph with wrapped nodes would miss the
graphs that nodes and tools call, and each `@task`. But all of them pass through two functions of
its runner, and each call of a ToolNode passes through two methods. This module wraps those four.
Outside of `run`, the wrappers only call the originals.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false
# pyright: reportPrivateUsage=false

from __future__ import annotations

import asyncio
import concurrent.futures
import contextvars
import dataclasses
import functools
import itertools
import threading
from collections.abc import Awaitable, Callable, Coroutine, Generator, Mapping, MutableSequence
from typing import Any, Literal

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import var_child_runnable_config
from langgraph._internal import _constants as keys
from langgraph.channels import UntrackedValue
from langgraph.constants import START
from langgraph.prebuilt import ToolNode
from langgraph.pregel import _loop, _messages, _runner

from .._adapters import arguments_digest

SUBGRAPHS_PER_TOOL_MAX = 1000
BRANCH = "branch:to:"  # begins the name of the channel that starts a node
SENDS = keys.TASKS  # the channel

Write = tuple[str, Any]
Future = asyncio.Future[Any] | concurrent.futures.Future[Any]


@dataclasses.dataclass(eq=False)
class Work:
    """One execution of a node, of a `@task`, or of one of the parallel calls of a ToolNode."""

    kind: Literal["node", "task", "tool"]
    name: str
    label: str
    """The name, and what tells this work from others of its superstep."""
    config: Any
    writes: MutableSequence[Write]
    call: Callable[[Work], Awaitable[Any]]
    is_one_call: bool = False
    """It calls one tool, and does nothing else."""
    has_retries: bool = False
    has_subgraphs: bool = False
    first_subgraph: int = 0
    on_attempt: Callable[[], None] = lambda: None
    """Runs before each attempt, also before those that LangGraph's own retry policy makes."""
    futures: list[Future] = dataclasses.field(default_factory=list[Future])
    """Of the tasks that this work has called."""

    @property
    def _settings(self) -> dict[str, Any]:
        return self.config[keys.CONF]

    @property
    def graph_namespace(self) -> str:
        """Empty in the graph that was invoked first."""
        return self._settings[keys.CONFIG_KEY_CHECKPOINT_NS].rpartition(keys.NS_SEP)[0]

    @property
    def root_checkpoint(self) -> str:
        return self._settings[keys.CONFIG_KEY_CHECKPOINT_MAP][""]

    @property
    def is_checkpointed(self) -> bool:
        return bool(self._settings.get(keys.CONFIG_KEY_CHECKPOINTER))

    @property
    def place_in_subgraph(self) -> str:
        """The number of the superstep. If a node calls several graphs, the later ones add theirs."""
        superstep = self.config["metadata"]["langgraph_step"] + 1
        last = self.graph_namespace.rpartition(keys.NS_SEP)[2]
        earlier = int(last) % SUBGRAPHS_PER_TOOL_MAX if last.isdigit() else 0
        return f"{earlier + 1}/{superstep}" if earlier else str(superstep)

    @property
    def channels(self) -> Mapping[str, Any]:
        return self._settings[keys.CONFIG_KEY_READ].args[1]

    def read(self, channel: str, *, with_writes: bool = False) -> Any:
        """Returns the value of a channel of the graph, or None."""
        if channel not in self.channels:
            return None
        return self._settings[keys.CONFIG_KEY_READ]([channel], with_writes).get(channel)

    @property
    def result(self) -> Any:
        return next((value for channel, value in self.writes if channel == keys.RETURN), None)

    def rewind(self, answers: list[Any], *, resumes_subgraphs: bool) -> None:
        """Prepares an attempt, which must find the tasks and subgraphs of the earlier ones."""
        scratchpad = self._settings[keys.CONFIG_KEY_SCRATCHPAD]
        scratchpad.resume[:] = answers

        # The runner keeps this frozen object, so a copy would not reach it.
        for counter, first in (("call", 0), ("interrupt", 0), ("subgraph", self.first_subgraph)):
            object.__setattr__(scratchpad, f"{counter}_counter", itertools.count(first).__next__)
        if resumes_subgraphs:
            self._settings[keys.CONFIG_KEY_RESUMING] = True

    def finish(self) -> list[Write]:
        """Completes the writes, and returns those that may be stored. Messages get their IDs now,
        because later nodes refer to them."""
        writes = [write for write in self.writes if write[0] != keys.RESUME]
        _messages.ensure_message_ids(self.channels, writes)
        self.writes.clear()
        self.writes.extend(writes)

        return [write for write in writes if not isinstance(self.channels.get(write[0]), UntrackedValue)]


def is_of_node(config: RunnableConfig) -> bool:
    return keys.CONFIG_KEY_TASK_ID in config.get("configurable", {})


Execute = Callable[[Work], Coroutine[Any, Any, Any]]

_lock = threading.Lock()  # guards _installed
_installed = False


def install(execute: Execute, is_active: Callable[[], bool]) -> None:
    """Sends all work to `execute` wherever `is_active` returns True. Only the first call counts."""
    global _installed

    def wrap(owner: Any, name: str, describe: Callable[..., Work | None], *, is_async: bool) -> None:
        original = getattr(owner, name)
        call = original if is_async else functools.partial(_in_thread, original)

        @functools.wraps(original)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            work = describe(call, *args, **kwargs) if is_active() else None
            if work is None:
                return original(*args, **kwargs)
            return execute(work) if is_async else block_on(execute(work))

        setattr(owner, name, wrapper)

    with _lock:
        if not _installed:
            wrap(_runner, "arun_with_retry", _node_work, is_async=True)
            wrap(_runner, "run_with_retry", _node_work, is_async=False)
            wrap(ToolNode, "_arun_one", _tool_work, is_async=True)
            wrap(ToolNode, "_run_one", _tool_work, is_async=False)
            setattr(_loop.PregelLoop, "_put_checkpoint_fut", _NoCheckpoint())  # noqa: B010
        _installed = True


class _NoCheckpoint:
    """The finished write of no checkpoint. With `durability="sync"`, a subgraph that has
    `checkpointer=False` waits for a write that it has never begun, and would fail."""

    def result(self) -> None:
        return None

    def __await__(self) -> Generator[Any, None, None]:
        yield from ()


_sent_call = contextvars.ContextVar[str | None]("vectord_sent_call", default=None)
"""The ID of the tool call that is the whole input of the running node."""


def _node_work(original: Any, task: Any, retry_policy: Any, *, configurable: dict[str, Any], **options: Any) -> Work:
    async def call(work: Work) -> Any:
        def call_task(*args: Any, **kwargs: Any) -> Future:
            future = configurable[keys.CONFIG_KEY_CALL](*args, **kwargs)
            work.futures.append(future)
            return future

        _sent_call.set(None if tool_call is None else tool_call["id"])
        watched = dataclasses.replace(task, proc=_Attempts(task.proc, work))
        settings = {**configurable, keys.CONFIG_KEY_CALL: call_task}
        return await original(watched, retry_policy, configurable=settings, **options)

    label = "input" if task.name == START else task.name
    label += "".join(f".{part + 1}" for part in task.path if type(part) is int)
    if (tool_call := _only_tool_call(task.input)) is not None:
        label += f" {_tool_label(tool_call)}"

    kind = "task" if task.path[-1] is True else "node"
    work = Work(kind, task.name, label, task.config, task.writes, call)
    work.is_one_call = tool_call is not None
    work.has_retries = bool(task.retry_policy or retry_policy)
    work.has_subgraphs = bool(task.subgraphs)
    return work


class _Attempts:
    """Stands for the runnable of a node, and tells its work of each attempt."""

    def __init__(self, runnable: Any, work: Work) -> None:
        self._runnable = runnable
        self._work = work

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._runnable, name)
        if name not in ("invoke", "ainvoke", "astream"):
            return attribute
        return functools.partial(self._attempt, attribute)

    def _attempt(self, method: Any, input: Any, config: Any) -> Any:
        self._work.on_attempt()

        own = self._work.config[keys.CONF]
        rewound = {key: own[key] for key in (keys.CONFIG_KEY_SCRATCHPAD, keys.CONFIG_KEY_RESUMING) if key in own}
        return method(input, {**config, keys.CONF: config[keys.CONF] | rewound})


def _tool_work(original: Any, node: Any, tool_call: Any, input_type: str, runtime: Any) -> Work | None:
    """Returns None for a call that has a node to itself, as in `create_agent`."""
    settings = runtime.config.get(keys.CONF, {})
    if keys.CONFIG_KEY_SCRATCHPAD not in settings:
        return None
    if _sent_call.get() is not None and _sent_call.get() == tool_call["id"]:
        return None

    async def call(work: Work) -> Any:
        work.on_attempt()
        var_child_runnable_config.set(work.config)
        result = await original(node, tool_call, input_type, dataclasses.replace(runtime, config=work.config))
        work.writes[:] = [(keys.RETURN, result)]
        return result

    # Each call gets its own answers, and its own namespaces for subgraphs.
    number = _position(node, tool_call, runtime.state) + 1
    scratchpad = dataclasses.replace(settings[keys.CONFIG_KEY_SCRATCHPAD], resume=[])
    config = {**runtime.config, keys.CONF: {**settings, keys.CONFIG_KEY_SCRATCHPAD: scratchpad}}
    label = f"{number} {_tool_label(tool_call)}"
    first_subgraph = number * SUBGRAPHS_PER_TOOL_MAX
    return Work("tool", tool_call["name"], label, config, [], call, is_one_call=True, first_subgraph=first_subgraph)


def _position(node: Any, tool_call: Any, state: Any) -> int:
    """Returns the place of a call among those of its message."""
    try:
        return [one["id"] for one in node._parse_input(state)[0]].index(tool_call["id"])
    except (ValueError, IndexError):  # the node got the calls without a message
        return int(arguments_digest([tool_call["id"]]), 16)


def _only_tool_call(input: Any) -> Any:
    """Returns the call that a node gets from `Send`, or None."""
    match input:
        case [{"type": "tool_call", "name": _, "args": _} as call]:
            return call
        case {"__type": "tool_call_with_context", "tool_call": call}:
            return call
        case _:
            return None


def _tool_label(tool_call: Any) -> str:
    return f"{tool_call['name']} {arguments_digest(tool_call['args'])}"


def block_on(coroutine: Coroutine[Any, Any, Any]) -> Any:
    """Runs a coroutine in an event loop of its own. The caller may be blocking another one."""
    return _start_thread(asyncio.run, coroutine).result()


async def _in_thread(function: Any, *args: Any, **kwargs: Any) -> Any:
    return await asyncio.wrap_future(_start_thread(function, *args, **kwargs))


def _start_thread(function: Any, *args: Any, **kwargs: Any) -> concurrent.futures.Future[Any]:
    """Uses a new thread, because nested graphs that fill a pool would wait for each other."""
    pool = concurrent.futures.ThreadPoolExecutor(1, "vectord-node")
    future = pool.submit(contextvars.copy_context().run, function, *args, **kwargs)
    pool.shutdown(wait=False)
    return future
