"""Makes each call of a tool or a guardrail a step, and asks for approvals."""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import functools
import json
from collections.abc import Callable, Generator, Sequence
from typing import Any

import agents
from agents import FunctionTool, RunContextWrapper, Tool
from agents.tool import (
    _DEFAULT_FAILURE_HANDLED_ATTR,  # pyright: ignore[reportPrivateUsage]
    DEFAULT_APPROVAL_REJECTION_MESSAGE,
    _invoke_function_tool_with_metadata,  # pyright: ignore[reportPrivateUsage]
    get_function_tool_origin,
    maybe_invoke_function_tool_failure_error_function,
    set_function_tool_failure_error_function,
)
from agents.tool_context import ToolContext

from .. import ChildFailed, Fail, NotForMe, Retry, _json
from .._adapters import Decision, ask_approval, muted, setting, unsupported
from .._worker import shapes
from . import agent_tools, usage
from .proxy import Invoker, Proxy
from .reporter import Reporter
from .steps import Call, Steps, resolved

# The provider runs these tools, so they are a part of the model's step.
_HOSTED_TOOLS = (
    agents.CodeInterpreterTool,
    agents.FileSearchTool,
    agents.HostedMCPTool,
    agents.ImageGenerationTool,
    agents.ProgrammaticToolCallingTool,
    agents.ToolSearchTool,
    agents.WebSearchTool,
)
_LOCAL_TOOLS = (FunctionTool, agents.ShellTool, agents.LocalShellTool, agents.ApplyPatchTool, agents.CustomTool)
_RUN_GUARDRAILS: tuple[type, ...] = (agents.InputGuardrail, agents.OutputGuardrail)
_EDITOR_METHODS = ("create_file", "update_file", "delete_file")


def require_supported(tool: object) -> None:
    if not isinstance(tool, (*_HOSTED_TOOLS, *_LOCAL_TOOLS)):
        raise unsupported(f"a {type(tool).__name__} has a state that a replay cannot restore: use function tools")


