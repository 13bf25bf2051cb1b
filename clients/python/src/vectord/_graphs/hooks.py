"""Takes over the execution of nodes from LangGraph.

LangGraph has no public way to wrap every node. A copy of a graph with wrapped nodes would miss the
graphs that nodes and tools call, and each `@task`. But all of them pass through two functions of
its runner, and each call of a ToolNode passes through two methods. This module wraps those four,
and two methods of the loop that runs a graph: where it begins, and where it makes a checkpoint.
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
import copy
import dataclasses
import functools
import itertools
from collections.abc import Awaitable, Callable, Coroutine, Generator, Mapping, MutableSequence, Sequence
from typing import Any, Literal, NamedTuple

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import var_child_runnable_config
from langgraph._internal import _constants as keys
from langgraph.channels import UntrackedValue
from langgraph.constants import START
from langgraph.prebuilt import ToolNode
from langgraph.pregel import Pregel, _loop, _messages, _retry, _runner
from langgraph.types import RetryPolicy

from .. import StepPolicy
from .._adapters import arguments_digest, setting
from .._worker.callers import blocks_loop
from .._worker.policy import RETRIES_MAX
from . import calls, patches
from .patches import Patch

SUBGRAPHS_PER_TOOL_MAX = 1000
COUNTS_PER_CHANNEL_MAX = 1000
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
    tool: str | None = None
    """The label of a tool call, if the work does nothing else."""
    origin: calls.Call | None = None
    """The call that has begun this task, or the graph of this node."""
    code: frozenset[object] = frozenset()
    """The code objects of the application's functions that do the work."""
    is_graph: bool = False
    retry_policies: Sequence[RetryPolicy] = ()
    has_cache: bool = False
    has_subgraphs: bool = False
    first_subgraph: int = 0
    on_attempt: Callable[[], None] = lambda: None
    """Runs before each attempt, also before those that LangGraph's own retry policy makes."""
    futures: list[Future] = dataclasses.field(default_factory=list[Future])
    """Of the tasks that this work has called."""

    @property
    def settings(self) -> dict[str, Any]:
        return self.config[keys.CONF]

    @property
    def id(self) -> str:
        return self.settings[keys.CONFIG_KEY_TASK_ID]

    @property
    def checkpoint(self) -> str:
        """The checkpoint of the work's own graph at which its superstep has begun."""
        return self.settings[keys.CONFIG_KEY_CHECKPOINT_MAP][self.graph_namespace]

    @property
    def graph_namespace(self) -> str:
        """Empty in the graph that was invoked first."""
        return self.settings[keys.CONFIG_KEY_CHECKPOINT_NS].rpartition(keys.NS_SEP)[0]

    @property
    def root_checkpoint(self) -> str:
        return self.settings[keys.CONFIG_KEY_CHECKPOINT_MAP][""]

    @property
    def is_checkpointed(self) -> bool:
        return bool(self.settings.get(keys.CONFIG_KEY_CHECKPOINTER))

    @property
    def superstep(self) -> int:
        return self.config["metadata"]["langgraph_step"] + 1

    @property
    def channels(self) -> Mapping[str, Any]:
        return self.settings[keys.CONFIG_KEY_READ].args[1]

    def read(self, channel: str, *, with_writes: bool = False) -> Any:
        """Returns the value of a channel of the graph, or None."""
        if channel not in self.channels:
            return None
        return self.settings[keys.CONFIG_KEY_READ]([channel], with_writes).get(channel)

    @property
    def result(self) -> Any:
        return next((value for channel, value in self.writes if channel == keys.RETURN), None)

    @property
    def written_counts(self) -> list[Write]:
        return [write for write in self.writes if self._is_untracked(write) and _is_count(write[1])]

    def _is_untracked(self, write: Write) -> bool:
        return isinstance(self.channels.get(write[0]), UntrackedValue)

    def with_retries(self, policy: StepPolicy) -> StepPolicy:
        """Returns a policy that retries a step within this work as LangGraph would retry the work."""
        failures = itertools.count(1)

        def retry_if(error: Exception) -> bool:
            matching = next((one for one in self.retry_policies if _retry._should_retry_on(one, error)), None)
            return matching is not None and next(failures) < matching.max_attempts

        retries = min(max(1, *(one.max_attempts for one in self.retry_policies)) - 1, RETRIES_MAX)
        backoff = max(self.retry_policies[0].initial_interval, 0.001)
        return dataclasses.replace(policy, retries=retries, retry_if=retry_if, backoff=backoff)

    def rewind(self, answers: list[Any], *, resumes_subgraphs: bool) -> None:
        """Prepares an attempt, which must find the tasks and subgraphs of the earlier ones."""
        scratchpad = self.settings[keys.CONFIG_KEY_SCRATCHPAD]
        scratchpad.resume[:] = answers

        # The runner keeps this frozen object, so a copy would not reach it.
        object.__setattr__(scratchpad, "interrupt_counter", itertools.count().__next__)
        object.__setattr__(scratchpad, "call_counter", _call_counter(0))
        object.__setattr__(scratchpad, "subgraph_counter", _call_counter(self.first_subgraph))
        if resumes_subgraphs:
            self.settings[keys.CONFIG_KEY_RESUMING] = True

    def finish(self) -> list[Write]:
        """Completes the writes, and returns those that may be stored. Messages get their IDs now,
        because later nodes refer to them."""
        writes = [write for write in self.writes if write[0] != keys.RESUME]
        _messages.ensure_message_ids(self.channels, writes)
        self.writes.clear()
        self.writes.extend(writes)

        return [write for write in writes if not self._is_untracked(write) or _is_count(write[1])]


