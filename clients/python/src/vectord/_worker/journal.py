"""The steps and waits of one run of a function.

A wait that is not over ends the function by raising Suspended. The journal remembers the wait, so
it holds even if the function catches that. From then on no step begins, but running steps finish
and are stored. The same is true after a mistake that is final, and after the function has ended.
"""

from __future__ import annotations

import asyncio
import dataclasses
import hashlib
import re
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn

import msgspec

from .. import _forks, _json, _requests, _scope, errors, models
from .._values import Decode, require_same
from . import outcomes
from .logs import Level
from .outcomes import RESULT_BYTES_MAX, Leased, Outcome
from .sender import Entry, Outbox, Sender, Signal, wake

NAME_BYTES_MAX = 128
CHUNK_BYTES_MAX = 64 << 10
LINE_BYTES_MAX = 4 << 10
UNSENT_BYTES_MAX = 1 << 20
"""Beyond this, `stream` waits for the server, and log lines are dropped."""

UNVISITED_ANSWERS_MAX = 5
"""How many answers a function may pass over before its questions count as unstable."""

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_NULL = msgspec.Raw(b"null")


class Suspended(BaseException):
    """Ends a function that waits. It is no Exception, so `except Exception` does not hide it."""


class Stored(msgspec.Struct):
    """A step that the server has."""

    name: str
    kind: str
    status: str
    result: msgspec.Raw = _NULL
    error: models.TaskError | None = None
    handled: bool = False
    task_id: str = ""
    queue: str = ""


class _Page(msgspec.Struct):
    steps: list[Stored]
    next_after: int | None = None


class Step:
    """A step whose function has begun."""

    __slots__ = ("began", "interrupt", "name", "result", "running")

    def __init__(self, name: str) -> None:
        self.name = name
        self.began = time.perf_counter()
        self.running = True
        self.result: bytes | None = None
        self.interrupt: Callable[[], object] | None = None
        """Ends the step, unless it runs in the function's own thread. Any thread may call it."""


