"""Memories: texts that agents find again by their meaning."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from typing import Any, Literal, Unpack

import msgspec

from .. import _json, _requests, errors, models
from .._json import Seconds
from .._memories import SCOPE, Dedup, MemoryOptions, NewMemory, Owner, Record, Selection, batches, memory_body
from .transport import AsyncTransport

BUILT_IN_MODEL_SIZE = 384

# Inside of the class below, the name list is a method.
Found = list[models.Memory]
Stored = list[models.StoredMemory]


class _Stored(msgspec.Struct):
    memories: Stored


class _Page(msgspec.Struct):
    memories: list[Record]
    next_after: str | None = None


class _Exists(msgspec.Struct):
    exists: bool


class _Changed(msgspec.Struct):
    changed: int


class _Touched(msgspec.Struct):
    touched: int


class _Deleted(msgspec.Struct):
    deleted: int


async def create_collection(transport: AsyncTransport, path: str, size: int) -> None:
    """Creates the collection at a path for texts, unless it exists."""
    if (await transport.call("GET", path + "/exists", _Exists)).exists:
        return
    body = {"vectors": {"size": size, "distance": "Cosine"}}
    try:
        await transport.call("PUT", path, bool, body)
    except errors.Conflict:
        pass  # another client was faster


class AsyncMemories:
    """The memories of one collection. `client.memories(collection)` returns it."""

    def __init__(self, transport: AsyncTransport, collection: str) -> None:
        self._transport = transport
        self._collection = _requests.path("collections", collection)
        self._path = self._collection + "/memories"

    async def create(self, size: int = BUILT_IN_MODEL_SIZE) -> None:
        """Creates the collection, unless it exists. `size` is that of the model's vectors."""
        await create_collection(self._transport, self._collection, size)

    async def add(
        self, text: str, *, dedup: Dedup | None = None, **options: Unpack[MemoryOptions]
    ) -> models.StoredMemory:
        """Stores a memory.

        `dedup` compares it with the memories of exactly the same owner: "skip" and "refresh" store
        no second memory with the same text, "supersede" replaces a similar one whose words the new
        text repeats, and "link" refers to the most similar one. To change a fact, use `correct`.
        """
        return (await self.add_many([NewMemory(text=text, **options)], dedup=dedup))[0]

    async def add_many(self, memories: Iterable[NewMemory], *, dedup: Dedup | None = None) -> Stored:
        """Stores many memories."""
        bodies = [memory_body(memory) for memory in memories]
        stored: list[models.StoredMemory] = []
        for batch in batches(bodies):
            body: dict[str, Any] = {"memories": batch}
            if dedup is not None:
                body["dedup"] = {"action": dedup}
            stored += (await self._write("PUT", body)).memories
        return stored

    async def learn(self, messages: Sequence[Mapping[str, Any]], **owner: Unpack[Owner]) -> Stored:
        """Lets the server's language model find facts in a conversation, and stores them.

        Messages are those of OpenAI's chat API: `{"role": "user", "content": "I moved."}`.
        """
        return (await self._write("POST", {"messages": messages, **memory_body(owner)})).memories

    async def correct(self, memory_id: int | str, text: str, **options: Unpack[MemoryOptions]) -> models.StoredMemory:
        """Replaces a memory by a new one for the same owner. The old one remains in the history."""
        body = {"text": text, "supersedes": memory_id, **memory_body(options)}
        return (await self._write("PUT", body)).memories[0]

    async def _write(self, method: str, body: Mapping[str, Any]) -> _Stored:
        headers = {"Idempotency-Key": _requests.new_key()}
        return await self._transport.call(method, self._path, _Stored, body, headers=headers)

    async def search(
        self,
        text: str | None = None,
        *,
        vector: Sequence[float] | None = None,
        limit: int = 10,
        min_score: float | None = None,
        weights: Mapping[Literal["similarity", "recency", "importance"], float] | None = None,
        half_life: Seconds | None = None,
        touch: bool = False,
        **selection: Unpack[Selection],
    ) -> Found:
        """Finds memories by the meaning, words and dates of a text, or by a vector.

        `weights` favors young and important ones. The recency of a memory halves with
        each `half_life`, a week by default. `touch` counts the search as a use of what it finds.
        """
        fields = {"text": text, "vector": vector, "min_score": min_score, "weights": weights}
        body: dict[str, Any] = {name: value for name, value in fields.items() if value is not None}
        body |= {"limit": limit, "touch": touch, **memory_body(selection)}
        if half_life is not None:
            body["recency"] = {"half_life_seconds": _json.whole_seconds(half_life)}
        page = await self._transport.call("POST", self._path + "/search", _Page, body, repeatable=not touch)
        return [record.memory() for record in page.memories]

    async def list(self, **selection: Unpack[Selection]) -> AsyncIterator[models.Memory]:
        """Iterates over all matching memories, the newest first."""
        body: dict[str, Any] = {"limit": 100, **memory_body(selection)}
        while True:
            page = await self._transport.call("POST", self._path + "/list", _Page, body)
            for record in page.memories:
                yield record.memory()
            if page.next_after is None:
                return
            body["after"] = page.next_after

    async def get(self, memory_id: int | str) -> models.Memory:
        """Returns a memory."""
        for memory in await self.history(memory_id):
            if memory.id == memory_id:
                return memory
        raise errors.NotFound(f"there is no memory {memory_id}", status=404)

    async def history(self, memory_id: int | str) -> Found:
        """Returns a memory with all that it replaced and all that replaced it, the newest first."""
        page = await self._transport.call("POST", self._path + "/history", _Page, {"id": memory_id})
        return [record.memory() for record in page.memories]

    async def pin(self, *memory_ids: int | str, pinned: bool = True) -> int:
        """Pins memories, so that they never age or expire, and returns how many changed."""
        body = {"ids": memory_ids, "pinned": pinned}
        return (await self._transport.call("POST", self._path + "/pin", _Changed, body)).changed

    async def touch(self, *memory_ids: int | str) -> int:
        """Counts a use of each memory, and returns how many there were."""
        body = {"ids": memory_ids}
        return (await self._transport.call("POST", self._path + "/touch", _Touched, body, repeatable=False)).touched

    async def forget(self, *memory_ids: int | str, with_history: bool = False, **owner: Unpack[Owner]) -> int:
        """Deletes the named memories, even pinned ones, and returns their number.

        With an owner, it deletes only those that belong to it. `with_history` also deletes what the
        memories have replaced.
        """
        if unknown := owner.keys() - set(SCOPE):
            raise TypeError(f"forget() has no {', '.join(sorted(unknown))}: use forget_all")
        if not memory_ids:  # a program may have found none; the server would delete all of the owner
            return 0
        return await self._forget({"ids": memory_ids, "with_history": with_history}, owner)

    async def forget_all(
        self,
        *,
        kind: Literal["semantic", "episodic", "procedural"] | None = None,
        filter: Mapping[str, Any] | None = None,
        all_users: bool = False,
        include_pinned: bool = False,
        **owner: Unpack[Owner],
    ) -> int:
        """Deletes all memories that match all arguments, and returns their number.

        Without a `user_id`, it deletes only memories that belong to no user, or those of all users
        with `all_users`. Pinned memories stay, unless `include_pinned` is set.
        """
        fields = {"kind": kind, "filter": filter}
        body: dict[str, Any] = {name: value for name, value in fields.items() if value is not None}
        return await self._forget(body | {"all_users": all_users, "include_pinned": include_pinned}, owner)

    async def _forget(self, body: dict[str, Any], owner: Owner) -> int:
        body |= memory_body(owner)
        return (await self._transport.call("POST", self._path + "/delete", _Deleted, body, repeatable=False)).deleted
