"""Stands in for objects that cannot be copied, because the application shares their state."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

HIDDEN: Any = object()


class Proxy:
    """Passes for an object, also with `isinstance`, but has some attributes replaced or HIDDEN."""

    def __init__(self, target: object, **replaced: Any) -> None:
        object.__setattr__(self, "parts", (target, replaced))

    def __getattribute__(self, name: str) -> Any:
        target, replaced = object.__getattribute__(self, "parts")
        if name not in replaced:
            return getattr(target, name)
        if replaced[name] is HIDDEN:
            raise AttributeError(name)
        return replaced[name]

    def __setattr__(self, name: str, value: object) -> None:
        setattr(object.__getattribute__(self, "parts")[0], name, value)


class Invoker(Proxy):
    """Passes for a tool's own invoker, but calls another function.

    The SDK distrusts a `needs_approval` function that has seen other arguments than the tool will
    get, for example without a default. It checks that only for invokers of its own class.
    """

    def __init__(self, invoker: object, invoke: Callable[..., Awaitable[Any]]) -> None:
        Proxy.__init__(self, invoker, __call__=invoke, __agents_bind_function_tool__=HIDDEN)

    def __call__(self, context: Any, arguments: str) -> Awaitable[Any]:
        return self.__call__(context, arguments)  # the replaced attribute
