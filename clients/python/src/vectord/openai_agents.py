"""Agents of the OpenAI Agents SDK run as the steps of a task.

    pip install './clients/python[openai-agents]'

The SDK has no extension point for this. So `run` gives it shallow copies of agents, models and
tools, in which the methods that cost money or have effects are steps. Unlike a wrapper, a copy
keeps the class and the settings from which the SDK builds its requests.
"""

from __future__ import annotations

import asyncio
import collections
import copy
import dataclasses
import functools
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, NamedTuple, TypeVar, Unpack

import agents
from agents import Agent, FunctionTool, Handoff, Model, ModelResponse, RunConfig, RunContextWrapper, Tool
from agents.items import TResponseInputItem
from agents.run_config import RunOptions
from agents.tool import DEFAULT_APPROVAL_REJECTION_MESSAGE, get_function_tool_origin, invoke_function_tool
from agents.tool_context import ToolContext
from openai.types.responses import ResponseCompletedEvent

from . import AsyncRunningTask, Fail, StepPolicy
from ._adapters import CHOICES, arguments_digest, fitted, late_call, lost_call, parsed, unsupported

__all__ = ["as_tool", "run"]

T = TypeVar("T")
Invoke = Callable[[ToolContext[Any], str], Awaitable[Any]]

# The provider runs these tools, so they are a part of the model's step.
_HOSTED_TOOLS = (
    agents.CodeInterpreterTool,
    agents.FileSearchTool,
    agents.HostedMCPTool,
    agents.ImageGenerationTool,
    agents.ToolSearchTool,
    agents.WebSearchTool,
)


async def run(
    task: AsyncRunningTask,
    agent: Agent[T],
    input: str | list[TResponseInputItem],
    *,
    name: str | None = None,
    policy: StepPolicy | None = None,
    **options: Unpack[RunOptions[T]],
) -> agents.RunResultStreaming:
    """Runs an agent to its end like `Runner.run`, and takes the same options.

    Each call of a model, a tool or a guardrail is a step with the given `policy`. The model's text
    goes to the task's stream, and each approval is a question with the choices "approve" and
    "deny".

    The names of the steps begin with `name`, or else with the agent's name. A task that runs an
    agent twice needs a name for each run.
    """
    if not isinstance(task, AsyncRunningTask):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise unsupported("an agent needs an async function that takes a vectord.AsyncRunningTask")
    steps = _Steps(task, name or agent.name, policy or StepPolicy(), options.get("run_config"))
    settings = steps.options(options)
    result = agents.Runner.run_streamed(steps.agent(agent), input, **settings)
    while True:
        try:
            async for _ in result.stream_events():
                pass
        except agents.ModelBehaviorError as e:
            steps.park_if_accepted_before(e)
            raise
        except agents.UserError as e:
            if isinstance(e.__cause__, Fail):  # from a tool
                raise e.__cause__ from None
            raise
        if not result.interruptions:
            result.current_agent = steps.original(result.current_agent)
            return result
        state = result.to_state()
        answers = await asyncio.gather(*map(steps.approve, result.interruptions))
        for call, approved in zip(result.interruptions, answers, strict=True):
            (state.approve if approved else state.reject)(call)
        result = agents.Runner.run_streamed(steps.agent(agent), state, **settings)


def as_tool(agent: Agent[Any], tool_name: str | None, tool_description: str | None, **options: Any) -> FunctionTool:
    """Like `agent.as_tool`, whose tool hides its agent from `run`. The tool also works without a
    task."""
    options |= {"tool_name": tool_name, "tool_description": tool_description}
    tool = agent.as_tool(**options)
    tool.on_invoke_tool = _AgentInvoker(agent, options, tool.on_invoke_tool)
    return tool


class _Call(NamedTuple):
    """A tool call of the model, and the names of its steps within its run."""

    turn: int
    place: str
    """Its turn and its position, such as "2.1"."""
    tool: str
    arguments: str

    @property
    def step(self) -> str:
        return f"tool {self.place} {self.tool} {arguments_digest(self.arguments)}"

    @property
    def approval(self) -> str:
        return f"approval {self.place} {self.tool}"


