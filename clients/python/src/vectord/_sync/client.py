"""The client."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from types import TracebackType
from typing import Self

import httpx

from .. import _requests, errors, models
from . import events
from .documents import Documents
from .flags import Flags
from .memories import Memories
from .queues import Agents, Queues
from .runs import Runs
from .schedules import Schedules
from .states import States
from .tasks import Tasks
from .transport import Transport

_PURGE_PAUSE_SECONDS = 0.25


class Client:
    """Calls a vectord server.

    Without arguments, it takes the URL from the variable VECTORD_URL (or else
    http://localhost:6333) and the key from VECTORD_API_KEY. Give the URLs of several servers of a
    cluster as a list. For the tasks of a team, end the URL with /teams/ and its name.

    If a server does not answer, or is overloaded, the client repeats the request for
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
        http: httpx.Client | None = None,
    ) -> None:
        self._transport = Transport(url, api_key, retry_seconds, http)
        self.tasks = Tasks(self._transport)
        self.runs = Runs(self._transport)
        self.queues = Queues(self._transport)
        self.agents = Agents(self._transport)
        self.states = States(self._transport)
        self.schedules = Schedules(self._transport)
        self.flags = Flags(self._transport)

    def memories(self, collection: str) -> Memories:
        """Returns the memories of a collection."""
        return Memories(self._transport, collection)

    def documents(self, collection: str) -> Documents:
        """Returns the documents of a collection."""
        return Documents(self._transport, collection)

    def events(
        self, *, queue: str | None = None, task_id: str | None = None, after: int | None = None
    ) -> Iterator[models.Event]:
        """Iterates over the events of a queue, of one task until it has ended, or of all tasks.

        It begins now, or after the event with the id `after`, and continues there when the
        connection breaks. If the server no longer has the next event, for example after a restart,
        it raises EventsLost.
        """
        return events.follow(self._transport, queue, task_id, after)

    def purge(self) -> None:
        """Erases everything that was deleted before from the files and events of all nodes.

        It waits until that is done. If a node is away, it raises Conflict with the code
        "purge_blocked", and that node purges when it is back. Older backups and snapshots keep the
        data.
        """
        state = self._transport.call("POST", "/purge", models.Purge, query={"wait": "false"})
        requested = state.requested_at
        while not (state.purged_through and requested and state.purged_through >= requested):
            if state.status == "blocked":
                reasons = "; ".join(f"node {node.node}: {node.error}" for node in state.pending)
                raise errors.Conflict(
                    f"the purge is not complete, and continues by itself when these nodes can: {reasons}",
                    code="purge_blocked",
                )
            self._transport.pause(_PURGE_PAUSE_SECONDS)
            state = self.purge_status()

    def purge_status(self) -> models.Purge:
        """Returns the state of the latest purge."""
        return self._transport.call("GET", "/purge", models.Purge)

    def close(self) -> None:
        """Closes the connections."""
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()
