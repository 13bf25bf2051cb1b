"""Shows the arguments of a step to people, briefly and without secrets."""

# This module looks into values of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from .._redaction import HIDDEN, READABLE, SECRET_NAME, placeholder
from .._values import fields_of

INPUT_BYTES_MAX = 8 << 10
CHARACTERS = 2000  # of all parts together
TEXT_CHARACTERS = 500
PART_CHARACTERS = 10  # that each part counts besides its text
DEPTH_MAX = 6


def describe(function: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bytes | None:
    """Returns the arguments of a call by their names, as JSON, or None if there is nothing to
    show."""
    if args or kwargs:
        with contextlib.suppress(Exception):  # no step fails for the sake of its picture
            data = msgspec.json.encode(_Brief().of(by_names(function, args, kwargs), 0))
            return data if len(data) <= INPUT_BYTES_MAX else None
    return None


def by_names(function: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the arguments of a call by their names."""
    code = getattr(function, "__code__", None)
    names = code.co_varnames[hasattr(function, "__self__") : code.co_argcount] if code else ()
    if len(args) > len(names):
        names = (*names, *(f"argument {n + 1}" for n in range(len(names), len(args))))
    return dict(zip(names, args, strict=False), **kwargs)


class _Brief:
    """Shortens values until they have used up CHARACTERS."""

    def __init__(self) -> None:
        self._left = CHARACTERS

    def of(self, value: Any, depth: int) -> Any:
        self._left -= PART_CHARACTERS
        if value is None or type(value) in (bool, int, float):
            return value
        if isinstance(value, (str, *READABLE)):
            text = str(value)
            start = text[: max(PART_CHARACTERS, min(TEXT_CHARACTERS, self._left))].encode(errors="replace").decode()
            self._left -= len(start)
            return start if len(start) == len(text) else start + "…"
        if depth < DEPTH_MAX and isinstance(value, (list, tuple)):
            # The end of a conversation says most about a call.
            items: list[Any] = []
            while self._left > 0 and len(items) < len(value):
                items.append(self.of(value[-1 - len(items)], depth + 1))
            return ([f"… {len(value) - len(items)} more"] if len(items) < len(value) else []) + items[::-1]
        fields = value if isinstance(value, dict) else fields_of(value)
        if depth == DEPTH_MAX or fields is None:
            return placeholder(value)  # its repr may be slow, or have secrets
        shown: dict[str, Any] = {}
        for key, item in fields.items():
            if self._left <= 0 and depth > 0:
                return shown | {"…": f"{len(fields) - len(shown)} more"}
            name = str(key)[:TEXT_CHARACTERS]
            shown[name] = HIDDEN if SECRET_NAME.search(name) else self.of(item, depth + 1)
        return shown