class _Steps:
    """Makes the copies for one run of an agent, and names their steps."""

    def __init__(
        self, task: AsyncRunningTask, name: str, policy: StepPolicy, config: RunConfig | dict[str, Any] | None
    ) -> None:
        self._task = task
        self._name = name
        self._policy = policy
        self._config = config if isinstance(config, RunConfig) else RunConfig(**config or {})
        self._counts = collections.Counter[str]()
        self._agents: list[tuple[Agent[Any], Agent[Any]]] = []  # originals and their copies
        self._calls: dict[str, _Call] = {}  # by their IDs, which may be long, or repeat
        self._asked: set[_Call] = set()
        self._reached: set[_Call] = set()
        self._nested: dict[str, _Steps] = {}  # the runs of agents as tools, which go on after an approval

    def options(self, options: Any) -> Any:
        """Returns the options for the SDK's runner."""
        config = copy.copy(self._config)
        if config.sandbox is not None or config.input_queue is not None:
            raise unsupported("a run with a sandbox or an input queue cannot be replayed")
        config.model_provider = _Provider(config.model_provider, self._model)
        if isinstance(config.model, Model):
            config.model = self._model(config.model)
        config.input_guardrails = self._guardrails(config.input_guardrails)
        config.output_guardrails = self._guardrails(config.output_guardrails)
        session = options.get("session")
        return {**options, "run_config": config, "session": None if session is None else self._session(session)}

    def agent(self, agent: Agent[Any]) -> Agent[Any]:
        """Returns the copy of an agent, the same one each time."""
        for original, durable in self._agents:
            if original is agent:
                return durable

        async def get_all_tools(run_context: RunContextWrapper[Any]) -> list[Tool]:  # with those of MCP servers
            return [self._tool(tool) for tool in await type(agent).get_all_tools(durable, run_context)]

        durable = copy.copy(agent)
        self._agents.append((agent, durable))
        durable.get_all_tools = get_all_tools
        if isinstance(agent.model, Model):
            durable.model = self._model(agent.model)
        durable.handoffs = [self._handoff(agents.handoff(to) if isinstance(to, Agent) else to) for to in agent.handoffs]
        durable.input_guardrails = self._guardrails(agent.input_guardrails)
        durable.output_guardrails = self._guardrails(agent.output_guardrails)
        return durable

    def original(self, agent: Agent[Any]) -> Agent[Any]:
        return next(original for original, durable in self._agents if durable is agent)

    async def approve(self, item: agents.ToolApprovalItem) -> bool:
        """Returns whether a call of this run, or of a nested one, may be made."""
        steps = self._run_of(item.agent) or self
        call = steps._calls[str(item.call_id)]
        return (steps._has_begun(call) and not steps._has(call.approval)) or await steps._ask(call)

    def park_if_accepted_before(self, error: agents.ModelBehaviorError) -> None:
        """Parks the task if an earlier attempt has acted on the response that the SDK now rejects.
        The SDK blames the model, but the code has lost a tool or a handoff."""
        turn = self._counts["model"]
        went_on = self._has(f"handoff {turn}") or self._has(f"model {turn + 1}")
        for call in self._calls.values():
            accepted = went_on or self._has_begun(call) or self._has(call.approval)
            if call.turn == turn and call not in self._reached and call not in self._asked and accepted:
                self._task.park(lost_call(self._full(f"model {turn}")) + f": {error}")

    def _run_of(self, agent: Agent[Any]) -> _Steps | None:
        if any(durable is agent for _, durable in self._agents):
            return self
        return next(filter(None, (steps._run_of(agent) for steps in self._nested.values())), None)

    async def _ask(self, call: _Call) -> bool:
        self._asked.add(call)
        question = {"tool": call.tool, "arguments": parsed(call.arguments)}
        return await self._task.ask(question, name=self._full(call.approval), choices=CHOICES) == "approve"

    async def _may_begin(self, call: _Call) -> bool:
        """Holds a call to what the task has stored, whatever the code says now."""
        self._reached.add(call)
        if self._has_begun(call):
            return True
        if call not in self._asked and self._has(call.approval) and not await self._ask(call):
            return False
        if self._has(f"model {call.turn + 1}"):
            self._task.park(late_call(self._full(call.step)))
        return True

    def _has_begun(self, call: _Call) -> bool:
        return self._has(call.step) or self._has(f"tool {call.place}/model 1")  # the tool may be an agent

    def _has(self, step: str) -> bool:
        return self._task.has_step(self._full(step))

    def _full(self, step: str) -> str:
        return fitted(f"{self._name}/{step}")

    def _handoff(self, handoff: Handoff[Any, Any]) -> Handoff[Any, Any]:
        async def invoke(context: RunContextWrapper[Any], arguments: str) -> Agent[Any]:
            to = await handoff.on_invoke_handoff(context, arguments)  # first, because it may reject the arguments
            await self._step(f"handoff {self._counts['model']}", lambda: to.name)
            return self.agent(to)

        durable = copy.copy(handoff)
        durable.on_invoke_handoff = invoke
        return durable

    def _model(self, model: Model) -> Model:
        async def stream_response(*args: Any, **kwargs: Any) -> AsyncIterator[ResponseCompletedEvent]:
            settings = _settings(args, kwargs)

            async def call() -> Any:
                return await self._forward(model.stream_response(*args, **kwargs), settings)

            event = await self._step(self._next_turn(), call)
            self._place(event.response.output)
            yield event

        async def get_response(*args: Any, **kwargs: Any) -> ModelResponse:  # for agents as tools
            _settings(args, kwargs)

            async def call() -> Any:
                response = await model.get_response(*args, **kwargs)
                return {name: getattr(response, name) for name in ("output", "usage", "response_id", "end_turn")}

            response = ModelResponse(**await self._step(self._next_turn(), call))
            self._place(response.output)
            return response

        durable = copy.copy(model)
        durable.stream_response, durable.get_response = stream_response, get_response
        return durable

    async def _forward(self, events: AsyncIterator[Any], settings: agents.ModelSettings) -> ResponseCompletedEvent:
        """Sends the text of a response to the task's stream, and returns the event with all of
        it."""
        completed = None
        async for event in events:
            if event.type == "response.output_text.delta" and event.delta:
                await self._task.stream(event.delta)
            elif isinstance(event, ResponseCompletedEvent):
                completed = event
        # For other providers than OpenAI, the SDK completes a chat that broke off. Only its usage
        # is missing.
        if completed is None or (settings.include_usage and completed.response.usage is None):
            raise agents.ModelBehaviorError("the model's stream ended before its response was complete")
        return completed

    def _place(self, output: Sequence[Any]) -> None:
        turn = self._counts["model"]
        calls = [item for item in output if item.type in ("function_call", "mcp_approval_request")]
        for n, item in enumerate(calls, 1):
            self._calls[getattr(item, "call_id", item.id)] = _Call(turn, f"{turn}.{n}", item.name, item.arguments)

    def _tool(self, tool: Tool) -> Tool:
        if isinstance(tool, _HOSTED_TOOLS):
            return tool
        if not isinstance(tool, FunctionTool):
            raise unsupported(f"a {type(tool).__name__} cannot be a step: use a function tool")

        async def call(context: ToolContext[Any], arguments: str) -> Any:
            before = repr(context.context)
            result = await invoke_function_tool(function_tool=tool, context=context, arguments=arguments)
            if repr(context.context) != before:
                raise unsupported(f"the tool {tool.name!r} has changed the context, which a replay would not do")
            return result

        async def invoke(context: ToolContext[Any], arguments: str) -> Any:
            placed = self._calls[context.tool_call_id]
            if not await self._may_begin(placed):
                return DEFAULT_APPROVAL_REJECTION_MESSAGE
            return await self._step(placed.step, functools.partial(call, context), arguments=arguments)

        durable = copy.copy(tool)
        durable.tool_input_guardrails = self._guardrails(tool.tool_input_guardrails)
        durable.tool_output_guardrails = self._guardrails(tool.tool_output_guardrails)
        if isinstance(tool.on_invoke_tool, _AgentInvoker):
            if tool.timeout_seconds is not None:
                raise unsupported(f"the timeout of the agent {tool.name!r} cannot be replayed")
            durable.on_invoke_tool = functools.partial(self._run_nested, tool.on_invoke_tool)
        elif (origin := get_function_tool_origin(tool)) and origin.type is agents.ToolOriginType.AGENT_AS_TOOL:
            raise unsupported(f"make the tool {tool.name!r} with vectord.openai_agents.as_tool(agent, …)")
        else:
            durable.on_invoke_tool = _Proxy(tool.on_invoke_tool, invoke)
            durable.timeout_seconds = None  # it counts inside the step, which then stores the timeout
        return durable

    async def _run_nested(self, invoker: _AgentInvoker, context: ToolContext[Any], arguments: str) -> Any:
        explain = invoker.options.get("failure_error_function", agents.default_tool_error_function)

        def explain_unless_final(context: RunContextWrapper[Any], error: Exception) -> Any:
            for cause in (error, error.__cause__):
                if isinstance(cause, Fail):
                    raise cause
            if isinstance(error, agents.ModelBehaviorError):
                steps.park_if_accepted_before(error)
            if explain is None:
                raise error
            return explain(context, error)

        call = self._calls[context.tool_call_id]
        if not await self._may_begin(call):
            return DEFAULT_APPROVAL_REJECTION_MESSAGE
        name = f"{self._name}/tool {call.place}"
        config = invoker.options.get("run_config") or self._config
        steps = self._nested.setdefault(name, _Steps(self._task, name, self._policy, config))
        options = steps.options(invoker.options) | {"failure_error_function": explain_unless_final}
        return await steps.agent(invoker.agent).as_tool(**options).on_invoke_tool(context, arguments)

    def _guardrails(self, guardrails: Sequence[Any] | None) -> list[Any]:
        return [self._guardrail(guardrail) for guardrail in guardrails or ()]

    def _guardrail(self, guardrail: Any) -> Any:
        function: Callable[..., Any] = guardrail.guardrail_function

        async def check(*args: Any) -> Any:
            async def call() -> Any:
                output = function(*args)
                return (await output if inspect.isawaitable(output) else output).__dict__

            name = f"guardrail {guardrail.get_name()}"
            if isinstance(guardrail, (agents.InputGuardrail, agents.OutputGuardrail)):
                return agents.GuardrailFunctionOutput(**await self._step(self._next(name), call))
            name += f" for {self._calls[args[0].context.tool_call_id].place}"  # a turn's calls come in any order
            return agents.ToolGuardrailFunctionOutput(**await self._step(self._next(name), call))

        return dataclasses.replace(guardrail, guardrail_function=check, name=guardrail.get_name())

    def _session(self, session: agents.Session) -> agents.Session:
        """Returns a copy with which a replay neither reads its own messages nor adds them again."""
        if agents.is_openai_responses_compaction_aware_session(session):
            raise unsupported("the compaction of a session cannot be replayed")

        def as_step(method: Callable[..., Any]) -> Callable[..., Any]:
            @functools.wraps(method)
            async def call(*args: Any, **kwargs: Any) -> Any:
                return await self._step(self._next("session"), lambda: method(*args, **kwargs))

            return call

        durable = copy.copy(session)
        for name in ("get_items", "add_items", "pop_item", "clear_session"):
            setattr(durable, name, as_step(getattr(session, name)))
        return durable

    def _next_turn(self) -> str:
        """Names the model's next step, unless the replay has skipped a stored call."""
        for call in self._calls.values():
            if call not in self._reached and self._has_begun(call):
                self._task.park(lost_call(self._full(call.step)))
        return self._next("model")

    def _next(self, kind: str) -> str:
        self._counts[kind] += 1
        return f"{kind} {self._counts[kind]}"

    async def _step(self, name: str, function: Callable[..., Any], **shown: Any) -> Any:
        return await self._task.step(self._full(name), function, policy=self._policy, **shown)


