"""Compares the documented patterns of the OpenAI Agents SDK in a task with plain runs."""

import asyncio
import dataclasses
import importlib
import json
import os
import threading
import types
from collections.abc import Iterator
from typing import Any

import pytest

pytest.importorskip("agents")

import agents
import openai
import pydantic
from agents import Agent, GuardrailFunctionOutput, RunContextWrapper, function_tool
from agents.extensions.memory import AdvancedSQLiteSession, EncryptedSession
from model_server import Call, Reply, Request
from openai.types.chat import ChatCompletionChunk
from openai.types.responses import Response, ResponseCompletedEvent
from patterns import Check, Pattern, apay, change, check, pattern, patterns_of, pay, pay_and_fail

import vectord
from vectord.openai_agents import run

__all__ = ["check"]

Task = vectord.AsyncRunningTask | None
FOLDER = "PATTERN_FOLDER"
RETRIES = vectord.StepPolicy(retries=4)

agents.set_tracing_disabled(True)

# Otherwise each forked run would spend most of its time on these imports and schemas.
for module in "openai.resources.chat", "openai.resources.responses":
    importlib.import_module(module)
for kind in ChatCompletionChunk, Response, ResponseCompletedEvent:
    kind.model_rebuild()


def planned(request: Request) -> Reply:
    """Follows the plan in the instructions, and then repeats the results of the tools."""
    results = 0
    for turn in json.loads(request.instructions):
        if isinstance(turn, str):
            return Reply(turn)
        if results == len(request.results):
            calls = [Call(tool, arguments, f"call_{results + n}") for n, (tool, arguments) in enumerate(turn)]
            return Reply("One moment. ", calls)
        results += len(turn)
    return Reply(" | ".join([request.prompt, *request.results]))


def agent(name: str, *plan: Any, api: Any = agents.OpenAIChatCompletionsModel, **options: Any) -> Agent[Any]:
    model = api("stand-in", openai.AsyncOpenAI(max_retries=0))
    return Agent(name, instructions=json.dumps(plan), model=model, **options)


def decide(question: Any) -> Any:
    is_milk = "milk" in str(question["arguments"])
    return {"type": "deny", "message": "We have milk."} if is_milk else "approve"


async def go(task: Task, first: Agent[Any], input: Any = "Hello", name: str | None = None, **options: Any) -> Any:
    policy = options.pop("policy", RETRIES)
    if task is not None:
        return await run(task, first, input, name=name, policy=policy, **options)

    result = await agents.Runner.run(first, input, **options)
    while result.interruptions:
        state = result.to_state()
        for item in result.interruptions:
            if (answer := decide({"arguments": item.arguments})) == "approve":
                state.approve(item)
            else:
                state.reject(item, rejection_message=answer["message"])
        result = await agents.Runner.run(first, state, **options)
    return result


def summary(result: Any) -> list[Any]:
    usage = result.context_wrapper.usage
    counts = [usage.requests, usage.total_tokens, len(usage.request_usage_entries)]
    return [str(result.final_output), result.last_agent.name, *counts]


@function_tool(failure_error_function=None)
async def lookup(item: str) -> str:
    return await apay(f"lookup {item}", may_fail=True)


@function_tool(needs_approval=True)
def buy(item: str) -> str:
    return pay(f"buy {item}")


def calls(tool: str, *items: str) -> list[Any]:
    return [[tool, {"item": item}] for item in items]


@pattern(planned, answer=decide, changes=["no approvals", "renamed tool"])
async def approvals(task: Task) -> Any:
    tools = [lookup, dataclasses.replace(buy, needs_approval=change() != "no approvals")]
    if change() == "renamed tool":
        tools[0] = dataclasses.replace(lookup, name="find")

    plan = calls(tools[0].name, "tea") + calls("buy", "tea", "milk")
    shop = agent("shop", plan, "Done.", tools=tools)
    return summary(await go(task, shop))


class Booking(pydantic.BaseModel):
    flight: str | None = None
    seat: str | None = None


