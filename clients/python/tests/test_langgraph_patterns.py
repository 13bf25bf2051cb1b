"""Compares the documented patterns of LangGraph and LangChain in tasks with plain runs."""

# Most of LangGraph has no types.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportUnknownParameterType=false, reportUnknownLambdaType=false

import asyncio
import operator
from collections.abc import Callable
from typing import Annotated, Any, TypedDict

import pytest

langchain: Any = pytest.importorskip("langchain.agents")
middleware: Any = pytest.importorskip("langchain.agents.middleware")
graphs: Any = pytest.importorskip("langgraph.graph")
functional: Any = pytest.importorskip("langgraph.func")
prebuilt: Any = pytest.importorskip("langgraph.prebuilt")

import pydantic
from langchain.tools import ToolRuntime
from langchain_core.callbacks import AsyncCallbackHandler
from langchain_core.messages import AIMessage, ToolMessage
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.types import Command, RetryPolicy, Send, interrupt
from model_server import Call, Reply, Request
from patterns import Check, Pattern, apay, change, check, model_url, pattern, patterns_of, pay, pay_and_fail

import vectord
from vectord.langgraph import VectordSaver, run

__all__ = ["check"]

Task = vectord.AsyncRunningTask | None
ORDER = {"messages": [("user", "Buy tea and milk")]}
RETRIES = vectord.StepPolicy(retries=4)  # for `buy`

# The first client imports much more. This one does so before the processes of the runs are forked.
ChatOpenAI(model="stand-in", api_key=pydantic.SecretStr("none"))


def llm() -> Any:
    return ChatOpenAI(model="stand-in", base_url=model_url(), max_retries=0)


def saver(task: Task) -> Any:
    return InMemorySaver() if task is None else VectordSaver()


async def invoke(
    task: Task, graph: Any, input: Any, decide: Callable[[Any], Any] = str, name: str = "graph", policy: Any = RETRIES
) -> Any:
    """Runs a graph to its end. In a plain run, `decide` answers the interrupts."""
    if task is not None:
        return await run(task, graph, input, {"configurable": {"thread_id": task.id}}, name=name, policy=policy)

    config = {"configurable": {"thread_id": "plain"}}
    output = await graph.ainvoke(input, config)
    while isinstance(output, dict) and (interrupts := output.get("__interrupt__")):
        output = await graph.ainvoke(Command(resume={one.id: decide(one.value) for one in interrupts}), config)
    return output


def texts(output: Any) -> list[str]:
    return [f"{message.type}: {message.text}" for message in output["messages"]]


async def shop(task: Task, tools: Any, decide: Callable[[Any], Any] = str, **options: Any) -> list[str]:
    agent = langchain.create_agent(llm(), tools, checkpointer=saver(task), **options)
    return texts(await invoke(task, agent, ORDER, decide))


def shopping(request: Request) -> Reply:
    """Calls the first tool for tea and milk, or for the item that a sub-agent gets."""
    if request.results or not request.tools:
        return Reply(f"Read {request.prompt}: {' | '.join(request.results)}")

    items = ["tea", "milk"] if " " in request.prompt else [request.prompt]
    return Reply("Let me look. ", [Call(request.tools[0], {"item": item}, f"call-{item}") for item in items])


async def buy(item: str) -> str:
    """Buys an item."""
    return await apay(item, may_fail=True)


def buy_blocking(item: str) -> str:
    """Buys an item."""
    return pay(item, may_fail=True)


class Notes(TypedDict):
    notes: Annotated[list[str], operator.add]


# Agents.


@pattern(shopping)
async def parallel_tools(task: Task) -> Any:
    return await shop(task, [buy])


@pattern(shopping)
async def sub_agents(task: Task) -> Any:
    buyer = langchain.create_agent(llm(), [buy], name="buyer")

    async def order(item: str) -> str:
        """Lets a buyer get an item."""
        return (await buyer.ainvoke({"messages": [item]}))["messages"][-1].text

    return await shop(task, [order])


@pattern(shopping)
async def blocking_sub_agent_with_approval(task: Task) -> Any:
    review = middleware.HumanInTheLoopMiddleware({"buy_blocking": True})
    buyer = langchain.create_agent(llm(), [buy_blocking], middleware=[review])

    def order(item: str) -> str:
        """Lets a buyer get an item."""
        return buyer.invoke({"messages": [item]})["messages"][-1].text if item == "tea" else "sold out"

    return await shop(task, [order], lambda _: {"decisions": [{"type": "approve"}]})


