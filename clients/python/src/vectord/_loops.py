"""Gives each event loop its own connections, because a connection belongs to its loop."""

from __future__ import annotations

import asyncio
from typing import Any

import httpx

from ._forks import PerProcess, without_connections


def connections_of(http: Any) -> list[Any]:
    """Returns the connections of a client, as far as its transports show them."""
    pools = [getattr(transport, "_pool", None) for transport in (http._transport, *http._mounts.values())]
    return [connection for pool in pools for connection in getattr(pool, "connections", ())]


class Pools:
    """Has a client for each process."""

    def __init__(self, http: httpx.Client) -> None:
        self.here = PerProcess(lambda: without_connections(http), http).here


class AsyncPools:
    """Has a copy of a client for each event loop of each process. Threads may share it."""

    def __init__(self, http: httpx.AsyncClient) -> None:
        self._http = http
        self._copies = PerProcess(dict[asyncio.AbstractEventLoop, httpx.AsyncClient])

    def here(self) -> httpx.AsyncClient:
        """Returns the client of the running loop."""
        loop, copies = asyncio.get_running_loop(), self._copies.here()
        if loop not in copies:
            # Weak keys would never go, because connections refer to their loop.
            for other in copies.copy():
                if other.is_closed():
                    copies.pop(other, None)
            copies[loop] = without_connections(self._http)
        return copies[loop]
