"""Measures what one tool adds to the usage of its run, so that a replay can add the same.

Parallel tools give the same object to their delegates, so a difference would count the siblings too.
A copy for each tool would break limits, because Pydantic AI reserves requests by the identity of that
object. So while tools run, the object has a subclass that books each change to the tool that makes it.
"""

from __future__ import annotations

import collections
import contextlib
import contextvars
import decimal
import functools
import threading
from collections.abc import Generator
from typing import Any

from pydantic_ai import RunUsage

Spent = dict[str, Any]
"""Amounts, by the names of fields and details."""

_DETAIL = "details."
_NUMBERS = (int, float, decimal.Decimal)

_accounts = contextvars.ContextVar[tuple[tuple[RunUsage, Spent], ...]]("vectord_usage", default=())
_lock = threading.Lock()  # guards _meters, and the classes of their objects
_meters = collections.Counter[int]()


@contextlib.contextmanager
def measured(usage: RunUsage) -> Generator[Spent]:
    """Yields what a block adds. An error takes it back, because the next try adds it again."""
    spent: Spent = {}
    outer = _accounts.get()

    with _metered(usage):
        _accounts.set((*outer, (usage, spent)))
        try:
            yield spent
        except Exception:
            add(usage, {name: -amount for name, amount in spent.items()})
            raise
        finally:
            _accounts.set(outer)


def add(usage: RunUsage, spent: Spent) -> None:
    for name, amount in spent.items():
        if name.startswith(_DETAIL):
            usage.incr(RunUsage(details={name.removeprefix(_DETAIL): amount}))
        else:
            setattr(usage, name, (getattr(usage, name, 0) or 0) + amount)


@contextlib.contextmanager
def _metered(usage: RunUsage) -> Generator[None]:
    with _lock:
        if not _meters[id(usage)]:
            usage.__class__ = _meter_class(type(usage))
        _meters[id(usage)] += 1

    try:
        yield
    finally:
        with _lock:
            _meters[id(usage)] -= 1
            if not _meters[id(usage)]:
                del _meters[id(usage)]
                usage.__class__ = type(usage).__bases__[0]


@functools.cache
def _meter_class(plain: Any) -> type[RunUsage]:
    class Meter(plain):
        def __setattr__(self, name: str, value: Any) -> None:
            if isinstance(value, _NUMBERS):
                _book(self, name, value - (getattr(self, name, 0) or 0))
            object.__setattr__(self, name, value)

        def incr(self, incr_usage: Any) -> None:
            plain.incr(self, incr_usage)
            for name, amount in incr_usage.details.items():
                _book(self, _DETAIL + name, amount)

        def __copy__(self) -> Any:
            copy = plain.__copy__(self)
            copy.__class__ = plain
            return copy

    Meter.__name__ = Meter.__qualname__ = plain.__name__
    return Meter


def _book(usage: object, name: str, amount: Any) -> None:
    for owner, spent in _accounts.get():
        if owner is usage and amount and isinstance(amount, _NUMBERS):
            spent[name] = spent.get(name, 0) + amount
