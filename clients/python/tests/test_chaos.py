"""Tasks survive crashes of workers and of the server."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from conftest import eventually, needs_model

import vectord

KINDS = ("research", "write", "translate", "review")
TASKS, WORKERS = 200, 6


class Crew:
    """Workers that start again whenever they crash."""

    def __init__(self, url: str) -> None:
        self.crashes = 0
        self._ending = False
        self._url = url
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._threads = [threading.Thread(target=self._supervise, args=(i,)) for i in range(WORKERS)]
        for thread in self._threads:
            thread.start()

    def _supervise(self, number: int) -> None:
        program = Path(__file__).with_name("crew.py")
        while not self._ending:
            process = subprocess.Popen([sys.executable, program], env={**os.environ, "VECTORD_URL": self._url})
            self._processes[number] = process
            if process.wait() != 0:
                self.crashes += 1

    def end(self) -> None:
        self._ending = True
        while any(thread.is_alive() for thread in self._threads):
            for process in self._processes.values():
                process.terminate()
            for thread in self._threads:
                thread.join(0.1)


@pytest.mark.usefixtures("killable")
@needs_model
@pytest.mark.long
def test_tasks_survive_chaos(tmp_path: Path, port: int) -> None:
    server = vectord.local(tmp_path, port=port)
    client = vectord.Client(server.url)
    client.memories("findings").create()
    client.queues.set("crew", backoff={"initial_ms": 10, "factor": 1}, max_attempts=10)
    crew = Crew(server.url)
    try:
        for round in (1, 2):
            tasks = [
                vectord.NewTask(
                    type=KINDS[i % 4], text=f"{KINDS[i % 4]} topic {i}", payload={"topic": f"topic {i}", "round": round}
                )
                for i in range(TASKS)
            ]
            ids = client.tasks.submit_many("crew", tasks)
            eventually(
                "some results", lambda: client.tasks.count(queue="crew", status="completed") >= TASKS * (round - 0.6)
            )
            server.process.kill()
            server.process.wait()
            server = vectord.local(tmp_path, port=port)
            expected = [f"topic {i} was learned by {KINDS[i % 4]}" for i in range(TASKS)]
            assert client.tasks.results(ids) == expected
    finally:
        crew.end()
        client.close()
        server.stop()
    assert crew.crashes > 0
