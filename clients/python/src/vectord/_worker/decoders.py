"""Finds the type of a step's result in the annotation of its function."""

from __future__ import annotations

import collections.abc
import functools
import inspect
import sys
import typing
from typing import Any

from .._values import DECODERS_KEPT, Decode, decoder


def result_decoder(function: Any, returns: Any) -> Decode:
    """Returns the decoder for the result of a step: that of `returns`, or else of the function's
    return annotation, or else that of plain JSON."""
    if returns is not None:
        return decoder(returns)
    while isinstance(function, functools.partial):
        function = typing.cast(Any, function).func
    wanted = getattr(function, "__annotations__", {}).get("return", Any)
    try:
        if isinstance(wanted, str):
            wanted = _evaluate(wanted, inspect.unwrap(function).__module__)
        if typing.get_origin(wanted) in (collections.abc.Awaitable, collections.abc.Coroutine):
            wanted = typing.get_args(wanted)[-1]
        return decoder(wanted)
    except (NameError, TypeError) as e:
        name = getattr(function, "__name__", "the function")
        raise TypeError(f"JSON cannot be decoded as the return type of {name}, so pass returns=: {e}") from e


@functools.lru_cache(DECODERS_KEPT)
def _evaluate(annotation: str, module: str) -> Any:
    def holder() -> None: ...

    holder.__annotations__ = {"return": annotation}
    return typing.get_type_hints(holder, getattr(sys.modules.get(module), "__dict__", {}))["return"]
