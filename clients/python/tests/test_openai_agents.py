"""Runs agents of the OpenAI Agents SDK as tasks, with a stand-in for their model."""

import asyncio
import contextlib
import dataclasses
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import pytest

pytest.importorskip("agents")

import agents
import openai
import pydantic
from agent_task import DEPLOYMENTS, AgentTask, Code, Deployment, Ledger, Start, current_key, working
from agent_task import start as start
from agents import Agent, RunContextWrapper, function_tool
from agents.extensions.memory import AdvancedSQLiteSession
from agents.mcp import MCPServerStdio
from conftest import eventually
from model_server import Call, Hold, ModelServer, Reply, Request

import vectord
from vectord import AsyncRunningTask
from vectord._adapters import arguments_digest
from vectord.openai_agents import run

agents.set_tracing_disabled(True)
ledger = Ledger()
both_apis = pytest.mark.parametrize("api", ["chat", pytest.param("responses", marks=pytest.mark.long)])


@pytest.fixture
def model(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[ModelServer]:
    with ModelServer(shopping) as model:
        monkeypatch.setenv("OPENAI_BASE_URL", model.url)
        monkeypatch.setenv("OPENAI_API_KEY", "none")
        monkeypatch.setenv(Ledger.VARIABLE, str(tmp_path / "ledger"))
        yield model


def llm(api: str = "chat") -> agents.Model:
    kind = agents.OpenAIChatCompletionsModel if api == "chat" else agents.OpenAIResponsesModel
    return kind("stand-in", openai.AsyncOpenAI(max_retries=0))


def running(agent: Agent[Any], **options: Any) -> Callable[..., Any]:
    """Returns a worker's function that runs an agent, and then once more as a replay."""

    async def main(_: None, task: AsyncRunningTask) -> Any:
        result = await run(task, agent, "Buy tea and milk", **options)
        await task.sleep("replay", 0.001)
        return result.final_output

    return main


def in_turns(*replies: Reply) -> Callable[[Request], Reply]:
    """Returns a script that gives these replies, and then repeats the results of the tools."""

    def script(request: Request) -> Reply:
        results = 0
        for reply in replies:
            if results == len(request.results):
                return reply
            results += len(reply.calls)
        return Reply(" | ".join(request.results))

    return script


@dataclasses.dataclass
class Price:
    item: str
    cents: int


@function_tool
def lookup(item: str) -> Price:
    ledger.add(f"lookup {item}")
    return Price(item, len(item))


@function_tool(needs_approval=True)
async def pay(item: str) -> str:
    ledger.add(f"pay {item}")
    return f"paid {item}"


def calls(tool: str, *items: str) -> list[Call]:
    return [Call(tool, {"item": item}, f"{tool}-{item}") for item in items]


shopping = in_turns(Reply("Let me look. ", calls("lookup", "tea", "milk")))
PRICES = "Price(item='tea', cents=3) | Price(item='milk', cents=4)"


def shopper(api: str = "chat", **options: Any) -> Agent[Any]:
    options.setdefault("tools", [lookup, pay])
    return Agent("shop", model=llm(api), **options)


@both_apis
def test_steps_and_requests(start: Start, model: ModelServer, api: str) -> None:
    """The model gets the same requests as without a task, also after a replay."""
    model.script = in_turns(Reply("Let me look. ", calls("lookup", "tea", "milk")), Reply(calls=calls("pay", "tea")))
    task = start(running(shopper(api)))
    assert task.questions() == {"shop/approval 2.1 pay": {"id": ANY, "tool": "pay", "arguments": {"item": "tea"}}}
    with pytest.raises(vectord.VectordError):
        task.answer("shop/approval 2.1 pay", "perhaps")
    task.answer("shop/approval 2.1 pay", "approve")
    assert task.result() == f"{PRICES} | paid tea"
    assert task.chunks()[:3] == ["Let ", "me ", "look. "]
    assert "".join(task.chunks()) == f"Let me look. {PRICES} | paid tea"
    assert ledger.lines() == ["lookup milk", "lookup tea", "pay tea"]
    names = ["model 1", "tool 1.1 lookup d37bf1", "tool 1.2 lookup f1a4cd", "model 2"]
    names += ["approval 2.1 pay", "tool 2.1 pay d37bf1", "model 3"]
    assert task.steps()[0].startswith("(call) shop ")
    assert sorted(task.steps()[1:]) == sorted(["replay", *(f"shop/{name}" for name in names)])

    async def plain() -> None:
        agent = shopper(api, tools=[lookup, dataclasses.replace(pay, needs_approval=False)])
        async for _ in agents.Runner.run_streamed(agent, "Buy tea and milk").stream_events():
            pass

    asyncio.run(plain())
    assert [one.body for one in model.requests[:3]] == [one.body for one in model.requests[3:]]


async def shop(api: str, task: AsyncRunningTask) -> str:
    return (await run(task, shopper(api), "Buy tea and milk")).final_output


@pytest.mark.long
@pytest.mark.parametrize("api", ["chat", "responses"])
def test_killed_worker(client: vectord.Client, queue: str, model: ModelServer, api: str) -> None:
    hold = Hold()
    model.script = lambda r: Reply("Half a", hold=hold) if r.results and not hold.reached.is_set() else shopping(r)
    task = AgentTask(client, queue, api)
    task.crash(shop, hold, "Half ")
    with working(queue, shop):
        assert task.result() == PRICES
    assert [request.repeats for request in model.requests] == [0, 0, 1]
    assert ledger.lines() == ["lookup milk", "lookup tea"]
    assert "".join(task.chunks()) == f"Let me look. {PRICES}"


@both_apis
def test_failing_model(start: Start, model: ModelServer, api: str) -> None:
    failures = [
        Reply(status=429),
        Reply(status=500),
        Reply("Half a", broken="quietly"),
        Reply("Half a", broken="abruptly"),
    ]
    model.script = lambda r: failures[r.repeats] if r.results and r.repeats < len(failures) else shopping(r)
    task = start(running(shopper(api)))
    assert task.result() == PRICES
    assert "".join(task.chunks()) == f"Let me look. {PRICES}"
    assert (len(model.requests), ledger.lines()) == (6, ["lookup milk", "lookup tea"])


@pytest.mark.long
def test_long_backoff(start: Start, model: ModelServer) -> None:
    """The suspension passes through two runners."""
    model.script = lambda r: Reply(status=500) if r.instructions and not r.repeats and r.results else delegating(r)
    task = start(running(boss(), policy=vectord.StepPolicy(backoff=7)))
    task.answer(f"{BUY_TEA} > agent/approval 1.1 pay", "approve")
    assert task.result() == "paid tea"
    assert (len(model.requests), ledger.lines()) == (5, ["pay tea"])


def test_refused_request(start: Start, model: ModelServer) -> None:
    model.script = lambda _: Reply("too long", status=400)
    failure = start(running(shopper())).failure()
    assert (failure.code, failure.step, len(model.requests)) == ("BadRequestError", "shop/model 1", 1)


def test_parallel_approvals(start: Start, model: ModelServer) -> None:
    model.script = in_turns(Reply(calls=calls("pay", "tea", "milk") + calls("lookup", "tea")))
    task = start(running(shopper(), context={"user": "ada"}))
    assert [question["arguments"] for question in task.questions().values()] == [{"item": "tea"}, {"item": "milk"}]
    task.answer("shop/approval 1.2 pay", "approve")
    task.answer("shop/approval 1.1 pay", "deny")
    assert "paid milk" in task.result()
    assert (len(model.requests), ledger.lines()) == (2, ["lookup tea", "pay milk"])


def test_conditional_approval(start: Start, model: ModelServer) -> None:
    """The SDK also asks if the condition cannot have seen the real arguments."""

    async def is_large(context: RunContextWrapper[Any], arguments: dict[str, Any], call_id: str) -> bool:
        return arguments.get("cents", 0) > 100

    @function_tool(needs_approval=is_large)
    def tip(cents: int = 5000) -> str:
        ledger.add(f"tip {cents}")
        return "thanks"

    model.script = in_turns(Reply(calls=[Call("tip", {"cents": 1}), Call("tip", {"cents": 200}), Call("tip")]))
    task = start(running(shopper(tools=[tip])))
    assert [question["arguments"] for question in task.questions().values()] == [{"cents": 200}, {}]
    assert ledger.lines() == ["tip 1"]


@pytest.mark.long
def test_failing_tools(start: Start, model: ModelServer) -> None:
    @function_tool
    def explained() -> str:
        ledger.add("explained")
        raise ConnectionError

    @function_tool(failure_error_function=None)
    def retried() -> str:
        ledger.add("retried")
        if ledger.lines().count("retried") == 1:
            raise ConnectionError
        return "at last"

    @function_tool(timeout=0.01)
    async def slow() -> None:
        await asyncio.Event().wait()

    model.script = in_turns(Reply(calls=[Call("explained"), Call("retried"), Call("slow")]))
    task = start(running(shopper(tools=[explained, retried, slow]), policy=vectord.StepPolicy(retries=1)))
    results = task.result().split(" | ")
    assert "error" in results[0] and results[1] == "at last" and "timed out" in results[2]
    assert ledger.lines() == ["explained", "retried", "retried"]
    assert {step.status for step in task.client.tasks.steps(task.id)} == {"completed"}


@pytest.mark.long
def test_tool_fails_the_task(start: Start, model: ModelServer) -> None:
    @function_tool(failure_error_function=None)
    def charge() -> str:
        ledger.add("charge")
        raise vectord.Fail("declined", code="card")

    model.script = in_turns(Reply(calls=[Call("charge")]))
    failure = start(running(shopper(tools=[charge]))).failure()
    assert (failure.code, failure.step, ledger.lines()) == ("card", "shop/tool 1.1 charge 44136f", ["charge"])


@pytest.mark.long
@pytest.mark.parametrize("link", [lambda agent: agent, agents.handoff], ids=["agent", "handoff"])  # pyright: ignore
def test_handoffs(start: Start, model: ModelServer, link: Callable[[Agent[Any]], Any]) -> None:
    """The second agent has a model by name, and a way back."""
    cashier = Agent[Any]("cashier", model="stand-in", tools=[pay])
    desk = Agent[Any]("desk", model=llm(), handoffs=[link(cashier)])
    cashier.handoffs.append(link(desk))
    model.script = in_turns(Reply(calls=[Call("transfer_to_cashier")]), Reply(calls=calls("pay", "tea")))

    async def main(_: None, task: AsyncRunningTask) -> bool:
        config = agents.RunConfig(model_provider=agents.OpenAIProvider(openai_client=openai.AsyncOpenAI()))
        result = await run(task, desk, "Buy tea", run_config=config)
        await task.sleep("replay", 0.001)
        return result.last_agent is cashier

    task = start(main)
    task.answer("desk/approval 2.1 pay", "approve")
    assert task.result()
    assert (len(model.requests), ledger.lines()) == (3, ["pay tea"])


BUY_TEA = "boss/tool 1.1 buy " + arguments_digest({"input": "tea"})


def boss() -> Agent[Any]:
    return Agent("boss", model=llm(), tools=[shopper(instructions="Pay").as_tool("buy", "Buys something")])


def delegating(request: Request) -> Reply:
    if request.instructions:
        return in_turns(Reply("Paying. ", calls("pay", request.prompt)))(request)
    return in_turns(Reply(calls=[Call("buy", {"input": "tea"})]))(request)


def test_agents_as_tools(start: Start, model: ModelServer) -> None:
    both = in_turns(Reply(calls=[Call("buy", {"input": "tea"}), Call("buy", {"input": "milk"})]))
    model.script = lambda request: delegating(request) if request.instructions else both(request)
    task = start(running(boss()))
    task.answer(f"{BUY_TEA} > agent/approval 1.1 pay", "approve")
    task.answer(next(name for name in task.questions() if "tool 1.2" in name), "deny")
    result = task.result()
    assert result.startswith("paid tea | ") and "".join(task.chunks()).endswith(result)
    assert (len(model.requests), ledger.lines()) == (6, ["pay tea"])
    assert f"{BUY_TEA} > agent/tool 1.1 pay d37bf1" in task.steps()


@pytest.mark.long
def test_agent_as_tool_without_task(model: ModelServer) -> None:
    model.script = delegating
    assert [call.name for call in asyncio.run(agents.Runner.run(boss(), "Buy tea")).interruptions] == ["pay"]


MCP_SERVER = """
import sys
from mcp.server.mcpserver import MCPServer

server = MCPServer("till")

@server.tool()
def pay(item: str) -> str:
    with open(sys.argv[1], "a") as file:
        print("pay", item, file=file)
    return "paid"

server.run()
"""


@pytest.mark.long
def test_mcp_tools(start: Start, model: ModelServer) -> None:
    async def main(_: None, task: AsyncRunningTask) -> Any:
        command: Any = {"command": sys.executable, "args": ["-c", MCP_SERVER, os.environ[Ledger.VARIABLE]]}
        async with MCPServerStdio(command, require_approval="always", client_session_timeout_seconds=None) as till:
            return await running(shopper(tools=[], mcp_servers=[till]))(None, task)

    model.script = in_turns(Reply(calls=calls("pay", "tea")))
    task = start(main)
    task.answer("shop/approval 1.1 pay", "approve")
    assert "paid" in task.result()
    assert (len(model.requests), ledger.lines()) == (2, ["pay tea"])


class Verdict(pydantic.BaseModel):
    harmless: bool


@pytest.mark.long
def test_guardrails_and_structured_output(start: Start, model: ModelServer) -> None:
    @agents.input_guardrail
    async def polite(context: RunContextWrapper[Any], agent: Agent[Any], input: Any) -> agents.GuardrailFunctionOutput:
        judged = await agents.Runner.run(Agent("judge", model=llm(), output_type=Verdict), input)
        return agents.GuardrailFunctionOutput(judged.final_output, not judged.final_output.harmless)

    @agents.tool_input_guardrail
    def no_milk(data: agents.ToolInputGuardrailData) -> agents.ToolGuardrailFunctionOutput:
        ledger.add("check")
        output = agents.ToolGuardrailFunctionOutput
        return output.reject_content("no") if "milk" in data.context.tool_arguments else output.allow()

    async def main(_: None, task: AsyncRunningTask) -> bool:
        tools = [dataclasses.replace(lookup, tool_input_guardrails=[no_milk])]
        result = await run(task, shopper(tools=tools, input_guardrails=[polite], output_type=Verdict), "Hello")
        await task.sleep("replay", 0.001)
        return result.final_output == result.input_guardrail_results[0].output.output_info == Verdict(harmless=True)

    model.script = lambda r: shopping(r) if r.tools and not r.results else Reply('{"harmless": true}')
    assert start(main).result()
    assert (len(model.requests), ledger.lines()) == (3, ["check", "check", "lookup tea"])


@pytest.mark.long
def test_two_runs_with_a_session(start: Start, model: ModelServer, tmp_path: Path) -> None:
    async def main(_: None, task: AsyncRunningTask) -> int:
        with contextlib.closing(agents.SQLiteSession("ada", tmp_path / "chats")) as session:
            first = await run(task, shopper(), "tea", name="first", session=session)
            await run(task, first.last_agent, "milk", name="second", session=session)
            await task.sleep("replay", 0.001)
            return len(await session.get_items())

    model.script = lambda r: Reply("Done") if f"paid {r.prompt}" in r.results else Reply(calls=calls("pay", r.prompt))
    task = start(main)
    task.answer("first/approval 1.1 pay", "approve")
    task.answer("second/approval 1.1 pay", "approve")
    assert task.result() == 8
    assert [len(request.messages) for request in model.requests] == [1, 3, 5, 7]
    assert ledger.lines() == ["pay milk", "pay tea"]


@pytest.mark.long
def test_conversation_at_the_provider(start: Start, model: ModelServer) -> None:
    model.script = in_turns(Reply(calls=calls("pay", "tea")))
    task = start(running(shopper("responses"), previous_response_id="resp_0"))
    task.answer("shop/approval 1.1 pay", "approve")
    assert task.result() == "paid tea"
    assert [request.body["previous_response_id"] for request in model.requests] == ["resp_0", "resp_1"]


@pytest.mark.long
def test_rerun(start: Start, model: ModelServer) -> None:
    model.script = lambda request: Reply("Better") if request.repeats else shopping(request)
    task = start(running(shopper()))
    assert task.result() == PRICES
    task.client.tasks.rerun(task.id, "shop/model 2")
    assert task.result() == "Better"
    assert "".join(task.chunks()) == "Let me look. Better"
    assert (len(model.requests), ledger.lines()) == (3, ["lookup milk", "lookup tea"])


@pytest.mark.long
def test_long_names(start: Start, model: ModelServer) -> None:
    model.script = in_turns(Reply(calls=calls("p" * 64, "tea")))
    task = start(running(shopper(tools=[dataclasses.replace(pay, name="p" * 64)]), name="é" * 61))
    task.answer(next(iter(task.questions())), "approve")
    assert (task.result(), ledger.lines()) == ("paid tea", ["pay tea"])


def test_keys_after_a_rerun(start: Start, model: ModelServer) -> None:
    keys: list[str] = []

    @function_tool
    def buy(item: str) -> None:
        keys.append(current_key())

    model.script = lambda r: (
        Reply("Done") if r.results else Reply(calls=calls("buy", ["tea", "tea", "milk"][r.repeats]))
    )
    task = start(running(shopper(tools=[buy])))
    for _ in range(2):
        task.result()
        task.client.tasks.rerun(task.id, "shop/model 1")
    task.result()
    assert keys[0] == keys[1] != keys[2]


@pytest.mark.parametrize("deployment", DEPLOYMENTS)
def test_deployment(start: Start, model: ModelServer, deployment: Deployment) -> None:
    @agents.tool_input_guardrail
    def closed(data: agents.ToolInputGuardrailData) -> agents.ToolGuardrailFunctionOutput:
        return agents.ToolGuardrailFunctionOutput.reject_content("The shop is closed.")

    async def answer(task: AsyncRunningTask, code: Code) -> str:
        tool = dataclasses.replace(pay, needs_approval=code == "asks")
        tool.tool_input_guardrails = [closed] if code == "refuses" else []
        return (await run(task, shopper(tools=[tool]), "Buy tea")).final_output

    model.script = in_turns(Reply(calls=calls("pay", "tea")))
    deployment.check(start, answer, ledger.lines)


@pytest.mark.long
@pytest.mark.parametrize("renamed", ["pay", "cashier"], ids=["tool", "handoff"])
def test_rename_parks(start: Start, model: ModelServer, renamed: str) -> None:
    """The agent before the handoff keeps a tool of the old name."""

    async def answer(task: AsyncRunningTask, code: Code) -> str:
        def name(old: str) -> str:
            return "other" if old == renamed and code != "pays" else old

        tool = dataclasses.replace(pay, needs_approval=False, name=name("pay"))
        desk = shopper(tools=[pay], handoffs=[Agent[Any](name("cashier"), model=llm(), tools=[tool])])
        return (await run(task, desk, "Buy tea")).final_output

    model.script = in_turns(Reply(calls=[Call("transfer_to_cashier")]), Reply(calls=calls("pay", "tea")))
    Deployment("pays", "refuses").check(start, answer, ledger.lines)


@pytest.mark.long
def test_rename_right_after_a_handoff(start: Start, model: ModelServer) -> None:
    """The attempt ends before the second agent has asked its model."""
    name = "cashier"

    async def main(_: None, task: AsyncRunningTask) -> None:
        async def instructions(_context: object, _agent: object) -> str:
            return str(await task.receive("instructions"))

        await run(task, shopper(handoffs=[Agent[Any](name, model=llm(), instructions=instructions)]), "Buy tea")

    model.script = in_turns(Reply(calls=[Call("transfer_to_cashier")]))
    task = start(main)
    tasks = task.client.tasks
    eventually("a wait", lambda: tasks.get(task.id).status == "blocked")
    name = "other"
    tasks.send(task.id, "Be brief")
    eventually("parking", lambda: tasks.get(task.id).parked)
    assert "now refuses this call" in str(tasks.get(task.id).error)


@pytest.mark.long
def test_wrong_arguments_of_a_handoff_do_not_park(start: Start, model: ModelServer) -> None:
    def note(_context: object, _amount: int) -> None: ...

    async def main(_: None, task: AsyncRunningTask) -> None:
        link = agents.handoff(Agent[Any]("cashier", model=llm()), on_handoff=note, input_type=int)
        with pytest.raises(agents.ModelBehaviorError):
            await run(task, shopper(handoffs=[link]), "Buy tea")

    model.script = in_turns(Reply(calls=[Call("transfer_to_cashier")]))
    task = start(main)
    task.result()
    assert task.steps()[1:] == ["shop/model 1", "shop/hook handoff 1", "shop/result 1.1"]


@pytest.mark.long
def test_cancellation(start: Start, model: ModelServer) -> None:
    @function_tool
    async def wait() -> None:
        try:
            ledger.add("began")
            await asyncio.Event().wait()
        finally:
            ledger.add("ended")

    async def main(_: None, task: AsyncRunningTask) -> None:
        try:
            await run(task, shopper(tools=[wait]), "Wait")
            ledger.add("went on")
        finally:
            await task.step("undo", ledger.add, "undone")

    model.script = in_turns(Reply(calls=[Call("wait")]))
    task = start(main)
    eventually("the tool", ledger.lines)
    task.client.tasks.cancel(task.id)
    eventually("the end", lambda: "undone" in ledger.lines())
    assert (len(model.requests), ledger.lines()) == (1, ["began", "ended", "undone"])


def browser() -> Agent[Any]:
    computer: Any = object()
    return shopper(tools=[agents.ComputerTool(computer)])


def compacting_branches() -> agents.Session:
    return agents.OpenAIResponsesCompactionSession("ada", AdvancedSQLiteSession(session_id="ada", create_tables=True))


async def twice(_: None, task: AsyncRunningTask) -> None:
    await run(task, shopper(), "tea", name="shop")
    await run(task, shopper(), "milk", name="shop")


async def parallel(_: None, task: AsyncRunningTask) -> None:
    await asyncio.gather(run(task, shopper(), "tea", context={"client": openai.AsyncOpenAI()}))


def blocking(_: None, task: vectord.RunningTask) -> Any:
    return asyncio.run(running(shopper())(None, task))


REFUSED: dict[str, Callable[[], Callable[..., Any]]] = {
    "ComputerTool": lambda: running(shopper(handoffs=[agents.handoff(shopper(tools=[browser().as_tool("a", "b")]))])),
    "input queue": lambda: running(shopper(), run_config={"input_queue": agents.RunInputQueue()}),
    "branches": lambda: running(shopper(), session=compacting_branches()),
    "different inputs": lambda: twice,
    "AsyncOpenAI in its input": lambda: parallel,
    "AsyncRunningTask": lambda: blocking,
}


@pytest.mark.long
@pytest.mark.parametrize("reason", REFUSED)
def test_refusals(start: Start, model: ModelServer, reason: str) -> None:
    failure = start(REFUSED[reason]()).failure()
    assert failure.code == "not_durable" and reason in str(failure)
    assert len(model.requests) == (2 if reason == "different inputs" else 0)
