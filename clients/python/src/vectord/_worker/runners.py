"""Decides where functions run: in threads, in processes, or in an event loop."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import queue
import threading
import time
from collections.abc import Callable
from typing import Protocol

from .functions import Call, Functions, new_loop, outcome_of, run_until_stopped
from .names import Name
from .outcomes import Leased, Outcome, describe, failed, released
from .process import Process, Setup

CLOSE_SECONDS = 1.0  # for functions that ignore that they were cancelled
BLOCKED_SECONDS = 4.0  # an event loop that does nothing for so long counts as blocked

Done = Callable[[Outcome], None]


class Job(Protocol):
    """A task whose function runs in a thread or a process."""

    def run(self) -> Outcome: ...

    def stop(self) -> None:
        """Interrupts the function."""

    def abandon(self) -> Outcome:
        """Makes sure that the function stores nothing more, and returns what to report instead."""
        ...


class Runner:
    """Runs functions in numbered places. All methods return at once.

    Whoever removes a task from `_waiting` or `_running` owns it, and reports its outcome. That is
    one atomic step in Python.
    """

    def __init__(self, name: Name, done: Done) -> None:
        self._name = name
        self._done = done
        self._waiting: dict[str, Leased] = {}  # by lease
        self._running: dict[str, tuple[int, Leased, Job]] = {}  # by lease, with its place
        self.abandoned: set[str] = set()
        """The leases whose functions were abandoned and have not ended."""

    def begin(self, leased: Leased) -> None:
        """Does a task as soon as there is room."""
        raise NotImplementedError

    def give_back(self, lease_id: str) -> bool:
        """Gives a task back if its function has not begun, and returns whether it did."""
        leased = self._waiting.pop(lease_id, None)
        if leased is not None:
            self._done(released(leased))
        return leased is not None

    def stop(self, lease_id: str) -> None:
        """Interrupts the function of a lease, or gives the task back if the function has not
        begun."""
        if not self.give_back(lease_id) and (running := self._running.get(lease_id)):
            running[2].stop()

    def abandon(self, lease_id: str) -> bool:
        """Gives up a function that does not stop and frees its place. Returns whether it ran."""
        self.abandoned.add(lease_id)
        running = self._running.pop(lease_id, None)
        if running is None:
            self.abandoned.discard(lease_id)
            return False
        place, _, job = running
        outcome = job.abandon()
        self._name.mark(place, None)
        self._done(outcome)
        self._replace(place)
        return True

    def close(self) -> None:
        """Ends the threads and processes, and gives up the functions that still run."""
        for _, _, job in list(self._running.values()):
            job.abandon()

    def _replace(self, place: int) -> None:
        """Makes the place of an abandoned function work again."""
        raise NotImplementedError

    def _began(self, place: int, leased: Leased, job: Job) -> None:
        self._name.mark(place, leased.lease_id)
        self._running[leased.lease_id] = place, leased, job

    def _ended(self, outcome: Outcome) -> bool:
        """Reports an outcome, and returns False if its function was abandoned."""
        running = self._running.pop(outcome.lease_id, None)
        if running is None:
            self.abandoned.discard(outcome.lease_id)
            return False
        self._name.mark(running[0], None)
        self._done(outcome)
        return True


class Threads(Runner):
    """Runs functions in threads. With a `setup`, each thread passes them to a process of its own."""

    def __init__(self, functions: Functions, count: int, setup: Setup | None, name: Name, done: Done) -> None:
        super().__init__(name, done)
        self._functions = functions
        self._count = count
        self._setup = setup
        self._queue: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._processes: dict[int, Process] = {}  # by place
        for place in range(count):
            self._replace(place)

    def begin(self, leased: Leased) -> None:
        self._waiting[leased.lease_id] = leased
        self._queue.put(leased.lease_id)

    def close(self) -> None:
        super().close()
        for _ in range(self._count):
            self._queue.put(None)
        for process in self._processes.values():
            process.kill()

    def _replace(self, place: int) -> None:
        process = None
        if self._setup is not None:
            process = self._processes[place] = Process(self._setup, self._functions.report)
        threading.Thread(target=self._work, args=(place, process), name=f"vectord-{place + 1}", daemon=True).start()

    def _work(self, place: int, process: Process | None) -> None:
        while (lease_id := self._queue.get()) is not None:
            leased = self._waiting.pop(lease_id, None)
            if leased is None:
                continue
            job = Call(self._functions, leased) if process is None else process.job(leased)
            self._began(place, leased, job)
            try:
                outcome = job.run()
            except BaseException as e:  # a lease must never outlive its thread
                error = describe(e)
                outcome = failed(leased, error.code, error.message)
            if not self._ended(outcome):
                return  # another thread has this place


class Loop(Runner):
    """Runs async functions in an event loop of its own, so that one that blocks does not end all
    leases."""

    def __init__(self, functions: Functions, places: range, name: Name, done: Done) -> None:
        super().__init__(name, done)
        self._functions = functions
        self._lock = threading.Lock()  # guards the fields below
        self._free = list(places)
        self._queue: collections.deque[str] = collections.deque()
        self._closed = False
        self._loop = self._start()
        self._works: set[asyncio.Task[Outcome]] = set()  # the loop has only weak references to them
        self._probed_at: float | None = None  # since when the loop has not reacted to a `stop`

    def _start(self) -> asyncio.AbstractEventLoop:
        loop = self._loop = new_loop()

        def run() -> None:
            while self._loop is loop and not self._closed:
                run_until_stopped(loop)
            _close(loop)

        threading.Thread(target=run, name="vectord-loop", daemon=True).start()
        return loop

    def begin(self, leased: Leased) -> None:
        self._waiting[leased.lease_id] = leased
        self._queue.append(leased.lease_id)
        self._loop.call_soon_threadsafe(self._dispatch)

    def stop(self, lease_id: str) -> None:
        if lease_id in self._running and self._probed_at is None:
            self._probed_at = time.monotonic()
            self._loop.call_soon_threadsafe(self._react)
        super().stop(lease_id)

    def _react(self) -> None:
        if asyncio.get_running_loop() is self._loop:
            self._probed_at = None

    def abandon(self, lease_id: str) -> bool:
        probed_at = self._probed_at
        if probed_at is None or lease_id not in self._running:
            return super().abandon(lease_id)
        if time.monotonic() - probed_at < BLOCKED_SECONDS:
            return False  # the loop may only be busy, and the engine asks again
        # A function blocks the whole loop. Its neighbours start again in a new one, and lose no
        # attempt.
        with self._lock:
            blocked, leases = self._loop, list(self._running)
            self._start()
            self._probed_at = None
        for lease in leases:
            super().abandon(lease)
        self.abandoned -= set(leases) - {lease_id}  # they occupy only one thread together
        _stop(blocked)
        return True

    def close(self) -> None:
        super().close()
        self._closed = True
        _stop(self._loop)

    def _replace(self, place: int) -> None:
        self._free.append(place)
        self._loop.call_soon_threadsafe(self._dispatch)

    def _dispatch(self) -> None:
        """Starts waiting tasks in the free places."""
        loop = asyncio.get_running_loop()
        with self._lock:
            while self._free and self._queue and loop is self._loop and not self._closed:
                if (leased := self._waiting.pop(self._queue.popleft(), None)) is not None:
                    self._launch(loop, self._free.pop(), Call(self._functions, leased))

    def _launch(self, loop: asyncio.AbstractEventLoop, place: int, call: Call) -> None:
        def ended(work: asyncio.Task[Outcome]) -> None:
            self._works.discard(work)
            if self._ended(outcome_of(call, work)):
                self._free.append(place)
                self._dispatch()

        self._began(place, call.leased, call)
        work = loop.create_task(call.run_async())
        self._works.add(work)
        work.add_done_callback(ended)


def _stop(loop: asyncio.AbstractEventLoop) -> None:
    with contextlib.suppress(RuntimeError):  # it is closed already
        loop.call_soon_threadsafe(loop.stop)


def _close(loop: asyncio.AbstractEventLoop) -> None:
    """Lets the asyncio tasks of a loop clean up, and closes it."""
    tasks = asyncio.all_tasks(loop)
    for task in tasks:
        task.cancel()
    if tasks:
        with contextlib.suppress(BaseException):
            loop.run_until_complete(asyncio.wait(tasks, timeout=CLOSE_SECONDS))
    loop.close()


class Runners:
    """Gives each task to the runner of its function."""

    def __init__(self, functions: Functions, places: int, setup: Setup | None, name: Name, done: Done) -> None:
        self._functions = functions
        in_loop = [function.is_async and setup is None for function in functions.by_name.values()]
        self._all: list[Runner] = []
        if not all(in_loop):
            self._all.append(Threads(functions, places, setup, name, done))
        if any(in_loop):
            self._all.append(Loop(functions, range(places, 2 * places), name, done))

    def begin(self, leased: Leased) -> None:
        # If there are two runners, the last one is for async functions. Any can say that a type is
        # unknown.
        function = self._functions.find(leased)
        self._all[-1 if function is not None and function.is_async else 0].begin(leased)

    def stop(self, lease_id: str) -> None:
        for runner in self._all:
            runner.stop(lease_id)

    def give_back(self, lease_id: str) -> bool:
        return any(runner.give_back(lease_id) for runner in self._all)

    def abandon(self, lease_id: str) -> bool:
        return any(runner.abandon(lease_id) for runner in self._all)

    def abandoned(self) -> int:
        """Returns how many abandoned functions have not ended."""
        return sum(len(runner.abandoned) for runner in self._all)

    def close(self) -> None:
        for runner in self._all:
            runner.close()
        self._functions.sender.close()
