"""Names of workers, and what a worker did when it crashed.

A worker holds tasks under its name. If it crashes and starts again under the same name, it can give
them back at once, and nobody waits until their leases end. So each worker locks a file that belongs
to its name. The system releases the lock when the process ends, however it ends, and the next
worker takes the name.

The file also lists the leases whose functions are running. If one of them made the process crash,
its task must not be tried forever, so it counts as a failed attempt. The others go back as if
nothing had happened.
"""

from __future__ import annotations

import hashlib
import mmap
import os
import secrets
import socket
import tempfile
import uuid
import weakref
from pathlib import Path

from .. import _forks

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None

LEASE_BYTES = 16  # of the id of a lease
NAMES_MAX = 1000  # workers for the same queues on one machine
NOBODY = bytes(LEASE_BYTES)


class Name:
    """The name of a worker. `text` is its id on the server."""

    def __init__(self, text: str, file: Path | None = None, lock: int | None = None, places: int = 0) -> None:
        self.text = text
        self.crashed: frozenset[str] | None = None
        """The leases whose functions ran when the last worker with this name crashed; None:
        unknown."""
        self._lock = lock
        self._marks: mmap.mmap | None = None
        if file is None:
            return
        _names.add(self)
        content = file.read_bytes()
        if content:
            marks = {content[i : i + LEASE_BYTES] for i in range(0, len(content), LEASE_BYTES)} - {NOBODY}
            self.crashed = frozenset(mark.decode("ascii", "replace") for mark in marks)
        # The system releases a lock late if its file is in memory, so this opens the file once
        # more.
        with file.open("wb+") as opened:
            opened.truncate(places * LEASE_BYTES)
            self._marks = mmap.mmap(opened.fileno(), places * LEASE_BYTES)

    def mark(self, place: int, lease_id: str | None) -> None:
        """Notes the lease whose function runs in one of the places, or that there is none."""
        if (marks := self._marks) is not None:
            mark = NOBODY if lease_id is None else lease_id.encode()
            marks[place * LEASE_BYTES : (place + 1) * LEASE_BYTES] = mark

    def free(self) -> None:
        """Lets the next worker have the name."""
        self._marks = None  # it closes when no thread writes to it any more
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None


_names: weakref.WeakSet[Name] = weakref.WeakSet()


def _disown() -> None:
    """Closes a forked child's copies of the locks, which would keep the names after a crash."""
    for name in _names:
        name.free()


_forks.in_every_child(_disown)


def _take(url: str, text: str, places: int) -> Name | None:
    """Locks the file of a name. Returns None if another process has it."""
    assert fcntl is not None
    folder = Path(tempfile.gettempdir()) / f"vectord-workers-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    file = folder / hashlib.sha256(f"{url}\n{text}".encode()).hexdigest()[:32]
    lock = os.open(file, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(lock)
        return None
    return Name(text, file, lock, places)


def take(url: str, queues: tuple[str, ...], wanted: str | None, places: int) -> Name:
    """Returns the wanted name, or the first free one of this machine for these queues.

    `places` is how many functions run at the same time.
    """
    machine = hashlib.sha256(uuid.getnode().to_bytes(8, "big")).hexdigest()[:4]
    served = "+".join(queues).encode()[:64].decode("utf-8", "ignore")  # a name has at most 128 bytes
    base = f"{served}-{socket.gethostname()[:40]}-{machine}"
    if fcntl is None:
        return Name(wanted or f"{base}-{secrets.token_hex(4)}")
    if wanted is not None:
        name = _take(url, wanted, places)
        if name is None:
            raise ValueError(f"a worker called {wanted!r} already runs on this machine: give each its own name")
        return name
    for number in range(1, NAMES_MAX + 1):
        name = _take(url, f"{base}-{number}", places)
        if name is not None:
            return name
    raise RuntimeError(f"{NAMES_MAX} workers for {', '.join(queues)} already run on this machine")
