"""Workers: programs that do tasks with your functions."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import logging
import signal
import threading
from collections.abc import Callable, Coroutine, Sequence
from types import TracebackType
from typing import Any, Self, TypeVar, overload

from . import _forks, _requests
from ._async.transport import AsyncTransport
from ._worker import logs, names, process, signals, version
from ._worker.engine import Engine
from ._worker.functions import Function
from ._worker.logs import logger
from ._worker.sender import Sender
from ._worker.waiter import TYPE_ATTRIBUTE

F = TypeVar("F", bound=Callable[..., Any])


class Worker:
    """Does the tasks of some queues with your functions.

        worker = vectord.Worker("mail")

        @worker.task(examples=["reply to a customer"])
        def reply(mail: Mail) -> str:
            return f"Dear {mail.sender}, …"

        worker.run()

    What a function returns is the result of its task. If it raises an exception, the task is tried
    again later, as often as its queue allows. If the worker crashes, another one does its tasks, so
    a function may run more than once for a task. `task.step` keeps what it has done so far.

    A function is interrupted if its task is cancelled or passes its timeout. If it has not ended
    five seconds later, the worker gives its place to the next task. A thread cannot be killed, so
    the worker ends with an error if too many of them hang.

    `url` and `api_key` are those of `vectord.Client`. `concurrency` is how many functions run at
    the same time, each in a thread; async functions share an event loop instead. With `processes`,
    so many functions run in processes of their own, which helps if they compute. `tags` are
    capabilities that tasks may ask for, and `texts` describe the worker as a whole. `grace` is how
    many seconds functions have to finish when the worker is told to stop.

    A task with steps stays with workers of the same `version` as long as there is one. The default
    is the variable VECTORD_VERSION, or else a hash of the program's own files and the tags.

    A worker needs no `name`: it takes the first one that is free on its machine, and after a crash
    it gives back at once what it held. If machines share their temporary folder or their host name,
    name the workers yourself.
    """

    def __init__(
        self,
        *queues: str,
        url: str | Sequence[str] | None = None,
        api_key: str | None = None,
        name: str | None = None,
        version: str | None = None,
        concurrency: int = 1,
        processes: int = 0,
        texts: Sequence[str] = (),
        tags: Sequence[str] = (),
        grace: float = 30.0,
    ) -> None:
        if not queues:
            raise ValueError("a worker needs at least one queue")
        if concurrency < 1 or processes < 0:
            raise ValueError(f"concurrency={concurrency}, processes={processes}: expected at least 1, and at least 0")
        self._queues = queues
        self._url = url
        self._api_key = api_key
        self._name = name
        self._version = version
        self._concurrency = concurrency
        self._processes = processes
        self._texts = tuple(texts)
        self._tags = tuple(tags)
        self._grace = grace
        self._functions: dict[str, Function] = {}
        self._background: _Background | None = None

    @overload
    def task(self, function: F, /) -> F: ...

    @overload
    def task(
        self, /, *, type: str | None = None, description: str = "", examples: Sequence[str] = ()
    ) -> Callable[[F], F]: ...

    def task(
        self,
        function: F | None = None,
        /,
        *,
        type: str | None = None,
        description: str = "",
        examples: Sequence[str] = (),
    ) -> F | Callable[[F], F]:
        """Makes a function do the tasks of one type, which is its name unless you give another.

        The type of its parameter says what the payload must look like: a dataclass, a TypedDict, a
        pydantic model or a simple type. A second parameter of the type `vectord.RunningTask`, or
        `vectord.AsyncRunningTask` for an async function, gets the task itself.

        `description` says what the function does, and `examples` are requests that fit it. A task
        with a text and no type goes to the function that fits best. The function's name counts
        too, and so do the names and descriptions of the fields of its input.
        """

        def add(function: F) -> F:
            name = type or function.__name__
            if name in self._functions:
                raise ValueError(f"this worker already has a function for tasks of the type {name!r}")
            if self._background is not None:
                raise RuntimeError(f"the worker has told the server its functions: add {name}() before it starts")
            self._functions[name] = Function(function, name, description, examples)
            with contextlib.suppress(AttributeError):  # a bound method takes no attributes
                setattr(function, TYPE_ATTRIBUTE, name)
            return function

        return add if function is None else add(function)

    def run(self) -> None:
        """Does tasks until the process gets SIGTERM or SIGINT (Ctrl+C).

        It then takes no new tasks, and lets functions finish for `grace` seconds. A second signal
        ends them.
        """
        if process.is_child():
            return  # this process has imported the program only for its functions
        if not logs.is_configured(logger.name):  # a program without logging should still see what its worker does
            logging.basicConfig(format="%(asctime)s %(message)s", datefmt="%H:%M:%S")
            logger.setLevel(logging.INFO)
        with contextlib.ExitStack() as stack:

            def started(engine: Engine) -> None:
                def stop(number: signal.Signals) -> None:
                    logger.info("stopping after %s", number.name)
                    engine.stop()

                if threading.current_thread() is threading.main_thread():  # no other thread gets signals
                    stack.enter_context(signals.handled(stop))

            asyncio.run(self._serve(started, lambda: None))

    def start(self) -> None:
        """Starts the worker in the background, and returns when the server knows it.

        This is for programs that do something else too, such as web servers. It leaves signals
        alone. The worker does not follow a fork, so under gunicorn call this in `post_worker_init`,
        and `stop` in `worker_exit`.
        """
        if process.is_child():
            return
        if self._background is not None and self._background.is_here():
            raise RuntimeError("the worker is already running")
        background = _Background(self._serve)
        background.start()
        self._background = background
        atexit.register(self.stop)

    def stop(self) -> None:
        """Stops a worker that `start` has started in this process. Functions have `grace` seconds
        to finish."""
        background, self._background = self._background, None
        atexit.unregister(self.stop)
        if background is not None and background.is_here():
            background.stop()

    async def _serve(self, started: Callable[[Engine], None], ready: Callable[[], None]) -> None:
        if not self._functions:
            raise ValueError("the worker has no function: decorate one with @worker.task")
        functions = dict(self._functions)
        code = self._version or version.default((function.call for function in functions.values()), self._tags)
        setup = None
        if self._processes:
            calls = {name: function.call for name, function in functions.items()}
            setup = process.Setup(calls, _requests.servers(self._url), self._api_key, logging.root.level, code)
        transport = AsyncTransport(self._url, self._api_key, _requests.RETRY_SECONDS, None)
        places = self._processes or self._concurrency
        name = names.take(transport.url, self._queues, self._name, 2 * places)  # threads and the event loop
        try:
            sender = Sender(self._url, self._api_key, code)
            about = self._queues, functions, self._texts, self._tags, code
            engine = Engine(transport, sender, name, *about, places, setup, self._grace)
            started(engine)

            def tell() -> None:
                work = f"queues: {', '.join(self._queues)}; functions: {', '.join(functions)}"
                logger.info("worker %s has started (%s; server: %s; version: %s)", name.text, work, transport.url, code)
                ready()

            with logs.collecting():
                await engine.serve(tell)
        finally:
            name.free()
            await transport.aclose()

    def __enter__(self) -> Self:
        """Starts the worker in the background, for tests and notebooks. It stops at the end of the
        block."""
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.stop()


Serve = Callable[[Callable[[Engine], None], Callable[[], None]], Coroutine[Any, Any, None]]


class _Background:
    """A worker in a thread."""

    def __init__(self, serve: Serve) -> None:
        self._serve = serve
        self._process = _forks.process()
        self._ready = threading.Event()
        self._engine: Engine | None = None
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name="vectord-worker", daemon=True)

    def is_here(self) -> bool:
        """Reports whether the thread runs in this process. A fork does not copy it."""
        return self._process == _forks.process()

    def _run(self) -> None:
        try:
            asyncio.run(self._serve(self._started, self._ready.set))
        except BaseException as e:
            self._error = e
        finally:
            self._ready.set()

    def _started(self, engine: Engine) -> None:
        self._engine = engine

    def start(self) -> None:
        """Returns when the server knows the worker. Raises an error if there can be none."""
        self._thread.start()
        self._ready.wait()
        if self._error is not None:
            raise self._error

    def stop(self) -> None:
        """Returns when the worker has ended. Raises the error that has ended it before."""
        if self._engine is not None and self._thread.is_alive():
            self._engine.stop()
        self._thread.join()
        if self._error is not None:
            raise self._error
