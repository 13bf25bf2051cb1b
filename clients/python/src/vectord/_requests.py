"""What synchronous and asynchronous clients share: addresses, refusals, pauses, and the log
position."""

from __future__ import annotations

import os
import random
import uuid
from collections.abc import Sequence
from urllib.parse import quote

import httpx
import msgspec

from . import _replaying, errors

DEFAULT_URL = "http://localhost:6333"
RETRY_SECONDS = 30.0
"""How long a client repeats a request, unless told otherwise. A restart or a new leader takes
less."""

PAUSE_FIRST, PAUSE_MAX = 0.05, 2.0
RETRY_AFTER_MAX = 30.0
ANSWER_SECONDS = 35.0  # the server gives each request 30 s
WAIT_SECONDS = 5.0
"""How long one request waits for a task or a result. The client then asks again. It is short,
because only a missing answer shows that a connection through a proxy is dead."""

ABSENT = (408, 502, 503, 504)
"""The statuses with which a node or a proxy says that no server can do the request now."""

SESSION_HEADER = "Vectord-Session"


def path(*parts: str) -> str:
    """Joins the parts of a path, and escapes them.

    It refuses names that would lead to another path.
    """
    for part in parts:
        if part in ("", ".", ".."):
            raise ValueError(f"{part!r} cannot be a name")
    return "".join("/" + quote(part, safe="") for part in parts)


def new_key() -> str:
    """Returns an idempotency key, which makes it safe to repeat a request."""
    return uuid.uuid4().hex


def servers(url: str | Sequence[str] | None) -> list[str]:
    """Returns the URLs of the servers without a slash at the end."""
    if url is None:
        url = os.environ.get("VECTORD_URL") or DEFAULT_URL
    urls = url.split(",") if isinstance(url, str) else url
    urls = [one.strip().rstrip("/") for one in urls]
    for one in urls:
        if not one.startswith(("http://", "https://")):
            raise ValueError(f"{one!r} is no URL of a server, expected one like {DEFAULT_URL}")
    return [_replaying.redirect(one) for one in urls[:1]] if _replaying.is_active() else urls


def headers(api_key: str | None) -> dict[str, str]:
    """Returns the headers of all requests. The server is usually near, so compression would cost
    time."""
    key = os.environ.get("VECTORD_API_KEY") if api_key is None else api_key
    return {"Accept-Encoding": "identity"} | ({"api-key": key} if key else {})


class _Status(msgspec.Struct):
    error: str
    code: str | None = None
    retry_after_ms: int | None = None
    effect: str | None = None


class _Refusal(msgspec.Struct):
    status: _Status


_by_code: dict[str | None, type[errors.VectordError]] = {
    "lease_lost": errors.LeaseLost,
    "task_terminal": errors.TaskEnded,
    "other_tenant": errors.OtherTenant,
    "queue_full": errors.QueueFull,
    "events_compacted": errors.EventsLost,
}
_by_status: dict[int, type[errors.VectordError]] = {
    400: errors.InvalidRequest,
    401: errors.Forbidden,
    403: errors.Forbidden,
    404: errors.NotFound,
    409: errors.Conflict,
    410: errors.EventsLost,
    412: errors.Conflict,
    413: errors.InvalidRequest,
    422: errors.InvalidRequest,
    429: errors.Unavailable,
    **dict.fromkeys(ABSENT, errors.Unavailable),
}


def refusal(
    status: int, message: str, code: str | None, retry_after: float | None, effect: str | None = None
) -> errors.VectordError:
    """Returns the error for what the server refused. A proxy names no `effect`."""
    kind = _by_code.get(code) or _by_status.get(status, errors.VectordError)
    error = kind(message, status=status or None, code=code, retry_after=retry_after)
    is_sure = effect == "none" if effect else status < 500 and status != 408
    error.effect = "none" if is_sure else "unknown"
    return error


def unreachable(server: str, cause: httpx.TransportError) -> errors.VectordError:
    """Returns the error for an attempt without a response."""
    error = errors.Unavailable(f"{server}: {str(cause) or type(cause).__name__}")
    error.__cause__ = cause
    never_connected = isinstance(cause, (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.ProxyError))
    error.effect = "none" if never_connected else "unknown"
    return error


def is_accepted(response: httpx.Response) -> bool:
    """Reports whether an answer is a success, or says that a state has not changed."""
    return response.is_success or response.status_code == 304


def error_of(response: httpx.Response) -> errors.VectordError:
    """Returns the error in an answer whose body was read."""
    if response.is_redirect:
        target = response.headers.get("Location", "another URL")
        message = f"the server redirects to {target}; the client does not follow, because it would pass on its key"
        return refusal(response.status_code, message, "redirect", None)

    try:
        status = msgspec.json.decode(response.content, type=_Refusal).status
    except msgspec.MsgspecError:
        is_page = response.text.lstrip().startswith("<")  # the HTML of a proxy
        text = "" if is_page else response.text[:1000]
        status = _Status(text or f"{response.status_code} {response.reason_phrase}")
    after = response.headers.get("Retry-After", "")
    retry_after = float(after) if after.isdecimal() else None
    if status.retry_after_ms:
        retry_after = status.retry_after_ms / 1000
    return refusal(response.status_code, status.error, status.code, retry_after, status.effect)


class Attempts:
    """Decides after each failure whether and when to send a request again.

    A request that changes something must not be repeated if it may have had its effect, unless
    `repeatable` says that a second time changes nothing.
    """

    def __init__(self, servers: int, repeatable: bool) -> None:
        self._servers = servers
        self._repeatable = repeatable
        self._failures = 0
        self.elsewhere = False
        """Whether the last server does not work, and another one has not been asked yet."""

    def next(self, error: errors.VectordError) -> float | None:
        """Returns the pause before the next attempt, or None if there must be none."""
        self._failures += 1
        self.elsewhere = self._failures < self._servers and error.status in (None, 502, 503, 504)
        if not isinstance(error, errors.Unavailable):
            return None
        if error.effect != "none" and not self._repeatable:
            return None
        if self._failures % self._servers and not isinstance(error, errors.QueueFull):
            return random.uniform(0, PAUSE_FIRST)  # another server may answer at once
        if error.retry_after and (self._servers == 1 or error.status == 429):
            return min(error.retry_after, RETRY_AFTER_MAX)
        limit = min(PAUSE_MAX, PAUSE_FIRST * 2 ** min(self._failures // self._servers, 10))
        return random.uniform(limit / 2, limit)


class Session:
    """The latest position in the cluster's log that an answer has named.

    Clients send it with each request, so that they read their own writes from any server.
    """

    def __init__(self) -> None:
        self.text: str | None = None

    def learn(self, response: httpx.Response) -> None:
        self.advance(response.headers.get(SESSION_HEADER))

    def advance(self, text: str | None) -> None:
        if text is not None and (self.text is None or _later(text, self.text)):
            self.text = text


def _later(new: str, old: str) -> bool:
    """Reports whether a position is later. A position in another log always is, as that log is
    new."""
    new_log, _, new_index = new.rpartition("-")
    old_log, _, old_index = old.rpartition("-")
    return new_log != old_log or int(new_index) > int(old_index)
