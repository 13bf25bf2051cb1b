"""Runs functions in processes of their own.

Such a process stores its steps and its output itself. Only tasks, interruptions, progress and
outcomes pass through its pipe.

It leads a session of its own and ignores SIGTERM and SIGINT, so the worker alone decides when it
ends. The programs that a function starts belong to the same process group, and end with it.
"""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import multiprocessing
import os
import pickle
import queue
import signal
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from typing import Any, NoReturn

import msgspec

from .. import _forks
from . import logs, signals
from .functions import Call, Function, Functions
from .outcomes import Leased, Outcome, failed, released
from .sender import Sender
from .task import Report

PROCESS_NAME = "vectord-function"
"""The name of these processes. They import the user's program again, and must not start its
worker."""

EXIT_SECONDS = 1.0  # between the end of a process's pipe and its exit
READY = "ready"


@dataclasses.dataclass
class Setup:
    """What a process needs to know about its worker."""

    calls: Mapping[str, Callable[..., Any]]
    url: str | Sequence[str] | None
    api_key: str | None
    log_level: int
    version: str

    def __post_init__(self) -> None:
        for name, call in self.calls.items():
            try:
                pickle.dumps(call)
            except (pickle.PicklingError, AttributeError, TypeError) as e:
                raise ValueError(f"{name}() cannot run in a process: define it at the top of a module") from e


def is_child() -> bool:
    """Reports whether this process runs functions for a worker."""
    return multiprocessing.current_process().name == PROCESS_NAME


def _serve(pipe: Connection, setup: Setup) -> None:
    """Runs in the process. Messages from the worker are tasks as JSON, and leases to interrupt as
    text."""
    if hasattr(os, "setsid"):
        os.setsid()
        # The worker notices the end of this process by the end of the pipe, so nobody may inherit it.
        os.set_inheritable(pipe.fileno(), False)
        _forks.in_every_child(pipe.close)
    logging.root.setLevel(setup.log_level)
    outgoing: queue.SimpleQueue[Outcome | bytes | str] = queue.SimpleQueue()
    by_name = {name: Function(call, name) for name, call in setup.calls.items()}
    sender = Sender(setup.url, setup.api_key, setup.version)
    functions = Functions(by_name, sender, lambda _, progress: outgoing.put(progress))
    calls: queue.SimpleQueue[Call] = queue.SimpleQueue()

    main = threading.get_ident()

    def receive() -> None:
        call = None
        while True:
            message: bytes | str = pipe.recv()
            if isinstance(message, bytes):
                call = Call(functions, msgspec.json.decode(message, type=Leased))
                calls.put(call)
            elif call is not None and call.leased.lease_id == message:
                call.stop()
                if hasattr(signal, "pthread_kill"):  # ends a system call, such as the wait for a program
                    signal.pthread_kill(main, signal.SIGINT)

    def send() -> None:  # not in the function's thread, where an interruption could cut a message
        while True:
            pipe.send(outgoing.get())

    # Programs inherit SIG_IGN, but not a handler. They must still end when a function tells them to.
    with signals.handled(lambda number: None), logs.collecting():
        pipe.send(READY)
        for function in (receive, send):
            threading.Thread(target=_while_worker_lives, args=(function,), daemon=True).start()
        while True:
            outgoing.put(calls.get().run())


def _while_worker_lives(use_pipe: Callable[[], None]) -> NoReturn:
    try:
        use_pipe()
    finally:
        _kill_group(os.getpid())
        os._exit(0)


def _kill_group(leader: int) -> None:
    if hasattr(os, "killpg"):  # Windows has no process groups
        with contextlib.suppress(OSError):  # it is empty, or the process has not made it yet
            os.killpg(leader, signal.SIGKILL)


class Process:
    """A process that runs one function at a time. It starts with its first task, and again after
    its end. Only one thread may call `run`."""

    def __init__(self, setup: Setup, report: Report) -> None:
        self._setup = setup
        self._report = report
        self._lock = threading.Lock()  # guards the fields below
        self._process: BaseProcess | None = None
        self._pipe: Connection | None = None
        self._killed = False

    def job(self, leased: Leased) -> _Job:
        return _Job(self, leased)

    def run(self, job: _Job) -> Outcome:
        """Does a task. If the process ends, the attempt has failed."""
        leased, begin = job.leased, time.perf_counter()
        try:
            pipe = self._connected()
            if not job.hand_over(pipe):
                return released(leased)
            while not isinstance(message := pipe.recv(), Outcome):
                self._report(leased, message)
            if job.stopped:  # the function may have left programs behind
                self._end(0)
            return message
        except (EOFError, OSError) as e:
            code = self._end()
            # A process that still imports the program does not yet ignore the worker's signals.
            if job.stopped or (not job.began and code in (-signal.SIGTERM, -signal.SIGINT)):
                return released(leased)
            reason = repr(e) if code is None else f"signal {-code}" if code < 0 else f"exit status {code}"
            outcome = failed(leased, "process_died", f"the process of the function ended: {reason}")
            outcome.seconds = time.perf_counter() - begin
            return outcome

    def _connected(self) -> Connection:
        try:
            while self._pipe is not None and self._pipe.poll():
                self._pipe.recv()  # late progress of the last function
        except (EOFError, OSError):  # the process has ended while it had no task
            self._end()
        if self._pipe is not None:
            return self._pipe
        context = multiprocessing.get_context("spawn")
        with self._lock:
            if self._killed:
                raise EOFError
            pipe, other = context.Pipe()
            with other:  # closed here, so that the end of the process closes the pipe
                process = context.Process(target=_serve, args=(other, self._setup), name=PROCESS_NAME)
                process.start()
            self._process, self._pipe = process, pipe
        pipe.recv()  # READY
        return pipe

    def _end(self, seconds: float = EXIT_SECONDS) -> int | None:
        """Ends the process and its programs unless it exits within some seconds. Returns its exit
        code."""
        process, pipe = self._process, self._pipe
        if process is None or pipe is None:
            return None
        process.join(seconds)
        with self._lock:
            self._kill()
            self._process = self._pipe = None
        pipe.close()
        process.join()
        return process.exitcode

    def kill(self) -> None:
        """Ends the process and the programs that it has started, for good."""
        with self._lock:
            self._killed = True
            self._kill()

    def _kill(self) -> None:
        if self._process is not None and self._process.pid is not None:
            self._process.kill()
            _kill_group(self._process.pid)


class _Job:
    """One task for a process."""

    def __init__(self, process: Process, leased: Leased) -> None:
        self.leased = leased
        self._process = process
        self.began = False
        self._lock = threading.Lock()  # guards the fields below
        self._pipe: Connection | None = None  # set when the process has the whole task
        self.stopped = False

    def run(self) -> Outcome:
        return self._process.run(self)

    def hand_over(self, pipe: Connection) -> bool:
        """Sends the task to the process, and returns False if it was stopped before."""
        if self.stopped:
            return False
        self.began = True
        pipe.send(msgspec.json.encode(self.leased))
        with self._lock:
            self._pipe = pipe
            if self.stopped:
                pipe.send(self.leased.lease_id)
        return True

    def stop(self) -> None:
        with self._lock:
            first, self.stopped = not self.stopped, True
            if first and self._pipe is not None:
                with contextlib.suppress(OSError):  # the process has just ended, and `run` notices it
                    self._pipe.send(self.leased.lease_id)

    def abandon(self) -> Outcome:
        self.stopped = True
        self._process.kill()
        return released(self.leased)