@pattern(shopping)
async def tools_with_steps(task: Task) -> Any:
    async def order(item: str) -> str:
        """Reserves an item, and lets a buyer with its own thread get it."""
        buyer = langchain.create_agent(llm(), [buy], checkpointer=saver(task) if task else None)
        if task is None:
            return await apay(f"reserve {item}") + texts(await buyer.ainvoke({"messages": [item]}))[-1]

        reserved = await task.step("reserve", apay, f"reserve {item}", may_fail=True)
        await task.ask("Go on?")
        return reserved + texts(await run(task, buyer, {"messages": [item]}, policy=RETRIES))[-1]

    return await shop(task, [order])


def edit_or_deny(question: Any) -> Any:
    if question["arguments"] == {"item": "tea"}:
        return {"type": "approve", "arguments": {"item": "green tea"}}
    return {"type": "deny", "message": "We have milk."}


EDIT = {"type": "edit", "edited_action": {"name": "buy", "args": {"item": "green tea"}}}
REJECT = {"type": "reject", "message": "We have milk."}


@pattern(shopping, answer=edit_or_deny)
async def approvals(task: Task) -> Any:
    review = middleware.HumanInTheLoopMiddleware({"buy": True})
    return await shop(task, [buy], lambda _: {"decisions": [EDIT, REJECT]}, middleware=[review])


@pattern(shopping, answer=edit_or_deny)
async def approvals_per_call(task: Task) -> Any:
    review = middleware.HumanInTheLoopMiddleware({"buy": True}, interrupt_mode="per_call")
    return await shop(task, [buy], lambda call: EDIT if call["args"]["item"] == "tea" else REJECT, middleware=[review])


@pattern(shopping)
async def guardrails(task: Task) -> Any:
    def sign(state: Any, runtime: Any) -> None:
        state["messages"][-1].content += " Checked."

    hide = middleware.PIIMiddleware("drink", detector="tea", apply_to_output=True, apply_to_tool_results=True)
    return await shop(task, [buy], middleware=[hide, middleware.after_agent(sign)])


@pattern(lambda r: Reply(calls=[Call("buy", {"item": str(len(r.results))}, f"call-{len(r.results)}")]))
async def call_limit(task: Task) -> Any:
    """The model would never stop."""
    return await shop(task, [buy], middleware=[middleware.ModelCallLimitMiddleware(run_limit=2)])


class Receipt(pydantic.BaseModel):
    total: int


@pattern(lambda r: Reply(calls=[Call("Receipt", {"total": 7 if r.results else "seven"}, f"call-{len(r.results)}")]))
async def structured_output(task: Task) -> Any:
    strategy = langchain.structured_output.ToolStrategy(Receipt)
    agent = langchain.create_agent(llm(), response_format=strategy, checkpointer=saver(task))
    return (await invoke(task, agent, ORDER))["structured_response"].total


@pattern(shopping)
async def conversation(task: Task) -> Any:
    agent = langchain.create_agent(llm(), checkpointer=saver(task))
    await invoke(task, agent, {"messages": ["Hello"]}, name="first")
    return texts(await invoke(task, agent, {"messages": ["Bye"]}, name="second"))


@pattern(shopping)
async def handoff(task: Task) -> Any:
    async def transfer(item: str, runtime: ToolRuntime) -> Any:
        """Hands the customer over to the cashier."""
        result = ToolMessage(await buy(item), tool_call_id=runtime.tool_call_id)
        update = {"messages": [runtime.state["messages"][-1], result]}
        return Command(goto="cashier", update=update, graph=Command.PARENT)

    graph = graphs.StateGraph(graphs.MessagesState).add_edge(graphs.START, "seller")
    graph.add_node("seller", langchain.create_agent(llm(), [transfer], name="seller"))
    graph.add_node("cashier", langchain.create_agent(llm(), name="cashier"))
    return texts(await invoke(task, graph.compile(checkpointer=saver(task)), {"messages": ["tea"]}))


# Graphs.


