"""Runs coroutines as steps of the current task, whether its function is async or not.

The methods of a RunningTask block, and `run_sync` has an event loop in the function's thread. So
such steps need threads of their own.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import dataclasses
import threading
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from typing import Any, cast

import anyio
from pydantic_ai.durable_exec import is_non_retryable, record_durable_unit
from pydantic_ai.exceptions import ModelQuotaExceededError

from .. import AsyncRunningTask, RunningTask, StepPolicy, Stopped, _scope, current_task
from .._adapters import Task, awaited, tool_policy

INTERRUPT_SECONDS = 0.05  # how often a thread that waits for the event loop can be interrupted

_OF_HANDLER = "_vectord_of_handler"  # marks an error

Body = Callable[[], Awaitable[Any]]


def task() -> Task:
    """Returns the current task."""
    running = current_task()
    if running is None:
        raise Stopped  # the task has ended while its agent ran
    return running


def may_store() -> bool:
    """Reports whether the caller can have steps. An agent in a plain step is part of that step."""
    running = current_task()
    if running is None and _scope.is_left_over():  # the replay of its function would pay again
        raise Stopped
    return running is not None and running.can_have_steps


def with_retry_rule(policy: StepPolicy | None) -> StepPolicy:
    policy = policy or StepPolicy()
    return dataclasses.replace(policy, retry_if=policy.retry_if or _is_temporary)


def for_application(policy: StepPolicy | None, *, has_steps: bool) -> StepPolicy:
    """Returns the policy for tools and the like, which are retried only on request."""
    return dataclasses.replace(with_retry_rule(tool_policy(policy)), has_steps=has_steps)


def _is_temporary(error: Exception) -> bool:
    """Adds the errors that Pydantic AI knows to be final to a step's usual rule."""
    if is_non_retryable(error) or isinstance(error, ModelQuotaExceededError) or hasattr(error, _OF_HANDLER):
        return False

    status = getattr(error, "status_code", None) or getattr(getattr(error, "response", None), "status_code", None)
    return status not in range(400, 500) or status in (408, 409, 425, 429)


async def handled(handler: Callable[..., Awaitable[None]], ctx: object, events: AsyncIterable[Any]) -> None:
    """Calls the application's handler of events. Its own error must not cost another call of the model."""
    has_stream_failed = False

    async def watched() -> AsyncIterator[Any]:
        nonlocal has_stream_failed
        try:
            async for event in events:
                yield event
        except Exception:
            has_stream_failed = True
            raise

    try:
        await handler(ctx, watched())
    except Exception as e:
        if not has_stream_failed:
            vars(e)[_OF_HANDLER] = True
        raise


async def unit(name: str, body: Body, policy: StepPolicy) -> Any:
    """Runs a step, and tells the traces of Pydantic AI whether it was only replayed."""
    executed = False

    async def run() -> Any:
        nonlocal executed
        executed = True
        return await body()

    try:
        return await step(name, run, policy)
    finally:
        record_durable_unit(executed=executed)


async def step(name: str, body: Body, policy: StepPolicy | None = None) -> Any:
    running, policy = task(), policy or StepPolicy()
    with running._journal.steps_of_adapter():  # pyright: ignore[reportPrivateUsage]
        if isinstance(running, AsyncRunningTask):
            return await running.step(name, body, policy=policy)
        return await _step_in_thread(running, name, body, policy)


async def _step_in_thread(running: RunningTask, name: str, body: Body, policy: StepPolicy) -> Any:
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
                concurrent.futures.wait([future], INTERRUPT_SECONDS)
        finally:
            future.cancel()

        if future.cancelled():
            raise asyncio.CancelledError  # unlike the future's own error, it does not fail the step
        return future.result()

    thread = asyncio.ensure_future(awaited(running.step, name, wait_for_try, policy=policy))
    thread.add_done_callback(lambda _: thread.cancelled() or thread.exception())  # its caller may be gone
    try:
        await asyncio.wait([thread])
        return thread.result()
    except asyncio.CancelledError:
        if running._journal.is_suspended():  # pyright: ignore[reportPrivateUsage]
            await _outlast(thread)  # another tool waits, which must not cost this call
        raise
    finally:  # the loop stops when `run_sync` returns
        unwanted.set()
        if cancelled := [one for one in (*tries, thread) if one.cancel()]:
            await asyncio.wait(cancelled)


async def _outlast(future: asyncio.Future[Any]) -> None:
    """Waits for a future, although a cancel scope cancels the caller again and again."""
    with anyio.CancelScope(shield=True):
        await asyncio.wait([future])
