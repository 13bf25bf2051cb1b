"""Finds the checkpoint at which a run continues.

Usually that is the newest one. But an operator's rerun forgets steps and no checkpoints. So each
finished node leaves a mark with the name of its step on the checkpoint of its superstep. A run that
finds the marks of forgotten steps forks the thread at the oldest of them. It also goes back behind
the checkpoints of later runs that the task has forgotten. After a rerun that keeps the later steps,
the fork gets their writes from their results.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import asyncio
import functools
import math
import uuid
from typing import Any, NamedTuple

import msgspec
from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import merge_configs
from langgraph.checkpoint.base import BaseCheckpointSaver, CheckpointTuple
from langgraph.pregel import Pregel

from .. import AsyncRunningTask, Fail
from .._worker.journal import Journal
from .._worker.journal.names import WITHIN
from .._worker.policy import UNCHECKED

RUN_KEY = "vectord_run"  # in the metadata of a checkpoint
START_KEY = "vectord_start"  # there too: the task's ID, and the name of the run's first step
MARK_CHANNEL = "vectord_step"  # which no graph has, so LangGraph ignores its writes
DENIAL = " denies "  # in the name of a step, before the ID of a tool call

Graph = Pregel[Any, Any, Any, Any]


class Mark(NamedTuple):
    superstep: int
    step: str
    message_ids: list[str]
    """Of the messages whose text the step has streamed."""


class Thread:
    """The checkpoints of one run. Create it in the run's step."""

    def __init__(
        self,
        task: AsyncRunningTask,
        graph: Graph,
        saver: BaseCheckpointSaver[Any],
        config: RunnableConfig | None,
        key: str,
    ) -> None:
        self.task = task
        self.journal: Journal = task._journal  # pyright: ignore[reportPrivateUsage]
        self.graph = graph
        self.saver = saver
        self.key = key
        """Tells this run from others on the same thread."""
        self.speakers: dict[str, str] = {}
        """The steps that have streamed the text of messages, by the IDs of the messages."""

        self._step = str(task.current_step)
        self._start = f"{task.id} {self.journal.full_name('start')}"
        self._loop = asyncio.get_running_loop()
        self._superstep = 0  # the number of the newest one; LangGraph's own changes with a fork
        self._checkpoint: str | None = None  # at which that superstep has begun

        default: RunnableConfig = {"configurable": {"thread_id": f"{task.id}/{self._step}"}}
        self._config = merge_configs(default, config, {"metadata": {RUN_KEY: key, START_KEY: self._start}})

    async def open(self, input: Any) -> tuple[Any, RunnableConfig]:
        """Returns the input and the config with which the graph begins or continues."""
        head = await self.saver.aget_tuple(self._config)
        kept = head
        while kept is not None and self._is_of_forgotten_run(kept):
            kept = await self._parent(kept)

        if head is not None and kept is not None and self._is_own(kept):
            return None, await self._resume(head, kept)
        if self._has_begun():
            raise Fail("another run has changed or deleted the thread of the graph", code="thread_changed")

        if head is not None and kept is None:  # no fork can begin before the first checkpoint
            await self.saver.adelete_thread(self._config.get("configurable", {})["thread_id"])
        return input, self._config if kept is None or kept is head else self._at(kept.checkpoint["id"])

    def number_of(self, checkpoint: str) -> int:
        """Returns the number of the superstep that begins at a checkpoint."""
        if checkpoint != self._checkpoint:
            self._checkpoint = checkpoint
            self._superstep += 1
        return self._superstep

    async def mark(self, checkpoint: str, step: str, message_ids: list[str]) -> None:
        """Notes that the checkpointer is about to get the writes of a step."""
        await self.note("", checkpoint, MARK_CHANNEL, step, [self._superstep, step, message_ids])

    async def note(self, namespace: str, checkpoint: str, channel: str, step: str, value: Any) -> None:
        """Stores a value with a checkpoint, once for each channel and step. No graph has the channel."""
        config = self._at(checkpoint, namespace)
        writer = str(uuid.uuid5(uuid.UUID(self.key), f"{channel} {step}"))

        if asyncio.get_running_loop() is self._loop:
            await self.saver.aput_writes(config, [(channel, value)], writer)
        else:  # a node has called a graph with `invoke`
            await asyncio.to_thread(self.saver.put_writes, config, [(channel, value)], writer)

    @functools.cached_property
    def denials(self) -> dict[str, str | None]:
        """The reasons for which people have denied tool calls, by the IDs of the calls."""
        return stored_results(self.journal, DENIAL)

    async def deny(self, question: str, call_id: str, reason: str | None) -> None:
        """Stores a denial for the node that sends the call's result, perhaps in a later run."""
        self.denials[call_id] = await self.task.step(f"{question}{DENIAL}{call_id}", lambda: reason, policy=UNCHECKED)

    async def _resume(self, head: CheckpointTuple, newest: CheckpointTuple) -> RunnableConfig:
        """Goes back from the run's newest checkpoint to the last superstep that the task remembers."""
        target, forks = newest, newest is not head
        at: CheckpointTuple | None = newest
        is_replaced = False  # by a fork, which repeats its superstep
        remembered: tuple[str, list[Mark]] | None = None  # the last such checkpoint, and its marks
        oldest_open = self._oldest_open_superstep()

        while at is not None and self._is_own(at):
            marks = [] if is_replaced or (forks and at is target) else _marks(at)
            if not all(self.journal.has_ended(mark.step) for mark in marks):
                target, forks, remembered = at, True, None
            elif marks:
                remembered = remembered or (at.checkpoint["id"], marks)
                if marks[0].superstep <= oldest_open:
                    break

            is_replaced = at.metadata.get("source") == "fork"
            at = await self._parent(at)

        if remembered is not None:
            self._checkpoint, marks = remembered
            self._superstep = marks[0].superstep
            self.speakers = {id: mark.step for mark in marks for id in mark.message_ids}
        return self._at(target.checkpoint["id"]) if forks else self._config

    def _oldest_open_superstep(self) -> float:
        """Returns the first superstep with a step that is stored without an outcome, or infinity."""
        open_steps = (name for name in self.journal.stored_within(self._step) if not self.journal.has_ended(name))
        numbers = (name.rpartition(WITHIN)[2].partition(" ")[0] for name in open_steps)
        return min((int(number) for number in numbers if number.isdecimal()), default=math.inf)

    def _has_begun(self) -> bool:
        """Reports whether a node has run. The input may have a step before it has a checkpoint."""
        first_steps = {self.journal.full_name(name) for name in ("start", "1 input")}
        return not first_steps.issuperset(self.journal.stored_within(self._step))

    def _is_own(self, checkpoint: CheckpointTuple) -> bool:
        return checkpoint.metadata.get(RUN_KEY) == self.key

    def _is_of_forgotten_run(self, checkpoint: CheckpointTuple) -> bool:
        start = str(checkpoint.metadata.get(START_KEY))
        if start == self._start:
            return not self._is_own(checkpoint)

        task_id, _, step = start.partition(" ")
        return task_id == self.task.id and not self.journal.has_ended(step)

    async def _parent(self, checkpoint: CheckpointTuple) -> CheckpointTuple | None:
        return await self.saver.aget_tuple(checkpoint.parent_config) if checkpoint.parent_config else None

    def _at(self, checkpoint: str, namespace: str = "") -> RunnableConfig:
        return merge_configs(self._config, {"configurable": {"checkpoint_ns": namespace, "checkpoint_id": checkpoint}})


def stored_results(journal: Journal, part: str) -> dict[str, Any]:
    """Returns the results of earlier runs' steps with a part in their names, by the rest of the names."""
    steps = journal.known.by_name.values() if journal.known is not None else ()
    found = (step for step in steps if part in step.name and step.status == "completed")
    return {step.name.rpartition(part)[2]: msgspec.json.decode(step.result) for step in found}


def _marks(checkpoint: CheckpointTuple) -> list[Mark]:
    return [Mark(*value) for _, channel, value in checkpoint.pending_writes or () if channel == MARK_CHANNEL]
