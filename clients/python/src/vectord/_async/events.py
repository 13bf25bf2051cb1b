"""Follows what happens to tasks, and what they stream."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Mapping
from typing import TypeVar

import httpx
import msgspec

from .. import _forks, _requests, models
from .transport import AsyncTransport

E = TypeVar("E", models.Event, models.StreamEvent)

DATA = b"data: "
AWAY = (429, 502, 503, 504)  # another connection may succeed
ENDED = ("completed", "failed", "cancelled")


class _Refusal(msgspec.Struct):
    error: str
    code: str | None = None


class _Status(msgspec.Struct):
    status: str


async def follow(
    transport: AsyncTransport, queue: str | None, task_id: str | None, after: int | None
) -> AsyncIterator[models.Event]:
    """Yields events, and continues after the last one when the connection breaks."""
    path = "/events" if task_id is None else _requests.path("tasks", task_id, "events")
    query = {} if queue is None or task_id is not None else {"queue": queue}
    failures = 0
    while True:
        process = _forks.process()
        async for event in _connect(transport, path, query, after, models.Event):
            after, failures = event.id, 0
            yield event
        if _forks.process() != process:
            continue
        if task_id is not None:  # its stream ends with the task, but also when the server stops
            task = await transport.call("GET", _requests.path("tasks", task_id), _Status)
            if task.status in ENDED:
                return
        failures += 1
        await _pause(transport, failures)


async def stream(transport: AsyncTransport, path: str, after: int) -> AsyncIterator[models.StreamEvent]:
    """Yields the stream of a task or a run up to its end, and continues when the connection
    breaks."""
    failures = 0
    while True:
        ended = False
        async for event in _connect(transport, path, {}, after or None, models.StreamEvent):
            after, failures, ended = max(after, event.id), 0, event.type == "end"
            yield event
        if ended:
            return
        failures += 1
        await _pause(transport, failures)


async def _connect(
    transport: AsyncTransport, path: str, query: Mapping[str, str], after: int | None, wanted: type[E]
) -> AsyncIterator[E]:
    """Yields the server-sent events of one connection."""
    headers = {} if after is None else {"Last-Event-ID": str(after)}
    process = _forks.process()
    try:
        async with transport.stream(path, query, headers) as response:
            if not response.is_success:
                await response.aread()
                if response.status_code not in AWAY:
                    raise _requests.error_of(response)
                transport.leave()
                return
            refused, rest = False, b""
            # The lines of httpx also end at characters such as U+2028, which JSON texts may contain.
            async for data in response.aiter_bytes():
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    if line.startswith(b"event: "):
                        refused = line.rstrip() == b"event: error"
                    elif line.startswith(DATA) and refused:
                        refusal = msgspec.json.decode(line[len(DATA) :], type=_Refusal)
                        raise _requests.refusal(0, refusal.error, refusal.code, None)
                    elif line.startswith(DATA):
                        yield msgspec.json.decode(line[len(DATA) :], type=wanted)
                        if _forks.process() != process:  # the connection belongs to the parent
                            return
    except httpx.TransportError:
        transport.leave()


async def _pause(transport: AsyncTransport, failures: int) -> None:
    await transport.pause(random.uniform(0, min(_requests.PAUSE_MAX, _requests.PAUSE_FIRST * 2 ** min(failures, 10))))
