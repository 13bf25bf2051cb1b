"""Compares the documented patterns of Pydantic AI in tasks with their plain runs. See patterns.py."""

import asyncio
import contextvars
import dataclasses
from collections.abc import Callable
from typing import Any

import pytest
from model_server import Call, Reply, Request
from openai import AsyncOpenAI, DefaultAsyncHttpxClient
from patterns import Check, Pattern, apay, change, check, model_url, pattern, patterns_of, pay, pay_and_fail
from pydantic import BaseModel
from pydantic_ai import (
    Agent,
    DeferredToolRequests,
    DeferredToolResults,
    ModelMessage,
    ModelRequest,
    ModelResponse,
    ModelRetry,
    PromptedOutput,
    RunContext,
    TextOutput,
    TextPart,
    Tool,
    ToolApproved,
    ToolDefinition,
    ToolDenied,
    ToolFailed,
    ToolReturn,
    UsageLimitExceeded,
    UsageLimits,
)
from pydantic_ai.capabilities import AbstractCapability, HandleDeferredToolCalls, Hooks, ProcessHistory
from pydantic_ai.exceptions import SkipModelRequest, SkipToolExecution
from pydantic_ai.models.openai import OpenAIChatModel, OpenAIResponsesModel
from pydantic_ai.providers.openai import OpenAIProvider
from pydantic_ai.toolsets import AbstractToolset, DynamicToolset, FunctionToolset, ToolsetTool
from pydantic_core import SchemaValidator, core_schema

import vectord
from vectord.pydantic_ai import VectordDurability

__all__ = ["check"]

Task = vectord.AsyncRunningTask | None
RETRIES = vectord.StepPolicy(retries=4)


def agent(name: str, *tools: Any, **options: Any) -> Agent[Any, Any]:
    """Returns an agent whose instructions begin with its name. Without a task, it answers questions itself."""
    capabilities = options.pop("capabilities", [])
    tool_policy, api = options.pop("tool_policy", RETRIES), options.pop("api", OpenAIChatModel)
    if vectord.current_task() is None:
        capabilities.append(HandleDeferredToolCalls(decide))
    else:
        capabilities.append(VectordDurability(tool_policy=tool_policy))

    http = DefaultAsyncHttpxClient(verify=False)  # loading certificates would take longer than a replay
    client = AsyncOpenAI(base_url=model_url(), api_key="none", max_retries=0, http_client=http)
    model = api("stand-in", provider=OpenAIProvider(openai_client=client))
    return Agent(model, name=name, instructions=name, tools=tools, capabilities=capabilities, **options)


def plans(**turns: list[Reply]) -> Callable[[Request], Reply]:
    """Gives each agent one reply in each turn, after which it quotes what it has read."""

    def script(request: Request) -> Reply:
        replies = next((plan for name, plan in turns.items() if name in request.instructions.split()), ())
        turn = sum(message["role"] == "assistant" for message in request.messages)
        if turn < len(replies):
            return replies[turn]
        return Reply(" | ".join([request.instructions, *request.prompts, *request.results]))

    return script


def calls(tool: str, *items: str) -> Reply:
    return Reply(calls=[Call(tool, {"item": item}) for item in items])


async def buy(item: str) -> str:
    return await apay(f"buy {item}", may_fail=True)


async def step(what: str) -> str:
    task: Any = vectord.current_task()
    return await (apay(what) if task is None else task.step(what, apay, what, may_fail=True))


# Approvals.

ANSWERS: dict[str, Any] = {
    "gold": {"type": "deny", "message": "too dear"},
    "milk": {"type": "approve", "arguments": {"item": "oat milk"}},
    "salt": {"type": "approve", "arguments": {"item": 7}},
}


def answer(question: Any) -> Any:
    return ANSWERS.get(question["arguments"]["item"], "approve")


def decide(ctx: RunContext[Any], requests: DeferredToolRequests) -> DeferredToolResults:
    def decision(item: str) -> ToolApproved | ToolDenied:
        given = ANSWERS.get(item, {})
        return (
            ToolDenied(given["message"]) if "message" in given else ToolApproved(override_args=given.get("arguments"))
        )

    approvals = {call.tool_call_id: decision(call.args_as_dict()["item"]) for call in requests.approvals}
    return requests.build_results(approvals={**approvals})


@pattern(plans(shop=[calls("buy", "tea", "gold", "milk", "salt")]), answer=answer)
async def approvals(task: Task) -> str:
    return (await agent("shop", Tool(buy, requires_approval=True)).run("Shop.")).output


# Tools.


