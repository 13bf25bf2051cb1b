"""Talks to the server for a worker: takes tasks, keeps their leases, and reports their outcomes."""

from __future__ import annotations

import asyncio
import collections
import datetime
import math
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from .. import _json, _requests, errors
from .._async.transport import AsyncTransport
from .functions import Function, Functions
from .logs import logger
from .names import Name
from .outcomes import Leased, Outcome, cancelled, failed, refused, released
from .process import Setup
from .runners import Runners
from .sender import JSON_HEADERS, LOST, Sender

TICK = 0.5
"""How often the worker looks after tasks that take longer than half of this."""

AHEAD_SECONDS = 0.1
"""How much work a worker takes ahead, if its functions are that fast. Slower ones get one task
after the other."""

AHEAD_TASKS_MIN = 16  # after so many the run time is known well enough
AHEAD_TASKS_MAX = 500
BATCH_TASKS_MAX = 1000  # in one request
REPORTS_AT_ONCE = 8
BATCH_BYTES_MAX = 8 << 20
ABANDON_SECONDS = 5.0
"""How long an interrupted function may clean up. Then its process is killed, or its thread or
coroutine is left behind."""

ABANDONED_MAX = 32
"""How many functions may be left behind before the worker ends. Each keeps its memory."""

LAST_WORDS_SECONDS = 5.0
"""How long a worker that shuts down tries to reach the server."""

CONFIRM_HEADERS = {"Vectord-Confirm": "true"}
"""Promises to poll again at once after an empty answer. The server then leases no task to a poll
that has waited, because its host may have vanished meanwhile."""


class _Tasks(msgspec.Struct):
    tasks: list[Leased]


class _Answer(msgspec.Struct):
    task_id: str
    cancel_requested: bool = False
    error: str = ""
    code: str | None = None


class _Answers(msgspec.Struct):
    tasks: list[_Answer]


class _Beat(msgspec.Struct):
    task_id: str
    lease_id: str
    progress: msgspec.Raw | msgspec.UnsetType


class _News(msgspec.Struct):
    cancel_requested: list[str]


class _Held(msgspec.Struct):
    """A task for which this worker is responsible, until the server knows its outcome."""

    leased: Leased
    since: float
    renew_at: float = 0.0  # 0: not computed yet
    progress: bytes | None = None  # not sent yet
    stopped_at: float | None = None  # when the function was interrupted
    timed_out: bool = False
    cancelled: bool = False


