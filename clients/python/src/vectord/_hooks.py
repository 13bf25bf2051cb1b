"""Makes a step of a hook, so that a replay does not repeat its effect.

A hook may also change its arguments, return others, or count in its own object. Its step stores
these changes as a tool's step stores those of the context, and a replay makes them again. Some
changes cannot be stored: a new client among the arguments, or a context variable. The step then
says so, and replays call that hook again.
"""

from __future__ import annotations

import contextvars
import decimal
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, NamedTuple

from ._adapters import unsupported
from ._contexts import Tracker
from ._worker import shapes

Body = Callable[[], Awaitable[Any]]


class Hook(NamedTuple):
    """One call of a hook."""

    call: Body
    arguments: Sequence[object]
    """All that it may change or return, except for the context."""
    owner: object
    """The object whose method it is. None for a function, which may run in a thread."""
    resources: tuple[type, ...]
    """The classes of the framework's objects that runs share, such as models."""
    signals: tuple[type[Exception], ...] = ()
    """The errors with which a hook tells its framework something. A failed step would lose their data."""
    passes_variables: bool = False
    """The code after it may depend on context variables that it sets."""


async def once(hook: Hook, context: Tracker, step: Callable[[Body], Awaitable[dict[str, Any]]]) -> Any:
    """Returns the result of a hook. `step` must store the changes of the context, and allow inner steps."""
    task, parts = context.task, context.parts
    state: dict[str, Any] = {"arguments": list(hook.arguments)}

    def is_foreign(value: object) -> bool:
        return isinstance(value, hook.resources) or id(value) in parts

    arguments = Tracker(task, state, is_foreign=is_foreign, is_shared=hook.owner is not None)
    owner = Tracker(task, hook.owner, is_foreign=is_foreign, is_shared=True)
    variables: dict[contextvars.ContextVar[Any], Any] = {}
    results: list[Any] = []
    signals: list[Exception] = []

    async def call() -> int | None:
        """Returns the index of the argument that the hook has returned, if any."""
        before = contextvars.copy_context()
        try:
            result = await hook.call()
        except hook.signals as e:
            result = None
            state["signal"] = shapes.name_of(type(e)), e.args, dict(vars(e))
            signals.append(e)
        results.append(result)
        variables.update(_set_since(before) if hook.passes_variables else {})

        index = next((n for n, argument in enumerate(hook.arguments) if argument is result), None)
        if index is None and result is not None:
            state["result"] = result
        return index

    async def record() -> dict[str, Any]:
        (index, changes), own = await owner.record(arguments.record(call()))
        if not variables and not arguments.lost:
            owner.warn()
            return {"returns": index, "arguments": changes, "owner": own}

        outer = task._journal.outer_step()  # pyright: ignore[reportPrivateUsage]
        if outer is not None and outer.inner:
            raise unsupported("a hook that has steps must not set context variables or pass on clients: split it")
        context.forget()
        return {"again": True}

    stored = await step(record)
    if results:
        for variable, value in variables.items():  # the step has had an asyncio task of its own
            variable.set(value)
        if signals:
            raise signals[-1]
        return results[-1]
    if "again" in stored:
        return await context.repeated(hook.call())

    owner.apply(stored["owner"])  # an object that tasks share may have other parts in this process
    arguments.apply(stored["arguments"])
    arguments.check()
    if "signal" in state:
        raise _signal(*state["signal"])
    return state.get("result") if stored["returns"] is None else hook.arguments[stored["returns"]]


def _set_since(before: contextvars.Context) -> dict[contextvars.ContextVar[Any], Any]:
    """Returns the application's variables that have changed. `decimal` sets one at its first use."""
    changed = ((one, value) for one, value in contextvars.copy_context().items() if before.get(one) is not value)
    return {
        one: value for one, value in changed if not (one.name.startswith("vectord") or type(value) is decimal.Context)
    }


def _signal(class_name: str, args: tuple[Any, ...], fields: dict[str, Any]) -> Exception:
    kind: Any = shapes.find(class_name)
    signal: Exception = kind.__new__(kind, *args)
    vars(signal).update(fields)
    return signal
