"""Turns the interrupts of a node into questions.

LangGraph never learns of an interrupt. The node's step stores it, asks, and runs the node again
with all answers so far. A replay finds the stored interrupts first, so the code before an
`interrupt()` runs as often as without vectord.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, TypedDict

from langchain_core.messages import AIMessage, ToolMessage
from langgraph.types import Interrupt

from .. import Fail
from .._adapters import Decision, ToolCall, ask_approval, call_id, unsupported
from .._worker.policy import UNCHECKED
from .._worker.waits import Audience
from .hooks import Work
from .messages import calls_of, find_call, history, messages_in
from .thread import Thread

AudienceOption = Audience | Callable[[Any], Audience | None] | None

CHOICE_OF = {"approve": "approve", "edit": "approve", "reject": "deny", "respond": "respond"}
"""The choice for each decision of LangChain's HumanInTheLoopMiddleware."""


class Review(TypedDict):
    """A tool call for which the middleware wants a decision."""

    call: list[Any]
    """The fields of a ToolCall."""
    provider_id: str
    decisions: list[str]


class Asked(TypedDict):
    """An interrupt, as its step stores it."""

    position: int
    """Of its answer. If the node refuses an answer, the next interrupt has the same position."""
    value: Any
    reviews: list[Review]
    is_batch: bool


