"""Follows what happens to tasks, and what they stream."""

from __future__ import annotations

import contextlib
import random
from collections.abc import AsyncIterator, Mapping
from typing import TypeVar

import httpx
import msgspec

from .. import _forks, _requests, errors, models
from .transport import AsyncTransport

E = TypeVar("E", models.Event, models.StreamEvent)

DATA = b"data: "
ENDED = ("completed", "failed", "cancelled")


class _Refusal(msgspec.Struct):
    error: str
    code: str | None = None
    http_status: int = 503  # without one, the next connection tells


class _Status(msgspec.Struct):
    status: str


async def follow(
    transport: AsyncTransport, queue: str | None, task_id: str | None, after: int | None
) -> AsyncIterator[models.Event]:
    """Yields events, and continues after the last one when the connection breaks."""
    path = "/events" if task_id is None else _requests.path("tasks", task_id, "events")
    query = {} if queue is None or task_id is not None else {"queue": queue}
    failures, task_ended = 0, False
    while True:
        process, at = _forks.process(), transport.current
        last = None
        try:
            async for last in _connect(transport, path, query, after, models.Event):
                after, failures = last.id, 0
                yield last
            if _forks.process() != process:
                continue

            # The stream of a task ends with the task, but also when its node stops. So if the task
            # has ended meanwhile, one more connection fetches its last events.
            if task_id is not None:
                if task_ended or (last is not None and last.status in ENDED):
                    return
                task_ended = await _has_ended(transport, task_id)
                if task_ended and after is None:
                    return
        except errors.Unavailable:
            pass

        failures += 1
        await _move_on(transport, at, failures)


async def _has_ended(transport: AsyncTransport, task_id: str) -> bool:
    task = await transport.call("GET", _requests.path("tasks", task_id), _Status)
    return task.status in ENDED


async def stream(transport: AsyncTransport, path: str, after: int) -> AsyncIterator[models.StreamEvent]:
    """Yields the stream of a task or a run up to its end, and continues when the connection
    breaks."""
    failures = 0
    while True:
        ended, at = False, transport.current
        with contextlib.suppress(errors.Unavailable):
            async for event in _connect(transport, path, {}, after or None, models.StreamEvent):
                after, failures, ended = max(after, event.id), 0, event.type == "end"
                yield event
        if ended:
            return

        failures += 1
        await _move_on(transport, at, failures)


async def _connect(
    transport: AsyncTransport, path: str, query: Mapping[str, str], after: int | None, wanted: type[E]
) -> AsyncIterator[E]:
    """Yields the server-sent events of one connection. Raises Unavailable if another connection
    may succeed."""
    headers = {} if after is None else {"Last-Event-ID": str(after)}
    process = _forks.process()
    try:
        async with transport.stream(path, query, headers) as response:
            if not response.is_success:
                await response.aread()
                error = _requests.error_of(response)
                error.effect = "none"  # of any read
                raise error
            refused, rest = False, b""
            # The lines of httpx also end at characters such as U+2028, which JSON texts may contain.
            async for data in response.aiter_bytes():
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    if line.startswith(b"event: "):
                        refused = line.rstrip() == b"event: error"
                    elif line.startswith(DATA) and refused:
                        refusal = msgspec.json.decode(line[len(DATA) :], type=_Refusal)
                        raise _requests.refusal(refusal.http_status, refusal.error, refusal.code, None, "none")
                    elif line.startswith(DATA):
                        yield msgspec.json.decode(line[len(DATA) :], type=wanted)
                        if _forks.process() != process:  # the connection belongs to the parent
                            return
    except httpx.TransportError as e:
        raise errors.Unavailable("the connection broke") from e


async def _move_on(transport: AsyncTransport, failed: int, failures: int) -> None:
    await transport.leave(failed)
    await transport.pause(random.uniform(0, min(_requests.PAUSE_MAX, _requests.PAUSE_FIRST * 2 ** min(failures, 10))))