@pattern(plans(shop=[calls("offer", "milk"), calls("offer", "gold", "tea")]))
async def tool_outcomes(task: Task) -> str:
    async def offer(item: str) -> ToolReturn:
        await buy(item)
        if item != "tea":
            raise ModelRetry("no milk") if item == "milk" else ToolFailed("no gold")
        return ToolReturn({"price": 3}, content="It is green.")

    return (await agent("shop", offer).run("Shop.")).output


@dataclasses.dataclass
class Cart:
    items: list[str] = dataclasses.field(default_factory=list[str])
    total: int = 0
    calls: int = 0


@pattern(plans(shop=[calls("add", "tea", "bread"), calls("check_out", "all")]))
async def tools_change_deps(task: Task) -> Any:
    async def add(ctx: RunContext[Cart], item: str) -> str:
        ctx.deps.items.append(item)
        ctx.deps.total += len(item)
        return await buy(item)

    async def check_out(ctx: RunContext[Cart], item: str) -> str:
        return await buy(f"{sorted(ctx.deps.items)} for {ctx.deps.total}")

    async def count(ctx: RunContext[Cart], *, result: Any, **_: Any) -> Any:
        ctx.deps.calls += 1
        return result

    cart = Cart()
    shop = agent("shop", add, Tool(check_out, requires_approval=True), capabilities=[Hooks(after_tool_execute=count)])
    return [(await shop.run("Shop.", deps=cart)).output, cart.total, cart.calls]


@pattern(plans(shop=[calls("order", "tea", "bread")]))
async def tool_with_steps(task: Task) -> str:
    async def order(item: str) -> str:
        await step(f"reserve {item}")
        said = "approve" if task is None else await task.ask(f"Send {item}?")
        return said + await step(f"send {item}")

    return (await agent("shop", order).run("Shop.")).output


@pattern(plans(shop=[calls("charge", "card")]))
async def tool_fails_after_its_effect(task: Task) -> str:
    def charge(item: str) -> str:
        pay_and_fail(item)

    with pytest.raises(KeyError):
        await agent("shop", charge, tool_policy=None).run("Shop.")
    return await step("apologize")


@pattern(plans())
async def both_apis(task: Task) -> Any:
    return [(await agent("shop", api=api).run("Shop.")).output for api in (OpenAIChatModel, OpenAIResponsesModel)]


async def reserve_in_steps(ctx: RunContext[Cart], item: str) -> str:
    async def reserve() -> None:
        ctx.deps.items.append(await apay(f"reserve {item}", may_fail=True))
        await asyncio.to_thread(setattr, ctx.deps, "calls", 1)

    task: Any = vectord.current_task()
    ctx.deps.total += 1
    await (reserve() if task is None else task.step("reserve", reserve))
    return "approve" if task is None else await task.ask(f"Keep {item}?")


@pattern(plans(shop=[calls("reserve_in_steps", "tea", "jam")]))
async def inner_step_changes_deps(task: Task) -> Any:
    cart = Cart()
    await agent("shop", reserve_in_steps).run("Shop.", deps=cart)
    return [await step("send"), sorted(cart.items), cart.total, cart.calls]


@pattern(plans(shop=[calls("reserve", "tea")]))
def blocking_inner_step_changes_deps(task: vectord.RunningTask | None) -> Any:
    def reserve(ctx: RunContext[Cart], item: str) -> str:
        def hold() -> None:
            ctx.deps.items.append(pay(f"reserve {item}", may_fail=True))

        hold() if task is None else task.step("hold", hold)
        return "approve" if task is None else task.ask(f"Keep {item}?")

    cart = Cart()
    agent("shop", reserve).run_sync("Shop.", deps=cart)
    return cart.items


class Market(AbstractToolset[Any]):
    """A toolset of the application's own class."""

    @property
    def id(self) -> None:
        return None

    async def get_tools(self, ctx: RunContext[Any]) -> dict[str, ToolsetTool[Any]]:
        anything = SchemaValidator(core_schema.any_schema())
        definition = ToolDefinition(name="haggle")
        return {"haggle": ToolsetTool(toolset=self, tool_def=definition, max_retries=1, args_validator=anything)}

    async def call_tool(self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: Any) -> str:
        return await buy(tool_args["item"])


@pattern(plans(shop=[calls("buy", "tea"), calls("haggle", "rug"), calls("late_buy", "jam")]))
async def toolsets(task: Task) -> str:
    def dynamic(ctx: RunContext[Any]) -> AbstractToolset[Any]:
        return FunctionToolset([buy]).prefixed("late")

    shop = agent("shop", toolsets=[Market()])
    return (await shop.run("Shop.", toolsets=[FunctionToolset([buy]), DynamicToolset(dynamic)])).output


# Several agents.

TEAM = plans(boss=[calls("research", "tea", "jam"), calls("buy", "cups")], scout=[calls("buy", "sample")])