@pattern(planned)
async def customer_service(task: Task) -> Any:
    @function_tool
    async def update_seat(context: RunContextWrapper[Booking], item: str) -> str:
        context.context.seat = item
        return await apay(f"seat {item} on {context.context.flight}")

    async def on_handoff(context: RunContextWrapper[Booking]) -> None:
        context.context.flight = await apay("FLT-1")

    plan: Any = [["transfer_to_seats", {}]], calls("update_seat", "1A")
    seats = agent("seats", *plan, tools=[update_seat])
    triage = agent("triage", *plan, handoffs=[agents.handoff(seats, on_handoff=on_handoff)])

    booking = Booking()
    first = await go(task, triage, name="first", context=booking)
    history = [*first.to_input_list(), {"role": "user", "content": "Thanks"}]
    second = await go(task, first.last_agent, history, name="second", context=booking)
    return [summary(second), booking.model_dump()]


class Cart:
    def __init__(self) -> None:
        self.items: list[str] = []
        self.events = 0
        self.lock = threading.Lock()
        self.client = openai.AsyncOpenAI()


class Counting(agents.RunHooks[Cart]):
    async def on_tool_end(self, context: RunContextWrapper[Cart], agent: Any, tool: Any, result: object) -> None:
        with context.context.lock:
            context.context.events += 1


@pattern(planned)
async def context_with_hooks(task: Task) -> Any:
    @function_tool(failure_error_function=None)
    async def add(context: RunContextWrapper[Cart], item: str) -> str:
        context.context.items.append(item)
        context.context.events += 10
        return await apay(f"add {item}", may_fail=True)

    @function_tool(needs_approval=True)
    def order(context: RunContextWrapper[Cart]) -> str:
        bought = pay(f"order {sorted(context.context.items)}")
        context.context.items.clear()
        return bought

    cart = Cart()
    shop = agent("shop", calls("add", "tea", "jam"), [["order", {}]], tools=[add, order])
    return [summary(await go(task, shop, context=cart, hooks=Counting())), cart.items, cart.events]


class Billing(agents.RunHooks[Any]):
    def __init__(self) -> None:
        self.bills: list[str] = []
        self.tools = 0

    async def on_llm_start(self, context: Any, agent: Any, system_prompt: Any, input_items: list[Any]) -> None:
        input_items.insert(0, {"role": "user", "content": await apay(f"hint for {len(input_items)}")})

    async def on_llm_end(self, context: Any, agent: Any, response: Any) -> None:
        self.bills.append(await apay(f"bill {len(self.bills)}"))

    async def on_tool_start(self, context: Any, agent: Any, tool: Any) -> None:
        self.tools += 1
        await apay(f"log {context.tool_arguments}")


class Greeting(agents.AgentHooks[Any]):
    async def on_end(self, context: Any, agent: Any, output: Any) -> None:
        await apay("goodbye")


@pattern(planned)
async def counting_hooks(task: Task) -> Any:
    billing = Billing()
    result = await go(task, agent("shop", calls("buy", "tea", "jam"), tools=[buy], hooks=Greeting()), hooks=billing)
    return [summary(await go(task, agent("judge"), result.final_output)), billing.bills, billing.tools]


@pattern(planned)
async def tool_fails_after_its_effect(task: Task) -> Any:
    @function_tool(failure_error_function=None)
    def charge(item: str) -> str:
        pay_and_fail(item)

    with pytest.raises(agents.UserError):
        await go(task, agent("shop", calls("charge", "card"), tools=[charge]), policy=None)
    return summary(await go(task, agent("apologizer")))


@pattern(planned)
async def inner_step_changes_context(task: Task) -> Any:
    @function_tool
    async def book(context: RunContextWrapper[Booking], item: str) -> str:
        async def reserve() -> None:
            context.context.seat = await apay(item)

        await (reserve() if task is None else task.step("reserve", reserve))
        return "approve" if task is None else await task.ask("Book it?")

    booking = Booking()
    await go(task, agent("desk", calls("book", "1A"), tools=[book]), context=booking)
    return booking.seat


