"""Describes what a run begins with, so that a replay finds its steps. `_calls` has the rule."""

from __future__ import annotations

import asyncio
import contextvars
import threading
import traceback
from collections.abc import Iterator
from typing import Any, NamedTuple

from pydantic_ai import ModelMessage, RunContext, TextPart, ToolCallPart, ToolReturnPart, UserPromptPart

from .. import RunningTask
from .._adapters import parsed
from .._calls import Identity, Level
from . import earlier, steps
from .earlier import as_json, digest

# The options of a run that are no input, but in which interchangeable runs must not differ.
_SETTINGS = (
    *("model", "model_settings", "instructions", "output_type", "toolsets", "capabilities"),
    *("deferred_tool_results", "workspace", "spec"),
)


class Given(NamedTuple):
    """What the caller of a run has passed. No hook sees it before the run's first step."""

    options: dict[str, Any]
    instructions: list[str]
    """The texts, and the names of the functions."""
    in_branch: bool


given = contextvars.ContextVar[Given]("vectord_run_options")

flow = contextvars.ContextVar[tuple[str | None, object]]("vectord_flow", default=(None, None))
"""The step of a tool, and the asyncio task in which the adapter has called its function."""


async def begin(agent: str, ctx: RunContext[Any]) -> tuple[str, bool]:
    """Returns the text that begins the names of a run's steps, and whether it has the earlier format."""
    options, instructions, in_branch = given.get()
    run_id = None if (ctx.run_id or "").startswith(_run_id_prefix()) else ctx.run_id
    prompt = as_json([list(_said_in(ctx.messages)), instructions, ctx.prompt])

    identity = Identity(
        agent,
        input=[prompt, ctx.model.model_name if options.get("model") else None],
        remedy="give the run a run_id",
        in_branch=in_branch,
        name=run_id and f"{agent} {run_id}",
        context=ctx.deps,
        objects=[ctx.agent, *map(options.get, _SETTINGS)],
    )
    call = Level.of(steps.task()).open(identity)

    starts = [] if call.is_stored else earlier.unreached_starts()
    if name := await earlier.continued(call, starts, ctx, run_id, prompt):
        return name, True
    return await call.begin(agent, older=[start.step for start in starts]), False


def new_run_id() -> str:
    """Returns the default id of a run."""
    return Level.of(steps.task()).use_name(_run_id_prefix() + (" in a branch" if given.get().in_branch else ""))


def _run_id_prefix() -> str:
    task = steps.task()
    return f"{task.id} run" if task.current_step is None else f"{task.id} {digest(task.current_step)} run"


def is_in_branch() -> bool:
    """Like `task.in_branch`, but the event loop of `run_sync` alone makes no branch."""
    task, (step, function) = steps.task(), flow.get()
    if step is not None and step == task.current_step:
        return asyncio.current_task() is not function

    if isinstance(task, RunningTask) and threading.get_ident() == task._thread:  # pyright: ignore[reportPrivateUsage]
        # The loop of `run_sync` may still have tasks of earlier runs, which are no branches.
        is_in_run_sync = any(frame.f_code.co_name == "run_sync" for frame, _ in traceback.walk_stack(None))
        return not is_in_run_sync and len(asyncio.all_tasks()) > 1
    return task.in_branch


def _said_in(history: list[ModelMessage]) -> Iterator[Any]:
    """Yields what the user, the model and tools have said. Ids and times differ between replays."""
    for part in (part for message in history for part in message.parts):
        if isinstance(part, UserPromptPart | TextPart):
            yield part.content
        elif isinstance(part, ToolCallPart):
            yield [part.tool_name, parsed(part.args)]
        elif isinstance(part, ToolReturnPart):
            yield part.model_response_str()
