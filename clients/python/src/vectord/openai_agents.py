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
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, TypeVar, Unpack

import agents
from agents import Agent, FunctionTool, Handoff, Model, ModelResponse, RunConfig, RunContextWrapper, Tool
from agents.items import TResponseInputItem
from agents.run_config import RunOptions
from agents.tool import get_function_tool_origin, invoke_function_tool
from agents.tool_context import ToolContext
from openai.types.responses import ResponseCompletedEvent

from . import AsyncRunningTask, Fail, StepPolicy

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
        raise _unsupported("an agent needs an async function that takes a vectord.AsyncRunningTask")
    steps = _Steps(task, name or agent.name, policy or StepPolicy(), options.get("run_config"))
    settings = steps.options(options)
    result = agents.Runner.run_streamed(steps.agent(agent), input, **settings)
    while True:
        try:
            async for _ in result.stream_events():
                pass
        except agents.UserError as e:
            if isinstance(e.__cause__, Fail):  # from a tool
                raise e.__cause__ from None
            raise
        if not result.interruptions:
            result.current_agent = steps.original(result.current_agent)
            return result
        state = result.to_state()
        for call, approved in zip(result.interruptions, await steps.ask(result.interruptions), strict=True):
            (state.approve if approved else state.reject)(call)
        result = agents.Runner.run_streamed(steps.agent(agent), state, **settings)


