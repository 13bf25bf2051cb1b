"""The client."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from types import TracebackType
from typing import Self, Unpack

import httpx

from .. import _requests, errors, models
from .._effects import shows_effects
from .._memories import Owner
from . import events
from .documents import AsyncDocuments
from .flags import AsyncFlags
from .memories import AsyncMemories, AsyncScopedMemory
from .queues import AsyncAgents, AsyncQueues
from .runs import AsyncRuns
from .schedules import AsyncSchedules
from .states import AsyncStates
from .tasks import AsyncTasks
from .transport import AsyncTransport

_PURGE_PAUSE_SECONDS = 0.25


@shows_effects
class AsyncClient:
    """Calls a vectord server.

    Without arguments, it takes the URL from the variable VECTORD_URL (or else
    http://localhost:6333) and the key from VECTORD_API_KEY. Give the URLs of several servers of a
    cluster as a list. For the tasks of a team, end the URL with /teams/ and its name.

    If a server or its proxy does not answer, or is overloaded, the client repeats the request for
    `retry_seconds`. If an answer is lost, it does not repeat a request that could do harm the second
    time, such as the deletion of all memories of a user, and raises Unavailable. `http` replaces the
    httpx client, for example to trust other certificates.

    A client may be used before and after a fork: each process opens its own connections.
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        api_key: str | None = None,
        *,
        retry_seconds: float = _requests.RETRY_SECONDS,
        http: httpx.AsyncClient | None = None,
    ) -> None:
        self._transport = AsyncTransport(url, api_key, retry_seconds, http)
        self.tasks = AsyncTasks(self._transport)
        self.runs = AsyncRuns(self._transport)
        self.queues = AsyncQueues(self._transport)
        self.agents = AsyncAgents(self._transport)
        self.states = AsyncStates(self._transport)
        self.schedules = AsyncSchedules(self._transport)
        self.flags = AsyncFlags(self._transport)

    def memory(
        self,
        collection: str = "memories",
        *,
        time_zone: str | None = None,
        instructions: str | None = None,
        **owner: Unpack[Owner],
    ) -> AsyncScopedMemory:
        """Returns the memory of an owner, such as `user_id="ada"`. Its collection is created with
        the first conversation.

        Days count in `time_zone`, such as "Europe/Berlin", or else in that of this machine.
        `instructions` tell the server's language model what to remember.
        """
        return AsyncScopedMemory(self._transport, collection, owner, time_zone, instructions)

    def memories(self, collection: str) -> AsyncMemories:
        """Returns the memories of a collection."""
        return AsyncMemories(self._transport, collection)

    def documents(self, collection: str) -> AsyncDocuments:
        """Returns the documents of a collection."""
        return AsyncDocuments(self._transport, collection)

    def events(
        self, *, queue: str | None = None, task_id: str | None = None, after: int | None = None
    ) -> AsyncIterator[models.Event]:
        """Iterates over the events of a queue, of one task until it has ended, or of all tasks.

        It begins now, or after the event with the id `after`, and continues there when the
        connection breaks. If the server no longer has the next event, for example after a restart,
        it raises EventsLost.
        """
        return events.follow(self._transport, queue, task_id, after)

    async def purge(self) -> None:
        """Erases everything that was deleted before from the files and events of all nodes.

        It waits until that is done. If a node is away, it raises Conflict with the code
        "purge_blocked", and that node purges when it is back. Older backups and snapshots keep the
        data.
        """
        state = await self._transport.call("POST", "/purge", models.Purge, query={"wait": "false"})
        requested = state.requested_at
        while not (state.purged_through and requested and state.purged_through >= requested):
            if state.status == "blocked":
                reasons = "; ".join(f"node {node.node}: {node.error}" for node in state.pending)
                raise errors.Conflict(
                    f"the purge is not complete, and continues by itself when these nodes can: {reasons}",
                    code="purge_blocked",
                )
            await self._transport.pause(_PURGE_PAUSE_SECONDS)
            state = await self.purge_status()

    async def purge_status(self) -> models.Purge:
        """Returns the state of the latest purge."""
        return await self._transport.call("GET", "/purge", models.Purge)

    async def aclose(self) -> None:
        """Closes the connections."""
        await self._transport.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.aclose()
