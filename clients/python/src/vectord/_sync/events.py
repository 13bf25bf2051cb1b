"""Follows what happens to tasks."""

from __future__ import annotations

import random
from collections.abc import Iterator

import httpx
import msgspec

from .. import _forks, _requests, models
from .transport import Transport

DATA = "data: "
ENDED = ("completed", "failed", "cancelled")


class _Refusal(msgspec.Struct):
    error: str
    code: str | None = None


class _Status(msgspec.Struct):
    status: str


def follow(
    transport: Transport, queue: str | None, task_id: str | None, after: int | None
) -> Iterator[models.Event]:
    """Yields events, and continues after the last one when the connection breaks."""
    path = "/events" if task_id is None else _requests.path("tasks", task_id, "events")
    query = {} if queue is None or task_id is not None else {"queue": queue}
    failures = 0
    while True:
        headers = {} if after is None else {"Last-Event-ID": str(after)}
        process = _forks.process()
        try:
            with transport.stream(path, query, headers) as response:
                if response.status_code >= 400:
                    response.read()
                    if response.status_code not in (429, 503):
                        raise _requests.error_of(response)
                    transport.leave()
                refused = False
                for line in response.iter_lines():
                    if line.startswith("event: "):
                        refused = line == "event: error"
                    elif line.startswith(DATA):
                        data = line[len(DATA) :]
                        if refused:
                            refusal = msgspec.json.decode(data, type=_Refusal)
                            raise _requests.refusal(0, refusal.error, refusal.code, None)
                        event = msgspec.json.decode(data, type=models.Event)
                        after, failures = event.id, 0
                        yield event
                        if _forks.process() != process:  # the connection belongs to the parent
                            break
        except httpx.TransportError:
            transport.leave()
        if _forks.process() != process:
            continue
        if task_id is not None:  # its stream ends with the task, but also when the server stops
            task = transport.call("GET", _requests.path("tasks", task_id), _Status)
            if task.status in ENDED:
                return
        failures = min(failures + 1, 10)
        transport.pause(random.uniform(0, min(_requests.PAUSE_MAX, _requests.PAUSE_FIRST * 2**failures)))