class Tools:
    """Makes the copies of tools and guardrails for one run."""

    def __init__(
        self, steps: Steps, reporter: Reporter, config: agents.RunConfig, start_agent: agent_tools.Start
    ) -> None:
        self._steps = steps
        self._reporter = reporter
        self._config = config  # the application's
        self._start_agent = start_agent
        self._native: dict[int, tuple[Tool, Tool]] = {}  # after an approval, the SDK wants the same copies

    def tool(self, tool: Tool) -> Tool:
        require_supported(tool)
        if isinstance(tool, _HOSTED_TOOLS):
            return tool
        if isinstance(tool, FunctionTool):
            return self._function_tool(tool)

        if id(tool) not in self._native:
            self._native[id(tool)] = tool, self._native_tool(tool)
        return self._native[id(tool)][1]

    def _function_tool(self, tool: FunctionTool) -> FunctionTool:
        durable = copy.copy(tool)
        durable.on_invoke_tool = Invoker(tool.on_invoke_tool, functools.partial(self._invoke, tool))
        durable.timeout_seconds = None  # it counts inside the step, which then stores the timeout
        durable.tool_input_guardrails = self.guardrails(tool.tool_input_guardrails)
        durable.tool_output_guardrails = self.guardrails(tool.tool_output_guardrails)
        return durable

    def _native_tool(self, tool: Any) -> Tool:
        durable = copy.copy(tool)
        if isinstance(tool, agents.CustomTool):
            durable.on_invoke_tool = self._executor(tool.on_invoke_tool, lambda context: context.tool_call_id)
        elif isinstance(tool, agents.ApplyPatchTool):
            methods = {name: getattr(tool.editor, name) for name in _EDITOR_METHODS if hasattr(tool.editor, name)}
            executors = {name: self._executor(method, lambda edit: edit.call_id) for name, method in methods.items()}
            durable.editor = Proxy(tool.editor, **executors)
        elif tool.executor is not None:  # otherwise the provider has the shell
            durable.executor = self._executor(tool.executor, lambda request: request.data.call_id)
        return durable

    # Approvals.

    async def decide(self, call: Call) -> Decision:
        """Returns the answer about a call that needs an approval."""
        if self._steps.has(call.step) and not self._steps.has(call.approval):  # earlier code needed none
            return Decision("approve")
        if call.decision is not None:
            return call.decision

        name = self._steps.full(call.approval)
        decision = await ask_approval(self._steps.task, name, call.visible, may_edit=call.kind == "function_call")
        call.decision = decision

        if decision.type != "approve":
            await self._reporter.report(call, ("denied", decision.message))
        elif decision.arguments is not None:
            call.arguments = json.dumps(decision.arguments)
            await self._reporter.report_change(call)
        return decision

    async def _denial(self, call: Call) -> str | None:
        """Returns a text for the model if a person has denied a call, whatever the code says now."""
        call.reached += 1
        if self._steps.has(call.approval) and (decision := await self.decide(call)).type != "approve":
            return decision.message or DEFAULT_APPROVAL_REJECTION_MESSAGE

        self._steps.park_if_late(call)
        return None

    # Function tools.

    async def _invoke(self, tool: FunctionTool, context: ToolContext[Any], _: str) -> Any:
        call = self._steps.call_for(context)
        if (denial := await self._denial(call)) is not None:
            return denial

        self._steps.call_for(context)
        run = functools.partial(self._try, tool, call, context)
        fields = await self._steps.run_recorded(call.step, run, arguments=call.arguments)

        call.reported = not fields.get("held")
        usage.add(context.usage, fields)
        if fields.get("untyped"):  # the SDK must not check this text against the tool's `output_type`
            setattr(context, _DEFAULT_FAILURE_HANDLED_ATTR, True)
        return fields["error"] if "error" in fields else fields["result"]

    async def _try(self, tool: FunctionTool, call: Call, context: ToolContext[Any]) -> dict[str, Any]:
        """The function of a tool's step."""
        reporter = self._reporter
        is_guarded = bool(tool.tool_output_guardrails) or reporter.result_may_be_blocked
        is_muted = muted.get() or is_guarded or reporter.answer_is_guarded

        own = copy.copy(context)
        own.run_config, own.usage = self._config, copy.deepcopy(context.usage)
        before = copy.deepcopy(own.usage)

        try:
            with setting(muted, is_muted), self._reaching_agent(tool, own):
                fields = await _outcome_of(tool, own, call.arguments)
        except Exception as e:
            await reporter.send_result(call, ("error", type(e).__name__))  # a retry takes it back
            call.reported = True
            raise

        outcome = "error" if "error" in fields else "result"
        if reporter.agent.tool_use_behavior == "run_llm_again" and tool.output_json_schema is None:
            fields[outcome] = _storable(fields[outcome])
        if is_guarded or not await reporter.send_result(call, (outcome, fields[outcome])):
            fields["held"] = True
        return fields | usage.spent(before, own.usage)

    @contextlib.contextmanager
    def _reaching_agent(self, tool: FunctionTool, context: ToolContext[Any]) -> Generator[None]:
        """Makes the agent durable if a tool is one."""
        origin = get_function_tool_origin(tool)
        if origin is None or origin.type is not agents.ToolOriginType.AGENT_AS_TOOL:
            yield
            return

        runs: list[Any] = []

        def start(agent: agents.Agent[Any], input: Any, options: dict[str, Any]) -> Any:
            runs.append(self._start_agent(agent, input, options))
            return runs[0]

        with agent_tools.intercepted(start):
            yield
        if runs:  # after an approval, the SDK counts in a copy
            context.usage = runs[0].result.context_wrapper.usage

    # Shells, patches and custom tools.

    def _executor(self, function: Callable[..., Any], id_of: Callable[[Any], str]) -> Callable[..., Any]:
        async def execute(request: Any, *more: Any) -> Any:
            async def run() -> dict[str, Any]:
                return {"result": await resolved(function(request, *more))}

            call = self._steps.call(id_of(request))
            if (denial := await self._denial(call)) is not None:
                return denial

            name = call.step if call.reached == 1 else f"{call.step} {call.reached}"
            fields = await self._steps.run_recorded(name, run, arguments=call.arguments)
            return fields["result"]  # the SDK tells the model of an error

        return execute

    # Guardrails.

    def guardrails(self, guardrails: Sequence[Any] | None) -> list[Any]:
        return [self._guardrail(guardrail) for guardrail in guardrails or ()]

    def _guardrail(self, guardrail: Any) -> Any:
        name = f"guardrail {guardrail.get_name()}"
        function: Callable[..., Any] = guardrail.guardrail_function

        async def judge(name: str, *args: Any) -> dict[str, Any]:
            async def run() -> dict[str, Any]:
                with setting(muted, True):
                    output = await resolved(function(*args))
                return {**vars(output)}

            return await self._steps.run_recorded(self._steps.next(name), run)

        async def check_run(*args: Any) -> agents.GuardrailFunctionOutput:
            self._reporter.unpassed.add(id(guardrail))
            output = agents.GuardrailFunctionOutput(**await judge(name, *args))
            if not output.tripwire_triggered:
                self._reporter.unpassed.discard(id(guardrail))
                await self._reporter.release()
            return output

        async def check_tool(data: agents.ToolInputGuardrailData) -> agents.ToolGuardrailFunctionOutput:
            call = self._steps.call_for(data.context)  # a turn's calls come in any order
            return agents.ToolGuardrailFunctionOutput(**await judge(f"{name} for {call.place}", data))

        check = check_run if issubclass(type(guardrail), _RUN_GUARDRAILS) else check_tool
        return dataclasses.replace(guardrail, guardrail_function=check, name=guardrail.get_name())


async def _outcome_of(tool: FunctionTool, context: ToolContext[Any], arguments: str) -> dict[str, Any]:
    """Calls a tool, and returns its "result", or the text for its "error"."""
    failed = False

    async def explain(context: RunContextWrapper[Any], error: Exception) -> Any:
        nonlocal failed
        is_for_worker = isinstance(error, (Fail, NotForMe, Retry)) and not isinstance(error, ChildFailed)
        if is_for_worker:
            raise error

        failed = True
        return await maybe_invoke_function_tool_failure_error_function(function_tool=tool, context=context, error=error)

    explaining = set_function_tool_failure_error_function(copy.copy(tool), explain)
    outcome = await _invoke_function_tool_with_metadata(function_tool=explaining, context=context, arguments=arguments)

    if outcome.is_sdk_generated_error:
        return {"error": outcome.output, "untyped": True}
    return {"error" if failed else "result": outcome.output}


def _storable(result: object) -> object:
    """Returns a result, or if a step cannot store it, the text that the model reads for it."""
    try:
        shapes.store(result)
    except _json.ENCODE_ERRORS:
        return str(result)
    return result
