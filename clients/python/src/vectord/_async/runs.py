"""Runs: a task together with its children, their children, and so on."""

from __future__ import annotations

import math
import time
from collections.abc import AsyncIterator

import msgspec

from .. import _requests, _scope, models
from .._effects import shows_effects
from . import events
from .transport import AsyncTransport


class _Ticket(msgspec.Struct):
    ticket: str


@shows_effects
class AsyncRuns:
    """The runs of all queues. `client.runs` is one. The id of any of its tasks names a run."""

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport

    async def get(self, task_id: str) -> models.Run:
        """Returns the current state of a run."""
        return await self._get(task_id, 0)

    async def wait(self, task_id: str, *, timeout: float | None = None) -> models.Run:
        """Waits until all tasks of a run have ended, and returns it, whether it has failed or not.

        Raises TimeoutError if it has not ended after `timeout` seconds. The run goes on in this case.
        """
        end = None if timeout is None else time.monotonic() + timeout
        in_function = _scope.in_function()
        while True:
            left = _requests.WAIT_SECONDS if end is None else max(0.0, end - time.monotonic())
            run = await self._get(task_id, 0 if in_function else min(left, _requests.WAIT_SECONDS))
            if not run.unfinished:
                return run
            if in_function and timeout != 0:
                raise _scope.blocking_wait("client.runs.wait")
            if end is not None and time.monotonic() >= end:
                raise TimeoutError(f"{run.unfinished} tasks of the run have not ended after {timeout} seconds")

    async def _get(self, task_id: str, wait: float) -> models.Run:
        path = _requests.path("tasks", task_id, "run")
        return await self._transport.call("GET", path, models.Run, query={"wait_ms": int(wait * 1000)}, wait=wait)

    def stream(self, task_id: str, *, after: int = 0) -> AsyncIterator[models.StreamEvent]:
        """Like `client.tasks.stream`, for all tasks of a run until its end. Each event has a
        `task_id`."""
        return events.stream(self._transport, _requests.path("tasks", task_id, "run", "stream"), after)

    async def cancel(self, task_id: str) -> models.Run:
        """Cancels all tasks of a run that have not ended."""
        return await self._transport.call("POST", _requests.path("tasks", task_id, "run", "cancel"), models.Run)

    async def ticket(self, task_id: str, *, ttl: float | None = None) -> str:
        """Returns a ticket for the run that a task has begun, which you may give to a browser.

        As the key of a client, it permits only to follow this run, to answer its questions for
        customers and to cancel it. It lasts for `ttl` seconds, by default a day, but never longer
        than your own token.
        """
        if ttl is not None and not 0 < ttl < math.inf:
            raise ValueError(f"the ttl of a ticket is {ttl!r}, expected a positive number of seconds")

        body = {} if ttl is None else {"ttl_seconds": math.ceil(ttl)}
        made = await self._transport.call("POST", _requests.path("tasks", task_id, "run", "ticket"), _Ticket, body=body)
        return made.ticket
