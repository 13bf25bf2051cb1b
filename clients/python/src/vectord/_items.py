"""How the items of a LangGraph store look as points.

docs/internals/decisions/server.md has the reasons. The payload of a point is:

    {"namespace": "users.ada.", "key": "color", "value": {…}, "created_at": …, "updated_at": …, "ttl": …,
     "kind": "semantic", "text": …}

Labels of a namespace contain no dots. The time of creation is a text, that of the last update is in
microseconds since 1970, and the ttl is in minutes. An item that searches can find has a kind and a
text, so it is a memory. The item of a tenant also has the key "tenant".
"""

from __future__ import annotations

import base64
import dataclasses
import datetime
import hashlib
import json
import uuid
from collections.abc import Mapping, Sequence
from typing import Any, cast

from langchain_core.embeddings import Embeddings
from langgraph.store.base import Item, MatchCondition, PutOp, SearchItem, get_text_at_path

from . import _scope

Condition = dict[str, Any]

TENANT_FIELD = "tenant"

_IDS = uuid.UUID("8f1f7c0e-53c5-4a3c-9a52-0c1b8f6c2d11")
_RANGES = {"$gt": "gt", "$gte": "gte", "$lt": "lt", "$lte": "lte"}


@dataclasses.dataclass(frozen=True)
class Index:
    """How the items of a store get their vectors."""

    size: int
    fields: Sequence[str]
    embeddings: Embeddings | None
    """None: the server's model makes them."""


def prefix_of(namespace: Sequence[str]) -> str:
    """Returns the text with which a namespace and all namespaces in it begin."""
    return "".join(label + "." for label in namespace)


def namespace_of(text: str) -> tuple[str, ...]:
    return tuple(text.split(".")[:-1])


def point_id(namespace: Sequence[str], key: str, tenant: str) -> str:
    """Returns the id of an item's point.

    Tenants share the ids of a collection. The server accepts a derived id only from the tenant
    whose hash ends it, so no tenant can take another's. See `PointID.FreeFor` in api/tenant.go.
    """
    shared = uuid.uuid5(_IDS, f"{prefix_of(namespace)}\n{key}")
    if not tenant:
        return str(shared)

    start = bytearray(hashlib.sha256(shared.bytes + tenant.encode()).digest()[:12])
    start[6] = start[6] & 0x0F | 0x80  # version 8
    start[8] = start[8] & 0x3F | 0x80  # the variant of RFC 9562

    end = hashlib.sha256(start + bytes(4) + tenant.encode()).digest()[:4]
    return str(uuid.UUID(bytes=bytes(start) + end))


def tenant_of(collection: str, api_key: str | None) -> str:
    """Returns the tenant that the name of a collection or a token names, or ""."""
    if ":" in collection:
        tenant = collection.partition(":")[2]
        if not _scope.is_tenant(tenant):
            raise ValueError(f"collection is {collection!r}, expected the name of a tenant after the colon")
        return tenant

    try:
        _, claims, _ = (api_key or "").split(".")
        return json.loads(base64.urlsafe_b64decode(claims + "=="))["tenant"] or ""
    except (ValueError, KeyError, TypeError):  # a key, or a token without a tenant
        return ""


def now() -> int:
    return round(datetime.datetime.now(datetime.UTC).timestamp() * 1_000_000)


def point(op: PutOp, fields: Sequence[str], created_at: str | None, tenant: str) -> dict[str, Any]:
    """Returns the point of an item. The server makes its vector from the texts of some fields."""
    updated_at = now()
    payload: dict[str, Any] = {
        "namespace": prefix_of(op.namespace),
        "key": op.key,
        "value": op.value,
        "created_at": created_at or _time(updated_at).isoformat(),
        "updated_at": updated_at,
    }
    if tenant:
        payload[TENANT_FIELD] = tenant
    body: dict[str, Any] = {"id": point_id(op.namespace, op.key, tenant), "payload": payload, "vector": {}}
    if op.ttl is not None:
        payload["ttl"] = op.ttl
        body["expires_at"] = expiry(op.ttl)
    paths = [] if op.index is False else fields if op.index is None else op.index
    if text := _text(op.value, paths):
        body["vector"] = {"text": text}
        payload |= {"kind": "semantic", "text": text}
    return body


def _text(value: Any, paths: Sequence[str]) -> str:
    return "\n".join(text for path in paths for text in get_text_at_path(value, path))


def expiry(minutes: float) -> int:
    """Returns the time in so many minutes, in milliseconds since 1970."""
    return round(now() / 1000 + minutes * 60_000)


def item(payload: Mapping[str, Any]) -> Item:
    return Item(**_fields(payload))


def search_item(payload: Mapping[str, Any], score: float | None) -> SearchItem:
    return SearchItem(**_fields(payload), score=score)


def _fields(payload: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "namespace": namespace_of(payload["namespace"]),
        "key": payload["key"],
        "value": payload["value"],
        "created_at": datetime.datetime.fromisoformat(payload["created_at"]),
        "updated_at": _time(payload["updated_at"]),
    }


def _time(microseconds: int) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(microseconds / 1_000_000, datetime.UTC)


def within(namespace: Sequence[str]) -> list[Condition]:
    """Returns the condition that an item is in a namespace, or in one below it."""
    return [{"key": "namespace", "match": {"prefix": prefix_of(namespace)}}] if namespace else []


def conditions(path: str, wanted: object) -> list[Condition]:
    """Returns the conditions for a value in a filter of LangGraph."""
    if isinstance(wanted, Mapping):
        fields = cast(Mapping[str, object], wanted)
        if any(name.startswith("$") for name in fields):
            return [_compare(path, operator, value) for operator, value in fields.items()]
        return [one for name, value in fields.items() for one in conditions(f"{path}.{json.dumps(name)}", value)]
    if isinstance(wanted, (list, tuple)):
        values = cast(Sequence[object], wanted)
        size = {"key": path, "values_count": {"gte": len(values), "lte": len(values)}}
        return [size, *(one for i, value in enumerate(values) for one in conditions(f"{path}[{i}]", value))]
    if wanted is None:
        return [{"is_empty": {"key": path}}]
    single = {"is_empty": {"key": path + "[]"}}  # otherwise one element of an array would be enough
    if isinstance(wanted, (int, float)) and not isinstance(wanted, bool):  # 1 and 1.0 are equal
        return [{"key": path, "range": {"gte": wanted, "lte": wanted}}, single]
    return [{"key": path, "match": {"value": wanted}}, single]


def _compare(path: str, operator: str, value: object) -> Condition:
    if operator == "$eq":
        return {"must": conditions(path, value)}
    if operator == "$ne":
        return {"must_not": [{"must": conditions(path, value)}]}
    if operator in _RANGES:
        return {"key": path, "range": {_RANGES[operator]: value}}
    raise ValueError(f"the filter has the operator {operator!r}, expected $eq, $ne, $gt, $gte, $lt or $lte")


def matches(condition: MatchCondition, namespace: tuple[str, ...]) -> bool:
    """Reports whether a namespace begins or ends with a path, in which * is any label."""
    path = condition.path
    if len(path) > len(namespace):
        return False
    labels = namespace[: len(path)] if condition.match_type == "prefix" else namespace[len(namespace) - len(path) :]
    return all(wanted in ("*", label) for wanted, label in zip(path, labels, strict=True))
