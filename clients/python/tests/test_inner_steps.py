"""Steps that have steps and waits of their own, as the tools of agents do, and delegation."""

import asyncio
import contextlib
from typing import Any

import pytest
from agent_task import AgentTask, working
from conftest import eventually, needs_model

import vectord
from vectord import AsyncRunningTask, RunningTask, StepPolicy

OUTER = StepPolicy(has_steps=True)


class Bill(list[str]):
    def pay(self, what: str) -> str:
        self.append(what)
        return what


def test_outer_step_waits(client: vectord.Client, queue: str) -> None:
    bill = Bill()

    def tool(task: RunningTask, item: str) -> str:
        task.step("reserve", bill.pay, f"reserve {item}")
        answer = task.ask("Buy it?")
        return task.step("buy", bill.pay, f"{answer} {item}")

    def main(task: RunningTask) -> list[str]:
        return [task.step(item, tool, task, item, policy=OUTER) for item in ("tea", "milk")]

    with working(queue, main):
        task = AgentTask(client, queue)
        for item in "tea", "milk":
            [name] = eventually("a question", lambda: [one for one in task.questions() if one.startswith(item)])  # noqa: B023
            task.answer(name, "buy")
        assert task.result() == ["buy tea", "buy milk"]

    assert bill == ["reserve tea", "buy tea", "reserve milk", "buy milk"]
    steps = client.tasks.steps(task.id)
    assert [(step.name, step.within) for step in steps[:2]] == [("tea", None), ("tea > reserve", "tea")]


def test_waiting_step_lets_its_sibling_finish(client: vectord.Client, queue: str) -> None:
    bill = Bill()

    async def main(task: AsyncRunningTask) -> list[str]:
        asking = asyncio.Event()

        async def ask() -> str:
            asking.set()
            with contextlib.suppress(BaseException):  # as some frameworks do
                return await task.ask("Well?", name="well")
            return "swallowed"

        async def work() -> str:
            await asking.wait()
            bill.pay("outside of inner steps")
            return await task.step("pay", bill.pay, "inside")

        return list(await asyncio.gather(task.step("a", ask, policy=OUTER), task.step("b", work, policy=OUTER)))

    with working(queue, main):
        task = AgentTask(client, queue)
        task.answer("a > well", "yes")
        assert task.result() == ["yes", "inside"]
    assert bill == ["outside of inner steps", "inside"]


def test_waiting_step_ends_before_its_slow_sibling(client: vectord.Client, queue: str) -> None:
    """Otherwise the sibling would use up the timeout of the step, or of the framework's tool."""
    bill = Bill()

    async def main(task: AsyncRunningTask) -> list[Any]:
        has_left = asyncio.Event()

        async def prepare() -> None:
            for part in "abc":
                await task.step(part, bill.pay, part)

        async def ask() -> str:
            try:
                answer, _ = await asyncio.gather(task.ask("Well?", name="well"), prepare())
                return answer
            finally:
                has_left.set()

        async def go_on() -> str:
            await task.step("slow", has_left.wait)
            return await task.step("next", bill.pay, "next")

        return list(await asyncio.gather(task.step("ask", ask, policy=OUTER), go_on()))

    with working(queue, main):
        task = AgentTask(client, queue)
        eventually("the question", task.questions)
        eventually("all other steps", lambda: bill == ["a", "b", "c", "next"])
        task.answer("ask > well", "yes")
        assert task.result() == ["yes", "next"]
    assert len(bill) == 4


def test_retry_and_rerun_of_outer_step(client: vectord.Client, queue: str) -> None:
    bill = Bill()
    errors = [ConnectionError("after the payment")]

    async def main(task: AsyncRunningTask) -> str:
        async def tool(depth: int) -> str:
            if depth:  # the names get longer than a name may be
                return await task.step("x" * 60, tool, depth - 1, policy=OUTER)

            await task.step("first", bill.pay, "first")
            await task.step("second", bill.pay, "second")
            if errors:
                raise errors.pop()
            return "done"

        return await tool(3)

    with working(queue, main):
        task = AgentTask(client, queue)
        assert task.result() == "done"
        assert bill == ["first", "second"]

        client.tasks.rerun(task.id, step=task.steps()[-1])
        assert task.result() == "done"
        assert bill == ["first", "second", "second"]


