"""Looks into the context of an agent, and describes its parts as JSON.

A part is something that can change in place: a list, a set, a dict, or an object of the application.
Any other value is a plain one, such as a text or a date, or a resource, such as a client or a lock.
"""

# This module looks into values of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import collections
import dataclasses
import enum
import functools
import sys
import types
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import msgspec

from . import _json
from ._adapters import unsupported
from ._redaction import slots_of
from ._values import fields_of, is_installed
from ._worker import shapes

VALUES_MAX = 1_000_000
CLASSES_KEPT = 1024

ABSENT: Any = object()
"""The value of a key that a part does not have."""

_PLAIN = frozenset({str, int, float, bool, type(None)})
_SEQUENCES = (list, collections.deque)
_FROZEN = (tuple, frozenset)
_FACTORIES: dict[str, Any] = {kind.__name__: kind for kind in (int, float, str, list, set, dict)}


class Part(NamedTuple):
    value: Any
    contents: Any
    """A shallow copy: a list of items, or a dict. The members of a set are keys."""
    path: tuple[Any, ...]
    """The keys that lead to it from the context."""
    is_foreign: bool = False
    """Others own it, so changes may refer to it, but its contents do not count."""


Snapshot = dict[int, Part]
"""The parts of a context, by their ids."""


def take(context: Any, is_foreign: Callable[[object], bool] | None = None) -> Snapshot:
    """Returns what a context holds now."""
    package = _package_of(type(context))
    snapshot: Snapshot = {}
    values = 0

    left = collections.deque[tuple[Any, tuple[Any, ...]]]([(context, ())])
    while left:
        value, path = left.popleft()
        if is_foreign is not None and is_foreign(value):
            snapshot.setdefault(id(value), Part(value, {}, path, is_foreign=True))
        if id(value) in snapshot or not is_part(type(value), package):
            continue

        contents = contents_of(value)
        values += len(contents)
        if values > VALUES_MAX:
            raise unsupported(f"the context has more than {VALUES_MAX:,} values: leave some out in its __getstate__")

        snapshot[id(value)] = Part(value, contents, path)
        items = enumerate(contents) if isinstance(contents, list) else contents.items()
        left += [(item, (*path, key)) for key, item in items if type(item) not in _PLAIN]
    return snapshot


def _package_of(kind: type) -> str:
    return kind.__module__.partition(".")[0]


@functools.lru_cache(CLASSES_KEPT)
def is_part(kind: type, package: str = "") -> bool:
    """Reports whether a class has data. `package` is the application's, which may be installed."""
    if issubclass(kind, (*_SEQUENCES, *_FROZEN, set, dict, types.SimpleNamespace)):
        return True
    if issubclass(kind, (enum.Enum, type, str, bytes, int, float, BaseException)):
        return False
    if _package_of(kind) in sys.stdlib_module_names or _package_of(kind) in ("vectord", "agents"):
        return False
    if dataclasses.is_dataclass(kind) or hasattr(kind, "model_fields"):
        return True

    return _package_of(kind) == package or not is_installed(kind)


def contents_of(part: Any) -> Any:
    """Returns a shallow copy of a part."""
    if isinstance(part, (*_SEQUENCES, tuple)):
        return list(part)
    if isinstance(part, (set, frozenset)):
        return dict.fromkeys(list(part), True)
    if isinstance(part, dict):
        return dict(part)
    if hasattr(type(part), "model_fields"):
        return fields_of(part)

    slots = {name: getattr(part, name) for name in slots_of(type(part)) if hasattr(part, name)}
    attributes = slots | getattr(part, "__dict__", {})
    if type(part).__getstate__ is object.__getstate__:
        return attributes

    try:
        state = part.__getstate__()
    except TypeError:  # the usual way to refuse pickling
        return {}
    if state is None or isinstance(state, dict):
        return {name: item for name, item in attributes.items() if name in (state or ())}
    return attributes


def get(part: Any, key: Any) -> Any:
    """Returns what a part has under a key, or ABSENT."""
    if isinstance(part, (*_SEQUENCES, tuple)):
        return part[key] if isinstance(key, int) and key < len(part) else ABSENT
    if isinstance(part, (set, frozenset)):
        return True if key in part else ABSENT
    if isinstance(part, dict):
        return part.get(key, ABSENT)
    return getattr(part, key, ABSENT) if isinstance(key, str) else ABSENT


def put(part: Any, key: Any, value: Any) -> None:
    """Sets or removes a key, without the setters and validators that have run for it once."""
    if value is ABSENT and get(part, key) is ABSENT:
        return

    if isinstance(part, set):
        (part.remove if value is ABSENT else part.add)(key)
    elif (entries := _entries_of(part, key)) is None:
        if value is ABSENT:
            object.__delattr__(part, key)
        else:
            object.__setattr__(part, key, value)
    elif value is ABSENT:
        entries.pop(key, None)
    else:
        entries[key] = value


def _entries_of(part: Any, key: Any) -> dict[Any, Any] | None:
    """Returns the dict in which a part keeps a key, or None for an ordinary attribute."""
    if isinstance(part, dict):
        return part

    kind = type(part)
    if not hasattr(kind, "model_fields"):
        return None
    if key in kind.__private_attributes__:
        return part.__pydantic_private__
    if key not in kind.model_fields:
        return part.model_extra

    part.model_fields_set.add(key)
    return vars(part)