def _call_counter(first: int) -> Callable[[], int]:
    """Returns a counter that gives a call its own number, whenever it comes."""
    positions = itertools.count(first)

    def number() -> int:
        call = calls.entered.get()
        return next(positions) if call is None or call.number is None else call.number

    return number


class Loop:
    """One invocation of a graph or of a subgraph."""

    def __init__(self, loop: Any) -> None:
        self._loop = loop

    @property
    def is_subgraph(self) -> bool:
        return bool(self._loop.config[keys.CONF].get(keys.CONFIG_KEY_CHECKPOINT_NS))

    @property
    def resumes(self) -> bool:
        """It continues at its checkpoint, and takes no input."""
        return self._loop.config[keys.CONF].get(keys.CONFIG_KEY_RESUMING, self._loop.input is None)

    @property
    def metadata(self) -> Mapping[str, Any]:
        return self._loop.checkpoint_metadata

    @property
    def missing_nodes(self) -> list[str]:
        """The nodes that come next in the checkpoint, and that the graph does not have."""
        values = self._loop.checkpoint["channel_values"]
        nodes = [channel.removeprefix(BRANCH) for channel in values if channel.startswith(BRANCH)]
        nodes += [send.node for send in values.get(SENDS) or ()]
        return [node for node in nodes if node not in self._loop.nodes]

    @property
    def supersteps(self) -> int:
        """How many have counted towards the recursion limit."""
        left = self._loop.stop - self._loop.step
        return self._loop.config["recursion_limit"] + 1 - left

    @supersteps.setter
    def supersteps(self, count: int) -> None:
        self._loop.stop += self.supersteps - count

    @property
    def counts(self) -> dict[str, Any]:
        """The untracked values that are counts, by their channels."""
        values = {name: channel.value for name, channel in self._untracked.items()}
        return {name: copy.copy(value) for name, value in values.items() if _is_count(value)}

    @counts.setter
    def counts(self, counts: dict[str, Any]) -> None:
        for name, channel in self._untracked.items():
            if name in counts:
                channel.update([copy.copy(counts[name])])

    @property
    def _untracked(self) -> dict[str, Any]:
        return {name: one for name, one in self._loop.channels.items() if isinstance(one, UntrackedValue)}

    def notes(self, channel: str) -> list[Any]:
        """Returns the values that were written to a channel since the checkpoint."""
        return [value for _, name, value in self._loop.checkpoint_pending_writes if name == channel]

    def complete_writes(self, work_id: str, writes: list[Write]) -> None:
        """Adds to the writes of a work, if the checkpointer has got these."""
        pending = self._loop.checkpoint_pending_writes
        if any(id == work_id for id, _, _ in pending):
            pending.extend((work_id, channel, value) for channel, value in writes)


def _is_count(value: Any) -> bool:
    """Reports whether an untracked value is a number, or numbers by names. Others may be secrets or
    connections, which LangGraph promises never to store."""
    if type(value) is dict and len(value) <= COUNTS_PER_CHANNEL_MAX:
        return all(type(name) is str and type(count) in (int, float) for name, count in value.items())
    return type(value) in (int, float)


def is_of_node(config: RunnableConfig) -> bool:
    return keys.CONFIG_KEY_TASK_ID in config.get("configurable", {})


class Handlers(NamedTuple):
    is_active: Callable[[], bool]
    """Reports whether the caller is in a run. Otherwise the others are not called."""
    execute: Callable[[Work], Coroutine[Any, Any, Any]]
    begin: Callable[[Loop], None]
    add_metadata: Callable[[Loop, dict[str, Any]], None]


