"""The stream, the answers to approvals, and the kinds of tools of an OpenAI agent in a task."""

import asyncio
import contextlib
import dataclasses
import itertools
from typing import Any
from unittest.mock import ANY

import pytest

pytest.importorskip("agents")

import agents
import pydantic
from agent_task import AgentTask, Start
from agent_task import start as start
from agents import Agent, RunContextWrapper, function_tool
from agents.extensions.memory import EncryptedSession
from agents.testing import ScriptedModel, assistant_message
from conftest import eventually
from model_server import Call, Hold, ModelServer, Reply
from openai.types.responses import Response, ResponseCompletedEvent, ResponseOutputItem
from patterns import shown
from test_openai_agents import calls, delegating, in_turns, ledger, llm, lookup, pay, running, shopper
from test_openai_agents import model as model

import vectord
from vectord import AsyncRunningTask
from vectord._adapters import stream_text
from vectord.openai_agents import delegation_tool, run


def kept(task: AgentTask) -> list[str]:
    task.result()
    return shown(task.client, task.id)


def test_stream_has_sources_calls_and_results(start: Start, model: ModelServer) -> None:
    @function_tool
    def broken() -> str:
        raise ConnectionError

    first = Reply("Hi. ", [*calls("lookup", "tea"), *calls("pay", "tea"), Call("broken"), Call("unknown")])
    model.script = lambda request: Reply("Bye.") if request.results else first
    config = agents.RunConfig(tool_not_found_behavior="return_error_to_model")
    task = start(running(shopper(tools=[lookup, pay, broken]), run_config=config))
    asked = task.questions()["shop/approval 1.2 pay"]
    task.answer("shop/approval 1.2 pay", {"type": "deny", "message": "Too dear."})

    assert [line for line in kept(task) if "tool_call" not in line] == [
        'broken: tool_result {"error": "An error occurred while running the tool.", "tool": "broken"}',
        'lookup: tool_result {"result": {"cents": 3, "item": "tea"}, "tool": "lookup"}',
        'pay: tool_result {"denied": "Too dear.", "tool": "pay"}',
        "shop: Bye.",
        "shop: Hi. ",
        ANY,
    ]
    assert "Too dear." in model.requests[-1].results

    events = list(task.client.tasks.stream(task.id))
    called, ended = ([one.chunk["id"] for one in events if one.type == kind] for kind in ("tool_call", "tool_result"))
    assert sorted(set(called)) == sorted(ended) and called[1] == asked["id"]


@pytest.mark.long
@pytest.mark.parametrize(("stream", "lines"), [("text", 2), (False, 0)])
def test_less_in_the_stream(start: Start, stream: Any, lines: int) -> None:
    assert len(kept(start(running(shopper(), stream=stream)))) == lines


def test_changed_arguments(start: Start, model: ModelServer) -> None:
    """They pass the same checks as the model's."""

    @agents.tool_input_guardrail
    def no_gold(data: agents.ToolInputGuardrailData) -> agents.ToolGuardrailFunctionOutput:
        output = agents.ToolGuardrailFunctionOutput
        return output.reject_content("no gold") if "gold" in data.context.tool_arguments else output.allow()

    model.script = in_turns(Reply(calls=calls("pay", "a", "b", "c")))
    task = start(running(shopper(tools=[dataclasses.replace(pay, tool_input_guardrails=[no_gold])])))
    for n, item in enumerate(["jam", "gold", 5], 1):
        task.answer(f"shop/approval 1.{n} pay", {"type": "approve", "arguments": {"item": item}})

    assert task.result() == "paid jam | no gold | An error occurred while running the tool."
    assert ledger.lines() == ["pay jam"]
    assert 'shop: tool_call {"arguments": {"item": "jam"}, "tool": "pay"}' in kept(task)


