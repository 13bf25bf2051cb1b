"""What the adapters for agent frameworks have in common.

A replay runs the framework's loop again, and after a deployment that loop may decide otherwise: a
tool needs no approval any more, or accepts arguments that it had refused. So before a tool's step
begins, an adapter looks at the steps that the task has. A question about the call still counts, and
a call in a turn that is over parks the task.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import dataclasses
import functools
import hashlib
import json
from collections.abc import Callable, Generator, Sequence
from typing import Any, Literal, NamedTuple, TypeVar

import msgspec

from . import AsyncRunningTask, ChildFailed, Fail, RunningTask, StepPolicy, current_task
from ._options import ChildOptions

T = TypeVar("T")

Task = RunningTask | AsyncRunningTask

Streamed = bool | Literal["text"]
"""How much of a run goes to the task's stream: its text and its tools, only its text, or nothing."""

CHOICES = ("approve", "deny")
NAME_BYTES_MAX = 128
CHUNK_CHARACTERS_MAX = 8 << 10  # so that a chunk fits into 64 KiB, however JSON escapes it
SHOWN_BYTES_MAX = 48 << 10  # of the arguments or the result of a tool in the stream
JOB_BYTES_MAX = 64 << 10

DELEGATE_DESCRIPTION = (
    "Gives a job to the specialist who fits it best, and returns the result. The specialist sees only the job, "
    "so say first what must be done, and then all that is needed for it. Make one call for each job."
)


def fitted(name: str) -> str:
    """Returns a name that a step may have, although the names of agents and tools are long."""
    if name.isprintable() and len(name.encode()) <= NAME_BYTES_MAX:
        return name
    digest = hashlib.sha256(ascii(name).encode()).hexdigest()[:12]
    return f"{ascii(name)[1 : NAME_BYTES_MAX - len(digest)]} {digest}"


def parsed(arguments: Any) -> Any:
    """Returns the arguments of a tool call, which may still be JSON."""
    with contextlib.suppress(ValueError):  # the tool will tell the model
        return json.loads(arguments or "{}") if isinstance(arguments, str | None) else arguments
    return arguments


def arguments_digest(arguments: Any) -> str:
    """Returns the end of the name of a tool's step. After a rerun, the model may ask for other
    arguments at the same place, and that call must get another idempotency key."""
    return hashlib.sha256(json.dumps(parsed(arguments), sort_keys=True, default=str).encode()).hexdigest()[:6]


def late_call(step: str) -> str:
    """Returns the reason to park a task whose replay would call a tool in a turn that is over."""
    return f"the step {step!r} would call a tool now, although the agent has gone on without that call"


def lost_call(step: str) -> str:
    """Returns the reason to park a task whose replay has skipped a stored call. The model would
    read that the call has failed, and might make it again."""
    return f"the step {step!r} has called a tool that is gone, or that now refuses this call"


def tool_policy(policy: StepPolicy | None) -> StepPolicy:
    """Returns the policy for the application's code. It runs once, as in its framework, unless the
    policy asks for retries, or the code raises `Retry`."""
    policy = dataclasses.replace(policy or StepPolicy(), has_steps=True)
    asks_for_retries = policy.retries is not None or policy.retry_if is not None
    return policy if asks_for_retries else dataclasses.replace(policy, retry_if=_never)


def _never(_: Exception) -> bool:
    return False


def checked_stream(stream: Streamed) -> Streamed:
    if stream not in (True, False, "text"):
        raise ValueError(f"stream is {stream!r}, expected True, False or 'text'")
    return stream


def unsupported(message: str) -> Fail:
    """Returns the error for something that a replay could not reproduce."""
    return Fail(message, code="not_durable")


@contextlib.contextmanager
def setting(variable: contextvars.ContextVar[T], value: T) -> Generator[None]:
    """Gives a context variable a value for a block."""
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)


