"""Branches of an event loop get their outcomes in the same order in each run. test/workers does the
same for threads."""

import asyncio
import collections
import itertools
import math
import random
import uuid
from collections.abc import Awaitable, Callable

import httpx
import pytest
from conftest import eventually
from test_steps import end_of, worker_of

import vectord
from vectord import AsyncRunningTask
from vectord._worker.journal import turns

Job = Callable[[str], Awaitable[str]]


async def chains(job: Job) -> object:
    async def chain(name: str) -> list[str]:
        return [await job(f"{name}{i}") for i in range(3)]

    return await asyncio.gather(*map(chain, "abc"))


async def semaphore(job: Job) -> object:
    permits = asyncio.Semaphore(2)

    async def limited(name: str) -> list[str]:
        async with permits:
            first = await job(name)
        return [first, await job(f"after {name}")]

    async with asyncio.TaskGroup() as group:
        branches = [group.create_task(limited(name)) for name in "abcde"]
    return [branch.result() for branch in branches]


async def pool(job: Job) -> object:
    left = collections.deque("abcdefgh")

    async def work(ticks: int) -> list[str]:
        results = []
        while left:
            results.append(await job(left.popleft()))
            for _ in range(ticks):
                await asyncio.sleep(0)
        return results

    return await asyncio.gather(work(5), work(0), work(2))


async def as_completed(job: Job) -> object:
    branches = [asyncio.create_task(job(name)) for name in "abcde"]
    return [await next_one for next_one in asyncio.as_completed(branches)]


async def race(job: Job) -> object:
    branches = [asyncio.create_task(job(name)) for name in "abcd"]
    done, _ = await asyncio.wait(branches, return_when=asyncio.FIRST_COMPLETED)
    ordered = await job("order from " + " ".join(sorted(one.result() for one in done)))
    return ordered, await asyncio.gather(*branches)


def check(client: vectord.Client, queue: str, shape: Callable[[Job], Awaitable[object]], seed: int) -> None:
    """Names steps by a counter alone. Some jobs sleep, and replays are slow between steps."""
    rng, paid, results = random.Random(seed), [], []

    async def pay(what: str) -> str:
        await asyncio.sleep(rng.random() / 100)
        paid.append(what)
        return what

    async def main(task: AsyncRunningTask) -> None:
        numbers = itertools.count()

        async def job(what: str) -> str:
            number = next(numbers)
            if task.attempt > 1 and task.has_step(f"pay {number}") and rng.random() < 0.3:
                await asyncio.to_thread(lambda: None)
            result = await task.step(f"pay {number}", pay, what)
            if shape is not race and random.Random(f"{seed} {what}").random() < 0.2:
                await task.sleep(f"nap {what}", 0.001)
            return result

        results.append(await shape(job))
        await task.sleep("replay", 0)

    with worker_of(queue, main):
        id = client.tasks.submit(queue)
        eventually("an end", lambda: (task := client.tasks.get(id)).parked or task.status in ("completed", "failed"))
    assert client.tasks.get(id).error is None, f"seed {seed}"
    assert len(paid) == len(set(paid)), f"seed {seed}"
    assert results[0] == results[1], f"seed {seed}"


SHAPES = [chains, semaphore, pool, as_completed, race]


@pytest.mark.parametrize("shape", SHAPES)
def test_order(client: vectord.Client, queue: str, shape: Callable[[Job], Awaitable[object]]) -> None:
    check(client, queue, shape, 1)


@pytest.mark.long
@pytest.mark.parametrize("shape", SHAPES)
def test_many_orders(client: vectord.Client, queue: str, shape: Callable[[Job], Awaitable[object]]) -> None:
    for seed in range(2, 22):
        check(client, f"{queue}-{seed}", shape, seed)


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "PATIENCE_SECONDS", 0.2)


@pytest.mark.usefixtures("impatient")
def test_permits_in_another_order(client: vectord.Client, queue: str) -> None:
    """The holders of the permits wait for steps that need the permits. The run must still go on."""
    paid: list[int] = []

    async def main(task: AsyncRunningTask) -> None:
        permits = asyncio.Semaphore(2)

        async def pay(number: int) -> None:
            async with permits:
                await task.step(f"pay {number}", paid.append, number)

        await asyncio.gather(*map(pay, range(4) if task.attempt == 1 else reversed(range(6))))
        await task.sleep("replay", 0)
        await task.step("last", lambda: paid.append(9))

    with worker_of(queue, main):
        assert end_of(client, client.tasks.submit(queue)).status == "completed"
    assert sorted(paid) == [0, 1, 2, 3, 4, 5, 9]


