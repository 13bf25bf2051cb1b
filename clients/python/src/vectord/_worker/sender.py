"""Stores the steps and the output of running functions.

Each lease has an outbox. One thread sends what all outboxes hold in one heartbeat request, at once
if no request is in flight. Entries that arrive meanwhile share the next request, and so its fsync.

A task that makes steps alone has nobody to share with, and would only pay for two changes of
threads. So its thread sends its steps itself, over a second connection. That request never carries
the entries of another task, because the function may be interrupted in the middle of it.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import queue
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Literal, NamedTuple

import msgspec

from .. import _json, _requests, errors
from .._sync.transport import Transport
from .cache import Cache
from .connection import Connection
from .logs import logger
from .outcomes import Leased

PATH = "/tasks/heartbeat"
JSON_HEADERS = {"Content-Type": "application/json"}
ENTRIES_MAX = 1000  # of one task in one request
TASKS_MAX = 1000  # in one request
REQUEST_BYTES = 4 << 20  # a request takes no further entry once it has this size
LOST = ("lease_lost", "task_terminal", "task_not_found")
WATCH_SECONDS = 0.25

Kind = Literal["output", "step", "child"]


class Signal:
    """Wakes one waiting thread, or one coroutine of the given loop."""

    __slots__ = ("future", "lock")

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self.future: asyncio.Future[None] | None = None if loop is None else loop.create_future()
        self.lock = threading.Lock()
        self.lock.acquire()

    def wait(self) -> None:
        self.lock.acquire()

    async def wait_async(self) -> None:
        assert self.future is not None
        await self.future


def wake(signals: Iterable[Signal]) -> None:
    """Wakes the waiters, with one system call for each event loop. Call it once for a signal."""
    loops: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
    for signal in signals:
        if signal.future is None:
            signal.lock.release()
        else:
            loops.setdefault(signal.future.get_loop(), []).append(signal.future)
    for loop, futures in loops.items():
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(_resolve, futures)


def _resolve(futures: Iterable[asyncio.Future[None]]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)


class Entry:
    """A step, a chunk or a log line, as JSON."""

    __slots__ = ("child_id", "data", "kind", "on_queued", "retry_in_ms", "signals", "step", "stored")

    def __init__(self, kind: Kind, data: bytes, signal: Signal | None = None, step: str = "") -> None:
        self.step = step
        """The name of a function step that waits for the response."""
        self.kind = kind
        self.data = data
        self.signals = [] if signal is None else [signal]
        """They wake when the entry is stored, or its outbox is closed."""
        self.on_queued: Callable[[], None] | None = None
        """The outbox calls it with its lock, so the calls have the order of the entries."""
        self.stored = False
        self.child_id = ""
        self.retry_in_ms = 0


class _Answer(msgspec.Struct):
    cancel_requested: bool = False
    tasks: list[str] | None = None
    retry_in_ms: dict[str, int] = {}
    error: str = ""
    code: str | None = None


class _Answers(msgspec.Struct):
    tasks: list[_Answer]


class _Beat(NamedTuple):
    outbox: Outbox
    entries: list[Entry]
    body: bytes


class Outbox:
    """The entries of one lease that the server has not confirmed yet, in order.

    An entry stays here while it is in flight, so a repeated heartbeat starts at the same offset.
    """

    def __init__(self, sender: Sender, leased: Leased, stop: Callable[[], None]) -> None:
        self._sender = sender
        self.leased = leased
        self.stop = stop
        """Interrupts the function."""
        self.cancel_requested = False
        self.refusal: errors.VectordError | None = None
        """Why the server did not accept an entry although the lease was valid."""
        self._lock = threading.RLock()  # guards the fields below; a finalizer may log while it is held
        self._entries: collections.deque[Entry] = collections.deque()
        self._offset = 0  # how many items of output the server has
        self._announced = False  # the sender will look at this outbox
        self._sending_here = False  # a function's thread has a heartbeat in flight
        self.unsent_bytes = 0
        self.closed = False

    def add(self, entry: Entry) -> None:
        """Sends an entry soon. Raises Stopped if the lease can no longer store anything."""
        if not self.offer(entry):
            raise errors.Stopped

    def add_blocking(self, entry: Entry) -> None:
        """Like `add`, but may send the entry in this thread."""
        with self._lock:
            alone = self._sender.lone_lease == self.leased.lease_id and len(entry.data) < REQUEST_BYTES
            if not alone or self._entries or self._sending_here or self.closed:
                return self.add(entry)
            self._sending_here = self._announced = True
            self.add(entry)
        try:
            self._sender.send_here(self._beat([entry]))
        finally:
            with self._lock:
                self._sending_here = False
                self._announce_rest()

    def offer(self, entry: Entry) -> bool:
        """Sends an entry soon, and reports whether the lease can still store it."""
        with self._lock:
            if self.closed:
                return False
            self.unsent_bytes += len(entry.data)
            self._entries.append(entry)
            if entry.on_queued is not None:
                entry.on_queued()
            if not self._announced:
                self._sender.announce(self)
                self._announced = True
            return True

    def flush(self, loop: asyncio.AbstractEventLoop | None) -> Signal | None:
        """Returns a signal for the moment when all present entries are stored, or None if they
        are."""
        with self._lock:
            if not self._entries:
                return None
            signal = Signal(loop)
            self._entries[-1].signals.append(signal)
            self._sender.announce(self)  # in case an interruption has ended `offer` early
            return signal

    def close(self) -> None:
        """Drops the entries, and wakes those who wait for them."""
        with self._lock:
            self.closed = True
            entries, self._entries = self._entries, collections.deque()
        if entries:
            wake(signal for entry in entries for signal in entry.signals)

    def beat(self, room: int) -> _Beat | None:
        """Returns a heartbeat with the oldest entries, which stop at `room` bytes."""
        entries: list[Entry] = []
        with self._lock:
            if self._sending_here:
                return None
            while room > 0 and len(entries) < min(len(self._entries), ENTRIES_MAX):
                entries.append(self._entries[len(entries)])
                room -= len(entries[-1].data)
            if not entries:
                self._announced = False
                return None
        return self._beat(entries)

    def _beat(self, entries: list[Entry]) -> _Beat:
        body = b'{"task_id":"%b","lease_id":"%b"' % (self.leased.task_id.encode(), self.leased.lease_id.encode())
        if steps := [entry.data for entry in entries if entry.kind != "output"]:
            body += b',"steps":[%b]' % b",".join(steps)
        if output := [entry.data for entry in entries if entry.kind == "output"]:
            body += b',"output":[%b],"output_offset":%d' % (b",".join(output), self._offset)
        return _Beat(self, entries, body + b"}")

    def confirm(self, entries: Sequence[Entry], answer: _Answer) -> list[Signal]:
        """Removes the entries of a heartbeat that has succeeded, and returns their signals."""
        signals: list[Signal] = []
        children = iter(answer.tasks or ())
        with self._lock:
            if self.closed:
                return signals
            for entry in entries:
                self._entries.popleft()
                self.unsent_bytes -= len(entry.data)
                if entry.kind == "output":
                    self._offset += 1
                elif entry.kind == "child":
                    entry.child_id = next(children, "")
                entry.retry_in_ms = answer.retry_in_ms.get(entry.step, 0)
                entry.stored = True
                signals += entry.signals
            self._announce_rest()
        return signals

    def _announce_rest(self) -> None:
        self._announced = bool(self._entries)
        if self._announced:
            self._sender.announce(self)

    def refuse(self, error: errors.VectordError) -> None:
        """Ends the function, because the server has refused its heartbeat."""
        if error.code not in LOST:
            self.refusal = error
        self.stop()
        self.close()


class Sender:
    """Sends the outboxes of all functions of this process."""

    def __init__(self, url: str | Sequence[str] | None, api_key: str | None, version: str) -> None:
        self.version = version
        """The version of the worker's code."""
        self.transport = Transport(url, api_key, _requests.RETRY_SECONDS, None)
        self._headers = {**_requests.headers(api_key), **JSON_HEADERS}
        self._connection = Connection(self.transport.url + PATH, self._headers)
        self._ready: queue.SimpleQueue[Outbox | None] = queue.SimpleQueue()
        self.announce: Callable[[Outbox], None] = self._ready.put
        """Tells the sender that an outbox has entries."""
        self._failures = 0  # since the last response
        self._spare: list[Connection] = []  # for `send_here`, which removes it while it is in use
        self.lone_lease = ""
        """The lease that had this thread's last request to itself."""
        self.cache = Cache()
        self._watched: set[Callable[[], bool]] = set()
        self._closed = threading.Event()
        threading.Thread(target=self._run, name="vectord-sender", daemon=True).start()
        threading.Thread(target=self._watch, name="vectord-steps", daemon=True).start()

    def close(self) -> None:
        """Ends the threads after the current request."""
        self._ready.put(None)
        self._closed.set()

    def watch(self, look: Callable[[], bool]) -> None:
        """Calls a function now and then, until it returns False."""
        self._watched.add(look)

    def _watch(self) -> None:
        while not self._closed.wait(WATCH_SECONDS):
            self._watched.difference_update([look for look in self._watched.copy() if not look()])

    def send_here(self, beat: _Beat) -> None:
        """Tries a heartbeat in the calling thread. After anything but a plain success, the entries
        stay in their outbox, and the sender's thread repeats them."""
        url = self.transport.url + PATH
        try:
            connection = self._spare.pop()
        except IndexError:
            connection = Connection(url, self._headers)
        content = connection.post(b'{"tasks":[%b]}' % beat.body) if connection.url == url else None
        if content is None:
            connection.close()
            return
        self._spare.append(connection)
        with contextlib.suppress(ValueError, msgspec.MsgspecError):
            [answer] = _json.decode_result(content, _Answers).tasks
            if not answer.error and not answer.cancel_requested:
                wake(beat.outbox.confirm(beat.entries, answer))

    def _run(self) -> None:
        while (beats := self._collect()) is not None:
            if beats:
                self._send(beats)
        for connection in (self._connection, *self._spare):
            connection.close()
        self.transport.close()

    def _collect(self) -> list[_Beat] | None:
        """Waits for entries, and returns the heartbeats of the next request, or None at the end."""
        beats: dict[Outbox, _Beat] = {}
        room = REQUEST_BYTES
        while (outbox := self._ready.get()) is not None:
            if outbox not in beats and (beat := outbox.beat(room)) is not None:
                beats[outbox] = beat
                room -= len(beat.body)
            if room <= 0 or len(beats) == TASKS_MAX or self._ready.empty():
                return list(beats.values())
        return None

    def _send(self, beats: Sequence[_Beat]) -> None:
        try:
            answers = list(zip(beats, self._post(beats), strict=True))
        except Exception as e:
            self._failed(beats, e if isinstance(e, errors.VectordError) else errors.VectordError(repr(e)))
            return
        self._failures = 0
        signals: list[Signal] = []
        for beat, answer in answers:
            if answer.error:
                beat.outbox.refuse(_requests.refusal(409, answer.error, answer.code, None))
                continue
            if answer.cancel_requested:
                beat.outbox.cancel_requested = True
                beat.outbox.stop()
            signals += beat.outbox.confirm(beat.entries, answer)
        wake(signals)

    def _post(self, beats: Sequence[_Beat]) -> list[_Answer]:
        body = b'{"tasks":[%b]}' % b",".join([beat.body for beat in beats])
        url = self.transport.url + PATH
        if self._connection.url != url:  # the transport has moved on to another server
            self._connection.close()
            self._connection = Connection(url, self._headers)
        self.lone_lease = ""
        content = self._connection.post(body) if len(body) < REQUEST_BYTES and not self._failures else None
        if content is not None and len(beats) == 1:
            self.lone_lease = beats[0].outbox.leased.lease_id
        if content is None:
            response = self.transport.send("POST", PATH, body, headers=JSON_HEADERS, retry_seconds=0, impatient=True)
            content = response.content
        return _json.decode_result(content, _Answers).tasks

    def _failed(self, beats: Sequence[_Beat], error: errors.VectordError) -> None:
        if isinstance(error, errors.Unavailable):
            if not self._failures:
                logger.warning("steps and output wait for the server: %s", error)
            time.sleep(min(_requests.PAUSE_MAX, _requests.PAUSE_FIRST * 2 ** min(self._failures, 10)))
            self._failures += 1
            for beat in beats:
                self.announce(beat.outbox)
        elif len(beats) > 1:  # one of them spoils the others
            for beat in beats:
                self._send([beat])
        else:
            beats[0].outbox.refuse(error)