@pattern(shopping)
async def tool_node(task: Task) -> Any:
    """All calls of a turn share one node, and each asks its own question."""

    def confirm(item: str) -> str:
        """Buys an item after a question."""
        return buy_blocking(f"{item} {interrupt(item)}") if item == "tea" else item

    def model(state: Any) -> Any:
        return {"messages": [llm().bind_tools([confirm]).invoke(state["messages"])]}

    graph = graphs.StateGraph(graphs.MessagesState).add_node(model).add_node("tools", prebuilt.ToolNode([confirm]))
    graph.add_edge(graphs.START, "model").add_conditional_edges("model", prebuilt.tools_condition)
    graph.add_edge("tools", "model")
    return texts(await invoke(task, graph.compile(checkpointer=saver(task)), ORDER, lambda _: "approve"))


@pattern(shopping)
async def tool_node_with_payments(task: Task) -> Any:
    graph = graphs.StateGraph(graphs.MessagesState).add_node("tools", prebuilt.ToolNode([buy_blocking]))
    graph = graph.add_edge(graphs.START, "tools").compile(checkpointer=saver(task))

    calls = [{"name": "buy_blocking", "args": {"item": item}, "id": item} for item in ("tea", "milk")]
    return texts(await invoke(task, graph, {"messages": [AIMessage("", tool_calls=calls)]}))


@pattern(shopping, changes=["renamed"])
async def map_reduce(task: Task) -> Any:
    async def write(topic: str) -> Notes:
        return {"notes": [(await llm().ainvoke(topic)).text]}

    def join(state: Notes) -> Notes:
        return {"notes": [buy_blocking(" + ".join(state["notes"]))]}

    last = change() or "join"
    graph = graphs.StateGraph(Notes).add_node(write).add_node(last, join).add_edge("write", last)
    graph.add_conditional_edges(graphs.START, lambda _: [Send("write", topic) for topic in ("Rome", "Oslo", "Rome")])
    return await invoke(task, graph.compile(checkpointer=saver(task)), {"notes": []})


@pattern(shopping)
async def parallel_subgraphs(task: Task) -> Any:
    def branch(name: str, **options: Any) -> Any:
        graph = graphs.StateGraph(Notes).add_edge(graphs.START, "first").add_edge("first", "second")
        graph.add_node("first", lambda _: {"notes": [buy_blocking(f"{name} first")]})
        graph.add_node("second", lambda _: {"notes": [buy_blocking(f"{name} second")]})
        return graph.compile(**options)

    graph = graphs.StateGraph(Notes).add_node("a", branch("a")).add_node("b", branch("b", checkpointer=False))
    graph.add_edge(graphs.START, "a").add_edge(graphs.START, "b")
    return await invoke(task, graph.compile(checkpointer=saver(task)), {"notes": []})


@pattern(shopping)
async def subgraph_with_memory(task: Task) -> Any:
    clerk = langchain.create_agent(llm(), checkpointer=True)

    async def talk(state: Notes) -> Notes:
        return {"notes": texts(await clerk.ainvoke({"messages": [state["notes"][-1]]}))}

    graph = graphs.StateGraph(Notes).add_node(talk).add_edge(graphs.START, "talk").compile(checkpointer=saver(task))
    await invoke(task, graph, {"notes": ["Hello"]}, name="first")
    return await invoke(task, graph, {"notes": ["Bye"]}, name="second")


@pattern(shopping)
async def retries_and_error_handler(task: Task) -> Any:
    async def book(state: Notes) -> Notes:
        interrupt("Book it?")
        raise vectord.Fail("sold out")

    async def refund(state: Notes) -> Notes:
        return {"notes": [await buy("refund")]}

    async def weather(state: Notes) -> Notes:
        return {"notes": [await buy("weather")]}

    graph = graphs.StateGraph(Notes).add_edge(graphs.START, "weather").add_edge("weather", "book")
    graph.add_node(weather, retry_policy=RetryPolicy(initial_interval=0.001, jitter=False, retry_on=OSError))
    graph.add_node(book, error_handler=refund)
    return await invoke(task, graph.compile(checkpointer=saver(task)), {"notes": []})


@pattern(shopping)
async def functional_api(task: Task) -> Any:
    bought, bought_blocking = functional.task(buy), functional.task(buy_blocking)

    async def order(items: list[str]) -> list[str]:
        first = await asyncio.gather(*map(bought, items))
        return [*first, await bought_blocking(interrupt("And?"))]

    graph = functional.entrypoint(checkpointer=saver(task))(order)
    return await invoke(task, graph, ["tea", "milk", "tea"], lambda _: "approve")


