"""How LangGraph's checkpoints are stored as states.

docs/internals/decisions/server.md has the reasons. The keys of a thread are:

    langgraph/c/THREAD/NAMESPACE/CHECKPOINT/r           the checkpoint
    langgraph/c/THREAD/NAMESPACE/CHECKPOINT/w/CALL      what one call of put_writes stored
    langgraph/p/THREAD/HASH                             a piece of a large value
    langgraph/h/THREAD                                  the id of the newest checkpoint of the main graph
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple, cast
from urllib.parse import quote, unquote

import msgspec
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    Checkpoint,
    CheckpointMetadata,
    CheckpointTuple,
    PendingWrite,
    writes_sort_key,
)
from langgraph.checkpoint.serde.base import SerializerProtocol

from . import _scope, errors
from ._forks import PerProcess
from ._redaction import representation_of
from .models import StateOwner, StateValue

PIECE_BYTES = 32 << 10
START_BYTES = 16  # a list begins with its length, which changes while the rest remains
RECENT_MAX = 256  # checkpoints that a process remembers
OWNERS_MAX = 10_000  # threads whose owners it remembers

HEAD = "__vectord_head"
"""The version of the thread's head when a run began, in the run's config."""

Read = Callable[[str], bytes]


class Value(msgspec.Struct, array_like=True, frozen=True):
    """A serialized value: its start, the names of its pieces, and its end.

    All pieces have the same size. If a list has grown since the last checkpoint, most of its pieces
    are there already, and only the end is written again.
    """

    kind: str
    start: bytes
    pieces: tuple[str, ...] = ()
    end: bytes = b""


class Record(msgspec.Struct, array_like=True, frozen=True):
    """A stored checkpoint."""

    parent: str | None
    checkpoint: Value  # without its channel_values
    metadata: Value
    channels: dict[str, Value]

    def values(self) -> Iterator[Value]:
        yield self.checkpoint
        yield self.metadata
        yield from self.channels.values()


class Write(msgspec.Struct, array_like=True, frozen=True):
    index: int
    channel: str
    value: Value


class Writes(msgspec.Struct, array_like=True, frozen=True):
    """What one call of put_writes stored."""

    task_id: str
    task_path: str
    writes: list[Write]

    def values(self) -> Iterator[Value]:
        return (write.value for write in self.writes)


encode = msgspec.msgpack.Encoder().encode
decode_record = msgspec.msgpack.Decoder(Record).decode
decode_writes = msgspec.msgpack.Decoder(Writes).decode


def pack(serde: SerializerProtocol, value: object, pieces: dict[str, bytes]) -> Value:
    """Serializes a value, and adds its pieces to `pieces`."""
    if isinstance(value, BaseException):  # of a failed node; LangGraph would store its whole repr
        value = representation_of(value)
    kind, data = serde.dumps_typed(value)

    names: list[str] = []
    end = START_BYTES
    while end + PIECE_BYTES <= len(data):
        piece = bytes(data[end : end + PIECE_BYTES])
        names.append(hashlib.blake2b(piece, digest_size=16).hexdigest())
        pieces[names[-1]] = piece
        end += PIECE_BYTES
    return Value(kind, bytes(data[:START_BYTES]), tuple(names), bytes(data[START_BYTES:] if not names else data[end:]))


def unpack(serde: SerializerProtocol, value: Value, read: Read) -> Any:
    """Returns a value whose pieces `read` returns by name."""
    return serde.loads_typed((value.kind, b"".join((value.start, *map(read, value.pieces), value.end))))


class Place(NamedTuple):
    """A thread, and the namespace of the main graph or of a graph in it."""

    root: str
    thread: str
    namespace: str | None  # None: any

    @staticmethod
    def of(root: str, config: RunnableConfig) -> Place:
        settings = configurable(config)
        return Place(root, str(settings["thread_id"]), settings.get("checkpoint_ns"))

    @staticmethod
    def of_graph(root: str, config: RunnableConfig) -> Place:
        """Returns the place of one graph: the main graph, unless the config names another."""
        return Place.of(root, config)._replace(namespace=configurable(config).get("checkpoint_ns", ""))

    @property
    def head(self) -> str:
        return f"{self.root}/h/{_escape(self.thread)}"

    @property
    def pieces(self) -> str:
        return f"{self.root}/p/{_escape(self.thread)}/"

    @property
    def checkpoints(self) -> str:
        thread = f"{self.root}/c/{_escape(self.thread)}/"
        return thread if self.namespace is None else f"{thread}{_escape(self.namespace)}/"

    def checkpoint(self, checkpoint_id: str) -> str:
        return f"{self.checkpoints}{_escape(checkpoint_id)}/"


class Name(NamedTuple):
    """What the key of a checkpoint or of its writes names."""

    place: Place
    checkpoint_id: str
    is_record: bool

    @property
    def checkpoint(self) -> tuple[Place, str]:
        return self.place, self.checkpoint_id

    @staticmethod
    def of(root: str, key: str) -> Name:
        thread, namespace, checkpoint_id, kind = key.removeprefix(f"{root}/c/").split("/", 3)
        return Name(Place(root, unquote(thread), unquote(namespace)), unquote(checkpoint_id), kind == "r")


def _escape(text: str) -> str:
    return quote(text, safe=":|")


def configurable(config: RunnableConfig) -> dict[str, Any]:
    return config.get("configurable", {})


def is_run(config: RunnableConfig) -> bool:
    """Reports whether a config comes from a running graph."""
    return any(name.startswith("__pregel_") for name in configurable(config))


def current_tenant(config: RunnableConfig | None = None) -> str:
    """Returns the fairness key of the running task, or the tenant that a config names, or ""."""
    task = _scope.task()
    of_task = task.fairness_key if task else ""
    named = configurable(config or {}).get("tenant")
    if named is None:
        return of_task
    if named == "":  # the thread is shared
        return ""

    if not isinstance(named, str) or not _scope.is_tenant(named):
        raise ValueError(f"tenant is {named!r}, expected 1 to 128 bytes without slashes and control characters")
    if of_task and named != of_task:
        raise errors.OtherTenant("the config of the graph names another tenant than its task has")
    return named


def check_tenant(place: Place, head: StateValue | None, tenant: str) -> None:
    """Raises OtherTenant if the head of a thread belongs to another tenant.

    The message does not name that tenant, because customers read the errors of their tasks.
    """
    if head and head.owner and is_foreign(head.owner.tenant, tenant):
        raise errors.OtherTenant(
            f"thread {place.thread!r} belongs to another tenant: give each tenant's threads ids of their own"
        )


def is_foreign(owner: str | None, tenant: str) -> bool:
    """Reports whether a state is closed to a tenant. A caller without a tenant may use all."""
    return bool(owner and tenant) and owner != tenant


class Stored(NamedTuple):
    """A checkpoint and its writes, as the server returned them."""

    place: Place
    checkpoint_id: str
    record: Record
    writes: list[Writes]  # in the order in which they were stored

    def values(self) -> Iterator[Value]:
        yield from self.record.values()
        for writes in self.writes:
            yield from writes.values()

    def pieces(self) -> set[str]:
        return {name for value in self.values() for name in value.pieces}

    def ordered(self) -> list[tuple[str, Write]]:
        """Returns the writes with their tasks, in the order in which a run applies them.

        A task may store its writes again. The first ones count, but of an error or an interrupt the
        last one.
        """
        found: dict[tuple[str, int], tuple[str, Write]] = {}
        for call in self.writes:
            for write in call.writes:
                place = (call.task_id, write.index)
                if write.index < 0 or place not in found:
                    found[place] = (call.task_path, write)
        order = sorted(found, key=lambda place: writes_sort_key(found[place][0], *place))
        return [(place[0], found[place][1]) for place in order]

    def pending(
        self, serde: SerializerProtocol, read: Read, channels: Iterable[str] | None = None
    ) -> list[PendingWrite]:
        return [
            (task, write.channel, unpack(serde, write.value, read))
            for task, write in self.ordered()
            if channels is None or write.channel in channels
        ]

    def config(self, head: int | None = None) -> RunnableConfig:
        return _config(self.place, self.checkpoint_id, head)

    def metadata(self, serde: SerializerProtocol, read: Read) -> CheckpointMetadata:
        return unpack(serde, self.record.metadata, read)

    def as_tuple(self, serde: SerializerProtocol, read: Read, head: int | None = None) -> CheckpointTuple:
        checkpoint = cast(Checkpoint, unpack(serde, self.record.checkpoint, read))
        checkpoint["channel_values"] = {
            name: unpack(serde, value, read) for name, value in self.record.channels.items()
        }
        parent = self.record.parent
        return CheckpointTuple(
            config=self.config(head),
            checkpoint=checkpoint,
            metadata=self.metadata(serde, read),
            parent_config=None if parent is None else _config(self.place, parent),
            pending_writes=self.pending(serde, read),
        )


def _config(place: Place, checkpoint_id: str, head: int | None = None) -> RunnableConfig:
    settings: dict[str, Any] = {
        "thread_id": place.thread,
        "checkpoint_ns": place.namespace or "",
        "checkpoint_id": checkpoint_id,
    }
    if head is not None:
        settings[HEAD] = head
    return {"configurable": settings}


def index_of(channel: str, position: int) -> int:
    """Returns the index of a write. Errors, interrupts and the like have their own."""
    return WRITES_IDX_MAP.get(channel, position)


def history_needed(stored: Stored, metadata: Mapping[str, Any]) -> set[str]:
    """Returns the channels of a checkpoint that LangGraph builds from the writes of earlier ones."""
    counters: Mapping[str, Any] = metadata.get("counters_since_delta_snapshot") or {}
    return {name for name in counters if name not in stored.record.channels}


class Known(NamedTuple):
    """What this process knows about a checkpoint that it has written or read."""

    record: Record
    pieces: frozenset[str]
    head: int
    """The version of the thread's head after the checkpoint was written; 0 if others wrote it."""