class Journal:
    """Knows what one run of a function has done. All methods may be called from any thread."""

    def __init__(self, leased: Leased, sender: Sender, interrupt: Callable[[], object]) -> None:
        self.leased = leased
        self.outbox = Outbox(sender, leased, self.stop)
        self.cancelled = threading.Event()
        self._transport = sender.transport
        self._interrupt = interrupt
        self._process = _forks.process()
        self._dropped_lines = 0
        self._lock = threading.RLock()  # guards the fields below, and is taken before the outbox's
        self._stored: dict[str, Stored] = {}
        self._used: set[str] = set()
        self._running: dict[str, Step] = {}
        self._idle: Signal | None = None  # wakes when no step runs
        self._waits: dict[str, None] = {}  # the names of open sleeps and children, in order
        self._question: Outcome | None = None  # the first one without an answer
        self._last_question = ""
        self.suspended = False
        self.mistake: errors.Fail | None = None
        self._ended = False

    # Before the function.

    def is_incomplete(self) -> bool:
        """Reports whether `load` has work to do."""
        return self.leased.steps > 0 or any(parent.result_omitted for parent in self.leased.parents or ())

    def load(self) -> None:
        """Fetches the stored steps, and the results of parents that the lease has left out."""
        leased = self.leased
        self._transport.session.advance(leased.session)
        after = 0 if leased.steps else None
        while after is not None:
            path = _requests.path("tasks", leased.task_id, "steps")
            page = self._transport.call("GET", path, _Page, query={"after": after})
            self._stored.update((step.name, step) for step in page.steps)
            after = page.next_after
        parents = leased.parents or []
        for i, parent in enumerate(parents):
            if parent.result_omitted:
                task = self._transport.call("GET", _requests.path("tasks", parent.task_id), models.Task)
                parents[i] = dataclasses.replace(parent, result=task.result, result_omitted=None)

    # Steps.

    def begin(self, name: str) -> Stored | Step:
        """Returns the completed step of this name, or else a new one, which needs an `end`.
        Raises StepFailed, once, if an earlier run has caught the error of the step."""
        with self._lock:
            stored = self._claim(name, "function")
            if stored is not None and stored.status == "completed":
                return stored
            if stored is not None and stored.handled:
                stored.handled = False  # a second use of the name calls the function
                self._used.discard(name)
                reason = stored.error or models.TaskError(code="failed")
                error = errors.StepFailed(name, reason.code, reason.message or "")
                outcomes.blame(error, name)
                raise error
            step = self._running[name] = Step(name)
            return step

    def succeed(self, step: Step, value: object, decode: Decode, signal: Signal) -> tuple[Entry, Any]:
        """Sends the result of a step. Returns its entry, and the value that a replay would see."""
        try:
            result = outcomes.encode_within(value, RESULT_BYTES_MAX, "it")
        except _json.ENCODE_ERRORS as e:
            self.reject("invalid_result", f"the result of the step {step.name!r} cannot be stored: {e}", step.name)
        decoded = self.decode(step.name, result, decode)
        try:
            require_same(value, decoded, "result")
        except _json.ENCODE_ERRORS as e:
            message = f"the step {step.name!r} needs the exact type of its result, as an annotation or returns=: {e}"
            self.reject("invalid_result", message, step.name)
        step.result = result
        return self._record(step, b'"result":' + result, signal), decoded

    def fail(self, step: Step, error: Exception, signal: Signal) -> Entry:
        """Sends the error of a step."""
        outcomes.blame(error, step.name)
        return self._record(step, b'"error":' + msgspec.json.encode(outcomes.describe(error)), signal)

    def _record(self, step: Step, field: bytes, signal: Signal) -> Entry:
        milliseconds = (time.perf_counter() - step.began) * 1000
        data = b'{"name":%b,"duration_ms":%d,%b}' % (_json.encode(step.name), milliseconds, field)
        entry = Entry("step", data, signal)
        if signal.future is None:
            self.outbox.add_blocking(entry)
        else:
            self.outbox.add(entry)
        return entry

    def end(self, step: Step, *, delivered: bool) -> None:
        """Ends a step. Its name may be used again, unless the caller has got its result."""
        with self._lock:
            step.running = False
            self._running.pop(step.name, None)
            if not delivered:
                self._used.discard(step.name)
                if step.result is not None:
                    self._stored[step.name] = Stored(step.name, "function", "completed", msgspec.Raw(step.result))
            if not self._running:
                self._wake_idle()

    def decode(self, name: str, result: bytes | msgspec.Raw, decode: Decode) -> Any:
        """Returns the value of a step's result."""
        try:
            return decode(result)
        except _json.ENCODE_ERRORS as e:
            self.reject("invalid_result", f"the result of the step {name!r} does not fit its type: {e}", name)

    def current_step(self) -> str | None:
        """Returns the name of the step in whose function the caller runs."""
        scope = _scope.current.get()
        if scope is not None and scope.journal is self and scope.step is not None and scope.step.running:
            return scope.step.name
        return None

    def _claim(self, name: str, kind: str) -> Stored | None:
        """Uses up a name, and returns the step that an earlier run has stored under it."""
        self._refuse_nesting(name)
        self._refuse_fork()
        if self.cancelled.is_set():
            raise errors.Stopped
        if self.suspended or self._ended:
            raise Suspended
        if self.mistake is not None:
            raise self.mistake
        if not _is_name(name):
            expected = f"1 to {NAME_BYTES_MAX} bytes without control characters"
            self.reject("invalid_step", f"{name!r} cannot be the name of a step, expected {expected}")
        if name in self._used:
            self.reject("duplicate_step", f"the step {name!r} is used twice: give each its own name", name)
        stored = self._stored.get(name)
        if stored is not None and stored.kind != kind:
            self.reject("step_conflict", f"the step {name!r} is stored as a {stored.kind}, not a {kind}", name)
        self._used.add(name)
        return stored

    def _refuse_nesting(self, name: str) -> None:
        if (outer := self.current_step()) is not None:
            self.reject("nested_step", f"{name!r} is used inside the step {outer!r}: move it out of there", outer)

    def _refuse_fork(self) -> None:
        if self._process != _forks.process():
            raise RuntimeError("a forked process cannot use the task of its parent")

    def reject(self, code: str, message: str, step: str = "") -> NoReturn:
        """Raises a final error, which holds even if the function catches it."""
        error = errors.Fail(message, code=code)
        outcomes.blame(error, step)
        self.mistake = self.mistake or error
        raise error

    # Waits. A method that notes an open wait leaves it to its caller to `suspend`.

    def spawn(self, name: str, task: Mapping[str, Any], signal: Signal | None) -> Stored | Entry:
        """Returns the stored child of this name, or sends a new one."""
        with self._lock:
            stored = self._claim(name, "task")
            if stored is not None:
                return stored
            try:
                data = outcomes.encode_within({"name": name, "task": task}, RESULT_BYTES_MAX, "it")
            except _json.ENCODE_ERRORS as e:
                self.reject("invalid_payload", f"the child {name!r} cannot be submitted: {e}", name)
            entry = Entry("child", data, signal)
            self.outbox.add(entry)
            return entry

    def children(self, names: Sequence[str]) -> list[Stored] | None:
        """Returns the steps of children, or None if one of them has not ended."""
        with self._lock:
            self._refuse_nesting("gather")
            open_names = [name for name in names if name not in self._stored or self._stored[name].status == "waiting"]
            self._waits.update(dict.fromkeys(open_names))
            return None if open_names else [self._stored[name] for name in names]

    def sleep(self, name: str, duration: _json.Seconds) -> bool:
        """Reports whether the sleep of this name is over. The first call starts it."""
        data = {"name": name, "sleep_ms": max(1, _json.milliseconds(duration))}
        with self._lock:
            stored = self._claim(name, "sleep")
            if stored is None:
                self.outbox.add(Entry("step", _json.encode(data)))
            elif stored.status == "completed":
                return True
            self._waits[name] = None
            return False

    def ask(self, question: object) -> Stored | None:
        """Returns the step with the answer to a question, or None if there is no answer yet."""
        try:
            data = _json.encode(question)
            canonical = msgspec.json.encode(msgspec.json.decode(data), order="sorted")
        except _json.ENCODE_ERRORS as e:
            self.reject("invalid_question", f"the question is no JSON: {e}")
        with self._lock:
            name = "ask " + digest(self._last_question.encode() + canonical)
            stored = self._claim(name, "question")
            self._last_question = name
            if stored is not None and stored.status == "completed":
                return stored
            answers = (s for s in self._stored.values() if s.kind == "question" and s.status == "completed")
            unvisited = sum(step.name not in self._used for step in answers)
            if stored is None and unvisited > UNVISITED_ANSWERS_MAX:
                message = f"{unvisited} answers fit no question any more, and the new one is {canonical.decode()}"
                self.reject("unstable_question", message + ": make what it asks about in a step")
            self._question = self._question or outcomes.asked(self.leased, name, data)
            return None

    def suspend(self) -> NoReturn:
        """Ends the function, so that it runs again when its waits are over."""
        self.suspended = True
        raise Suspended

    def waiting(self) -> Outcome:
        """Returns the outcome of a suspended function."""
        with self._lock:
            return self._question or outcomes.released(self.leased, wait_for=list(self._waits))

    # Output.

    def stream(self, chunk: object, loop: asyncio.AbstractEventLoop | None) -> Signal | None:
        """Sends a chunk. Returns a signal to wait for if too much is unsent."""
        data = outcomes.encode_within(chunk, CHUNK_BYTES_MAX, "the chunk")
        self._refuse_fork()
        if self.suspended and self.current_step() is None:
            raise Suspended
        if not self._output({"chunk": msgspec.Raw(data)}):
            raise errors.Stopped
        return self.outbox.flush(loop) if self.outbox.unsent_bytes > UNSENT_BYTES_MAX else None

    def log(self, text: str, level: Level) -> None:
        """Sends a log line, unless too much is unsent or the lease has ended."""
        if not self.is_open():
            return
        if self.outbox.unsent_bytes > UNSENT_BYTES_MAX:
            self._dropped_lines += 1
            return
        self._note_dropped_lines()
        self._output({"log": outcomes.cut(text, LINE_BYTES_MAX) or " ", "level": level})

    def _note_dropped_lines(self) -> None:
        if self._dropped_lines:
            count, self._dropped_lines = self._dropped_lines, 0
            self._output({"log": f"{count} log lines were dropped, because they came too fast", "level": "warning"})

    def _output(self, item: dict[str, Any]) -> bool:
        if (step := self.current_step()) is not None:
            item["step"] = step
        return self.outbox.offer(Entry("output", _json.encode(item)))

    # The end.

    def is_open(self) -> bool:
        """Reports whether the caller can still store something for this run."""
        return not self.outbox.closed and self._process == _forks.process()

    def settling(self, loop: asyncio.AbstractEventLoop | None) -> Signal | None:
        """Returns the next signal to wait for after the function, or None when all is stored."""
        with self._lock:
            self._ended = True
            if self._running and not self.outbox.closed:
                self._idle = Signal(loop)
                return self._idle
        self._note_dropped_lines()
        return self.outbox.flush(loop)

    def stop(self) -> None:
        """Interrupts the function and its steps, once."""
        with self._lock:
            if self.cancelled.is_set():
                return
            self.cancelled.set()
            steps = list(self._running.values())
        self._interrupt()
        for step in steps:
            if step.interrupt is not None:
                step.interrupt()

    def close(self) -> None:
        """Makes sure that this run stores nothing more, and waits for nothing more."""
        self.outbox.close()
        with self._lock:
            self._wake_idle()

    def _wake_idle(self) -> None:
        idle, self._idle = self._idle, None
        if idle is not None:
            wake([idle])


def digest(data: bytes) -> str:
    """Returns the short hash that all of vectord's libraries use for steps."""
    return hashlib.sha256(data).hexdigest()[:16]


def _is_name(name: object) -> bool:
    return isinstance(name, str) and not _CONTROL.search(name) and 0 < len(name.encode()) <= NAME_BYTES_MAX