@pattern(shopping)
async def blocking_functional_agent(task: Task) -> Any:
    @functional.task
    def think(messages: list[Any]) -> Any:
        return llm().bind_tools([buy_blocking]).invoke(messages)

    @functional.task
    def act(call: Any) -> Any:
        return ToolMessage(buy_blocking(**call["args"]), tool_call_id=call["id"])

    def agent(messages: list[Any]) -> str:
        while (answer := think(messages).result()).tool_calls:
            futures = [act(call) for call in answer.tool_calls]
            messages = [*messages, answer, *(future.result() for future in futures)]
        return str(answer.text)

    return await invoke(task, functional.entrypoint(checkpointer=saver(task))(agent), ["Buy tea and milk"])


# Without a policy, so that only the calls of models are retried.


@pattern(shopping)
async def tool_that_fails_after_its_effect(task: Task) -> Any:
    def charge(item: str) -> str:
        """Pays, and then stumbles over a bug."""
        return pay_and_fail(item)

    agent = langchain.create_agent(llm(), [charge], checkpointer=saver(task))
    with pytest.raises(KeyError) as error:
        await invoke(task, agent, {"messages": ["tea"]}, policy=None)
    return error.value.args


class Meter(AsyncCallbackHandler):
    async def on_llm_end(self, response: Any, **_: Any) -> None:
        await apay(f"tokens of {response.generations[0][0].text}")


@pattern(shopping)
async def counting_hooks(task: Task) -> Any:
    async def audit(state: Any, runtime: Any) -> None:
        await apay(f"audit {len(state['messages'])}")

    async def order(item: str) -> str:
        """Buys an item."""
        return await apay(item)

    hooks = [middleware.before_model(audit), middleware.HumanInTheLoopMiddleware({"order": True})]
    agent = langchain.create_agent(llm(), [order], middleware=hooks, checkpointer=saver(task))
    approve = {"decisions": 2 * [{"type": "approve"}]}
    return texts(await invoke(task, agent, ORDER, lambda _: approve, policy=None))


@pattern(shopping)
async def effects_around_a_model(task: Task) -> Any:
    """A crash would repeat these hooks, but neither a retry of the model nor a replay may."""

    async def reserve(request: Any, handler: Any) -> Any:
        await apay(f"credits for {len(request.messages)}")
        return await handler(request)

    async def order(item: str) -> str:
        """Asks first."""
        return interrupt(item) if item == "tea" else item

    model = llm().model_copy(update={"callbacks": [Meter()]})
    agent = langchain.create_agent(
        model, [order], middleware=[middleware.wrap_model_call(reserve)], checkpointer=saver(task)
    )
    return texts(await invoke(task, agent, ORDER, lambda _: "approve", policy=None))


@pattern(shopping)
async def pool_of_sub_agents(task: Task) -> Any:
    """Which clerk gets which item depends on the delays."""
    writer, bought = langchain.create_agent(llm(), name="writer"), functional.task(apay)

    async def order(items: list[str]) -> list[str]:
        left, letters = list(items), []

        async def clerk() -> None:
            while left:
                letters.append(texts(await writer.ainvoke({"messages": [await bought(left.pop())]}))[-1])

        await asyncio.gather(clerk(), clerk())
        return sorted([*letters, interrupt("Send?")])

    graph = functional.entrypoint(checkpointer=saver(task))(order)
    return await invoke(task, graph, ["tea", "milk", "rice"], lambda _: "approve", policy=None)


@pytest.mark.parametrize("pattern", [tool_that_fails_after_its_effect, effects_around_a_model], ids=str)
def test_cut_streams(check: Check, pattern: Pattern) -> None:
    check.cuts(pattern)


@pytest.mark.long
def test_failed_calls_repeat_no_hook(check: Check) -> None:
    check.replays(effects_around_a_model)


@pytest.mark.parametrize("pattern", [sub_agents, tool_node_with_payments, functional_api], ids=str)
def test_replays(check: Check, pattern: Pattern) -> None:
    check.replays(pattern)


@pytest.mark.long
@pytest.mark.parametrize(
    "pattern", [one for one in patterns_of(__name__) if one is not effects_around_a_model], ids=str
)
def test_faults(check: Check, pattern: Pattern) -> None:
    check.faults(pattern, cut=True)
