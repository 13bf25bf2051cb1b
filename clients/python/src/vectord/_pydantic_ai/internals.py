"""What the adapter must know or change of an agent, and Pydantic AI has no public names for."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import contextlib
import dataclasses
import functools
from typing import Any

from pydantic_ai import Agent, InstructionPart, RunContext, TemplateStr, TextOutput, _instructions, _output
from pydantic_ai._run_context import _IN_DURABLE_UNIT
from pydantic_ai._system_prompt import SystemPromptRunner
from pydantic_ai.capabilities import AbstractCapability, Hooks, WrapperCapability
from pydantic_ai.durable_exec import BaseDurabilityCapability
from pydantic_ai.toolsets import AbstractToolset

from .._adapters import setting
from . import outputs, starts, steps
from .functions import stored_hook, stored_prompt

# The hooks in which a capability can block or rewrite an answer.
_GUARDING_HOOKS = (
    *("after_model_request", "wrap_model_request", "wrap_run_event_stream", "after_run"),
    *("after_output_validate", "before_output_process", "after_output_process", "wrap_output_process"),
)

# The hooks that become steps. Those that wrap something cannot be skipped.
_STORED_HOOKS = tuple(name for name in vars(AbstractCapability) if name.startswith(("before_", "after_")))


def store_hooks(capability: AbstractCapability[Any]) -> None:
    """Wraps the application's hooks. Those of libraries are written for durable engines."""
    for hook in _STORED_HOOKS if _is_of_application(capability) else ():
        if hook not in vars(capability) and _has_hook(capability, hook):
            owner = None if type(capability) is Hooks else capability
            name = f"{capability.id or type(capability).__name__}.{hook}"
            vars(capability)[hook] = stored_hook(getattr(capability, hook), name, owner)


def store_prompts(agent: Agent[Any, Any]) -> None:
    """Wraps an agent's functions for instructions and system prompts. Decorators may add some at
    any time."""
    for index, sourced in enumerate(agent._instructions):
        function = sourced.instruction
        if callable(function) and not isinstance(function, TemplateStr):
            stored = stored_prompt(function, SystemPromptRunner[Any, Any](function).run)
            agent._instructions[index] = dataclasses.replace(sourced, instruction=stored)

    for index, runner in enumerate(agent._system_prompt_functions):
        stored = dataclasses.replace(runner, function=stored_prompt(runner.function, runner.run))
        agent._system_prompt_functions[index] = stored
        if agent._system_prompt_dynamic_functions.get(runner.function.__qualname__) is runner:
            agent._system_prompt_dynamic_functions[runner.function.__qualname__] = stored


@functools.cache
def store_outputs() -> None:
    """Wraps the functions with which Pydantic AI calls output functions, actions and validators. It
    does so for the whole process, because a run may bring its own `output_type`. The wrappers change
    nothing for agents that are not durable."""
    execute_function, execute_action = _output.execute_output_function, _output.execute_choice_action
    validate: Any = _output.OutputValidator[Any, Any].validate

    async def stored_function(*args: Any, **kwargs: Any) -> Any:
        return await outputs.call_function(lambda: execute_function(*args, **kwargs))

    async def stored_action(*args: Any, **kwargs: Any) -> Any:
        return await outputs.call_function(lambda: execute_action(*args, **kwargs))

    async def stored_validate(self: Any, result: Any, *args: Any, **kwargs: Any) -> Any:
        name = getattr(self.function, "__name__", "output")
        return await outputs.call_validator(name, lambda: validate(self, result, *args, **kwargs), result)

    _output.execute_output_function = stored_function
    _output.execute_choice_action = stored_action
    _output.OutputValidator.validate = stored_validate


@functools.cache
def note_options() -> None:
    """Wraps the method with which each run begins, in the branch of its caller."""
    iterate: Any = Agent[Any, Any].iter

    @functools.wraps(iterate)
    def noting(*args: Any, **options: Any) -> Any:
        if steps.may_store():
            instructions = _instructions.normalize_instructions(options.get("instructions"))
            described = list(map(_describe_instruction, instructions))
            starts.given.set(starts.Given(options, described, starts.is_in_branch()))
        return iterate(*args, **options)

    Agent.iter = noting


def _describe_instruction(instruction: object) -> str:
    if isinstance(instruction, InstructionPart):
        return instruction.content
    if isinstance(instruction, str | TemplateStr):
        return str(instruction)  # pyright: ignore[reportUnknownArgumentType]
    return getattr(instruction, "__qualname__", type(instruction).__name__)


def stored_toolset(durability: BaseDurabilityCapability[Any], leaf: AbstractToolset[Any]) -> AbstractToolset[Any]:
    """Makes steps of the tools of a toolset that the agent was not built with, or of the
    application's own class."""
    stored = durability._wrap_leaf_toolset(leaf)
    if stored is not None:
        return stored

    is_of_framework = type(leaf).__module__.startswith("pydantic_ai")
    return leaf if is_of_framework else durability._build_function_toolset(leaf)  # pyright: ignore[reportArgumentType]


def outside_of_units() -> contextlib.AbstractContextManager[None]:
    """Lets an agent in a tool store all its operations. Other engines cannot nest steps."""
    return setting(_IN_DURABLE_UNIT, False)


def may_block_text(ctx: RunContext[Any]) -> bool:
    """Reports whether something of the application sees an answer before the run's caller does."""
    output_type: Any = ctx.agent and ctx.agent.output_type
    output_types: list[Any] = [*output_type] if isinstance(output_type, (list, tuple)) else [output_type]
    has_validators = ctx.agent is not None and bool(ctx.agent._output_validators)
    if has_validators or any(isinstance(one, TextOutput) for one in output_types):
        return True

    capabilities: list[AbstractCapability[Any]] = []
    if ctx.root_capability is not None:
        ctx.root_capability.apply(capabilities.append)

    suspects = (one for one in capabilities if _is_guardrail(one) or _is_of_application(one))
    return any(_has_hook(one, hook) for one in suspects for hook in _GUARDING_HOOKS)


def _has_hook(capability: AbstractCapability[Any], hook: str) -> bool:
    if isinstance(capability, Hooks) and capability._registry.get(hook):
        return True

    defaults = (getattr(base, hook) for base in (AbstractCapability, WrapperCapability, Hooks))
    return getattr(type(capability), hook) not in defaults


def _is_guardrail(capability: AbstractCapability[Any]) -> bool:
    return type(capability).__module__.startswith("pydantic_ai_harness.guardrails")


def _is_of_application(capability: AbstractCapability[Any]) -> bool:
    is_of_library = type(capability).__module__.startswith(("pydantic_ai", "vectord."))
    return isinstance(capability, Hooks) or not is_of_library
