"""Stores the error of a step, and raises it again as its own class.

The function never gets the original error, not even in the first run: it gets what a later run
would get. So a handler that needs something that was not stored fails at once, and not after a
crash. `_redaction` says which parts of an error are stored.
"""

# This module looks into errors of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import contextlib
import enum
import functools
import json
import sys
from collections.abc import Iterator
from typing import Any

import msgspec

from .. import _redaction
from .._redaction import Redactor
from . import responses, shapes
from .outcomes import MESSAGE_BYTES_MAX, cut

VALUE_BYTES_MAX = 64 << 10  # of an argument or an attribute of an error
ERROR_BYTES_MAX = 512 << 10
DEPTH_MAX = 4  # of errors within errors
STAND_INS_KEPT = 256

_STAND_IN = "_vectord_stand_in"  # marks the classes that this module derives from those of errors
_MESSAGE = "_vectord_message"  # the attribute with the stored message of an error


class EarlierTry(Exception):
    """The cause of a stored error. It has the traceback of the original one, as text."""


def pack(error: Exception) -> bytes:
    """Returns the JSON from which `unpack` makes the error again. Raises nothing."""
    with contextlib.suppress(Exception):  # the attributes of an error are user code
        data = msgspec.json.encode(_pack(error, Redactor(error), DEPTH_MAX))
        if len(data) <= ERROR_BYTES_MAX:
            return data

    bare = {"classes": _class_names(error), "message": _message_of(error), "args": [], "fields": {}}
    return msgspec.json.encode(bare)


def _class_names(error: Exception) -> list[str]:
    kinds = [kind for kind in type(error).__mro__ if issubclass(kind, Exception) and _STAND_IN not in vars(kind)]
    return [shapes.name_of(kind) for kind in kinds[:-1] or kinds]


def _message_of(error: Exception) -> str:
    return cut(_redaction.message_of(error), MESSAGE_BYTES_MAX)


def _builtin_base(kind: type) -> Any:
    return next(base for base in kind.__mro__ if base.__module__ == "builtins")


def _pack(error: Any, redactor: Redactor, depth: int) -> dict[str, Any]:
    classes = _class_names(error)
    if "pydantic_core._pydantic_core:ValidationError" in classes:
        return {"classes": classes, "title": error.title, "problems": _problems_of(error)}
    if isinstance(error, ExceptionGroup):
        members = [_pack(member, redactor, depth - 1) for member in error.exceptions]
        return {"classes": classes, "title": redactor.redact(error.message), "members": members}

    arguments = [_pack_argument(argument, redactor, depth) for argument in _arguments_of(error)]

    fields: dict[str, Any] = {}
    for name, value in _fields_of(error).items():
        if (packed := _pack_field(error, name, value, redactor, depth)) is not None:
            fields[name] = packed

    return {"classes": classes, "message": _message_of(error), "args": arguments, "fields": fields}


def _pack_field(error: Exception, name: str, value: Any, redactor: Redactor, depth: int) -> dict[str, Any] | None:
    """Returns None unless the field is simple, or describes the provider's response."""
    classes = _class_names(error)
    if name == "response" and "botocore.exceptions:ClientError" in classes:
        return _pack_data(responses.brief_of_botocore(value), redactor)
    if name == "headers" and "pydantic_ai.exceptions:ModelHTTPError" in classes:
        return _pack_data(value and responses.stored_headers(value), redactor)
    if _redaction.is_response_body(error, name):
        return _pack_data(value, redactor)

    if _redaction.is_secret(name, value):
        return None
    return _pack_value(value, redactor, depth)


def _problems_of(error: Any) -> list[dict[str, Any]]:
    """Returns the problems that Pydantic has found. The input of a missing field is the whole
    object."""
    problems = msgspec.json.decode(error.json(include_url=False, include_context=False))
    for problem in problems:
        given = problem["input"]
        is_secret = any(_redaction.is_secret(str(name), given) for name in problem["loc"])
        if is_secret or not _redaction.is_simple(given):
            problem["input"] = _redaction.HIDDEN
    return problems


def _arguments_of(error: Exception) -> tuple[Any, ...]:
    if isinstance(error, UnicodeEncodeError):  # it has the whole text, such as a header with a key
        refused = error.object[error.start : error.end]
        return error.encoding, refused, 0, len(refused), error.reason
    return _builtin_base(type(error)).__reduce__(error)[1]  # unlike args, with the file name of an OSError


def _fields_of(error: Exception) -> dict[str, Any]:
    fields = _redaction.fields_of(error)
    if isinstance(error, OSError) and error.errno is not None:  # a subclass may have other arguments
        fields |= {"errno": error.errno, "strerror": error.strerror}
    if isinstance(error, json.JSONDecodeError):  # it has the whole text, such as a file of keys
        fields["doc"] = ""
    return fields


