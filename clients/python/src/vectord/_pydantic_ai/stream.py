"""Shows a run in the task's stream: the model's words, its calls of tools, and their results."""

from __future__ import annotations

import contextvars
from collections.abc import AsyncIterable, AsyncIterator, Iterable
from typing import Any, NamedTuple

from pydantic_ai import (
    AgentRunResult,
    AgentStreamEvent,
    ModelMessage,
    ModelResponse,
    PartDeltaEvent,
    PartStartEvent,
    RunContext,
    TextPart,
    TextPartDelta,
    ToolCallPart,
    ToolDenied,
    ToolReturnPart,
    UnexpectedModelBehavior,
)
from pydantic_ai.messages import RetryFeedbackPart

from .._adapters import Streamed, ToolCall, parsed, stream_call, stream_result, stream_text
from . import steps
from .endings import response_in
from .run import Run

current = contextvars.ContextVar["Stream | None"]("vectord_agent_stream", default=None)


class _Open(NamedTuple):
    """A call that has no result yet."""

    label: str
    call: ToolCall


class Stream:
    """Follows one run. All chunks are sent in steps, so a replay sends none."""

    def __init__(self, run: Run, streamed: Streamed, *, holds_back: bool) -> None:
        self._run = run
        self._shows_tools = streamed is True
        self._holds_back = holds_back  # each response, until the guards have passed it
        self._output_tools: set[str] = set()  # their calls are the answer, and have no results
        self._open: dict[str, _Open] = {}  # by the provider's ids
        self._turn = 0
        self._drafts: list[str] = []  # the model's steps in this turn
        self._is_unfinished = False  # the next request of this turn continues the response
        self.is_new = False
        """The run has got beyond its stored steps."""

    # The model.

    async def before_model(self, ctx: RunContext[Any], step: str, output_tools: Iterable[str]) -> None:
        await self.show_results(ctx.messages)
        self._output_tools = set(output_tools)

        is_next_turn = ctx.run_step != self._turn
        is_rejected = _asks_again(ctx.messages) if is_next_turn else not self._is_unfinished
        if is_rejected and not steps.task().has_step(step):
            self._retract()
        if is_rejected or is_next_turn:
            self._drafts = []

        self._turn, self._is_unfinished = ctx.run_step, False
        self._drafts.append(step)

    async def passing_on(self, events: AsyncIterable[AgentStreamEvent]) -> AsyncIterator[AgentStreamEvent]:
        """Passes the live events of the model on, and shows their text."""
        async for event in events:
            if not self._holds_back:
                await stream_text(steps.task(), _text_of(event), self._run.agent)
            yield event

    async def end_response(self, stored: Any) -> None:
        """Ends the model's step, whose result is `stored`."""
        self.is_new = True
        if not self._holds_back:
            await self._show_calls(response_in(stored))

    def after_model(self, stored: Any) -> None:
        self._is_unfinished = stored.get("response", stored).get("state") == "suspended"

    async def accept(self, response: ModelResponse) -> None:
        """Notes the response whose tools the agent is about to call."""
        calls = self._calls_of(response)
        for n, call in enumerate(calls if self._shows_tools else (), 1):
            self._open[call.tool_call_id] = _Open(f"turn {self._turn}.{n}", self._run.shown_call(self._turn, call))

        async def release() -> None:
            await stream_text(steps.task(), response.text or "", self._run.agent)
            await self._show_calls(response)

        if calls and self._holds_back:
            await self._send(f"turn {self._turn} show", release)

    async def _show_calls(self, response: ModelResponse) -> None:
        for call in self._calls_of(response) if self._shows_tools else ():
            await stream_call(steps.task(), self._run.shown_call(self._turn, call), self._run.agent)

    def _calls_of(self, response: ModelResponse) -> list[ToolCallPart]:
        return [call for call in response.tool_calls if call.tool_name not in self._output_tools]

    def _retract(self) -> None:
        for step in () if self._holds_back else self._drafts:
            steps.task().retract(step)

    # Tools.

    async def show_edit(self, provider_id: str, arguments: dict[str, Any]) -> None:
        """Shows the arguments that a person has given to a call."""
        if provider_id in self._open:
            label, call = self._open[provider_id]
            edited = call._replace(arguments=arguments)
            await self._send(f"{label} show edit", lambda: stream_call(steps.task(), edited, self._run.agent))

    async def show_result(self, part: ToolReturnPart) -> None:
        if part.tool_call_id in self._open:
            label, call = self._open.pop(part.tool_call_id)
            await self._send(f"{label} show result", lambda: stream_result(steps.task(), call, *_outcome_of(part)))

    async def show_results(self, messages: list[ModelMessage]) -> None:
        """Shows the results for which the run has had no event, as when its caller iterates it."""
        for message in reversed(messages):
            if isinstance(message, ModelResponse):
                return
            for part in message.parts:
                if isinstance(part, ToolReturnPart):
                    await self.show_result(part)

    # The end.

    async def end(self, result: AgentRunResult[Any]) -> None:
        await self.show_results(result.all_messages())

        if self._holds_back and isinstance(answer := result.output, str):
            await self._send("show answer", lambda: stream_text(steps.task(), answer, self._run.agent))

    async def fail(self, error: Exception) -> None:
        """Ends the open calls. A step would count as handling the error, so that no redrive would
        try the failed step again."""
        if not self.is_new:
            return

        if isinstance(error, UnexpectedModelBehavior) and not self._open:
            self._retract()
        for _, call in self._open.values():
            await stream_result(steps.task(), call, "error", f"The run has failed with {type(error).__name__}.")

    async def _send(self, label: str, send: steps.Body) -> None:
        await steps.step(self._run.step_name(label), send)


def _text_of(event: AgentStreamEvent) -> str:
    match event:
        case PartStartEvent(part=TextPart(content=text)) | PartDeltaEvent(delta=TextPartDelta(content_delta=text)):
            return text
        case _:
            return ""


def _asks_again(messages: list[ModelMessage]) -> bool:
    """Reports whether the last request tells the model that its answer was no good."""
    return any(isinstance(part, RetryFeedbackPart) for message in messages[-1:] for part in message.parts)


def _outcome_of(part: ToolReturnPart) -> tuple[Any, Any]:
    text = part.model_response_str(wrap_if_error=False)
    if part.outcome == "denied":
        return "denied", None if text == ToolDenied().message else text
    if part.outcome != "success":
        return "error", text
    return "result", text if isinstance(part.content, str) else parsed(text or "null")
