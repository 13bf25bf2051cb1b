"""LangGraph keeps its checkpoints and its long-term memory in vectord.

    pip install './clients/python[langgraph]'

`VectordSaver` is a checkpointer and `VectordStore` a store. Both work with and without asyncio.
`run` runs a graph as the steps of a task, and `delegation_tool` lets its model delegate jobs.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from typing import Any

from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    BaseCheckpointSaver,
    ChannelVersions,
    Checkpoint,
    CheckpointMetadata,
    CheckpointTuple,
    DeltaChannelHistory,
)
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.store.base import BaseStore, IndexConfig, Op, Result, TTLConfig, ensure_embeddings

from ._async.checkpoints import AsyncCheckpoints
from ._async.client import AsyncClient
from ._async.items import AsyncItems
from ._async.memories import BUILT_IN_MODEL_SIZE
from ._async.transport import AsyncTransport
from ._checkpoints import Recent
from ._effects import resumes_by_repeating
from ._graphs import run
from ._graphs.calls import call_name
from ._graphs.delegation import delegation_tool
from ._items import Index
from ._requests import RETRY_SECONDS
from ._serde import StrictSerializer
from ._sync.checkpoints import Checkpoints
from ._sync.client import Client
from ._sync.items import Items
from ._sync.transport import Transport

__all__ = ["VectordSaver", "VectordStore", "call_name", "delegation_tool", "run"]


class VectordSaver(BaseCheckpointSaver[Any]):
    """Keeps the checkpoints of LangGraph in the states of a vectord server.

        agent = create_agent(model, tools, checkpointer=VectordSaver())

    `url` and `api_key` are those of `vectord.Client`. Applications that share a server, but no
    threads, need a `prefix` of their own.

    Unless you give a `serde`, it reads only LangGraph's safe types and the classes in the schemas
    of its graph. Others raise TypeError, until you name them in `with_allowlist`.

    If two runs change the same thread at the same time, the later one raises `vectord.Conflict`.

    A thread belongs to the tenant of the running task, or to `config["configurable"]["tenant"]`.
    Other tenants get `vectord.OtherTenant`.
    """

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        api_key: str | None = None,
        *,
        prefix: str = "langgraph",
        serde: SerializerProtocol | None = None,
    ) -> None:
        super().__init__(serde=StrictSerializer() if serde is None else serde)
        recent = Recent()
        self._threads = Checkpoints(Client(url, api_key).states, recent, prefix)
        self._async = AsyncCheckpoints(AsyncClient(url, api_key).states, recent, prefix)

    @resumes_by_repeating
    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return self._threads.get(self.serde, config)

    def list(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        return self._threads.find(self.serde, config, filter, before, limit)

    @resumes_by_repeating
    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        return self._threads.put(self.serde, config, checkpoint, metadata, new_versions)

    @resumes_by_repeating
    def put_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        self._threads.put_writes(self.serde, config, writes, task_id, task_path)

    @resumes_by_repeating
    def delete_thread(self, thread_id: str) -> None:
        self._threads.delete(thread_id)

    @resumes_by_repeating
    def delete_for_runs(self, run_ids: Sequence[str]) -> None:
        self._threads.delete_runs(self.serde, run_ids)

    @resumes_by_repeating
    def copy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        self._threads.copy(source_thread_id, target_thread_id)

    @resumes_by_repeating
    def prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        for thread in thread_ids:
            if _deletes(strategy):
                self._threads.delete(thread)
            else:
                self._threads.prune(self.serde, thread)

    def get_delta_channel_history(
        self, *, config: RunnableConfig, channels: Sequence[str]
    ) -> Mapping[str, DeltaChannelHistory]:
        return self._threads.history(self.serde, config, channels)

    @resumes_by_repeating
    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return await self._async.get(self.serde, config)

    async def alist(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        async for found in self._async.find(self.serde, config, filter, before, limit):
            yield found

    @resumes_by_repeating
    async def aput(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        return await self._async.put(self.serde, config, checkpoint, metadata, new_versions)

    @resumes_by_repeating
    async def aput_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        await self._async.put_writes(self.serde, config, writes, task_id, task_path)

    @resumes_by_repeating
    async def adelete_thread(self, thread_id: str) -> None:
        await self._async.delete(thread_id)

    @resumes_by_repeating
    async def adelete_for_runs(self, run_ids: Sequence[str]) -> None:
        await self._async.delete_runs(self.serde, run_ids)

    @resumes_by_repeating
    async def acopy_thread(self, source_thread_id: str, target_thread_id: str) -> None:
        await self._async.copy(source_thread_id, target_thread_id)

    @resumes_by_repeating
    async def aprune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest") -> None:
        for thread in thread_ids:
            if _deletes(strategy):
                await self._async.delete(thread)
            else:
                await self._async.prune(self.serde, thread)

    async def aget_delta_channel_history(
        self, *, config: RunnableConfig, channels: Sequence[str]
    ) -> Mapping[str, DeltaChannelHistory]:
        return await self._async.history(self.serde, config, channels)

    def get_next_version(self, current: Any, channel: None) -> Any:
        """Counts versions. Threads that come from other checkpointers may have them as texts."""
        if isinstance(current, str):
            return f"{int(current.split('.')[0]) + 1:032}.{random.random():016}"
        return (current or 0) + 1


def _deletes(strategy: str) -> bool:
    if strategy not in ("keep_latest", "delete"):
        raise ValueError(f"strategy is {strategy!r}, expected 'keep_latest' or 'delete'")
    return strategy == "delete"


class VectordStore(BaseStore):
    """Keeps the items of a LangGraph store in a collection of a vectord server.

        agent = create_agent(model, tools, store=VectordStore())

    Searches with a query find items by meaning, words and dates. They look at the whole item by
    default; `fields` names the parts that matter. `size` is that of the server's model for new
    collections. `url` and `api_key` are those of `vectord.Client`.

    The items belong to a tenant if `collection` names one, as in "langgraph:acme", or if `api_key`
    is a tenant's token. Otherwise all callers share them, also inside a tenant's task.

    `index` is LangGraph's usual way to say the same: `{"dims": 1536, "embed": model, "fields": […]}`.
    With `embed`, that model makes the vectors in this process, and searches go by meaning alone.
    """

    supports_ttl = True

    def __init__(
        self,
        url: str | Sequence[str] | None = None,
        api_key: str | None = None,
        *,
        collection: str = "langgraph",
        size: int | None = None,
        fields: Sequence[str] | None = None,
        index: IndexConfig | None = None,
        ttl: TTLConfig | None = None,
    ) -> None:
        self.ttl_config = ttl
        self.index_config = index
        chosen = _index(index or {}, size, fields)
        self._threads = Items(Transport(url, api_key, RETRY_SECONDS, None), collection, chosen)
        self._async = AsyncItems(AsyncTransport(url, api_key, RETRY_SECONDS, None), collection, chosen)

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        return self._threads.batch(list(ops))

    async def abatch(self, ops: Iterable[Op]) -> list[Result]:
        return await self._async.batch(list(ops))


def _index(config: IndexConfig, size: int | None, fields: Sequence[str] | None) -> Index:
    if unknown := set(config) - {"dims", "embed", "fields"}:
        raise ValueError(f"index has {', '.join(sorted(unknown))}, expected only dims, embed and fields")
    if (size is not None and "dims" in config) or (fields is not None and "fields" in config):
        raise ValueError("give the size and the fields either in index or beside it, not in both")
    size, embed = config.get("dims", size), config.get("embed")
    if embed is not None and size is None:
        raise ValueError("index has embed, so it also needs dims: the size of that model's vectors")
    fields = config.get("fields", fields)
    paths = ["$"] if fields is None else [fields] if isinstance(fields, str) else fields
    return Index(size or BUILT_IN_MODEL_SIZE, paths, None if embed is None else ensure_embeddings(embed))
