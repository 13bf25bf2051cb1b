"""The worker for Python. It runs the scripts that doc.go describes."""

import asyncio
import itertools
import json
import os
import signal
import socket
import sys
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import vectord

config = json.loads(os.environ["SCENARIO_WORKER"])
folder = Path(config["dir"])

# The library cannot see when threads are at rest. A thread that loses the interpreter between an
# outcome and its next step may be overtaken, so on a loaded machine the order would vary.
sys.setswitchinterval(1)


def explode(message: str) -> None:
    raise RuntimeError(message)


def pause(ms: int) -> None:
    end = time.monotonic() + ms / 1000
    while time.monotonic() < end:
        time.sleep(0.01)  # an interruption arrives between two calls


def seconds(options: dict[str, Any], name: str) -> float | None:
    return options[name] / 1000 if name in options else None


def note(text: Any) -> Any:
    with (folder / "notes").open("a") as notes:
        notes.write(f"{text}\n")
    return text


def pay(to: str, at: int = 0) -> str:
    return note(to)


def limit(run: Callable[[Any], Any], places: int, scripts: list[Any]) -> list[Any]:
    semaphore = threading.Semaphore(places)

    def hold(script: Any) -> Any:
        try:
            return run(script)
        finally:
            semaphore.release()

    futures = []
    with ThreadPoolExecutor(len(scripts)) as threads:
        for script in scripts:
            semaphore.acquire()
            futures.append(threads.submit(hold, script))
    return [future.result() for future in futures]


def share(run: Callable[[Any], Any], branches: int, scripts: list[Any]) -> list[Any]:
    left = deque(scripts[branches:])

    def work(first: Any) -> list[Any]:
        values = [run(first)]
        while True:
            try:
                script = left.popleft()
            except IndexError:
                return values
            values.append(run(script))

    with ThreadPoolExecutor(branches) as threads:
        return list(threads.map(work, scripts[:branches]))


def start(run: Callable[[Any], Any], scripts: list[Any]) -> SimpleQueue[Future[Any]]:
    """Starts the scripts, and returns a queue that gets each of them when it ends."""
    ended: SimpleQueue[Future[Any]] = SimpleQueue()

    def finish(script: Any) -> None:
        future: Future[Any] = Future()
        try:
            future.set_result(run(script))
        except BaseException as error:
            future.set_exception(error)
        ended.put(future)

    for script in scripts:
        threading.Thread(target=finish, args=[script]).start()
    return ended


