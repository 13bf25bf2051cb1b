"""Agents of Google's ADK remember earlier conversations with vectord.

pip install './clients/python[adk]'
"""

from __future__ import annotations

import datetime
import uuid
from collections.abc import Mapping, Sequence
from typing import Any

from google.adk.events import Event
from google.adk.memory import BaseMemoryService
from google.adk.memory.base_memory_service import SearchMemoryResponse
from google.adk.memory.memory_entry import MemoryEntry
from google.adk.sessions import Session
from google.genai import types

from ._async.client import AsyncClient
from ._async.memories import BUILT_IN_MODEL_SIZE
from ._effects import resumes_by_repeating, shows_effects
from ._memories import BATCH_MAX, NewMemory

__all__ = ["VectordMemoryService"]

_IDS = uuid.UUID("5f0f8a83-8c0e-4a0b-9f0e-3f4dca0a9a57")


@shows_effects
class VectordMemoryService(BaseMemoryService):
    """Keeps what was said in a collection of memories, and finds it by meaning, words and dates.

        runner = Runner(agent=agent, app_name="home", session_service=…, memory_service=VectordMemoryService())

    A search returns up to `limit` memories whose score is at least `min_score`. `size` is that of
    the server's model for new collections. `url` and `api_key` are those of `vectord.Client`.

    Each text of an event becomes a memory of the user, with the app as its agent. If a session is
    added again, its memories stay as they are and new ones come along.
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        api_key: str | None = None,
        *,
        collection: str = "adk",
        size: int = BUILT_IN_MODEL_SIZE,
        limit: int = 10,
        min_score: float = 0.2,
    ) -> None:
        self._collection = collection
        self._size = size
        self._limit = limit
        self._min_score = min_score
        self._client = AsyncClient(url, api_key)
        self._created = False

    async def add_session_to_memory(self, session: Session) -> None:
        await self.add_events_to_memory(
            app_name=session.app_name, user_id=session.user_id, events=session.events, session_id=session.id
        )

    @resumes_by_repeating
    async def add_events_to_memory(
        self,
        *,
        app_name: str,
        user_id: str,
        events: Sequence[Event],
        session_id: str | None = None,
        custom_metadata: Mapping[str, object] | None = None,
    ) -> None:
        memories: list[NewMemory] = []
        undone: list[str] = []
        valid = {id(event) for event in _valid(events)}
        for event in events:
            memory_id = _id(app_name, user_id, event.id)
            text = _text(event.content)
            if not text:
                continue
            if id(event) not in valid:
                undone.append(memory_id)
                continue
            memory = NewMemory(
                id=memory_id,
                text=text,
                kind="episodic",
                author=event.author,
                created_at=datetime.datetime.fromtimestamp(event.timestamp, datetime.UTC),
                metadata=dict(custom_metadata or {}),
            )
            if session_id:
                memory["session_id"] = session_id
            memories.append(memory)
        known = await self._known(app_name, user_id, [str(memory.get("id")) for memory in memories])
        await self._add(app_name, user_id, [memory for memory in memories if memory.get("id") not in known])
        if undone:
            await self._client.memories(self._collection).forget(*undone, user_id=user_id, agent_id=app_name)

    async def add_memory(
        self,
        *,
        app_name: str,
        user_id: str,
        memories: Sequence[MemoryEntry],
        custom_metadata: Mapping[str, object] | None = None,
    ) -> None:
        entries: list[tuple[NewMemory, bool]] = []
        for entry in memories:
            text = _text(entry.content)
            if not text:
                raise ValueError("a memory needs a text, because it is found by its meaning")
            memory = NewMemory(
                id=_id(app_name, user_id, entry.id or uuid.uuid4().hex),
                text=text,
                metadata={**(custom_metadata or {}), **entry.custom_metadata},
            )
            if entry.author:
                memory["author"] = entry.author
            if entry.timestamp:
                memory["created_at"] = datetime.datetime.fromisoformat(entry.timestamp)
            entries.append((memory, bool(entry.id)))
        await self._store(app_name, user_id, entries)

    @resumes_by_repeating
    async def _store(self, app_name: str, user_id: str, entries: Sequence[tuple[NewMemory, bool]]) -> None:
        """Stores memories, each with whether the caller has chosen its id. All have an id, so a
        repetition doubles none."""
        new = [memory for memory, is_named in entries if not (is_named and await self._update(memory))]
        await self._add(app_name, user_id, new)

    async def _update(self, memory: NewMemory) -> bool:
        """Corrects the stored memory with the same id if its text differs.

        Returns false if the caller should store the memory as usual.
        """
        await self._create()
        memories = self._client.memories(self._collection)
        memory_id, text = str(memory.get("id")), memory.get("text", "")
        history = await memories.history(memory_id)
        if not history or (len(history) == 1 and history[0].text == text):
            return False
        if history[0].text != text and not await self._client.states.get_many([self._deleted(memory_id)]):
            options: dict[str, Any] = {name: value for name, value in memory.items() if name not in ("id", "text")}
            await memories.correct(history[0].id, text, **options)
        return True

    async def _known(self, app_name: str, user_id: str, ids: Sequence[str]) -> set[str]:
        """Returns the ids that exist.

        Writing these memories again would bring back facts that were corrected in the meantime.
        """
        await self._create()
        memories = self._client.memories(self._collection)
        known: set[str] = set()
        for start in range(0, len(ids), BATCH_MAX):
            same = {"must": [{"has_id": ids[start : start + BATCH_MAX]}]}
            found = memories.list(filter=same, include_superseded=True, user_id=user_id, agent_id=app_name)
            known |= {str(memory.id) async for memory in found}
        return known

    async def _add(self, app_name: str, user_id: str, memories: Sequence[NewMemory]) -> None:
        """Stores memories, except those that were deleted before."""
        keys = [self._deleted(str(memory.get("id"))) for memory in memories]
        deleted = await self._client.states.get_many(keys)
        wanted = [memory for memory, key in zip(memories, keys, strict=True) if key not in deleted]
        for memory in wanted:
            memory["user_id"], memory["agent_id"] = user_id, app_name
        await self._create()
        if wanted:
            await self._client.memories(self._collection).add_many(wanted)

    async def _create(self) -> None:
        if not self._created:
            await self._client.memories(self._collection).create(self._size)
            self._created = True

    def _deleted(self, memory_id: str) -> str:
        return f"adk/{self._collection}/deleted/{memory_id}"

    async def search_memory(self, *, app_name: str, user_id: str, query: str) -> SearchMemoryResponse:
        if not query.strip():
            return SearchMemoryResponse()
        await self._create()
        found = await self._client.memories(self._collection).search(
            query, limit=self._limit, min_score=self._min_score, user_id=user_id, agent_id=app_name
        )
        entries = [
            MemoryEntry(
                id=str(memory.id),
                content=types.Content(
                    role="user" if memory.author == "user" else "model", parts=[types.Part(text=memory.text)]
                ),
                author=memory.author,
                timestamp=memory.created_at.isoformat() if memory.created_at else None,
                custom_metadata=dict(memory.metadata),
            )
            for memory in found
        ]
        return SearchMemoryResponse(memories=entries)

    @resumes_by_repeating
    async def delete_memory(self, *, app_name: str, user_id: str, memory_id: str | None = None) -> None:
        """Deletes a memory. It does not come back when its session is added again."""
        if not memory_id:
            return
        await self._create()
        memories = self._client.memories(self._collection)
        history = await memories.history(memory_id)
        if not history or (history[0].user_id, history[0].agent_id) != (user_id, app_name):
            return

        # The mark goes first. A second call would not find the history of a forgotten memory.
        await self._client.states.set(self._deleted(str(history[-1].id)), "")  # the id under which it was added
        await memories.forget(memory_id, user_id=user_id, agent_id=app_name)


def _id(app_name: str, user_id: str, event_id: str) -> str:
    return str(uuid.uuid5(_IDS, "\n".join((app_name, user_id, event_id))))


def _text(content: types.Content | None) -> str:
    """Returns what was said, without the model's thoughts."""
    parts = (content.parts if content else None) or []
    return "\n".join(part.text for part in parts if part.text and not part.thought).strip()


def _valid(events: Sequence[Event]) -> list[Event]:
    """Leaves out what the user has taken back by rewinding the session."""
    valid: list[Event] = []
    for event in events:
        first = event.actions.rewind_before_invocation_id
        if first:
            places = [i for i, earlier in enumerate(valid) if earlier.invocation_id == first]
            del valid[places[0] if places else len(valid) :]
        else:
            valid.append(event)
    return valid
