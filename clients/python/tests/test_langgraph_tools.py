"""What the readers of a graph's stream see, and what its tools can do."""

import asyncio
import dataclasses
import threading
from typing import Any

import pytest
from agent_task import Start
from agent_task import start as start
from model_server import Call, ModelServer, Reply, Request
from patterns import shown
from test_langgraph_run import ORDER, PRICES, graphs, ledger, middleware, pay, running, shopper, shopping, side_by_side
from test_langgraph_run import model as model

# isort: split
from langchain_core.messages import AIMessage
from langchain_core.tools import StructuredTool, ToolException
from langchain_openai import ChatOpenAI
from langgraph.runtime import get_runtime

import vectord
from vectord.langgraph import VectordSaver, delegation_tool, run


def test_guarded_text_is_never_sent(start: Start, model: ModelServer) -> None:
    """The stream is read before the task ends, when taking text back would be too late."""
    seen: list[Any] = []

    def block(state: Any, runtime: Any) -> Any:
        return {"messages": [AIMessage("No comment.", id=state["messages"][-1].id)]}

    async def main(_: None, task: vectord.AsyncRunningTask) -> None:
        send = task._journal.stream  # pyright: ignore[reportPrivateUsage]
        task._journal.stream = lambda chunk, *rest: seen.append(chunk) or send(chunk, *rest)  # type: ignore
        hide = middleware.PIIMiddleware("price", detector=r"\d", apply_to_tool_results=True)
        await run(task, shopper(middleware=[hide, middleware.after_agent(block)]), ORDER)

    task = start(main)
    task.result()
    assert "".join(task.chunks()) == "Let me look. No comment."
    assert sum("costs [REDACTED_PRICE]" in line for line in shown(task.client, task.id)) == 2
    assert [chunk for chunk in seen if isinstance(chunk, str)] == ["Let me look. ", "No comment."]


def test_replaced_text_is_taken_back(start: Start, model: ModelServer) -> None:
    """The first model breaks off, and middleware replaces the answer of the second."""

    async def shorten(request: Any, handler: Any) -> Any:
        return AIMessage((await handler(request)).result[0].text[:4])

    model.script = lambda r: Reply("Half a", broken="abruptly") if r.body["model"] != "spare" else Reply("Long text")
    fallback = middleware.ModelFallbackMiddleware(ChatOpenAI(model="spare"))
    task = start(running(shopper(middleware=[middleware.wrap_model_call(shorten), fallback])))
    assert (task.result(), shown(task.client, task.id)) == ("Long", ["model: Long"])


@pytest.mark.long
def test_later_node_replaces_a_message(start: Start, model: ModelServer) -> None:
    async def write(state: Any) -> Any:
        return {"messages": [await ChatOpenAI(model="stand-in").ainvoke("Write")]}

    def censor(state: Any) -> Any:
        return {"messages": [AIMessage("Nothing.", id=state["messages"][-1].id)]}

    model.script = lambda _: Reply("A secret.")
    graph = graphs.StateGraph(graphs.MessagesState).add_sequence([write, censor]).add_edge(graphs.START, "write")
    task = start(running(graph.compile(checkpointer=VectordSaver())))
    assert (task.result(), shown(task.client, task.id)) == ("Nothing.", ["censor: Nothing."])


@pytest.mark.long
@pytest.mark.parametrize(("stream", "lines"), [("text", ["model: Let me look. ", f"model: {PRICES}"]), (False, [])])
def test_less_in_the_stream(start: Start, stream: Any, lines: list[str]) -> None:
    """The history in the input is no news either."""
    task = start(running(shopper(), {"messages": ["Hi", AIMessage("Hello"), "Buy"]}, stream=stream))
    assert (task.result(), shown(task.client, task.id)) == (PRICES, lines)


@pytest.mark.parametrize("mode", ["batched", pytest.param("per_call", marks=pytest.mark.long)])
def test_allowed_decisions(start: Start, model: ModelServer, mode: str) -> None:
    model.script = lambda r: shopping(r) if r.results else Reply(calls=[Call("pay", {"item": "tea"}), Call("lookup")])
    rules = {"pay": {"allowed_decisions": ["approve", "reject"]}, "lookup": {"allowed_decisions": ["respond"]}}
    task = start(running(shopper(middleware=[middleware.HumanInTheLoopMiddleware(rules, interrupt_mode=mode)])))
    task.questions()

    tasks = task.client.tasks
    asked = {one.question["tool"]: one for one in tasks.get(task.id).questions or ()}
    assert (asked["pay"].choices, asked["lookup"].choices) == (["approve", "deny"], ["respond"])
    with pytest.raises(vectord.InvalidRequest):
        tasks.answer(task.id, {"type": "approve", "arguments": {"item": "gold"}}, name=asked["pay"].name)

    tasks.answer(task.id, "deny", name=asked["pay"].name)
    tasks.answer(task.id, {"type": "respond", "message": "It is free."}, name=asked["lookup"].name)
    assert "It is free." in task.result()

    results = {event.chunk["id"]: event.chunk for event in tasks.stream(task.id) if event.type == "tool_result"}
    assert results[asked["pay"].question["id"]]["denied"] is None
    assert results[asked["lookup"].question["id"]]["result"] == "It is free."
    assert not ledger.lines()


