"""A call in a graph gets its own result, in whichever order and however often calls come."""

import asyncio
import itertools
import uuid
from typing import Any

import pytest
from agent_task import AgentTask, Start
from agent_task import start as start
from conftest import eventually
from model_server import Call, ModelServer, Reply
from test_langgraph_run import Notes, functional, langchain, ledger, middleware, running, shopper, side_by_side
from test_langgraph_run import model as model

# isort: split
from langchain_core.messages import HumanMessage
from langchain_openai import ChatOpenAI

import vectord
from vectord._graphs import calls
from vectord.langgraph import VectordSaver, delegation_tool

long = pytest.mark.long


def this_task() -> vectord.AsyncRunningTask:
    task = vectord.current_task()
    assert isinstance(task, vectord.AsyncRunningTask)
    return task


def agent(prompt: str = "", **options: Any) -> Any:
    return langchain.create_agent(ChatOpenAI(model="stand-in"), system_prompt=prompt or None, **options)


async def answer(agent: Any, text: str) -> str:
    return (await agent.ainvoke({"messages": [HumanMessage(text, id=str(uuid.uuid4()))]}))["messages"][-1].text


def echo(model: ModelServer) -> None:
    """The model answers with its first message."""
    model.script = lambda request: Reply(request.body["messages"][0]["content"])


def call_once(model: ModelServer, tool: str, **arguments: Any) -> None:
    model.script = lambda r: Reply(r.results[0]) if r.results else Reply(calls=[Call(tool, arguments)])


def parking(task: AgentTask) -> str:
    eventually("parking", lambda: task.client.tasks.get(task.id).parked)
    return str(task.client.tasks.get(task.id).error)


def greet(name: str) -> str:
    ledger.add(name)
    return name


@pytest.mark.parametrize(
    "kind", ["input", "task", pytest.param("prompt", marks=long), pytest.param("sync", marks=long)]
)
def test_branches_in_another_order(start: Start, model: ModelServer, kind: str) -> None:
    """Bob comes first, and in the replay Alice does."""
    echo(model)
    orders = iter([["bob", "alice"], ["alice", "bob"]])

    async def call(name: str) -> str:
        if kind == "input":
            return await answer(agent(), name)
        if kind == "prompt":
            return await answer(agent(name), "Who are you?")
        if kind == "task":
            return await functional.task(greet)(name)
        return (await asyncio.to_thread(agent().invoke, {"messages": [name]}))["messages"][-1].text

    async def fan(_: Notes) -> Notes:
        order = next(orders)
        answers = dict(zip(order, await asyncio.gather(*map(call, order)), strict=True))
        await this_task().sleep("pause", 0.001)
        return {"notes": [answers]}

    assert start(running(side_by_side(fan), {"notes": []})).result() == {"notes": [{"alice": "alice", "bob": "bob"}]}
    assert len(model.requests) + len(ledger.lines()) == 2


@long
def test_new_call_before_a_stored_one(start: Start, model: ModelServer) -> None:
    echo(model)
    orders = iter([["bob"], ["alice", "bob"]])

    async def fan(_: Notes) -> Notes:
        answers = await asyncio.gather(*(answer(agent(), name) for name in next(orders)))
        await this_task().sleep("pause", 0.001)
        return {"notes": answers}

    assert start(running(side_by_side(fan), {"notes": []})).result() == {"notes": ["alice", "bob"]}
    assert len(model.requests) == 2