def boss() -> Agent[Any, Any]:
    scout = agent("scout", Tool(buy, requires_approval=True))

    async def research(ctx: RunContext[Any], item: str) -> str:
        return (await scout.run(item, usage=ctx.usage)).output

    return agent("boss", research, buy)


@pattern(TEAM)
async def sub_agents(task: Task) -> Any:
    result = await boss().run("Find out.")
    return [result.output, result.usage.requests, result.usage.tool_calls]


@pattern(TEAM)
def sub_agents_in_sync_function(task: vectord.RunningTask | None) -> Any:
    result = boss().run_sync("Find out.")
    return [result.output, result.usage.requests, result.usage.tool_calls]


@pattern(TEAM)
async def usage_limit(task: Task) -> str:
    with pytest.raises(UsageLimitExceeded):
        await boss().run("Find out.", usage_limits=UsageLimits(request_limit=6))
    return await step("apologize")


@pattern(plans(), changes=["reversed"])
async def parallel_runs_with_equal_prompts(task: Task) -> Any:
    clerk = agent("clerk")
    clerk.instructions(lambda ctx: f"Dear {ctx.deps.items}")  # pyright: ignore

    async def draft(name: str) -> tuple[str, str]:
        await step(f"load {name}")
        return name, (await clerk.run("Write.", deps=Cart([name]))).output

    letters = await asyncio.gather(*map(draft, ["Bob", "Ada"] if change() else ["Ada", "Bob"]))
    return [dict(letters), await step("send")]


@pattern(plans(), changes=["reversed", "parallel"])
async def runs_in_a_row(task: Task) -> Any:
    clerk = agent("clerk")
    prompts = ["jam", "tea"] if change() == "reversed" else ["tea", "jam"]

    runs = [clerk.run(prompt) for prompt in prompts]
    results = await asyncio.gather(*runs) if change() == "parallel" else [await run for run in runs]
    return [{prompt: result.output for prompt, result in zip(prompts, results, strict=True)}, await step("send")]


@pattern(plans(shop=[calls("buy", "tea")]))
async def conversation(task: Task) -> Any:
    shop = agent("shop", buy)
    first = await shop.run("Hello.")
    async with shop.run_stream("Again.", message_history=first.all_messages()) as second:
        return [await second.get_output(), await step("send")]


# The application's functions around a run.


class Order(BaseModel):
    item: str


@pattern(plans(shop=[calls("final_result", "milk"), calls("final_result", "tea")]))
async def output_function(task: Task) -> Any:
    async def place(item: str) -> Order:
        await buy(item)
        if item == "milk":
            raise ModelRetry("no milk")
        return Order(item=item)

    order = (await agent("shop", output_type=place).run("Shop.")).output
    return [order.item, await step("send")]


@pattern(plans(boss=[calls("final_result", "tea")], scout=[calls("buy", "sample")]))
async def hand_off_in_output_function(task: Task) -> Any:
    async def hand_off(ctx: RunContext[Any], item: str) -> str:
        return (await agent("scout", Tool(buy, requires_approval=True)).run(item, usage=ctx.usage)).output

    result = await agent("boss", output_type=hand_off).run("Find out.")
    return [result.output, await step("send"), result.usage.requests]


@pattern(plans(shop=[Reply("rude words"), Reply("kind words")]))
async def text_function_and_validator(task: Task) -> Any:
    def shout(text: str) -> str:
        return pay(f"shout {text}").upper()

    shop = agent("shop", output_type=TextOutput(shout))

    @shop.output_validator
    async def be_kind(text: str) -> str:  # pyright: ignore[reportUnusedFunction]
        if "RUDE" in await apay(f"judge {text}", may_fail=True):
            raise ModelRetry("be kind")
        return text

    return [(await shop.run("Speak.")).output, await step("send")]


@pattern(plans(shop=[Reply("no JSON"), Reply('{"item": "tea"}')]))
async def invalid_output(task: Task) -> Any:
    order = (await agent("shop", output_type=PromptedOutput(Order)).run("Shop.")).output
    return [order.item, await step("send")]


@pattern(plans(shop=[calls("buy", "tea")]))
async def dynamic_prompts(task: Task) -> Any:
    shop = agent("shop", buy)

    @shop.instructions
    async def balance(ctx: RunContext[Any]) -> str:  # pyright: ignore[reportUnusedFunction]
        return await apay(f"balance {ctx.run_step}", may_fail=True)

    @shop.system_prompt(dynamic=True)
    def weather() -> str:  # pyright: ignore[reportUnusedFunction]
        return pay("weather")

    first = await shop.run("Shop.")
    return (await shop.run("Again.", message_history=first.all_messages())).output


