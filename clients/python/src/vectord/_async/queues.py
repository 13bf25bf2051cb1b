"""Queues and the agents that work on them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Unpack

import msgspec

from .. import _requests, models
from .._effects import shows_effects
from ..settings import QueueSettings
from .transport import AsyncTransport


class _Queues(msgspec.Struct):
    queues: list[models.Queue]


class _Trades(msgspec.Struct):
    trades: list[models.Trade]


class _Examples(msgspec.Struct):
    examples: list[models.RoutingExample]


class _Forgotten(msgspec.Struct):
    forgotten: int


class _Agents(msgspec.Struct):
    agents: list[models.Agent]


@shows_effects
class AsyncQueues:
    """The queues of the server. `client.queues` is one."""

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport

    async def set(self, name: str, **settings: Unpack[QueueSettings]) -> None:
        """Creates or configures a queue. Settings that you leave out return to their defaults."""
        await self._transport.call("PUT", _requests.path("queues", name), bool, settings)

    async def change(self, name: str, **settings: Unpack[QueueSettings]) -> None:
        """Changes only the given settings of a queue."""
        await self._transport.call("PATCH", _requests.path("queues", name), bool, settings)

    async def get(self, name: str) -> models.Queue:
        """Returns the settings and the state of a queue."""
        return await self._transport.call("GET", _requests.path("queues", name), models.Queue)

    async def list(self) -> Sequence[models.Queue]:
        """Returns all queues, sorted by name."""
        return (await self._transport.call("GET", "/queues", _Queues)).queues

    async def delete(self, name: str, *, force: bool = False) -> None:
        """Deletes a queue. If it has unfinished tasks, this needs `force`, and the tasks fail."""
        query = {"force": "true"} if force else None
        await self._transport.call("DELETE", _requests.path("queues", name), bool, query=query, repeatable=False)

    async def pause(self, name: str) -> None:
        """Hands out no more tasks of a queue. Running tasks go on."""
        await self.change(name, paused=True)

    async def resume(self, name: str) -> None:
        """Hands out the tasks of a paused queue again."""
        await self.change(name, paused=False)

    async def trades(self, name: str) -> Sequence[models.Trade]:
        """Returns the agents of a queue by their descriptions. The bottleneck comes first."""
        return (await self._transport.call("GET", _requests.path("queues", name, "trades"), _Trades)).trades

    async def examples(self, name: str, *, trade_id: str | None = None) -> Sequence[models.RoutingExample]:
        """Returns the examples that the routing of a queue has learned, the newest first."""
        path, query = _requests.path("queues", name, "examples"), None if trade_id is None else {"trade_id": trade_id}
        return (await self._transport.call("GET", path, _Examples, query=query)).examples

    async def forget_examples(
        self,
        name: str,
        *,
        task_id: str | None = None,
        trade_id: str | None = None,
        fairness_key: str | None = None,
        all: bool = False,
    ) -> int:
        """Removes the learned example of a task, those of a trade or a tenant, or all. Returns their number."""
        fields: dict[str, Any] = {"task_id": task_id, "trade_id": trade_id, "fairness_key": fairness_key, "all": all}
        body = {field: value for field, value in fields.items() if value is not None}
        path = _requests.path("queues", name, "examples", "forget")
        return (await self._transport.call("POST", path, _Forgotten, body, repeatable=False)).forgotten


@shows_effects
class AsyncAgents:
    """The workers that the server knows. `client.agents` is one."""

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport

    async def list(self) -> Sequence[models.Agent]:
        """Returns all agents, sorted by their ids."""
        return (await self._transport.call("GET", "/agents", _Agents)).agents

    async def get(self, agent_id: str) -> models.Agent:
        """Returns the state and the load of an agent."""
        return await self._transport.call("GET", _requests.path("agents", agent_id), models.Agent)

    async def drain(self, agent_id: str) -> None:
        """Gives no more tasks to an agent."""
        await self._transport.call("POST", _requests.path("agents", agent_id, "drain"), bool)

    async def resume(self, agent_id: str) -> None:
        """Gives tasks to a drained agent again."""
        await self._transport.call("POST", _requests.path("agents", agent_id, "resume"), bool)

    async def remove(self, agent_id: str) -> None:
        """Removes an agent, and gives its tasks to others."""
        await self._transport.call("DELETE", _requests.path("agents", agent_id), bool, repeatable=False)

    async def route(
        self,
        queue: str,
        *,
        text: str | None = None,
        vector: Sequence[float] | None = None,
        tags: Sequence[str] | None = None,
        limit: int | None = None,
    ) -> models.Decision:
        """Returns the agent that a task would go to now, and why. This submits nothing.

        Its `candidates` are the best functions or agents, at most `limit`, by default 10.
        """
        fields: dict[str, Any] = {"queue": queue, "text": text, "vector": vector, "tags": tags, "limit": limit}
        body = {name: value for name, value in fields.items() if value is not None}
        return await self._transport.call("POST", "/route", models.Decision, body, reads=True)
