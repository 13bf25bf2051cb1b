"""Tells the task's stream what an agent says and does, as far as guardrails have let it pass.

Everything is sent inside a step, so a replay sends nothing again. Usually that is the step of the
model or the tool. Whatever must wait for a guardrail gets a step of its own.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Literal

from agents import Agent, ItemHelpers

from .._adapters import Streamed, muted, stream_call, stream_result, stream_text
from .steps import Call, Steps

Outcome = tuple[Literal["result", "error", "denied"], Any]


@dataclasses.dataclass
class _Held:
    """A response that the stream does not have yet."""

    turn: int
    source: str
    text: str
    calls: list[Call]
    is_answer: bool
    """Output guardrails will judge it."""


class Reporter:
    def __init__(self, steps: Steps, stream: Streamed, agent: Agent[Any], *, guards_output: bool) -> None:
        self.stream: Streamed = False if muted.get() else stream
        self.agent = agent
        """The agent whose turn it is."""
        self.unpassed: set[int] = set()
        """The ids of the guardrails that may still stop the run, or have done so."""
        self._steps = steps
        self._guards_output = guards_output  # for all agents of the run
        self._held: list[_Held] = []

    @property
    def answer_is_guarded(self) -> bool:
        return self._guards_output or bool(self.agent.output_guardrails)

    @property
    def result_may_be_blocked(self) -> bool:
        """Whether the result of a tool may become an answer that guardrails judge."""
        return self.answer_is_guarded and self.agent.tool_use_behavior != "run_llm_again"

    # Responses of the model.

    @property
    def is_live(self) -> bool:
        """Whether the model's words may go to the stream as they come."""
        return not self.unpassed and not self.answer_is_guarded

    async def send_text(self, text: str) -> None:
        if self.stream:
            await stream_text(self._steps.task, text, self.agent.name)

    async def send_calls(self, calls: Iterable[Call], source: str | None = None) -> None:
        if self.stream is True:
            for call in calls:
                await stream_call(self._steps.task, call.visible, source or self.agent.name)

    async def responded(self, output: Sequence[Any], *, held: bool) -> None:
        """Takes the response of the present turn, once its step has ended."""
        calls = self._steps.calls
        if not held:
            for call in calls:
                call.shown = True
            return

        text = "".join(ItemHelpers.extract_text(item) or "" for item in output)
        is_answer = self.answer_is_guarded and not calls
        self._held.append(_Held(self._steps.turn, self.agent.name, text, calls, is_answer))
        await self.release()

    async def release(self, *, answers: bool = False) -> None:
        """Sends the held responses that no guardrail can block any more."""
        while self._held and not self.unpassed and (answers or not self._held[0].is_answer):
            held = self._held.pop(0)

            async def send(held: _Held = held) -> None:
                await stream_text(self._steps.task, held.text, held.source)
                await self.send_calls(held.calls, held.source)

            if self.stream:
                await self._steps.run(f"show {held.turn}", lambda: send())
            for call in held.calls:
                call.shown = True

    # Results of tools.

    async def send_result(self, call: Call, outcome: Outcome) -> bool:
        """Sends a result from within a step. Returns False if the stream lacks its call so far."""
        if call.shown and self.stream is True:
            await stream_result(self._steps.task, call.visible, *outcome)
        return call.shown

    async def report(self, call: Call, outcome: Outcome) -> None:
        """Sends a result in a step of its own, unless the stream has one."""
        if call.shown and not call.reported and self.stream is True:
            call.reported = True
            await self._steps.run(f"result {call.place}", lambda: self.send_result(call, outcome))

    async def report_change(self, call: Call) -> None:
        """Sends the arguments that a person has changed."""
        if call.shown and self.stream is True:
            await self._steps.run(f"change {call.place}", lambda: self.send_calls([call]))

    async def report_rest(self, outcome_of: Callable[[Call], Outcome]) -> None:
        """Ends the calls of the present turn that have no result in the stream."""
        for call in self._steps.calls:
            if not call.reported:
                await self.report(call, outcome_of(call))


def outcome_in(items: Sequence[Any], call: Call) -> Outcome:
    """Returns what the model reads about a call. Without the call's step, it is a refusal."""
    for item in reversed(items):
        fields: dict[str, Any] = getattr(item, "__dict__", item)  # a model or a dict
        if fields.get("call_id") == call.provider_id and "output" in fields:
            return ("result" if call.reached else "error"), fields["output"]
        if fields.get("approval_request_id") == call.provider_id:
            return "result", fields.get("output")
    return "result", None