@long
@pytest.mark.parametrize("kind", ["graph", "task"])
def test_changed_input_parks(start: Start, model: ModelServer, monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    monkeypatch.setattr(calls, "PATIENCE_SECONDS", 0.01)
    echo(model)
    texts = map(str, itertools.count())

    async def node(_: Notes) -> None:
        await (answer(agent(), next(texts)) if kind == "graph" else functional.task(greet)(next(texts)))
        await this_task().sleep("pause", 0.001)

    assert "no longer makes an earlier call" in parking(start(running(side_by_side(node), {"notes": []})))
    assert len(model.requests) + len(ledger.lines()) == 1


@long
def test_calls_in_plain_steps(start: Start, model: ModelServer) -> None:
    """The replay skips the first step, and so its calls."""
    echo(model)

    async def twice(name: str) -> list[str]:
        return [await answer(agent(), name), await answer(agent(), name)]

    async def node(_: Notes) -> Notes:
        first = await this_task().step("first", twice, "alice")
        await this_task().sleep("pause", 0.001)
        return {"notes": first + await this_task().step("second", twice, "bob")}

    assert start(running(side_by_side(node), {"notes": []})).result() == {"notes": ["alice", "alice", "bob", "bob"]}
    assert len(model.requests) == 4


@long
def test_changed_prompt_keeps_the_answer(start: Start, model: ModelServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(calls, "DETAILS_PATIENCE_SECONDS", 0.01)
    echo(model)
    prompts = iter(["old", "new"])

    async def node(_: Notes) -> Notes:
        text = await answer(agent(next(prompts)), "Hi")
        await this_task().sleep("pause", 0.001)
        return {"notes": [text]}

    assert start(running(side_by_side(node), {"notes": []})).result() == {"notes": ["old"]}
    assert len(model.requests) == 1


@pytest.mark.parametrize(
    ("parts", "at_once"),
    [([60, 40], False), pytest.param([60, 40], True, marks=long), pytest.param([100, 100], False, marks=long)],
)
def test_middleware_calls_a_tool_twice(start: Start, model: ModelServer, parts: list[int], at_once: bool) -> None:
    async def pay(euros: int) -> str:
        """Pays."""
        charged = await this_task().step("charge", greet, str(euros))
        await this_task().sleep("pause", 0.001)
        return charged

    async def split(request: Any, handler: Any) -> Any:
        requests = [request.override(tool_call={**request.tool_call, "args": {"euros": euros}}) for euros in parts]
        results = await asyncio.gather(*map(handler, requests)) if at_once else [await handler(r) for r in requests]
        return results[0].model_copy(update={"content": " ".join(result.text for result in results)})

    call_once(model, "pay", euros=100)
    task = start(running(shopper(tools=[pay], middleware=[middleware.wrap_tool_call(split)])))
    assert (task.result(), ledger.lines()) == (" ".join(map(str, parts)), sorted(map(str, parts)))


@long
@pytest.mark.parametrize("kind", ["tool", "middleware"])
def test_two_jobs_in_one_call(client: vectord.Client, queue: str, model: ModelServer, kind: str) -> None:
    delegate = delegation_tool()
    jobs = ["refund order 1", "refund order 2", "refund order 2"]

    async def refund_all(job: str) -> str:
        """Refunds all orders."""
        return " | ".join([await delegate.ainvoke({"job": one}) for one in jobs])

    async def rephrase(request: Any, handler: Any) -> Any:
        assert (await handler(request)).status == "error"
        return await handler(request.override(tool_call={**request.tool_call, "args": {"job": jobs[0]}}))

    if kind == "tool":
        call_once(model, "refund_all", job="all")
        desk = agent(tools=[refund_all], checkpointer=VectordSaver())
    else:
        call_once(model, "delegate", job="Compose a sonnet about autumn leaves")
        desk = agent(tools=[delegate], middleware=[middleware.wrap_tool_call(rephrase)], checkpointer=VectordSaver())
        del jobs[1:]

    worker = vectord.Worker(queue)
    worker.task(type="main")(running(desk))
    worker.task(description="Pays money back", examples=["refund an order"])(greet)
    with worker:
        assert (AgentTask(client, queue).result(), ledger.lines()) == (" | ".join(jobs), jobs)


@pytest.mark.parametrize("kind", ["chat", pytest.param("subgraph", marks=long), pytest.param("called", marks=long)])
def test_rerun_that_keeps_later_steps(start: Start, model: ModelServer, kind: str) -> None:
    async def order() -> str:
        """Orders."""
        for name in ("mail", "pay"):
            await this_task().step(name, greet, name)
        return "ordered"

    call_once(model, "order")
    task = start(running(shopper(kind, tools=[order])))
    task.result()

    [mail] = [step for step in task.steps() if step.endswith("> mail")]
    for mails in (2, 3):
        task.client.tasks.rerun(task.id, mail, keep_later=True)
        assert (task.result(), ledger.lines(), len(model.requests)) == ("ordered", mails * ["mail"] + ["pay"], 2)
