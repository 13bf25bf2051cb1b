"""Makes each use of a session a step, so that a replay neither reads its own messages nor adds them
again."""

from __future__ import annotations

import contextlib
import copy
import functools
import json
from collections.abc import Callable
from typing import Any

import agents
from agents.memory.session import _current_history_window  # pyright: ignore[reportPrivateUsage]

from .._adapters import unsupported
from . import usage
from .proxy import HIDDEN, Proxy
from .steps import Steps, resolved

_METHODS = ("get_items", "add_items", "pop_item", "clear_session")
_COMPACTING_METHODS = ("run_compaction", "_defer_compaction")


def durable_session(steps: Steps, session: agents.Session) -> Any:
    compacts = agents.is_openai_responses_compaction_aware_session(session)
    if compacts and getattr(session, "_compaction_scope", None) is not None:
        raise unsupported("the compaction of a session with branches cannot be replayed: compact it in a step")

    calls = _Calls(steps, session)
    names = [name for name in (*_METHODS, *_COMPACTING_METHODS) if hasattr(session, name)]
    return Proxy(
        session,
        **{name: calls.as_step(name) for name in names},
        _get_deferred_compaction_response_id=lambda: calls.deferred,
        # These count changes in memory, so each replay would skip the compaction. It still checks
        # that the model has read all that it replaces.
        _get_items_with_generation=HIDDEN,
        _add_items_with_generation=HIDDEN,
    )


class _Calls:
    """Stores the results of a session's methods, and what the session keeps only in memory."""

    def __init__(self, steps: Steps, session: Any) -> None:
        self.deferred: str | None = None
        """The response whose compaction waits for the end of the run."""
        self._steps = steps
        self._session = session
        self._cipher: Any = getattr(session, "cipher", None)  # of an EncryptedSession

    def as_step(self, name: str) -> Callable[..., Any]:
        method = getattr(self._session, name)

        @functools.wraps(method)
        async def call(*args: Any, **kwargs: Any) -> Any:
            wrapper = kwargs.get("wrapper") or agents.RunContextWrapper(None)
            window = _current_history_window.get()  # tells the SDK whether a limit has cut the history
            has_run = False

            async def run() -> dict[str, Any]:
                nonlocal has_run
                if window is not None:
                    window.reader = method

                before = copy.deepcopy(wrapper.usage)
                result = await resolved(method(*args, **kwargs))
                has_run = True

                fields = {"result": self._seal(result), **self._state(name), **usage.spent(before, wrapper.usage)}
                return fields if window is None else fields | {"limit": window.limit}

            step = self._steps.next("session")
            fields = await self._steps.run_recorded(step, run, calls_model=name == "run_compaction")
            if not has_run:
                usage.add(wrapper.usage, fields)
            if window is not None:
                window.limit = fields.get("limit")
            self._restore(fields)
            return self._unseal(fields["result"])

        return call

    def _state(self, method: str) -> dict[str, Any]:
        state: dict[str, Any] = {}
        if isinstance(self._session, agents.OpenAIConversationsSession):
            with contextlib.suppress(ValueError):  # the provider has made no conversation yet
                state["conversation"] = self._session.session_id

        get_deferred = getattr(self._session, "_get_deferred_compaction_response_id", None)
        if get_deferred is not None and method in _COMPACTING_METHODS:
            state["deferred"] = get_deferred() or (self.deferred if method == "_defer_compaction" else None)
        return state

    def _restore(self, fields: dict[str, Any]) -> None:
        if "conversation" in fields:
            self._session.session_id = fields["conversation"]
        self.deferred = fields.get("deferred", self.deferred)

    def _seal(self, result: Any) -> Any:
        """Keeps the history of an encrypted session encrypted in the task, too."""
        if not hasattr(self._cipher, "encrypt_at_time") or not result:  # only Fernet
            return result
        return self._cipher.encrypt(json.dumps(result).encode()).decode()

    def _unseal(self, stored: Any) -> Any:
        if self._cipher is None or not isinstance(stored, str):
            return stored

        try:
            return json.loads(self._cipher.decrypt(stored.encode()))
        except Exception:  # the class of the error is in a package that only this session needs
            self._steps.task.park("the session has another encryption key than when the task read its history")
