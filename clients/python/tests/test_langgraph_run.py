"""Runs graphs of LangGraph as tasks, with a stand-in for their model."""

import asyncio
import operator
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Annotated, Any, TypedDict

import pytest

langchain: Any = pytest.importorskip("langchain.agents")  # most of LangGraph has no types
middleware: Any = pytest.importorskip("langchain.agents.middleware")
strategies: Any = pytest.importorskip("langchain.agents.structured_output")
graphs: Any = pytest.importorskip("langgraph.graph")
functional: Any = pytest.importorskip("langgraph.func")

import pydantic
from agent_task import AgentTask, Ledger, Start, working
from agent_task import start as start
from conftest import eventually
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.types import interrupt
from model_server import Call, Hold, ModelServer, Reply, Request

import vectord
from vectord import AsyncRunningTask
from vectord._adapters import arguments_digest
from vectord.langgraph import VectordSaver, run

ledger = Ledger()
ORDER = {"messages": [("user", "Buy tea and milk")]}


@pytest.fixture
def model(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[ModelServer]:
    with ModelServer(shopping) as model:
        monkeypatch.setenv("OPENAI_BASE_URL", model.url)
        monkeypatch.setenv("OPENAI_API_KEY", "none")
        monkeypatch.setenv(Ledger.VARIABLE, str(tmp_path / "ledger"))
        yield model


def running(graph: Any, input: Any = ORDER, config: Any = None, **options: Any) -> Callable[..., Any]:
    """Returns a worker's function that runs a graph, and then once more as a replay."""

    async def main(_: None, task: AsyncRunningTask) -> Any:
        output = await run(task, graph, input, config, **options)
        await task.sleep("replay", 0.001)
        return output["messages"][-1].text if "messages" in output else output

    return main


def lookup(item: str) -> str:
    """Finds a price."""
    ledger.add(f"lookup {item}")
    return f"{item} costs {len(item)}"


async def pay(item: str) -> str:
    """Pays for an item."""
    ledger.add(f"pay {item}")
    return f"paid {item}"


def calls(tool: str, *items: str) -> list[Call]:
    return [Call(tool, {"item": item}, f"{tool}-{item}") for item in items]


def shopping(request: Request, tool: str = "lookup") -> Reply:
    if request.results:
        return Reply(" | ".join(request.results))
    return Reply("Let me look. ", calls(tool, "tea", "milk"))


PRICES = "tea costs 3 | milk costs 4"
TEA = f"3 tools.1 lookup {arguments_digest({'item': 'tea'})}"
MILK = f"3 tools.2 lookup {arguments_digest({'item': 'milk'})}"


def shopper(kind: str = "chat", tools: Any = (lookup, pay), **options: Any) -> Any:
    """Returns an agent for one of OpenAI's APIs, or a graph that has it as a subgraph or as a
    tool."""
    llm = ChatOpenAI(model="stand-in", max_retries=0, use_responses_api=kind == "responses")
    if kind in ("chat", "responses"):
        return langchain.create_agent(llm, tools, **{"checkpointer": VectordSaver(), **options})
    inner = langchain.create_agent(llm, tools, **options)

    async def call(state: Any) -> Any:
        return await inner.ainvoke(state)

    graph = graphs.StateGraph(graphs.MessagesState).add_node("shop", inner if kind == "subgraph" else call)
    return graph.add_edge(graphs.START, "shop").compile(checkpointer=VectordSaver())


class Notes(TypedDict):
    notes: Annotated[list[Any], operator.add]


def side_by_side(*nodes: Callable[[Notes], Any], **options: Any) -> Any:
    graph = graphs.StateGraph(Notes)
    for node in nodes:
        graph.add_node(node).add_edge(graphs.START, node.__name__)
    return graph.compile(checkpointer=VectordSaver(), **options)


def test_steps_and_stream(start: Start, model: ModelServer) -> None:
    task = start(running(shopper()))
    assert task.result() == PRICES
    assert task.chunks()[:3] == ["Let ", "me ", "look. "] and "".join(task.chunks()) == f"Let me look. {PRICES}"
    assert (len(model.requests), ledger.lines()) == (2, ["lookup milk", "lookup tea"])
    names = ["start", "1 input", "2 model", TEA, MILK, "4 model"]
    assert set(task.steps()) == {"graph", *(f"graph > {name}" for name in names), "replay"}

    events = [event for event in task.client.tasks.stream(task.id) if event.type in ("tool_call", "tool_result")]
    items = {event.chunk["id"]: event.chunk["arguments"]["item"] for event in events[:2]}
    results = {items[event.chunk["id"]]: (event.source, event.chunk["result"]) for event in events[2:]}
    assert results == {"tea": ("lookup", "tea costs 3"), "milk": ("lookup", "milk costs 4")}


@pytest.mark.parametrize("named", [False, True])
def test_threads_belong_to_the_tenant(client: vectord.Client, queue: str, named: bool) -> None:
    """A thread with a name of its own outlives the task, and a later run keeps its tenant."""

    def note(_: Notes) -> Notes:
        return {"notes": ["private"]}

    config = {"configurable": {"thread_id": queue}} if named else None
    graph = side_by_side(note)
    with working(queue, running(graph, {"notes": []}, config)):
        task_id = client.tasks.submit(queue, None, type="main", fairness_key="acme")
        client.tasks.result(task_id)
    if named:
        graph.invoke({"notes": []}, config)

    states = [state for state in client.states.list("langgraph") if (queue if named else task_id) in state.key]
    assert {(state.tenant, state.task_id) for state in states} == {("acme", None if named else task_id)}


def test_thread_of_another_tenant(client: vectord.Client, queue: str) -> None:
    def note(_: Notes) -> Notes:
        return {"notes": ["private"]}

    config = {"configurable": {"thread_id": queue}}
    graph = side_by_side(note)
    with working(queue, running(graph, {"notes": []}, config)):
        client.tasks.result(client.tasks.submit(queue, None, type="main", fairness_key="acme"))
        task_id = client.tasks.submit(queue, None, type="main", fairness_key="globex")
        with pytest.raises(vectord.TaskFailed, match="belongs to another tenant") as failure:
            client.tasks.result(task_id)

    assert failure.value.code == "other_tenant"
    assert sum(step.failures for step in client.tasks.steps(task_id)) == 1
    assert graph.get_state(config).values == {"notes": ["private"]}


async def shop(kind: str, task: AsyncRunningTask) -> str:
    return (await run(task, shopper(kind), ORDER))["messages"][-1].text


@pytest.mark.long
@pytest.mark.parametrize("kind", ["chat", "subgraph", "called"])
def test_killed_worker(client: vectord.Client, queue: str, model: ModelServer, kind: str) -> None:
    hold = Hold()
    model.script = lambda r: Reply("Half a", hold=hold) if r.results and not hold.reached.is_set() else shopping(r)
    task = AgentTask(client, queue, kind)
    task.crash(shop, hold, "Half ")
    with working(queue, shop):
        assert task.result() == PRICES
    assert [request.repeats for request in model.requests] == [0, 0, 1]
    assert ledger.lines() == ["lookup milk", "lookup tea"]
    assert "".join(task.chunks()) == f"Let me look. {PRICES}"


@pytest.mark.parametrize(
    "kind", ["chat", *(pytest.param(kind, marks=pytest.mark.long) for kind in ("responses", "subgraph", "called"))]
)
def test_failing_model(start: Start, model: ModelServer, kind: str) -> None:
    failures = [
        Reply(status=429),
        Reply(status=500),
        Reply("Half a", broken="quietly"),
        Reply("Half a", broken="abruptly"),
    ]
    model.script = lambda r: failures[r.repeats] if r.results and r.repeats < len(failures) else shopping(r)
    task = start(running(shopper(kind)))
    assert task.result() == PRICES
    assert "".join(task.chunks()) == f"Let me look. {PRICES}"
    assert (len(model.requests), ledger.lines()) == (6, ["lookup milk", "lookup tea"])


@pytest.mark.long
def test_refused_request_and_redrive(start: Start, model: ModelServer) -> None:
    model.script = lambda r: Reply(status=400) if r.results and not r.repeats else shopping(r)
    task = start(running(shopper()))
    assert (task.failure().step, len(model.requests)) == ("graph > 4 model", 2)
    task.client.tasks.redrive(task.queue)
    assert task.result() == PRICES
    assert (len(model.requests), ledger.lines()) == (3, ["lookup milk", "lookup tea"])


@pytest.mark.long
def test_timeout(start: Start, model: ModelServer) -> None:
    model.script = lambda r: Reply("Half a", hold=Hold()) if r.results and not r.repeats else shopping(r)
    task = start(running(shopper(), policy=vectord.StepPolicy(timeout=3, retries=100)))
    assert task.result() == PRICES
    assert "".join(task.chunks()) == f"Let me look. {PRICES}"


@pytest.mark.parametrize(
    ("kind", "mode"),
    [
        ("chat", "batched"),
        pytest.param("chat", "per_call", marks=pytest.mark.long),
        pytest.param("subgraph", "batched", marks=pytest.mark.long),
        pytest.param("called", "per_call", marks=pytest.mark.long),
    ],
)
def test_approvals(start: Start, model: ModelServer, kind: str, mode: str) -> None:
    """The model fails once after the answers, which must not be given again."""
    model.script = lambda r: Reply(status=500) if r.results and not r.repeats else shopping(r, "pay")
    review = middleware.HumanInTheLoopMiddleware({"pay": True}, interrupt_mode=mode)
    task = start(running(shopper(kind, middleware=[review])))
    answered: list[Any] = []
    while len(answered) < 2:  # a subgraph that a node calls may report its interrupts one by one
        name, question = next(iter(task.questions().items()))
        with pytest.raises(vectord.VectordError):
            task.answer(name, "perhaps")
        task.answer(name, "approve" if question["arguments"] == {"item": "milk"} else "deny")
        answered.append(question)
    assert ("pay", {"item": "tea"}) in [(question["tool"], question["arguments"]) for question in answered]
    result = task.result()
    assert "rejected" in result and "paid milk" in result
    assert "".join(task.chunks()) == f"Let me look. {result}"
    assert (len(model.requests), ledger.lines()) == (3, ["pay milk"])


def test_audiences(start: Start, model: ModelServer) -> None:
    def audience(question: Any) -> str:
        return "customer" if question["arguments"]["item"] == "tea" else "staff"

    def trip(_: Notes) -> Notes:
        return {"notes": [interrupt("Where?")]}

    async def main(_: None, task: AsyncRunningTask) -> None:
        await run(task, side_by_side(trip), {"notes": []}, name="trip", audience="customer")
        review = middleware.HumanInTheLoopMiddleware({"pay": True})
        await running(shopper(middleware=[review]), audience=audience)(None, task)

    def audiences() -> list[Any]:
        task.questions()
        return [question.audience or "staff" for question in task.client.tasks.get(task.id).questions or ()]

    model.script = lambda r: shopping(r, "pay")
    task = start(main)
    assert audiences() == ["customer"]
    task.answer("trip > 2 trip > question 1", "Rome")
    assert audiences() == ["customer", "staff"]


def test_interrupts(start: Start) -> None:
    """Two come in a row, and one beside them. The node fails once between its two."""

    def trip(state: Notes) -> Notes:
        city = interrupt("Where?")
        if "failed" not in ledger.lines():
            ledger.add("failed")
            raise ConnectionError
        return {"notes": [city, interrupt("When?")]}

    def budget(state: Notes) -> Notes:
        return {"notes": [interrupt({"spend": 100})]}

    def weather(state: Notes) -> Notes:
        ledger.add("weather")
        return {"notes": ["sun"]}

    task = start(running(side_by_side(trip, budget, weather), {"notes": []}, policy=vectord.StepPolicy(retries=1)))
    names = {str(question): name for name, question in task.questions().items()}
    task.answer(names["Where?"], "Rome")
    task.answer(names["{'spend': 100}"], False)
    assert task.questions() == {"graph > 2 trip > question 2": "When?"}
    task.answer("graph > 2 trip > question 2", "May")
    assert task.result() == {"notes": [False, "Rome", "May", "sun"]}
    assert ledger.lines() == ["failed", "weather"]


@pytest.mark.long
def test_answer_that_does_not_fit(start: Start) -> None:
    """An answer outlasts an error of its node. If it does not fit its schema, the question comes again."""

    def party(state: Notes) -> Notes:
        ledger.add("party")
        if len(ledger.lines()) == 2:
            raise ConnectionError
        return {"notes": [interrupt("Where?"), interrupt("Harmless?", response_schema=Verdict).harmless]}

    task = start(running(side_by_side(party), {"notes": []}, policy=vectord.StepPolicy(retries=1)))
    for question, answer in [("Where?", "Rome"), ("Harmless?", "no verdict"), ("Harmless?", {"harmless": True})]:
        [(name, asked)] = task.questions().items()
        assert asked == question
        task.answer(name, answer)
    assert task.result() == {"notes": ["Rome", True]}


def test_final_error_lets_siblings_finish(start: Start) -> None:
    """A redrive then repeats only the node that has failed."""

    async def refuse(_: Notes) -> Notes:
        if "refused" not in ledger.lines():
            ledger.add("refused")
            raise vectord.Fail("no")
        return {"notes": ["yes"]}

    def charge(_: Notes) -> Notes:
        ledger.add("charge")
        eventually("the error", lambda: any(one.status == "failed" for one in task.client.tasks.steps(task.id)))
        return {"notes": ["charged"]}

    task = start(running(side_by_side(refuse, charge), {"notes": []}))
    assert task.failure().step == "graph > 2 refuse"

    task.client.tasks.redrive(task.queue)
    assert (task.result(), ledger.lines()) == ({"notes": ["charged", "yes"]}, ["charge", "refused"])


class Verdict(pydantic.BaseModel):
    harmless: bool


@pytest.mark.parametrize("kind", ["chat", "subgraph"])
def test_response_format(start: Start, model: ModelServer, kind: str) -> None:
    """Each run has a new saver, as in a new process. A subgraph reads its verdict after the
    question."""

    def confirm(state: Any, runtime: Any) -> None:
        interrupt(repr(state["structured_response"]))

    async def main(_: None, task: AsyncRunningTask) -> Any:
        options = {"response_format": strategies.ToolStrategy(Verdict), "middleware": [middleware.after_agent(confirm)]}
        output = await run(task, shopper(kind, **options), ORDER)
        await task.sleep("replay", 0.001)
        return isinstance(output.get("structured_response"), Verdict)

    model.script = lambda _: Reply(calls=[Call("Verdict", {"harmless": True}, "call")])
    task = start(main)
    [(name, question)] = task.questions().items()
    task.answer(name, "yes")
    assert (question, task.result()) == ("Verdict(harmless=True)", kind == "chat")


def test_refused_class_is_not_retried(start: Start) -> None:
    def judge(_: Notes) -> Notes:
        return {"notes": [Verdict(harmless=True)]}

    task = start(running(side_by_side(judge), {"notes": []}))
    with pytest.raises(vectord.TaskFailed, match=r"with_allowlist.*Verdict") as failure:
        task.result()
    assert failure.value.code == "class_not_allowed"
    assert task.client.tasks.get(task.id).attempt == 1


@pytest.mark.long
def test_two_runs_on_a_thread(start: Start, model: ModelServer) -> None:
    """The output is that of `invoke`: with its own classes, and without private channels."""
    limit = middleware.ModelCallLimitMiddleware(thread_limit=10)
    agent = shopper(response_format=Verdict, middleware=[limit])

    async def main(_: None, task: AsyncRunningTask) -> Any:
        thread: Any = {"configurable": {"thread_id": task.id}}
        first = await run(task, agent, ORDER, thread, name="first")
        second = await run(task, agent, ORDER, thread, name="second")
        await task.sleep("replay", 0.001)
        assert first["structured_response"] == Verdict(harmless=True)
        return [sorted(first), len(first["messages"]), len(second["messages"])]

    model.script = lambda r: Reply(calls=[Call("Verdict", {"harmless": True}, f"call-{len(r.messages)}")])
    assert start(main).result() == [["messages", "structured_response"], 3, 6]
    assert len(model.requests) == 2


@pytest.mark.long
def test_functional_api(start: Start) -> None:
    priced = functional.task(lookup)

    async def order(item: str) -> list[str]:
        return [await priced(item), interrupt("Buy?")]

    task = start(running(functional.entrypoint(checkpointer=VectordSaver())(order), "tea"))
    task.answer("graph > 1 order > question 1", "yes")
    assert (task.result(), ledger.lines()) == (["tea costs 3", "yes"], ["lookup tea"])


@pytest.mark.long
def test_rerun(start: Start, model: ModelServer) -> None:
    model.script = lambda r: Reply(f"Take {r.repeats}") if r.results else shopping(r)
    task = start(running(shopper()))
    assert task.result() == "Take 0"
    reruns = [("4 model", 2), ("4 model", 2), ("2 model", 4), ("start", 6), ("1 input", 8)]
    for take, (step, lookups) in enumerate(reruns, 1):
        task.client.tasks.rerun(task.id, f"graph > {step}")
        assert (task.result(), len(ledger.lines())) == (f"Take {take}", lookups)


@pytest.mark.long
@pytest.mark.parametrize("earlier", [[], ["earlier", 1]], ids=["new thread", "old thread"])
def test_rerun_of_a_chat(start: Start, queue: str, earlier: list[Any]) -> None:
    """The thread forgets the turns that the task forgets, and keeps what came before the task."""

    def count(state: Notes) -> Notes:
        return {"notes": [len(state["notes"])]}

    graph = side_by_side(count)
    thread: Any = {"configurable": {"thread_id": queue}}
    if earlier:
        graph.invoke({"notes": earlier[:1]}, thread)

    async def chat(_: None, task: AsyncRunningTask) -> Any:
        return [(await run(task, graph, {"notes": [text]}, thread, name=text))["notes"] for text in "abc"]

    task = start(chat)
    first = task.result()
    assert first[-1] == [*earlier, *(part for n, text in enumerate("abc") for part in (text, len(earlier) + 2 * n + 1))]
    for step in ("a > 2 count", "b", "b > start", "b > 1 input", "c", "c > 1 input", "a", "a > 1 input"):
        task.client.tasks.rerun(task.id, step)
        assert (step, task.result(), graph.get_state(thread).values["notes"]) == (step, first, first[-1])


@pytest.mark.long
@pytest.mark.parametrize(("kind", "mode"), [("chat", "batched"), ("chat", "per_call"), ("subgraph", "batched")])
def test_denial_after_a_deployment(start: Start, model: ModelServer, kind: str, mode: str) -> None:
    """The new graph no longer asks, so it would ignore the answer."""
    model.script = lambda request: shopping(request, "pay")
    rules = {"pay": True}

    async def main(_: None, task: AsyncRunningTask) -> None:
        review = middleware.HumanInTheLoopMiddleware(rules, interrupt_mode=mode)
        await run(task, shopper(kind, middleware=[review]), ORDER)

    task = start(main)
    names = list(task.questions())
    rules = {"lookup": True}
    for name in names:
        task.client.tasks.answer(task.id, "deny", name=name)
    eventually("parking", lambda: task.client.tasks.get(task.id).parked)
    assert ledger.lines() == []


@pytest.mark.long
@pytest.mark.parametrize("kind", ["chat", "subgraph", "called"])
def test_node_that_new_code_has_removed(start: Start, model: ModelServer, kind: str) -> None:
    model.script = lambda request: shopping(request, "pay")
    reviews = [middleware.HumanInTheLoopMiddleware({"pay": True})]

    async def main(_: None, task: AsyncRunningTask) -> None:
        await run(task, shopper(kind, middleware=reviews, name="shopper"), ORDER)

    task = start(main)
    names = list(task.questions())
    reviews = []
    for name in names:
        task.client.tasks.answer(task.id, "approve", name=name)
    eventually("parking", lambda: task.client.tasks.get(task.id).parked)
    assert "no longer has the node" in str(task.client.tasks.get(task.id).error)


@pytest.mark.long
def test_graph_inside_a_step(start: Start) -> None:
    async def main(_: None, task: AsyncRunningTask) -> None:
        await task.step("turn", run, task, shopper(), ORDER)

    assert start(main).failure().code == "not_durable"


@pytest.mark.long
@pytest.mark.parametrize("kind", ["chat", "subgraph"])
def test_rerun_keeps_the_nodes_before_it(start: Start, model: ModelServer, kind: str) -> None:
    model.script = lambda r: Reply(f"Take {r.repeats}") if r.results else shopping(r)
    task = start(running(shopper(kind)))
    task.result()

    last_tool = [step for step in task.steps() if "lookup" in step][-1]
    task.client.tasks.rerun(task.id, last_tool)
    assert (task.result(), len(ledger.lines()), len(model.requests)) == ("Take 1", 3, 3)


@pytest.mark.long
def test_rerun_from_a_question(start: Start) -> None:
    """The new answer counts, also where the node has taken the old one and then failed."""

    def trip(state: Notes) -> Notes:
        if (city := interrupt("Where?")) == "Atlantis":
            raise vectord.Fail("no such city")
        return {"notes": [city]}

    task = start(running(side_by_side(trip), {"notes": []}))
    task.answer("graph > 2 trip > question 1", "Atlantis")
    task.failure()
    for city in ("Rome", "Oslo"):
        task.client.tasks.rerun(task.id, "graph > 2 trip > question 1")
        task.answer("graph > 2 trip > question 1", city)
        assert task.result() == {"notes": [city]}


@pytest.mark.long
def test_changed_thread(start: Start) -> None:
    def trip(state: Notes) -> Notes:
        return {"notes": [interrupt("Where?")]}

    graph, thread = side_by_side(trip), {"configurable": {"thread_id": "changed"}}
    task = start(running(graph, {"notes": []}, thread))
    task.questions()
    graph.invoke({"notes": []}, thread)
    task.answer("graph > 2 trip > question 1", "Rome")
    assert task.failure().code == "thread_changed"


@pytest.mark.long
def test_limits_of_a_run(start: Start, model: ModelServer) -> None:
    """Neither a new step nor a retry counts from zero."""
    model.script = lambda r: Reply(calls=calls("lookup", f"item {len(r.results)}"))
    limited = shopper(middleware=[middleware.ModelCallLimitMiddleware(run_limit=2)])

    async def main(_: None, task: AsyncRunningTask) -> None:
        await run(task, limited, ORDER, name="limited")
        await run(task, shopper(), ORDER, {"recursion_limit": 6})

    assert (start(main).failure().code, len(model.requests)) == ("recursion_limit", 2 + 3)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["chat", "subgraph"])
