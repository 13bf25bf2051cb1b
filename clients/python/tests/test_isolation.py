"""One task never harms another: hanging functions, signals, child processes and forks."""

import asyncio
import concurrent.futures
import contextlib
import logging
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any, NoReturn

import httpx
import pydantic
import pytest
from conftest import GIVE_UP_SECONDS, eventually

import vectord
from vectord._worker import engine, runners


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "ABANDON_SECONDS", 0.2)
    monkeypatch.setattr(engine, "TICK", 0.1)
    monkeypatch.setattr(runners, "BLOCKED_SECONDS", 1.0)


def healthy() -> str:
    return "done"


async def async_healthy() -> str:
    return "done"


@pytest.mark.usefixtures("hasty")
@pytest.mark.parametrize("kind", ["thread", "coroutine", "loop"])
def test_hanging_function_is_abandoned(client: vectord.Client, queue: str, kind: str) -> None:
    release, ended = threading.Event(), threading.Event()
    worker = vectord.Worker(queue)
    worker.task(type="healthy")(healthy if kind == "thread" else async_healthy)

    @worker.task
    def thread(task: vectord.RunningTask) -> None:
        try:
            with contextlib.suppress(vectord.Stopped):
                release.wait()
            task.step("late", int)
        finally:
            ended.set()

    @worker.task
    async def coroutine(task: vectord.AsyncRunningTask) -> None:
        try:
            while not release.is_set():
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.sleep(0.01)
            await task.step("late", int)
        finally:
            ended.set()

    @worker.task
    async def loop(task: vectord.AsyncRunningTask) -> None:
        try:
            release.wait()
            await task.step("late", int)
        finally:
            ended.set()

    with worker:
        task = client.tasks.submit(queue, type=kind, timeout=1, max_attempts=1)
        with pytest.raises(vectord.TaskFailed) as failure:
            client.tasks.result(task)
        assert failure.value.code == "attempt_timeout"
        assert client.tasks.result(client.tasks.submit(queue, type="healthy"), timeout=GIVE_UP_SECONDS) == "done"
        release.set()
        assert ended.wait(GIVE_UP_SECONDS)
    assert client.tasks.steps(task) == []


@pytest.mark.usefixtures("hasty")
def test_too_many_hanging_functions(client: vectord.Client, queue: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "ABANDONED_MAX", 1)
    release = threading.Event()
    worker = vectord.Worker(queue)
    worker.task(type="hang")(lambda: release.wait())
    client.tasks.submit(queue, timeout=1, max_attempts=1)
    client.tasks.submit(queue, timeout=1, max_attempts=1)
    with concurrent.futures.ThreadPoolExecutor() as pool, pytest.raises(RuntimeError, match="2 functions hang"):
        pool.submit(worker.run).result(GIVE_UP_SECONDS)
    release.set()


def test_cancellation_reaches_steps_in_other_threads(client: vectord.Client, queue: str) -> None:
    began, cleaned = threading.Event(), threading.Event()
    worker = vectord.Worker(queue)

    def endless() -> None:
        try:
            began.set()
            while True:
                time.sleep(0.001)
        finally:
            cleaned.set()

    @worker.task
    def delegate(task: vectord.RunningTask) -> None:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            pool.submit(task.step, "endless", endless).result()

    with worker:
        task = client.tasks.submit(queue)
        assert began.wait(GIVE_UP_SECONDS)
        client.tasks.cancel(task)
        assert cleaned.wait(GIVE_UP_SECONDS)


def test_errors_in_error_handling(client: vectord.Client, queue: str) -> None:
    class Unprintable(Exception):
        def __str__(self) -> str:
            raise RuntimeError("no text")

    class Unstorable(pydantic.BaseModel):
        def model_dump(self, **options: Any) -> NoReturn:
            raise Unprintable

    def broken(record: logging.LogRecord) -> bool:
        raise RuntimeError("no log")

    def unprintable() -> None:
        raise Unprintable

    worker = vectord.Worker(queue)
    worker.task(type="error")(unprintable)
    worker.task(type="result")(lambda: Unstorable())
    logging.getLogger("vectord").addFilter(broken)
    try:
        with worker:
            ids = client.tasks.submit_many(queue, [{"type": kind, "max_attempts": 1} for kind in ("error", "result")])
            assert [e.code for e in client.tasks.results(ids, return_exceptions=True)] == 2 * ["Unprintable"]
    finally:
        logging.getLogger("vectord").removeFilter(broken)


def starts_a_program(how: str, task: vectord.RunningTask) -> None:
    """Tells the id of a program that would run for ever. Then it hangs, or ends its process."""
    program = subprocess.Popen(["sleep", "1000"], close_fds=False)
    task.step("program", lambda: program.pid)
    if how == "dies":
        os._exit(3)
    threading.Event().wait()


def has_ended(pid: int) -> bool:
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True).stdout
    return state.strip()[:1] in ("", "Z")


