"""Runs examples/research: as its README says, and on a cluster whose workers and leader are killed.

Both tests are long. RESEARCH_RUNS sets the runs of the second, and RESEARCH_SEED repeats the random
choices of an earlier test; the timing still differs.
"""

from __future__ import annotations

import collections
import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster
from conftest import GIVE_UP_SECONDS, ROOT, eventually, needs_model

import vectord

EXAMPLE = ROOT / "examples" / "research"
RUNS = int(os.environ.get("RESEARCH_RUNS", 30))
USERS, LEADER_KILLS = 16, 1 + RUNS // 100
WORKERS = 3
CALLS_PER_KILL = 25  # of the model, on average
RUNS_PER_CUT_ANSWER = 10  # so that some kills are sure to hit a stream
CALLS_PER_429 = 40
ANSWER_PIECES, PIECE_SECONDS = 20, 0.02

DOCUMENTS = {
    "bees.md": "# Bees\n\nBees sleep in their hive.\n\nThey make honey.",
    "cats.md": "# Cats\n\nThey hunt mice.\n\nCats sleep sixteen hours a day.",
    "wild/owls.txt": "Owls sleep by day.",
    "stones.md": "# Stones\n\nGranite is hard.",
}

# The agent, with a journal outside the process: a line before the function of a step runs, one if
# it raises an error, and one after the library has said that its result is stored.
JOURNALED_AGENT = """
import functools, json, os, vectord
journal = os.open(os.environ["JOURNAL"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
step = vectord.RunningTask.step

def journaled_step(task, name, function, *arguments):
    def note(what):
        os.write(journal, json.dumps([task.id, name, what, task.attempt]).encode() + b"\\n")

    @functools.wraps(function)
    def journaled(*arguments):
        note("ran")
        try:
            return function(*arguments)
        except Exception:
            note("raised")
            raise

    result = step(task, name, journaled, *arguments)
    note("stored")
    return result

vectord.RunningTask.step = journaled_step
import agent
agent.main()
"""


@pytest.fixture
def environment(tmp_path: Path) -> dict[str, str]:
    """The variables of an agent that has the documents above, and no model."""
    for name, text in DOCUMENTS.items():
        file = tmp_path / "documents" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("OPENAI_", "MODEL"))}
    return {**inherited, "DOCUMENTS": str(tmp_path / "documents"), "PYTHONDONTWRITEBYTECODE": "1"}


@needs_model
@pytest.mark.long
def test_without_a_model(server: vectord.Server, environment: dict[str, str]) -> None:
    environment["VECTORD_URL"] = server.url

    def ask(*arguments: str, typed: str = "") -> str:
        command = [sys.executable, EXAMPLE / "ask.py", *arguments]
        done = subprocess.run(
            command, env=environment, input=typed, capture_output=True, text=True, check=False, timeout=GIVE_UP_SECONDS
        )
        return done.stderr if done.returncode else done.stdout.partition("Answer:\n")[2]

    with subprocess.Popen([sys.executable, EXAMPLE / "agent.py"], env=environment) as agent:
        try:
            assert ask("Who makes honey?", typed="y\n") == "They make honey. [bees.md]\n"
            assert ask("Is granite hard?", "--yes") == (
                "Granite is hard. [stones.md]\n\nYou asked before: Who makes honey?\n"
            )
            assert ask("Is granite hard?", "--yes", "--user", "ada") == "Granite is hard. [stones.md]\n"
            assert "not approved" in ask("Who hunts mice?", typed="n\n")
            assert "say nothing" in ask("Why is Mars red?")
        finally:
            agent.terminate()
    assert agent.returncode == 0


