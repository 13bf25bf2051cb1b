"""Notices calls of an AsyncRunningTask that the function forgets to await.

Python only warns of them, and a coroutine is true, so `if task.ask("Pay?")` would pay unasked.
"""

from __future__ import annotations

from collections.abc import Coroutine, Generator
from typing import Any, NoReturn

from .journal import Journal


class Calls:
    """The calls of one run of a function that nobody has awaited yet."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.open: dict[int, str] = {}  # the names of methods, by the id of their Pending
        self.dropped: str | None = None  # a call that can no longer be awaited

    def check(self, *, at_end: bool = False) -> None:
        """Raises a final error if a call was forgotten."""
        name = self.dropped or (next(iter(self.open.values()), None) if at_end else None)
        if name is not None and not self._journal.is_suspended():
            self.reject(name)

    def reject(self, name: str) -> NoReturn:
        self._journal.reject("missing_await", f"task.{name} was not awaited: write await task.{name}(…) in an async def")


class Pending(Coroutine[Any, Any, Any]):
    """A coroutine that tells its Calls whether it was awaited."""

    def __init__(self, calls: Calls, name: str, coroutine: Coroutine[Any, Any, Any]) -> None:
        self._calls = calls
        self._name = name
        self._coroutine = coroutine
        calls.open[id(self)] = name

    def _taken(self) -> Coroutine[Any, Any, Any]:
        self._calls.open.pop(id(self), None)
        return self._coroutine

    def __await__(self) -> Generator[Any, None, Any]:
        return self._taken().__await__()

    def send(self, value: Any, /) -> Any:
        return self._taken().send(value)

    def throw(self, *error: Any) -> Any:
        return self._taken().throw(*error)

    def close(self) -> None:
        self._taken().close()

    def reject(self) -> NoReturn:
        """Raises the error for a function that takes this object for its result."""
        self.close()
        self._calls.reject(self._name)

    def __bool__(self) -> bool:
        self.reject()

    def __eq__(self, other: object) -> bool:
        if isinstance(other, (str, int, float, list, dict)):
            self.reject()
        return self is other

    __hash__ = object.__hash__

    def __del__(self) -> None:
        if id(self) in self._calls.open:
            self._calls.dropped = self._name
            self.close()
