"""Acts when a graph or a subgraph of a run begins, and when it makes a checkpoint."""

from __future__ import annotations

from typing import Any

from . import counts
from .hooks import Loop
from .nodes import Node, Run, current


def begin(loop: Loop) -> None:
    """Prepares a graph that continues. Parks the task if new code has removed the next node, because
    LangGraph would end the graph there."""
    run = _run_of(loop)
    if run is None or not loop.resumes:
        return

    if missing := loop.missing_nodes:
        run.task.park(f"the graph no longer has the node {missing[0]!r}, which comes next")
    counts.restore(run.thread, loop)


def add_metadata(loop: Loop, metadata: dict[str, Any]) -> None:
    """Completes the metadata of a new checkpoint."""
    if (run := _run_of(loop)) is not None:
        counts.save(run.thread, loop, metadata)


def _run_of(loop: Loop) -> Run | None:
    """Returns None for a graph that a node calls with a thread of its own."""
    parent = current.get()
    if isinstance(parent, Node):
        return parent.run if loop.is_subgraph else None
    return parent
