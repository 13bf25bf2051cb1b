"""Interrupts a function that runs in another thread."""

from __future__ import annotations

import concurrent.futures
import contextvars
import ctypes
import threading
from collections.abc import Callable
from typing import TypeVar

from ..errors import Stopped

T = TypeVar("T")


def _raise_later(thread: int, error: type[BaseException] | None) -> None:
    """Makes a thread raise an error at its next line of Python. None takes back what it has not
    raised yet."""
    exception = None if error is None else ctypes.py_object(error)
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), exception)


class Interrupter:
    """Runs one function, which another thread may interrupt.

    The function then raises Stopped. While it waits in C code, such as a system call, nothing
    happens until it returns from there.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards the fields below
        self._interrupted = False
        self._thread: int | None = None  # the thread whose function may be interrupted

    def run(self, function: Callable[[], T]) -> T:
        try:
            try:
                with self._lock:
                    if self._interrupted:
                        raise Stopped
                    self._thread = threading.get_ident()
                return function()
            finally:
                self._leave()
        except Stopped:
            # It may have been raised in the line above. It is raised at most once, so this call
            # ends.
            self._leave()
            raise

    def run_within(self, seconds: float, function: Callable[[], T]) -> concurrent.futures.Future[T] | None:
        """Runs the function in a thread of its own, because one that waits in C code cannot be
        ended. Returns its outcome, or interrupts it and returns None if it takes too long."""
        outcome: concurrent.futures.Future[T] = concurrent.futures.Future()

        def run() -> None:
            try:
                outcome.set_result(self.run(function))
            except BaseException as e:
                outcome.set_exception(e)

        threading.Thread(target=contextvars.copy_context().run, args=(run,), name="vectord-try", daemon=True).start()
        if concurrent.futures.wait([outcome], seconds).done:
            return outcome
        self.interrupt()
        return None

    def _leave(self) -> None:
        with self._lock:
            if self._interrupted:
                _raise_later(threading.get_ident(), None)
            self._thread = None

    def interrupt(self) -> None:
        """Interrupts the function. One that has not begun will not begin. Only the first call
        has an effect."""
        with self._lock:
            self._interrupted = True
            if self._thread is not None:
                _raise_later(self._thread, Stopped)
                self._thread = None