def test_error_of_inner_step_is_final(client: vectord.Client, queue: str) -> None:
    bill = Bill()

    def fail() -> None:
        raise ConnectionError("down")

    def main(task: RunningTask) -> None:
        def tool() -> None:
            bill.pay("tool")
            task.step("call", fail, policy=StepPolicy(retries=0))

        task.step("tool", tool, policy=OUTER)

    with working(queue, main):
        assert AgentTask(client, queue).failure().code == "ConnectionError"
    assert bill == ["tool"]


def test_answer_with_details(client: vectord.Client, queue: str) -> None:
    def main(task: RunningTask) -> Any:
        return task.ask("Pay?", name="pay", choices=["yes", "no"], details={"no": {"why": "string"}})

    with working(queue, main):
        task = AgentTask(client, queue)
        with pytest.raises(vectord.InvalidRequest, match="has no field"):
            task.answer("pay", {"type": "yes", "why": "cheap"})

        task.answer("pay", {"type": "no", "why": "dear"})
        assert task.result() == {"type": "no", "why": "dear"}


def test_retracted_text_reaches_no_later_reader(client: vectord.Client, queue: str) -> None:
    def main(task: RunningTask) -> None:
        task.step("draft", lambda: task.stream("secret", source="writer"))
        task.retract("draft")
        task.step("refusal", lambda: task.stream("No.", source="guard"))

    with working(queue, main):
        task = AgentTask(client, queue)
        task.result()
    assert [(event.source, event.chunk) for event in client.tasks.stream(task.id) if event.chunk] == [("guard", "No.")]


@needs_model
def test_delegation(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue, concurrency=1)  # so waiting must hold no place

    @worker.task(description="Pays money back, and books trips")
    def main(task: RunningTask) -> list[str]:
        results = [task.delegate("refund", "Pay the money for order 7 back")]
        try:
            task.delegate("poem", "Compose a sonnet about autumn leaves")
        except vectord.ChildFailed as e:
            results.append(f"{e.error.code}: {e.error.message}")
        return results

    @worker.task(description="Refunds payments for orders")
    def refund(job: str) -> str:
        return f"done: {job}"

    with worker:
        assert AgentTask(client, queue).result() == [
            "done: Pay the money for order 7 back",
            "no_eligible_agent: nobody fits this job. There are functions for: refund",
        ]


@pytest.mark.parametrize("is_replayed", [False, True])
def test_failed_task_names_the_innermost_step(client: vectord.Client, queue: str, is_replayed: bool) -> None:
    def refuse() -> None:
        raise vectord.Fail("no")

    def main(task: RunningTask) -> None:
        try:
            task.step("agent", lambda: task.step("tool", task.step, "pay", refuse, policy=OUTER), policy=OUTER)
        except vectord.Fail:
            if is_replayed:
                task.sleep("replay", 0.001)
            raise

    with working(queue, main):
        assert AgentTask(client, queue).failure().step == "agent > tool > pay"


def test_error_in_a_handler_names_its_own_step(client: vectord.Client, queue: str) -> None:
    """The first error is the context of the second, but its step is no inner one."""

    def refuse() -> None:
        raise vectord.Fail("no")

    async def main(task: AsyncRunningTask) -> None:
        try:
            await task.step("first", refuse)
        except vectord.Fail as e:
            first = e

            def fallback() -> None:
                raise vectord.Fail("neither") from first

            await task.step("fallback", fallback, policy=OUTER)

    with working(queue, main):
        assert AgentTask(client, queue).failure().step == "fallback"
