"""Lets the limits of a run go on counting after a wait or a crash.

LangGraph counts supersteps in memory, and middleware counts calls in untracked channels. Both begin
anew when a graph is loaded from a checkpoint. Without vectord, only an interrupt causes that. So
each checkpoint gets the counts in its metadata, and a graph takes them back unless a node of its
superstep has been interrupted. This holds for each subgraph, too.

Two kinds of notes on a checkpoint tell what has happened since: a node has been interrupted, or has
written counts.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from .hooks import Loop, Work
from .thread import Thread

COUNTS_KEY = "vectord_counts"  # in the metadata of a checkpoint
INTERRUPTED_CHANNEL = "vectord_interrupted"
WRITTEN_CHANNEL = "vectord_written"


def save(thread: Thread, loop: Loop, metadata: dict[str, Any]) -> None:
    """Adds the counts to the metadata of the checkpoint that ends a superstep."""
    metadata[COUNTS_KEY] = {"run": thread.key, "supersteps": loop.supersteps + 1, "channels": loop.counts}


async def note_writes(thread: Thread, work: Work, step: str) -> None:
    """Notes the counts that a node has written. The checkpointer drops them from its writes."""
    if work.is_checkpointed and (writes := work.written_counts):
        await thread.note(work.graph_namespace, work.checkpoint, WRITTEN_CHANNEL, step, [work.id, writes])


async def note_interrupt(thread: Thread, works: Iterable[Work], step: str) -> None:
    """Notes that the step of an interrupt follows. `works` has its node, and those around it."""
    for work in works:
        if work.kind == "node" and work.is_checkpointed:
            await thread.note(work.graph_namespace, work.checkpoint, INTERRUPTED_CHANNEL, step, [work.id, step])


def restore(thread: Thread, loop: Loop) -> None:
    """Gives a graph that continues at a checkpoint the counts that it would have without vectord."""
    saved = loop.metadata.get(COUNTS_KEY)
    if saved is None or saved["run"] != thread.key:
        return

    interrupted = {id for id, step in loop.notes(INTERRUPTED_CHANNEL) if thread.journal.has_ended(step)}
    if not interrupted:
        loop.supersteps = saved["supersteps"]
        loop.counts = saved["channels"]

    for id, writes in loop.notes(WRITTEN_CHANNEL):
        if not interrupted or id in interrupted:  # an interrupt loses the counts of its siblings
            loop.complete_writes(id, writes)