@pytest.mark.usefixtures("impatient")
def test_race_that_has_lost_its_winner_parks(client: vectord.Client, queue: str) -> None:
    shipped: list[str] = []
    has_shipped = asyncio.Event()

    async def quote(carrier: str) -> str:
        if carrier == "slow":
            await has_shipped.wait()
        return carrier

    def ship(carrier: str) -> None:
        shipped.append(carrier)
        has_shipped.set()

    async def main(task: AsyncRunningTask) -> None:
        async def ask(carrier: str) -> str:
            if task.attempt > 1 and carrier == "quick":
                await asyncio.Event().wait()  # it cannot connect
            return await task.step(carrier, quote, carrier)

        quotes = [asyncio.create_task(ask(carrier)) for carrier in ("quick", "slow")]
        done, others = await asyncio.wait(quotes, return_when=asyncio.FIRST_COMPLETED)
        winner = done.pop().result()
        await task.step(f"ship with {winner}", ship, winner)
        await asyncio.wait(others, timeout=None if task.attempt == 1 else 0)
        await task.sleep("replay", 0)

    with worker_of(queue, main):
        id = client.tasks.submit(queue)
        eventually("the parking or a second parcel", lambda: client.tasks.get(id).parked or len(shipped) > 1)
    assert shipped == ["quick"]


def test_rerun_of_one_step_in_a_pool(client: vectord.Client, queue: str) -> None:
    """The repeated step ends after all others, although some of them began only after it."""
    paid: list[str] = []

    async def main(task: AsyncRunningTask) -> None:
        async def chain(name: str) -> None:
            for i in range(3):
                await task.step(f"{name}{i}", paid.append, f"{name}{i}")

        await asyncio.gather(*map(chain, "ab"))

    with worker_of(queue, main):
        id = client.tasks.submit(queue)
        end_of(client, id)
        client.tasks.rerun(id, "a0", keep_later=True)
        assert end_of(client, id).status == "completed"
    assert paid[6:] == ["a0"]


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize(("name", "order", "paid"), [("charge", 7, []), ("charge card", 7, None), ("notify", 8, [8])])
def test_steps_of_the_first_release(
    client: vectord.Client, server: vectord.Server, queue: str, name: str, order: int, paid: list[int] | None
) -> None:
    """Its workers send no signatures, but this server gives their steps a version and an order."""

    def call(method: str, path: str, **body: object) -> dict:
        return httpx.request(method, server.url + path, json=body).raise_for_status().json()["result"]

    agent = f"old-{uuid.uuid4()}"
    queue = queue.replace(" ", "-")
    id = client.tasks.submit(queue)
    call("PUT", f"/agents/{agent}", queues=[queue], version="old")
    lease = call("POST", "/tasks/lease", agent_id=agent)["tasks"][0]["lease_id"]
    call("POST", f"/tasks/{id}/heartbeat", lease_id=lease, steps=[{"name": "charge", "input": {"order": 7}}])
    call("POST", f"/tasks/{id}/release", lease_id=lease)
    call("DELETE", f"/agents/{agent}")
    calls: list[int] = []

    def charge(order: int) -> None:
        calls.append(order)

    def main(task: vectord.RunningTask) -> None:
        task.step(name, charge, order)

    with worker_of(queue, main):
        eventually("an end", lambda: (task := client.tasks.get(id)).parked or task.status == "completed")
    assert (None if client.tasks.get(id).parked else calls) == paid


def test_timeout_during_a_hold_starts_no_fallback(client: vectord.Client, queue: str) -> None:
    paid: list[str] = []

    async def main(task: AsyncRunningTask) -> None:
        has_timed_out = asyncio.Event()

        async def payment() -> None:
            try:
                async with asyncio.timeout(0.1 if task.attempt == 2 else None):
                    await task.step("card", paid.append, "card")
            except TimeoutError:
                has_timed_out.set()
                await task.step("invoice", paid.append, "invoice")

        async def stock() -> None:
            if task.attempt == 2:
                await has_timed_out.wait()
            await task.step("stock", lambda: None)

        await asyncio.gather(payment(), stock())
        await task.sleep("replay", 0)

    with worker_of(queue, main):
        assert end_of(client, client.tasks.submit(queue)).status == "completed"
    assert paid == ["card"]


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("renamed_from", [None, "charge"])
def test_step_that_moves_into_another(client: vectord.Client, queue: str, renamed_from: str | None) -> None:
    paid: list[int] = []

    def old(task: vectord.RunningTask) -> None:
        task.step("charge", math.factorial, 7)
        task.receive("deployed")

    def new(task: vectord.RunningTask) -> None:
        def checkout() -> None:
            task.step("charge", math.factorial, 7, policy=vectord.StepPolicy(renamed_from=renamed_from))
            paid.extend(step.number for step in client.tasks.steps(task.id) if step.name.endswith("charge"))

        task.step("checkout", checkout, policy=vectord.StepPolicy(has_steps=True))

    old.__name__ = new.__name__ = "order"
    with worker_of(queue, old, version="old"):
        id = client.tasks.submit(queue)
        eventually("the wait", lambda: client.tasks.get(id).status == "blocked")
    client.tasks.send(id, True)
    with worker_of(queue, new, version="new"):
        eventually("an end", lambda: (task := client.tasks.get(id)).parked or task.status == "completed")
    assert paid == ([1] if renamed_from else [])
