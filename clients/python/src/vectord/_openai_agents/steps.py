"""Names the steps of one run of an agent, and holds a replay to what the task has stored."""

from __future__ import annotations

import collections
import dataclasses
import inspect
import json
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import agents
from agents.tool_context import ToolContext

from .. import AsyncRunningTask, NotForMe, StepPolicy
from .._adapters import Decision, ToolCall, arguments_digest, call_id, fitted, late_call, lost_call, parsed, tool_policy
from .._calls import Identity, Level
from .._contexts import Tracker

# The kinds of a model's output that call something in this process, and their fields for arguments.
_ARGUMENT_FIELDS = {
    "function_call": "arguments",
    "mcp_approval_request": "arguments",
    "custom_tool_call": "input",
    "shell_call": "action",
    "local_shell_call": "action",
    "apply_patch_call": "operation",
}


@dataclasses.dataclass(eq=False)
class Call:
    """A tool call of the model, and the names of its steps within its run."""

    id: str
    provider_id: str
    """It may be long, or repeat."""
    kind: str
    turn: int
    place: str
    """Its turn and its position, such as "2.1"."""
    tool: str
    arguments: str
    """The model's, until a person changes them."""
    decision: Decision | None = None
    reached: int = 0
    """How often the SDK has invoked it. A patch may have several operations."""
    shown: bool = False
    """The stream has the call."""
    reported: bool = False
    """The stream has its result."""

    @property
    def step(self) -> str:
        return f"tool {self.place} {self.tool} {arguments_digest(self.arguments)}"

    @property
    def approval(self) -> str:
        return f"approval {self.place} {self.tool}"

    @property
    def visible(self) -> ToolCall:
        return ToolCall(self.id, self.tool, parsed(self.arguments))


class Steps:
    """The steps and the tool calls of one run."""

    @classmethod
    async def begin(
        cls, task: AsyncRunningTask, name: str | None, policy: StepPolicy, agent: Any, input: Any, options: Any
    ) -> Steps:
        """Finds the stored steps of a run. In the earlier format, a run has no step of its own."""
        level, prefix, context = Level.of(task), name or agent.name, unwrapped(options.get("context"))
        objects = [agent, options | {"context": None}]
        call = level.open(Identity(agent.name, input, "give the run a name=", task.in_branch, name, context, objects))
        if prefix not in level.prefixes and task.has_step(fitted(f"{prefix}/model 1")):
            return cls(task, call.adopt(prefix), policy, context, is_earlier=True)

        older = [] if call.is_stored else level.without_call("/model 1")
        return cls(task, await call.begin(prefix, older=older), policy, context)

    def __init__(
        self, task: AsyncRunningTask, name: str, policy: StepPolicy, context: object, *, is_earlier: bool = False
    ) -> None:
        self.task = task
        self.policy = policy
        self.is_earlier = is_earlier
        """The run has the earlier format, in which hooks are no steps."""
        self.tracker = Tracker.of(task, context)
        self.calls: list[Call] = []
        """Those of the present turn."""
        self._name = name
        self._id = call_id(task, name)
        self._counts = collections.Counter[str]()
        self._handed_back: NotForMe | None = None

    @property
    def turn(self) -> int:
        return self._counts["model"]

    def next(self, kind: str) -> str:
        self._counts[kind] += 1
        return f"{kind} {self._counts[kind]}"

    def full(self, step: str) -> str:
        return fitted(f"{self._name}/{step}")

    def has(self, step: str) -> bool:
        return self.task.has_step(self.full(step))

    async def run(self, name: str, function: Callable[..., Any], policy: StepPolicy | None = None, **shown: Any) -> Any:
        self.raise_if_handed_back()
        try:
            with self.task._journal.steps_of_adapter():  # pyright: ignore[reportPrivateUsage]
                return await self.task.step(self.full(name), function, policy=policy or self.policy, **shown)
        except NotForMe as e:
            self._handed_back = e
            raise

    def raise_if_handed_back(self) -> None:
        """Raises the NotForMe of a step again, because the SDK wraps errors, or tells the model."""
        if self._handed_back is not None:
            raise self._handed_back

    async def run_recorded(
        self, name: str, function: Callable[[], Awaitable[Any]], *, calls_model: bool = False, **shown: Any
    ) -> dict[str, Any]:
        """Runs code of the application, which may have steps and may change the context."""

        async def call(**_: Any) -> Any:
            fields, changes = await self.tracker.record(function())
            return fields | {"context": changes} if changes else fields

        fields = await self.run(name, call, self.policy if calls_model else tool_policy(self.policy), **shown)
        self.tracker.apply(fields.pop("context", []))
        return fields

    def calls_in(self, output: Sequence[Any]) -> list[Call]:
        """Returns the calls in the model's response of the present turn."""
        ended = {item.call_id for item in output if item.type == "shell_call_output"}  # by the provider
        items = [item for item in output if item.type in _ARGUMENT_FIELDS and _id_of(item) not in ended]
        return [self._call_of(item, f"{self.turn}.{n}") for n, item in enumerate(items, 1)]

    def _call_of(self, item: Any, place: str) -> Call:
        arguments = getattr(item, _ARGUMENT_FIELDS[item.type], None)
        if not isinstance(arguments, str):
            arguments = json.dumps(arguments, default=lambda part: part.model_dump(mode="json", exclude_none=True))

        tool = getattr(item, "name", None) or item.type.removesuffix("_call")
        return Call(f"{self._id}-{place}", _id_of(item), item.type, self.turn, place, tool, arguments)

    def call(self, provider_id: str | None) -> Call:
        return next(call for call in self.calls if call.provider_id == provider_id)

    def call_for(self, context: ToolContext[Any]) -> Call:
        """Returns the call of a function tool. Its context gets the arguments that a person has
        changed, so that guardrails and hooks see them."""
        call = self.call(context.tool_call_id)
        if call.decision is not None and call.decision.arguments is not None:
            context.tool_arguments = call.arguments
        return call

    # New code may decide otherwise than the code that has stored the steps.

    def park_if_lost(self) -> None:
        """Parks the task if the present turn has ended without a stored call, or its changes."""
        for call in self.calls:
            if not call.reached and self.has(call.step):
                self.task.park(lost_call(self.full(call.step)))
        self.tracker.check()

    def park_if_late(self, call: Call) -> None:
        if not self.has(call.step) and self.has(f"model {call.turn + 1}"):
            self.task.park(late_call(self.full(call.step)))

    def park_if_accepted_before(self, error: agents.ModelBehaviorError) -> None:
        """Parks the task if an earlier attempt has acted on the response that the SDK now rejects.
        The SDK blames the model, but the code has lost a tool or a handoff."""
        went_on = self.has(f"handoff {self.turn}") or self.has(f"model {self.turn + 1}")
        for call in self.calls:
            accepted = went_on or self.has(call.step) or self.has(call.approval)
            if accepted and not call.reached and call.decision is None:
                self.task.park(lost_call(self.full(f"model {self.turn}")) + f": {error}")


def _id_of(item: Any) -> str:
    return getattr(item, "call_id", None) or item.id


def unwrapped(context: Any) -> Any:
    """Returns the application's context. The agent in a tool gets it inside the tool's wrapper."""
    return context.context if isinstance(context, agents.RunContextWrapper) else context  # pyright: ignore


async def resolved(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value
