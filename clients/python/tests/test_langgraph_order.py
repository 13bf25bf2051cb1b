"""A call in a graph gets its own result, in whichever order and however often calls come."""

import asyncio
import dataclasses
import datetime
import itertools
import threading
import uuid
import zoneinfo
from typing import Annotated, Any, TypedDict

import numpy
import pytest
from agent_task import AgentTask, Start
from agent_task import start as start
from conftest import eventually
from model_server import Call, ModelServer, Reply
from test_langgraph_run import (
    Notes,
    functional,
    graphs,
    langchain,
    ledger,
    lookup,
    middleware,
    running,
    shopper,
    side_by_side,
)
from test_langgraph_run import model as model

# isort: split
from langchain_core.messages import HumanMessage, ToolMessage
from langchain_openai import ChatOpenAI
from langgraph.cache.memory import InMemoryCache
from langgraph.channels import UntrackedValue  # pyright: ignore[reportMissingTypeStubs]
from langgraph.types import CachePolicy, interrupt

import vectord
from vectord._worker.journal import turns
from vectord.langgraph import VectordSaver, call_name, delegation_tool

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
    def is_parked() -> bool:
        now = task.client.tasks.get(task.id)
        assert now.status not in ("completed", "failed"), now.error
        return bool(now.parked)

    eventually("parking", is_parked)
    return str(task.client.tasks.get(task.id).error)


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "PATIENCE_SECONDS", 0.01)


def greet(name: str) -> str:
    ledger.add(name)
    return name


@pytest.mark.parametrize("kind", ["input", "task", pytest.param("named", marks=long), pytest.param("sync", marks=long)])
def test_branches_in_another_order(start: Start, model: ModelServer, kind: str) -> None:
    """Bob comes first, and in the replay Alice does."""
    echo(model)
    orders = iter([["bob", "alice"], ["alice", "bob"]])

    async def call(name: str) -> str:
        if kind == "input":
            return await answer(agent(), name)
        if kind == "named":
            with call_name(name):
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


@pytest.mark.parametrize(
    "kind", ["task", "graph", pytest.param("cached task", marks=long), pytest.param("blocking graph", marks=long)]
)
def test_calls_end_in_their_first_order(start: Start, kind: str) -> None:
    """The checkpointer has all results in the replay, and would return them in the order of the calls."""
    names, orders = ["alice", "bob", "carol"], []
    may_end = {name: threading.Event() for name in names}

    async def work(name: str) -> str:
        await asyncio.to_thread(may_end[name].wait)
        return greet(name)

    def inner(state: Notes) -> None:
        asyncio.run(work(state["notes"][0]))

    graph = graphs.StateGraph(Notes).add_node(inner).add_edge(graphs.START, "inner").compile()
    task = functional.task(work, cache_policy=CachePolicy() if kind == "cached task" else None)

    async def node(_: Notes) -> None:
        ended: list[str] = []

        async def call(name: str) -> None:
            if kind == "blocking graph":
                await asyncio.to_thread(graph.invoke, {"notes": [name]})
            else:
                await (graph.ainvoke({"notes": [name]}) if kind == "graph" else task(name))
            ended.append(name)
            may_end[names[names.index(name) - 1]].set()

        may_end["carol"].set()
        await asyncio.gather(*map(call, names))
        orders.append(ended)
        await this_task().sleep("pause", 0.001)

    start(running(side_by_side(node, cache=InMemoryCache()), {"notes": []})).result()
    assert ledger.lines() == names
    assert kind == "blocking graph" or orders == 2 * [["carol", "bob", "alice"]]  # threads keep no exact order


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("kind", ["task", pytest.param("graph", marks=long)])
def test_changed_call_in_a_pool_does_not_pay_again(start: Start, kind: str) -> None:
    """Two coroutines share a list of invoices, and one call has the time in its input. In the first
    run the second coroutine pays the invoices 2 to 4, so each of them follows another call."""
    clock, fourth_is_paid = itertools.count(), threading.Event()

    async def pay(invoice: int, at: int) -> None:
        if invoice == 1:
            await asyncio.to_thread(fourth_is_paid.wait)
        greet(str(invoice))
        if invoice == 4:
            fourth_is_paid.set()

    async def pay_first(state: Notes) -> None:
        await pay(*state["notes"])

    graph = graphs.StateGraph(Notes).add_node(pay_first).add_edge(graphs.START, "pay_first").compile()
    paid = functional.task(pay)

    async def node(_: Notes) -> None:
        invoices = [1, 2, 3, 4]

        async def clerk() -> None:
            while invoices:
                invoice = invoices.pop(0)
                at = next(clock) if invoice == 4 else 0
                await (paid(invoice, at) if kind == "task" else graph.ainvoke({"notes": [invoice, at]}))

        await asyncio.gather(clerk(), clerk())
        await this_task().sleep("pause", 0.001)

    task = start(running(side_by_side(node), {"notes": []}))
    assert "call_name" in parking(task)
    assert ledger.lines() == ["1", "2", "3", "4"]


