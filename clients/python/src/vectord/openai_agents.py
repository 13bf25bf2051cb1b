"""Agents of the OpenAI Agents SDK run as the steps of a task.

    pip install './clients/python[openai-agents]'

The SDK has no extension point for this. So `run` gives it shallow copies of agents, models and
tools, in which the methods that cost money or have effects are steps. Unlike a wrapper, a copy
keeps the class and the settings from which the SDK builds its requests.
"""

from __future__ import annotations

import json
from typing import Any, TypeVar, Unpack

import agents
from agents.items import TResponseInputItem
from agents.run_config import RunOptions

from . import AsyncRunningTask, StepPolicy
from ._adapters import DELEGATE_DESCRIPTION, NotDelegated, Streamed, checked_stream, delegate, unsupported
from ._openai_agents.runs import Run
from ._openai_agents.steps import Steps
from ._options import ChildOptions

__all__ = ["delegation_tool", "run"]

T = TypeVar("T")


async def run(
    task: AsyncRunningTask,
    agent: agents.Agent[T],
    input: str | list[TResponseInputItem],
    *,
    name: str | None = None,
    policy: StepPolicy | None = None,
    stream: Streamed = True,
    **options: Unpack[RunOptions[T]],
) -> agents.RunResultStreaming:
    """Runs an agent to its end like `Runner.run`, and takes the same options.

    Each call of a model, a tool, a guardrail or a hook is a step with the given `policy`. Only those
    of a model are retried, unless the policy has `retries` or `retry_if`. The task's stream gets the
    text and the tool calls, with `stream="text"` only the text, and with False nothing. A replay
    finds the run by its `name`, or else by its agent, its input and its context.
    """
    if not isinstance(task, AsyncRunningTask):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise unsupported("an agent needs an async function that takes a vectord.AsyncRunningTask")

    shown = checked_stream(stream)
    steps = await Steps.begin(task, name, policy or StepPolicy(), agent, input, dict(options))
    return await Run(steps, shown, agent, input, dict(options)).finish()


def delegation_tool(
    name: str = "delegate", description: str = DELEGATE_DESCRIPTION, **options: Unpack[ChildOptions]
) -> agents.FunctionTool:
    """Returns a tool with which a model gives a job to the function or agent that fits it. The
    options are those of `task.delegate`. If the job has no result, the model reads why."""

    async def give(job: str) -> str:
        result = await delegate(job, options)
        return result if isinstance(result, str) else json.dumps(result, ensure_ascii=False)

    def explain(_: agents.RunContextWrapper[Any], error: Exception) -> str:
        if isinstance(error, (NotDelegated, agents.ModelBehaviorError)):
            return str(error)
        raise error

    return agents.function_tool(
        give, name_override=name, description_override=description, failure_error_function=explain
    )
