"""Lets a thread or a coroutine wait for the other branches of its function."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
import time
from collections.abc import Iterable
from typing import Any

from .. import _scope

TICKS_MAX = 200
"""For how many turns of the event loop a branch that never rests can hold up the others."""
BLIND_TICKS = 20
"""The turns that branches get in a loop which does not show its ready callbacks, such as uvloop."""


class Pause:
    """Lasts until `end` is called, or at most for some seconds. Any thread may call `end`."""

    __slots__ = ("_event", "_future", "seconds")

    def __init__(self, loop: asyncio.AbstractEventLoop | None, seconds: float | None = None) -> None:
        self.seconds = seconds
        self._future: asyncio.Future[None] | None = None if loop is None else loop.create_future()
        self._event = threading.Event() if loop is None else None

    def end(self) -> None:
        if self._event is not None:
            self._event.set()
        elif self._future is not None:
            loop = self._future.get_loop()
            if running_loop() is loop:
                _resolve(self._future)
            else:
                with contextlib.suppress(RuntimeError):  # the loop is closed
                    loop.call_soon_threadsafe(_resolve, self._future)

    def wait(self) -> None:
        assert self._event is not None
        self._event.wait(self.seconds)

    async def wait_async(self) -> None:
        assert self._future is not None
        loop = self._future.get_loop()
        timer = None if self.seconds is None else loop.call_later(self.seconds, _resolve, self._future)
        try:
            await self._future
        finally:
            if timer is not None:
                timer.cancel()


Pauses = Iterable[Pause | None]
"""The pauses of an operation. None lasts until the other branches have come to rest."""


def follow(pauses: Pauses) -> None:
    """Makes a thread follow pauses. It cannot see when other threads rest, but lets them run."""
    for pause in pauses:
        if pause is not None:
            pause.wait()
            time.sleep(0)


async def follow_async(pauses: Pauses) -> None:
    for pause in pauses:
        if pause is not None:
            await pause.wait_async()
        elif (rest := _rest()) is not None:
            await rest


_Place = tuple[asyncio.AbstractEventLoop, _scope.Run | None, _scope.Try | None]
_resting: dict[_Place, list[asyncio.Future[None]]] = {}


def is_at_rest(loop: asyncio.AbstractEventLoop) -> bool:
    """Reports whether no other branch of the caller's function can run now."""
    return not _is_busy(_place(loop), 0)


def _place(loop: asyncio.AbstractEventLoop) -> _Place:
    scope = _scope.current.get()
    return (loop, None, None) if scope is None else (loop, scope.journal, scope.trying)


def _rest() -> asyncio.Future[None] | None:
    """Returns a future for the moment when no other branch of the caller's function can run, or
    None if that is so now."""
    loop = asyncio.get_running_loop()
    place = _place(loop)
    if not _is_busy(place, 0):
        return None

    if place not in _resting:
        _resting[place] = []
        loop.call_soon(_look, place, 1, context=contextvars.Context())  # which belongs to no function
    _resting[place].append(future := loop.create_future())
    return future


def _look(place: _Place, ticks: int) -> None:
    if ticks < TICKS_MAX and _is_busy(place, ticks):
        place[0].call_soon(_look, place, ticks + 1)
        return

    for future in _resting.pop(place):
        _resolve(future)


def _is_busy(place: _Place, ticks: int) -> bool:
    loop, journal, trying = place
    ready: Any = getattr(loop, "_ready", None)
    if ready is None:
        return ticks < BLIND_TICKS

    for handle in ready.copy():  # other threads append to it
        scope = handle._context.get(_scope.current)
        if scope is not None and scope.journal is journal and scope.trying is trying:
            return True
    return False


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:  # this thread runs no event loop
        return None