def test_cancellation(start: Start, model: ModelServer, kind: str) -> None:
    async def lookup(item: str) -> None:
        """Takes for ever."""
        try:
            ledger.add("began")
            await asyncio.Event().wait()
        finally:
            ledger.add("ended")

    async def main(_: None, task: AsyncRunningTask) -> None:
        try:
            await run(task, shopper(kind, [lookup]), ORDER)
        finally:
            await task.step("undo", ledger.add, "undone")

    task = start(main)
    eventually("the tools", lambda: len(ledger.lines()) == 2)
    task.client.tasks.cancel(task.id)
    eventually("the end", lambda: ledger.lines() == ["began", "began", "ended", "ended", "undone"])
    assert len(model.requests) == 1


def blocking(_: None, task: vectord.RunningTask) -> Any:
    return asyncio.run(running(shopper())(None, task))


REFUSED: dict[str, Callable[[], Callable[..., Any]]] = {
    "checkpointer": lambda: running(shopper(checkpointer=None)),
    "outlives": lambda: running(shopper(checkpointer=InMemorySaver())),
    "interrupt_before": lambda: running(shopper(interrupt_before=["tools"])),
    "interrupt_after": lambda: running(shopper("subgraph", interrupt_after=["model"])),
    "AsyncRunningTask": lambda: blocking,
}


@pytest.mark.long
@pytest.mark.parametrize("reason", REFUSED)
def test_refusals(start: Start, reason: str) -> None:
    failure = start(REFUSED[reason]()).failure()
    assert failure.code == "not_durable" and reason in str(failure)
    assert not ledger.lines()
