"""The fields of memories, and their form in the API."""

from __future__ import annotations

import dataclasses
import datetime
import enum
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Literal, TypedDict, cast

import msgspec

from ._json import BATCH_BYTES_MAX, Seconds, frozen, time_text, whole_seconds
from ._progress import batches
from .models import Memory, MemoryKind

BATCH_MAX = 1000  # memories or documents in one request
BATCH_CHARACTERS_MAX = 250_000  # of their texts, unless there is only one

_HISTORY_DEPTH_MAX = 5

SCOPE = ("user_id", "agent_id", "session_id", "run_id")
TIMES = ("created_at", "expires_at", "valid_from", "valid_to", "as_of")

Dedup = Literal["skip", "refresh", "supersede", "link"]


class Owner(TypedDict, total=False):
    """Whom memories belong to: any of these four."""

    user_id: str
    agent_id: str
    session_id: str
    run_id: str


class MemoryOptions(Owner, total=False):
    """What you can say about a new memory besides its text."""

    id: int | str
    """Chosen by the server if absent. The server refuses an id that belongs to another text."""
    kind: Literal["semantic", "episodic", "procedural"]
    """A fact (the default), an event, or how to do something."""
    importance: float
    """From 0 to 1, and 0.5 if absent."""
    metadata: Mapping[str, Any]
    """Your own data."""
    vector: Sequence[float]
    """The vector of the text. The server makes one if it is absent."""
    ttl: Seconds
    """The memory expires after this time."""
    pinned: bool
    """A pinned memory never ages or expires."""
    created_at: datetime.datetime
    valid_from: datetime.datetime
    valid_to: datetime.datetime
    source_task_id: str
    author: str


class NewMemory(MemoryOptions, total=False):
    """A memory that is stored together with others."""

    text: str


class Selection(Owner, total=False):
    """Which memories a search or a list considers.

    Without a `user_id`, these are only memories that belong to no user.
    """

    all_users: bool
    """The memories of all users."""
    kind: MemoryKind
    filter: Mapping[str, Any]
    """Conditions on the payload, as for points. Your own data is below `metadata`."""
    as_of: datetime.datetime
    """Only what was valid at this time, also if it was replaced later."""
    include_superseded: bool
    """Also what was replaced."""


def memory_body(memory: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a new memory, or the fields of a request, in the form of the API."""
    body = {name: value for name, value in memory.items() if name not in SCOPE}
    scope = {name: memory[name] for name in SCOPE if name in memory}
    for name, value in scope.items():
        if not value:  # never use the memories of all users because a variable was not set
            raise ValueError(f"{name} is {value!r}: pass an id, or leave the argument out")
        if isinstance(value, int):
            raise TypeError(f"{name} is a number, but ids are strings: pass str({value})")
    if scope:
        body["scope"] = scope
    for name in TIMES:
        if isinstance(body.get(name), datetime.datetime):
            body[name] = time_text(body[name])
    if "ttl" in body:
        body["ttl_seconds"] = whole_seconds(body.pop("ttl"))
    return body


def local_zone() -> str:
    """Returns the present offset of this machine's time zone, such as -05:00."""
    offset = datetime.datetime.now().astimezone().strftime("%z")
    return f"{offset[:3]}:{offset[3:5]}"


def history_of(messages: object) -> list[Any]:
    """Returns a history, a message or a text as a list that JSON can hold."""
    plain: Any = _plain(messages, 0)
    return cast(list[Any], plain) if isinstance(plain, list) else [plain]


def _plain(value: Any, depth: int) -> Any:
    """Converts the objects of frameworks. What it leaves out holds nobody's words: bytes, objects
    of tools, and all that lies deeper than the texts of any known form."""
    if isinstance(value, enum.Enum):
        value = value.value
    if isinstance(value, (str, int)) or (isinstance(value, float) and math.isfinite(value)):
        return value
    if isinstance(value, datetime.datetime):
        return value.astimezone().isoformat()
    if depth > _HISTORY_DEPTH_MAX or isinstance(value, (bytes, bytearray, type)):
        return None
    if dataclasses.is_dataclass(value):
        value = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    elif hasattr(value, "model_dump"):
        value = dict(cast(Any, value))  # its fields, with their objects
    if isinstance(value, Mapping):
        return {str(name): _plain(one, depth + 1) for name, one in cast(Mapping[Any, Any], value).items()}
    if isinstance(value, Sequence) or (depth == 0 and isinstance(value, Iterable)):
        return [_plain(one, depth + 1) for one in cast(Iterable[Any], value)]
    return None


def encoded_batches(bodies: Sequence[Mapping[str, Any]]) -> Iterator[tuple[range, list[msgspec.Raw]]]:
    """Divides new memories or documents into requests that the server accepts, and embeds within
    seconds. Yields their positions and their JSON. Idempotency keys rely on equal bodies getting
    equal batches."""
    encoded = [frozen(body) for body in bodies]
    characters = [len(body.get("text") or "") + sum(map(len, body.get("pages") or ())) for body in bodies]
    limits = (characters, BATCH_CHARACTERS_MAX), ([len(one) for one in encoded], BATCH_BYTES_MAX)
    for batch in batches(range(len(bodies)), BATCH_MAX, *limits):
        yield range(batch[0], batch[-1] + 1), [encoded[i] for i in batch]


class Record(msgspec.Struct):
    """A memory in an answer."""

    id: int | str
    payload: dict[str, Any]
    score: float | None = None
    parts: dict[str, float] | None = None
    passage: dict[str, Any] | None = None
    expires_at: str | None = None

    def memory(self) -> Memory:
        scope: dict[str, Any] = self.payload.pop("scope", None) or {}
        fields = {**self.payload, **scope, "id": self.id, "score": self.score, "expires_at": self.expires_at}
        return msgspec.convert(fields | {"parts": self.parts, "passage": self.passage}, Memory)
