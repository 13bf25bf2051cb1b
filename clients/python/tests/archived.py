"""The worker whose waiting tasks are in the archives of node/testdata/formats.

Each function finds a kettle, and then waits for the approval to pay for it. A later version of the
client must continue these tasks with this code, so do not change the functions.
"""

from __future__ import annotations

from typing import Any

import agents
import pydantic_ai
from agents.testing import ModelStep, ScriptedModel, assistant_message, function_call
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import interrupt

import vectord
import vectord.langgraph
import vectord.openai_agents
from vectord.pydantic_ai import VectordDurability

worker = vectord.Worker("python")


def find() -> str:
    return "found a kettle"


def pay() -> str:
    return "paid"


tools = [pydantic_ai.Tool(find), pydantic_ai.Tool(pay, requires_approval=True)]
shop = pydantic_ai.Agent("test", name="shop", tools=tools, capabilities=[VectordDurability()])


@worker.task(type="pydantic-ai")
async def with_pydantic_ai(wish: str) -> str:
    return (await shop.run(wish)).output


def call_each_tool(call: Any) -> list[Any]:
    turn = sum(item.get("type") == "function_call_output" for item in call.input)
    if turn < len(call.tools):
        return [function_call(call.tools[turn].name, {}, call_id=str(turn))]
    return [assistant_message("It is on its way.")]


@worker.task(type="openai-agents")
async def with_openai_agents(wish: str, task: vectord.AsyncRunningTask) -> str:
    model = ScriptedModel([ModelStep.respond(call_each_tool)] * 3)
    agent = agents.Agent(
        "shop", model=model, tools=[agents.function_tool(find), agents.function_tool(pay, needs_approval=True)]
    )
    return (await vectord.openai_agents.run(task, agent, wish)).final_output


def search(state: MessagesState) -> dict[str, Any]:
    return {"messages": [("ai", find())]}


def buy(state: MessagesState) -> dict[str, Any]:
    return {"messages": [("ai", pay() if interrupt("Pay?") == "approve" else "denied")]}


graph = StateGraph(MessagesState).add_sequence([search, buy]).add_edge(START, "search")
purchase = graph.compile(checkpointer=vectord.langgraph.VectordSaver())


@worker.task(type="langgraph")
async def with_langgraph(wish: str, task: vectord.AsyncRunningTask) -> str:
    return (await vectord.langgraph.run(task, purchase, {"messages": [wish]}))["messages"][-1].content


if __name__ == "__main__":
    agents.set_tracing_disabled(True)
    worker.run()
