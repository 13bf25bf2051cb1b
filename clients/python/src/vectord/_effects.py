"""Records what the requests of a call have done, and shows it on the error that ends the call."""

from __future__ import annotations

import contextvars
import functools
import inspect
from collections.abc import Callable
from types import TracebackType
from typing import Any, Self, TypeVar, cast

C = TypeVar("C", bound=type)
F = TypeVar("F", bound=Callable[..., Any])

_current: contextvars.ContextVar[Call | None] = contextvars.ContextVar("vectord_call", default=None)


class Call:
    """A block of requests. Any exception that leaves it gets the attribute `effect`.

    The requests of an inner block also count for the block around it, unless it is `apart`.
    """

    __slots__ = ("_outer", "_token", "accepted", "unknown")

    def __init__(self, *, apart: bool = False) -> None:
        self.accepted = False
        """The server has accepted a write."""
        self.unknown = False
        """A write is on its way, or has failed and may have had an effect."""
        self._outer = None if apart else _current.get()

    def __enter__(self) -> Self:
        self._token = _current.set(self)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        _current.reset(self._token)
        if self._outer is not None:
            self._outer.accepted |= self.accepted
            self._outer.unknown |= self.unknown
        if error is not None:
            vars(error)["effect"] = "unknown" if self.accepted or self.unknown else "none"


class Resume:
    """The attribute `resume` of an error. It is None in a pickled error, because it holds a client."""

    def __init__(self, go_on: Callable[[], Any]) -> None:
        self._go_on = go_on

    def __call__(self) -> object:
        return self._go_on()

    def __reduce__(self) -> tuple[type[None], tuple[()]]:
        return type(None), ()


def shows_effects(kind: C) -> C:
    """Makes each public method of a class one Call."""
    for name, method in list(vars(kind).items()):
        iterates = inspect.isgeneratorfunction(method) or inspect.isasyncgenfunction(method)  # these only read
        if inspect.isfunction(method) and not name.startswith("_") and not iterates:
            setattr(kind, name, _wrap(method, repeats=False))
    return kind


def resumes_by_repeating(method: F) -> F:
    """Marks a method that completes its work if it is called again with the same arguments. It
    becomes one Call, and its errors get a `resume` that calls it again."""
    return cast(F, _wrap(method, repeats=True))


def _wrap(method: Callable[..., Any], *, repeats: bool) -> Callable[..., Any]:
    def offer(error: BaseException, again: Callable[[], object]) -> None:
        if repeats:
            vars(error)["resume"] = Resume(again)

    def call(*args: object, **options: object) -> object:
        try:
            with Call():
                return method(*args, **options)
        except BaseException as error:
            offer(error, functools.partial(call, *args, **options))
            raise

    async def call_async(*args: object, **options: object) -> object:
        try:
            with Call():
                return await method(*args, **options)
        except BaseException as error:
            offer(error, functools.partial(call_async, *args, **options))
            raise

    return functools.wraps(method)(call_async if inspect.iscoroutinefunction(method) else call)
