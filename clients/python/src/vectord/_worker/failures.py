"""Stores the error of a step, and raises it again as its own class.

The function never gets the original error, not even in the first run: it gets what a later run
would get. So a handler that needs something that was not stored fails at once, and not after a
crash.
"""

# This module looks into errors of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import contextlib
import inspect
import sys
from collections.abc import Iterator
from typing import Any

import msgspec

from . import shapes

VALUE_BYTES_MAX = 64 << 10  # of an argument or an attribute of an error
ERROR_BYTES_MAX = 512 << 10
DEPTH_MAX = 4  # of errors within errors

_HTTP_CLIENTS = ("httpx", "httpx2")
_UNSTORED_HEADERS = ("set-cookie", "content-encoding", "content-length", "transfer-encoding")
_MERGED = "_vectord_merged"


class EarlierTry(Exception):
    """The cause of a stored error. It has the traceback of the original one, as text."""


def pack(error: Exception) -> bytes:
    """Returns the JSON from which `unpack` makes the error again. Raises nothing."""
    with contextlib.suppress(Exception):  # the attributes of an error are user code
        data = msgspec.json.encode(_pack(error, DEPTH_MAX))
        if len(data) <= ERROR_BYTES_MAX:
            return data
    return msgspec.json.encode({"classes": _class_names(error), "args": [], "fields": {}})


def _class_names(error: Exception) -> list[str]:
    kinds = [kind for kind in type(error).__mro__ if issubclass(kind, Exception) and _MERGED not in vars(kind)]
    return [shapes.name_of(kind) for kind in kinds[:-1] or kinds]


def _builtin_base(kind: type) -> Any:
    return next(base for base in kind.__mro__ if base.__module__ == "builtins")


def _slots(kind: type) -> list[str]:
    bases = [vars(base) for base in kind.__mro__ if "__slots__" in vars(base)]
    return [name for base in bases for name, member in base.items() if inspect.ismemberdescriptor(member)]


def _pack(error: Any, depth: int) -> dict[str, Any]:
    packed: dict[str, Any] = {"classes": _class_names(error)}
    if "pydantic_core._pydantic_core:ValidationError" in packed["classes"]:
        problems = msgspec.json.decode(error.json(include_url=False, include_context=False))
        return packed | {"title": error.title, "problems": problems}
    if isinstance(error, ExceptionGroup):
        return packed | {"title": error.message, "members": [_pack(one, depth - 1) for one in error.exceptions]}
    arguments = _builtin_base(type(error)).__reduce__(error)[1]  # unlike args, with the file name of an OSError
    attributes = {name: getattr(error, name) for name in _slots(type(error)) if hasattr(error, name)} | vars(error)
    fields = {name: _pack_value(value, depth) for name, value in attributes.items() if not name.startswith("_vectord")}
    return packed | {
        "args": [_pack_value(one, depth) or {"value": str(one)[:VALUE_BYTES_MAX]} for one in arguments],
        "fields": {name: value for name, value in fields.items() if value is not None},
    }


def _pack_value(value: Any, depth: int) -> dict[str, Any] | None:
    """Returns None for a value that cannot be stored."""
    module, _, name = shapes.name_of(type(value)).partition(":")
    try:
        if isinstance(value, Exception):
            return {"error": _pack(value, depth - 1)} if depth > 0 else None
        if module in _HTTP_CLIENTS and name == "Request":  # without the parts that hold secrets
            url = value.url.copy_with(userinfo=b"", query=None)
            return {"client": module, "method": value.method, "url": str(url)}
        if module in _HTTP_CLIENTS and name == "Response":
            return _pack_response(value, module)
        stored = shapes.store(value)
    except Exception:
        return None
    return {"value": msgspec.Raw(stored.data), "shape": stored.shape} if len(stored.data) <= VALUE_BYTES_MAX else None


def _pack_response(response: Any, module: str) -> dict[str, Any]:
    headers = [pair for pair in response.headers.multi_items() if pair[0] not in _UNSTORED_HEADERS]
    packed = {"client": module, "status": response.status_code, "headers": headers, "text": "", "request": None}
    with contextlib.suppress(RuntimeError):  # it was not read
        packed["text"] = response.text[:VALUE_BYTES_MAX]
    with contextlib.suppress(RuntimeError):  # it has none
        packed["request"] = _pack_value(response.request, 0)
    return packed


def unpack(data: bytes | msgspec.Raw) -> Exception | None:
    """Returns the error as its own class, or else as the nearest base class that can be made.
    Returns None if that is Exception itself."""
    return _unpack(msgspec.json.decode(data))


def _unpack(packed: Any) -> Exception | None:
    for name in packed.get("classes", ()) if isinstance(packed, dict) else ():
        with contextlib.suppress(Exception):
            error = _make(_find(name, packed["classes"]), packed)
            str(error)  # it may need an attribute that is missing
            return error
    return None


def _make(kind: Any, packed: dict[str, Any]) -> Exception:
    """Makes an error without its own `__init__`, whose parameters often differ from its `args`."""
    if "problems" in packed:
        custom = sys.modules["pydantic_core"].PydanticCustomError
        problems = [
            {**one, "loc": tuple(one["loc"]), "type": custom(one["type"], one["msg"])} for one in packed["problems"]
        ]
        return kind.from_exception_data(packed["title"], problems)
    if "members" in packed:
        return kind(packed["title"], [_unpack(one) or Exception() for one in packed["members"]])
    arguments = [_unpack_value(one) for one in packed["args"]]
    base = _builtin_base(kind)
    error = base.__new__(kind, *arguments)
    base.__init__(error, *arguments)
    slots = _slots(kind)
    for name, value in packed["fields"].items():
        with contextlib.suppress(Exception):  # its class is gone
            if name in slots:
                object.__setattr__(error, name, _unpack_value(value))
            else:
                vars(error)[name] = _unpack_value(value)
    return error


def _unpack_value(packed: dict[str, Any]) -> Any:
    match packed:
        case {"error": error}:
            return _unpack(error) or Exception()
        case {"client": module, "method": method, "url": url} if module in _HTTP_CLIENTS:
            return sys.modules[module].Request(method, url)
        case {"client": module, "status": status, "request": request} if module in _HTTP_CLIENTS:
            request = request and _unpack_value(request)
            return sys.modules[module].Response(status, headers=packed["headers"], text=packed["text"], request=request)
        case _:
            return shapes.load(msgspec.json.encode(packed["value"]), packed.get("shape", ""), None)


def _find(name: str, classes: list[str]) -> type[Exception]:
    if "<locals>" not in name:
        kind = shapes.find(name)
        if classes.count(name) > 1:  # it has taken the name of its base, like Pydantic AI's HTTP errors
            kind = next((one for one in kind.__subclasses__() if shapes.name_of(one) == name), kind)
        if issubclass(kind, Exception):
            return kind
    # Each run of a function defines its local classes anew, so the error must belong to all of
    # them.
    kinds = tuple(dict.fromkeys(kind for kind in _subclasses(Exception) if shapes.name_of(kind) == name))
    if not kinds:
        raise TypeError(f"this program has no error {name}")
    return kinds[0] if len(kinds) == 1 else type(kinds[0].__name__, kinds, {_MERGED: True})


def _subclasses(kind: type[Exception]) -> Iterator[type[Exception]]:
    for subclass in type.__subclasses__(kind):
        yield subclass
        yield from _subclasses(subclass)