def is_same(a: Any, b: Any) -> bool:
    """Reports whether a replacement of `a` by `b` changes nothing."""
    return a is b or (type(a) is type(b) and type(a) in _PLAIN and a == b)


class Unstorable(Exception):
    """A value is a resource, or has one."""


class Missing(Exception):
    """The context does not have a part, or the program does not have a class."""


class Names:
    """Names the parts that changes have added. Unlike a path, a name holds when a list grows."""

    def __init__(self) -> None:
        self.parts: dict[str, Any] = {}
        self.by_id: dict[int, str] = {}

    def add(self, name: str, part: Any) -> None:
        self.parts[name] = part
        self.by_id[id(part)] = name


class Writer:
    """Describes the values of one change. A part that was there before is only referred to."""

    def __init__(self, before: Snapshot, after: Snapshot, names: Names, prefix: str) -> None:
        self._before = before
        self._after = after
        self._names = names
        self._prefix = prefix
        self._new: dict[int, str] = {}

    def write(self, value: Any) -> Any:
        known = len(self._new)
        try:
            return self._write(value)
        except (Unstorable, *_json.ENCODE_ERRORS) as e:
            self._new = dict(list(self._new.items())[:known])
            raise Unstorable(type(value).__name__) from e

    def _write(self, value: Any) -> Any:
        if value is ABSENT:
            return {}
        if type(value) is float:
            return {"float": repr(value)}  # JSON has no infinity
        if type(value) in _PLAIN:
            return value

        if isinstance(value, _FROZEN):
            return {"class": shapes.name_of(type(value)), "frozen": [self._write(item) for item in value]}
        if id(value) in self._new:
            return {"name": self._new[id(value)]}
        if id(value) in self._before:
            path = [self._write(key) for key in self._before[id(value)].path]
            return {"name": self._names.by_id.get(id(value)), "path": path}
        if id(value) in self._after:
            return self._write_new(self._after[id(value)])

        stored = shapes.store(value)
        return {"json": stored.data.decode(), "shape": stored.shape}

    def _write_new(self, part: Part) -> Any:
        if part.is_foreign:
            raise Unstorable

        value = part.value
        name = self._new[id(value)] = f"{self._prefix}.{len(self._new)}"
        self._names.add(name, value)

        kind = getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)
        if isinstance(value, list) and is_installed(kind) and getattr(value, "__dict__", None):
            kind = list  # the class would lack its attributes

        written: dict[str, Any] = {"name": name, "class": shapes.name_of(kind)}
        if isinstance(value, collections.deque):
            written["maxlen"] = value.maxlen
        if isinstance(value, collections.defaultdict):
            written["factory"] = getattr(value.default_factory, "__name__", "")
            if written["factory"] not in _FACTORIES:
                raise Unstorable

        if isinstance(part.contents, list):
            return written | {"items": [self._write(item) for item in part.contents]}
        return written | {"entries": [[self._write(key), self._write(item)] for key, item in part.contents.items()]}


def read(written: Any, context: Any, names: Names) -> Any:
    """The reverse of `Writer.write`. Raises Missing."""

    def each(items: list[Any]) -> list[Any]:
        return [read(item, context, names) for item in items]

    match written:
        case {"float": text}:
            return float(text)
        case {"json": data, "shape": shape}:
            try:
                return shapes.load(data.encode(), shape, None)
            except (*_json.ENCODE_ERRORS, msgspec.MsgspecError) as e:
                raise Missing(str(e)) from e
        case {"class": name, "frozen": items}:
            kind = _find(name, context)
            return (tuple if issubclass(kind, tuple) else frozenset).__new__(kind, each(items))  # pyright: ignore
        case {"class": _, "name": name}:
            part = _make_empty(written, context)
            names.add(name, part)
            if "items" in written:
                part.extend(each(written["items"]))
            for entry in written.get("entries", ()):
                put(part, *each(entry))
            return part
        case {"name": name} if name in names.parts:
            return names.parts[name]
        case {"path": path}:
            part = functools.reduce(get, each(path), context)
            if part is ABSENT or part is None:
                raise Missing(f"the context has nothing at {path}")
            return part
        case dict():
            return ABSENT
        case _:
            return written


def _make_empty(written: dict[str, Any], context: Any) -> Any:
    kind = _find(written["class"], context)
    if hasattr(kind, "model_fields"):
        return kind.model_construct(None) if kind.__pydantic_root_model__ else kind.model_construct()

    part = kind.__new__(kind)
    if "maxlen" in written:
        collections.deque.__init__(part, (), written["maxlen"])
    if "factory" in written:
        part.default_factory = _FACTORIES[written["factory"]]
    return part


def _find(name: str, context: Any) -> Any:
    """Returns the class of a part. A function defines its classes anew in each run: the last counts."""
    if "<locals>" in name:
        kinds = [kind for kind in _subclasses(object) if shapes.name_of(kind) == name]
    else:
        try:
            kinds = [shapes.find(name)]
        except TypeError:
            kinds = []

    if not kinds or not is_part(kinds[-1], _package_of(type(context))):
        raise Missing(f"this program has no class {name}")
    return kinds[-1]


def _subclasses(kind: type) -> Iterator[type]:
    for subclass in type.__subclasses__(kind):
        if isinstance(subclass.__module__, str):  # pyright: ignore[reportUnnecessaryIsInstance]
            yield subclass
        yield from _subclasses(subclass)
