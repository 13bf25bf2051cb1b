"""Runs a graph of LangGraph as the steps of a task.

The graph's checkpointer keeps its state, so a step stores little more than the ID of a checkpoint.
One stream of the graph goes on from step to step, because some channels live only as long as their
stream. After an error, a crash or a question, a new stream continues at the newest checkpoint.

That would be wrong after an operator's rerun, which forgets steps but no checkpoints. So each step
leaves a mark on the checkpoint at which it begins. A step that finds the mark of a later step, or
its own mark with other answers, forks the thread at the checkpoint that the step before it has
stored. So does a step that finds the checkpoints of a later run, which the task has forgotten.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false

from __future__ import annotations

import asyncio
import copy
import dataclasses
import uuid
from collections.abc import AsyncGenerator, Callable, Sequence
from typing import Any, TypedDict, cast

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import AIMessageChunk
from langchain_core.outputs import ChatGeneration, LLMResult
from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import merge_configs
from langgraph.checkpoint.base import BaseCheckpointSaver, CheckpointTuple
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.errors import GraphRecursionError
from langgraph.graph.state import CompiledStateGraph  # pyright: ignore[reportMissingTypeStubs]
from langgraph.pregel import Pregel  # pyright: ignore[reportMissingTypeStubs]
from langgraph.types import Command

from . import AsyncRunningTask, Fail, StepPolicy
from ._adapters import CHOICES, unsupported
from ._serde import StrictSerializer, response_classes
from ._worker.waits import Audience

RUN_KEY = "vectord_run"  # in the metadata of a checkpoint
START_KEY = "vectord_start"  # there too: the task's ID, and the name of the run's first step
MARK_CHANNEL = "vectord_step"  # which no graph has, so LangGraph ignores its writes
NODES_CHARACTERS_MAX = 40  # in the name of a step

Graph = Pregel[Any, Any, Any, Any]
AudienceOption = Audience | Callable[[Any], Audience | None] | None


class Position(TypedDict):
    """The result of a step: where it has left the graph."""

    checkpoint: str | None
    next: list[str]
    """The nodes that run next. Empty at the end."""
    interrupts: dict[str, Any]
    """The values of the open interrupts, by their IDs."""
    answers: dict[str, Any]
    """Answers that the step has held back. Their interrupts need no new question."""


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
) -> Any:
    """Runs a graph to its end like `graph.ainvoke`, and returns its output.

    The graph needs a checkpointer such as `VectordSaver`. Without a `thread_id` in `config`, the
    run gets the thread "TASK_ID/NAME", which expires with the task. Each superstep is a step with
    the given `policy`. The text of models goes to the task's stream, and each interrupt is a
    question. `audience` says who may answer: "staff", "customer", or a function that returns one of
    them for a question. With None, the queue decides.

    The names of the steps begin with `name`. A task that runs several graphs needs a name for each
    run.
    """
    if not isinstance(task, AsyncRunningTask):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise unsupported("a graph needs an async function that takes a vectord.AsyncRunningTask")
    if task.current_step is not None:
        raise unsupported(f"a graph cannot have steps inside the step {task.current_step!r}: call `ainvoke` there")
    saver = graph.checkpointer
    if not isinstance(saver, BaseCheckpointSaver) or isinstance(saver, InMemorySaver):
        raise unsupported("the graph needs a checkpointer that outlives the worker: add checkpointer=VectordSaver()")
    if graph.interrupt_before_nodes or graph.interrupt_after_nodes:
        raise _breakpoint()

    if isinstance(saver.serde, StrictSerializer):
        saver = saver.with_allowlist(response_classes(graph))
        graph = copy.copy(graph)
        graph.checkpointer = saver

    key = await task.step(f"{name}/start", lambda: str(uuid.uuid4()))
    start = f"{task.id} {name}/start"
    questions = _Questions(task, audience)
    own: RunnableConfig = {"metadata": {RUN_KEY: key, START_KEY: start}, "callbacks": [_FinishCheck(), questions]}
    config = merge_configs({"configurable": {"thread_id": f"{task.id}/{name}"}}, config, own)
    thread = _Thread(task, graph, saver, input, config, context, key, start)
    policy = policy or StepPolicy()
    number, at = 1, Position(checkpoint=None, next=["input"], interrupts={}, answers={})
    try:
        while at["next"]:
            resume = await questions.answers(f"{name}/question {number}", at)
            nodes = ", ".join(dict.fromkeys(at["next"]))[:NODES_CHARACTERS_MAX]
            at = await task.step(f"{name}/{number} {nodes}", thread.advance, number, at, resume, policy=policy)
            number += 1
        return saver.serde.loads_typed(await task.step(f"{name}/output", thread.output, number, at, policy=policy))
    finally:
        await thread.close()


class _Questions(BaseCallbackHandler):
    """Turns interrupts into questions. It also keeps denied tools from running, because LangGraph
    ignores the answer to an interrupt that new code has removed."""

    raise_error = True
    run_inline = True

    def __init__(self, task: AsyncRunningTask, audience: AudienceOption) -> None:
        self._task = task
        self._audience: AudienceOption = audience
        self._denied: list[dict[str, Any]] = []  # as in their questions

    async def answers(self, name: str, at: Position) -> dict[str, Any]:
        """Returns the answers to all open interrupts, and asks for the missing ones at once."""
        missing = [id for id in at["interrupts"] if id not in at["answers"]]
        decisions: list[tuple[dict[str, Any], bool]] = []
        asks = [self._ask(f"{name}.{n}", at["interrupts"][id], decisions) for n, id in enumerate(missing, 1)]
        answers = at["answers"] | dict(zip(missing, await asyncio.gather(*asks), strict=True))
        self._denied += [call for call, approved in decisions if not approved]
        self._denied = [call for call in self._denied if (call, True) not in decisions]
        return {id: answers[id] for id in at["interrupts"]}

    async def _ask(self, name: str, value: Any, decisions: list[tuple[dict[str, Any], bool]]) -> Any:
        """Returns the answer to an interrupt. LangChain's HumanInTheLoopMiddleware has two kinds of
        them, whose calls are added to `decisions`."""

        async def approve(name: str, call: Any) -> dict[str, str]:
            question = {"tool": call["name"], "arguments": call["args"]}
            approved = await self._question(name, question, CHOICES) == "approve"
            decisions.append((question, approved))
            return {"type": "approve" if approved else "reject"}

        match value:
            case {"type": "tool_approval", "name": _, "args": _}:
                return await approve(name, value)
            case {"action_requests": [*calls], "review_configs": _}:
                approvals = [approve(f"{name}.{n}", call) for n, call in enumerate(calls, 1)]
                return {"decisions": await asyncio.gather(*approvals)}
            case _:
                return await self._question(name, value)

    async def _question(self, name: str, question: Any, choices: Sequence[str] | None = None) -> Any:
        audience = self._audience(question) if callable(self._audience) else self._audience
        return await self._task.ask(question, name=name, choices=choices, audience=audience)

    def on_tool_start(self, serialized: dict[str, Any], input_str: str, **kwargs: Any) -> None:
        if {"tool": (tool := serialized.get("name")), "arguments": kwargs.get("inputs")} in self._denied:
            self._task.park(f"the graph would call the tool {tool!r}, although that call was denied")


@dataclasses.dataclass
class _Thread:
    """The functions of the steps of one run."""

    task: AsyncRunningTask
    graph: Graph
    saver: BaseCheckpointSaver[Any]
    input: Any
    config: RunnableConfig
    context: Any
    key: str
    start: str
    events: AsyncGenerator[Any] | None = None
    """The stream of the graph, if the step before has left it open."""

    async def advance(self, number: int, at: Position, resume: dict[str, Any]) -> Position:
        """Runs the graph until its next checkpoint, its interrupts or its end."""
        if number > 1 and isinstance(self.graph, CompiledStateGraph):
            for node in set(at["next"]) - self.graph.nodes.keys():  # LangGraph would end the run there
                self.task.park(f"the graph no longer has the node {node!r}, which comes next")
        try:
            if self.events is None:
                return await self._reopen(number, at, resume)
            await self._mark(number, at["checkpoint"], resume)
            return await self._follow(self.events, at)
        except BaseException as e:
            await self.close()
            if isinstance(e, GraphRecursionError):  # a retry would count from zero
                raise Fail(str(e), code="recursion_limit") from e
            raise

    async def output(self, number: int, at: Position) -> tuple[str, bytes]:
        """Returns the output of the finished graph, encoded as in its checkpoints."""
        await self.close()
        await self._mark(number, at["checkpoint"], {})
        head = await self.saver.aget_tuple(self.config)
        config = self._at(at["checkpoint"]) if head and self._is_forgotten(head) else self.config
        return self.saver.serde.dumps_typed(await self.graph.ainvoke(None, config, context=self.context))

    async def close(self) -> None:
        events, self.events = self.events, None
        if events is not None and not cast(Any, events).ag_running:  # otherwise its step closes it
            await events.aclose()

    async def _reopen(self, number: int, at: Position, resume: dict[str, Any]) -> Position:
        """Advances with a new stream, which depends on what has happened to the thread."""
        head = await self.saver.aget_tuple(self.config)
        if head is None or head.metadata.get(RUN_KEY) != self.key:
            if number == 1:
                return await self._begin(head)
            if head is None or not self._is_forgotten(head):
                raise Fail("another run has changed or deleted the thread of the graph", code="thread_changed")
            return await self._fork(at, resume)
        marks = dict(value for _, channel, value in head.pending_writes or () if channel == MARK_CHANNEL)
        if max(marks, default=0) > number or marks.get(number, resume) != resume:
            return await (self._begin(head) if number == 1 else self._fork(at, resume))
        await self._mark(number, head.checkpoint["id"], resume)
        if resume and number not in marks and head.checkpoint["id"] == at["checkpoint"]:
            return await self._stream(Command(resume=resume), self.config, {})
        # An earlier try may have delivered the answers, and LangGraph would give a repeated one to
        # the node's next interrupt. So they wait until their own interrupts come again. They wait
        # only once, because they may be the reason for the failure.
        return await self._stream(None, self.config, {id: resume[id] for id in resume if id not in at["answers"]})

    async def _begin(self, head: CheckpointTuple | None) -> Position:
        """Gives the graph its input, after the last checkpoint that the task has not forgotten."""
        kept = head
        while kept and (kept.metadata.get(START_KEY) == self.start or self._is_forgotten(kept)):
            kept = await self.saver.aget_tuple(kept.parent_config) if kept.parent_config else None
        if head and not kept:  # no fork can begin before the first checkpoint
            await self.saver.adelete_thread(self.config.get("configurable", {})["thread_id"])
        config = self._at(kept.checkpoint["id"]) if kept and kept is not head else self.config
        return await self._stream(self.input, config, {})

    def _is_forgotten(self, checkpoint: CheckpointTuple) -> bool:
        task_id, _, step = str(checkpoint.metadata.get(START_KEY)).partition(" ")
        return task_id == self.task.id and not self.task.has_step(step)

    async def _fork(self, at: Position, resume: dict[str, Any]) -> Position:
        after = await self._stream(None, self._at(at["checkpoint"]), {})
        if list(after["interrupts"].values()) == list(at["interrupts"].values()):  # only their IDs are new
            after["answers"] = dict(zip(after["interrupts"], resume.values(), strict=True))
        return after

    async def _stream(self, input: Any, config: RunnableConfig, answers: dict[str, Any]) -> Position:
        modes: Any = ["messages", "checkpoints"]
        events = self.graph.astream(
            input, config, context=self.context, stream_mode=modes, subgraphs=True, durability="sync"
        )
        self.events = cast(AsyncGenerator[Any], events)
        return await self._follow(self.events, Position(checkpoint=None, next=[], interrupts={}, answers=answers))

    async def _follow(self, events: AsyncGenerator[Any], at: Position) -> Position:
        """Sends text to the task's stream until the graph reaches a place where a step can end.

        A failed try takes its text out of the stream, but a subgraph does not repeat its finished
        nodes. So a step also ends as soon as subgraphs have saved all nodes whose text it has sent.
        """
        unsaved: set[tuple[str, ...]] = set()  # the namespaces of graphs
        async for namespace, mode, data in events:
            if mode == "messages":
                if isinstance(data[0], AIMessageChunk) and data[0].text:
                    unsaved.add(namespace)
                    await self.task.stream(str(data[0].text))
            elif not namespace:
                began = at["checkpoint"] is not None  # a stream first reports where it begins
                checkpoint = data["config"]["configurable"]["checkpoint_id"]
                at = {**at, "checkpoint": checkpoint, "next": list(data["next"])}
                if began:
                    return {**at, "answers": {}}
            elif unsaved == {namespace}:
                return at
            else:
                unsaved.discard(namespace)
        self.events = None
        state = await self.graph.aget_state(self.config)
        if state.next and not state.interrupts:
            raise _breakpoint()
        waiting = [one.name for one in state.tasks if one.interrupts]
        return {**at, "next": waiting, "interrupts": {one.id: one.value for one in state.interrupts}}

    async def _mark(self, number: int, checkpoint: str | None, resume: dict[str, Any]) -> None:
        writer = str(uuid.uuid5(uuid.UUID(self.key), str(number)))
        await self.saver.aput_writes(self._at(checkpoint), [(MARK_CHANNEL, [number, resume])], writer)

    def _at(self, checkpoint: str | None) -> RunnableConfig:
        return merge_configs(self.config, {"configurable": {"checkpoint_ns": "", "checkpoint_id": checkpoint}})


class _FinishCheck(BaseCallbackHandler):
    """Fails the node whose stream from an OpenAI API broke off. LangChain would take it as the
    answer."""

    raise_error = True
    run_inline = True

    def on_llm_end(self, response: LLMResult, **kwargs: Any) -> None:
        for generation in response.generations[0] if response.generations else ():
            if isinstance(generation, ChatGeneration):
                details = generation.message.response_metadata
                ended = details.get("finish_reason") or details.get("status")  # a chat, or a response
                if details.get("model_provider") == "openai" and not ended:
                    raise ConnectionError("the model's stream ended before its response was complete")


def _breakpoint() -> Fail:
    return unsupported("interrupt_before and interrupt_after ask no question: call interrupt() in a node")