@pytest.mark.parametrize("blocks", [True, pytest.param(False, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", ["input", "output"])
def test_text_waits_for_guardrails(start: Start, model: ModelServer, kind: str, blocks: bool) -> None:
    async def main(_: None, task: AsyncRunningTask) -> None:
        answered = asyncio.Event()

        class Hooks(agents.RunHooks[Any]):
            async def on_llm_end(self, context: Any, agent: Any, response: Any) -> None:
                answered.set()

        async def judge(*_: Any) -> agents.GuardrailFunctionOutput:
            await answered.wait()
            return agents.GuardrailFunctionOutput(None, blocks)

        guardrail = agents.InputGuardrail(judge) if kind == "input" else agents.OutputGuardrail(judge)
        options: dict[str, Any] = {f"{kind}_guardrails": [guardrail]}
        with contextlib.suppress(agents.InputGuardrailTripwireTriggered, agents.OutputGuardrailTripwireTriggered):
            await run(task, shopper(**options), "Her number?", hooks=Hooks())
        await task.sleep("replay", 0.001)

    model.script = lambda _: Reply("It is 555.")
    task = start(main)
    task.result()
    sent = [event.chunk for event in task.client.tasks.stream(task.id) if event.type == "chunk"]
    assert sent == ([] if blocks else ["It is 555."])


@pytest.mark.long
def test_guarded_sub_agent_is_silent(start: Start, model: ModelServer) -> None:
    @agents.tool_output_guardrail
    def hide(_: agents.ToolOutputGuardrailData) -> agents.ToolGuardrailFunctionOutput:
        return agents.ToolGuardrailFunctionOutput.reject_content("hidden")

    tool = shopper(instructions="Tell").as_tool("buy", "")
    tool.tool_output_guardrails = [hide]
    model.script = lambda request: Reply("It is 555.") if request.instructions else delegating(request)
    stream = str(kept(start(running(shopper(tools=[tool])))))
    assert "555" not in stream and '"result": "hidden"' in stream


def test_guarded_agent_of_another_framework_is_silent(start: Start, model: ModelServer) -> None:
    @agents.tool_output_guardrail
    def hide(_: agents.ToolOutputGuardrailData) -> agents.ToolGuardrailFunctionOutput:
        return agents.ToolGuardrailFunctionOutput.reject_content("hidden")

    @function_tool(tool_output_guardrails=[hide])
    async def tell() -> str:
        task = vectord.current_task()
        assert task is not None
        await stream_text(task, "It is 555.", "other")  # as all adapters do
        return "555"

    model.script = in_turns(Reply(calls=[Call("tell", {})]))
    stream = str(kept(start(running(shopper(tools=[tell])))))
    assert "555" not in stream and '"result": "hidden"' in stream


def test_delegation(client: vectord.Client, queue: str, model: ModelServer) -> None:
    model.script = in_turns(Reply(calls=[Call("delegate", {"job": job}) for job in ("Translate a text: tea", " ")]))
    worker = vectord.Worker(queue)
    worker.task(type="main")(running(shopper(tools=[delegation_tool()])))

    @worker.task(description="Translate a text")
    def translate(job: str) -> dict[str, str]:
        return {"german": "Tee"}

    with worker:
        assert AgentTask(client, queue).result().startswith('{"german": "Tee"} | The job needs a text')


@pytest.mark.long
def test_not_for_me_in_a_tool(start: Start, model: ModelServer) -> None:
    @function_tool
    def refuse() -> str:
        raise vectord.NotForMe

    async def main(_: None, task: AsyncRunningTask) -> str:
        with pytest.raises(vectord.NotForMe):
            await run(task, shopper(tools=[shopper(instructions="Go", tools=[refuse]).as_tool("buy", "")]), "Tea")
        return "handed back"

    model.script = lambda request: Reply(calls=[Call("refuse")]) if request.instructions else delegating(request)
    assert (start(main).result(), len(model.requests)) == ("handed back", 2)


@pytest.mark.long
def test_first_changes_of_a_handoff_count(start: Start, model: ModelServer) -> None:
    numbers = itertools.count()

    async def main(_: None, task: AsyncRunningTask) -> list[int]:
        def draw(context: RunContextWrapper[list[int]]) -> None:
            context.context.append(next(numbers))

        drawn: list[int] = []
        link = agents.handoff(Agent[Any]("cashier", model=llm()), on_handoff=draw)
        link._agent_ref = None  # as if it was made by hand
        await running(shopper(handoffs=[link]), context=drawn)(None, task)
        return drawn

    model.script = in_turns(Reply(calls=[Call("transfer_to_cashier")]))
    assert start(main).result() == [0]


@pytest.mark.long
def test_shells_patches_and_custom_tools(start: Start) -> None:
    class Editor:
        def create_file(self, operation: agents.ApplyPatchOperation) -> str:
            ledger.add(f"create {operation.path}")
            return "created"

    def shell(request: agents.ShellCommandRequest) -> agents.ShellResult:
        ledger.add(request.data.action.commands[0])
        return agents.ShellResult([agents.ShellCommandOutput(stdout="a.txt")])

    def custom(_: object, text: str) -> str:
        ledger.add(text)
        raise ConnectionError("down")

    def item(kind: str, **fields: Any) -> Any:
        fields |= {"type": kind, "id": kind, "call_id": kind, "status": "completed"}
        return pydantic.TypeAdapter(ResponseOutputItem).validate_python(fields)

    def reply(input: Any) -> list[Any]:
        if len(input) > 1:
            return [assistant_message(str([one["output"] for one in input if "output" in one]))]
        return [
            item("shell_call", action={"commands": ["ls"]}),
            item("apply_patch_call", operation={"type": "create_file", "path": "b.txt", "diff": "+b"}),
            item("custom_tool_call", name="sql", input="select"),
        ]

    class Scripted(ScriptedModel):
        async def stream_response(self, _: Any, input: Any, *args: Any, **kwargs: Any) -> Any:  # pyright: ignore
            response = Response.model_construct(id="response", output=reply(input))
            yield ResponseCompletedEvent(type="response.completed", sequence_number=0, response=response)

    editor: Any = Editor()
    tools: list[Any] = [agents.ShellTool(shell, needs_approval=True), agents.ApplyPatchTool(editor)]
    tools.append(agents.CustomTool("sql", "", custom))
    task = start(running(Agent("dev", model=Scripted(), tools=tools)))
    task.answer("dev/approval 1.1 shell", "approve")

    assert all(text in task.result() for text in ("a.txt", "created", "down"))
    assert ledger.lines() == ["create b.txt", "ls", "select"]
    assert sum("tool_result" in line for line in kept(task)) == 3


@pytest.mark.long
def test_timeout_of_a_model(start: Start, model: ModelServer) -> None:
    model.script = lambda _: Reply("Half", hold=Hold())
    agent = shopper(model_settings=agents.ModelSettings(timeout=0.05))
    failure = start(running(agent, policy=vectord.StepPolicy(retries=1))).failure()
    assert (failure.code, failure.step) == ("ModelTimeoutError", "shop/model 1")


@pytest.mark.long
def test_history_stays_encrypted(start: Start, model: ModelServer) -> None:
    """A replay with another key parks the task."""

    async def main(_: None, task: AsyncRunningTask) -> None:
        session = EncryptedSession("ada", agents.SQLiteSession("ada"), f"key {task.attempt}")
        await session.add_items([{"role": "user", "content": "my secret"}])
        await run(task, shopper(), "Hello", session=session)  # pyright: ignore[reportArgumentType]
        await task.sleep("replay", 0.001)

    model.script = lambda _: Reply("Hi")
    task = start(main)
    eventually("parking", lambda: task.client.tasks.get(task.id).parked)
    assert model.requests[0].prompts == ["my secret", "Hello"]
    stored = [step.result for step in task.client.tasks.steps(task.id)]
    assert "Hi" in str(stored) and "my secret" not in str(stored)