@pattern(planned, changes=["reversed"])
async def runs_without_names(task: Task) -> Any:
    writer, topics = agent("writer"), ["jam", "tea", "tea"] if change() else ["tea", "tea", "jam"]
    drafts = await asyncio.gather(*(go(task, writer, topic) for topic in topics))
    answers = sorted([topic, draft.final_output] for topic, draft in zip(topics, drafts, strict=True))
    return [answers, summary(await go(task, writer, "more"))]


@pattern(planned, answer=decide)
async def agents_as_tools(task: Task) -> Any:
    @function_tool
    def note(context: RunContextWrapper[list[str]], item: str) -> None:
        context.context.append(item)

    async def shout(result: Any) -> str:
        return result.final_output.upper()

    buyer = agent("buyer", calls("note", "tea"), calls("buy", "tea"), tools=[note, buy])
    finder = agent("finder", calls("buy", "milk"), tools=[buy])
    tools = [
        buyer.as_tool("order", "", custom_output_extractor=shout),
        finder.as_tool("find", "", on_stream=lambda _: None),
    ]

    notes: list[str] = []
    boss = agent("boss", [["order", {"input": "a"}], ["find", {"input": "b"}]], tools=tools)
    return [summary(await go(task, boss, context=notes)), notes]


@pattern(planned)
async def tool_with_steps(task: Task) -> Any:
    @function_tool
    async def book(item: str) -> str:
        held = await (apay(f"hold {item}") if task is None else task.step("hold", apay, f"hold {item}"))
        answer = "approve" if task is None else await task.ask(f"Book {item}?")
        found = await go(task, agent("finder", calls("lookup", item), tools=[lookup]), item)
        return f"{held}, {answer}, {found.final_output}"

    return summary(await go(task, agent("desk", calls("book", "inn", "cab"), tools=[book])))


@pattern(planned)
async def guardrails(task: Task) -> Any:
    @agents.input_guardrail
    async def polite(context: Any, _: Any, input: Any) -> GuardrailFunctionOutput:
        judged = await agents.Runner.run(agent("judge", "fine"), input)
        return GuardrailFunctionOutput(judged.final_output, False)

    @agents.tool_output_guardrail
    def no_milk(data: agents.ToolOutputGuardrailData) -> agents.ToolGuardrailFunctionOutput:
        output = agents.ToolGuardrailFunctionOutput
        return output.reject_content("hidden") if "milk" in data.output else output.allow()

    @agents.output_guardrail
    async def no_tea(context: Any, _: Any, output: str) -> GuardrailFunctionOutput:
        return GuardrailFunctionOutput(await apay(f"judge {output}"), "tea" in output)

    tools = [dataclasses.replace(lookup, tool_output_guardrails=[no_milk])]
    shop = agent("shop", calls("lookup", "tea", "milk"), tools=tools, input_guardrails=[polite])
    shop.output_guardrails = [no_tea]
    try:
        return summary(await go(task, shop))
    except agents.OutputGuardrailTripwireTriggered as e:
        return e.guardrail_result.output.output_info


class Verdict(pydantic.BaseModel):
    good: bool


@pattern(planned)
async def parallel_runs_and_a_judge(task: Task) -> Any:
    drafts = await asyncio.gather(*(go(task, agent("writer"), topic, name=topic) for topic in ("tea", "jam")))
    judge = agent("judge", '{"good": true}', output_type=Verdict, api=agents.OpenAIResponsesModel)
    return summary(await go(task, judge, str([draft.final_output for draft in drafts])))


@pattern(planned)
async def results_and_errors_of_tools(task: Task) -> Any:
    class Receipt:
        def __str__(self) -> str:
            return "a receipt"

    @function_tool
    def receipt() -> Any:
        return Receipt()

    @function_tool(output_type=Verdict)
    def broken() -> Verdict:
        raise ConnectionError(pay("broken"))

    plan: Any = [["receipt", {}], ["broken", {}], ["receipt", {"wrong": 1}]]
    return summary(await go(task, agent("shop", plan, tools=[receipt, broken], api=agents.OpenAIResponsesModel)))


