"""A web application with a client and a worker. test_isolation.py runs it under gunicorn."""

import os
from collections.abc import Callable
from typing import Any

import vectord

QUEUE = os.environ["QUEUE"]

client = vectord.Client()
client.queues.set(QUEUE, max_attempts=1)  # with --preload, this opens a connection before the fork
worker = vectord.Worker(QUEUE, concurrency=2, processes=int(os.environ["PROCESSES"]))


@worker.task
def echo(text: str, task: vectord.RunningTask) -> str:
    task.sleep("nap", 0)
    return task.step("echo", str, text)


def application(environment: dict[str, Any], respond: Callable[..., Any]) -> list[bytes]:
    result: str = client.tasks.result(client.tasks.submit(QUEUE, environment["PATH_INFO"]))
    respond("200 OK", [])
    return [result.encode()]
