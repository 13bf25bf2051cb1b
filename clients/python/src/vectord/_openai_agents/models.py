"""Makes each call of a model a step."""

from __future__ import annotations

import asyncio
import copy
import functools
from collections.abc import AsyncIterator
from typing import Any

import agents
from agents import Model
from agents.exceptions import ModelTimeoutError
from agents.models.chatcmpl_stream_handler import ChatCmplStreamHandler
from openai.types.responses import ResponseCompletedEvent

from .._adapters import in_model_step, lost_call, setting
from .proxy import Proxy
from .reporter import Reporter
from .steps import Steps


class Models:
    """Makes the copies of models for one run."""

    def __init__(self, steps: Steps, reporter: Reporter) -> None:
        self.timeout: float | None = None
        """That of the present agent's ModelSettings. The SDK must not see it, because it would
        count a step's retries, too."""
        self._steps = steps
        self._reporter = reporter

    def provider(self, provider: agents.ModelProvider) -> Any:
        """Copies the models that agents choose by name."""

        def get_model(model_name: str | None) -> Model:
            return self.model(provider.get_model(model_name))

        return Proxy(provider, get_model=get_model)

    def model(self, model: Model) -> Model:
        async def stream_response(*args: Any, **kwargs: Any) -> AsyncIterator[ResponseCompletedEvent]:
            settings = next(one for one in (*args, *kwargs.values()) if isinstance(one, agents.ModelSettings))
            offered = _tool_names(*args, *kwargs.values())

            async def call() -> Any:
                fields = await self._call(model.stream_response(*args, **kwargs), settings)
                called = {call.tool for call in self._steps.calls_in(fields["event"].response.output)}
                return fields | {"tools": sorted(called & offered)}

            name, self._steps.calls = self._steps.next("model"), []
            stored = await self._steps.run(name, call)
            if gone := set(stored["tools"]) - offered:  # the SDK would blame the model
                self._steps.task.park(f"{lost_call(self._steps.full(name))}: {min(gone)}")

            output = stored["event"].response.output
            self._steps.calls = self._steps.calls_in(output)
            await self._reporter.responded(output, held=stored["held"])
            yield stored["event"]

        durable = copy.copy(model)
        durable.stream_response = stream_response
        return durable

    async def _call(self, events: AsyncIterator[Any], settings: agents.ModelSettings) -> dict[str, Any]:
        _require_finish_reasons()
        limit = asyncio.timeout(self.timeout)
        try:
            async with limit:
                with setting(in_model_step, True):
                    return await self._forward(events, settings)
        except Exception as e:
            self._steps.task.retract()  # also after the last try, for the sake of a fallback
            if self.timeout is not None and limit.expired():
                raise ModelTimeoutError(self.timeout) from e
            raise

    async def _forward(self, events: AsyncIterator[Any], settings: agents.ModelSettings) -> dict[str, Any]:
        """Sends a response to the task's stream, unless it must be held back. Returns the event
        that has all of it."""
        reporter = self._reporter
        completed = None
        unsent: list[str] = []

        async for event in events:
            if event.type == "response.output_text.delta":
                unsent.append(event.delta)
            elif isinstance(event, ResponseCompletedEvent):
                completed = event

            if unsent and reporter.is_live:
                await reporter.send_text("".join(unsent))
                unsent.clear()

        # A library between the SDK and the provider may invent a finish reason, but no usage.
        if completed is None or (settings.include_usage and completed.response.usage is None):
            raise agents.ModelBehaviorError("the model's stream ended before its response was complete")

        held = not reporter.is_live
        if not held:
            await reporter.send_text("".join(unsent))
            await reporter.send_calls(self._steps.calls_in(completed.response.output))
        return {"event": completed, "held": held}


@functools.cache
def _require_finish_reasons() -> None:
    """For other providers than OpenAI, the SDK would complete a chat that broke off."""
    handle: Any = vars(ChatCmplStreamHandler)["handle_stream"].__func__

    def strictly(*args: Any, **kwargs: Any) -> Any:
        return handle(*args, **kwargs | ({"require_finish_reason": True} if in_model_step.get() else {}))

    ChatCmplStreamHandler.handle_stream = classmethod(strictly)  # pyright: ignore[reportAttributeAccessIssue]


def _tool_names(*arguments: Any) -> set[str]:
    """Returns the names of the function tools and handoffs among the arguments of a model call."""
    items: list[Any] = [item for argument in arguments if isinstance(argument, list) for item in argument]  # pyright: ignore
    tools = {item.name for item in items if isinstance(item, agents.FunctionTool)}
    return tools | {item.tool_name for item in items if isinstance(item, agents.Handoff)}
