"""Converts Python values to the server's JSON and back."""

from __future__ import annotations

import datetime
import functools
import math
from typing import Any, TypeVar

import msgspec

from ._values import encode as encode

T = TypeVar("T")

ENCODE_ERRORS = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)


@functools.cache
def _decoder(wanted: Any) -> msgspec.json.Decoder[Any]:
    """Returns a decoder for the envelope around every result."""
    return msgspec.json.Decoder(msgspec.defstruct("Answer", [("result", wanted)]))


def decode_result(body: bytes, wanted: type[T]) -> T:
    """Returns the result in the body of an answer."""
    return _decoder(wanted).decode(body).result


BATCH_BYTES_MAX = 8 << 20  # of the items in one request, unless there is only one


def frozen(value: object) -> msgspec.Raw:
    """Encodes a body before any request is sent. Later changes of the value do not reach it, so a
    repetition sends the same bytes."""
    return msgspec.Raw(encode(value))


def time_text(time: datetime.datetime) -> str:
    """Returns a time as the server reads it. A time without a zone is local, as always in
    Python."""
    return time.astimezone(datetime.UTC).isoformat()


Seconds = float | datetime.timedelta
"""A duration: a number of seconds, or a timedelta."""


def milliseconds(duration: Seconds) -> int:
    """Returns a duration in milliseconds."""
    if isinstance(duration, str):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise TypeError(f"{duration!r} is no duration, expected a number of seconds or a timedelta")
    if isinstance(duration, datetime.timedelta):
        duration = duration.total_seconds()
    return round(duration * 1000)


def whole_seconds(duration: Seconds) -> int:
    """Returns a duration in seconds, rounded up."""
    return math.ceil(milliseconds(duration) / 1000)


def encode_value(value: object) -> tuple[str, bytes]:
    """Returns the content type and the bytes of a state's value."""
    if isinstance(value, (bytes, bytearray)):
        return "application/octet-stream", bytes(value)
    if isinstance(value, str):
        return "text/plain; charset=utf-8", value.encode()
    return "application/json", encode(value)


def decode_value(kind: str, content: bytes) -> Any:
    """Returns the value of a state."""
    if kind.startswith("application/json"):
        return msgspec.json.decode(content)
    return content.decode() if kind.startswith("text/") else content
