"""Finds the type of a step's result in the annotation of its function."""

from __future__ import annotations

import collections.abc
import functools
import inspect
import sys
import typing
from typing import Any

from .._values import DECODERS_KEPT, Decode, decoder


def result_decoder(function: Any, returns: Any) -> Decode | None:
    """Returns the decoder for the result of a step: that of `returns`, or else of the function's
    return annotation. Returns None if it has none, or one that JSON cannot be decoded as."""
    if returns is not None:
        return decoder(returns)
    while isinstance(function, functools.partial):
        function = typing.cast(Any, function).func
    wanted = getattr(function, "__annotations__", {}).get("return", Any)
    if wanted is Any:
        return None
    if isinstance(wanted, str):
        return _decoder_of_text(wanted, getattr(inspect.unwrap(function), "__module__", ""))
    return _decoder_of(wanted)


def _decoder_of(wanted: Any) -> Decode | None:
    try:
        if typing.get_origin(wanted) in (collections.abc.Awaitable, collections.abc.Coroutine):
            wanted = typing.get_args(wanted)[-1]
        return decoder(wanted)
    except Exception:  # pydantic has errors of its own, for example for `ChatCompletion | Stream[…]`
        return None


@functools.lru_cache(DECODERS_KEPT)
def _decoder_of_text(annotation: str, module: str) -> Decode | None:
    def holder() -> None: ...

    holder.__annotations__ = {"return": annotation}
    try:
        return _decoder_of(typing.get_type_hints(holder, getattr(sys.modules.get(module), "__dict__", {}))["return"])
    except (NameError, AttributeError, TypeError):  # it is only for type checkers
        return None
