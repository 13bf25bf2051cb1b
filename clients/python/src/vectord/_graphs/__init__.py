"""Runs a graph of LangGraph as the steps of a task.

A run is one step. Each execution of a node is a step within it, and the nodes of a subgraph are
steps within their node. So a node has its own retries, questions and place in the stream.

The graph's checkpointer keeps the state. After a wait or a crash, the run continues at the newest
checkpoint and never looks at the steps before it, so a long run is as quick to continue as a short
one.

    hooks.py      takes over the nodes from LangGraph
    call_hooks.py takes over the calls of graphs and tools
    models.py     takes over the calls of chat models; only these three use private names
    patches.py    wraps LangGraph's functions, and refuses a version in which that does not work
    nodes.py      runs a node as a step
    calls.py      names the calls that a node makes
    context.py    keeps what nodes do to the context
    loops.py      prepares a graph or a subgraph that continues at a checkpoint
    counts.py     lets the limits of a run go on counting
    thread.py     finds the checkpoint at which a run continues
    questions.py  turns interrupts into questions
    callbacks.py  tells a node what its models and tools do
    stream.py     sends the words of models, and the calls of tools
    messages.py   finds messages and tool calls in the values of a graph
    delegation.py has the tool that delegates a job
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import copy
import dataclasses
import uuid
from typing import Any

from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import merge_configs, var_child_runnable_config
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.errors import GraphRecursionError

from .. import AsyncRunningTask, Fail, StepPolicy
from .._adapters import Streamed, checked_stream, unsupported
from .._serde import StrictSerializer, response_classes
from . import call_hooks, hooks, loops, models
from .callbacks import Callbacks
from .context import Context
from .nodes import Paused, Run, current, execute
from .questions import AudienceOption, breakpoint_error
from .thread import Graph, Thread

_HANDLERS = hooks.Handlers(lambda: current.get() is not None, execute, loops.begin, loops.add_metadata)


async def run(
    task: AsyncRunningTask,
    graph: Graph,
    input: Any,
    config: RunnableConfig | None = None,
    *,
    name: str = "graph",
    policy: StepPolicy | None = None,
    context: Any = None,
    audience: AudienceOption = None,
    stream: Streamed = True,
) -> Any:
    """Runs a graph to its end like `graph.ainvoke`, and returns its output.

    The graph needs a checkpointer such as `VectordSaver`. Without a `thread_id` in `config`, the
    run gets the thread "TASK_ID/NAME", which expires with the task.

    The run is the step `name`, so a task that runs several graphs needs a name for each run. Each
    node is a step within it, with the given `policy`, and may have steps of its own. It is retried
    only if the policy has `retries` or `retry_if`. Otherwise only its calls of chat models are.

    Each interrupt is a question. `audience` says who may answer: "staff", "customer", or a function
    that returns one of them for a question. With None, the queue decides.

    The task's stream gets the words of models, and the calls and results of tools. With
    `stream="text"` it gets only the words, and with False nothing.
    """
    if not isinstance(task, AsyncRunningTask):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise unsupported("a graph needs an async function that takes a vectord.AsyncRunningTask")
    if not task.can_have_steps:
        raise unsupported(f"a graph cannot run in the step {task.current_step!r}: give it StepPolicy(has_steps=True)")
    if config is not None and hooks.is_of_node(config):
        raise unsupported("the config belongs to a node: call `ainvoke` with it, which is durable there")
    if graph.interrupt_before_nodes or graph.interrupt_after_nodes:
        raise breakpoint_error()
    stream = checked_stream(stream)

    graph, saver = _with_saver(graph)
    policy = dataclasses.replace(policy or StepPolicy(), has_steps=True)
    hooks.install(_HANDLERS, *call_hooks.PATCHES, *models.PATCHES)
    of_nodes = dataclasses.replace(policy, renamed_from=None)
    kept = Context(task, task._journal.stored_name(name, policy.renamed_from), context)  # pyright: ignore[reportPrivateUsage]

    async def whole_run() -> tuple[str, bytes]:
        var_child_runnable_config.set(None)  # inside a node, the graph would become a subgraph
        key = await task.step("start", lambda: str(uuid.uuid4()))
        thread = Thread(task, graph, saver, config, key)
        output = await kept.track(_continue(Run(task, thread, of_nodes, audience, stream, kept), input))
        return saver.serde.dumps_typed(output)

    stored = await task.step(name, whole_run, policy=dataclasses.replace(policy, timeout=None))
    return saver.serde.loads_typed(stored)


def _with_saver(graph: Graph) -> tuple[Graph, BaseCheckpointSaver[Any]]:
    """Returns the graph with a checkpointer that can read its responses, and that checkpointer."""
    saver = graph.checkpointer
    if not isinstance(saver, BaseCheckpointSaver) or isinstance(saver, InMemorySaver):
        raise unsupported("the graph needs a checkpointer that outlives the worker: add checkpointer=VectordSaver()")

    if isinstance(saver.serde, StrictSerializer):
        saver = saver.with_allowlist(response_classes(graph))
        graph = copy.copy(graph)
        graph.checkpointer = saver
    return graph, saver


async def _continue(run: Run, input: Any) -> Any:
    """Runs the rest of a graph. The caller is a step, whose context variables are its own."""
    current.set(run)

    graph = run.thread.graph
    input, config = await run.thread.open(input)
    config = merge_configs(config, {"callbacks": [Callbacks()]})
    context, keys = run.context.value, graph.output_channels
    events = graph.astream(input, config, context=context, stream_mode="values", output_keys=keys, durability="sync")

    output = None
    try:
        async for values in events:
            output = values
    except Paused as e:
        raise e.reason from None
    except GraphRecursionError as e:  # a retry would count from zero
        raise Fail(str(e), code="recursion_limit") from e
    return output
