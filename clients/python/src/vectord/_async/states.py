"""States: values that tasks and programs share."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Any

import msgspec

from .. import _json, _requests, _scope, models
from .._effects import shows_effects
from .._json import Seconds, decode_value, encode_value
from .transport import AsyncTransport

CHANGES_MAX_WAIT = 20.0
BATCH_MAX = 1000  # states in one request


class _Page(msgspec.Struct):
    states: list[models.State]
    next_after: str | None = None


class _Value(msgspec.Struct):
    key: str
    version: int
    value: bytes
    content_type: str = ""
    tenant: str | None = None
    task_id: str | None = None


class _Values(msgspec.Struct):
    states: list[_Value]
    next_after: str | None = None


class _Written(msgspec.Struct):
    states: list[models.State]


@shows_effects
class AsyncStates:
    """The states of the server. `client.states` is one."""

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport

    async def get(self, key: str) -> models.StateValue:
        """Returns the value of a state, and its version for the next `set`. Raises NotFound if
        there is none."""
        response = await self._transport.send("GET", _requests.path("states", key))
        return _value(key, response.headers, response.content)

    async def changed(self, key: str, version: int, *, timeout: float = CHANGES_MAX_WAIT) -> models.StateValue | None:
        """Waits until a state has a later version, and returns it; None if it still has this one
        after `timeout`."""
        path = _requests.path("states", key)
        left = min(timeout, CHANGES_MAX_WAIT)
        while True:
            wait = min(left, _requests.WAIT_SECONDS)
            query = {"since": version, "wait_ms": int(wait * 1000)}
            response = await self._transport.send("GET", path, query=query, wait=wait)
            if response.status_code != 304:
                return _value(key, response.headers, response.content)

            left -= wait
            if left <= 0:
                return None

    async def set(
        self,
        key: str,
        value: object,
        *,
        version: int | None = None,
        ttl: Seconds | None = None,
        owner: models.StateOwner | None = None,
    ) -> int:
        """Writes a state and returns its new version.

        Bytes and texts are stored as they are, and everything else as JSON. With a `version`, the
        write succeeds only if the state still has it, and otherwise raises Conflict; 0 means that
        there must be no such state yet. After `ttl` the server deletes the state.

        In a worker's function, a new state gets the tenant of the running task. For a state that
        everybody shares, give `owner=StateOwner()`. For one that expires with the task, give
        `owner=StateOwner(task_id=task.id)`.
        """
        kind, content = encode_value(value)
        query = _owner_fields(owner)
        if ttl is not None:
            query["ttl_seconds"] = _json.whole_seconds(ttl)
        headers = {"Content-Type": kind, **_condition(version)}
        response = await self._transport.send(
            "PUT",
            _requests.path("states", key),
            content,
            headers=headers,
            query=query,
            repeatable=version is None,  # a second attempt would find the version that the first one wrote
        )
        return _json.decode_result(response.content, models.State).version

    async def delete(self, key: str, *, version: int | None = None) -> bool:
        """Deletes a state, and returns whether it existed."""
        return await self._transport.call(
            "DELETE", _requests.path("states", key), bool, headers=_condition(version), repeatable=version is None
        )

    async def get_many(self, keys: Iterable[str]) -> dict[str, models.StateValue]:
        """Returns the values of several states by key, without those that do not exist."""
        waiting = deque(dict.fromkeys(keys))
        found: dict[str, models.StateValue] = {}
        while waiting:
            asked = [waiting.popleft() for _ in range(min(len(waiting), BATCH_MAX))]
            page = await self._transport.call("POST", "/states/read", _Values, {"keys": asked}, reads=True)
            for state in page.states:
                value = decode_value(state.content_type, state.value)
                owned = state.tenant or state.task_id
                owner = models.StateOwner(tenant=state.tenant, task_id=state.task_id) if owned else None
                found[state.key] = models.StateValue(key=state.key, value=value, version=state.version, owner=owner)
            if page.next_after is not None:  # the values were too large for one answer
                waiting.extendleft(reversed(asked[asked.index(page.next_after) + 1 :]))
        return found

    async def set_many(
        self,
        values: Mapping[str, object],
        *,
        delete: Iterable[str] = (),
        versions: Mapping[str, int] | None = None,
        owner: models.StateOwner | None = None,
    ) -> dict[str, int]:
        """Writes and deletes states, all of them or none, and returns the new versions.

        If any of these states does not have the version that `versions` gives for its key, nothing
        changes, and the call raises Conflict. `owner` is as in `set`.
        """
        versions, owned = versions or {}, _owner_fields(owner)
        changes: list[dict[str, Any]] = [{"key": key, "delete": True} for key in delete]
        for key, value in values.items():
            kind, content = encode_value(value)
            changes.append({"key": key, "value": content, "content_type": kind, **owned})
        for change in changes:
            if change["key"] in versions:
                change["if_version"] = versions[change["key"]]
        if not changes:
            return {}
        body = {"states": changes}
        written = await self._transport.call("POST", "/states/write", _Written, body, repeatable=not versions)
        return {state.key: state.version for state in written.states}

    async def list(
        self, prefix: str = "", *, after: str | None = None, descending: bool = False
    ) -> AsyncIterator[models.State]:
        """Iterates over the states whose keys begin with `prefix`, without their values.

        It begins after the key `after`. With `descending`, the last keys come first.
        """
        query: dict[str, Any] = {"prefix": prefix}
        if after is not None:
            query["after"] = after
        if descending:
            query["order"] = "desc"
        while True:
            page = await self._transport.call("GET", "/states", _Page, query=query)
            for state in page.states:
                yield state
            if page.next_after is None:
                return
            query |= {"after": page.next_after, "limit": BATCH_MAX}


def _owner_fields(owner: models.StateOwner | None) -> dict[str, Any]:
    """Returns the fields of a write that name its owner, by default the running task's tenant."""
    task = _scope.task()
    if owner is None:
        return {"as_tenant": task.fairness_key} if task and _scope.is_tenant(task.fairness_key) else {}
    fields: dict[str, Any] = msgspec.to_builtins(owner)

    # The server may no longer know the task, and the state must still get its tenant.
    if task and owner.task_id == task.id and _scope.is_tenant(task.fairness_key):
        fields.setdefault("tenant", task.fairness_key)
    return fields


def _condition(version: int | None) -> dict[str, str]:
    if version is None:
        return {}
    return {"If-None-Match": "*"} if version == 0 else {"If-Match": f'"{version}"'}


def _value(key: str, headers: Any, content: bytes) -> models.StateValue:
    value = decode_value(headers.get("Content-Type", ""), content)
    return models.StateValue(key=key, value=value, version=int(headers["ETag"].strip('"')))
