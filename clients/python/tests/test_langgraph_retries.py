"""A node runs as often as without vectord, and only its calls of models are retried."""

import asyncio
from collections.abc import Iterator
from typing import Any

import openai
import pytest
from agent_task import Start
from agent_task import start as start
from model_server import ModelServer, Reply
from test_langgraph_run import Notes, functional, graphs, langchain, ledger, running, side_by_side
from test_langgraph_run import model as model

# isort: split
from langchain_core.caches import InMemoryCache
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage, AIMessageChunk
from langchain_core.outputs import ChatGeneration, ChatGenerationChunk, ChatResult
from langchain_core.tools import StructuredTool
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.prebuilt import ToolNode
from langgraph.types import RetryPolicy, interrupt

import vectord
from vectord._worker import async_task
from vectord.langgraph import VectordSaver

long = pytest.mark.long
THRICE = RetryPolicy(initial_interval=0.001, jitter=False, retry_on=KeyError)


def llm(**options: Any) -> Any:
    return ChatOpenAI(model="stand-in", max_retries=0, **options)


def charge() -> str:
    """Charges a card, and fails."""
    ledger.add("charge")
    raise KeyError("charge_id")


def alone(node: Any, saver: Any = None, **options: Any) -> Any:
    graph = graphs.StateGraph(graphs.MessagesState).add_node("only", node, **options)
    return graph.add_edge(graphs.START, "only").compile(checkpointer=saver)


def charging(kind: str) -> Any:
    """Returns a node that charges."""
    inner = alone(lambda _: charge())

    async def calls(state: Any) -> None:
        await (functional.task(charge)() if kind == "task" else inner.ainvoke(state))

    return {"node": lambda _: charge(), "tool": ToolNode([charge]), "subgraph": inner}.get(kind, calls)


CALLING = {"messages": [AIMessage("", tool_calls=[{"name": "charge", "args": {}, "id": "call"}])]}
KINDS = ["tool", *(pytest.param(kind, marks=long) for kind in ("node", "subgraph", "called", "task"))]


@pytest.mark.parametrize("retry_policy", [None, THRICE], ids=["once", "thrice"])
@pytest.mark.parametrize("kind", KINDS)
def test_runs_as_often_as_without_vectord(start: Start, kind: str, retry_policy: Any) -> None:
    def graph(saver: Any) -> Any:
        return alone(charging(kind), saver, retry_policy=retry_policy)

    with pytest.raises(KeyError):
        asyncio.run(graph(InMemorySaver()).ainvoke(CALLING, {"configurable": {"thread_id": "plain"}}))
    plain = len(ledger.lines())
    assert plain == (1 if retry_policy is None else 3)

    task = start(running(graph(VectordSaver()), CALLING))
    assert (task.failure().code, len(ledger.lines()) - plain) == ("KeyError", plain)


@long
def test_retry_of_a_node_keeps_the_steps_of_its_tool(start: Start) -> None:
    async def order() -> str:
        """Reserves, asks, and fails once."""
        task: Any = vectord.current_task()
        await task.step("reserve", ledger.add, "reserve")
        return interrupt("Pay?") + ("!" if "charge" in ledger.lines() else charge())

    tools = ToolNode([StructuredTool.from_function(coroutine=order, name="charge")])
    task = start(running(alone(tools, VectordSaver(), retry_policy=THRICE), CALLING))
    [name] = task.questions()
    task.answer(name, "yes")
    assert (task.result(), ledger.lines()) == ("yes!", ["charge", "reserve"])


@long
def test_policy_asks_for_retries(start: Start) -> None:
    task = start(running(alone(charging("tool"), VectordSaver()), CALLING, policy=vectord.StepPolicy(retries=2)))
    assert (task.failure().code, len(ledger.lines())) == ("KeyError", 3)


