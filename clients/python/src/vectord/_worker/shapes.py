"""Stores the value of a step so that it comes back as it went in.

Plain JSON needs nothing more, and neither does a value that its annotation decodes. Any other value
gets a shape: a tree that names the classes of its parts. The server stores it beside the result, so
the result stays readable. Unlike a pickle, a shape cannot name code to call: it only chooses among
the data classes of packages that the program has imported.
"""

# This module looks into values of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import collections
import enum
import functools
import importlib
import sys
from typing import Any, NamedTuple

import msgspec

from .. import _json
from .._values import Decode, decoder, is_number_class, require_same

SHAPE_BYTES_MAX = 64 << 10

Shape = dict[str, Any] | None
"""None stands for plain JSON."""

_PLAIN = (str, int, float, bool, type(None))
_COLLECTIONS: dict[str, Any] = {"tuple": tuple, "set": set, "frozenset": frozenset}
_MAPPINGS: dict[str, Any] = {"dict": dict, "OrderedDict": collections.OrderedDict, "Counter": collections.Counter}


class Stored(NamedTuple):
    data: bytes
    shape: str
    """As JSON, or empty if `load` needs none."""
    value: Any
    """What a later run gets."""


def store(value: object, decode: Decode | None = None, *, converts: bool = False) -> Stored:
    """Returns a value as it is stored. Raises TypeError or ValueError if it would come back
    changed.

    `decode` is for its declared type. With `converts`, that may be another type than the value's.
    """
    plain, shape = flatten(value)
    if shape is None:
        data = _json.encode(value)
        again = _checked(value, load(data, "", decode))
        return Stored(_json.encode(again) if decode and _renaming(data, again) else data, "", again)
    text = msgspec.json.encode(shape).decode()
    if decode is not None and '"lenient":' not in text:
        try:
            data = _json.encode(value)
            again = _checked(value, decode(data))
            if converts or flatten(again)[1] == shape:
                return Stored(_json.encode(again) if converts and _renaming(data, again) else data, "", again)
        except _json.ENCODE_ERRORS:
            if converts:
                raise
    if len(text) > SHAPE_BYTES_MAX:
        raise ValueError("it has too many parts of different classes: declare its type")
    data = _json.encode(plain)
    again = load(data, text, None)
    if flatten(again)[1] != shape:
        raise ValueError("a part of it would come back as another class: declare its type")
    return Stored(data, text, _checked(value, again))


def _checked(value: object, again: Any) -> Any:
    require_same(value, again, "result")
    return again


def load(data: bytes | msgspec.Raw, shape: str, decode: Decode | None) -> Any:
    """Returns the value of a stored result. Raises TypeError or ValueError if it does not fit."""
    if not shape:
        return (decode or msgspec.json.decode)(data)
    try:
        return rebuild(msgspec.json.decode(data), msgspec.json.decode(shape))
    except (LookupError, AttributeError) as e:  # another library has stored it
        raise ValueError(f"its shape cannot be read: {e!r}") from e


def refuse_renaming(data: bytes | msgspec.Raw, value: object) -> None:
    """Raises ValueError if a value has lost a stored field and got another one. New code may add a
    field or remove one. But a renamed field would silently get its default."""
    if renaming := _renaming(data, value):
        raise ValueError(renaming)


def _renaming(data: bytes | msgspec.Raw, value: object) -> str:
    if type(value) in _PLAIN:
        return ""
    try:
        pairs = [(msgspec.json.decode(data), msgspec.json.decode(_json.encode(flatten(value)[0])))]
    except _json.ENCODE_ERRORS:
        return ""
    while pairs:
        old, new = pairs.pop()
        if isinstance(old, dict) and isinstance(new, dict):
            if (lost := old.keys() - new.keys()) and (got := new.keys() - old.keys()):
                return f"it has the field {min(lost)!r}, and the code has {min(got)!r} instead"
            pairs += [(old[name], new[name]) for name in old.keys() & new.keys()]
        elif isinstance(old, list) and isinstance(new, list):
            pairs += zip(old, new, strict=False)
    return ""