@long
@pytest.mark.usefixtures("impatient")
def test_changed_input_of_a_retry_parks(start: Start) -> None:
    texts = map(str, itertools.count())

    async def node(_: Notes) -> None:
        await functional.task(greet)(next(texts))
        raise ConnectionError

    task = start(running(side_by_side(node), {"notes": []}, policy=vectord.StepPolicy(retries=1)))
    assert "does not reach a stored one" in parking(task)
    assert ledger.lines() == ["0"]


@long
@pytest.mark.parametrize("kind", ["graph", "task"])
def test_race_keeps_its_winner(start: Start, kind: str) -> None:
    """The loser comes first in the list, and has finished too before the replay."""
    has_won, winners = threading.Event(), []

    async def work(state: Notes) -> None:
        if state["notes"] == ["slow"]:
            await asyncio.to_thread(has_won.wait)

    graph = graphs.StateGraph(Notes).add_node(work).add_edge(graphs.START, "work").compile()

    async def call(name: str) -> str:
        if kind == "task":
            await functional.task(work)({"notes": [name]})
            return name

        async for _ in graph.astream({"notes": [name]}, stream_mode="values"):
            await asyncio.sleep(0.3 if winners and name == "quick" else 0)  # the replay reads it slowly
        return name

    async def node(_: Notes) -> None:
        runners = [asyncio.create_task(call(name)) for name in ("slow", "quick")]
        done, _ = await asyncio.wait(runners, return_when=asyncio.FIRST_COMPLETED)
        winners.append([one.result() for one in done])
        has_won.set()
        await asyncio.gather(*runners)
        interrupt("Go on?")

    task = start(running(side_by_side(node), {"notes": []}))
    task.answer("graph > 2 node > question 1", "yes")
    task.result()
    assert winners == 2 * [["quick"]]


@long
@pytest.mark.parametrize("kind", ["graph", "task"])
def test_named_call_may_change_its_input(start: Start, model: ModelServer, kind: str) -> None:
    echo(model)
    texts = map(str, itertools.count())

    async def node(_: Notes) -> Notes:
        with call_name("greeting"):
            text = await (answer(agent(), next(texts)) if kind == "graph" else functional.task(greet)(next(texts)))
        await this_task().sleep("pause", 0.001)
        return {"notes": [text]}

    assert start(running(side_by_side(node), {"notes": []})).result() == {"notes": ["0"]}
    assert len(model.requests) + len(ledger.lines()) == 1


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
@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("kind", ["graph", "task"])
def test_changed_input_parks(start: Start, model: ModelServer, kind: str) -> None:
    echo(model)
    texts = map(str, itertools.count())

    async def node(_: Notes) -> None:
        await (answer(agent(), next(texts)) if kind == "graph" else functional.task(greet)(next(texts)))
        await this_task().sleep("pause", 0.001)

    assert "does not reach a stored one" in parking(start(running(side_by_side(node), {"notes": []})))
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
def test_changed_prompts_keep_their_answers(start: Start, model: ModelServer) -> None:
    echo(model)
    times = map(str, itertools.count())

    async def node(_: Notes) -> Notes:
        texts = [await answer(agent(next(times)), "Hi") for _ in range(4)]
        await this_task().sleep("pause", 0.001)
        return {"notes": texts}

    assert start(running(side_by_side(node), {"notes": []})).result() == {"notes": ["0", "1", "2", "3"]}
    assert len(model.requests) == 4


def test_branches_that_could_swap_are_refused(start: Start, model: ModelServer) -> None:
    echo(model)

    def writer(name: str) -> Any:
        def prompt(_: Any) -> str:
            return name

        return agent(name="writer", middleware=[middleware.dynamic_prompt(prompt)])

    async def node(_: Notes) -> None:
        await asyncio.gather(*(answer(writer(name), "Who are you?") for name in ("alice", "bob")))

    with pytest.raises(vectord.TaskFailed) as failed:
        start(running(side_by_side(node), {"notes": []})).result()
    assert failed.value.code == "not_durable" and "bob" not in [request.instructions for request in model.requests]


@dataclasses.dataclass
class User:
    name: str


def personal_writer() -> Any:
    @middleware.dynamic_prompt
    def prompt(request: Any) -> str:
        return request.runtime.context.name

    return agent(name="writer", middleware=[prompt], context_schema=User)


async def letter(writer: Any, name: str) -> str:
    return (await writer.ainvoke({"messages": ["Write my summary"]}, context=User(name)))["messages"][-1].text


@long
@pytest.mark.usefixtures("impatient")
def test_changed_context_parks(start: Start, model: ModelServer) -> None:
    echo(model)
    writer, names = personal_writer(), iter(["bob", "alice"])

    async def node(_: Notes) -> None:
        await letter(writer, next(names))
        await this_task().sleep("pause", 0.001)

    assert "call_name" in parking(start(running(side_by_side(node), {"notes": []})))
    assert len(model.requests) == 1


