"""Digests of the function and the input of a step, by which a replay notices that it pays for
something else than before, or for the same thing under another name."""

# This module looks into values of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import contextlib
import functools
import hashlib
import sys
import types
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from .._redaction import READABLE
from .._values import fields_of, is_installed, is_number_class, plain_number
from .inputs import by_names

ALL = "*"  # in `ignore`
# These stand for the signatures of an adapter's own steps. Only the first release has stored none.
OF_ADAPTER = "+"
SKIPPABLE = "-"  # a replay need not reach the step
_PARTLY = "?"  # ends a signature whose digest does not cover the whole input

_encode_plain = msgspec.json.Encoder(order="sorted").encode


class Signature(NamedTuple):
    """What a step calls, and with what."""

    text: str
    """As the server stores it."""
    arguments: Collection[str]
    """The names of those that are compared."""
    is_new: bool
    """The program says that the step has not been renamed."""


def function_in(signature: str) -> str:
    return signature.partition(".")[0]


def has_whole_input(signature: str) -> bool:
    return not signature.endswith((_PARTLY, "."))


def inputs_differ(a: str, b: str) -> bool:
    """Reports whether both signatures have the digest of an input, and these differ."""
    if a == b:
        return False
    first, second = a.partition(".")[2], b.partition(".")[2]
    return bool(first and second) and first != second


def of_call(
    task_id: str, function: Any, args: Sequence[Any], kwargs: Mapping[str, Any], ignore: Collection[str], *, is_new: bool
) -> Signature:
    """Returns the signature of a function step."""
    while isinstance(function, functools.partial):
        function, args, kwargs = function.func, (*function.args, *args), {**function.keywords, **kwargs}

    arguments = by_names(function, args, kwargs)
    is_method = not isinstance(getattr(function, "__self__", sys), types.ModuleType)  # a built-in has its module
    has_state = is_method or bool(getattr(function, "__closure__", None))
    if getattr(function, "__name__", "") == "<lambda>":
        captured = _captured(function)
        values = {name: value for name, value in captured.items() if value is None or _is_value(value)}
        arguments, has_state = values | arguments, len(values) < len(captured)
    elif is_method and _is_value(function.__self__):
        arguments, has_state = {"self": function.__self__, **arguments}, False
    elif not hasattr(function, "__qualname__"):  # an object that can be called
        has_state = True

    return _signature(task_id, _name_of(function), arguments, ignore, has_state=has_state, is_new=is_new)


def of_child(task_id: str, task: Mapping[str, Any], ignore: Collection[str], *, is_new: bool) -> Signature:
    """Returns the signature of a child, given in the form of the API."""
    payload = task.get("payload")
    fields = payload if isinstance(payload, dict) else fields_of(payload)
    arguments = {"payload": payload} if fields is None else {str(name): value for name, value in fields.items()}
    if "text" in task:
        arguments["text"] = [task["text"], arguments.get("text")]

    function = ascii([task.get("queue", ""), task.get("type", "")])
    return _signature(task_id, function, arguments, ignore, has_state=False, is_new=is_new)


def _signature(
    task_id: str, function: str, arguments: dict[str, Any], ignore: Collection[str], *, has_state: bool, is_new: bool
) -> Signature:
    text = _hash_of_function(function)
    if ignore:
        if ALL in ignore:
            return Signature(text, (), is_new)
        arguments = {name: value for name, value in arguments.items() if name not in ignore}

    own, is_whole = digest_of(arguments, task_id)
    return Signature(text + own + ("" if is_whole and not has_state else _PARTLY), arguments, is_new)


def digest_of(value: object, salt: str = "") -> tuple[str, bool]:
    """Returns a digest that is the same for equal data in every process, and whether it covers the
    whole value. Of objects that are no data, such as clients, only the classes count."""
    try:
        return _hash(salt.encode() + _encode_plain(value)), True
    except Exception:
        writer = _Writer()

    try:
        return _hash(salt.encode() + writer.encode(value)), writer.is_whole
    except Exception:  # a cycle, or a property that raises: no step fails for the sake of its digest
        return "", False


class _Writer:
    """Writes values as canonical JSON."""

    def __init__(self) -> None:
        self.is_whole = True

    def encode(self, value: Any) -> bytes:
        with contextlib.suppress(TypeError, UnicodeError):  # msgspec sorts only texts and numbers
            return _encode_plain(value)

        if isinstance(value, dict):
            return self._encode_fields(value)
        if isinstance(value, (set, frozenset)):
            return b"[%b]" % b",".join(sorted(map(self.encode, value)))
        if isinstance(value, (list, tuple)):
            return b"[%b]" % b",".join(map(self.encode, value))
        if isinstance(value, (str, *READABLE)):
            return ascii(str(value)).encode()
        if is_number_class(type(value)):
            return self.encode(plain_number(value))
        return self._encode_object(value)

    def _encode_fields(self, fields: dict[Any, Any]) -> bytes:
        return b"{%b}" % b",".join(sorted(self.encode(key) + b":" + self.encode(item) for key, item in fields.items()))

    def _encode_object(self, value: Any) -> bytes:
        fields = fields_of(value)
        if fields is None and _is_record(value):
            fields = vars(value)
        if fields is None:
            return self._opaque(value)

        inner = _Writer()
        data = inner._encode_fields(fields)
        if not inner.is_whole and is_installed(type(value)):  # such as an agent, which changes with its use
            return self._opaque(value)
        self.is_whole &= inner.is_whole
        return data

    def _opaque(self, value: Any) -> bytes:
        self.is_whole = False
        return ascii(_name_of(value)).encode()


def _is_value(value: object) -> bool:
    """Reports whether no step can change a value. A replay would skip such a change."""
    return type(value).__hash__ not in (None, object.__hash__) and not callable(value)


def _is_record(value: object) -> bool:
    """Reports whether an object of the program's own class has only values as its attributes."""
    attributes = getattr(value, "__dict__", None)
    if not attributes or callable(value) or is_installed(type(value)) or type(value).__module__ in sys.stdlib_module_names:
        return False
    return all(one is None or _is_value(one) for one in attributes.values())


def _name_of(function: Any) -> str:
    """Returns what stays the same about a function if it moves. A lambda has only its contents."""
    if getattr(function, "__name__", "") != "<lambda>":
        return str(getattr(function, "__qualname__", type(function).__qualname__))

    code = function.__code__
    constants = [one for one in code.co_consts if isinstance(one, (str, bytes, int, float))]
    return ascii([code.co_names, code.co_freevars, constants])


def _captured(function: Any) -> dict[str, Any]:
    """Returns the variables and the default arguments of a lambda, which are in effect its input."""
    code, defaults = function.__code__, function.__defaults__ or ()
    captured = dict(zip(code.co_varnames[code.co_argcount - len(defaults) :], defaults, strict=False))
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with contextlib.suppress(ValueError):  # it has no value yet
            captured[name] = cell.cell_contents
    return captured


@functools.lru_cache(maxsize=1024)
def _hash_of_function(name: str) -> str:
    return _hash(name.encode(errors="replace")) + "."


def _hash(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]