def flatten(value: Any) -> tuple[Any, Shape]:
    """Returns a value in a form that `_json.encode` takes, and its shape."""
    kind: Any = type(value)
    if kind in _PLAIN:
        return value, None
    if kind is list:
        pairs = [flatten(item) for item in value]
        plain, shapes = [plain for plain, _ in pairs], [shape for _, shape in pairs]
        if not any(shapes):
            return value, None
        return plain, {"each": shapes[0]} if shapes.count(shapes[0]) == len(shapes) else {"items": shapes}
    if _COLLECTIONS.get(kind.__name__) is kind:
        plain, shape = flatten(list(value))
        return plain, {"collection": kind.__name__, "of": shape}
    if kind is dict and all(type(key) is str for key in value):
        parts = {key: flatten(item) for key, item in value.items()}
        fields = {key: shape for key, (_, shape) in parts.items() if shape is not None}
        return ({key: plain for key, (plain, _) in parts.items()}, {"fields": fields}) if fields else (value, None)
    if _MAPPINGS.get(kind.__name__) is kind:
        plain, shape = flatten([list(value), list(value.values())])
        return plain, {"mapping": kind.__name__, "of": shape}
    if issubclass(type(value), str) and not issubclass(type(value), enum.Enum) and getattr(value, "__dict__", None):
        plain, shape = flatten([str.__str__(value), vars(value)])
        return plain, {"text": name_of(kind), "of": shape}
    if _is_lenient(kind):
        given = {name: item for name, item in vars(value).items() if name in value.model_fields_set or name[0] == "_"}
        plain, shape = flatten(given | (value.model_extra or {}))
        return plain, {"lenient": name_of(value.__pydantic_generic_metadata__["origin"] or kind), "of": shape}
    return value, _class_shape(kind)


def _class_shape(kind: Any) -> dict[str, Any]:
    generic = getattr(kind, "__pydantic_generic_metadata__", {})
    if generic.get("origin") is not None and all(isinstance(argument, type) for argument in generic["args"]):
        return {"class": name_of(generic["origin"]), "arguments": [_class_shape(one) for one in generic["args"]]}
    return {"class": name_of(kind)}


def _is_lenient(kind: type) -> bool:
    """Reports whether a class is a response of a client such as openai's or anthropic's. These are
    built without validation, and often would not pass it."""
    return hasattr(kind, "model_fields") and hasattr(kind, "to_dict") and hasattr(kind, "to_json")


def rebuild(plain: Any, shape: Shape) -> Any:
    """The reverse of `flatten`, for a value that has been JSON meanwhile."""
    match shape:
        case None:
            return plain
        case {"each": each}:
            return [rebuild(item, each) for item in plain]
        case {"items": items}:
            return [rebuild(item, one) for item, one in zip(plain, items, strict=True)]
        case {"fields": fields}:
            return {key: rebuild(item, fields.get(key)) for key, item in plain.items()}
        case {"collection": name, "of": of}:
            return _COLLECTIONS[name](rebuild(plain, of))
        case {"mapping": name, "of": of}:
            return _MAPPINGS[name](dict(zip(*rebuild(plain, of), strict=True)))
        case {"text": name, "of": of}:  # a subclass of str with attributes
            text, attributes = rebuild(plain, of)
            value: Any = str.__new__(find(name), text)  # pyright: ignore[reportArgumentType]
            vars(value).update(attributes)
            return value
        case {"lenient": name, "of": of}:
            return _construct(find(name), rebuild(plain, of))
        case _:
            kind = _class_of(shape)
            if issubclass(kind, str) and not issubclass(kind, enum.Enum):
                return str.__new__(kind, plain)
            if is_number_class(kind):
                return kind(plain)
            return decoder(kind)(msgspec.json.encode(plain))


def _class_of(shape: dict[str, Any]) -> Any:
    kind: Any = find(shape["class"])
    return kind[tuple(map(_class_of, shape["arguments"]))] if "arguments" in shape else kind


def _construct(kind: Any, fields: dict[str, Any]) -> Any:
    if not _is_lenient(kind):
        raise TypeError(f"{kind.__name__} is no longer the response of a client")
    hidden = {name: fields.pop(name) for name in list(fields) if name[:1] == "_"}  # such as _request_id
    absent = {name: None for name, field in kind.model_fields.items() if field.is_required() and name not in fields}
    given = fields.keys() & kind.model_fields.keys()
    model = sys.modules["pydantic"].BaseModel.model_construct.__func__(kind, given, **absent, **fields)
    vars(model).update(hidden)
    return model


def name_of(kind: type) -> str:
    """Returns the name by which `find` finds a class."""
    return f"{kind.__module__.replace('__mp_main__', '__main__')}:{kind.__qualname__}"


def find(name: str) -> type:
    """Returns the class with a name. Raises TypeError if there is none."""
    module, _, path = name.partition(":")
    if "<locals>" in path:
        raise TypeError(f"another process cannot find the class {path}: define it at the top of a module")
    try:
        # A package may import its modules only when they are used.
        if module not in sys.modules and module.partition(".")[0] in sys.modules and "__main__" not in module:
            importlib.import_module(module)
        kind: Any = functools.reduce(getattr, path.split("."), sys.modules[module])
    except (ImportError, LookupError, AttributeError):
        kind = None
    if not isinstance(kind, type):
        raise TypeError(f"this program has no class {path} in the module {module}")
    return kind