def test_denial_goes_by_the_decision(start: Start, model: ModelServer) -> None:
    """A hook sends the results in a later run, and in its own words. A tool's error sounds like a denial."""

    def refuse(item: str) -> str:
        """Fails."""
        raise ToolException("User rejected the tool call for `lookup` with reason: no stock")

    async def reword(state: Any, runtime: Any) -> Any:
        if denied := [one for one in state["messages"] if one.name == "pay"]:
            task: Any = vectord.current_task()
            await task.sleep("pause", 0.001)
            return {"messages": [denied[0].model_copy(update={"content": "Not allowed."})]}

    wanted = [Call("pay", {"item": "tea"}), Call("lookup", {"item": "tea"})]
    model.script = lambda r: shopping(r) if r.results else Reply(calls=wanted)
    tools = [pay, StructuredTool.from_function(refuse, name="lookup", handle_tool_error=True)]
    hooks = [middleware.HumanInTheLoopMiddleware({"pay": True}), middleware.before_model(reword)]
    task = start(running(shopper(tools=tools, middleware=hooks)))
    [name] = task.questions()
    task.answer(name, {"type": "deny", "message": "Too dear."})
    task.result()

    results = {one.source: one.chunk for one in task.client.tasks.stream(task.id) if one.type == "tool_result"}
    assert (results["pay"].get("denied"), "error" in results["lookup"]) == ("Too dear.", True)


@dataclasses.dataclass
class Trip:
    seats: list[str] = dataclasses.field(default_factory=list)
    calls: int = 0


@pytest.mark.parametrize("kind", ["chat", pytest.param("called", marks=pytest.mark.long)])
def test_context_outlasts_replays(start: Start, model: ModelServer, kind: str) -> None:
    """One tool changes it in an inner step and then waits. Its sibling and a hook change it directly."""
    model.script = lambda r: shopping(r) if r.results else Reply(calls=[Call("reserve"), Call("count")])
    counted = threading.Event()

    async def reserve() -> str:
        """Reserves a seat."""
        task: Any = vectord.current_task()
        trip = get_runtime(Trip).context
        await asyncio.to_thread(counted.wait)
        await task.step("seat", lambda: trip.seats.append("12A"))
        await task.sleep("pause", 0.001)
        return f"{trip.seats}"

    def count() -> str:
        """Counts."""
        get_runtime(Trip).context.calls += 10
        counted.set()
        return "counted"

    def before(state: Any, runtime: Any) -> None:
        runtime.context.calls += 1

    async def main(_: None, task: vectord.AsyncRunningTask) -> Any:
        trip = Trip()
        agent = shopper(kind, [reserve, count], middleware=[middleware.before_model(before)])
        text = await running(agent, context=trip)(None, task)
        return [text, trip.seats, trip.calls]

    assert start(main).result() == ["['12A'] | counted", ["12A"], 12]


@pytest.mark.long
def test_context_outlasts_an_error(start: Start) -> None:
    def reserve(_: Any) -> None:
        get_runtime(Trip).context.seats.append("12A")
        raise KeyError("price")

    async def main(_: None, task: vectord.AsyncRunningTask) -> None:
        trip = Trip()
        with pytest.raises(KeyError):
            await run(task, side_by_side(reserve), {"notes": []}, context=trip)
        ledger.add(str(trip.seats))
        await task.sleep("pause", 0.001)

    start(main).result()
    assert ledger.lines() == 2 * ["['12A']"]


def test_delegation(client: vectord.Client, queue: str, model: ModelServer) -> None:
    """The specialist's queue has a worker, and the other one has none."""

    def script(request: Request) -> Reply:
        jobs = [Call(tool, {"job": "Translate 'tea' into French"}) for tool in request.tools]
        return shopping(request) if request.results else Reply(calls=jobs)

    model.script = script
    tools = [delegation_tool(), delegation_tool("elsewhere", queue=f"{queue}-empty")]
    worker = vectord.Worker(queue)
    worker.task(type="main")(running(shopper(tools=tools)))

    @worker.task(description="Translates words into French.")
    def translate(job: str) -> str:
        return "thé"

    with worker:
        result = client.tasks.result(client.tasks.submit(queue, type="main"))
    assert result.startswith("thé | Not delegated")


@pytest.mark.long
def test_middleware_retries_a_tool_with_steps(start: Start, model: ModelServer) -> None:
    async def lookup(item: str) -> str:
        """Finds a price."""
        task: Any = vectord.current_task()
        await task.step("reserve", ledger.add, f"reserve {item}")
        if item not in ledger.lines():
            ledger.add(item)
            raise ConnectionError
        return item

    retry = middleware.ToolRetryMiddleware(initial_delay=0, jitter=False)
    assert start(running(shopper(tools=[lookup], middleware=[retry]))).result() == "tea | milk"
    assert ledger.lines() == ["milk", "reserve milk", "reserve tea", "tea"]
