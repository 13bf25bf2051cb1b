"""Keeps LangGraph's checkpoints in states."""

from __future__ import annotations

import uuid
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, cast

from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    ChannelVersions,
    Checkpoint,
    CheckpointMetadata,
    CheckpointTuple,
    DeltaChannelHistory,
    PendingWrite,
    get_checkpoint_id,
    get_serializable_checkpoint_metadata,
)
from langgraph.checkpoint.serde.base import SerializerProtocol

from .. import _checkpoints as stored
from .. import _scope, errors
from .._checkpoints import Name, Place, Recent, Record, Stored, Value, Write, Writes
from ..models import StateOwner, StateValue
from .states import BATCH_MAX, AsyncStates

READ_FIRST, READ_MAX = 4, 128  # checkpoints that are read together
REQUEST_BYTES = 8 << 20  # size of values at which a request ends; the server accepts 24 MiB
ATTEMPTS = 5  # to write a checkpoint whose first attempt got no answer, or to adopt a thread


class AsyncCheckpoints:
    """Does the work of the class VectordSaver."""

    def __init__(self, states: AsyncStates, recent: Recent, root: str) -> None:
        self._states = states
        self._recent = recent
        self._root = root

    async def get(self, serde: SerializerProtocol, config: RunnableConfig) -> CheckpointTuple | None:
        """Returns the checkpoint that the config names, or the newest one of its namespace."""
        place = Place.of_graph(self._root, config)
        tenant = stored.current_tenant(config)
        wanted = get_checkpoint_id(config)
        may_adopt = stored.is_run(config)  # a mere read leaves a thread without an owner
        before: int | None = None
        while True:
            keys = await self._keys(place, wanted)
            if not keys:
                if not wanted and not place.namespace:  # the thread is new, or was deleted
                    self._recent.note_owner(place, None)
                return None
            values = await self._states.get_many([*keys, place.head])
            head = values.pop(place.head, None)
            stored.check_tenant(place, head, tenant)
            if may_adopt and _needs_adoption(head, tenant):
                await self._adopt(place, tenant)
                may_adopt = False
                continue  # the states have new versions

            self._recent.note_owner(place, head.owner if head else None)
            version = head.version if head else 0
            found = self._stored(keys, {key: (state.version, state.value) for key, state in values.items()})
            if not found:
                continue  # the checkpoint was deleted in the meantime
            # A run must not begin with an old checkpoint and a new head: then it would not notice
            # that another run is ahead of it.
            if wanted or place.namespace or version == before or head and head.value == found[0].checkpoint_id:
                read = await self._pieces(place, found[0].values())
                known = self._recent.get(place, found[0].checkpoint_id)
                self._recent.add(place, found[0].checkpoint_id, found[0].record, known.head if known else 0)
                return found[0].as_tuple(serde, read, None if place.namespace else version)
            before = version

    async def _head(self, place: Place, tenant: str) -> StateValue | None:
        """Returns the head of a thread. Raises OtherTenant if the tenant may not use the thread."""
        head = (await self._states.get_many([place.head])).get(place.head)
        stored.check_tenant(place, head, tenant)
        return head

    async def _check_tenant(self, place: Place, tenant: str) -> None:
        if tenant:
            await self._head(place, tenant)

    async def _claim(self, place: Place, tenant: str) -> StateOwner:
        """Prepares a thread for a tenant's writes, and returns the owner of its new states."""
        if tenant and not self._recent.has_tenant(place, tenant):
            head = await self._head(place, tenant)
            if _needs_adoption(head, tenant):
                await self._adopt(place, tenant)

            self._recent.note_owner(place, head.owner if head else None)
            self._recent.note_owner(place, self._recent.owner(place, tenant))
        return self._recent.owner(place, tenant)

    async def _adopt(self, place: Place, tenant: str) -> None:
        """Gives a tenant to all states of a thread that has no owner, by writing them again.

        The head comes last, so that the next run completes an adoption that broke off.
        """
        thread = place._replace(namespace=None)
        states = [state async for state in self._states.list(thread.pieces)]
        states += [state async for state in self._states.list(thread.checkpoints)]
        states.sort(key=lambda state: state.version)  # versions give the writes of a checkpoint their order

        keys = [state.key for state in states if state.tenant != tenant]
        for start in range(0, len(keys), READ_MAX):
            await self._rewrite(keys[start : start + READ_MAX], StateOwner(tenant=tenant))
        await self._rewrite([place.head], StateOwner(tenant=tenant))

    async def _rewrite(self, keys: Sequence[str], owner: StateOwner) -> None:
        """Writes states again with an owner. It never undoes a concurrent write or deletion."""
        for attempt in range(1, ATTEMPTS + 1):
            found = await self._states.get_many(keys)
            values = {key: found[key].value for key in keys if key in found and found[key].owner != owner}
            versions = {key: found[key].version for key in values}

            try:
                await self._set(owner, await self._write(owner, values, versions), versions)
                return
            except errors.Conflict:
                if attempt == ATTEMPTS:
                    raise

    async def _keys(self, place: Place, checkpoint_id: str | None) -> list[str]:
        """Returns the keys of a checkpoint and its writes, by default those of the newest one."""
        prefix = place.checkpoint(checkpoint_id) if checkpoint_id else place.checkpoints
        async for keys in self._groups(prefix):
            return keys
        return []

    async def _groups(self, prefix: str, after: str | None = None, tenant: str = "") -> AsyncIterator[list[str]]:
        """Iterates over the keys of checkpoints and their writes, the newest checkpoint first.

        Writes may arrive before their checkpoint. It leaves them out until the checkpoint is there.
        With a `tenant`, it skips the states of other tenants.
        """
        keys: list[str] = []
        checkpoint: tuple[Place, str] | None = None
        async for state in self._states.list(prefix, after=after, descending=True):
            if stored.is_foreign(state.tenant, tenant):
                continue
            name = Name.of(self._root, state.key)
            if name.checkpoint != checkpoint:
                keys, checkpoint = [], name.checkpoint
            keys.append(state.key)
            if name.is_record:  # its key is the smallest of them
                yield keys

    def _stored(self, keys: Iterable[str], values: Mapping[str, tuple[int, bytes]]) -> list[Stored]:
        """Decodes checkpoints and their writes, in the order of the keys."""
        found: list[Stored] = []
        writes: list[tuple[int, Writes]] = []
        for key in keys:
            name = Name.of(self._root, key)
            if key in values and not name.is_record:
                version, value = values[key]
                writes.append((version, stored.decode_writes(value)))
            elif name.is_record:
                if key in values:
                    writes.sort(key=lambda write: write[0])
                    record = stored.decode_record(values[key][1])
                    found.append(Stored(*name.checkpoint, record, [write for _, write in writes]))
                writes = []
        return found

    async def _pieces(self, place: Place, values: Iterable[Value]) -> Callable[[str], bytes]:
        """Reads the pieces of values."""
        found = await self._states.get_many(place.pieces + name for value in values for name in value.pieces)
        return lambda name: found[place.pieces + name].value

    async def _read(
        self, prefix: str, after: str | None = None, most: int | None = None, tenant: str = ""
    ) -> AsyncIterator[list[Stored]]:
        """Reads checkpoints with their writes in groups, the newest first.

        `most` is a good size for the first group.
        """
        size = min(most or READ_FIRST, READ_MAX)
        groups: list[list[str]] = []
        async for keys in self._groups(prefix, after, tenant):
            groups.append(keys)
            if len(groups) >= size:
                yield await self._load(groups)
                groups = []
                size = min(2 * size, READ_MAX)
        if groups:
            yield await self._load(groups)

    async def _load(self, groups: list[list[str]]) -> list[Stored]:
        keys = [key for group in groups for key in group]
        values = await self._states.get_many(keys)
        return self._stored(keys, {key: (state.version, state.value) for key, state in values.items()})

    async def find(
        self,
        serde: SerializerProtocol,
        config: RunnableConfig | None,
        filter: Mapping[str, Any] | None,
        before: RunnableConfig | None,
        limit: int | None,
    ) -> AsyncIterator[CheckpointTuple]:
        """Iterates over checkpoints, the newest of each namespace first."""
        place = Place.of(self._root, config) if config else None
        tenant = stored.current_tenant(config)
        if place:
            await self._check_tenant(place, tenant)

        wanted = get_checkpoint_id(config) if config else None
        end = get_checkpoint_id(before) if before else None
        prefix = place.checkpoints if place else f"{self._root}/c/"
        after = None
        if place and place.namespace is not None:
            prefix = place.checkpoint(wanted) if wanted else prefix
            after = place.checkpoint(end) if end and not wanted else None
        if limit is not None and limit <= 0:
            return
        left = limit
        async for page in self._read(prefix, after, None if filter else limit, tenant):
            for one in page:
                if wanted and one.checkpoint_id != wanted or end and one.checkpoint_id >= end:
                    continue
                if filter:
                    read = await self._pieces(one.place, [one.record.metadata])
                    metadata = cast(Mapping[str, Any], one.metadata(serde, read))
                    if any(metadata.get(name) != value for name, value in filter.items()):
                        continue
                yield one.as_tuple(serde, await self._pieces(one.place, one.values()))
                if left is not None:
                    left -= 1
                    if not left:
                        return

    async def put(
        self,
        serde: SerializerProtocol,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        """Stores a checkpoint. Raises Conflict if another run has changed the thread."""
        place = Place.of_graph(self._root, config)
        owner = await self._claim(place, stored.current_tenant(config))

        parent = get_checkpoint_id(config)
        known = self._recent.get(place, parent)
        before = known.record.channels if known else {}
        pieces: dict[str, bytes] = {}
        channels: dict[str, Value] = {}
        for name, value in checkpoint["channel_values"].items():
            same = name in before and name not in new_versions
            channels[name] = before[name] if same else stored.pack(serde, value, pieces)
        rest = {name: value for name, value in checkpoint.items() if name != "channel_values"}
        record = Record(
            parent,
            stored.pack(serde, rest, pieces),
            stored.pack(serde, get_serializable_checkpoint_metadata(config, metadata), pieces),
            channels,
        )
        if known:
            pieces = {name: piece for name, piece in pieces.items() if name not in known.pieces}
        values = await self._write_pieces(place, owner, pieces)
        values[place.checkpoint(checkpoint["id"]) + "r"] = stored.encode(record)
        if place.namespace:  # the head of the main graph guards all graphs in it
            await self._set(owner, values)
            head = 0
        else:
            values[place.head] = checkpoint["id"]
            head = await self._write_head(place, owner, parent, checkpoint["id"], values, _expected(config, known))
        self._recent.add(place, checkpoint["id"], record, head)
        return Stored(place, checkpoint["id"], record, []).config()

    async def _write_pieces(self, place: Place, owner: StateOwner, pieces: Mapping[str, bytes]) -> dict[str, object]:
        return await self._write(owner, {place.pieces + name: piece for name, piece in pieces.items()})

    async def _set(
        self, owner: StateOwner, values: Mapping[str, object], versions: Mapping[str, int] | None = None
    ) -> dict[str, int]:
        """Writes states of a thread, and returns their versions."""
        return await self._states.set_many(values, versions=versions, owner=owner)

    async def _write(
        self, owner: StateOwner, all_values: Mapping[str, bytes], versions: Mapping[str, int] | None = None
    ) -> dict[str, object]:
        """Writes states until the rest fits into one request, and returns the rest."""
        values: dict[str, object] = {}
        size = 0
        for key, value in all_values.items():
            if size + len(value) > REQUEST_BYTES:
                await self._set(owner, values, versions)
                values, size = {}, 0
            values[key] = value
            size += len(value)
        return values

    async def _write_head(
        self,
        place: Place,
        owner: StateOwner,
        parent: str | None,
        own: str,
        values: Mapping[str, object],
        expected: int | None,
    ) -> int:
        """Writes a checkpoint together with the thread's head, and returns the head's version.

        The head must still have the `expected` version, or name the parent.
        """
        if expected is None:
            return (await self._set(owner, values))[place.head]
        for attempt in range(ATTEMPTS):
            try:
                return (await self._set(owner, values, {place.head: expected}))[place.head]
            except (errors.Conflict, errors.Unavailable) as error:
                head = await self._head(place, owner.tenant or "")
                if head and head.value == own:  # only the answer was lost
                    return head.version
                version = head.version if head else 0
                if attempt == ATTEMPTS - 1 or version != expected and not (head and head.value == parent):
                    if isinstance(error, errors.Unavailable) and version == expected:
                        raise
                    raise errors.Conflict(
                        f"another run has changed thread {place.thread!r} since this one began: run it again, "
                        "and let only one run at a time use a thread",
                        status=409,
                        code="version_conflict",
                    ) from error
                expected = version
        raise AssertionError("unreachable")

    async def put_writes(
        self,
        serde: SerializerProtocol,
        config: RunnableConfig,
        writes: Sequence[tuple[str, Any]],
        task_id: str,
        task_path: str,
    ) -> None:
        """Stores writes of a task. Their checkpoint may follow later."""
        place = Place.of_graph(self._root, config)
        owner = await self._claim(place, stored.current_tenant(config))

        pieces: dict[str, bytes] = {}
        packed = [
            Write(stored.index_of(channel, position), channel, stored.pack(serde, value, pieces))
            for position, (channel, value) in enumerate(writes)
        ]
        values = await self._write_pieces(place, owner, pieces)
        key = f"{place.checkpoint(stored.configurable(config)['checkpoint_id'])}w/{uuid.uuid4().hex}"
        values[key] = stored.encode(Writes(task_id, task_path, packed))
        await self._set(owner, values)

    async def history(
        self, serde: SerializerProtocol, config: RunnableConfig, channels: Sequence[str]
    ) -> dict[str, DeltaChannelHistory]:
        """Returns the writes of channels since their last stored value.

        It follows the parents of a checkpoint.
        """
        place = Place.of_graph(self._root, config)
        await self._check_tenant(place, stored.current_tenant(config))

        writes: dict[str, list[PendingWrite]] = {name: [] for name in channels}
        seeds: dict[str, Any] = {}
        async for one in self._ancestors(place, get_checkpoint_id(config)):
            left = [name for name in channels if name not in seeds]
            values = [write.value for _, write in one.ordered() if write.channel in left]
            values += [one.record.channels[name] for name in left if name in one.record.channels]
            read = await self._pieces(place, values)
            for write in reversed(one.pending(serde, read, left)):
                writes[write[1]].append(write)
            for name in left:
                if name in one.record.channels:
                    seeds[name] = stored.unpack(serde, one.record.channels[name], read)
            if len(seeds) == len(channels):
                break
        found: dict[str, DeltaChannelHistory] = {}
        for name in channels:
            found[name] = {"writes": writes[name][::-1]}
            if name in seeds:
                found[name]["seed"] = seeds[name]
        return found

    async def _ancestors(self, place: Place, checkpoint_id: str | None) -> AsyncIterator[Stored]:
        """Iterates over the parent of a checkpoint, the parent's parent, and so on."""
        near: dict[str | None, Stored] = {}
        size = READ_FIRST
        wanted = checkpoint_id
        is_ancestor = False
        while is_ancestor is False or wanted is not None:
            if wanted not in near:  # most parents are the next older checkpoint
                after = None if wanted is None else place.checkpoint(wanted) + "z"
                async for page in self._read(place.checkpoints, after, size):
                    near = {one.checkpoint_id: one for one in page}
                    if wanted is None:
                        wanted = page[0].checkpoint_id
                    break
                if wanted not in near:
                    return
                size = min(2 * size, READ_MAX)
            if is_ancestor:
                yield near[wanted]
            is_ancestor = True
            wanted = near[wanted].record.parent

    async def delete(self, thread: str) -> None:
        """Deletes all checkpoints of a thread."""
        place = Place(self._root, thread, None)
        await self._check_tenant(place, stored.current_tenant())

        await self._delete(place.checkpoints)
        await self._delete(place.pieces)
        await self._states.delete(place.head)

    async def _delete(self, prefix: str, checkpoints: Collection[tuple[Place, str]] | None = None) -> None:
        """Deletes all states with a prefix, or those that belong to some checkpoints."""
        keys: list[str] = []
        async for state in self._states.list(prefix):
            if checkpoints is None or Name.of(self._root, state.key).checkpoint in checkpoints:
                keys.append(state.key)
        await self._delete_keys(keys)

    async def _delete_keys(self, keys: Sequence[str]) -> None:
        for start in range(0, len(keys), BATCH_MAX):
            await self._states.set_many({}, delete=keys[start : start + BATCH_MAX])

    async def delete_runs(self, serde: SerializerProtocol, runs: Iterable[str]) -> None:
        """Deletes the checkpoints of some runs. It reads the checkpoints of all threads."""
        wanted = set(runs)
        if not wanted:
            return
        prefix = f"{self._root}/c/"
        doomed: set[tuple[Place, str]] = set()
        left: dict[Place, int] = {}  # how many checkpoints of the main graph remain
        async for page in self._read(prefix, tenant=stored.current_tenant()):
            for one in page:
                read = await self._pieces(one.place, [one.record.metadata])
                gone = one.metadata(serde, read).get("run_id") in wanted
                if gone:
                    doomed.add((one.place, one.checkpoint_id))
                if not one.place.namespace:
                    left[one.place] = left.get(one.place, 0) + (not gone)
        if doomed:
            # The heads go first. A second call would not find them without their checkpoints.
            await self._delete_keys([place.head for place, number in left.items() if not number])
            await self._delete(prefix, doomed)

    async def copy(self, source: str, target: str) -> None:
        """Copies all checkpoints of a thread to another one."""
        old, new = Place(self._root, source, None), Place(self._root, target, None)
        tenant = stored.current_tenant()
        head = await self._head(old, tenant)
        if head and head.owner and head.owner.tenant:
            tenant = head.owner.tenant

        self._recent.note_owner(new, None)  # the copy outlives the task of its source
        owner = await self._claim(new, tenant)

        for prefix, goal in ((old.pieces, new.pieces), (old.checkpoints, new.checkpoints)):
            states = [state async for state in self._states.list(prefix)]
            states.sort(key=lambda state: state.version)  # as in _adopt
            keys = [state.key for state in states]

            for start in range(0, len(keys), READ_MAX):
                values = await self._states.get_many(keys[start : start + READ_MAX])
                copies = {goal + key.removeprefix(prefix): state.value for key, state in values.items()}
                await self._set(owner, await self._write(owner, copies))
        if head:
            await self._set(owner, {new.head: head.value})

    async def prune(self, serde: SerializerProtocol, thread: str) -> None:
        """Keeps the newest checkpoint of each namespace, and what LangGraph needs to read it."""
        place = Place(self._root, thread, None)
        await self._check_tenant(place, stored.current_tenant())

        pieces = {state.key: state.version async for state in self._states.list(place.pieces)}
        needed: set[str] = set()
        doomed: set[tuple[Place, str]] = set()
        namespace: str | None = None
        parent: str | None = None
        channels: set[str] = set()
        async for page in self._read(place.checkpoints):
            for one in page:
                newest = one.place.namespace != namespace
                if newest:
                    namespace = one.place.namespace
                    read = await self._pieces(place, [one.record.metadata])
                    channels = stored.history_needed(one, one.metadata(serde, read))
                if newest or channels and one.checkpoint_id == parent:
                    needed |= one.pieces()
                    parent = one.record.parent
                    if not newest:
                        channels.difference_update(one.record.channels)
                else:
                    doomed.add((one.place, one.checkpoint_id))
        if doomed:
            await self._delete(place.checkpoints, doomed)
        # A run may write a piece again at this moment. Then it has another version, and stays.
        unused = {key: version for key, version in pieces.items() if key.removeprefix(place.pieces) not in needed}
        keys = list(unused)
        for start in range(0, len(keys), BATCH_MAX):
            some = keys[start : start + BATCH_MAX]
            try:
                await self._states.set_many({}, delete=some, versions={key: unused[key] for key in some})
            except errors.Conflict:
                pass  # the next call deletes them


def _needs_adoption(head: StateValue | None, tenant: str) -> bool:
    return head is not None and head.owner is None and _scope.is_tenant(tenant)


def _expected(config: RunnableConfig, known: stored.Known | None) -> int | None:
    """Returns the version that the thread's head should have, or None if any will do.

    Programs that copy checkpoints from elsewhere call `put` without a run, and in any order.
    """
    settings = stored.configurable(config)
    if stored.HEAD not in settings and not stored.is_run(config):
        return None
    return max(known.head if known else 0, settings.get(stored.HEAD, 0))