@pattern(planned)
async def forced_tool_and_turn_limit(task: Task) -> Any:
    direct = agent("direct", calls("lookup", "tea"), tools=[lookup], tool_use_behavior="stop_on_first_tool")
    direct.model_settings = agents.ModelSettings(tool_choice="required", timeout=600)

    slow = agent("slow", calls("lookup", "jam"), tools=[lookup])
    limited = await go(task, slow, max_turns=1, error_handlers={"max_turns": lambda _: "too long"})  # pyright: ignore
    return [summary(await go(task, direct)), summary(limited)]


# Sessions.


def database(task: Task) -> str:
    return os.path.join(os.environ[FOLDER], str(os.getpid()) if task is None else task.id)


async def chat(task: Task, session: Any, **options: Any) -> Any:
    shop = agent("shop", calls("buy", "tea"), tools=[buy], **options)
    results = [summary(await go(task, shop, text, name=text, session=session)) for text in ("one", "two")]
    return [results, [item.get("type", "message") for item in await session.get_items()]]


@pattern(planned)
async def sqlite_session(task: Task) -> Any:
    return await chat(task, agents.SQLiteSession("ada", database(task)))


@pattern(planned)
async def encrypted_session(task: Task) -> Any:
    return await chat(task, EncryptedSession("ada", agents.SQLiteSession("ada", database(task)), "key"))


@pattern(planned)
async def advanced_session(task: Task) -> Any:
    return await chat(task, AdvancedSQLiteSession(session_id="ada", db_path=database(task), create_tables=True))


@pattern(planned)
async def compacting_session(task: Task) -> Any:
    async def compact(**request: Any) -> Any:
        await apay(f"compact {len(request['input'])} items", may_fail=True)
        return types.SimpleNamespace(output=[{"role": "user", "content": "a summary"}], usage=None)

    client: Any = types.SimpleNamespace(responses=types.SimpleNamespace(compact=compact))
    session = agents.OpenAIResponsesCompactionSession(
        "ada",
        agents.SQLiteSession("ada", database(task)),
        client=client,
        compaction_mode="input",
        should_trigger_compaction=lambda _: True,
    )
    result = await chat(task, session, api=agents.OpenAIResponsesModel)
    assert result[1] == ["message"]
    return result


@pattern(planned)
async def conversation_session(task: Task) -> Any:
    kept = agents.SQLiteSession("provider", database(task))

    async def create(**_: Any) -> Any:
        return types.SimpleNamespace(id=await apay("a conversation"))

    async def add(conversation_id: str, items: Any) -> None:
        await kept.add_items(items)

    async def listed(conversation_id: str, order: str, **_: Any) -> Any:
        for item in (await kept.get_items())[:: 1 if order == "asc" else -1]:
            yield types.SimpleNamespace(model_dump=lambda item=item, **_: item)  # pyright: ignore

    items = types.SimpleNamespace(create=add, list=listed)
    client: Any = types.SimpleNamespace(conversations=types.SimpleNamespace(create=create, items=items))
    session = agents.OpenAIConversationsSession(openai_client=client)
    return [await chat(task, session, api=agents.OpenAIResponsesModel), session.session_id]


@pytest.fixture(scope="module", autouse=True)
def folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(FOLDER, str(tmp_path_factory.mktemp("sessions")))
        yield


@pytest.mark.parametrize("pattern", [agents_as_tools, counting_hooks], ids=str)
def test_replays(check: Check, pattern: Pattern) -> None:
    check.replays(pattern)


@pytest.mark.long
@pytest.mark.parametrize("pattern", patterns_of(__name__), ids=str)
def test_faults(check: Check, pattern: Pattern) -> None:
    check.faults(pattern, cut=True)