def interpreter(task: Any, function: str) -> Callable[[Any], Any]:
    counters = defaultdict(lambda: itertools.count(1))

    def run(script: Any) -> Any:
        match script:
            case ["do", *scripts]:
                return [run(one) for one in scripts][-1]
            case ["list", *scripts]:
                return [run(one) for one in scripts]
            case ["parallel", *scripts]:
                with ThreadPoolExecutor(len(scripts)) as pool:
                    return list(pool.map(run, scripts))
            case ["limit", places, *scripts]:
                return limit(run, places, scripts)
            case ["pool", branches, *scripts]:
                return share(run, branches, scripts)
            case ["as completed", each, *scripts]:
                ended, values = start(run, scripts), []
                for _ in scripts:
                    values.append(ended.get().result())
                    run(each)
                return values
            case ["race", *scripts]:
                return start(run, scripts).get().result()
            case ["catch", one]:
                try:
                    return run(one)
                except BaseException:
                    return "caught"
            case ["rescue", one, otherwise]:
                try:
                    return run(one)
                except Exception:
                    return run(otherwise)
            case ["if", gate, opened, closed]:
                return run(opened if (folder / gate).exists() else closed)
            case ["old", name, old, new]:
                return run(old if task.has_step(name) else new)
            case ["park", reason]:
                task.park(reason)
            case ["once", gate, one]:
                return run(["if", gate, None, ["do", ["open", gate], one]])
            case ["open", gate]:
                (folder / run(gate)).touch()
            case ["await", gate]:
                while not (folder / gate).exists():
                    pause(10)
            case ["pause", ms]:
                pause(ms)
            case ["note", one]:
                return note(run(one))
            case ["show", one]:
                value = run(one)
                note(json.dumps(value, separators=(",", ":")))
                return value
            case ["next", word]:
                return f"{word} {next(counters[word])}"
            case ["lag"]:
                run(["if", "slow", ["pause", 100], None])
            case ["text", size]:
                return "x" * size
            case ["no json"]:
                return object()
            case ["hang"]:
                ours, _theirs = socket.socketpair()
                ours.recv(1)
            case ["crash"]:
                os.kill(os.getpid(), signal.SIGKILL)
            case ["explode", message]:
                explode(message)
            case ["flaky", name, failures]:
                with (folder / name).open("a") as file:
                    file.write(".")
                calls = (folder / name).stat().st_size
                return explode(f"call {calls}") if calls <= failures else calls
            case ["retry", after, whole_queue]:
                raise vectord.Retry("busy", after=after, whole_queue=whole_queue)
            case ["fail", code]:
                raise vectord.Fail("the task has failed", code=code)

            case ["step", name, dict() as options, *scripts]:
                backoff, timeout = seconds(options, "backoff_ms"), seconds(options, "timeout_ms")
                policy = vectord.StepPolicy(retries=options.get("retries"), backoff=backoff, timeout=timeout)
                return task.step(run(name), run, ["do", *scripts], policy=policy)
            case ["step", name, *scripts]:
                return task.step(run(name), run, ["do", *scripts])
            case ["pay", name, arguments, *options]:
                return task.step(name, pay, **arguments, policy=vectord.StepPolicy(**dict(*options)))
            case ["undoing", one, name, undo]:
                try:
                    return run(one)
                except vectord.Stopped:
                    task.step(name, run, undo)
                    raise
            case ["sleep", name, ms]:
                task.sleep(name, ms / 1000)
            case ["ask", question]:
                return task.ask(run(question))
            case ["ask", question, options]:
                name, choices, timeout = options.get("name"), options.get("choices"), seconds(options, "timeout_ms")
                return task.ask(run(question), name=name, choices=choices, timeout=timeout)
            case ["receive", name, topic]:
                return task.receive(name, topic=topic)
            case ["first", name, question, topic, ms, one]:
                child = task.spawn(f"{name} child", function, one)
                answer, message, sleep = vectord.Ask(question), vectord.Receive(topic), vectord.Sleep(ms / 1000)
                return list(task.first(name, answer=answer, message=message, sleep=sleep, child=child))
            case ["call", name, one, *options]:
                return task.call(name, function, one, **dict(*options))
            case ["gather", *scripts]:
                return task.gather([task.spawn(f"child {i}", function, one) for i, one in enumerate(scripts, 1)])
            case ["client wait", one]:
                with vectord.Client(config["url"]) as client:
                    return client.tasks.result(task.spawn("child", function, one).id)
            case ["submit", one]:
                task.submit(task.queue, one, type=function)
            case ["remember", collection]:
                task.remember("a fact", collection=collection)
            case ["stream", first, last]:
                for number in range(first, last + 1):
                    task.stream(number)
            case ["progress", one]:
                task.progress(run(one))
            case ["log", text]:
                task.log(text)
            case ["key"]:
                return task.idempotency_key
            case ["attempt"]:
                return task.attempt
            case ["function"]:
                return function
            case ["parents"]:
                return sum(len(parent.result) for parent in task.parents)
            case [operation, *_]:
                raise vectord.Fail(f"unknown operation {operation!r}")
            case _:
                return script
        return None

    return run


async def interpret_in_loop(payload: Any, task: vectord.AsyncRunningTask, function: str) -> Any:
    """Runs the operations of the random orders with coroutines, whose rest the library can see."""
    blocking = interpreter(task, function)

    async def work(scripts: list[Any]) -> Any:
        return await asyncio.to_thread(blocking, ["do", *scripts])

    async def hold(semaphore: asyncio.Semaphore, script: Any) -> Any:
        async with semaphore:
            return await run(script)

    async def run(script: Any) -> Any:
        match script:
            case ["do", *scripts]:
                return [await run(one) for one in scripts][-1]
            case ["list", *scripts]:
                return [await run(one) for one in scripts]
            case ["parallel", *scripts]:
                return await asyncio.gather(*map(run, scripts))
            case ["limit", places, *scripts]:
                semaphore = asyncio.Semaphore(places)
                return await asyncio.gather(*(hold(semaphore, one) for one in scripts))
            case ["rescue", one, otherwise]:
                try:
                    return await run(one)
                except Exception:
                    return await run(otherwise)
            case ["if", gate, opened, closed]:
                return await run(opened if (folder / gate).exists() else closed)
            case ["pause", ms]:
                return await asyncio.sleep(ms / 1000)
            case ["step", name, options, *scripts]:
                policy = vectord.StepPolicy(retries=options["retries"], backoff=seconds(options, "backoff_ms"))
                return await task.step(name, work, scripts, policy=policy)
            case ["sleep", name, ms]:
                return await task.sleep(name, ms / 1000)
            case ["ask", question, options]:
                return await task.ask(question, name=options["name"], timeout=seconds(options, "timeout_ms"))
            case ["call", name, one]:
                return await task.call(name, function, one)
        return blocking(script)

    return await run(payload)


def register(name: str, **texts: Any) -> None:
    def in_threads(payload: Any, task: vectord.RunningTask) -> Any:
        return interpreter(task, name)(payload)

    async def in_loop(payload: Any, task: vectord.AsyncRunningTask) -> Any:
        return await interpret_in_loop(payload, task, name)

    worker.task(type=name, **texts)(in_loop if name == "in loop" else in_threads)


worker = vectord.Worker(
    config["queue"], url=config["url"], name=config["name"], version=config["version"], concurrency=config["places"]
)
for described in config["functions"]:
    register(**described)
worker.run()