@pytest.mark.usefixtures("killable")
@needs_model
@pytest.mark.long
def test_runs_survive_kills(tmp_path: Path, environment: dict[str, str]) -> None:
    seed = int(os.environ.get("RESEARCH_SEED") or random.randrange(2**32))
    print(f"RESEARCH_SEED={seed}", flush=True)
    journal = tmp_path / "journal"
    started = time.monotonic()
    with contextlib.ExitStack() as stack:
        users = ThreadPoolExecutor(USERS)
        stack.callback(users.shutdown, wait=False, cancel_futures=True)
        cluster = stack.enter_context(contextlib.closing(Cluster(tmp_path)))
        client = stack.enter_context(vectord.Client(cluster.urls, retry_seconds=GIVE_UP_SECONDS))
        # Each kill costs the worker's tasks an attempt. Leases that got lost must expire.
        client.queues.set("research", max_attempts=100, lease_seconds=10, backoff={"initial_ms": 50, "factor": 1})
        client.memories("research").create()

        crew = stack.enter_context(contextlib.closing(Crew()))
        model = stack.enter_context(contextlib.closing(Model(random.Random(seed), crew.kill)))
        environment.update(
            VECTORD_URL=",".join(cluster.urls), JOURNAL=str(journal), OPENAI_BASE_URL=model.url, MODEL="script"
        )
        crew.start(environment)

        runs = [users.submit(use, client, number) for number in range(RUNS)]

        def answers_begun(count: int) -> bool:
            assert crew.failures == [], "workers ended by themselves"
            for run in runs:
                if run.done():
                    run.result()  # raises what went wrong
            return len(model.answered) >= count

        for kill in range(1, LEADER_KILLS + 1):
            eventually("enough answers", lambda kill=kill: answers_begun(RUNS * kill // (LEADER_KILLS + 1)))
            cluster.kill_leader()
        ended = [run.result(GIVE_UP_SECONDS) for run in runs]
        crew.close()

        stored: dict[tuple[str, str], int] = {}
        for number, (run_id, _) in enumerate(ended):
            stored |= check_run(client, number, run_id)
        interrupted = check_journal(journal, stored)

    restarts = sum(restarts for _, restarts in ended)
    print(
        f"{RUNS} runs ended in {time.monotonic() - started:.0f} s, with {crew.kills} killed workers, "
        f"{LEADER_KILLS} killed leaders and {model.refusals} answers 429. None of {len(stored)} stored steps ran "
        f"again; {interrupted} executions ended before they were stored, and {restarts} streams started over."
    )
    assert crew.failures == [], "workers ended by themselves"
    assert crew.kills > 0 and interrupted > 0, "the test has disturbed nothing"


def use(client: vectord.Client, number: int) -> tuple[str, int]:
    """Does what a user does. Returns the id of the run, and how often its stream started over."""
    request = {"question": f"Who sleeps where? (run {number})", "user": f"user {number}"}
    run_id = client.tasks.submit("research", request, type="research")
    while (task := client.tasks.get(run_id)).status != "input_required":
        assert task.status not in ("completed", "failed", "cancelled"), task
        time.sleep(0.1)
    while client.tasks.get(run_id).status == "input_required":
        with contextlib.suppress(vectord.Unavailable):  # the answer may or may not have arrived
            client.tasks.answer(run_id, "yes", attempt=task.attempt)
            break

    live = list(client.tasks.stream(run_id))
    replies = check_stream(live)
    assert "".join(replies[-1]) == client.tasks.result(run_id)
    assert len(replies[-1]) == ANSWER_PIECES
    assert list(client.tasks.stream(run_id))[:-1] == live[:-1], "a later reader sees something else"
    return run_id, len(replies) - 1


def check_stream(events: Iterable[Any]) -> list[list[str]]:
    """Returns the pieces of each attempt, which must be the start of one reply of the model."""
    question, *output, end = events
    assert (question.type, end.type, end.status) == ("question", "end", "completed")
    replies: list[list[str]] = [[]]
    for event in output:
        assert event.type in ("chunk", "attempt") and event.step == "answer", event
        if event.type == "attempt":
            replies.append([])
        else:
            replies[-1].append(event.chunk)
    for pieces in filter(None, replies):
        call = pieces[0].partition(".")[0]
        assert pieces == [f"{call}.{i} " for i in range(len(pieces))]
    return replies


def check_run(client: vectord.Client, number: int, run_id: str) -> dict[tuple[str, str], int]:
    """Checks that a run did everything once. Returns the attempt that stored each step."""
    run = client.runs.wait(run_id, timeout=GIVE_UP_SECONDS)
    assert run.status == "completed"
    assert [(task.type, task.status) for task in run.tasks] == [("research", "completed")] + 3 * [("read", "completed")]
    [memory] = client.memories("research").list(user_id=f"user {number}")
    assert memory.text.endswith(client.tasks.result(run_id))

    steps = [(task.task_id, step) for task in run.tasks for step in client.tasks.steps(task.task_id)]
    assert all(step.status == "completed" for _, step in steps)
    assert collections.Counter(step.kind for _, step in steps) == {"function": 6, "task": 3, "question": 1}
    return {(task_id, step.name): step.attempt for task_id, step in steps if step.kind == "function"}


def check_journal(journal: Path, stored: dict[tuple[str, str], int]) -> int:
    """Checks that no stored step ran again. Returns how many executions were not stored."""
    attempts: dict[tuple[str, str, str], list[int]] = collections.defaultdict(list)
    for line in journal.read_text().splitlines():
        task_id, name, what, attempt = json.loads(line)
        attempts[task_id, name, what].append(attempt)
    assert {(task_id, name) for task_id, name, _ in attempts} == stored.keys()

    interrupted = 0
    for (task_id, name), attempt in stored.items():
        ran, confirmed = attempts[task_id, name, "ran"], attempts[task_id, name, "stored"]
        story = f"step {name!r} of {task_id} is stored from attempt {attempt}, ran in {ran}, returned in {confirmed}"
        assert max(ran) == attempt, story
        for failed in attempts[task_id, name, "raised"]:  # only such a try is repeated within an attempt
            ran.remove(failed)
        assert attempt in ran and len(set(ran)) == len(ran), story
        # Otherwise a step was lost or replaced after the worker had relied on it.
        assert min(confirmed) >= attempt, story
        interrupted += len(ran) - 1
    return interrupted


class Crew:
    """Workers that start again when they are killed. Each sends the model its number as the key."""

    def __init__(self) -> None:
        self.kills = 0
        self.failures: list[int] = []  # the exit codes of workers that nobody killed
        self._lock = threading.Lock()  # guards the fields above and below
        self._closed = False
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, environment: dict[str, str]) -> None:
        for number in range(WORKERS):
            threading.Thread(target=self._supervise, args=(number, environment), daemon=True).start()

    def _supervise(self, number: int, environment: dict[str, str]) -> None:
        variables = {**environment, "OPENAI_API_KEY": str(number)}
        while True:
            with self._lock:
                if self._closed:
                    return
                process = subprocess.Popen([sys.executable, "-c", JOURNALED_AGENT], cwd=EXAMPLE, env=variables)
                self._processes[number] = process
            code = process.wait()
            with self._lock:
                if code != -signal.SIGKILL:
                    self.failures.append(code)
                elif not self._closed:
                    self.kills += 1

    def kill(self, number: int) -> None:
        with self._lock:
            if process := self._processes.get(number):
                process.kill()

    def close(self) -> None:
        with self._lock:
            self._closed = True
        for process in self._processes.values():
            process.kill()
            process.wait()


class Model:
    """An endpoint with OpenAI's chat API that never says the same twice, and causes the trouble.

    Its calls set the pace of the kills, so a slow machine gets as many as a fast one.
    """

    def __init__(self, luck: random.Random, kill: Callable[[int], None]) -> None:
        self.refusals = 0
        self.answered: set[str] = set()  # the questions whose answers have begun
        self._lock = threading.Lock()  # guards the fields above and below
        self._luck = luck
        self._calls = 0
        self._kill = kill
        reply = self._reply

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                with contextlib.suppress(ConnectionError, json.JSONDecodeError):  # the worker was killed
                    reply(self)

            def log_message(self, format: str, *args: Any) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.socket.listen(128)
        self.url = f"http://127.0.0.1:{self._server.server_port}/v1"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def _reply(self, request: BaseHTTPRequestHandler) -> None:
        body = json.loads(request.rfile.read(int(request.headers["Content-Length"] or 0)))
        assert (request.path, body["model"]) == ("/v1/chat/completions", "script")
        material = json.loads(body["messages"][-1]["content"])
        with self._lock:
            self._calls += 1
            call, cut = self._calls, False
            if self._luck.randrange(CALLS_PER_KILL) == 0:
                # Any worker at any moment, also between its steps and while it starts.
                threading.Timer(self._luck.uniform(0, 0.5), self._kill, [self._luck.randrange(WORKERS)]).start()
            refuse = call % CALLS_PER_429 == CALLS_PER_429 // 4
            self.refusals += refuse
            if not refuse and "findings" in material and material["question"] not in self.answered:
                cut = len(self.answered) % RUNS_PER_CUT_ANSWER == 0
                self.answered.add(material["question"])
        request.send_response(429 if refuse else 200)
        request.send_header(*(("Retry-After", "1") if refuse else ("Content-Type", "text/event-stream")))
        request.end_headers()
        if refuse:
            return

        if "documents" in material:
            pieces = [f"{name}\n" for name in material["documents"]]
        else:
            pieces = [f"{call}.{i} " for i in range(ANSWER_PIECES if "findings" in material else 3)]
        for i, piece in enumerate(pieces):
            if cut and i == len(pieces) // 2:
                self._kill(int(request.headers["Authorization"].removeprefix("Bearer ")))
            request.wfile.write(f"data: {json.dumps({'choices': [{'delta': {'content': piece}}]})}\n\n".encode())
            time.sleep(PIECE_SECONDS)  # a model takes its time
        request.wfile.write(b"data: [DONE]\n\n")

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
