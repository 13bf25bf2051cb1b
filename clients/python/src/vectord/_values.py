"""Turns the values of programs into JSON and back, and refuses those that would change on the way.

Pydantic, dataclasses and msgspec have many ways to drop or alter a field. Instead of knowing them
all, `encode` reads each object back with its own class, and compares the fields.
"""

# This module looks into values of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import dataclasses
import datetime
import enum
import functools
import inspect
import itertools
import math
import sys
import types
import typing
from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import msgspec.inspect

Decode = Callable[[Any], Any]

DECODERS_KEPT = 1024

_EXACT = frozenset({str, int, bool, type(None), bytes, msgspec.Raw})
_JSON = frozenset({str, int, float, bool, type(None), list, dict})
_ABSENT = object()


def encode(value: object) -> bytes:
    """Returns a value as JSON. Raises TypeError or ValueError if that would lose some of it."""
    data = _encode(value)
    _check(value)
    return data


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
        decode = msgspec.json.Decoder(wanted, dec_hook=_decode_other).decode
    except TypeError:
        pydantic = sys.modules.get("pydantic")  # it can tell the classes of a union apart
        if pydantic is None:
            raise
        _refuse_twins(wanted)
        validate = pydantic.TypeAdapter(wanted).validate_json
        if "by_name" in inspect.signature(validate).parameters:  # msgspec writes the names in a dataclass
            validate = functools.partial(validate, by_alias=True, by_name=True)
        return lambda data: validate(bytes(data))
    if any(isinstance(part, msgspec.inspect.DataclassType) for part in _parts(msgspec.inspect.type_info(wanted))):
        return lambda data: _with_defaults(decode(data))
    return decode


def _with_defaults(value: Any) -> Any:
    """Sets the fields that decoded dataclasses only inherit from their classes. msgspec would leave
    them out of JSON, because its encoder writes only the attributes of the instance."""
    for part in _parts(value):
        if dataclasses.is_dataclass(type(part)):
            for name, field in (fields_of(part) or {}).items():
                if field is getattr(type(part), name, _ABSENT):
                    vars(part)[name] = field
    return value


def _parts(value: Any) -> Iterator[Any]:
    """Yields a value and what it holds at any depth, except for texts and numbers."""
    left, seen = [value], dict[int, Any]()
    while left:
        part = left.pop()
        if type(part) in _EXACT or type(part) is float or id(part) in seen:
            continue
        seen[id(part)] = part
        yield part
        if isinstance(part, (list, tuple, set, frozenset)):
            left += part
        else:
            left += (part if isinstance(part, dict) else fields_of(part) or {}).values()


def _refuse_twins(wanted: Any) -> None:
    """Raises TypeError if a union has two classes with the same fields. The first would always win."""
    parts = typing.get_args(wanted)
    for part in parts:
        _refuse_twins(part)
    if typing.get_origin(wanted) in (typing.Union, types.UnionType):
        for first, second in itertools.combinations(parts, 2):
            if (fields := _field_types(first)) is not None and fields == _field_types(second):
                raise TypeError(f"JSON cannot tell {first.__name__} from {second.__name__}: give each a Literal field")


def _field_types(kind: Any) -> dict[str, Any] | None:
    """Returns the annotations of a pydantic model or a dataclass, and None for other types."""
    if hasattr(kind, "model_fields"):
        return {name: field.annotation for name, field in kind.model_fields.items()}
    if dataclasses.is_dataclass(kind):
        return {field.name: field.type for field in dataclasses.fields(kind)}
    return None


def _decode_other(wanted: Any, value: Any) -> Any:
    validate = getattr(wanted, "model_validate_json", None)
    return value if validate is None else validate(msgspec.json.encode(value))


