"""Turns JSON into the types that the annotations of functions name."""

from __future__ import annotations

import collections.abc
import functools
import inspect
import sys
import typing
from collections.abc import Callable
from typing import Any

import msgspec

Decode = Callable[[Any], Any]

DECODERS_KEPT = 1024


def decoder(wanted: Any) -> Decode:
    """Returns a function that decodes JSON as a type. Raises TypeError if JSON cannot hold it."""
    try:
        hash(wanted)
    except TypeError:
        return _decoder.__wrapped__(wanted)
    return _decoder(wanted)


@functools.lru_cache(DECODERS_KEPT)
def _decoder(wanted: Any) -> Decode:
    validate = getattr(wanted, "model_validate_json", None)  # pydantic
    if validate is not None:
        return lambda data: validate(bytes(data))
    try:
        return msgspec.json.Decoder(wanted, dec_hook=_decode_other).decode
    except TypeError:
        pydantic = sys.modules.get("pydantic")  # it can tell the classes of a union apart
        if pydantic is None:
            raise
        adapter = pydantic.TypeAdapter(wanted)
        return lambda data: adapter.validate_json(bytes(data))


def _decode_other(wanted: Any, value: Any) -> Any:
    validate = getattr(wanted, "model_validate_json", None)
    return value if validate is None else validate(msgspec.json.encode(value))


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