@pytest.mark.parametrize(
    "way", ["ainvoke", *(pytest.param(way, marks=long) for way in ("invoke", "astream", "stream"))]
)
def test_model_is_retried_within_its_node(
    start: Start, model: ModelServer, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    """Any other step would give up its worker during the backoff, and the node would start over."""
    monkeypatch.setattr(async_task, "SHORT_BACKOFF_SECONDS", 0)
    cut = Reply(status=429) if way.endswith("stream") else Reply("Take both", broken="quietly")
    model.script = lambda request: [Reply(status=500), cut, Reply("Take both, hours apart")][request.repeats]
    doctor = llm(cache=InMemoryCache())

    def ask() -> str:
        return doctor.invoke("Both?").text if way == "invoke" else "".join(one.text for one in doctor.stream("Both?"))

    async def node(_: Notes) -> Notes:
        ledger.add("effect")
        if way == "astream":
            return {"notes": ["".join([chunk.text async for chunk in doctor.astream("Both?")])]}
        return {"notes": [(await doctor.ainvoke("Both?")).text if way == "ainvoke" else await asyncio.to_thread(ask)]}

    task = start(running(side_by_side(node), {"notes": []}))
    assert (task.result(), ledger.lines()) == ({"notes": ["Take both, hours apart"]}, ["effect"])
    assert "".join(task.chunks()) == "Take both, hours apart"


@long
def test_node_gets_the_last_error_of_its_model(start: Start, model: ModelServer) -> None:
    model.script = lambda request: Reply(f"down {request.repeats}", status=500)

    async def node(_: Notes) -> Notes:
        with pytest.raises(openai.InternalServerError) as error:
            await llm().ainvoke("Hi")
        return {"notes": [error.value.response.json()["error"]["message"]]}

    assert start(running(side_by_side(node), {"notes": []})).result() == {"notes": ["down 4"]}


@long
@pytest.mark.parametrize(("way", "requests"), [("RetryPolicy", 3), ("policy", 2), ("step", 5), ("outer step", 5)])
def test_retries_do_not_multiply(start: Start, model: ModelServer, way: str, requests: int) -> None:
    model.script = lambda _: Reply(status=500)

    async def ask() -> None:
        await llm().ainvoke("Hi")

    async def node(_: Any) -> None:
        task: Any = vectord.current_task()
        await (task.step("ask", ask, policy=vectord.StepPolicy(has_steps=way != "step")) if "step" in way else ask())

    graph = alone(
        node, VectordSaver(), retry_policy=THRICE._replace(retry_on=Exception) if way == "RetryPolicy" else None
    )
    start(running(graph, policy=vectord.StepPolicy(retries=1) if way == "policy" else None)).failure()
    assert len(model.requests) == requests


@long
def test_cut_stream_that_a_node_reads(start: Start, model: ModelServer) -> None:
    """The node already has a part of the answer, so no retry can hide the failure."""
    model.script = lambda _: Reply("Take both", broken="quietly")

    async def node(_: Notes) -> Notes:
        return {"notes": [chunk.text async for chunk in llm().astream("Both?")]}

    task = start(running(side_by_side(node), {"notes": []}))
    assert (task.failure().code, len(model.requests)) == ("IncompleteStreamError", 1)


class Endless(BaseChatModel):
    """Nothing tells whether its stream is complete, and it is not."""

    _llm_type: Any = "endless"

    def _generate(self, *_: Any, **__: Any) -> ChatResult:
        return ChatResult(generations=[ChatGeneration(message=AIMessage("Take both, hours apart"))])

    def _stream(self, *_: Any, **__: Any) -> Iterator[ChatGenerationChunk]:
        yield ChatGenerationChunk(message=AIMessageChunk("Take both"))


def test_model_without_a_last_chunk_does_not_stream(start: Start) -> None:
    task = start(running(langchain.create_agent(Endless(), checkpointer=VectordSaver())))
    assert (task.result(), task.chunks()) == ("Take both, hours apart", ["Take both, hours apart"])
