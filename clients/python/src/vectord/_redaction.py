"""Decides which parts of an error may be stored: its class, its message and its simple fields.

The errors of HTTP clients hold their requests, and so the worker's keys. All who may read a task
can read its errors, so no other object is stored, and neither is its text. That text also gets into
messages: the message of `RuntimeError("failed", cause)` has the repr of the cause, which has the
repr of its request. `Redactor` takes it out again.
"""

# This module looks into errors of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import contextlib
import datetime
import decimal
import enum
import inspect
import pathlib
import re
import uuid
from collections.abc import Iterator
from typing import Any

HIDDEN = "<hidden>"
ERRORS_MAX = 1000  # causes and members of an error
HIDDEN_CHARACTERS_MIN = 8  # a shorter text is no key, and may be an ordinary word of the message

SECRET_NAME = re.compile(
    r"(?i)secret|passw|credential|authorization|bearer|cookie|(api|access|private).?key"
    r"|(.key|token|headers?|(^|[_-])auth)$"
)
"""Matches the name of a field, an argument or a header whose value is a key, or has one."""

READABLE = (datetime.date, datetime.time, datetime.timedelta, decimal.Decimal, enum.Enum, pathlib.PurePath, uuid.UUID)
"""The classes besides those of JSON whose values are no more than a text or a number."""

_SCALARS = (type(None), bool, int, float, str, bytes, *READABLE)
_COLLECTIONS = (list, tuple, set, frozenset)

# The fields in which the errors of a package have the JSON that the provider has sent.
_RESPONSE_BODIES = {"openai": "body", "anthropic": "body", "pydantic_ai": "body", "google": "details"}

# Some messages quote a value that their error does not hold. HTTP clients quote a header that they
# refuse, such as a key that ends with a newline. Pydantic quotes a part of its input, in the
# line after the name of its field.
_QUOTED_HEADER = re.compile(r"""(?<=header value)(:? )b?\\?['"].*""")
_QUOTED_INPUT = re.compile(
    r"(?m)^(?P<before>(?:(?P<field>.*)\n)??.*?input_value=).*(?=, input_type=(?P<type>[^\]\n]*))"
)
_SCALAR_TYPE_NAMES = ("str", "int", "float", "bool", "NoneType")


def is_simple(value: object) -> bool:
    """Reports whether a value is a scalar or a flat list of them. A dict is not simple, because it
    may be the headers or the options of a request."""
    if type(value) in _COLLECTIONS:
        items: Any = value
        return all(isinstance(item, _SCALARS) for item in items)
    return isinstance(value, _SCALARS)


def is_secret(name: str, value: object) -> bool:
    """Reports whether the name of a field says that its value is a key, or has one."""
    if value is None or isinstance(value, (bool, int, float)):
        return False
    return SECRET_NAME.search(name) is not None


def is_response_body(error: BaseException, name: str) -> bool:
    """Reports whether a field has the JSON with which a provider has explained the error."""
    packages = (kind.__module__.partition(".")[0] for kind in type(error).__mro__)
    return any(_RESPONSE_BODIES.get(package) == name for package in packages)


def placeholder(value: object) -> str:
    """Returns the text that stands for an object."""
    return f"<{type(value).__name__}>"


def slots_of(kind: type) -> list[str]:
    """Returns the names of the attributes that a class keeps in slots."""
    bases = [vars(base) for base in kind.__mro__ if "__slots__" in vars(base)]
    return [name for base in bases for name, member in base.items() if inspect.ismemberdescriptor(member)]


def fields_of(error: BaseException) -> dict[str, Any]:
    """Returns the attributes of an error, except those that the worker has added."""
    slots = {name: getattr(error, name) for name in slots_of(type(error)) if hasattr(error, name)}
    fields = slots | vars(error)
    return {name: value for name, value in fields.items() if not name.startswith("_vectord")}


def message_of(error: BaseException) -> str:
    """Returns the message of an error as it may be stored, even if its methods raise errors."""
    try:
        return Redactor(error).redact(str(error))
    except BaseException:
        return f"the message of this {type(error).__name__} cannot be read"


def representation_of(error: BaseException) -> str:
    """Returns the class and the message of an error, in the form of a repr."""
    return f"{type(error).__name__}({message_of(error)!r})"


class Redactor:
    """Removes from texts the objects and the keys that some errors or their causes hold."""

    def __init__(self, *errors: object) -> None:
        """Ignores the arguments that are no errors."""
        self._replacements: dict[str, str] = {}
        for error in _related(errors):
            for argument in _arguments_of(error):
                self._add_argument(argument)
            for name, value in _readable_fields(error).items():
                if not is_response_body(error, name):
                    self._add_field(name, value)

    def redact(self, text: str) -> str:
        """Returns a text with placeholders for the objects and the keys."""
        for hidden in sorted(self._replacements, key=len, reverse=True):  # objects before their parts
            text = text.replace(hidden, self._replacements[hidden])

        text = _QUOTED_HEADER.sub(rf"\1{HIDDEN}", text)
        if "input_value=" in text:
            text = _QUOTED_INPUT.sub(_without_secret_input, text)
        return text

    def _add_argument(self, value: Any) -> None:
        if is_simple(value) or isinstance(value, BaseException):
            return

        self._add_object(value)
        with contextlib.suppress(Exception):  # its methods are user code
            self._add(str(value), placeholder(value))  # the message, if this is the only argument

    def _add_field(self, name: str, value: Any) -> None:
        if isinstance(value, str) and is_secret(name, value):
            self._add(value, HIDDEN)
        elif is_secret(name, value) or not (is_simple(value) or isinstance(value, BaseException)):
            self._add_object(value)

    def _add_object(self, value: Any) -> None:
        with contextlib.suppress(Exception):  # its methods are user code
            self._add(repr(value), placeholder(value))

        # A provider may quote the key of a request in its response.
        with contextlib.suppress(Exception):  # most objects are no requests
            for name, text in getattr(value, "request", value).headers.items():
                if SECRET_NAME.search(name):
                    self._add(text.strip().rpartition(" ")[2], HIDDEN)  # without a scheme such as Bearer

    def _add(self, text: str, replacement: str) -> None:
        for part in (text, *text.splitlines()):  # the traceback of a group indents each line
            if len(part.strip()) >= HIDDEN_CHARACTERS_MIN:
                self._replacements[part.strip()] = replacement


def _without_secret_input(quote: re.Match[str]) -> str:
    is_harmless = quote["type"] in _SCALAR_TYPE_NAMES and not SECRET_NAME.search(quote["field"] or "")
    return quote[0] if is_harmless else quote["before"] + HIDDEN


def _related(values: tuple[object, ...]) -> Iterator[BaseException]:
    """Yields the errors among some values, their causes, and the errors that they hold."""
    seen: set[int] = set()
    waiting = list(values)
    while waiting and len(seen) < ERRORS_MAX:
        error = waiting.pop()
        if not isinstance(error, BaseException) or id(error) in seen:
            continue
        seen.add(id(error))
        yield error

        if isinstance(error, BaseExceptionGroup):
            waiting += reversed(error.exceptions)  # a traceback shows the first ones
        waiting += [error.__context__, error.__cause__, *_arguments_of(error), *_readable_fields(error).values()]


def _arguments_of(error: BaseException) -> tuple[Any, ...]:
    """Returns the `args` of an error, even if its class gives that name to something else."""
    return vars(BaseException)["args"].__get__(error)


def _readable_fields(error: BaseException) -> dict[str, Any]:
    try:
        return fields_of(error)
    except Exception:  # the attributes of an error are user code
        return {}
