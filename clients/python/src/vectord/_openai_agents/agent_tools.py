"""Reaches the agents in the tools that `Agent.as_tool` makes.

Such a tool passes its agent to `Runner`, where no copy can take its place. So this module wraps the
SDK's default runner. The wrapper changes only the run that a tool's step has announced.
"""

from __future__ import annotations

import contextlib
import contextvars
from collections.abc import Callable, Generator
from typing import Any

import agents
from agents.run import AgentRunner, get_default_agent_runner, set_default_agent_runner
from agents.tool_context import ToolContext

from .._adapters import setting

Start = Callable[[agents.Agent[Any], Any, dict[str, Any]], Any]
"""Starts a durable run of an agent, with an input and the options of `Runner`."""

_announced = contextvars.ContextVar[list[Start] | None]("vectord_agent_tool", default=None)


@contextlib.contextmanager
def intercepted(start: Start) -> Generator[None]:
    """Gives `start` the run of the agent tool that the block invokes."""
    runner = get_default_agent_runner()
    if not isinstance(runner, _Runner):
        set_default_agent_runner(_Runner(runner))

    with setting(_announced, [start]):
        yield


def _claim(options: dict[str, Any]) -> Start | None:
    announced = _announced.get()
    is_of_tool = isinstance(options.get("context"), ToolContext)  # and not of its `input_builder`
    return announced.pop() if announced and is_of_tool else None


class _Runner(AgentRunner):
    def __init__(self, runner: AgentRunner) -> None:
        self._runner = runner

    async def run(self, starting_agent: agents.Agent[Any], input: Any, **options: Any) -> Any:
        if (start := _claim(options)) is None:
            return await self._runner.run(starting_agent, input, **options)
        return await start(starting_agent, input, options).finish()

    def run_streamed(self, starting_agent: agents.Agent[Any], input: Any, **options: Any) -> Any:
        if (start := _claim(options)) is None:
            return self._runner.run_streamed(starting_agent, input, **options)
        return start(starting_agent, input, options)

    def run_sync(self, starting_agent: agents.Agent[Any], input: Any, **options: Any) -> Any:
        return self._runner.run_sync(starting_agent, input, **options)
