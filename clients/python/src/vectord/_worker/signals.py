"""Handles the signals that stop a worker."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Callable, Generator
from typing import Any

from .. import _forks

_replaced: dict[signal.Signals, Any] = {}  # the handlers that the program had before


@contextlib.contextmanager
def handled(handler: Callable[[signal.Signals], None]) -> Generator[None]:
    """Calls a function for SIGTERM and SIGINT. Only the main thread may do this.

    A process that a function forks gets the earlier handlers back. Otherwise `terminate` would not
    end it, and a `multiprocessing.Pool` would wait for it for ever.
    """
    for number in (signal.SIGTERM, signal.SIGINT):
        before = signal.signal(number, lambda number, _: handler(signal.Signals(number)))
        _replaced[number] = signal.SIG_DFL if before is None else before
    try:
        yield
    finally:
        _restore()


def _restore() -> None:
    while _replaced:
        signal.signal(*_replaced.popitem())


_forks.in_every_child(_restore)
