"""The coordinator of a help desk, and two of its specialists."""

import os

from pydantic_ai import Agent, RunContext
from stand_in import stand_in

import vectord
from vectord.pydantic_ai import VectordDurability, delegation_tool

client = vectord.AsyncClient()
worker = vectord.Worker("desk")

coordinator = Agent(
    os.environ.get("MODEL") or stand_in,
    name="coordinator",
    deps_type=str,
    tools=[delegation_tool()],
    capabilities=[VectordDurability()],
)


@coordinator.instructions
def instructions(context: RunContext[str]) -> str:
    return f"You work at the help desk of a shop. Delegate each request of the customer.\n\n{context.deps}"


@worker.task
async def chat(message: dict[str, str], task: vectord.AsyncRunningTask) -> str:
    memory = client.memory(user_id=message["user"])
    known = await task.step("recall", memory.recall, message["text"])

    result = await coordinator.run(message["text"], deps=known)

    await task.step("remember", memory.remember, [{"role": "user", "content": message["text"]}])
    return result.output


@worker.task(description="Pays money back", examples=["I want a refund", "I was charged twice"])
def refund(job: str, task: vectord.RunningTask) -> str:
    if task.ask("Shall we pay the money back to your card?", choices=["yes", "no"]) == "no":
        return "Nothing was refunded."

    task.step("pay", print, f"paying for: {job}", flush=True)  # once, whatever crashes afterwards
    return "The money is on its way."


@worker.task(description="Explains how to use and clean products", examples=["how do I descale the kettle?"])
def advise(job: str) -> str:
    return "Boil it with a spoon of citric acid, and rinse it twice."


worker.run()