class Recent:
    """The last checkpoints of this process. They tell which pieces are stored already."""

    def __init__(self) -> None:
        self._lock = PerProcess(threading.Lock)
        self._known: dict[tuple[Place, str], Known] = {}
        self._owners: dict[str, StateOwner] = {}  # by thread

    def note_owner(self, place: Place, owner: StateOwner | None) -> None:
        """Notes the owner of a thread's head. LangGraph reads that before it writes."""
        with self._lock.here():
            self._owners.pop(place.thread, None)
            if owner is not None:
                self._owners[place.thread] = owner
            while len(self._owners) > OWNERS_MAX:
                del self._owners[next(iter(self._owners))]

    def has_tenant(self, place: Place, tenant: str) -> bool:
        """Reports whether a thread had this tenant when its head was last read."""
        return self._owners.get(place.thread, StateOwner()).tenant == tenant

    def owner(self, place: Place, tenant: str) -> StateOwner:
        """Returns the owner for new states of a thread.

        A thread that is named after its task expires with it. Any other thread may go on in later
        tasks, so it takes only their tenant.
        """
        task = _scope.task()
        valid = tenant if _scope.is_tenant(tenant) else None
        if task is not None and place.thread.startswith(f"{task.id}/"):
            return StateOwner(task_id=task.id, tenant=valid)

        known = self._owners.get(place.thread, StateOwner())
        return StateOwner(tenant=valid) if valid and not known.task_id else known

    def get(self, place: Place, checkpoint_id: str | None) -> Known | None:
        return None if checkpoint_id is None else self._known.get((place, checkpoint_id))

    def add(self, place: Place, checkpoint_id: str, record: Record, head: int) -> None:
        pieces = frozenset(name for value in record.values() for name in value.pieces)
        with self._lock.here():
            self._known.pop((place, checkpoint_id), None)
            self._known[place, checkpoint_id] = Known(record, pieces, head)
            while len(self._known) > RECENT_MAX:
                del self._known[next(iter(self._known))]
