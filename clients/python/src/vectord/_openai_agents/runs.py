"""Runs the copies of an agent and its handoffs, and continues them after approvals."""

from __future__ import annotations

import asyncio
import copy
import dataclasses
import functools
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import agents
from agents import Agent, Handoff, Model, RunConfig, RunContextWrapper, Tool
from agents.lifecycle import AgentHooksBase, RunHooksBase

from .. import Fail, _hooks
from .._adapters import Streamed, unsupported
from .._worker.outcomes import is_stored
from .models import Models
from .proxy import Proxy
from .reporter import Reporter, outcome_in
from .sessions import durable_session
from .steps import Steps, unwrapped
from .tools import Tools, require_supported


class Run:
    """One run of an agent. It starts at once, and its caller must read its events or finish it."""

    def __init__(self, steps: Steps, stream: Streamed, agent: Agent[Any], input: Any, options: dict[str, Any]) -> None:
        given: Any = options.get("run_config") or {}
        self._config = config = given if isinstance(given, RunConfig) else RunConfig(**given)
        _require_durable(agent, config, set())

        self._steps = steps
        self._reporter = Reporter(self._steps, stream, agent, guards_output=bool(config.output_guardrails))
        self._reporter.unpassed.update(map(id, [*agent.input_guardrails, *(config.input_guardrails or ())]))
        self._models = Models(self._steps, self._reporter)
        self._tools = Tools(self._steps, self._reporter, config, self._start_agent_of_tool)
        self._agents: dict[int, tuple[Agent[Any], Agent[Any]]] = {}  # originals and their copies

        self._start = functools.partial(agents.Runner.run_streamed, self._agent(agent), **self._options(options))
        self.result: agents.RunResultStreaming = self._start(input)
        """That of the SDK's latest run. Each round of approvals begins another."""

    def _start_agent_of_tool(self, agent: Agent[Any], input: Any, options: dict[str, Any]) -> Run:
        outer, context = self._steps, unwrapped(options.get("context"))
        steps = Steps(outer.task, "agent", outer.policy, context, is_earlier=outer.is_earlier)
        return Run(steps, self._reporter.stream, agent, input, options)

    async def finish(self) -> agents.RunResultStreaming:
        async for _ in self.stream_events():
            pass
        return self.result

    def __getattr__(self, name: str) -> Any:
        """For an agent tool with `on_stream`, the run stands in for the SDK's result."""
        return getattr(object.__getattribute__(self, "result"), name)

    async def stream_events(self) -> AsyncIterator[agents.StreamEvent]:
        while True:
            try:
                async for event in self.result.stream_events():
                    yield event
            except Exception as e:
                await self._fail(e)
                raise

            self._steps.raise_if_handed_back()
            if not self.result.interruptions:
                break
            self.result = self._start(await self._decide())

        self._steps.park_if_lost()
        await self._reporter.release(answers=True)
        await self._reporter.report_rest(
            functools.partial(outcome_in, [item.raw_item for item in self.result.new_items])
        )
        self.result.current_agent = self._original(self.result.current_agent)

    async def _decide(self) -> agents.RunState[Any]:
        """Asks for the approvals that have interrupted the SDK, and returns the state to go on from."""
        state, items = self.result.to_state(), self.result.interruptions
        decisions = await asyncio.gather(*(self._tools.decide(self._steps.call(item.call_id)) for item in items))

        for item, decision in zip(items, decisions, strict=True):
            if decision.type == "approve":
                state.approve(item)
            else:
                state.reject(item, rejection_message=decision.message or None)
        return state

    async def _fail(self, error: Exception) -> None:
        """Handles the error that ends the SDK's run. It may raise a better one."""
        steps = self._steps
        steps.raise_if_handed_back()
        if isinstance(error, agents.UserError) and isinstance(error.__cause__, Fail):  # from a tool
            raise error.__cause__ from None

        if isinstance(error, agents.ModelBehaviorError):
            steps.park_if_accepted_before(error)
            if steps.turn and not steps.calls:  # the SDK has rejected the answer
                steps.task.retract(steps.full(f"model {steps.turn}"))

        # After a failed step, another one would count as its handler, and a redrive would skip it.
        if not any(is_stored(one) for one in (error, error.__cause__) if one is not None):
            await self._reporter.report_rest(lambda _: ("error", type(error).__name__))

    # The copies.

    def _options(self, options: dict[str, Any]) -> dict[str, Any]:
        """Returns the options for the SDK's runner."""
        config = copy.copy(self._config)
        config.model_provider = self._models.provider(config.model_provider)
        if isinstance(config.model, Model):
            config.model = self._models.model(config.model)
        if config.model_settings is not None:
            config.model_settings = dataclasses.replace(config.model_settings, timeout=None)
        config.input_guardrails = self._tools.guardrails(config.input_guardrails)
        config.output_guardrails = self._tools.guardrails(config.output_guardrails)

        options = options | {"run_config": config, "hooks": self._run_hooks(options.get("hooks"))}
        if options.get("session") is not None:
            options["session"] = durable_session(self._steps, options["session"])
        return options

    def _agent(self, agent: Agent[Any]) -> Agent[Any]:
        """Returns the copy of an agent, the same one each time."""
        if id(agent) in self._agents:
            return self._agents[id(agent)][1]

        async def get_all_tools(run_context: RunContextWrapper[Any]) -> list[Tool]:  # with those of MCP servers
            return [self._tools.tool(tool) for tool in await type(agent).get_all_tools(durable, run_context)]

        durable = copy.copy(agent)
        self._agents[id(agent)] = agent, durable

        durable.get_all_tools = get_all_tools
        if isinstance(agent.model, Model):
            durable.model = self._models.model(agent.model)
        if agent.model_settings.timeout is not None:
            durable.model_settings = dataclasses.replace(agent.model_settings, timeout=None)
        if agent.hooks is not None:
            durable.hooks = self._hooks(agent.hooks, AgentHooksBase)

        durable.handoffs = [self._handoff(agents.handoff(to) if isinstance(to, Agent) else to) for to in agent.handoffs]
        durable.input_guardrails = self._tools.guardrails(agent.input_guardrails)
        durable.output_guardrails = self._tools.guardrails(agent.output_guardrails)
        return durable

    def _original(self, agent: Agent[Any]) -> Agent[Any]:
        return next((original for original, durable in self._agents.values() if durable is agent), agent)

    def _handoff(self, handoff: Handoff[Any, Any]) -> Handoff[Any, Any]:
        """A handoff that was made by hand runs again in each replay, because only it tells the next
        agent. But its first changes to the context count, which may be random."""
        steps, target = self._steps, _target(handoff)

        async def invoke(context: RunContextWrapper[Any], arguments: str) -> Agent[Any]:
            name, changes = f"handoff {steps.turn}", list[Any]()
            choose = functools.partial(handoff.on_invoke_handoff, context, arguments)  # it may reject the arguments
            if target is None or steps.is_earlier:
                to, changes = await steps.tracker.record(choose(), undo=steps.has(name))
            else:
                hook = _hooks.Hook(choose, [target], None, (Agent,), (agents.ModelBehaviorError,))
                to = await _hooks.once(hook, steps.tracker, functools.partial(steps.run_recorded, f"hook {name}"))
            _require_durable(to, self._config, set())
            call = next(call for call in steps.calls if call.tool == handoff.tool_name)

            async def store() -> Any:
                await self._reporter.send_result(call, ("result", handoff.get_transfer_message(to)))
                return {"agent": to.name, "context": changes}

            stored = await steps.run(name, store)
            if stored["agent"] != to.name:
                steps.task.park(f"the step {steps.full(name)!r} has handed off to {stored['agent']!r}, not {to.name!r}")

            steps.tracker.apply(stored["context"])
            call.reported = call.shown
            return self._agent(to)

        durable = copy.copy(handoff)
        durable.on_invoke_handoff = invoke
        return durable

    # Hooks.

    def _run_hooks(self, given: Any) -> Any:
        """Returns the hooks of the application, through which the run also follows the SDK."""
        hooks = self._hooks(agents.RunHooks[Any]() if given is None else given, RunHooksBase)

        async def on_llm_start(context: Any, agent: Agent[Any], instructions: Any, items: list[Any]) -> None:
            self._steps.park_if_lost()
            await self._reporter.release(answers=True)  # the last response was no answer after all
            await self._reporter.report_rest(functools.partial(outcome_in, items))

            self._reporter.agent = agent
            self._models.timeout = self._original(agent).model_settings.resolve(self._config.model_settings).timeout
            await hooks.on_llm_start(context, agent, instructions, items)

        return Proxy(hooks, on_llm_start=on_llm_start)

    def _hooks(self, hooks: Any, base: type) -> Any:
        """Returns hooks that are steps."""
        steps, kind = self._steps, "hook" if base is RunHooksBase else "agent hook"

        async def call(name: str, method: Callable[..., Awaitable[None]], *args: Any, **kwargs: Any) -> None:
            given, hook = [*args, *kwargs.values()], functools.partial(method, *args, **kwargs)
            is_of_tool = name.startswith("on_tool") and isinstance(given[2], agents.FunctionTool)
            place = steps.call_for(given[0]).place if is_of_tool else steps.turn
            if steps.is_earlier:
                return await steps.tracker.repeated(hook())

            arguments = [vars(one) if isinstance(one, Agent | agents.ModelResponse) else one for one in given]
            step = functools.partial(steps.run_recorded, steps.next(f"{kind} {place} {name}"))
            await _hooks.once(_hooks.Hook(hook, arguments, hooks, (Model,)), steps.tracker, step)

        methods = {name: getattr(hooks, name, None) for name in vars(base) if name.startswith("on_")}
        own = {name: one for name, one in methods.items() if getattr(one, "__func__", one) is not vars(base)[name]}
        return Proxy(hooks, **{name: functools.partial(call, name, hook) for name, hook in own.items() if hook})


def _require_durable(agent: Agent[Any], config: RunConfig, seen: set[int]) -> None:
    """Refuses what a replay could not reproduce, in an agent and in all agents that it can reach."""
    if config.sandbox is not None or config.input_queue is not None:
        raise unsupported("a run with a sandbox or an input queue cannot be replayed")
    if id(agent) in seen:
        return
    seen.add(id(agent))

    for tool in agent.tools:
        require_supported(tool)
        if (inner := getattr(tool, "_agent_instance", None)) is not None:
            config_of: Any = getattr(tool, "_resolve_agent_tool_run_config", None)
            _require_durable(inner, config if config_of is None else config_of(config), seen)

    for handoff in agent.handoffs:
        if (to := handoff if isinstance(handoff, Agent) else _target(handoff)) is not None:
            _require_durable(to, config, seen)


def _target(handoff: Handoff[Any, Any]) -> Agent[Any] | None:
    return (getattr(handoff, "_agent_ref", None) or (lambda: None))()  # one that was made by hand has none
