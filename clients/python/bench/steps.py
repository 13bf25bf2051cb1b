"""Compares the durable steps per second of one Python worker with those of DBOS on PostgreSQL.

    make bench-dbos

Each task does empty steps one after the other, with 1 and with 32 tasks at a time. Both servers
answer a step after an fsync, and have their data in the same folder. Both libraries run plain
functions in threads, and async functions; the better way counts for each. They take turns, each
time in a new process with an empty database.

After a warm-up, the clock runs from the start of the tasks until all results are there. Then the
benchmark checks that the server has every step.

DBOS gets what helps it: workflows start directly, without a queue that it would poll; it has a
connection for each workflow, over a Unix socket; and it does not test a connection before each use.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import importlib
import importlib.metadata
import multiprocessing
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Generator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

import vectord

TARGETS = {1: 1, 32: 5}  # for each number of concurrent tasks: how many times the rate of DBOS
MODES = ("threads", "async")
WARM_UP_STEPS = 10  # of each task
SPARE_CONNECTIONS = 8  # for the background work of DBOS


def echo(number: int) -> int:
    return number


async def echo_async(number: int) -> int:
    return number


def measure_vectord(folder: Path, mode: str, tasks: int, steps: int) -> float:
    """Returns the seconds in which `tasks` concurrent tasks do `steps` steps each."""

    def count(steps: int, task: vectord.RunningTask) -> int:
        return sum(task.step(f"step {i}", echo, i) for i in range(steps))

    async def count_async(steps: int, task: vectord.AsyncRunningTask) -> int:
        return sum([await task.step(f"step {i}", echo_async, i) for i in range(steps)])

    with vectord.local(folder / "vectord") as server, vectord.Client(server.url) as client:
        worker = vectord.Worker("steps", url=server.url, concurrency=tasks)
        worker.task(type="count")(count if mode == "threads" else count_async)

        def run(steps: int) -> list[str]:
            ids = client.tasks.submit_many("steps", [{"type": "count", "payload": steps} for _ in range(tasks)])
            assert client.tasks.results(ids) == [sum(range(steps))] * tasks
            return ids

        with worker:
            seconds, ids = timed(run, steps)
        for task_id in ids:
            task = client.tasks.get(task_id)
            assert task.steps == steps and task.durable
        return seconds


def measure_dbos(folder: Path, mode: str, tasks: int, steps: int) -> float:
    """Does the same with workflows of DBOS."""
    dbos: Any = importlib.import_module("dbos").DBOS
    step, step_async = dbos.step()(echo), dbos.step()(echo_async)

    @dbos.workflow()
    def count(steps: int) -> int:
        return sum(step(i) for i in range(steps))

    @dbos.workflow()
    async def count_async(steps: int) -> int:
        return sum([await step_async(i) for i in range(steps)])

    def run_threads(steps: int) -> list[str]:
        handles = [dbos.start_workflow(count, steps) for _ in range(tasks)]
        assert [handle.get_result() for handle in handles] == [sum(range(steps))] * tasks
        return [handle.workflow_id for handle in handles]

    async def run_async(steps: int) -> list[str]:
        handles = [await dbos.start_workflow_async(count_async, steps) for _ in range(tasks)]
        assert [await handle.get_result() for handle in handles] == [sum(range(steps))] * tasks
        return [handle.workflow_id for handle in handles]

    with postgres(folder / "postgres") as url, asyncio.Runner() as loop:
        pool = {"pool_size": tasks + SPARE_CONNECTIONS, "pool_pre_ping": False}
        dbos(config={"name": "steps", "system_database_url": url, "db_engine_kwargs": pool, "log_level": "ERROR"})
        dbos.launch()
        try:
            seconds, ids = timed(run_threads if mode == "threads" else lambda steps: loop.run(run_async(steps)), steps)
            assert all(len(dbos.list_workflow_steps(workflow_id)) == steps for workflow_id in ids)
        finally:
            dbos.destroy()
        return seconds


def timed(run: Callable[[int], list[str]], steps: int) -> tuple[float, list[str]]:
    run(WARM_UP_STEPS)
    start = time.perf_counter()
    ids = run(steps)
    return time.perf_counter() - start, ids


def postgres_programs() -> Path:
    """Returns the folder with the programs of PostgreSQL, which Debian keeps out of the PATH."""
    if initdb := shutil.which("initdb", path="/usr/lib/postgresql/15/bin") or shutil.which("initdb"):
        return Path(initdb).resolve().parent
    raise SystemExit("PostgreSQL is not installed; Debian: apt-get install postgresql-15")


@contextlib.contextmanager
def postgres(folder: Path) -> Generator[str]:
    """Runs a new PostgreSQL with its data and its socket in a folder, and yields its URL."""
    folder.mkdir()
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root
    if user:
        folder.parent.chmod(0o755)
        shutil.chown(folder, user)

    def run(program: str, *arguments: str) -> None:
        command = [postgres_programs() / program, "--pgdata", folder, *arguments]
        subprocess.run(command, user=user, cwd="/", stdout=subprocess.DEVNULL, check=True)

    run("initdb", "--username", "bench", "--auth", "trust", "--encoding", "UTF8", "--locale", "C")
    settings = f"-c listen_addresses= -c unix_socket_directories={folder} -c fsync=on -c synchronous_commit=on"
    run("pg_ctl", "start", "--wait", "--log", str(folder / "log"), "--options", settings)
    try:
        yield f"postgresql://bench@/steps?host={folder}"
    finally:
        run("pg_ctl", "stop", "--mode", "immediate")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--steps", type=int, default=9600, help="of all tasks together; one task does at most 10,000")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--dir", default=None, help="where the data go: a disk, not a file system in memory")
    options = parser.parse_args()
    version = subprocess.check_output([postgres_programs() / "postgres", "--version"], text=True).strip()
    print(f"dbos {importlib.metadata.version('dbos')}, {version}, {os.cpu_count()} cores\n")

    measures = {"vectord": measure_vectord, "DBOS": measure_dbos}
    rates: dict[tuple[int, str, str], list[float]] = {
        (tasks, mode, name): [] for tasks in TARGETS for mode in MODES for name in measures
    }
    for _ in range(options.rounds):
        for (tasks, mode, name), measured in rates.items():
            steps = max(1, options.steps // tasks)
            with (
                tempfile.TemporaryDirectory(prefix="steps-", dir=options.dir) as folder,
                ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process,
            ):
                seconds = process.submit(measures[name], Path(folder).resolve(), mode, tasks, steps).result()
            measured.append(tasks * steps / seconds)
            print(f"{tasks:2} at a time, {mode:7} {name:7} {measured[-1]:8,.0f} steps/s", flush=True)

    print("\nThe medians of the rounds, in steps per second:\n")
    print("| Concurrent tasks | vectord, threads | vectord, async | DBOS, threads | DBOS, async | Best to best |")
    print("|---|---|---|---|---|---|")
    missed: list[str] = []
    for tasks, target in TARGETS.items():
        ours, theirs = ([statistics.median(rates[tasks, mode, name]) for mode in MODES] for name in measures)
        ratio = max(ours) / max(theirs)
        print(f"| {tasks} | {' | '.join(f'{rate:,.0f}' for rate in ours + theirs)} | {ratio:.1f} times |")
        if ratio < target:
            missed.append(f"with {tasks} at a time, vectord does {ratio:.2f} times the steps of DBOS, not {target}")
    if missed:
        raise SystemExit("\nThe target is missed: " + "; ".join(missed))


if __name__ == "__main__":
    main()
