"""Makes steps of the application's functions around a run, so that a replay skips them."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Awaitable, Callable
from typing import Any

from pydantic import ValidationError
from pydantic_ai import Agent, InstructionPart, ModelAPIError, ModelMessage, RunContext, exceptions
from pydantic_ai.capabilities import AbstractCapability, ProcessHistory
from pydantic_ai.durable_exec import JSON_CODEC
from pydantic_ai.models import Model
from pydantic_ai.toolsets import AbstractToolset

from .. import StepPolicy, _hooks
from . import run, steps

Function = Callable[..., Awaitable[Any]]

_MARK = "_is_vectord_step"
_RESOURCES = (Model, Agent, AbstractToolset, RunContext)
_SIGNALS = (
    *(exceptions.SkipModelRequest, exceptions.SkipToolValidation, exceptions.SkipToolExecution),
    *(exceptions.ModelRetry, exceptions.RetryModelRequest, exceptions.ToolFailed),
    *(exceptions.ApprovalRequired, exceptions.CallDeferred),
)


def stored_prompt(function: Any, evaluate: Function) -> Any:
    """Wraps a function for instructions or a system prompt, which `evaluate` calls with a context."""
    if hasattr(function, _MARK):
        return function

    async def prompt(ctx: RunContext[Any]) -> Any:
        if not is_in_run():
            return await evaluate(ctx)

        async def text() -> Any:
            return JSON_CODEC.dump(str | InstructionPart | None, await evaluate(ctx))

        return JSON_CODEC.load(str | InstructionPart | None, await call(ctx, f"prompt {prompt.__name__}", text))

    functools.update_wrapper(prompt, function, assigned=("__name__", "__qualname__"), updated=())
    delattr(prompt, "__wrapped__")  # or else it would seem to have the function's parameters
    setattr(prompt, _MARK, True)
    return prompt


def store_history_processor(capability: AbstractCapability[Any]) -> None:
    """Wraps the function of a `ProcessHistory`."""
    if not isinstance(capability, ProcessHistory) or hasattr(capability.processor, _MARK):
        return
    original = ProcessHistory[Any](capability.processor)

    async def processor(ctx: RunContext[Any], messages: list[ModelMessage]) -> list[ModelMessage]:
        if not is_in_run():
            return await original.process_history(ctx, messages)

        stored = await call(ctx, "history", lambda: _process_history(original, ctx, messages))
        if stored["length"] != len(messages):
            steps.task().park(f"a history processor has had {stored['length']} messages, and gets {len(messages)} now")
        return [
            messages[one] if isinstance(one, int) else JSON_CODEC.load(ModelMessage, one) for one in stored["messages"]
        ]

    setattr(processor, _MARK, True)
    capability.processor = processor


async def _process_history(
    processor: ProcessHistory[Any], ctx: RunContext[Any], messages: list[ModelMessage]
) -> dict[str, Any]:
    """Returns indexes for the unchanged messages, so that a long run is not stored in each turn."""
    before = {id(one): (index, JSON_CODEC.dump(ModelMessage, one)) for index, one in enumerate(messages)}

    processed: list[Any] = []
    for message in await processor.process_history(ctx, list(messages)):
        index, old = before.get(id(message), (None, None))
        new = JSON_CODEC.dump(ModelMessage, message)
        processed.append(index if new == old else new)
    return {"length": len(messages), "messages": processed}


def stored_hook(hook: Function, name: str, owner: object) -> Function:
    """Wraps a method of a capability. `owner` is None if it only calls the application's functions."""

    async def step(ctx: RunContext[Any], *args: Any, **kwargs: Any) -> Any:
        running, function = run.current.get(), functools.partial(hook, ctx, *args, **kwargs)
        if running is None or running.run_id != ctx.run_id or running.is_earlier or ctx.partial_output:
            return await function()

        label = f"hook {name} {kwargs['call'].tool_call_id}" if "call" in kwargs else f"hook {name}"
        queue = _Queue(ctx)
        arguments = [*args, *kwargs.values(), ctx.messages, queue.own]
        watched = functools.partial(queue.watch, function)
        one = _hooks.Hook(watched, arguments, owner, _RESOURCES, _SIGNALS, passes_variables=".before_" in name)
        try:
            return await _hooks.once(one, running.tracker, functools.partial(call, ctx, label))
        finally:
            queue.restore()

    return step


class _Queue:
    """The messages that a hook enqueues. Parallel calls of tools share the run's queue."""

    def __init__(self, ctx: RunContext[Any]) -> None:
        self._all: Any = ctx.pending_messages
        self._order = ctx._tool_call_order()  # pyright: ignore[reportPrivateUsage]
        self._has_run = False
        self.own: list[Any] = self._all if self._order is None else []

    async def watch(self, hook: steps.Body) -> Any:
        if self._order is None:
            return await hook()

        before, self._has_run = {one.enqueue_id for one in self._all}, True
        try:
            return await hook()
        finally:
            new = (one for one in self._all if one.enqueue_id not in before)
            self.own += [one for one in new if self._all._call_order.get(one.enqueue_id) == self._order]

    def restore(self) -> None:
        for message in () if self._order is None or self._has_run else self.own:
            self._all.append_in_call_order(message, self._order)


def is_in_run() -> bool:
    """Agents that are not durable may share a function with one that is."""
    return steps.may_store() and run.current.get() is not None


async def call(ctx: RunContext[Any], label: str, body: steps.Body) -> Any:
    """Runs a function as a step of the current turn."""
    running = run.current.get()
    assert running is not None
    return await running.call(ctx, f"turn {ctx.run_step} {label}", body, _policy(running.tool_policy))


def _policy(tools: StepPolicy) -> StepPolicy:
    """Such functions are retried like tools, but the verdict of a guardrail is final."""

    def is_temporary(error: Exception) -> bool:
        is_of_framework = type(error).__module__.startswith("pydantic_ai") and not isinstance(error, ModelAPIError)
        is_verdict = is_of_framework or isinstance(error, ValidationError)
        return not is_verdict and tools.retry_if is not None and tools.retry_if(error)

    return dataclasses.replace(tools, retry_if=is_temporary)