def _check(value: Any) -> None:
    """Raises ValueError for the parts of a value that msgspec writes with a loss."""
    if type(value) in _EXACT:
        return
    if isinstance(value, float):
        if not math.isfinite(value):
            raise ValueError(f"JSON has no number {value}: use None or a text")
    elif isinstance(value, dict):
        if set(map(type, value)) - {str} and len(msgspec.json.decode(_encode(dict.fromkeys(value)))) < len(value):
            raise ValueError("two keys of a dict are the same text in JSON")
        for item in value.values():
            _check(item)
    elif isinstance(value, (list, tuple, set, frozenset)):
        for item in value:
            _check(item)
    elif isinstance(value, enum.Enum):
        _check(value.value)
    elif not _is_model(value) and (fields := fields_of(value)) is not None:  # _dump_model checks models
        if not _reads_back(value, _encode(value)):
            _check(fields)


def _reads_back(value: object, data: bytes) -> bool:
    """Reports whether the class of a value reads the same value from JSON. Raises ValueError if it
    reads another one. If the class refuses the JSON, a reader without the class can still use it."""
    try:
        again = decoder(type(value))(data)
    except Exception:  # validators may raise anything
        return False
    require_same(value, again, type(value).__name__)
    return True


def require_same(given: Any, got: Any, path: str) -> None:
    """Raises ValueError unless `got`, which was decoded from the JSON of `given`, is the same value.

    A tuple may become a list, and an object the dict of its fields. Plain JSON may become whatever
    an annotation asks for.
    """
    if got is _ABSENT:
        raise ValueError(f"{path} would be lost in JSON")
    if _equal(given, got):
        return
    kind, new_kind = given.__class__, got.__class__
    if kind in _JSON and kind is not new_kind and (new_kind not in _JSON or (kind is str and got is not None)):
        return
    if (fields := fields_of(given)) is not None:
        if new_kind is dict:
            encode(given)
            return
        if isinstance(given, new_kind) or issubclass(new_kind, kind):
            new_fields = fields_of(got) or {}
            for name, field in fields.items():
                require_same(field, new_fields.get(name, _ABSENT), f"{path}.{name}")
            return
    elif isinstance(given, (list, tuple)) and isinstance(got, (list, tuple)) and len(given) == len(got):
        for i, item in enumerate(given):
            require_same(item, got[i], f"{path}[{i}]")
        return
    elif isinstance(given, dict) and isinstance(got, dict):
        for key, key_in_its_place in zip(given, got if len(given) == len(got) else given, strict=True):
            new_key = key if key in got else key_in_its_place
            require_same(key, new_key, f"a key of {path}")
            require_same(given[key], got.get(new_key, _ABSENT), f"{path}[{key!r}]")
        return
    # The message has no values, because they may be secrets.
    if kind is new_kind:
        raise ValueError(f"{path} would come back from JSON with another value")
    raise ValueError(f"{path} would come back from JSON as {new_kind.__name__}, not as {kind.__name__}")


def _equal(a: Any, b: Any) -> bool:
    same_class = type(a) is type(b)
    if same_class and isinstance(a, datetime.datetime):
        return a.isoformat() == b.isoformat()  # == is false between zones in the hour that clocks repeat
    if (
        same_class
        and b.__class__.__eq__ is object.__eq__
        and not issubclass(type(b), enum.Enum)
        and fields_of(b) is None
    ):
        return True  # it cannot be compared, so trust the serializer that its model has for it
    try:
        return bool(a == b)
    except ValueError:  # from an array of NumPy, alone or inside of a
        return same_class and hasattr(b, "tolist") and a.tolist() == b.tolist()


def is_installed(kind: type) -> bool:
    """Reports whether a class belongs to an installed library."""
    file = getattr(sys.modules.get(kind.__module__), "__file__", None) or ""
    return any(folder in file for folder in ("site-packages", "dist-packages"))


def is_number_class(kind: type) -> bool:
    """Reports whether a class is a subclass of int or float, or a number of NumPy such as float32."""
    if issubclass(kind, enum.Enum):
        return False

    numpy = sys.modules.get("numpy")
    of_numpy = () if numpy is None else (numpy.bool_, numpy.integer, numpy.float16, numpy.float32)
    return issubclass(kind, (int, float, *of_numpy))


def plain_number(number: Any) -> int | float:
    """Returns a value of such a class without its class."""
    if isinstance(number, float):
        return float.__float__(number)
    return int.__int__(number) if isinstance(number, int) else number.item()


