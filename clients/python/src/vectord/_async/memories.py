"""Memories: texts that agents find again by their meaning."""

from __future__ import annotations

import datetime
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from typing import Any, Literal, TypeVar, Unpack
from urllib.parse import quote

import msgspec

from .. import _json, _requests, errors, models
from .._effects import shows_effects
from .._json import Seconds
from .._memories import (
    SCOPE,
    Dedup,
    MemoryOptions,
    NewMemory,
    Owner,
    Record,
    Selection,
    encoded_batches,
    history_of,
    local_zone,
    memory_body,
)
from .._progress import Progress
from .transport import AsyncTransport

T = TypeVar("T")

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


class _Recalled(msgspec.Struct):
    text: str
    tokens: int
    memories: list[dict[str, Any]]
    documents: list[models.DocumentPassage] = []


async def create_collection(transport: AsyncTransport, path: str, size: int) -> None:
    """Creates the collection at a path for texts, unless it exists."""
    if (await transport.call("GET", path + "/exists", _Exists)).exists:
        return
    body = {"vectors": {"size": size, "distance": "Cosine"}}
    try:
        await transport.call("PUT", path, bool, body)
    except errors.Conflict:
        pass  # another client was faster


@shows_effects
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
        return await self._add([NewMemory(text=text, **options)], dedup, None, lambda stored: stored[0])

    async def add_many(
        self, memories: Iterable[NewMemory], *, dedup: Dedup | None = None, idempotency_key: str | None = None
    ) -> Stored:
        """Stores many memories. With an `idempotency_key`, a second call with the same memories
        stores only the missing ones. Other or further memories need another key.

        An error has the results so far in `stored`, and its `resume()` stores the others.
        """
        return await self._add(memories, dedup, idempotency_key, lambda stored: stored)

    async def _add(
        self, memories: Iterable[NewMemory], dedup: Dedup | None, key: str | None, finish: Callable[[Stored], T]
    ) -> T:
        items = [dict(memory) for memory in memories]
        bodies = [memory_body(memory) for memory in items]
        action = {} if dedup is None else {"dedup": {"action": dedup}}
        requests = {batch: {"memories": some, **action} for batch, some in encoded_batches(bodies)}
        return await self._write(Progress(items, key or _requests.new_key()), requests, finish)

    async def correct(self, memory_id: int | str, text: str, **options: Unpack[MemoryOptions]) -> models.StoredMemory:
        """Replaces a memory by a new one for the same owner. The old one remains in the history."""
        memory = {"text": text, "supersedes": memory_id, **options}
        requests = {range(1): memory_body(memory)}
        return await self._write(Progress([memory], _requests.new_key()), requests, lambda stored: stored[0])

    async def _write(
        self, progress: Progress[models.StoredMemory], requests: Mapping[range, object], finish: Callable[[Stored], T]
    ) -> T:
        """Sends the body for each batch of positions, always under the same key."""
        bodies = {batch: _json.frozen(body) for batch, body in requests.items()}

        async def go_on() -> T:
            with progress.reported(go_on):
                for batch, body in bodies.items():
                    if not progress.missing(batch):
                        continue
                    with progress.sending_batch(batch):
                        headers = {"Idempotency-Key": f"{quote(progress.idempotency_key or '')}/{batch.start}"}
                        try:
                            answer = await self._transport.call("PUT", self._path, _Stored, body, headers=headers)
                        except errors.InvalidRequest as error:
                            if error.code == "idempotency_key_reused":
                                progress.lose_key()
                            raise
                        progress.store(batch, answer.memories)
            return finish(progress.results())

        return await go_on()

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
        time_zone: str | None = None,
        **selection: Unpack[Selection],
    ) -> Found:
        """Finds memories by the meaning, words and dates of a text, or by a vector.

        `weights` favors young and important ones. The recency of a memory halves with
        each `half_life`, a week by default. `touch` counts the search as a use of what it finds.
        Days count in `time_zone`, such as "Europe/Berlin", or else in that of this machine.
        """
        fields = {"text": text, "vector": vector, "min_score": min_score, "weights": weights}
        body: dict[str, Any] = {name: value for name, value in fields.items() if value is not None}
        body |= {"limit": limit, "touch": touch, "time_zone": time_zone or local_zone(), **memory_body(selection)}
        if half_life is not None:
            body["recency"] = {"half_life_seconds": _json.whole_seconds(half_life)}
        path = self._path + "/search"
        page = await self._transport.call("POST", path, _Page, body, repeatable=not touch, reads=not touch)
        return [record.memory() for record in page.memories]

    async def list(
        self, *, include_messages: bool = False, **selection: Unpack[Selection]
    ) -> AsyncIterator[models.Memory]:
        """Iterates over all matching memories, the newest first. It leaves out the messages of
        conversations, unless `kind` or `include_messages` asks for them."""
        body: dict[str, Any] = {"limit": 100, "include_messages": include_messages, **memory_body(selection)}
        while True:
            page = await self._transport.call("POST", self._path + "/list", _Page, body, reads=True)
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
        page = await self._transport.call("POST", self._path + "/history", _Page, {"id": memory_id}, reads=True)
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
        memories have replaced. A message takes its unpinned facts with it.
        """
        if unknown := owner.keys() - set(SCOPE):
            raise TypeError(f"forget() has no {', '.join(sorted(unknown))}: use forget_all")
        if not memory_ids:  # a program may have found none; the server would delete all of the owner
            return 0
        return await self._forget({"ids": memory_ids, "with_history": with_history}, owner)

    async def forget_all(
        self,
        *,
        kind: models.MemoryKind | None = None,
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


@shows_effects
class AsyncScopedMemory:
    """What an application remembers about one owner. `client.memory(user_id=…)` returns it."""

    def __init__(
        self, transport: AsyncTransport, collection: str, owner: Owner, time_zone: str | None, instructions: str | None
    ) -> None:
        self._transport, self._owner, self._time_zone = transport, owner, time_zone
        self._path = _requests.path("collections", collection, "memories")
        self._memories = AsyncMemories(transport, collection)
        self._instructions = instructions
        memory_body(owner)  # refuses an owner that was not set

    def _body(self, more: Mapping[str, Any], **fields: Any) -> dict[str, Any]:
        given = {name: value for name, value in fields.items() if value is not None}
        return memory_body({**self._owner, **more, **given, "time_zone": self._time_zone or local_zone()})

    async def remember(
        self,
        messages: object,
        *,
        created_at: datetime.datetime | None = None,
        ttl: Seconds | None = None,
        wait: Seconds = 0,
        **owner: Unpack[Owner],
    ) -> models.Remembered:
        """Stores the messages of a conversation that are new, so you may pass all of it each time.

        `messages` is a history as your framework keeps it, one message, or a text of the user.
        `created_at` is the time of messages that have none, and now by default. The new ones expire
        after `ttl`. If the server has a language model, it then finds facts in them; `wait` waits up
        to 25 seconds for that. Further keywords add to the owner, such as `session_id`.
        """
        milliseconds = _json.milliseconds(wait)
        body = self._body(owner, created_at=created_at, instructions=self._instructions, wait_ms=milliseconds)
        body["messages"] = history_of(messages)
        if ttl is not None:
            body["ttl_seconds"] = -(-_json.milliseconds(ttl) // 1000)
        return await self._transport.call("POST", self._path, models.Remembered, body, wait=milliseconds / 1000)

    async def recall(
        self,
        question: object = "",
        *,
        tokens: int | None = None,
        documents: str | None = None,
        min_score: float | None = None,
        as_of: datetime.datetime | None = None,
        own_only: bool = False,
        filter: Mapping[str, Any] | None = None,
    ) -> models.Context:
        """Returns a text for a prompt, with at most so many `tokens`, 1,000 by default.

        It has the pinned memories, and the facts and messages that fit the question: the user's
        from all sessions, the agent's, and unless `own_only` is set, those of nobody. `documents`
        names a collection whose passages count too. Without a question, it has the newest facts.

        `question` is a text, a message or its parts, or a history, of which the user's last
        message counts.
        """
        body = self._body({}, tokens=tokens, documents=documents, min_score=min_score, as_of=as_of, filter=filter)
        body |= {"text": history_of("" if question is None else question), "own_only": own_only}
        found = await self._transport.call("POST", self._path + "/recall", _Recalled, body, reads=True)
        context = models.Context(found.text)
        context.tokens, context.documents = found.tokens, found.documents
        context.memories = [Record(one["id"], one, one.get("score")).memory() for one in found.memories]
        return context

    async def forget(self) -> int:
        """Deletes all messages and memories of the owner, even pinned ones, and ends the search for
        further facts. Returns their number."""
        try:
            return await self._memories.forget_all(include_pinned=True, **self._owner)
        except errors.NotFound:  # nothing was remembered yet
            return 0
