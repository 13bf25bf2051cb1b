"""Makes agents of Pydantic AI durable. It needs the extra `vectord[pydantic-ai]`.

    agent = Agent(model, name="support", capabilities=[VectordDurability()])

After a crash or a wait, the worker's function runs the agent from its beginning, and the stored
steps return at once. A step must get the same name each time, also if branches run in another
order. So its name says where it belongs, as in "support: turn 2.1 refund 3fa2c1".
"""

from __future__ import annotations

import asyncio
import collections
import concurrent.futures
import contextvars
import dataclasses
import datetime
import hashlib
import threading
import weakref
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, cast

import pydantic_core
from pydantic import JsonValue
from pydantic_ai import (
    AgentRunResult,
    AgentStreamEvent,
    ApprovalRequired,
    DeferredToolRequests,
    DeferredToolResults,
    ModelResponse,
    PartDeltaEvent,
    PartStartEvent,
    RunContext,
    TextPart,
    TextPartDelta,
    ToolCallPart,
    UserPromptPart,
)
from pydantic_ai.agent import EventStreamHandler
from pydantic_ai.capabilities import WrapRunHandler
from pydantic_ai.durable_exec import (
    JSON_CODEC,
    BaseDurabilityCapability,
    DurabilityEngineSpec,
    DurableOperationId,
    EventStreamHandlerId,
    ExternalEventError,
    ExternalEventWaiter,
    JournalCallableOperationBackend,
    ModelRequestId,
    RoleBasedOperationConfig,
    ToolsetCallToolId,
    conversation_id_from_run_id,
    is_non_retryable,
    record_durable_unit,
    replay_scope,
)
from pydantic_ai.exceptions import ModelQuotaExceededError
from pydantic_ai.models import Model
from pydantic_ai.tools import AgentDepsT

from . import AsyncRunningTask, Fail, RunningTask, StepPolicy, Stopped, Suspended, current_task
from ._adapters import CHOICES, arguments_digest, awaited, fitted, late_call, lost_call

__all__ = ["VectordDurability"]

_CHUNK_CHARACTERS_MAX = 8 << 10  # so that a chunk fits into 64 KiB, however JSON escapes it
_INTERRUPT_SECONDS = 0.05  # how often a thread that waits for the event loop can be interrupted

_Body = Callable[[], Awaitable[Any]]


class VectordDurability(BaseDurabilityCapability[AgentDepsT]):
    """Stores each call of a model or a tool as a step of the current task, streams the model's
    text, and asks people to approve the tools that need it. Outside a task, it changes nothing."""

    engine_spec = DurabilityEngineSpec(
        engine_name="vectord",
        durable_unit_noun="step",
        durable_container_noun="task",
        codec=JSON_CODEC,
        serialization_failure=lambda error: Fail(f"the result cannot be stored: {error}", code="invalid_result"),
        cancellation_error_types=(Stopped,),
        control_flow_error_types=(Suspended,),
        # Their tools would run outside of steps, and so again in each replay.
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
    )

    def __init__(
        self,
        *,
        name: str | None = None,
        stream: bool = True,
        model_policy: StepPolicy | None = None,
        tool_policy: StepPolicy | None = None,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: EventStreamHandler[AgentDepsT] | None = None,
    ) -> None:
        """`name` begins the names of the steps, and is the agent's by default. `stream=False` suits
        a model that cannot stream. The policies say how calls are retried. `models` names other
        instances that a run may use. `event_stream_handler` runs in steps, so replays skip it."""
        # A model's live events reach only this handler. The run gets them after the step has ended.
        super().__init__(name=name, models=models, event_stream_handler=self._handle_events)
        self._streams = stream
        self._handler = event_stream_handler
        self._policies = RoleBasedOperationConfig(
            model=_with_retry_rule(model_policy),
            tool=_with_retry_rule(tool_policy),
            capability=_with_retry_rule(None),
            event=_with_retry_rule(None),
        )

    @property
    def in_durable_context(self) -> bool:
        return current_task() is not None

    def get_durable_operation_backend(self) -> JournalCallableOperationBackend[StepPolicy]:
        backend = _Backend(agent_name=self.name, default_model_id=self.default_model_id, config=self._policies)
        backend.stores_events = self._handler is not None
        return backend

    def get_default_run_id(self) -> str | None:
        return _new_run_id() if _may_store() else None

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return conversation_id_from_run_id(run_id) if _may_store() else None

    async def wrap_run(self, ctx: RunContext[AgentDepsT], *, handler: WrapRunHandler) -> AgentRunResult[Any]:
        if not _may_store():
            return await super().wrap_run(ctx, handler=handler)
        token = _run_name.set(_unique(f"{self.name} {_run_key(ctx)}".rstrip()))
        try:
            with replay_scope():  # keeps replayed calls out of traces and costs
                return await super().wrap_run(ctx, handler=handler)
        finally:
            _run_name.reset(token)

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[AgentDepsT], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        if not _may_store() or not requests.approvals:
            return None

        async def is_approved(call: ToolCallPart) -> bool:
            approval, step = _labels(ctx, call.tool_name, call.tool_call_id)
            if _is_stored(step) and not _is_stored(approval):  # earlier code has called it unasked
                return True
            question = {"tool": call.tool_name, "arguments": call.args_as_dict()}
            return await awaited(_task().ask, question, name=_step_name(approval), choices=CHOICES) == "approve"

        answers = await asyncio.gather(*map(is_approved, requests.approvals))
        ids = [call.tool_call_id for call in requests.approvals]
        return requests.build_results(approvals=dict(zip(ids, answers, strict=True)))

    async def durable_sleep(self, seconds: float) -> None:
        await awaited(_task().sleep, _step_name("sleep"), seconds)

    def external_event_waiter(self) -> ExternalEventWaiter:
        return _MessageWaiter()

    @property
    def has_wrap_run_event_stream(self) -> bool:
        """Tells the agent whether to stream its requests."""
        return self._handler is not None or (self._streams and self.in_durable_context)

    async def _handle_events(self, ctx: RunContext[AgentDepsT], events: AsyncIterable[AgentStreamEvent]) -> None:
        if self._streams and self.in_durable_context:
            events = _streaming_text(events)
        if self._handler is not None:
            await self._handler(ctx, events)
        async for _ in events:
            pass


