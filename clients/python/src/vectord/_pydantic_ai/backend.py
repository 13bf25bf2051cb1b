"""Runs the operations that Pydantic AI hands to a durable engine as steps."""

from __future__ import annotations

import datetime
from collections.abc import Awaitable, Callable
from typing import Any, cast

from pydantic import JsonValue
from pydantic_ai import RunContext
from pydantic_ai.durable_exec import (
    DurableOperationId,
    EventStreamHandlerId,
    ExternalEventError,
    ExternalEventWaiter,
    JournalCallableOperationBackend,
    ModelRequestId,
    ToolsetCallToolId,
)
from pydantic_ai.models import ModelRequestParameters

from .. import StepPolicy
from .._adapters import awaited, fitted
from .._calls import Level
from . import endings, run, steps, stream
from .earlier import digest


class Backend(JournalCallableOperationBackend[StepPolicy]):
    stores_events = False
    """Only the user's handler needs a step for each event between the model's calls."""

    async def execute(
        self,
        *,
        operation_id: DurableOperationId,
        name: str,
        body: steps.Body,
        cache_key: tuple[object, ...],
        config: StepPolicy,
    ) -> object:
        is_unwanted_event = isinstance(operation_id, EventStreamHandlerId) and not self.stores_events
        if is_unwanted_event or not steps.may_store():
            return await body()

        running = run.current.get()
        ctx = next((cast(RunContext[Any], one) for one in cache_key if isinstance(one, RunContext)), None)
        if running is None or ctx is None:
            return await steps.unit(step_name(name), body, config)

        if isinstance(operation_id, ModelRequestId):
            whole = endings.whole(body) if operation_id.streaming else body
            return await _call_model(running, ctx, cache_key, whole, config)
        if isinstance(operation_id, ToolsetCallToolId):
            return await running.call_tool(ctx, ctx.tool_name or name, _noted(body), config)

        label = f"turn {ctx.run_step} {name} {ctx.tool_call_id or ''}".rstrip()
        if config.has_steps or isinstance(operation_id, EventStreamHandlerId):  # the application's code
            return await running.call(ctx, label, body, config)
        return await steps.unit(running.step_name(label), body, config)


async def _call_model(
    running: run.Run, ctx: RunContext[Any], request: tuple[object, ...], body: steps.Body, policy: StepPolicy
) -> object:
    _, _, _, parameters, *_ = request
    assert isinstance(parameters, ModelRequestParameters)
    running.before_model(ctx)

    name, shown = running.step_name(f"turn {ctx.run_step} model"), stream.current.get()
    if shown is None:
        return await steps.unit(name, body, policy)

    async def call() -> object:
        stored = await body()
        await shown.end_response(stored)
        return stored

    await shown.before_model(ctx, name, (tool.name for tool in parameters.output_tools))
    stored = await steps.unit(name, call, policy)
    shown.after_model(stored)
    return stored


def _noted(body: steps.Body) -> steps.Body:
    """Tells the stream when a tool really runs."""
    shown = stream.current.get()

    async def call() -> object:
        if shown is not None:
            shown.is_new = True
        return await body()

    return call


def step_name(label: str) -> str:
    """Names a step that may also come before a run has begun."""
    running = run.current.get()
    return fitted(Level.of(steps.task()).use_name(label)) if running is None else running.step_name(label)


class MessageWaiter(ExternalEventWaiter):
    """Waits for an external event as a message. Its token is "TASK_ID:TOPIC"."""

    async def wait(
        self, name: str, *, ask: Callable[[str], Awaitable[JsonValue]], timeout: datetime.timedelta | None
    ) -> JsonValue:
        task, step = steps.task(), step_name(name)
        topic = digest([task.current_step, step])

        policy = steps.for_application(None, has_steps=False)
        answer = await steps.unit(step_name(f"{name} ask"), lambda: ask(f"{task.id}:{topic}"), policy)
        if answer is not None:
            return answer

        try:
            return await awaited(task.receive, step, topic=topic, timeout=timeout)
        except TimeoutError as e:
            raise ExternalEventError(f"no answer has come within {timeout}") from e