async def awaited(method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Calls a method of the current task without blocking the event loop."""
    if isinstance(current_task(), AsyncRunningTask):
        return await method(*args, **kwargs)

    # Steps that fill the loop's own pool would deadlock, because their bodies need it to connect.
    pool = concurrent.futures.ThreadPoolExecutor(1, "vectord-step")
    try:
        call = functools.partial(contextvars.copy_context().run, method, *args, **kwargs)
        return await asyncio.get_running_loop().run_in_executor(pool, call)
    finally:
        pool.shutdown(wait=False)


class ToolCall(NamedTuple):
    """A model's call of a tool, as people and readers of the stream see it."""

    id: str
    """See `call_id`."""
    tool: str
    arguments: Any


def call_id(task: Task, place: str) -> str:
    """Returns an id for a tool call that is unique in the task's run, and the same in each replay. A
    provider's ids may repeat. `place` must be unique within the caller's step."""
    return hashlib.sha256(ascii([task.id, task.current_step, place]).encode()).hexdigest()[:16]


# Approvals.


class Decision(NamedTuple):
    """A person's answer about a tool call."""

    type: Literal["approve", "deny", "respond"]
    """With "respond", the person answers in the place of the tool."""
    arguments: dict[str, Any] | None = None
    """With "approve": these replace the model's."""
    message: str | None = None
    """The reason for a denial, or the response."""


async def ask_approval(
    task: Task, name: str, call: ToolCall, *, choices: Sequence[str] = CHOICES, may_edit: bool = True, **options: Any
) -> Decision:
    """Asks whether a tool may be called. The options are those of `task.ask`."""
    details = {choice: {"message": "string"} for choice in choices if choice != "approve"}
    if may_edit and "approve" in choices:
        details["approve"] = {"arguments": "object"}

    answer = await awaited(task.ask, call._asdict(), name=name, choices=choices, details=details, **options)
    return Decision(answer) if isinstance(answer, str) else Decision(**answer)  # pyright: ignore[reportArgumentType]


# The stream. Call these functions inside steps, so that a replay does not repeat them.


muted = contextvars.ContextVar("vectord_muted", default=False)
"""Whether the caller runs in a guardrail, or in a tool whose result one may block. An agent of any
framework then sends nothing."""


in_model_step = contextvars.ContextVar("vectord_model_step", default=False)
"""Whether the caller reads the stream of a model for a step. It must then have its last chunk."""


async def stream_text(task: Task, text: str, source: str) -> None:
    """Sends the words of a model."""
    for start in range(0, len(text), CHUNK_CHARACTERS_MAX):
        await _send(task, text[start : start + CHUNK_CHARACTERS_MAX], source, "chunk")


async def stream_call(task: Task, call: ToolCall, source: str) -> None:
    """Says that the model of an agent or a node wants to call a tool."""
    await _send(task, {"id": call.id, "tool": call.tool, **_shown("arguments", call.arguments)}, source, "tool_call")


async def stream_result(task: Task, call: ToolCall, outcome: Literal["result", "error", "denied"], value: Any) -> None:
    """Says how a call has ended. The value is its result, its error's text, or the reason of a denial."""
    await _send(task, {"id": call.id, "tool": call.tool, **_shown(outcome, value)}, call.tool, "tool_result")


async def _send(task: Task, chunk: object, source: str, kind: Any) -> None:
    if muted.get():
        return

    sending = task.stream(chunk, source=fitted(source or "agent"), type=kind)
    if sending is not None:
        await sending


def _shown(field: str, value: Any) -> dict[str, Any]:
    """Returns the field of a chunk that has a value. It never fails, because the run must not."""
    try:
        data = msgspec.json.encode(value, enc_hook=_readable)
    except Exception:  # the methods of the value are user code
        data = msgspec.json.encode(f"<{type(value).__name__}>")

    if len(data) <= SHOWN_BYTES_MAX:
        return {field: msgspec.Raw(data)}
    text = value if isinstance(value, str) else data.decode()
    return {field: text[:CHUNK_CHARACTERS_MAX], "truncated": True}


def _readable(value: Any) -> Any:
    dump = getattr(value, "model_dump", None)  # pydantic
    return str.__str__(str(value)) if dump is None else dump(mode="json")


# Delegation.


class NotDelegated(Exception):
    """A job has no result. The message is for the model, which can try something else."""


async def delegate(job: str, options: ChildOptions) -> Any:
    """The function of a tool that delegates. It must run in a step that may have steps."""
    task = current_task()
    if task is None or not task.can_have_steps:
        raise unsupported("a tool can delegate only if its agent runs durably, in the function of a worker")
    if not job.strip() or len(job.encode(errors="replace")) > JOB_BYTES_MAX:
        raise NotDelegated(f"The job needs a text of 1 to {JOB_BYTES_MAX:,} bytes.")

    try:
        return await awaited(task.delegate, "job", job, **options)
    except ChildFailed as e:
        raise NotDelegated(_explain(e, elsewhere=options.get("queue", task.queue) != task.queue)) from e


def _explain(failure: ChildFailed, *, elsewhere: bool) -> str:
    code, message = failure.error.code, failure.error.message
    if code in ("no_eligible_agent", "delegated_too_often"):
        return f"Not delegated: {message}. Do the job yourself, describe it differently, or say that it cannot be done."

    # The readers of this queue may have no access to the errors of another.
    reason = code if elsewhere or not message else f"{code}: {message}"
    return f"The specialist has failed ({reason})."
