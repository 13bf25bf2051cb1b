"""Keeps the items of a LangGraph store in points."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec
from langgraph.store.base import GetOp, ListNamespacesOp, Op, PutOp, Result, SearchOp, validate_op_namespace

from .. import _items, _requests, errors
from .._effects import resumes_by_repeating
from .memories import create_collection
from .transport import AsyncTransport

NAMESPACES_MAX = 1_000_000
HITS_MAX = 1000  # of a search of memories
INDEXES = {"namespace": "keyword", "kind": "keyword", "updated_at": "integer"}
TENANT_INDEX = {"type": "keyword", "is_tenant": True}


class _Point(msgspec.Struct):
    id: str
    payload: dict[str, Any]
    score: float | None = None
    vector: Any = None


class _Page(msgspec.Struct):
    points: list[_Point]


class _Hits(msgspec.Struct):
    memories: list[_Point]


class _Value(msgspec.Struct):
    value: str


class _Values(msgspec.Struct):
    hits: list[_Value]


class _Field(msgspec.Struct):
    params: dict[str, Any] | None = None


class _Collection(msgspec.Struct):
    payload_schema: dict[str, _Field] = {}


class AsyncItems:
    """Does the work of the class VectordStore."""

    def __init__(self, transport: AsyncTransport, collection: str, index: _items.Index) -> None:
        self._transport = transport
        self._collection = collection
        self._path = _requests.path("collections", collection)
        self._index = index
        self._ready = False

        # The routes of points show all tenants to a request without one.
        self._tenant = _items.tenant_of(collection, transport.api_key)
        self._own: list[_items.Condition] = [] if self._tenant else [{"is_empty": {"key": _items.TENANT_FIELD}}]

    @resumes_by_repeating
    async def batch(self, ops: Sequence[Op]) -> list[Result]:
        """Does all reads, and then all writes."""
        for op in ops:
            validate_op_namespace(op)
        if not self._ready:
            await self._create()
            self._ready = True
        results: list[Result] = [None] * len(ops)
        gets = {i: op for i, op in enumerate(ops) if isinstance(op, GetOp)}
        if gets:
            found = await self._get({self._id(op) for op in gets.values()}, True)
            for i, op in gets.items():
                point = found.get(self._id(op))
                results[i] = _items.item(point.payload) if point else None
            fresh = {self._id(op) for op in gets.values() if op.refresh_ttl}
            await self._used(found[name] for name in fresh if name in found)
        for i, op in enumerate(ops):
            if isinstance(op, SearchOp):
                points = await self._search(op)
                results[i] = [_items.search_item(point.payload, point.score) for point in points]
                if op.refresh_ttl:
                    await self._used(points)
            elif isinstance(op, ListNamespacesOp):
                results[i] = await self._namespaces(op)
        writes = {(op.namespace, op.key): op for op in ops if isinstance(op, PutOp)}  # the last one counts
        if writes:
            await self._put(list(writes.values()))
        return results

    async def _create(self) -> None:
        """Creates the collection and its indexes, unless they exist."""
        name = self._collection.partition(":")[0]
        path = _requests.path("collections", name)
        try:
            await create_collection(self._transport, path, self._index.size)
            await self._create_indexes(path)
        except (errors.Forbidden, errors.InvalidRequest) as error:
            if self._tenant:
                error.add_note(
                    "A tenant's token cannot prepare the collection. First use "
                    f"VectordStore(collection='{name}:{self._tenant}') once with the server's key."
                )
            raise

    async def _create_indexes(self, path: str) -> None:
        """Creates only the missing indexes, because a tenant's token may create none."""
        present = (await self._transport.call("GET", path, _Collection)).payload_schema
        missing: dict[str, object] = {field: kind for field, kind in INDEXES.items() if field not in present}

        has_tenant_field = any(field.params and field.params.get("is_tenant") for field in present.values())
        if self._tenant and not has_tenant_field:
            missing[_items.TENANT_FIELD] = TENANT_INDEX

        for field, kind in missing.items():
            body = {"field_name": field, "field_schema": kind}
            await self._transport.call("PUT", path + "/index", dict[str, Any], body, query={"wait": "true"})

    def _id(self, op: GetOp | PutOp) -> str:
        return _items.point_id(op.namespace, op.key, self._tenant)

    async def _get(self, ids: Iterable[str], with_payload: bool | list[str]) -> dict[str, _Point]:
        body = {"ids": list(ids), "with_payload": with_payload}
        points = await self._transport.call("POST", self._path + "/points", list[_Point], body, reads=True)
        return {point.id: point for point in points}

    async def _search(self, op: SearchOp) -> list[_Point]:
        """Finds items as memories are found, or returns the latest ones."""
        if op.limit < 1:
            return []
        among = {"must": self._own + _items.within(op.namespace_prefix) + _items.conditions("value", op.filter or {})}
        if op.query:
            if op.offset + op.limit > HITS_MAX:
                raise ValueError(f"offset and limit are {op.offset + op.limit} together, at most {HITS_MAX} are accepted")
            # Items are never superseded, so the server need not check that.
            search: dict[str, Any] = {"filter": among, "limit": op.offset + op.limit, "include_superseded": True}
            if self._index.embeddings is None:
                search["text"] = op.query
            else:
                search["vector"] = _floats(await self._index.embeddings.aembed_query(op.query))
            hits = await self._transport.call("POST", self._path + "/memories/search", _Hits, search, reads=True)
            return hits.memories[op.offset :]
        order = {"order_by": {"key": "updated_at", "direction": "desc"}}
        body = {"query": order, "filter": among, "limit": op.limit, "offset": op.offset, "with_payload": True}
        points = (await self._transport.call("POST", self._path + "/points/query", _Page, body, reads=True)).points
        for point in points:
            point.score = None
        return points

    async def _namespaces(self, op: ListNamespacesOp) -> list[tuple[str, ...]]:
        body: dict[str, Any] = {"key": "namespace", "limit": NAMESPACES_MAX, "filter": {"must": self._own}}
        values = (await self._transport.call("POST", self._path + "/facet", _Values, body, reads=True)).hits
        found = {_items.namespace_of(value.value) for value in values}
        wanted = op.match_conditions or ()
        found = {name for name in found if all(_items.matches(condition, name) for condition in wanted)}
        if op.max_depth is not None:
            found = {name[: op.max_depth] for name in found}
        return sorted(found)[op.offset : op.offset + op.limit]

    async def _put(self, ops: Sequence[PutOp]) -> None:
        puts = [op for op in ops if op.value is not None]
        operations: list[Mapping[str, Any]] = []
        if puts:
            before = await self._get((self._id(op) for op in puts), ["created_at"])
            points: list[dict[str, Any]] = []
            for op in puts:
                old = before.get(self._id(op))
                created_at = old.payload["created_at"] if old else None
                points.append(_items.point(op, self._index.fields, created_at, self._tenant))
            await self._embed([point for point in points if point["vector"]])
            operations.append({"upsert": {"points": points}})
        deleted = [self._id(op) for op in ops if op.value is None]
        if deleted:
            operations.append({"delete": {"points": deleted}})
        await self._write(operations)

    async def _embed(self, points: Sequence[dict[str, Any]]) -> None:
        """Replaces the texts from which the server would make vectors, if the store has a model."""
        if self._index.embeddings is not None and points:
            vectors = await self._index.embeddings.aembed_documents([point["vector"]["text"] for point in points])
            for point, vector in zip(points, vectors, strict=True):
                point["vector"] = _floats(vector)

    async def _write(self, operations: Sequence[Mapping[str, Any]]) -> None:
        headers = {"Idempotency-Key": _requests.new_key()}
        body = {"operations": operations}
        await self._transport.call("POST", self._path + "/points/batch", list[Any], body, headers=headers)

    async def _used(self, points: Iterable[_Point]) -> None:
        """Lets items that expire live on, unless they are changed at the same time."""
        ids = [point.id for point in points if "ttl" in point.payload]
        if not ids:
            return
        body = {"ids": ids, "with_payload": True, "with_vector": True}
        operations: list[Mapping[str, Any]] = []
        for point in await self._transport.call("POST", self._path + "/points", list[_Point], body, reads=True):
            again = {"id": point.id, "payload": point.payload, "vector": point.vector or {}}
            again["expires_at"] = _items.expiry(point.payload["ttl"])
            same = {"key": "updated_at", "match": {"value": point.payload["updated_at"]}}
            operations.append(
                {"upsert": {"points": [again], "update_filter": {"must": [same]}, "update_mode": "update_only"}}
            )
        if operations:
            await self._write(operations)


def _floats(vector: Iterable[float]) -> list[float]:
    """Returns a vector as JSON can hold it. Models often return NumPy arrays."""
    return [float(number) for number in vector]
