"""The Python program for replay_test.go, which describes its functions."""

import asyncio
import dataclasses
import json
import os
import threading

import vectord
from vectord import AsyncRunningTask, RunningTask, StepPolicy

config = json.loads(os.environ["REPLAY_PROGRAM"])
NEW = config["new"]
client = vectord.Client(config["url"])
worker = vectord.Worker(config["queue"], url=config["url"], version=config["version"], processes=config["processes"])


def effect(name: str) -> None:
    with open(config["effects"], "a") as file:
        file.write(name + "\n")


def charge(cents: int) -> int:
    effect("charge")
    return cents


def pay(cents: int) -> int:
    effect("pay")
    return cents


def ship() -> None:
    effect("ship")


def hang() -> None:
    effect("hang")
    threading.Event().wait()


@dataclasses.dataclass
class Receipt:
    id: str


def finish(task: RunningTask) -> None:
    task.ask("Ship it?", name="approval")
    task.step("ship", ship)


@worker.task
def same(task: RunningTask) -> None:
    task.step("charge", charge, 950)
    task.spawn("child", "nobody", queue="elsewhere")
    finish(task)


@worker.task
async def parallel(task: AsyncRunningTask) -> None:
    async def branch(name: str) -> None:
        await task.step(name, charge, len(name))
        await task.ask("Ship it?", name=f"approval of {name}")
        await task.step(f"ship {name}", ship)

    await asyncio.gather(branch("a"), branch("bb"))


@worker.task
def running(task: RunningTask) -> None:
    task.step("charge", charge, 950)
    task.step("hang", hang)


@worker.task
def undoing(task: RunningTask) -> None:
    task.step("charge", charge, 950)
    try:
        finish(task)
    except vectord.Stopped:
        task.step("refund", pay, -950)
        raise


@worker.task
def outer(task: RunningTask) -> None:
    def tool() -> None:
        effect("outer")
        task.step("charge", charge, 950)
        finish(task)

    task.step("tool", tool, policy=StepPolicy(has_steps=True))


@worker.task
def renamed(task: RunningTask) -> None:
    task.step("payment" if NEW else "charge", charge, 950)
    finish(task)


@worker.task
def rewritten(task: RunningTask) -> None:
    task.step("payment" if NEW else "charge", pay if NEW else charge, 950)
    finish(task)


@worker.task
def declared_renamed(task: RunningTask) -> None:
    task.step("payment" if NEW else "charge", charge, 950, policy=StepPolicy(renamed_from="charge" if NEW else None))
    finish(task)


@worker.task
def declared_new(task: RunningTask) -> None:
    if NEW:
        task.step("fee", pay, 10, policy=StepPolicy(new=True))
    task.step("charge", charge, 950)
    finish(task)


@worker.task
def moved(task: RunningTask) -> None:
    if NEW:
        task.ask("Ship it?", name="approval")
        task.step("payment", pay, 950)
    else:
        task.step("charge", charge, 950)
        finish(task)


@worker.task
def new_child(task: RunningTask) -> None:
    if NEW:
        task.spawn("audit", "nobody", 1, queue="elsewhere", new=True)
    task.step("charge", charge, 950)
    finish(task)


@worker.task
def renamed_child(task: RunningTask) -> None:
    task.spawn("helper" if NEW else "child", "somebody" if NEW else "nobody", queue="elsewhere")
    finish(task)


@worker.task
def removed(task: RunningTask) -> None:
    if not NEW:
        task.step("fee", pay, 10)
    task.step("charge", charge, 950)
    finish(task)


@worker.task
def other_input(task: RunningTask) -> None:
    task.step("charge", charge, 1000 if NEW else 950)
    finish(task)


@worker.task
def other_result(task: RunningTask) -> None:
    task.step("charge", charge, 950, returns=Receipt if NEW else int)
    finish(task)


@worker.task
def raises(task: RunningTask) -> None:
    task.step("charge", charge, 950)
    if NEW:
        raise ValueError("no \x1b[2J way")
    finish(task)


@worker.task
def writes(task: RunningTask) -> None:
    client.states.get("greeting")
    task.step("charge", charge, 950)
    if NEW:
        client.states.set("greeting", "bye")
    finish(task)


def gone(task: RunningTask) -> None:
    finish(task)


if not NEW:
    worker.task(gone)

if __name__ == "__main__":
    client.queues.change(config["queue"], max_attempts=9 if NEW else 3)
    worker.run()