@pytest.mark.usefixtures("hasty")
@pytest.mark.parametrize("how", ["hangs", "dies"])
def test_programs_end_with_their_process(client: vectord.Client, queue: str, how: str) -> None:
    worker = vectord.Worker(queue, processes=1)
    worker.task(starts_a_program)
    worker.task(healthy)
    with worker:
        task = client.tasks.submit(queue, how, type="starts_a_program", max_attempts=1)
        [step] = eventually("the program", lambda: client.tasks.steps(task))
        if how == "hangs":
            assert not has_ended(step.result)
            client.tasks.cancel(task)
        eventually("the end of the program", lambda: has_ended(step.result))
        assert client.tasks.result(client.tasks.submit(queue, type="healthy", max_attempts=1)) == "done"


def terminates_helpers() -> list[int | None]:
    context = multiprocessing.get_context("fork")
    began = context.Event()
    forked = context.Process(target=lambda: (began.set(), time.sleep(1000)))
    forked.start()
    began.wait()
    forked.terminate()
    forked.join()
    program = subprocess.Popen(["sleep", "1000"])
    program.terminate()
    return [forked.exitcode, program.wait()]


def waits_for(path: str, task: vectord.RunningTask) -> str:
    task.step("process", os.getpid)
    while not os.path.exists(path):
        time.sleep(0.001)
    return "finished"


@contextlib.contextmanager
def running(*arguments: str, **options: Any) -> Generator[subprocess.Popen[Any]]:
    """Runs Python in the folder of the tests."""
    process = subprocess.Popen(
        [sys.executable, "-B", *arguments], cwd=Path(__file__).parent, start_new_session=True, **options
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def program(queue: str, processes: int, function: Callable[..., Any]) -> tuple[str, str]:
    return "-c", textwrap.dedent(f"""
        import test_isolation, vectord
        worker = vectord.Worker({queue!r}, processes={processes})
        worker.task(test_isolation.{function.__name__})
        worker.run()
    """)


@pytest.mark.parametrize("processes", [0, 1])
def test_helpers_keep_their_signals(client: vectord.Client, queue: str, processes: int) -> None:
    with running(*program(queue, processes, terminates_helpers)):
        assert client.tasks.result(client.tasks.submit(queue), timeout=GIVE_UP_SECONDS) == 2 * [-signal.SIGTERM]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_to_all_processes(client: vectord.Client, queue: str, tmp_path: Path, number: int) -> None:
    with running(*program(queue, 1, waits_for)) as worker:
        task = client.tasks.submit(queue, str(tmp_path / "go"), max_attempts=1)
        [step] = eventually("the function", lambda: client.tasks.steps(task))
        os.kill(step.result, number)
        worker.send_signal(number)
        (tmp_path / "go").touch()
        assert client.tasks.result(task) == "finished"
        assert worker.wait() == 0
    eventually("the end of the process", lambda: has_ended(step.result))


def test_processes_end_with_a_killed_worker(client: vectord.Client, queue: str) -> None:
    with running(*program(queue, 1, starts_a_program)) as worker:
        task = client.tasks.submit(queue, "hangs")
        [step] = eventually("the program", lambda: client.tasks.steps(task))
        assert not has_ended(step.result)
        worker.kill()
        eventually("the end of the program", lambda: has_ended(step.result))


HOOKS = """
def post_worker_init(worker):
    import web
    web.worker.start()

def worker_exit(server, worker):
    import web
    web.worker.stop()
"""


@pytest.mark.parametrize(("preload", "processes"), [(False, 0), (True, 0), (True, 1)])
@pytest.mark.long
def test_gunicorn(client: vectord.Client, queue: str, tmp_path: Path, preload: bool, processes: int) -> None:
    """Each process has a client and a worker. Each request gets its own answer."""
    pytest.importorskip("gunicorn")
    (tmp_path / "hooks.py").write_text(HOOKS)

    def agents() -> list[vectord.Agent]:
        return [agent for agent in client.agents.list() if queue in agent.queues]

    with socket.create_server(("127.0.0.1", 0)) as listener:
        arguments = ["-m", "gunicorn", "-c", str(tmp_path / "hooks.py"), "-b", f"fd://{listener.fileno()}"]
        arguments += ["--workers=2", "--threads=4", f"--timeout={GIVE_UP_SECONDS}", *["--preload"] * preload]
        environment = {**os.environ, "QUEUE": queue, "PROCESSES": str(processes), "HOME": str(tmp_path)}
        with running(*arguments, "web:application", env=environment, pass_fds=[listener.fileno()]) as gunicorn:
            eventually("both workers", lambda: len(agents()) == 2 or gunicorn.poll() is not None)
            assert gunicorn.poll() is None
            url = f"http://127.0.0.1:{listener.getsockname()[1]}"
            paths = [f"/{n}" for n in range(40)]
            with httpx.Client(base_url=url, timeout=GIVE_UP_SECONDS) as http:
                with concurrent.futures.ThreadPoolExecutor(8) as pool:
                    assert [response.text for response in pool.map(http.get, paths)] == paths
            gunicorn.terminate()
            assert gunicorn.wait() == 0
    assert agents() == []


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_child_leaves_the_worker_alone(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue)

    @worker.task
    def forks(task: vectord.RunningTask) -> int:
        if (child := os.fork()) == 0:
            try:
                worker.stop()
                task.log("nowhere")
                with pytest.raises(RuntimeError, match="a forked process cannot use the task"):
                    task.step("nowhere", int)
                os._exit(7)
            finally:
                os._exit(1)
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

    with worker:
        assert client.tasks.result(client.tasks.submit(queue)) == 7
