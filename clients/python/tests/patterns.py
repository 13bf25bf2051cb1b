"""Checks that an agent gives the same result in a task as without vectord, and pays for the same.

A pattern is one documented way to use a framework. It runs plainly first. Then it runs as a task,
with a fault at each paid call: of the model, or of `pay`. Its result, its paid calls, its questions
and what readers of its stream keep must not depend on the fault. In `faults`, paid calls also have
random delays, which PATTERN_SEED repeats. A hook that calls `pay` is counted like a tool.

    @pattern(script)
    async def lookup(task: vectord.AsyncRunningTask | None) -> str: ...

    @pytest.mark.parametrize("pattern", patterns_of(__name__), ids=str)
    def test_replays(check: Check, pattern: Pattern) -> None:
        check.replays(pattern)

Each run has a process of its own, which is forked from one that has imported the framework. So a
pattern must build its model's client when it runs, with `model_url()`.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import dataclasses
import gc
import importlib
import inspect
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
import traceback
import urllib.request
from collections.abc import Awaitable, Callable, Generator, Iterator, Sequence
from pathlib import Path
from typing import Any, Literal, NamedTuple, NoReturn

import pytest
from conftest import GIVE_UP_SECONDS, eventually
from model_server import Hold, ModelServer, Reply, Request

import vectord
from vectord._worker import async_task, sync_task
from vectord._worker.journal import Journal

DELAY_SECONDS_MAX = 0.03

Function = Callable[[Any], Awaitable[Any] | Any]
Script = Callable[[Request], Reply]


@dataclasses.dataclass(frozen=True)
class Pattern:
    function: Function
    """Gets the task, or None in a plain run, and returns JSON. It may be async."""
    script: Script
    answer: Callable[[Any], Any]
    """Answers a question of the task. A plain run must decide the same by itself."""
    changes: Sequence[str]
    """The names of deployments, for which `change()` lets the function differ."""

    def __str__(self) -> str:
        return self.function.__name__


_patterns: dict[str, dict[str, Pattern]] = collections.defaultdict(dict)


def pattern(
    script: Script, *, answer: Callable[[Any], Any] = lambda _: "approve", changes: Sequence[str] = ()
) -> Callable[[Function], Pattern]:
    def register(function: Function) -> Pattern:
        made = _patterns[function.__module__][function.__name__] = Pattern(function, script, answer, changes)
        return made

    return register


def patterns_of(module: str) -> list[Pattern]:
    return list(_patterns[module].values())


# For patterns.


def model_url() -> str:
    return os.environ["OPENAI_BASE_URL"]


def change() -> str:
    """Returns the deployment whose code should run, or "" for the first code."""
    return os.environ["PATTERN_CHANGE"]


def pay(what: str, *, may_fail: bool = False) -> str:
    """Stands for an effect, and returns its argument. It may block, so use `apay` in an event loop.

    With `may_fail`, it also raises errors, for which the pattern must ask for retries.
    """
    body = json.dumps({"model": "pay", "input": what, "may_fail": may_fail}).encode()
    with urllib.request.urlopen(f"{model_url()}/pay", body, timeout=GIVE_UP_SECONDS):
        return what


async def apay(what: str, *, may_fail: bool = False) -> str:
    return await asyncio.to_thread(pay, what, may_fail=may_fail)


def pay_and_fail(what: str) -> NoReturn:
    """Stands for a tool with an ordinary bug after its effect."""
    raise KeyError(pay(what))


# The test's side.

Point = tuple[str, int]
"""A paid call, and how many equal ones were paid before it."""


class Fault(NamedTuple):
    kind: Literal["none", "error", "wait", "cut", "kill"] = "none"
    """After an error, the step is retried at once. With "wait", the function is replayed first. "cut"
    ends a stream of the model without its last chunk."""
    point: Point | None = None
    """None: all points, which is not for a kill."""
    change: str = ""
    """The code that runs after a kill."""
    seed: int = 0
    """Of the delays of paid calls. 0: none."""


@dataclasses.dataclass
class Outcome:
    result: Any
    paid: collections.Counter[str]
    questions: list[str] = dataclasses.field(default_factory=list[str])
    shown: list[str] = dataclasses.field(default_factory=list[str])
    parked: bool = False


class _Cashier:
    """Counts the paid calls of one run, and injects its fault. A call that fails costs nothing."""

    def __init__(self, script: Script, fault: Fault, held: Path) -> None:
        self._script = script
        self._fault = fault
        self._held = held  # has a byte for each call that waits for the kill
        self._lock = threading.Lock()  # guards the fields below
        self.paid = collections.Counter[str]()
        self.hold: Hold | None = None  # from the fault's point until the kill
        self._failed: set[Point] = set()
        self._random = random.Random(fault.seed)

    def reply(self, request: Request) -> Reply:
        is_effect = request.path.endswith("/pay")
        reply = Reply() if is_effect else self._script(request)
        call = f"pay {request.prompt}" if is_effect else _describe(request)
        if self._fault.seed:  # so that parallel calls end in any order
            time.sleep(self._random.uniform(0, DELAY_SECONDS_MAX))

        with self._lock:
            point = call, self.paid[call]
            is_due = self._fault.point in (None, point) and point not in self._failed
            if is_due and self._fault.kind == "kill":
                self._failed.add(point)
                self.hold = Hold()
            if self.hold is not None:
                with self._held.open("a") as file:
                    file.write(".")
                return dataclasses.replace(reply, hold=self.hold)

            may_fail = reply.status == 200 and request.body.get("may_fail", True)
            if is_due and may_fail and self._fault.kind in ("error", "wait"):
                self._failed.add(point)
                return Reply(status=500)
            if is_due and may_fail and self._fault.kind == "cut" and request.body.get("stream"):
                self._failed.add(point)
                return Reply("Half a", broken="quietly")

            self.paid[call] += 1
            return reply

    def release(self) -> None:
        with self._lock:
            hold, self.hold = self.hold, None
            self._held.write_text("")
        if hold is not None:
            hold.release()


def _describe(request: Request) -> str:
    """Returns what the model has read, in the same form with and without a stream."""
    return "model " + json.dumps([request.instructions, request.prompts, request.results, sorted(request.tools)])


class Check:
    """Runs the patterns of one module."""

    def __init__(self, client: vectord.Client, module: str, folder: Path) -> None:
        self._client = client
        self._module = module
        self._held = folder / "held"
        self._held.touch()
        self._runs = 0

        program = f"import patterns; patterns.serve({module!r})"
        self._forker = subprocess.Popen(
            [sys.executable, "-B", "-c", program],
            cwd=Path(__file__).parent,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def close(self) -> None:
        self._forker.communicate()

    def replays(self, pattern: Pattern) -> None:
        """Lets every call fail once, and replays the function after each failure. It is quick."""
        self._compare(self.plain(pattern), self.as_task(pattern, Fault("wait")), "with waits")

    def cuts(self, pattern: Pattern) -> None:
        """Cuts every stream of the model once. It is quick."""
        self._compare(self.plain(pattern), self.as_task(pattern, Fault("cut")), "with cut streams")

    def faults(self, pattern: Pattern, *, cut: bool = False) -> None:
        """Tries each fault at each point, and with `cut` also cut streams."""
        cuts = [Fault("cut")] if cut else []
        plain, calm = self.plain(pattern), self.as_task(pattern, Fault())
        self._compare(plain, calm, "without a fault")

        points = [(call, n) for call, count in plain.paid.items() for n in range(count)]
        seed = int(os.environ.get("PATTERN_SEED") or random.randrange(1, 1 << 32))
        for fault in [Fault("error"), Fault("wait"), *cuts, *(Fault("kill", point) for point in points)]:
            fault = fault._replace(seed=seed)
            got = self.as_task(pattern, fault)
            self._compare(plain, got, fault)
            assert (got.questions, got.shown) == (calm.questions, calm.shown), fault

        for name in pattern.changes:
            new = self.plain(pattern, name)
            for fault in (Fault("kill", point, name, seed) for point in points):
                got = self.as_task(pattern, fault)
                assert got.parked or got.result in (plain.result, new.result), fault
                assert not (twice := got.paid - (plain.paid | new.paid)), f"{fault}: paid too often: {twice}"

    def _compare(self, plain: Outcome, got: Outcome, fault: object) -> None:
        assert got.result == plain.result, fault
        assert got.paid == plain.paid, fault

    def plain(self, pattern: Pattern, change: str = "") -> Outcome:
        cashier = _Cashier(pattern.script, Fault(), self._held)
        with ModelServer(cashier.reply) as model, self._process(pattern, model, change=change):
            answer = json.loads(self._read())
        assert "error" not in answer, f"the plain run has failed: {answer['error']}"
        return Outcome(answer["result"], cashier.paid)

    def as_task(self, pattern: Pattern, fault: Fault = Fault()) -> Outcome:  # noqa: B008
        self._runs += 1
        queue = f"{self._module}-{self._runs}"
        self._client.queues.set(queue, backoff={"initial_ms": 1, "factor": 1})
        task_id = self._client.tasks.submit(queue, type="main")

        cashier = _Cashier(pattern.script, fault, self._held)
        outcome = Outcome(None, cashier.paid)
        with ModelServer(cashier.reply) as model:
            with self._process(pattern, model, queue=queue, waits=fault.kind == "wait") as pid:
                task = self._follow(pattern, task_id, pid, outcome)
            cashier.release()

            if task is None:
                assert fault.kind == "kill", "the worker has died"
                with self._process(pattern, model, queue=queue, change=fault.change) as pid:
                    task = self._follow(pattern, task_id, pid, outcome)
                assert task is not None, "the second worker has died"

        outcome.questions.sort()
        outcome.parked = bool(task.parked)
        outcome.result = task.result if task.status == "completed" else task.error
        if not task.parked:
            outcome.shown = shown(self._client, task_id)
        return outcome

    def _follow(self, pattern: Pattern, task_id: str, pid: int, outcome: Outcome) -> vectord.Task | None:
        """Answers questions until the task has ended or is parked. Returns None if the worker dies."""
        tasks = self._client.tasks

        def look() -> list[vectord.Task | None] | None:
            task = tasks.get(task_id)
            if task.status in ("completed", "failed") or task.parked:
                return [task]

            for question in (task.questions or ()) if task.status == "input_required" else ():
                outcome.questions.append(_without_id(question.question))
                tasks.answer(task_id, pattern.answer(question.question), name=question.name)
            return None if _is_alive(pid) else [None]

        return eventually("an end of the task", look)[0]

    @contextlib.contextmanager
    def _process(self, pattern: Pattern, model: ModelServer, **order: Any) -> Generator[int]:
        assert self._forker.stdin is not None
        order |= {"pattern": str(pattern), "model": model.url, "held": str(self._held)}
        print(json.dumps(order), file=self._forker.stdin, flush=True)

        pid = int(self._read())
        try:
            yield pid
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            eventually("an end of the process", lambda: not _is_alive(pid))

    def _read(self) -> str:
        assert self._forker.stdout is not None
        return self._forker.stdout.readline()


@pytest.fixture(scope="module")
def check(
    request: pytest.FixtureRequest, server: vectord.Server, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Check]:
    with vectord.Client() as client:
        with contextlib.closing(Check(client, request.path.stem, tmp_path_factory.mktemp("check"))) as check:
            yield check


def shown(client: vectord.Client, task_id: str) -> list[str]:
    """Returns what a reader keeps of a stream: each text, tool call and result with its source."""
    kept: list[vectord.StreamEvent] = []
    for event in client.tasks.stream(task_id):
        if event.type == "attempt":
            kept = [one for one in kept if one.step != event.step]
        elif event.chunk is not None:
            kept.append(event)

    texts: dict[tuple[str | None, str | None], str] = collections.defaultdict(str)
    tools: list[str] = []
    for event in kept:
        if event.type == "chunk" and isinstance(event.chunk, str):
            texts[event.step, event.source] += event.chunk
        else:
            tools.append(f"{event.source}: {event.type} {_without_id(event.chunk)}")
    return sorted([*tools, *(f"{source}: {text}" for (_, source), text in texts.items())])


def _without_id(value: Any) -> str:
    """The ids of tool calls differ from task to task."""
    if isinstance(value, dict):
        value = {key: item for key, item in value.items() if key != "id"}  # pyright: ignore[reportUnknownVariableType]
    return json.dumps(value, sort_keys=True)


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


# The side of the forked processes.


def serve(module: str) -> None:
    """Forks a process for each line of input. The process writes its id, and a plain run its result."""
    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # for the output of frameworks
    importlib.import_module(module)
    gc.freeze()  # or else each process would copy all of the framework, to look for garbage
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # so that a killed process leaves no zombie

    for line in sys.stdin:
        if os.fork():
            continue
        try:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            print(os.getpid(), file=answers, flush=True)

            order = json.loads(line)
            os.environ.update(OPENAI_BASE_URL=order["model"], OPENAI_API_KEY="none")
            os.environ.update(PATTERN_CHANGE=order.get("change", ""))
            function = _patterns[module][order["pattern"]].function
            if "queue" in order:
                _work(function, order)
            else:
                print(_run_plainly(function), file=answers, flush=True)
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(0)


def _run_plainly(function: Function) -> str:
    try:
        result = function(None)
        return json.dumps({"result": asyncio.run(result) if asyncio.iscoroutine(result) else result})
    except Exception:
        return json.dumps({"error": traceback.format_exc()})


def _work(function: Function, order: dict[str, Any]) -> None:
    if order.get("waits"):  # every backoff then suspends the function
        async_task.SHORT_BACKOFF_SECONDS = sync_task.SHORT_BACKOFF_SECONDS = 0  # pyright: ignore

    journals: list[Journal] = []

    async def main_async(task: vectord.AsyncRunningTask) -> Any:
        journals.append(task._journal)  # pyright: ignore[reportPrivateUsage]
        return await function(task)

    def main(task: vectord.RunningTask) -> Any:
        journals.append(task._journal)  # pyright: ignore[reportPrivateUsage]
        return function(task)

    threading.Thread(target=_die_when_held, args=(journals, Path(order["held"])), daemon=True).start()
    worker = vectord.Worker(order["queue"])
    worker.task(type="main")(main_async if inspect.iscoroutinefunction(function) else main)
    worker.run()


def _die_when_held(journals: list[Journal], held: Path) -> None:
    """Kills this process once all running steps wait for held calls. So no paid call is in flight."""
    while True:
        time.sleep(0.005)
        calls = held.stat().st_size
        if not calls or not journals:
            continue

        journal = journals[-1]
        with journal._lock:  # pyright: ignore[reportPrivateUsage]
            running = list(journal._running.values())  # pyright: ignore[reportPrivateUsage]
            outer_steps = [step.outer for step in running]
            busy = [step for step in running if step not in outer_steps]
            if len(busy) <= calls and not journal.outbox.unsent_bytes:
                os.kill(os.getpid(), signal.SIGKILL)