async def _streaming_text(events: AsyncIterable[AgentStreamEvent]) -> AsyncIterator[AgentStreamEvent]:
    """Passes events on, and sends their text to the task's stream."""
    async for event in events:
        match event:
            case PartStartEvent(part=TextPart(content=text)) | PartDeltaEvent(delta=TextPartDelta(content_delta=text)):
                for start in range(0, len(text), _CHUNK_CHARACTERS_MAX):
                    if (sending := _task().stream(text[start : start + _CHUNK_CHARACTERS_MAX])) is not None:
                        await sending
            case _:
                pass
        yield event


class _Backend(JournalCallableOperationBackend[StepPolicy]):
    """Runs the operations of an agent as steps."""

    stores_events = False
    """Only the user's handler needs a step for each event between the model's calls."""

    async def execute(
        self,
        *,
        operation_id: DurableOperationId,
        name: str,
        body: _Body,
        cache_key: tuple[object, ...],
        config: StepPolicy,
    ) -> object:
        if not _may_store() or (isinstance(operation_id, EventStreamHandlerId) and not self.stores_events):
            return await body()
        ctx = next((cast(RunContext[Any], one) for one in cache_key if isinstance(one, RunContext)), None)
        if ctx is not None and isinstance(operation_id, ToolsetCallToolId):
            approval, name = _labels(ctx, ctx.tool_name or name, ctx.tool_call_id or "")
            if not _is_stored(name):
                if _is_stored(approval):  # earlier code has asked, so the answer counts
                    raise ApprovalRequired
                if _is_stored(f"turn {ctx.run_step + 1} model"):
                    _task().park(late_call(_step_name(name)))
        elif ctx is not None:
            if isinstance(operation_id, ModelRequestId):
                name = "model"
                _park_after_lost_call(ctx)
            name = f"turn {ctx.run_step} {name} {ctx.tool_call_id or ''}".rstrip()
        return await _step(_step_name(name), body, config)


class _MessageWaiter(ExternalEventWaiter):
    """Waits for an external event as a message. Its token is "TASK_ID:TOPIC"."""

    async def wait(
        self, name: str, *, ask: Callable[[str], Awaitable[JsonValue]], timeout: datetime.timedelta | None
    ) -> JsonValue:
        task, step = _task(), _step_name(name)
        topic = _digest(step)
        answer = await _step(_step_name(f"{name} ask"), lambda: ask(f"{task.id}:{topic}"), _with_retry_rule(None))
        if answer is not None:
            return answer
        try:
            return await awaited(task.receive, step, topic=topic, timeout=timeout)
        except TimeoutError as e:
            raise ExternalEventError(f"no answer has come within {timeout}") from e


def _with_retry_rule(policy: StepPolicy | None) -> StepPolicy:
    policy = policy or StepPolicy()
    return dataclasses.replace(policy, retry_if=policy.retry_if or _is_temporary)


def _is_temporary(error: Exception) -> bool:
    """Adds the errors that Pydantic AI knows to be final to a step's usual rule."""
    if is_non_retryable(error) or isinstance(error, ModelQuotaExceededError):
        return False
    status = getattr(error, "status_code", None) or getattr(getattr(error, "response", None), "status_code", None)
    return status not in range(400, 500) or status in (408, 409, 425, 429)


# The names of steps.

_run_name = contextvars.ContextVar("vectord_agent_run", default="agent")

# How often a function has used each name. Each of its runs has a new task object.
_uses: weakref.WeakKeyDictionary[object, collections.Counter[str]] = weakref.WeakKeyDictionary()


