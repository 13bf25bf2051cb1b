"""Keeps a forked process away from the connections and locks of its parent.

Two processes that share a connection read each other's answers. A lock that another thread held at
the fork stays locked in the child for ever.
"""

from __future__ import annotations

import copy
import os
from collections.abc import Callable
from typing import Any, Generic, TypeVar

import httpx

T = TypeVar("T")
Http = TypeVar("Http", httpx.Client, httpx.AsyncClient)

_forks = 0


def in_every_child(function: Callable[[], None]) -> None:
    """Makes the child of each later fork call a function."""
    if hasattr(os, "register_at_fork"):  # Windows has no fork
        os.register_at_fork(after_in_child=function)


def _count() -> None:
    global _forks
    _forks += 1


in_every_child(_count)


def process() -> tuple[int, int]:
    """Returns a value that differs between a process and its descendants.

    The id alone may be used again. The count alone misses servers that fork in C.
    """
    return os.getpid(), _forks


class PerProcess(Generic[T]):
    """Makes an object when a process needs it first.

    A child keeps the objects of its parent, because their finalizers could close what the parent
    still uses.
    """

    def __init__(self, make: Callable[[], T], first: T | None = None) -> None:
        self._make = make
        self._made = {process(): make() if first is None else first}

    def here(self) -> T:
        """Returns the object of this process."""
        key = process()
        made = self._made.get(key)
        return self._made.setdefault(key, self._make()) if made is None else made


def without_connections(http: Http) -> Http:
    """Returns a client with the settings of another one, but with its own connections and locks.

    httpx has no public way to do this. Raises an error if the client has a transport that may hide
    connections.
    """
    clone: Any = copy.copy(http)
    clone.cookies = http.cookies  # makes a new jar, with a new lock
    clone._transport = _unconnected(clone._transport)
    clone._mounts = {pattern: mounted and _unconnected(mounted) for pattern, mounted in clone._mounts.items()}
    return clone


def _unconnected(transport: Any) -> Any:
    if isinstance(transport, httpx.MockTransport):
        return transport
    pool: Any = copy.copy(getattr(transport, "_pool", None))
    if not all(hasattr(pool, name) for name in ("_connections", "_requests", "_optional_thread_lock")):
        raise RuntimeError(
            f"this client was made before a fork, and its {type(transport).__name__} may share connections "
            "with the parent process: make the client and its `http` after the fork"
        )
    pool._connections, pool._requests, pool._optional_thread_lock = [], [], type(pool._optional_thread_lock)()
    clone = copy.copy(transport)
    clone._pool = pool
    return clone
