"""Notices dead connections.

When a host vanishes, its connections stay open and silent. Behind one address, a question on another
connection proves nothing, because another node may answer it. So the client has two other means:

- The system probes each connection. That works for all requests, but only up to the next proxy.
- A request that is safe to repeat gets only a few seconds at first, and more with each attempt.
"""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Mapping
from typing import Any

from ._requests import ANSWER_SECONDS

PATIENCE_SECONDS = 4.0
"""How long a healthy server may take for a small request, before the client repeats it."""

BYTES_PER_SECOND = 128 << 10  # a large request gets the time that a slow link needs
MODEL_BYTES_PER_SECOND = 4 << 10  # or that a model needs for its texts

PROBE_SECONDS = 2  # before and between the system's probes of a quiet connection
PROBES_MAX = 3

_PROBE_OPTIONS = {
    "TCP_KEEPIDLE": PROBE_SECONDS,
    "TCP_KEEPALIVE": PROBE_SECONDS,  # the same on macOS
    "TCP_KEEPINTVL": PROBE_SECONDS,
    "TCP_KEEPCNT": PROBES_MAX,
    "TCP_USER_TIMEOUT": (PROBES_MAX + 1) * PROBE_SECONDS * 1000,  # the same limit for sent data
}


def probe(connection: Any) -> None:
    """Makes the system close a socket whose peer has vanished, with the options that it has."""
    with contextlib.suppress(OSError):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    for name, value in _PROBE_OPTIONS.items():
        with contextlib.suppress(OSError, AttributeError):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class Patience:
    """How long the next request of a client may take. It grows while the server is slow, so that an
    overloaded server does not get each request twice."""

    def __init__(self) -> None:
        self.seconds = PATIENCE_SECONDS


class Timeouts:
    """Chooses the timeout for each attempt of one request.

    A hurried attempt gets the client's patience, and any other gets all the time that the server
    may take. The last attempt is never hurried, so a slow request still succeeds. The caller of an
    `impatient` request makes further attempts itself, so all of them are hurried.
    """

    def __init__(
        self,
        patience: Patience,
        path: str,
        size: int,
        *,
        wait: float,
        retry_seconds: float,
        servers: int,
        repeatable: bool,
        impatient: bool,
    ) -> None:
        # A model is slow, and may cost money. With several addresses, `while_alive` finds a dead
        # server without a second request.
        may_use_model = path.startswith("/collections/")
        self._may_hurry = repeatable and not (may_use_model and servers > 1)
        self._expected = wait + size / (MODEL_BYTES_PER_SECOND if may_use_model else BYTES_PER_SECOND)
        self._longest = wait + ANSWER_SECONDS
        self._hurry_until = time.monotonic() + retry_seconds / 2
        self._patience = patience
        self._impatient = impatient
        self._repeatable = repeatable

        self._silences = 0  # attempts that have timed out
        self._seconds = 0.0  # the patience of the current attempt
        self._begin = 0.0
        self._limit = 0.0  # its timeout
        self._hurried = False

    def begin(self) -> float:
        """Returns the timeout of the attempt that begins now."""
        self._begin = time.monotonic()
        self._seconds = max(self._patience.seconds, PATIENCE_SECONDS * 2 ** min(self._silences, 10))

        has_time = self._silences == 0 or self._begin + self._seconds < self._hurry_until
        self._hurried = self._impatient or (self._may_hurry and has_time)
        self._limit = min(self._longest, self._expected + self._seconds) if self._hurried else self._longest
        return self._limit

    def headers(self, method: str, others: Mapping[str, str] | None) -> dict[str, str]:
        """Tells the server when the client gives up, so that the attempt cannot undo a later request.
        A key or a lease prevents that too."""
        is_safe = method == "GET" or not self._repeatable or self._impatient or "Idempotency-Key" in (others or {})
        return {} if is_safe else {"Vectord-Abandon-After-Ms": str(int(self._limit * 1000))}

    def is_over(self) -> bool:
        """Reports whether the attempt has used about all of its time."""
        return time.monotonic() - self._begin >= 0.9 * self._limit

    def answered(self) -> None:
        """Notes that the attempt has succeeded."""
        late = time.monotonic() - self._begin - self._expected
        self._patience.seconds = max(PATIENCE_SECONDS, 2 * late)

    def timed_out(self) -> bool:
        """Notes that the attempt got no answer. Reports whether another one is due, even if the time
        for retries is over."""
        self._silences += 1
        if self._hurried:
            self._patience.seconds = min(ANSWER_SECONDS, 2 * self._seconds)
        return self._hurried and not self._impatient