def _new_run_id() -> str:
    """Runs in the caller of the agent, unlike `wrap_run`."""
    return _unique(f"{_task().id} run{' in a branch' if _task().in_branch else ''}")


def _run_key(ctx: RunContext[Any]) -> str:
    """Tells an agent's runs apart by the caller's `run_id`, or else by their order. A replay may
    reach the runs of parallel branches in another order, so those go by their prompts."""
    if ctx.run_id is not None and not ctx.run_id.startswith(f"{_task().id} run"):
        return ctx.run_id
    if not (ctx.run_id or "").startswith(f"{_task().id} run in a branch"):
        return ""
    history = (part.content for message in ctx.messages for part in message.parts if isinstance(part, UserPromptPart))
    return _digest([next(history, None), ctx.prompt])


def _labels(ctx: RunContext[Any], tool: str, call_id: str) -> tuple[str, str]:
    """Returns the labels of a tool call's approval and of its step. They leave out the call's ID if
    they can, because the model gives the same call another one after a rerun."""
    for n, call in enumerate(_last_calls(ctx), 1):
        if call.tool_call_id == call_id:
            return f"turn {ctx.run_step}.{n} approve {tool}", _call_label(ctx.run_step, n, tool, call)
    return f"turn {ctx.run_step} approve {tool} {call_id}", f"turn {ctx.run_step} {tool} {call_id}".rstrip()


def _call_label(turn: int, position: int, tool: str, call: ToolCallPart) -> str:
    return f"turn {turn}.{position} {tool} {arguments_digest(call.args)}"


def _last_calls(ctx: RunContext[Any]) -> list[ToolCallPart]:
    response = next((one for one in reversed(ctx.messages) if isinstance(one, ModelResponse)), None)
    return response.tool_calls if response else []


def _park_after_lost_call(ctx: RunContext[Any]) -> None:
    """Parks the task if the replay has skipped a stored call of the previous turn."""
    for n, call in enumerate(_last_calls(ctx), 1):
        step = f"{_run_name.get()}: {_call_label(ctx.run_step - 1, n, call.tool_name, call)}"
        if _unique(step, use=False) == step and _task().has_step(fitted(step)):
            _task().park(lost_call(step))


def _is_stored(label: str) -> bool:
    """Reports whether the task has the step that the next use of a label would name."""
    return _task().has_step(_step_name(label, use=False))


def _step_name(label: str, *, use: bool = True) -> str:
    return fitted(_unique(f"{_run_name.get()}: {label}", use=use))


def _unique(name: str, *, use: bool = True) -> str:
    uses = _uses.setdefault(_task(), collections.Counter())
    earlier = uses[name]
    uses[name] += use
    return f"{name} #{earlier + 1}" if earlier else name


def _digest(value: object) -> str:
    return hashlib.sha256(pydantic_core.to_json(value, bytes_mode="base64")).hexdigest()[:12]


# The current task. The methods of a RunningTask block, and `run_sync` has an event loop in the
# function's thread, so they need threads of their own.


def _task() -> RunningTask | AsyncRunningTask:
    if (task := current_task()) is None:
        raise Stopped  # the task has ended while its agent ran
    return task


def _may_store() -> bool:
    """Reports whether the caller is in a task and outside its steps. An agent in a tool is part of
    that tool's step. A replay skips it, so it must not use up names."""
    task = current_task()
    return task is not None and task.current_step is None


async def _step(name: str, body: _Body, policy: StepPolicy) -> Any:
    executed = False

    async def run() -> Any:
        nonlocal executed
        executed = True
        return await body()

    try:
        if isinstance(task := _task(), AsyncRunningTask):
            return await task.step(name, run, policy=policy)
        return await _step_in_thread(task, name, run, policy)
    finally:
        record_durable_unit(executed=executed)


async def _step_in_thread(task: RunningTask, name: str, body: _Body, policy: StepPolicy) -> Any:
    """Runs a blocking step in a thread. Its body stays in the loop of the model's client."""
    loop, unwanted = asyncio.get_running_loop(), threading.Event()
    tries: list[asyncio.Task[Any]] = []

    async def run() -> Any:
        tries.append(cast(asyncio.Task[Any], asyncio.current_task()))
        return await body()

    def wait_for_try() -> Any:
        future = asyncio.run_coroutine_threadsafe(run(), loop)
        try:
            while not future.done() and not unwanted.is_set():
                concurrent.futures.wait([future], _INTERRUPT_SECONDS)
        finally:
            future.cancel()
        if future.cancelled():
            raise asyncio.CancelledError  # unlike the future's own error, it does not fail the step
        return future.result()

    try:
        return await awaited(task.step, name, wait_for_try, policy=policy)
    finally:  # the loop stops when `run_sync` returns
        unwanted.set()
        if running := [one for one in tries if one.cancel()]:
            await asyncio.wait(running)
