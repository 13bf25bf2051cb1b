"""Makes a step of each output function, action of a choice, and output validator.

Pydantic AI has one hook around all of them. With one step for that hook, the failure of a validator
would repeat the function's effect. So the hook only notes the output, and `internals` wraps the
functions that call the application's code.
"""

from __future__ import annotations

import contextvars
from typing import Any, NamedTuple

from pydantic_ai import ModelRetry, RunContext
from pydantic_ai.durable_exec import JSON_CODEC
from pydantic_ai.exceptions import ToolRetryError

from .._adapters import setting
from . import functions, steps


class Processed(NamedTuple):
    """The model's output, while a durable run processes it."""

    ctx: RunContext[Any]
    output: object


current = contextvars.ContextVar[Processed | None]("vectord_agent_output", default=None)


async def call_function(function: steps.Body) -> Any:
    """Calls an output function or the action of a choice."""
    processed = current.get()
    if processed is None:
        return await function()
    return await _call(processed.ctx, "output", function, processed.output)


async def call_validator(name: str, validator: steps.Body, output: object) -> Any:
    processed = current.get()
    if processed is None:
        return await validator()
    return await _call(processed.ctx, f"validate {name}", validator, output)


async def _call(ctx: RunContext[Any], label: str, function: steps.Body, output: object) -> Any:
    """Runs a function that gets `output` as a step."""
    stored = await functions.call(ctx, label, lambda: _outcome_of(function, output))

    if "retry" in stored:
        raise ModelRetry(stored["retry"])
    if "fields" in stored:
        return JSON_CODEC.load(type(output), stored["fields"])
    return stored.get("output", output)


async def _outcome_of(function: steps.Body, output: object) -> dict[str, Any]:
    """Calls a function, and returns its outcome in a form that a step can store."""
    before = repr(output)
    try:
        with setting(current, None):  # the function may run an agent that is not durable
            result = await function()
    except (ModelRetry, ToolRetryError) as e:
        retry = e if isinstance(e, ModelRetry) else e.__cause__
        if not isinstance(retry, ModelRetry):
            raise
        return {"retry": retry.message}

    is_unchanged = result is output and repr(output) == before
    if is_unchanged:
        return {}

    is_local = "<locals>" in type(output).__qualname__  # a replay could not import that class
    if is_local and type(result) is type(output):
        return {"fields": JSON_CODEC.dump(type(output), result)}
    return {"output": result}