class Engine:
    """The part of a worker that runs in an event loop. Other threads may only call `stop`."""

    def __init__(
        self,
        transport: AsyncTransport,
        sender: Sender,
        name: Name,
        queues: Sequence[str],
        functions: Mapping[str, Function],
        texts: Sequence[str],
        tags: Sequence[str],
        version: str,
        places: int,
        setup: Setup | None,
        grace: float,
    ) -> None:
        self._transport = transport
        self._name = name
        self._config: dict[str, Any] = {"queues": queues, "texts": texts, "capabilities": tags, "version": version}
        self._config["functions"] = [function.registration() for function in functions.values()]
        self._places = places
        self._capacity = self._places
        self._grace = grace
        self._runners = Runners(Functions(functions, sender, self._progressed), places, setup, name, self._finished)
        self._held: dict[str, _Held] = {}  # by lease
        self._freed = asyncio.Event()
        self._stopping = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._outcomes: collections.deque[Outcome] = collections.deque()  # from the threads of the functions
        self._finished_at = 0.0  # when the last function ended
        self._wake = asyncio.Event()
        self._woken = False  # so that only the first of many outcomes wakes the loop
        self._reports: set[asyncio.Task[None]] = set()
        self._reporting = asyncio.Semaphore(REPORTS_AT_ONCE)
        self._seconds, self._measured = 0.0, 0  # run time of functions, and their number
        self._registered = 0  # the capacity that the server knows
        self._problem: RuntimeError | None = None  # why the worker stops by itself

    def stop(self) -> None:
        """Makes `serve` shut down. A second call does not wait for functions."""
        self._call_soon(self._stop)

    def _stop(self) -> None:
        if self._stopping.is_set():
            self._grace = 0.0
            self._freed.set()
        self._stopping.set()

    async def serve(self, ready: Callable[[], None]) -> None:
        """Does tasks until `stop` is called."""
        try:
            await self._serve(ready)
        finally:
            self._runners.close()
        if self._problem is not None:
            raise self._problem

    async def _serve(self, ready: Callable[[], None]) -> None:
        stopping = self._loop.create_task(self._stopping.wait())
        registering = self._loop.create_task(self._register())
        await asyncio.wait([registering, stopping], return_when=asyncio.FIRST_COMPLETED)
        if not registering.done():  # told to stop before the server has answered
            registering.cancel()
            return
        crashed = self._name.crashed
        for leased in registering.result():
            if crashed is None or leased.lease_id in crashed:
                message = "the worker crashed while it had the task"
                self._finished(failed(leased, "worker_crashed", message))
            else:
                self._finished(released(leased))
        ready()
        fetching = self._loop.create_task(self._fetch())
        others = [self._loop.create_task(work) for work in (self._send(), self._look_after(), self._watch())]
        try:
            await asyncio.wait([fetching, stopping, *others], return_when=asyncio.FIRST_COMPLETED)
            for task in (fetching, *others):
                if task.done():
                    task.result()  # raises why it ended
            fetching.cancel()
            await self._shut_down()
        finally:
            for task in (fetching, stopping, *others, *self._reports):
                task.cancel()

    async def _register(self) -> list[Leased]:
        """Registers the worker, and returns the tasks that the server gave it and that it does not
        know."""
        self._registered = self._capacity
        body = {**self._config, "capacity": self._capacity}
        path = _requests.path("agents", self._name.text)
        retry_seconds: float | None = 0  # so that the first failure is reported at once
        while True:
            try:
                answer = await self._transport.call(
                    "PUT", path, _Tasks, body, retry_seconds=retry_seconds, impatient=True
                )
                return [leased for leased in answer.tasks if leased.lease_id not in self._held]
            except errors.Unavailable as e:
                logger.warning("the server does not answer, trying again: %s", e)
                retry_seconds = None

    async def _register_again(self) -> None:
        """Registers the worker, and gives back the tasks of an answer that was lost."""
        for leased in await self._register():
            self._finished(released(leased))

    # Tasks come in.

    async def _fetch(self) -> None:
        failures = 0
        while True:
            self._adapt()
            free = self._capacity - len(self._held)
            if free < max(1, (self._capacity - self._places) // 2):  # a few large requests cost less than many
                self._freed.clear()
                await self._freed.wait()
                continue
            if self._registered != self._capacity:
                await self._register_again()
            body = {
                "agent_id": self._name.text,
                "max_tasks": min(free, BATCH_TASKS_MAX),
                "wait_ms": int(_requests.WAIT_SECONDS * 1000),
            }
            wait = _requests.WAIT_SECONDS
            try:
                answer = await self._transport.call(
                    "POST",
                    "/tasks/lease",
                    _Tasks,
                    body,
                    headers=CONFIRM_HEADERS,
                    repeatable=False,
                    wait=wait,
                    retry_seconds=0,
                    impatient=True,
                )
            except (errors.Unavailable, errors.NotFound) as e:
                logger.info("no tasks at the moment: %s", e)
                failures += 1
                await asyncio.sleep(min(_requests.PAUSE_MAX, _requests.PAUSE_FIRST * 2 ** min(failures, 10)))
                await self._register_again()
                continue
            failures = 0
            now = time.monotonic()
            for leased in answer.tasks:
                leased.session = self._transport.session.text
                self._held[leased.lease_id] = _Held(leased, now)
                self._runners.begin(leased)

    def _adapt(self) -> None:
        """Takes more tasks ahead if functions are fast."""
        if self._measured < AHEAD_TASKS_MIN:
            return
        ahead = AHEAD_SECONDS * self._measured / max(self._seconds, 1e-6)
        wanted = max(self._places, min(AHEAD_TASKS_MAX, int(self._places * ahead)))
        if not self._capacity / 2 < wanted < self._capacity * 2:
            self._capacity = wanted
        self._seconds, self._measured = 0.0, 0

    # Outcomes go out.

    def _finished(self, outcome: Outcome) -> None:
        """Takes an outcome from any thread."""
        self._outcomes.append(outcome)
        self._finished_at = time.monotonic()
        if not self._woken:
            self._woken = True
            self._call_soon(self._wake.set)

    def _call_soon(self, function: Callable[[], None]) -> None:
        try:
            self._loop.call_soon_threadsafe(function)
        except RuntimeError:
            pass  # the worker has ended, but a function ignored that it was interrupted

    async def _send(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            self._woken = False  # before the loop, so that no outcome is overlooked
            batches: dict[str, list[Outcome]] = {"complete": [], "release": []}
            size = 0
            for _ in range(min(len(self._outcomes), BATCH_TASKS_MAX)):
                outcome = self._outcomes.popleft()
                if (held := self._held.get(outcome.lease_id)) and held.timed_out and outcome.call == "release":
                    message = f"the attempt took longer than {held.leased.timeout_seconds} s"
                    outcome = failed(outcome, "attempt_timeout", message)
                elif held and held.cancelled and outcome.stopped:
                    outcome = cancelled(outcome)
                self._seconds += outcome.seconds
                self._measured += outcome.seconds > 0  # others did not run
                if outcome.call in batches:
                    batches[outcome.call].append(outcome)
                    size += len(outcome.body)
                else:
                    self._report_soon(outcome)
                if size > BATCH_BYTES_MAX:
                    break
            if self._outcomes:
                self._wake.set()
            for call, batch in batches.items():
                if batch:
                    await self._report_batch(call, batch)

    async def _report_batch(self, call: str, batch: Sequence[Outcome]) -> None:
        body = b'{"tasks":[' + b",".join(outcome.body for outcome in batch) + b"]}"
        path = _requests.path("tasks", call)
        try:
            response = await self._transport.send("POST", path, body, headers=JSON_HEADERS, retry_seconds=math.inf)
        except errors.VectordError as e:  # one of them spoils the others
            logger.warning("the server refused %d outcomes together, sending each alone: %s", len(batch), e)
            answers = [_Answer(outcome.task_id, error="not sent") for outcome in batch]
        else:
            answers = _json.decode_result(response.content, _Answers).tasks
        for outcome, answer in zip(batch, answers, strict=True):
            if answer.error:
                self._report_soon(outcome)  # to learn exactly what is wrong
            else:
                self._settle(outcome)

    def _report_soon(self, outcome: Outcome) -> None:
        report = self._loop.create_task(self._report(outcome))
        self._reports.add(report)
        report.add_done_callback(self._reports.discard)

    async def _report(self, outcome: Outcome) -> None:
        """Sends an outcome alone. All of these calls have their effect once, however often they are
        sent."""
        path = _requests.path("tasks", outcome.task_id, outcome.call)
        body = outcome.body
        if outcome.call in ("complete", "release"):
            body = b"{" + body.partition(b",")[2]  # without the id of the task, which only a batch has
        try:
            async with self._reporting:
                await self._transport.send("POST", path, body, headers=JSON_HEADERS, retry_seconds=math.inf)
        except errors.VectordError as e:
            if isinstance(e, errors.Unavailable):
                await asyncio.sleep(_requests.PAUSE_MAX)
                self._report_soon(outcome)
                return
            if e.code in LOST:
                logger.info("task %s belongs to another worker, or has ended: %s", outcome.task_id, e)
            else:
                logger.warning("the server refused what task %s returned: %s", outcome.task_id, e)
                if outcome.call != "fail":
                    self._report_soon(refused(outcome, e))
                    return
        self._settle(outcome)

    def _settle(self, outcome: Outcome) -> None:
        self._held.pop(outcome.lease_id, None)
        self._freed.set()

    # Tasks that take longer.

    def _progressed(self, leased: Leased, progress: bytes) -> None:
        """Takes the progress of a task from any thread. The latest one is sent with the next
        heartbeat."""
        if (held := self._held.get(leased.lease_id)) is not None:
            held.progress = progress

    async def _watch(self) -> None:
        """Ends functions that take too long. It needs no server, so an outage does not delay it."""
        while True:
            await asyncio.sleep(TICK)
            now = time.monotonic()
            for held in list(self._held.values()):
                if held.stopped_at is None:
                    held.timed_out = 0 < held.leased.timeout_seconds < now - held.since
                elif now - held.stopped_at > ABANDON_SECONDS:
                    self._abandon(held.leased)
                if held.timed_out or held.stopped_at is not None:
                    self._interrupt(held)  # again each time, which also shows whether an event loop is blocked

    def _interrupt(self, held: _Held) -> None:
        if held.stopped_at is None:
            held.stopped_at = time.monotonic()
        self._runners.stop(held.leased.lease_id)

    def _abandon(self, leased: Leased) -> None:
        if not self._runners.abandon(leased.lease_id):
            return
        logger.warning("abandoning the function of task %s, which did not stop when it was interrupted", leased.task_id)
        count = self._runners.abandoned()
        if count > max(ABANDONED_MAX, self._places) and self._problem is None:
            self._problem = RuntimeError(f"{count} functions hang: give their calls timeouts, or use processes=")
            logger.error("stopping, because %s", self._problem)
            self._stopping.set()

    async def _look_after(self) -> None:
        asked_at = 0.0
        while True:
            await asyncio.sleep(TICK)
            now = time.monotonic()
            slow = [held for held in self._held.values() if now - held.since > TICK / 2]  # the shortest lease is 1 s
            late = [held for held in slow if now - max(held.since, self._finished_at) > 2 * TICK]
            if any([self._runners.give_back(held.leased.lease_id) for held in late]):
                # They have waited behind slow functions, and other workers may have time.
                self._capacity, self._seconds, self._measured = self._places, 0.0, 0
            try:
                due = [held for held in slow if held.renew_at <= now or held.progress is not None]
                for start in range(0, len(due), BATCH_TASKS_MAX):
                    await self._extend(due[start : start + BATCH_TASKS_MAX])
                if slow and now - asked_at > 2 * TICK:
                    asked_at = now
                    await self._stop_cancelled()
            except errors.VectordError as e:
                logger.debug("no heartbeat: %s", e)  # leases last for three of them

    async def _extend(self, tasks: Sequence[_Held]) -> None:
        """Extends leases, and sends the progress of their tasks."""
        sent = [held.progress for held in tasks]
        beats = [
            _Beat(held.leased.task_id, held.leased.lease_id, msgspec.UNSET if data is None else msgspec.Raw(data))
            for held, data in zip(tasks, sent, strict=True)
        ]
        begin = time.monotonic()
        try:
            answer = await self._transport.call(
                "POST", "/tasks/heartbeat", _Answers, {"tasks": beats}, retry_seconds=0, impatient=True
            )
        except errors.InvalidRequest as e:
            if len(tasks) > 1:  # one progress spoils the others
                for held in tasks:
                    await self._extend([held])
            elif sent[0] is not None:
                logger.warning("the server refused the progress of task %s: %s", tasks[0].leased.task_id, e)
                tasks[0].progress = None
            return
        for held, progress, outcome in zip(tasks, sent, answer.tasks, strict=True):
            if held.progress is progress:  # there is no newer one
                held.progress = None
            held.renew_at = begin + _lease_seconds(held.leased) / 3
            held.cancelled |= outcome.cancel_requested
            if outcome.cancel_requested or outcome.error:
                self._interrupt(held)

    async def _stop_cancelled(self) -> None:
        """Interrupts the functions whose tasks were cancelled."""
        path = _requests.path("agents", self._name.text, "heartbeat")
        # The news may be about an earlier lease of the same task.
        asked = [held for held in self._held.values() if not held.leased.undoing]
        ids = (await self._transport.call("POST", path, _News, {}, retry_seconds=0, impatient=True)).cancel_requested
        for held in asked if ids else ():
            if held.leased.task_id in ids and held.leased.lease_id in self._held:
                held.cancelled = True
                self._interrupt(held)

    # The end.

    async def _shut_down(self) -> None:
        for lease_id in list(self._held):
            self._runners.give_back(lease_id)
        begin = time.monotonic()
        await self._drained(lambda: begin + self._grace)
        if self._held:
            logger.warning("interrupting %d functions, because the worker shuts down", len(self._held))
            for held in list(self._held.values()):
                self._interrupt(held)
            end = time.monotonic() + LAST_WORDS_SECONDS
            await self._drained(lambda: end)
        try:
            async with asyncio.timeout(LAST_WORDS_SECONDS):
                await self._unregister()
        except (TimeoutError, errors.VectordError) as e:
            logger.warning("the server keeps this worker's name until it notices its end: %s", str(e) or "no answer")

    async def _drained(self, end: Callable[[], float]) -> None:
        """Waits until the server knows all outcomes, or until the given time, which may come
        closer."""
        while self._held and (left := end() - time.monotonic()) > 0:
            self._freed.clear()
            try:
                async with asyncio.timeout(left):
                    await self._freed.wait()
            except TimeoutError:
                pass

    async def _unregister(self) -> None:
        for lease_id in list(self._held):
            self._runners.abandon(lease_id)
        self._held.clear()  # so that tasks whose functions do not stop are given back, too
        for leased in await self._register():
            self._held[leased.lease_id] = _Held(leased, 0)
            self._finished(released(leased))
        end = time.monotonic() + LAST_WORDS_SECONDS
        await self._drained(lambda: end)
        await self._transport.call("DELETE", _requests.path("agents", self._name.text), bool)


def _lease_seconds(leased: Leased) -> float:
    """Returns how long the server gave a task to this worker. Both times are from the server's
    clock."""
    begin, end = (datetime.datetime.fromisoformat(text) for text in (leased.updated_at, leased.lease_expires_at))
    return (end - begin).total_seconds()
