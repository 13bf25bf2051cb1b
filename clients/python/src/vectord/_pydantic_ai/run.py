"""One run of an agent: the names of its steps, and the calls of its model and its tools.

A step must get the same name in each replay, also if tools run in another order. So its name says
where it belongs, as in "support: turn 2.1 refund 3fa2c1".
"""

from __future__ import annotations

import asyncio
import contextvars
from typing import Any

from pydantic_ai import (
    ApprovalRequired,
    ModelMessage,
    ModelResponse,
    RunContext,
    ToolApproved,
    ToolCallPart,
    ToolDenied,
)

from .. import StepPolicy
from .._adapters import (
    ToolCall,
    arguments_digest,
    ask_approval,
    call_id,
    fitted,
    late_call,
    lost_call,
    parsed,
)
from .._calls import Level
from .._contexts import Tracker
from . import starts, steps, usage
from .earlier import digest

current = contextvars.ContextVar["Run | None"]("vectord_agent_run", default=None)


class Run:
    def __init__(self, agent: str, name: str, ctx: RunContext[Any], policy: StepPolicy, *, is_earlier: bool) -> None:
        self.agent = agent
        self.name = name
        self.run_id = ctx.run_id
        self.tool_policy = policy
        self.is_earlier = is_earlier
        """It has the earlier format, in which hooks are no steps."""
        self.tracker = Tracker.of(steps.task(), ctx.deps)
        self._id = call_id(steps.task(), name)

    # Names.

    def step_name(self, label: str) -> str:
        return fitted(Level.of(steps.task()).use_name(f"{self.name}: {label}"))

    def has_stored(self, label: str) -> bool:
        """Reports whether the task has the step that the next use of a label would name."""
        name = Level.of(steps.task()).next_name(f"{self.name}: {label}")
        return steps.task().has_step(fitted(name))

    def shown_call(self, turn: int, call: ToolCallPart) -> ToolCall:
        """Returns a call as people see it. Providers repeat their ids from turn to turn."""
        return ToolCall(digest([self._id, turn, call.tool_call_id]), call.tool_name, parsed(call.args))

    # The model.

    def before_model(self, ctx: RunContext[Any]) -> None:
        """Parks the task if this replay has skipped a stored call of the last turn, or its changes."""
        self.tracker.check()
        for n, call in enumerate(last_calls(ctx.messages), 1):
            step = f"{self.name}: {_call_label(ctx.run_step - 1, n, call.tool_name, call)}"
            is_skipped = Level.of(steps.task()).next_name(step) == step
            if is_skipped and steps.task().has_step(fitted(step)):
                steps.task().park(lost_call(step))

    # Tools, and other functions of the application.

    async def call_tool(self, ctx: RunContext[Any], tool: str, body: steps.Body, policy: StepPolicy) -> Any:
        approval, label = _labels(ctx, tool, ctx.tool_call_id or "")
        if not self.has_stored(label):
            if self.has_stored(approval):  # earlier code has asked, so the answer counts
                raise ApprovalRequired
            if self.has_stored(f"turn {ctx.run_step + 1} model"):
                steps.task().park(late_call(self.step_name(label)))

        return await self.call(ctx, label, body, policy)

    async def call(self, ctx: RunContext[Any], label: str, body: steps.Body, policy: StepPolicy) -> Any:
        """Runs a function as a step, and stores what it does to the usage and the deps as well."""
        has_run = False

        async def run() -> Any:
            nonlocal has_run
            has_run = True
            starts.flow.set((steps.task().current_step, asyncio.current_task()))

            with usage.measured(ctx.usage) as spent:
                result, changes = await self.tracker.record(body())
            effects = {"usage": dict(spent), "deps": changes}
            return {"result": result} | {name: effect for name, effect in effects.items() if effect}

        stored = await steps.unit(self.step_name(label), run, policy)
        if not has_run:
            usage.add(ctx.usage, stored.get("usage", {}))
        self.tracker.apply(stored.get("deps", []))
        return stored["result"]

    async def ask(self, ctx: RunContext[Any], call: ToolCallPart) -> ToolApproved | ToolDenied:
        approval, label = _labels(ctx, call.tool_name, call.tool_call_id)
        if self.has_stored(label) and not self.has_stored(approval):  # earlier code has called it unasked
            return ToolApproved()

        decision = await ask_approval(steps.task(), self.step_name(approval), self.shown_call(ctx.run_step, call))
        if decision.type == "approve":
            return ToolApproved(override_args=decision.arguments)
        return ToolDenied(decision.message) if decision.message else ToolDenied()


def last_calls(messages: list[ModelMessage]) -> list[ToolCallPart]:
    response = next((one for one in reversed(messages) if isinstance(one, ModelResponse)), None)
    return response.tool_calls if response else []


def _labels(ctx: RunContext[Any], tool: str, provider_id: str) -> tuple[str, str]:
    """Returns the labels of a tool call's approval and of its step. They leave out the call's id if
    they can, because the model gives the same call another one after a rerun."""
    turn = ctx.run_step
    for n, call in enumerate(last_calls(ctx.messages), 1):
        if call.tool_call_id == provider_id:
            return f"turn {turn}.{n} approve {tool}", _call_label(turn, n, tool, call)
    return f"turn {turn} approve {tool} {provider_id}", f"turn {turn} {tool} {provider_id}".rstrip()


def _call_label(turn: int, position: int, tool: str, call: ToolCallPart) -> str:
    return f"turn {turn}.{position} {tool} {arguments_digest(call.args)}"