def _is_model(value: object) -> bool:
    return hasattr(type(value), "model_fields")


def fields_of(value: Any) -> dict[str, Any] | None:
    """Returns the fields of an object by their names, or None for other values."""
    kind = value.__class__
    if _is_model(value):
        names, extra = [*kind.model_fields, *kind.__private_attributes__], value.model_extra
    elif dataclasses.is_dataclass(kind):
        names, extra = [field.name for field in dataclasses.fields(value)], None
    elif hasattr(kind, "__attrs_attrs__"):
        names, extra = [field.name for field in kind.__attrs_attrs__], None
    elif isinstance(value, msgspec.Struct):
        names, extra = value.__struct_fields__, None
    else:
        return None
    return {name: getattr(value, name) for name in names if hasattr(value, name)} | (extra or {})


def _dump_model(model: Any) -> msgspec.Raw:
    """Returns a subclass of str as its text, a number of another class as a plain one, and a
    pydantic model as JSON from which its class reads the same fields."""
    if is_number_class(type(model)):
        return msgspec.Raw(encode(plain_number(model)))
    if isinstance(model, str):  # a subclass, such as the text of a message in LangChain
        return msgspec.Raw(_encode(str.__str__(model)))
    if not _is_model(model):
        raise TypeError(f"{type(model).__name__} is no JSON: use a dict, a dataclass or a pydantic model")
    unread: list[bytes] = []
    changes: list[ValueError] = []
    for data in map(_encode, _dumps(model)):
        try:
            if _reads_back(model, data):
                return msgspec.Raw(data)
            unread.append(data)
        except ValueError as e:
            changes.append(e)
    if changes:
        raise changes[0]
    # The class refuses all forms, for example after model_construct. Others can still read a dict.
    for name, field in model.__class__.model_fields.items():
        if field.exclude:
            default = _ABSENT if field.is_required() else field.get_default(call_default_factory=True)
            require_same(getattr(model, name, None), default, f"{type(model).__name__}.{name}")
    encode(fields_of(model))  # refuses fields such as a SecretStr
    return msgspec.Raw(unread[0])


def _dumps(model: Any) -> Iterator[Any]:
    """Yields the forms of a model, the best one first."""
    yield _with_aliases(model, model.model_dump(mode="json", by_alias=False))
    # Without computed fields, which a model may refuse as input.
    yield _with_aliases(model, model.model_dump(mode="json", by_alias=False, round_trip=True))
    # For the aliases of parts that are no models, such as a TypedDict.
    yield model.model_dump(mode="json", by_alias=True, round_trip=True)


def _with_aliases(value: Any, dump: Any) -> Any:
    """Moves the fields in the dump of a value to where their models read them. Pydantic's by_alias
    uses the aliases for output, which can be other ones."""
    kind = value.__class__
    if not isinstance(dump, (list, dict)):
        return dump
    if getattr(kind, "__pydantic_root_model__", False):
        return _with_aliases(value.root, dump)
    if isinstance(value, (list, tuple)) and isinstance(dump, list) and len(value) == len(dump):
        return list(map(_with_aliases, value, dump))
    if isinstance(value, dict) and isinstance(dump, dict) and len(value) == len(dump):
        items = dict(zip(dump, value.values(), strict=True))  # JSON has turned the keys into texts
        return {key: _with_aliases(value.get(key, item), dump[key]) for key, item in items.items()}
    if not _is_model(value) or not isinstance(dump, dict):
        return dump
    fields, moved = fields_of(value) or {}, dict[Any, Any]()
    for name, item in dump.items():
        alias: Any = getattr(kind.model_fields.get(name), "validation_alias", None)
        if alias is None or kind.model_config.get("validate_by_alias") is False:
            alias = name
        alias = getattr(alias, "choices", [alias])[0]  # AliasChoices
        *parents, last = getattr(alias, "path", [alias])  # AliasPath
        place = moved
        for parent in parents:
            place = place.setdefault(parent, {})
        place[last] = _with_aliases(fields.get(name), item)
    return moved


_encode = msgspec.json.Encoder(enc_hook=_dump_model).encode