@pattern(plans(shop=[calls("buy", "tea"), calls("buy", "jam")]))
async def history_processor(task: Task) -> Any:
    async def summarize(messages: list[ModelMessage]) -> list[ModelMessage]:
        summary = await apay(f"summary of {len(messages)}", may_fail=True)
        return [ModelRequest.user_text_prompt(summary, instructions="shop"), *messages[1:]]

    return (await agent("shop", buy, capabilities=[ProcessHistory(summarize)]).run("Shop.")).output


# Hooks.


@dataclasses.dataclass
class Meter(AbstractCapability[Any]):
    calls: list[str] = dataclasses.field(default_factory=list[str])

    async def before_run(self, ctx: RunContext[Any]) -> None:
        await apay("open")

    async def after_tool_execute(self, ctx: RunContext[Any], *, call: Any, result: Any, **_: Any) -> Any:
        self.calls.append(await apay(f"log {call.args}"))
        return result

    async def after_run(self, ctx: RunContext[Any], *, result: Any) -> Any:
        await apay(f"close after {len(self.calls)}")
        return result


@pattern(plans(shop=[calls("buy", "tea", "jam")]))
async def counting_hooks(task: Task) -> Any:
    def bill(ctx: RunContext[Cart], *, response: ModelResponse, **_: Any) -> ModelResponse:
        ctx.deps.calls += len(pay(f"bill {ctx.run_step}"))
        return response

    async def trace(ctx: RunContext[Cart], *, node: Any) -> Any:
        await apay(f"node {type(node).__name__}")
        return node

    cart, meter, hooks = Cart(), Meter(), Hooks(after_model_request=bill, before_node_run=trace)
    result = await agent("shop", Tool(buy, requires_approval=True), capabilities=[hooks, meter]).run("Go.", deps=cart)
    return [result.output, await step("send"), cart.calls, sorted(meter.calls)]


@pattern(plans(shop=[calls("buy", "tea", "gold")]))
async def hooks_change_the_run(task: Task) -> Any:
    async def steer(ctx: RunContext[Any], request: Any) -> Any:
        if ctx.prompt == "Cached.":
            raise SkipModelRequest(ModelResponse([TextPart(await apay("cache"))]))
        hint = ModelRequest.user_text_prompt(await apay(f"hint {ctx.run_step}"), instructions="shop")
        return dataclasses.replace(request, messages=[*request.messages, hint])

    async def guard(ctx: RunContext[Any], *, args: Any, **_: Any) -> Any:
        await asyncio.sleep(0)
        ctx.enqueue(f"About {args['item']}.")  # while the hook of the other call runs
        if await apay(args["item"]) == "gold":
            raise SkipToolExecution({"refused": ["gold"]})
        args["item"] = "green tea"
        return args

    async def redact(ctx: RunContext[Any], *, response: ModelResponse, **_: Any) -> ModelResponse:
        if response.text:
            response.parts = [TextPart(await apay(response.text.upper()))]
        return response

    async def sign(ctx: RunContext[Any], *, result: Any) -> Any:
        return dataclasses.replace(result, output=await apay(f"{result.output} Bye."))

    hooks = Hooks(before_model_request=steer, before_tool_execute=guard, after_model_request=redact, after_run=sign)
    shop = agent("shop", buy, capabilities=[hooks])
    return [(await shop.run("Shop.")).output, (await shop.run("Cached.")).output, await step("send")]


USER = contextvars.ContextVar("user", default="nobody")


@pattern(plans(shop=[calls("greet", "tea")]))
async def hook_sets_a_context_variable(task: Task) -> Any:
    async def log_in(ctx: RunContext[Cart]) -> None:
        USER.set("Ada")
        ctx.deps.calls += 1

    async def greet(item: str) -> str:
        return await buy(USER.get())

    cart = Cart()
    result = await agent("shop", greet, capabilities=[Hooks(before_run=log_in)]).run("Shop.", deps=cart)
    return [result.output, cart.calls]


QUICK = [approvals, tools_change_deps, sub_agents, output_function, text_function_and_validator]
QUICK += [tool_fails_after_its_effect, inner_step_changes_deps]

# A kill at each of their points would take minutes in all.
ONLY_REPLAYED = [tool_outcomes, toolsets, usage_limit, conversation, dynamic_prompts, history_processor]
ONLY_REPLAYED += [hooks_change_the_run, hook_sets_a_context_variable]


@pytest.mark.parametrize(
    "pattern", [*QUICK, *(pytest.param(one, marks=pytest.mark.long) for one in ONLY_REPLAYED)], ids=str
)
def test_replays(check: Check, pattern: Pattern) -> None:
    check.replays(pattern)


@pytest.mark.long
@pytest.mark.parametrize("pattern", [one for one in patterns_of(__name__) if one not in ONLY_REPLAYED], ids=str)
def test_faults(check: Check, pattern: Pattern) -> None:
    check.faults(pattern, cut=True)
