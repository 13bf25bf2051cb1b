"""The limits of a graph's run, and what the adapter needs from LangGraph."""

# Most of LangGraph has no types.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportUnknownLambdaType=false, reportMissingTypeStubs=false, reportPrivateUsage=false

import asyncio
import inspect
import operator
import threading
from typing import Annotated, Any, TypedDict

import pytest
from agent_task import Start
from agent_task import start as start
from model_server import ModelServer, Reply
from test_langgraph_run import ORDER, Notes, calls, graphs, ledger, middleware, running, shopper, side_by_side
from test_langgraph_run import model as model

# isort: split
from langgraph.channels import UntrackedValue
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.managed import RemainingSteps
from langgraph.prebuilt import ToolNode
from langgraph.pregel import _runner
from langgraph.types import Command, interrupt

import vectord
from vectord._graphs import hooks
from vectord.langgraph import VectordSaver, run

long = pytest.mark.long


async def wait() -> None:
    """Makes the task's function run again. A plain run goes on."""
    task: Any = vectord.current_task()
    if task is not None:
        await task.sleep("wait", 0.001)


LIMITS: dict[str, Any] = {
    "recursion": list,
    "model": lambda: [middleware.ModelCallLimitMiddleware(run_limit=2)],
    "tool": lambda: [middleware.ToolCallLimitMiddleware(run_limit=2, exit_behavior="end")],
}


@pytest.mark.parametrize(
    ("limit", "kind", "requests"),
    [
        ("recursion", "chat", 3),
        ("model", "called", 2),
        pytest.param("recursion", "subgraph", 3, marks=long),
        pytest.param("model", "chat", 2, marks=long),
        pytest.param("tool", "chat", 3, marks=long),
    ],
)
def test_limits_outlast_waits(start: Start, model: ModelServer, limit: str, kind: str, requests: int) -> None:
    async def lookup(item: str) -> None:
        """Waits."""
        await wait()

    model.script = lambda r: Reply(calls=calls("lookup", str(len(r.results)))) if len(r.results) < 5 else Reply("End")
    agent = shopper(kind, [lookup], middleware=LIMITS[limit]())
    if limit == "recursion":
        assert start(running(agent, ORDER, {"recursion_limit": 6})).failure().code == "recursion_limit"
    else:
        assert "limit" in start(running(agent)).result()
    assert len(model.requests) == requests


class Counting(TypedDict, total=False):
    seen: Annotated[list[Any], operator.add]
    count: Annotated[int, UntrackedValue]
    secret: Annotated[str, UntrackedValue]
    left: RemainingSteps


def counting(saver: Any, inner: Any = None) -> Any:
    """Returns a graph with four rounds. In each, one node counts and its sibling waits. The second
    round asks a question, or calls the graph `inner`."""

    def count(state: Counting) -> Any:
        return {"count": state.get("count", 0) + 1, "secret": "hunter2", "seen": []}

    async def pause(state: Counting) -> Any:
        seen = [state.get("count"), state.get("left")]
        if len(state.get("seen", [])) == 1:
            seen.append(interrupt("Go on?") if inner is None else (await inner.ainvoke({"seen": []}))["seen"])
        await wait()
        return {"seen": [seen]}

    def next_nodes(state: Counting) -> list[str]:
        return ["count", "pause"] if len(state.get("seen", [])) < 4 else []

    graph = graphs.StateGraph(Counting).add_node(count).add_node(pause)
    graph.add_conditional_edges(graphs.START, next_nodes).add_conditional_edges("pause", next_nodes)
    return graph.compile(checkpointer=saver)


@pytest.mark.parametrize("is_nested", [pytest.param(False, marks=long), True])
def test_only_interrupts_count_anew(start: Start, queue: str, is_nested: bool) -> None:
    config: Any = {"configurable": {"thread_id": queue}, "recursion_limit": 20}
    inner = counting(None) if is_nested else None

    plain = counting(InMemorySaver(), inner)
    asyncio.run(plain.ainvoke({"seen": []}, config))
    expected = asyncio.run(plain.ainvoke(Command(resume="yes"), config))

    saver = VectordSaver()
    task = start(running(counting(saver, inner), {"seen": []}, config))
    [name] = task.questions()
    task.answer(name, "yes")
    assert (task.result()["seen"], task.result()["count"]) == (expected["seen"], expected["count"])
    assert "hunter2" not in str(list(saver.list(config)))

    task.client.tasks.rerun(task.id, "graph > 5 pause")
    assert task.result()["seen"] == expected["seen"]


@pytest.mark.parametrize("sibling", ["step", pytest.param("node", marks=long)])
def test_blocking_call_asks_beside_a_sibling(start: Start, sibling: str) -> None:
    """The sibling cannot end while the call blocks their event loop."""
    began, called = threading.Event(), threading.Event()

    def ask(_: Notes) -> Notes:
        return {"notes": [interrupt("Where?")]}

    async def blocks(state: Notes) -> Notes:
        await asyncio.to_thread(began.wait)
        called.set()
        return side_by_side(ask).invoke(state)

    async def weather(_: Notes) -> None:
        began.set()
        await asyncio.to_thread(called.wait)
        ledger.add("weather")

    async def both(state: Notes) -> Notes:
        task: Any = vectord.current_task()
        return (await asyncio.gather(blocks(state), task.step("weather", weather, state)))[0]

    graph = side_by_side(blocks, weather) if sibling == "node" else side_by_side(both)
    task = start(running(graph, {"notes": []}))
    [name] = task.questions()
    task.answer(name, "Rome")
    assert (task.result(), ledger.lines()) == ({"notes": ["Rome"]}, ["weather"])


@pytest.mark.parametrize("change", ["missing", "signature", "not called"])
def test_changed_langgraph(start: Start, model: ModelServer, monkeypatch: pytest.MonkeyPatch, change: str) -> None:
    run_one = inspect.unwrap(ToolNode._run_one)

    if change == "missing":
        monkeypatch.delattr(_runner, "run_with_retry")
    elif change == "signature":
        monkeypatch.setattr(ToolNode, "_run_one", lambda self, request: run_one(self, *request))
    else:
        monkeypatch.setattr(ToolNode, "invoke", lambda *_: {})
    hooks.install.cache_clear()

    async def main(_: None, task: vectord.AsyncRunningTask) -> None:
        await run(task, shopper(), ORDER)

    task = start(main)
    failure = task.failure()
    assert failure.code == "not_durable" and ("run_with_retry" if change == "missing" else "_run_one") in str(failure)
    assert (model.requests, task.steps()) == ([], [])
