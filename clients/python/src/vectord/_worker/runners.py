"""Decides where functions run: in threads, in processes, or in an event loop."""

from __future__ import annotations

import asyncio
import contextlib
import queue
import threading
from collections.abc import Callable, Sequence
from typing import Protocol

from .functions import Functions, outcome_of, run_async
from .names import Name
from .process import Child
from .running import Leased, Outcome, RunningTask, released
from .thread import Here

CLOSE_SECONDS = 1.0  # for functions that ignore that they were cancelled

Done = Callable[[Outcome], None]
Report = Callable[[Leased, bytes], None]


class Runner(Protocol):
    """Runs functions. All methods may be called from any thread, and return at once."""

    def begin(self, leased: Leased) -> None:
        """Does a task as soon as there is room."""
        ...

    def stop(self, lease_id: str) -> None:
        """Interrupts the function of a lease, or gives the task back if the function has not
        begun."""
        ...

    def give_back(self, lease_id: str) -> bool:
        """Gives a task back if its function has not begun, and returns whether it did."""
        ...

    def close(self) -> None:
        """Ends the threads and processes. Running functions must have ended."""
        ...


class Waiting:
    """Tasks whose functions have not begun.

    Whoever takes a task from here owns it: the thread that runs it, or the engine that gives it
    back.
    """

    def __init__(self, done: Done) -> None:
        self._tasks: dict[str, Leased] = {}
        self._done = done

    def put(self, leased: Leased) -> None:
        self._tasks[leased.lease_id] = leased

    def take(self, lease_id: str) -> Leased | None:
        return self._tasks.pop(lease_id, None)  # one atomic step in Python

    def give_back(self, lease_id: str) -> bool:
        leased = self.take(lease_id)
        if leased is not None:
            self._done(released(leased))
        return leased is not None


class Threads:
    """Runs functions in threads, or in processes that each belong to a thread."""

    def __init__(self, places: Sequence[Here | Child], name: Name, done: Done) -> None:
        self._places = places
        self._name = name
        self._done = done
        self._waiting = Waiting(done)
        self._queue: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._running: dict[str, Here | Child] = {}  # by lease
        for i, place in enumerate(places):
            threading.Thread(target=self._work, args=(i, place), name=f"vectord-{i + 1}", daemon=True).start()

    def begin(self, leased: Leased) -> None:
        self._waiting.put(leased)
        self._queue.put(leased.lease_id)

    def stop(self, lease_id: str) -> None:
        if not self._waiting.give_back(lease_id) and (place := self._running.get(lease_id)):
            place.interrupt(lease_id)

    def give_back(self, lease_id: str) -> bool:
        return self._waiting.give_back(lease_id)

    def close(self) -> None:
        for place in self._places:
            self._queue.put(None)
            place.close()

    def _work(self, number: int, place: Here | Child) -> None:
        while (lease_id := self._queue.get()) is not None:
            leased = self._waiting.take(lease_id)
            if leased is None:
                continue
            self._running[lease_id] = place
            self._name.mark(number, lease_id)
            outcome = place.run(leased)
            self._name.mark(number, None)
            del self._running[lease_id]
            self._done(outcome)


class Loop:
    """Runs async functions in an event loop of its own, so that one that blocks does not end all
    leases."""

    def __init__(self, functions: Functions, count: int, name: Name, first: int, done: Done, report: Report) -> None:
        self._functions = functions
        self._name = name
        self._done = done
        self._report = report
        self._waiting = Waiting(done)
        self._running: dict[str, tuple[RunningTask, asyncio.Task[Outcome]]] = {}
        self._queue: asyncio.Queue[str] = asyncio.Queue()
        self._closing = self._closed = False
        self._loop = asyncio.new_event_loop()
        self._places = [self._loop.create_task(self._work(first + i)) for i in range(count)]
        threading.Thread(target=self._run, name="vectord-loop", daemon=True).start()

    def _run(self) -> None:
        while not self._closed:
            # If any asyncio task raises one of these, it ends run_forever. The function that awaits
            # the task gets the error, too.
            with contextlib.suppress(SystemExit, KeyboardInterrupt):
                self._loop.run_forever()
        self._loop.close()

    def begin(self, leased: Leased) -> None:
        self._waiting.put(leased)
        self._loop.call_soon_threadsafe(self._queue.put_nowait, leased.lease_id)

    def stop(self, lease_id: str) -> None:
        if not self._waiting.give_back(lease_id):
            self._loop.call_soon_threadsafe(self._cancel, lease_id)

    def give_back(self, lease_id: str) -> bool:
        return self._waiting.give_back(lease_id)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(lambda: self._loop.create_task(self._end()))

    async def _end(self) -> None:
        self._closing = True
        for task, _ in self._running.values():
            task.cancelled.set()
        for place in self._places:
            place.cancel()
        await asyncio.wait(self._places, timeout=CLOSE_SECONDS)
        self._closed = True
        self._loop.stop()

    def _cancel(self, lease_id: str) -> None:
        if lease_id in self._running:
            task, work = self._running[lease_id]
            if not task.cancelled.is_set():
                task.cancelled.set()
                work.cancel()

    async def _work(self, place: int) -> None:
        while not self._closing:
            try:
                leased = self._waiting.take(await self._queue.get())
            except asyncio.CancelledError:  # by _end, or by a function that cancels all asyncio tasks
                continue
            if leased is None:
                continue
            task = RunningTask(leased, self._report)
            work = self._loop.create_task(run_async(self._functions, leased, task))
            self._running[leased.lease_id] = task, work
            self._name.mark(place, leased.lease_id)
            try:
                outcome = await work
            except asyncio.CancelledError as e:  # before the function began, or after its last await
                outcome = outcome_of(e, task, leased)
            self._name.mark(place, None)
            del self._running[leased.lease_id]
            self._done(outcome)


class Runners:
    """Gives each task to the runner of its function."""

    def __init__(
        self, functions: Functions, concurrency: int, processes: int, name: Name, done: Done, report: Report
    ) -> None:
        self._async = {function.name for function in functions.values() if function.is_async and not processes}
        self._only = next(iter(functions)) if len(functions) == 1 else ""
        self._all: list[Runner] = []
        if processes:
            self._all.append(Threads([Child(functions, report) for _ in range(processes)], name, done))
        elif len(self._async) < len(functions):
            self._all.append(Threads([Here(functions, report) for _ in range(concurrency)], name, done))
        if self._async:
            self._all.append(Loop(functions, concurrency, name, concurrency, done, report))

    def begin(self, leased: Leased) -> None:
        # If there are two runners, the last one is for async functions. Any can say that a type is
        # unknown.
        self._all[-1 if (leased.type or self._only) in self._async else 0].begin(leased)

    def stop(self, lease_id: str) -> None:
        for runner in self._all:
            runner.stop(lease_id)

    def give_back(self, lease_id: str) -> bool:
        return any(runner.give_back(lease_id) for runner in self._all)

    def close(self) -> None:
        for runner in self._all:
            runner.close()