class Questions:
    """The interrupts of one node, and their answers."""

    def __init__(self, thread: Thread, audience: AudienceOption, work: Work) -> None:
        self.answers: list[Any] = []
        self.changed: dict[str, ToolCall] = {}
        """The calls whose arguments a person has changed, by the provider's IDs."""

        self._thread = thread
        self._task = thread.task
        self._audience: AudienceOption = audience
        self._work = work
        self._asked: list[Asked] = []
        self._refused: dict[str, str] = {}  # the tools that must not run, by the IDs of their calls

    async def load(self) -> None:
        """Gets the answers to all stored interrupts. It waits for those that are missing."""
        self.answers, self.changed, self._asked, self._refused = [], {}, [], {}

        journal = self._thread.journal
        while journal.has_ended(journal.full_name(self.next_step)):
            asked = await self._task.step(self.next_step, _gone, returns=Asked, policy=UNCHECKED)
            self._asked.append(asked)
            self.answers[asked["position"] :] = [await self._ask(f"question {len(self._asked)}", asked)]

    async def add(self, interrupts: Sequence[Interrupt]) -> None:
        """Stores a new interrupt."""
        if not interrupts:
            raise breakpoint_error()

        value = interrupts[0].value
        reviews = self._reviews(interrupts[0])
        is_batch = bool(reviews) and "action_requests" in value
        position = len(self.answers)
        await self._store(
            Asked(position=position, value=None if reviews else value, reviews=reviews, is_batch=is_batch)
        )

    async def repeat(self) -> None:
        """Stores the last interrupt once more, because its answer does not fit its schema."""
        await self._store(self._asked[-1])

    def check_call(self, provider_id: str | None) -> None:
        """Parks the task before a refused call. New code may have removed the interrupt, and then
        nothing reads the answer."""
        if provider_id and provider_id in self._refused:
            self._task.park(f"the graph would call the tool {self._refused[provider_id]!r}, although it was denied")

    def check_denials(self) -> None:
        """Parks the task if the finished node has left a refused call to a later node."""
        answered = {one.tool_call_id for one in messages_in(list(self._work.writes)) if isinstance(one, ToolMessage)}
        for provider_id in self._refused.keys() - answered:
            self.check_call(provider_id)

    @property
    def next_step(self) -> str:
        """The name of the step that stores the next interrupt."""
        return f"interrupt {len(self._asked) + 1}"

    async def _store(self, asked: Asked) -> None:
        await self._task.step(self.next_step, lambda: asked, returns=Asked, policy=UNCHECKED)

    async def _ask(self, name: str, asked: Asked) -> Any:
        if not asked["reviews"]:
            return await self._task.ask(asked["value"], name=name, audience=self._audience_of(asked["value"]))
        if not asked["is_batch"]:
            return await self._decide(name, asked["reviews"][0])

        decisions = [self._decide(f"{name}.{n}", review) for n, review in enumerate(asked["reviews"], 1)]
        return {"decisions": await asyncio.gather(*decisions)}

    async def _decide(self, name: str, review: Review) -> dict[str, Any]:
        """Asks about a call, and returns the decision as the middleware takes it."""
        call, allowed = ToolCall(*review["call"]), review["decisions"]
        choices = list(dict.fromkeys(choice for decision, choice in CHOICE_OF.items() if decision in allowed))
        audience = self._audience_of(call._asdict())
        decision = await ask_approval(
            self._task, name, call, choices=choices, may_edit="edit" in allowed, audience=audience
        )

        if decision.type == "deny":
            await self._thread.deny(name, call.id, decision.message or None)

        provider_id = review["provider_id"]
        self._refused.pop(provider_id, None)  # an earlier answer may have been invalid
        self.changed.pop(provider_id, None)
        if decision.type != "approve":
            self._refused[provider_id] = call.tool
        elif decision.arguments is not None:
            self.changed[provider_id] = call._replace(arguments=decision.arguments)
        return _translated(decision, call, allowed)

    def _audience_of(self, question: Any) -> Audience | None:
        return self._audience(question) if callable(self._audience) else self._audience

    def _reviews(self, interrupt: Interrupt) -> list[Review]:
        """Returns the calls in an interrupt of the middleware, which has two forms."""
        messages = history(self._work)
        match interrupt.value:
            case {"type": "tool_approval", "tool_call_id": id, "name": tool, "args": arguments}:
                decisions = _decisions_in(interrupt.response_schema) or ["approve", "reject"]
                return [self._review(find_call(self._task.id, messages, id), id, tool, arguments, decisions)]
            case {"action_requests": [*requests], "review_configs": [*configs]}:
                last = next((one for one in reversed(messages) if isinstance(one, AIMessage)), AIMessage(""))
                return self._batch(calls_of(self._task.id, last), requests, configs)
            case _:
                return []

    def _batch(self, calls: dict[str, ToolCall], requests: list[Any], configs: list[Any]) -> list[Review]:
        """Finds the call of each request. Requests have no IDs, but the order of the calls."""
        allowed = {config["action_name"]: config["allowed_decisions"] for config in configs}
        reviews: list[Review] = []
        for request in requests:
            tool, arguments = request["name"], request["args"]
            id = next((id for id, call in calls.items() if (call.tool, call.arguments) == (tool, arguments)), "")
            reviews.append(self._review(calls.pop(id, None), id, tool, arguments, allowed[tool]))
        return reviews

    def _review(self, call: ToolCall | None, provider_id: str, tool: str, arguments: Any, decisions: Any) -> Review:
        id = call_id(self._task, ascii([len(self._asked), tool, arguments])) if call is None else call.id
        return Review(call=[id, tool, arguments], provider_id=provider_id if call else "", decisions=list(decisions))


def _translated(decision: Decision, call: ToolCall, allowed: list[str]) -> dict[str, Any]:
    if decision.type == "respond":
        return {"type": "respond", "message": decision.message or ""}
    if decision.type == "deny":
        return {"type": "reject", "message": decision.message} if decision.message else {"type": "reject"}
    if decision.arguments is None and "approve" in allowed:
        return {"type": "approve"}

    arguments = call.arguments if decision.arguments is None else decision.arguments
    return {"type": "edit", "edited_action": {"name": call.tool, "args": arguments}}


def _decisions_in(schema: Any) -> list[str]:
    """Returns the values that the JSON schema of a decision allows for its type."""
    if not isinstance(schema, dict):
        return []
    if "discriminator" in schema:
        return list(schema["discriminator"]["mapping"])

    only = schema.get("properties", {}).get("type", {}).get("const")
    return [only] if only in CHOICE_OF else []


def _gone() -> Asked:
    raise AssertionError("the step of an interrupt is stored, but has no result")


def breakpoint_error() -> Fail:
    return unsupported("interrupt_before and interrupt_after ask no question: call interrupt() in a node")
