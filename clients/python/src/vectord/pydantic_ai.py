"""Makes agents of Pydantic AI durable. It needs the extra `vectord[pydantic-ai]`.

    agent = Agent(model, name="support", capabilities=[VectordDurability()])

After a crash or a wait, the worker's function runs the agent from its beginning, and the stored
steps return at once.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterable, Generator, Mapping
from typing import Any, Unpack

from pydantic_ai import (
    AgentRunResult,
    AgentStreamEvent,
    CallToolsNode,
    DeferredToolRequests,
    DeferredToolResults,
    FunctionToolResultEvent,
    RunContext,
    Tool,
    ToolApproved,
    ToolCallPart,
    ToolDefinition,
    ToolFailed,
)
from pydantic_ai.agent import EventStreamHandler
from pydantic_ai.capabilities import (
    AbstractCapability,
    AgentNode,
    ValidatedToolArgs,
    WrapOutputProcessHandler,
    WrapRunHandler,
    WrapToolExecuteHandler,
)
from pydantic_ai.durable_exec import (
    JSON_CODEC,
    BaseDurabilityCapability,
    DurabilityEngineSpec,
    ExternalEventWaiter,
    JournalCallableOperationBackend,
    RoleBasedOperationConfig,
    conversation_id_from_run_id,
    replay_scope,
)
from pydantic_ai.models import Model
from pydantic_ai.output import OutputContext
from pydantic_ai.tools import AgentDepsT
from pydantic_ai.toolsets import AbstractToolset

from . import Fail, NotForMe, StepPolicy, Stopped, Suspended, _adapters, _scope, current_task
from ._options import ChildOptions
from ._pydantic_ai import backend, functions, internals, outputs, run, starts, steps, stream

__all__ = ["VectordDurability", "delegation_tool"]


def delegation_tool(
    name: str = "delegate", description: str = _adapters.DELEGATE_DESCRIPTION, **options: Unpack[ChildOptions]
) -> Tool[Any]:
    """Returns a tool with which the model gives a job to the function or agent that fits it. The
    options are those of `task.delegate`, such as `queue`."""

    async def delegate(job: str) -> Any:
        try:
            return await _adapters.delegate(job, options)
        except _adapters.NotDelegated as e:
            raise ToolFailed(str(e)) from e

    return Tool(delegate, name=name, description=description)


class VectordDurability(BaseDurabilityCapability[AgentDepsT]):
    """Stores each call of a model or a tool as a step of the current task, shows the run in the
    task's stream, and asks people to approve the tools that need it. Outside a task, it changes
    nothing."""

    engine_spec = DurabilityEngineSpec(
        engine_name="vectord",
        durable_unit_noun="step",
        durable_container_noun="task",
        codec=JSON_CODEC,
        serialization_failure=lambda error: Fail(f"the result cannot be stored: {error}", code="invalid_result"),
        cancellation_error_types=(Stopped,),
        control_flow_error_types=(Suspended,),
    )
    _records_wrapper_toolset_leaves = True

    def __init__(
        self,
        *,
        name: str | None = None,
        stream: _adapters.Streamed = True,
        model_policy: StepPolicy | None = None,
        tool_policy: StepPolicy | None = None,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: EventStreamHandler[AgentDepsT] | None = None,
    ) -> None:
        """`name` begins the names of the steps, and is the agent's by default. `stream="text"` keeps
        tools out of the stream, and `False` also suits a model that cannot stream. A model's call is
        retried, and a tool only if `tool_policy` has `retries` or `retry_if`. `models` names other
        instances that a run may use. `event_stream_handler` runs in steps, so replays skip it."""
        internals.note_options()

        # A model's live events reach only this handler. The run gets them after the step has ended.
        super().__init__(name=name, models=models, event_stream_handler=self._handle_events)
        self._streamed: _adapters.Streamed = _adapters.checked_stream(stream)
        self._handler = event_stream_handler
        self._tool_policy = steps.for_application(tool_policy, has_steps=True)
        self._policies = RoleBasedOperationConfig(
            model=steps.with_retry_rule(model_policy),
            tool=self._tool_policy,
            capability=steps.for_application(tool_policy, has_steps=False),
            event=steps.for_application(tool_policy, has_steps=False),
        )

    # The engine.

    @property
    def in_durable_context(self) -> bool:
        return current_task() is not None or _scope.is_left_over()

    def get_durable_operation_backend(self) -> JournalCallableOperationBackend[StepPolicy]:
        made = backend.Backend(agent_name=self.name, default_model_id=self.default_model_id, config=self._policies)
        made.stores_events = self._handler is not None
        return made

    def get_default_run_id(self) -> str | None:
        return starts.new_run_id() if steps.may_store() else None

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return conversation_id_from_run_id(run_id) if steps.may_store() else None

    async def durable_sleep(self, seconds: float) -> None:
        await _adapters.awaited(steps.task().sleep, backend.step_name("sleep"), seconds)

    def external_event_waiter(self) -> ExternalEventWaiter:
        return backend.MessageWaiter()

    # A run.

    async def for_run(self, ctx: RunContext[AgentDepsT]) -> AbstractCapability[AgentDepsT]:
        if steps.may_store() and ctx.agent is not None:
            internals.store_prompts(ctx.agent)
            internals.store_outputs()
        return await super().for_run(ctx)

    def get_wrapper_toolset(self, toolset: AbstractToolset[AgentDepsT]) -> AbstractToolset[AgentDepsT] | None:
        toolset = super().get_wrapper_toolset(toolset) or toolset
        if not steps.may_store():
            return toolset
        return toolset.visit_and_replace(lambda leaf: internals.stored_toolset(self, leaf))

    async def wrap_run(self, ctx: RunContext[AgentDepsT], *, handler: WrapRunHandler) -> AgentRunResult[Any]:
        if not steps.may_store():
            with _following(None, None):
                return await super().wrap_run(ctx, handler=handler)

        if ctx.root_capability is not None:
            ctx.root_capability.apply(functions.store_history_processor)
            ctx.root_capability.apply(internals.store_hooks)

        name, is_earlier = await starts.begin(self.name, ctx)
        running = run.Run(self.name, name, ctx, self._tool_policy, is_earlier=is_earlier)
        shown = None
        if self._streamed:
            shown = stream.Stream(running, self._streamed, holds_back=internals.may_block_text(ctx))

        # The replay scope keeps replayed calls out of traces and costs.
        with _following(running, shown), internals.outside_of_units(), replay_scope():
            try:
                result = await super().wrap_run(ctx, handler=handler)
            except Exception as e:
                if shown is not None and not isinstance(e, NotForMe):
                    await shown.fail(e)
                raise

            if shown is not None:
                await shown.end(result)
            return result

    async def wrap_tool_execute(
        self,
        ctx: RunContext[AgentDepsT],
        *,
        call: ToolCallPart,
        tool_def: ToolDefinition,
        args: ValidatedToolArgs,
        handler: WrapToolExecuteHandler,
    ) -> Any:
        """A replay repeats the hooks that wrap a tool, so other tools must not store what they do to deps."""
        with_hooks = super().wrap_tool_execute(ctx, call=call, tool_def=tool_def, args=args, handler=handler)
        running = run.current.get()
        return await (with_hooks if running is None else running.tracker.repeated(with_hooks))

    async def wrap_output_process(
        self,
        ctx: RunContext[AgentDepsT],
        *,
        output_context: OutputContext,
        output: Any,
        handler: WrapOutputProcessHandler,
    ) -> Any:
        is_durable = functions.is_in_run() and not ctx.partial_output
        with _adapters.setting(outputs.current, outputs.Processed(ctx, output) if is_durable else None):
            return await handler(output)

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[AgentDepsT], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        running, shown = run.current.get(), stream.current.get()
        if running is None or not steps.may_store() or not requests.approvals:
            return None

        answers = await asyncio.gather(*(running.ask(ctx, call) for call in requests.approvals))
        approvals = {call.tool_call_id: answer for call, answer in zip(requests.approvals, answers, strict=True)}

        for provider_id, answer in approvals.items():
            if shown is not None and isinstance(answer, ToolApproved) and answer.override_args is not None:
                await shown.show_edit(provider_id, answer.override_args)
        return requests.build_results(approvals={**approvals})

    # The stream.

    @property
    def has_wrap_run_event_stream(self) -> bool:
        """Tells the agent whether to stream its requests."""
        return self._handler is not None or (bool(self._streamed) and self.in_durable_context)

    async def before_node_run(
        self, ctx: RunContext[AgentDepsT], *, node: AgentNode[AgentDepsT]
    ) -> AgentNode[AgentDepsT]:
        if isinstance(node, CallToolsNode) and (shown := stream.current.get()) is not None:
            await shown.accept(node.model_response)
        return await super().before_node_run(ctx, node=node)

    async def wrap_run_event_stream(
        self, ctx: RunContext[AgentDepsT], *, stream: AsyncIterable[AgentStreamEvent]
    ) -> AsyncIterable[AgentStreamEvent]:
        events: Any = super().wrap_run_event_stream(ctx, stream=stream)
        async with contextlib.aclosing(events):
            async for event in events:
                await _show_result(event)
                yield event

    async def _handle_events(self, ctx: RunContext[AgentDepsT], events: AsyncIterable[AgentStreamEvent]) -> None:
        if (shown := stream.current.get()) is not None:
            events = shown.passing_on(events)
        if self._handler is not None:
            await steps.handled(self._handler, ctx, events)
        async for _ in events:
            pass


async def _show_result(event: AgentStreamEvent) -> None:
    if isinstance(event, FunctionToolResultEvent) and (shown := stream.current.get()) is not None:
        await shown.show_result(event.part)


@contextlib.contextmanager
def _following(running: run.Run | None, shown: stream.Stream | None) -> Generator[None]:
    with _adapters.setting(run.current, running), _adapters.setting(stream.current, shown):
        yield