@functools.cache
def install(handlers: Handlers, *more: Patch) -> None:
    """Makes LangGraph call the handlers. Raises `not_durable` if its version does not allow that."""

    def work_wrapper(describe: Callable[..., Work | None], *, is_async: bool) -> Callable[..., Any]:
        def wrapper(original: Any, *args: Any, **kwargs: Any) -> Any:
            call = original if is_async else functools.partial(in_thread, original)
            work = describe(call, *args, **kwargs) if handlers.is_active() else None
            if work is None:
                return original(*args, **kwargs)
            return handlers.execute(work) if is_async else block_on(handlers.execute(work))

        return wrapper

    def begin(original: Any, loop: Any, **options: Any) -> Any:
        if handlers.is_active():
            handlers.begin(Loop(loop))
            if isinstance(loop, _loop.SyncPregelLoop) and _is_in_event_loop():  # `invoke` in an async node
                loop.stack.callback(blocks_loop.set, blocks_loop.get())
                blocks_loop.set(True)
        return original(loop, **options)

    def put_checkpoint(original: Any, loop: Any, metadata: dict[str, Any]) -> None:
        is_new = metadata is not loop.checkpoint_metadata  # at its end, a loop passes its last one again
        if is_new and handlers.is_active():
            if metadata["source"] == "fork":  # LangGraph would count it as a superstep
                loop.stop += 1
            handlers.add_metadata(Loop(loop), metadata)
        original(loop, metadata)

    of_node, of_async_node = "task retry_policy configurable", "task retry_policy stream configurable"
    of_tool = "self call input_type tool_runtime"
    patches.apply(
        [
            Patch(_runner, "arun_with_retry", of_async_node, work_wrapper(_node_work, is_async=True), probe_calls=4),
            Patch(_runner, "run_with_retry", of_node, work_wrapper(_node_work, is_async=False), probe_calls=4),
            Patch(ToolNode, "_arun_one", of_tool, work_wrapper(_tool_work, is_async=True), probe_calls=1),
            Patch(ToolNode, "_run_one", of_tool, work_wrapper(_tool_work, is_async=False), probe_calls=1),
            Patch(_loop.PregelLoop, "_first", "self input_keys updated_channels", begin, probe_calls=2),
            Patch(_loop.PregelLoop, "_put_checkpoint", "self metadata", put_checkpoint, probe_calls=6),
            *more,
        ]
    )
    setattr(_loop.PregelLoop, "_put_checkpoint_fut", _NoCheckpoint())  # noqa: B010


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
        def call_task(function: Any, arguments: Any, **options: Any) -> Future:
            present = calls.present.get()
            with setting(calls.entered, present and present.of_task(function, arguments)):
                future = configurable[keys.CONFIG_KEY_CALL](function, arguments, **options)
            work.futures.append(future)
            return future

        calls.entered.set(None)
        _sent_call.set(None if tool_call is None else tool_call["id"])
        watched = dataclasses.replace(task, proc=_Attempts(task.proc, work))
        settings = {**configurable, keys.CONFIG_KEY_CALL: call_task}
        return await original(watched, retry_policy, configurable=settings, **options)

    label = "input" if task.name == START else task.name
    label += "".join(f".{part + 1}" for part in task.path if type(part) is int)
    if (tool_call := _only_tool_call(task.input)) is not None:
        label += f" {tool_label(tool_call)}"

    runnable = getattr(task.proc, "steps", [task.proc])[0]
    kind = "task" if task.path[-1] is True else "node"
    work = Work(kind, task.name, label, task.config, task.writes, call)
    work.tool = None if tool_call is None else tool_label(tool_call)
    work.origin = calls.entered.get()
    work.code = _code_of(runnable, tool_call)
    work.is_graph = isinstance(runnable, Pregel)
    work.retry_policies = task.retry_policy or retry_policy or ()
    work.has_cache = task.cache_key is not None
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
    tool = tool_label(tool_call)

    work = Work("tool", tool_call["name"], f"{number} {tool}", config, [], call, tool=tool)
    work.code = _code_of(node, tool_call)
    work.first_subgraph = number * SUBGRAPHS_PER_TOOL_MAX
    return work


def _code_of(runnable: Any, tool_call: Any) -> frozenset[object]:
    """Returns the code objects of a node's functions, or of the tool that it calls."""
    if isinstance(runnable, ToolNode) and tool_call is not None:
        runnable = runnable.tools_by_name.get(tool_call["name"])

    functions = (getattr(runnable, name, None) for name in ("func", "afunc", "coroutine"))
    return frozenset(getattr(function, "__code__", None) for function in functions)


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


def tool_label(tool_call: Any) -> str:
    return f"{tool_call['name']} {arguments_digest(tool_call['args'])}"


def block_on(coroutine: Coroutine[Any, Any, Any]) -> Any:
    """Runs a coroutine in an event loop of its own. The caller may be blocking another one."""
    with setting(blocks_loop, blocks_loop.get() or _is_in_event_loop()):
        return _start_thread(asyncio.run, coroutine).result()


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


async def in_thread(function: Any, *args: Any, **kwargs: Any) -> Any:
    return await asyncio.wrap_future(_start_thread(function, *args, **kwargs))


def _start_thread(function: Any, *args: Any, **kwargs: Any) -> concurrent.futures.Future[Any]:
    """Uses a new thread, because nested graphs that fill a pool would wait for each other."""
    pool = concurrent.futures.ThreadPoolExecutor(1, "vectord-node")
    future = pool.submit(contextvars.copy_context().run, function, *args, **kwargs)
    pool.shutdown(wait=False)
    return future
