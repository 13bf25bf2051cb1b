"""The differential test for plain steps, and that it notices a payment outside of them."""

import asyncio

import pytest
from patterns import Check, apay, check, pattern, pay
from model_server import Reply

import vectord

__all__ = ["check"]

OUTER = vectord.StepPolicy(has_steps=True)


@pattern(lambda _: Reply())
async def parallel_tools(task: vectord.AsyncRunningTask | None) -> list[str]:
    async def step(what: str) -> str:
        return await (apay(what) if task is None else task.step(what, apay, what, may_fail=True))

    async def tool(name: str) -> str:
        first = await step(f"{name} first")
        answer = "approve" if task is None else await task.ask("Go on?")
        return first + answer + await step(f"{name} second")

    calls = (tool(name) if task is None else task.step(name, tool, name, policy=OUTER) for name in "ab")
    return list(await asyncio.gather(*calls))


@pattern(lambda _: Reply())
def forgotten_step(task: vectord.RunningTask | None) -> str:
    pay("outside")
    return pay("inside") if task is None else task.step("inside", pay, "inside")


def test_steps_pay_once(check: Check) -> None:
    check.faults(parallel_tools)


def test_payment_outside_of_steps_is_noticed(check: Check) -> None:
    with pytest.raises(AssertionError, match="pay inside"):
        check.faults(forgotten_step)