def _pack_argument(value: Any, redactor: Redactor, depth: int) -> dict[str, Any]:
    """Returns a text for an argument that cannot be stored, so that the others keep their places."""
    if (packed := _pack_value(value, redactor, depth)) is not None:
        return packed
    if _redaction.is_simple(value):
        return {"value": cut(redactor.redact(str(value)), VALUE_BYTES_MAX)}
    return {"value": _redaction.placeholder(value)}


def _pack_value(value: Any, redactor: Redactor, depth: int) -> dict[str, Any] | None:
    """Returns None for a value that cannot or must not be stored."""
    if _redaction.is_simple(value):
        return _pack_data(value, redactor)

    try:
        if isinstance(value, Exception):
            return {"error": _pack(value, redactor, depth - 1)} if depth > 0 else None
        return responses.pack(value, redactor)
    except Exception:  # its attributes are user code
        return None


def _pack_data(value: Any, redactor: Redactor) -> dict[str, Any] | None:
    """Packs a simple value or JSON. Returns None if it is too large, or would come back changed."""
    try:
        stored = shapes.store(_redacted(value, redactor))
    except Exception:
        return None

    if len(stored.data) > VALUE_BYTES_MAX:
        return None
    return {"value": msgspec.Raw(stored.data), "shape": stored.shape}


def _redacted(value: Any, redactor: Redactor) -> Any:
    kind: Any = type(value)
    if issubclass(kind, str) and not issubclass(kind, enum.Enum):
        return redactor.redact(str.__str__(value))  # without the attributes of a subclass
    if kind in (list, tuple, set, frozenset):
        return kind(_redacted(item, redactor) for item in value)
    if kind is dict:
        return {name: _redacted(item, redactor) for name, item in value.items()}
    return value if _redaction.is_simple(value) else _redaction.placeholder(value)


def unpack(data: bytes | msgspec.Raw) -> Exception | None:
    """Returns the error as its own class, or else as the nearest base class that can be made.
    Returns None if that is Exception itself."""
    return _unpack(msgspec.json.decode(data))


def _unpack(packed: Any) -> Exception | None:
    if not isinstance(packed, dict):  # a worker in another language has stored it
        return None

    for name in packed.get("classes", ()):
        with contextlib.suppress(Exception):
            return _make_readable(_find(name, packed["classes"]), packed)
    return None


def _make_readable(kind: type[Exception], packed: dict[str, Any]) -> Exception:
    """Makes an error that has a message. A class may build its message from an object that was not
    stored, as those of aiohttp do. The error then gets a subclass that has the stored message."""
    error = _make(kind, packed)
    try:
        str(error)
    except Exception:
        error = _make(_with_stored_message(kind), packed)
        vars(error)[_MESSAGE] = packed["message"]  # if there is none, the caller tries a base class
    return error


@functools.lru_cache(maxsize=STAND_INS_KEPT)
def _with_stored_message(kind: type[Exception]) -> type[Exception]:
    def message(error: Exception) -> str:
        return vars(error)[_MESSAGE]

    def representation(error: Exception) -> str:
        return f"{kind.__name__}({message(error)!r})"

    members = {_STAND_IN: True, "__module__": kind.__module__, "__str__": message, "__repr__": representation}
    return type(kind.__name__, (kind,), members)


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

    slots = _redaction.slots_of(kind)
    if issubclass(kind, OSError):
        slots += ["errno", "strerror"]
    for name, value in packed["fields"].items():
        with contextlib.suppress(Exception):  # its class is gone
            if name in slots:
                object.__setattr__(error, name, _unpack_value(value))
            else:
                vars(error)[name] = _unpack_value(value)
    return error


def _unpack_value(packed: dict[str, Any]) -> Any:
    if "error" in packed:
        return _unpack(packed["error"]) or Exception()
    if "client" in packed:
        return responses.unpack(packed)
    return shapes.load(msgspec.json.encode(packed["value"]), packed.get("shape", ""), None)


def _find(name: str, classes: list[str]) -> type[Exception]:
    def has_name(kind: type) -> bool:
        return shapes.name_of(kind) == name and _STAND_IN not in vars(kind)

    if "<locals>" not in name:
        kind = shapes.find(name)
        if classes.count(name) > 1:  # it has taken the name of its base, like Pydantic AI's HTTP errors
            kind = next(filter(has_name, kind.__subclasses__()), kind)
        if issubclass(kind, Exception):
            return kind

    # Each run of a function defines its local classes anew, so the error must belong to all of
    # them.
    kinds = tuple(dict.fromkeys(filter(has_name, _subclasses(Exception))))
    if not kinds:
        raise TypeError(f"this program has no error {name}")
    return kinds[0] if len(kinds) == 1 else type(kinds[0].__name__, kinds, {_STAND_IN: True})


def _subclasses(kind: type[Exception]) -> Iterator[type[Exception]]:
    for subclass in type.__subclasses__(kind):
        yield subclass
        yield from _subclasses(subclass)