def as_tool(agent: Agent[Any], tool_name: str | None, tool_description: str | None, **options: Any) -> FunctionTool:
    """Like `agent.as_tool`, whose tool hides its agent from `run`. The tool also works without a
    task."""
    options |= {"tool_name": tool_name, "tool_description": tool_description}
    tool = agent.as_tool(**options)
    tool.on_invoke_tool = _AgentInvoker(agent, options, tool.on_invoke_tool)
    return tool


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
        # The turn and the position of each tool call, such as "2.1", by its ID. IDs may be long, or
        # repeat.
        self._places: dict[str, str] = {}
        self._nested: dict[str, _Steps] = {}  # the runs of agents as tools, which go on after an approval

    def options(self, options: Any) -> Any:
        """Returns the options for the SDK's runner."""
        config = copy.copy(self._config)
        if config.sandbox is not None or config.input_queue is not None:
            raise _unsupported("a run with a sandbox or an input queue cannot be replayed")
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
        durable.handoffs = [self.agent(to) if isinstance(to, Agent) else self._handoff(to) for to in agent.handoffs]
        durable.input_guardrails = self._guardrails(agent.input_guardrails)
        durable.output_guardrails = self._guardrails(agent.output_guardrails)
        return durable

    def original(self, agent: Agent[Any]) -> Agent[Any]:
        return next(original for original, durable in self._agents if durable is agent)

    async def ask(self, calls: Sequence[agents.ToolApprovalItem]) -> list[bool]:
        """Asks for all approvals at once."""
        questions = [{"tool": call.name, "arguments": _parsed(call.arguments)} for call in calls]
        answers = [
            self._task.ask(question, name=f"{self._name}/{self._next('approval')}", choices=["approve", "deny"])
            for question in questions
        ]
        return [answer == "approve" for answer in await asyncio.gather(*answers)]

    def _handoff(self, handoff: Handoff[Any, Any]) -> Handoff[Any, Any]:
        async def invoke(context: RunContextWrapper[Any], arguments: str) -> Agent[Any]:
            return self.agent(await handoff.on_invoke_handoff(context, arguments))

        durable = copy.copy(handoff)
        durable.on_invoke_handoff = invoke
        return durable

    def _model(self, model: Model) -> Model:
        async def stream_response(*args: Any, **kwargs: Any) -> AsyncIterator[ResponseCompletedEvent]:
            settings = _settings(args, kwargs)

            async def call() -> Any:
                return await self._forward(model.stream_response(*args, **kwargs), settings)

            event = await self._step(self._next("model"), call)
            self._place(event.response.output)
            yield event

        async def get_response(*args: Any, **kwargs: Any) -> ModelResponse:  # for agents as tools
            _settings(args, kwargs)

            async def call() -> Any:
                response = await model.get_response(*args, **kwargs)
                return {name: getattr(response, name) for name in ("output", "usage", "response_id", "end_turn")}

            response = ModelResponse(**await self._step(self._next("model"), call))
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
        calls = [item for item in output if item.type == "function_call"]
        self._places |= {call.call_id: f"{self._counts['model']}.{n}" for n, call in enumerate(calls, 1)}

    def _tool(self, tool: Tool) -> Tool:
        if isinstance(tool, _HOSTED_TOOLS):
            return tool
        if not isinstance(tool, FunctionTool):
            raise _unsupported(f"a {type(tool).__name__} cannot be a step: use a function tool")

        async def call(context: ToolContext[Any], arguments: str) -> Any:
            before = repr(context.context)
            result = await invoke_function_tool(function_tool=tool, context=context, arguments=arguments)
            if repr(context.context) != before:
                raise _unsupported(f"the tool {tool.name!r} has changed the context, which a replay would not do")
            return result

        async def invoke(context: ToolContext[Any], arguments: str) -> Any:
            name = f"tool {self._places[context.tool_call_id]} {tool.name}"
            return await self._step(name, functools.partial(call, context), arguments=arguments)

        durable = copy.copy(tool)
        durable.tool_input_guardrails = self._guardrails(tool.tool_input_guardrails)
        durable.tool_output_guardrails = self._guardrails(tool.tool_output_guardrails)
        if isinstance(tool.on_invoke_tool, _AgentInvoker):
            if tool.timeout_seconds is not None:
                raise _unsupported(f"the timeout of the agent {tool.name!r} cannot be replayed")
            durable.on_invoke_tool = functools.partial(self._run_nested, tool.on_invoke_tool)
        elif (origin := get_function_tool_origin(tool)) and origin.type is agents.ToolOriginType.AGENT_AS_TOOL:
            raise _unsupported(f"make the tool {tool.name!r} with vectord.openai_agents.as_tool(agent, …)")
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
            if explain is None:
                raise error
            return explain(context, error)

        name = f"{self._name}/tool {self._places[context.tool_call_id]}"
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
            name += f" for {self._places[args[0].context.tool_call_id]}"  # the calls of a turn come in any order
            return agents.ToolGuardrailFunctionOutput(**await self._step(self._next(name), call))

        return dataclasses.replace(guardrail, guardrail_function=check, name=guardrail.get_name())

    def _session(self, session: agents.Session) -> agents.Session:
        """Returns a copy with which a replay neither reads its own messages nor adds them again."""
        if agents.is_openai_responses_compaction_aware_session(session):
            raise _unsupported("the compaction of a session cannot be replayed")

        def as_step(method: Callable[..., Any]) -> Callable[..., Any]:
            @functools.wraps(method)
            async def call(*args: Any, **kwargs: Any) -> Any:
                return await self._step(self._next("session"), lambda: method(*args, **kwargs))

            return call

        durable = copy.copy(session)
        for name in ("get_items", "add_items", "pop_item", "clear_session"):
            setattr(durable, name, as_step(getattr(session, name)))
        return durable

    def _next(self, kind: str) -> str:
        self._counts[kind] += 1
        return f"{kind} {self._counts[kind]}"

    async def _step(self, name: str, function: Callable[..., Any], **shown: Any) -> Any:
        return await self._task.step(f"{self._name}/{name}", function, policy=self._policy, **shown)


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
        raise _unsupported("ModelSettings.timeout cannot be replayed: pass policy=vectord.StepPolicy(timeout=…)")
    return settings


def _parsed(arguments: str | None) -> Any:
    try:
        return json.loads(arguments or "{}")
    except ValueError:  # the tool will tell the model
        return arguments


def _unsupported(message: str) -> Fail:
    return Fail(message, code="not_durable")
