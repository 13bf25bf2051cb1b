"""Makes steps of the application's functions around a run, so that a replay skips them."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Awaitable, Callable
from typing import Any

from pydantic import ValidationError
from pydantic_ai import InstructionPart, ModelAPIError, ModelMessage, ModelRetry, RunContext
from pydantic_ai.capabilities import AbstractCapability, ProcessHistory
from pydantic_ai.durable_exec import JSON_CODEC
from pydantic_ai.exceptions import ToolRetryError

from .. import StepPolicy
from . import run, steps

Function = Callable[..., Awaitable[Any]]

_MARK = "_is_vectord_step"


async def process_output(ctx: RunContext[Any], output: object, process: Function) -> Any:
    """Calls the output function and the validators."""

    async def call() -> dict[str, Any]:
        before = repr(output)
        try:
            result = await process(output)
        except (ModelRetry, ToolRetryError) as e:
            retry = e if isinstance(e, ModelRetry) else e.__cause__
            if not isinstance(retry, ModelRetry):
                raise
            return {"retry": retry.message}

        if result is output and repr(output) == before:
            return {}

        is_local = "<locals>" in type(output).__qualname__  # a replay could not import that class
        if is_local and type(result) is type(output):
            return {"fields": JSON_CODEC.dump(type(output), result)}
        return {"output": result}

    stored = await _call(ctx, "output", call)
    if "retry" in stored:
        raise ModelRetry(stored["retry"])
    if "fields" in stored:
        return JSON_CODEC.load(type(output), stored["fields"])
    return stored.get("output", output)


def stored_prompt(function: Any, evaluate: Function) -> Any:
    """Wraps a function for instructions or a system prompt, which `evaluate` calls with a context."""
    if hasattr(function, _MARK):
        return function

    async def prompt(ctx: RunContext[Any]) -> Any:
        if not _is_in_run():
            return await evaluate(ctx)

        async def call() -> Any:
            return JSON_CODEC.dump(str | InstructionPart | None, await evaluate(ctx))

        return JSON_CODEC.load(str | InstructionPart | None, await _call(ctx, f"prompt {prompt.__name__}", call))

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
        if not _is_in_run():
            return await original.process_history(ctx, messages)

        stored = await _call(ctx, "history", lambda: _process_history(original, ctx, messages))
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


def _is_in_run() -> bool:
    """Agents that are not durable may share a function with one that is."""
    return steps.may_store() and run.current.get() is not None


async def _call(ctx: RunContext[Any], label: str, body: steps.Body) -> Any:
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