@long
def test_semaphore_keeps_its_order(start: Start, model: ModelServer) -> None:
    """The replay finds alice's call stored, and bob's new. Bob must not get the permit first."""
    echo(model)
    writer, alice_has_written = personal_writer(), threading.Event()

    async def load(name: str) -> str:
        if name == "bob":
            await asyncio.to_thread(alice_has_written.wait)
        return name

    async def node(_: Notes) -> Notes:
        permit = asyncio.Semaphore(1)

        async def one(name: str) -> str:
            await this_task().step(f"load {name}", load, name)
            async with permit:
                text = await letter(writer, name)
                alice_has_written.set()
                await this_task().sleep(f"pause {name}", 0.001)
                return text

        return {"notes": await asyncio.gather(one("bob"), one("alice"))}

    assert start(running(side_by_side(node), {"notes": []})).result() == {"notes": ["bob", "alice"]}
    assert len(model.requests) == 2


@long
@pytest.mark.parametrize("place", ["untracked", "artifact", "id"])
def test_calls_go_by_their_hidden_input(start: Start, place: str) -> None:
    class Inbox(TypedDict, total=False):
        token: Annotated[str, UntrackedValue]
        owner: str

    def fetch(state: Inbox) -> Inbox:
        return {"owner": state.get("token", "")}

    inbox = graphs.StateGraph(Inbox).add_node(fetch).add_edge(graphs.START, "fetch").compile()
    orders = iter([["bob", "alice"], ["alice", "bob"]])

    @functional.task
    def read(message: Any) -> str:
        return message[place] if place == "id" else message.artifact

    async def call(name: str) -> str:
        if place == "untracked":
            return (await inbox.ainvoke({"token": name}))["owner"]
        if place == "id":
            return await read({"id": name, "role": "user", "content": "yes"})
        return await read(ToolMessage("1 file", tool_call_id="call", artifact=name))

    async def node(_: Notes) -> Notes:
        answers = {name: await call(name) for name in next(orders)}
        await this_task().sleep("pause", 0.001)
        return {"notes": [answers]}

    assert start(running(side_by_side(node), {"notes": []})).result() == {"notes": [{"alice": "alice", "bob": "bob"}]}


@long
@pytest.mark.usefixtures("impatient")
def test_stored_time_is_the_same_input(start: Start) -> None:
    @functional.task
    def plan() -> datetime.datetime:
        return datetime.datetime(2026, 5, 1, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))

    @functional.task
    def book(day: datetime.datetime) -> str:
        return greet(str(day.date()))

    async def node(_: Notes) -> None:
        await book(await plan())
        await this_task().sleep("pause", 0.001)

    start(running(side_by_side(node), {"notes": []})).result()
    assert ledger.lines() == ["2026-05-01"]


class Document:
    def __init__(self, number: int) -> None:
        self.pages = [[number]]

    def sum(self) -> int:
        return self.pages[0][0]


def long_array(number: int) -> Any:
    """Its text does not show the number."""
    array = numpy.zeros(5000)
    array[2500] = number
    return array


@pytest.mark.parametrize("make", [long_array, Document])
def test_tasks_go_by_all_of_their_objects(start: Start, make: Any) -> None:
    orders = iter([[1, 2], [2, 1]])

    @functional.task
    def total(value: Any) -> str:
        return greet(str(int(value.sum())))

    async def node(_: Notes) -> Notes:
        order = next(orders)
        totals = dict(zip(order, await asyncio.gather(*(total(make(n)) for n in order)), strict=True))
        await this_task().sleep("pause", 0.001)
        return {"notes": [totals[1], totals[2]]}

    assert start(running(side_by_side(node), {"notes": []})).result() == {"notes": ["1", "2"]}
    assert ledger.lines() == ["1", "2"]


@long
@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("change", ["named", "unnamed", "context"])
def test_new_code_continues_only_the_same_agent(
    client: vectord.Client, queue: str, model: ModelServer, change: str
) -> None:
    echo(model)
    answers: list[str] = []

    def worker(version: str) -> vectord.Worker:
        async def node(_: Notes) -> None:
            tools = [lookup] if version == "new" else []
            called = agent(version, tools=tools, name=None if change == "unnamed" else "writer")
            state = await called.ainvoke({"messages": ["Hi"]}, context=version if change == "context" else None)
            answers.append(f"{version}: {state['messages'][-1].text}")
            await this_task().ask("Send?")

        made = vectord.Worker(queue, version=version)
        made.task(type="main")(running(side_by_side(node), {"notes": []}))
        return made

    with worker("old"):
        task = AgentTask(client, queue)
        [question] = eventually("a question", lambda: client.tasks.get(task.id).questions)
    with worker("new"):
        client.tasks.answer(task.id, "yes", name=question.name)
        task.result() if change == "named" else parking(task)

    assert answers == (["old: old", "new: old"] if change == "named" else ["old: old"])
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