@dataclasses.dataclass
class _Provider(agents.ModelProvider):
    """Copies the models that agents choose by name."""

    provider: agents.ModelProvider
    durable: Callable[[Model], Model]

    def get_model(self, model_name: str | None) -> Model:
        return self.durable(self.provider.get_model(model_name))


@dataclasses.dataclass
class _AgentInvoker:
    """The invoker of a tool that `as_tool` has made."""

    agent: Agent[Any]
    options: dict[str, Any]
    invoke: Invoke

    def __call__(self, context: ToolContext[Any], arguments: str) -> Awaitable[Any]:
        return self.invoke(context, arguments)


class _Proxy:
    """Passes for a tool's own invoker, but calls another function.

    The SDK distrusts a `needs_approval` function that has seen other arguments than the tool will
    get, for example without a default. It checks that only for invokers of its own class.
    """

    def __init__(self, invoker: Invoke, invoke: Invoke) -> None:
        self._invoker = invoker
        self._invoke = invoke

    def __call__(self, context: ToolContext[Any], arguments: str) -> Awaitable[Any]:
        return self._invoke(context, arguments)

    def __getattribute__(self, name: str) -> Any:
        if name == "__class__" or not name.startswith("_"):
            return getattr(self._invoker, name)
        return object.__getattribute__(self, name)


def _settings(args: Sequence[Any], kwargs: dict[str, Any]) -> agents.ModelSettings:
    """Returns the settings among the arguments of a model call, and checks them."""
    settings = next(one for one in (*args, *kwargs.values()) if isinstance(one, agents.ModelSettings))
    if settings.timeout is not None:
        raise unsupported("ModelSettings.timeout cannot be replayed: pass policy=vectord.StepPolicy(timeout=…)")
    return settings
