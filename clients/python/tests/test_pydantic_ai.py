"""Runs agents of Pydantic AI in workers, with its real OpenAI model and a stand-in behind that."""

import asyncio
import contextlib
import datetime
import subprocess
import sys
import threading
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import pytest
from agent_task import DEPLOYMENTS, Code, Deployment, Start, current_key
from agent_task import start as start
from conftest import GIVE_UP_SECONDS, eventually
from model_server import Call, Hold, ModelServer, Reply, Request
from openai import AsyncOpenAI
from pydantic import BaseModel
from pydantic_ai import (
    Agent,
    ApprovalRequired,
    DeferredToolRequests,
    ModelHTTPError,
    ModelRateLimitError,
    ModelRetry,
    RunContext,
    Tool,
)
from pydantic_ai.capabilities import HandleDeferredToolCalls
from pydantic_ai.messages import ModelMessage, ModelResponse, TextPart
from pydantic_ai.models.function import AgentInfo, FunctionModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider

import vectord
from vectord.pydantic_ai import VectordDurability

long = pytest.mark.long
QUICKLY = vectord.StepPolicy(retries=2, backoff=0.001)


class Shop:
    """A model that follows a script, tools that note their calls, and a queue for agents."""

    def __init__(self, client: vectord.Client, queue: str, model: ModelServer) -> None:
        self.client, self.queue, self.model = client, queue, model
        self.calls: list[str] = []

    def script(self, script: Callable[[Request], Reply]) -> None:
        self.model.script = script

    def turns(self, *replies: Reply) -> None:
        """Lets the model give one reply in each turn, and then quote the tools' results."""

        def script(request: Request) -> Reply:
            turn = sum(message["role"] == "assistant" for message in request.messages)
            return replies[turn] if turn < len(replies) else Reply(" ".join(request.results))

        self.model.script = script

    def agent(self, *tools: Any, durability: VectordDurability[Any] | None = None, **options: Any) -> Agent[Any, Any]:
        def price(item: str) -> int:
            self.calls.append(f"price {item}")
            return len(item)

        def refund(item: str) -> str:
            self.calls.append(f"refund {item}")
            return "refunded"

        openai = AsyncOpenAI(base_url=self.model.url, api_key="none", max_retries=0)
        durability = durability or VectordDurability(model_policy=QUICKLY, tool_policy=QUICKLY)
        return Agent(
            OpenAIChatModel("stand-in", provider=OpenAIProvider(openai_client=openai)),
            name=options.pop("name", "shop"),
            tools=[price, Tool(refund, requires_approval=True), *tools],
            capabilities=[*options.pop("capabilities", ()), durability],
            **options,
        )

    @contextlib.contextmanager
    def task(self, function: Callable[[], Any]) -> Generator[str]:
        """Submits a task, and keeps a worker for it."""
        worker = vectord.Worker(self.queue)
        worker.task(function)
        with worker:
            yield self.client.tasks.submit(self.queue)

    def replayed(self, work: Callable[[], Any], *, sync: bool = False) -> Any:
        """Does some work in a task, and once more from its steps. Returns the second result."""

        async def in_loop(task: vectord.AsyncRunningTask) -> Any:
            result = await work()
            await task.sleep("replay", 0.001)
            return result

        def in_thread(task: vectord.RunningTask) -> Any:
            result = work()
            task.sleep("replay", 0.001)
            return result

        function: Any = in_thread if sync else in_loop
        with self.task(function) as self.id:
            return self.result(self.id)

    def result(self, id: str) -> Any:
        return self.client.tasks.result(id, timeout=GIVE_UP_SECONDS)

    def question(self, id: str) -> Any:
        """Waits until a task asks something and has left its worker."""

        def asked() -> Any:
            task = self.client.tasks.get(id)
            assert task.status != "failed", task.error
            return task.status == "input_required" and task.questions

        return eventually("a question", asked)[0]

    def chunks(self, id: str) -> list[str]:
        """Reads a stream as a user would, and drops the chunks of failed tries."""
        kept: list[tuple[str | None, str]] = []
        for event in self.client.tasks.stream(id):
            if event.type == "chunk":
                kept.append((event.step, event.chunk))
            elif event.type == "attempt":
                kept = [(step, chunk) for step, chunk in kept if step != event.step]
        return [chunk for _, chunk in kept]


@pytest.fixture
def model() -> Iterator[ModelServer]:
    with ModelServer(lambda request: Reply(f"Got {request.prompt}")) as model:
        yield model


@pytest.fixture
def shop(client: vectord.Client, queue: str, model: ModelServer) -> Shop:
    return Shop(client, queue, model)


def calls(tool: str, *items: str) -> Reply:
    return Reply(calls=[Call(tool, {"item": item}) for item in items])


async def output(agent: Agent[Any, Any], prompt: str = "Hello", **options: Any) -> Any:
    return (await agent.run(prompt, **options)).output


def runner(agent: Agent[Any, Any], way: str = "run") -> Callable[[], Any]:
    """Returns a worker's function that runs an agent in one of its ways."""

    async def run() -> Any:
        return await output(agent)

    async def run_stream() -> Any:
        async with agent.run_stream("Hello") as result:
            return await result.get_output()

    async def iterate() -> Any:
        async with agent.iter("Hello") as run:
            async for _ in run:
                pass
        return run.result and run.result.output

    def run_sync() -> Any:
        return agent.run_sync("Hello").output

    def run_stream_sync() -> Any:
        with agent.run_stream_sync("Hello") as result:
            return result.get_output()

    return {one.__name__: one for one in (run, run_stream, iterate, run_sync, run_stream_sync)}[way]


@pytest.mark.parametrize(
    "way", ["run", "run_sync", *(pytest.param(way, marks=long) for way in ("run_stream", "iterate", "run_stream_sync"))]
)
def test_tools_approvals_and_tokens(shop: Shop, way: str) -> None:
    shop.turns(calls("price", "tea", "milk"), calls("price", "bread"), calls("refund", "tea", "milk"))
    with shop.task(runner(shop.agent(), way)) as id:
        answers = {"tea": "approve", "milk": "deny"}
        while answers:
            question = shop.question(id)
            item = question.question["arguments"]["item"]
            assert question.question == {"id": ANY, "tool": "refund", "arguments": {"item": item}}
            assert question.choices == ["approve", "deny"]
            shop.client.tasks.answer(id, answers.pop(item), name=question.name)
        answer = shop.result(id)
    assert answer == "3 4 5 refunded The tool call was denied."
    assert sorted(shop.calls) == ["price bread", "price milk", "price tea", "refund tea"]
    assert len(shop.model.requests) == 4
    if way != "iterate":  # its caller decides which requests stream
        assert shop.chunks(id) == ["3 ", "4 ", "5 ", "refunded ", "The ", "tool ", "call ", "was ", "denied."]
    # Running tasks depend on these names.
    turns = [
        *("1 model", "1.1 price d37bf1", "1.2 price f1a4cd", "2 model", "2.1 price 8875d9"),
        *("3 model", "3.1 approve refund", "3.1 refund d37bf1", "3.2 approve refund", "4 model"),
        *(f"{call} show result" for call in ("1.1", "1.2", "2.1", "3.1", "3.2")),
    ]
    names = {step.name for step in shop.client.tasks.steps(id)}
    assert {name for name in names if not name.startswith("(call) shop ")} == {f"shop: turn {name}" for name in turns}


@pytest.mark.parametrize("deployment", DEPLOYMENTS)
def test_deployment(shop: Shop, start: Start, deployment: Deployment) -> None:
    def pay(item: str) -> str:
        shop.calls.append("pay")
        return "paid"

    def pay_by_number(item: int) -> None: ...

    async def answer(task: vectord.AsyncRunningTask, code: Code) -> str:
        tool = Tool(pay_by_number, name="pay") if code == "refuses" else Tool(pay, requires_approval=code == "asks")
        return await output(shop.agent(tool))

    shop.turns(calls("pay", "tea"))
    deployment.check(start, answer, lambda: shop.calls)


@long
def test_tool_that_asks_for_approval_itself(shop: Shop) -> None:
    def pay(ctx: RunContext[Any], item: str) -> str:
        if not ctx.tool_call_approved:
            raise ApprovalRequired
        shop.calls.append(f"pay {item}")
        return "paid"

    shop.turns(calls("pay", "tea", "milk"))
    with shop.task(runner(shop.agent(pay))) as id:
        for answer in ("approve", "deny"):
            shop.client.tasks.answer(id, answer, name=shop.question(id).name)
        assert shop.result(id) == "paid The tool call was denied."
    assert shop.calls == ["pay tea"]


def test_keys_after_a_rerun(shop: Shop) -> None:
    def buy(item: str) -> None:
        shop.calls.append(current_key())

    def script(request: Request) -> Reply:
        item = ["tea", "tea", "milk"][request.repeats]
        return Reply("Done") if request.results else Reply(calls=[Call("buy", {"item": item}, f"id-{request.repeats}")])

    shop.script(script)
    with shop.task(runner(shop.agent(buy))) as id:
        for _ in range(2):
            shop.result(id)
            shop.client.tasks.rerun(id, "shop: turn 1 model")
        shop.result(id)
    assert shop.calls[0] == shop.calls[1] != shop.calls[2]


def test_outside_a_task(shop: Shop) -> None:
    shop.turns(calls("price", "tea"), calls("refund", "tea"))
    pending = asyncio.run(output(shop.agent(output_type=[str, DeferredToolRequests])))
    assert [call.tool_name for call in pending.approvals] == ["refund"]
    assert shop.calls == ["price tea"]
    assert not any(request.body.get("stream") for request in shop.model.requests)


WORKER = """
import sys
from pydantic_ai import Agent
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider
import vectord
from vectord.pydantic_ai import VectordDurability

queue, url, ledger = sys.argv[1:]
model = OpenAIChatModel("stand-in", provider=OpenAIProvider(base_url=url, api_key="none"))
agent = Agent(model, name="shop", capabilities=[VectordDurability()])
worker = vectord.Worker(queue)

@agent.tool_plain
def pay(item: str) -> str:
    with open(ledger, "a") as file:
        print(item, file=file)
    return "paid"

@worker.task
async def buy() -> str:
    return (await agent.run("Buy tea and milk.")).output

worker.run()
"""


@long
def test_killed_worker(shop: Shop, tmp_path: Path) -> None:
    hold, ledger = Hold(), tmp_path / "ledger"

    def script(request: Request) -> Reply:
        if len(request.results) < 2:
            return Reply("Paying. ", calls=[Call("pay", {"item": ["tea", "milk"][len(request.results)]})])
        return Reply("Both are paid.") if request.repeats else Reply("Lost words", hold=hold)

    @contextlib.contextmanager
    def worker() -> Generator[None]:
        with subprocess.Popen([sys.executable, "-c", WORKER, shop.queue, shop.model.url, ledger]) as process:
            try:
                yield
            finally:
                process.kill()

    shop.script(script)
    shop.client.queues.set(shop.queue, lease_seconds=3)
    id = shop.client.tasks.submit(shop.queue)
    with worker():
        assert any(event.chunk == "words" for event in shop.client.tasks.stream(id))
    with worker():
        assert shop.result(id) == "Both are paid."
    assert ledger.read_text() == "tea\nmilk\n"
    assert [len(request.results) for request in shop.model.requests] == [0, 1, 2, 2]
    assert "".join(shop.chunks(id)) == "Paying. Paying. Both are paid."


@pytest.mark.parametrize(
    "failure",
    [
        pytest.param(Reply("Lost words", broken="abruptly"), id="hangup"),
        pytest.param(Reply("Lost words", broken="quietly"), id="unfinished"),
        pytest.param(Reply(status=429), id="429", marks=long),
        pytest.param(Reply(status=500), id="500", marks=long),
    ],
)
def test_model_is_retried(shop: Shop, failure: Reply) -> None:
    shop.script(lambda request: Reply("Good morning") if request.repeats else failure)
    assert shop.replayed(runner(shop.agent())) == "Good morning"
    assert shop.chunks(shop.id) == ["Good ", "morning"]
    assert len(shop.model.requests) == 2


@long
@pytest.mark.parametrize("way", ["run", "run_sync"])
def test_long_backoff_frees_the_worker(shop: Shop, way: str) -> None:
    def slow(item: str) -> str:
        shop.calls.append("slow")
        if shop.calls.count("slow") == 1:
            raise vectord.Retry(after=3.5)
        return "done"

    shop.turns(Reply(calls=[Call("slow", {"item": "tea"}), Call("price", {"item": "tea"})]))
    with shop.task(runner(shop.agent(slow), way)) as id:
        assert shop.result(id) == "done 3"
    assert sorted(shop.calls) == ["price tea", "slow", "slow"]
    assert len(shop.model.requests) == 2


@pytest.mark.parametrize(("status", "tries"), [(429, 3), pytest.param(400, 1, marks=long)])
def test_error_of_the_model_keeps_its_class(shop: Shop, status: int, tries: int) -> None:
    async def work() -> Any:
        try:
            return await output(shop.agent())
        except ModelHTTPError as e:
            return e.status_code, isinstance(e, ModelRateLimitError)

    shop.turns(Reply(status=status))
    assert shop.replayed(work) == [status, status == 429]
    assert len(shop.model.requests) == tries


@long
@pytest.mark.parametrize("way", ["run", "run_sync"])
def test_tool_that_raises(shop: Shop, way: str) -> None:
    began = threading.Event()

    async def endless() -> None:
        began.set()
        await asyncio.Event().wait()

    def broken() -> None:
        began.wait(GIVE_UP_SECONDS)
        shop.calls.append("broken")
        raise KeyError("tea")

    shop.turns(Reply(calls=[Call("broken"), Call("endless")]))
    with shop.task(runner(shop.agent(broken, endless), way)) as id, pytest.raises(vectord.TaskFailed) as failed:
        shop.result(id)
    assert failed.value.code == "KeyError"
    assert str(failed.value.step).endswith("turn 1.1 broken 44136f")
    assert shop.calls == ["broken"] * 3


@long
def test_model_retry_and_structured_output(shop: Shop) -> None:
    class Offer(BaseModel):
        item: str
        until: datetime.date

    def offer(item: str) -> Offer:
        shop.calls.append(item)
        if item != "tea":
            raise ModelRetry("we only have tea")
        return Offer(item=item, until=datetime.date(2030, 1, 2))

    async def work() -> bool:
        return await output(shop.agent(offer, output_type=Offer)) == Offer(item="tea", until=datetime.date(2030, 1, 2))

    final = Reply(calls=[Call("final_result", {"item": "tea", "until": "2030-01-02"})])
    shop.turns(calls("offer", "milk"), calls("offer", "tea"), final)
    assert shop.replayed(work)
    assert shop.calls == ["milk", "tea"]
    inside = [request.messages for request in shop.model.requests]
    assert asyncio.run(work())
    assert [request.messages for request in shop.model.requests[3:]] == inside


@long
def test_branches_keep_their_steps_in_any_order(shop: Shop) -> None:
    agent, order = shop.agent(), ["tea", "milk"]

    async def branch(item: str) -> list[str]:
        first = await agent.run(item)
        return [first.output, await output(agent, "more", message_history=first.all_messages())]

    async def work() -> Any:
        answers = {item: await asyncio.create_task(branch(item)) for item in order}
        order.reverse()
        return answers | {"twice": await asyncio.gather(output(agent, "x"), output(agent, "x"))}

    shop.script(lambda request: Reply(" ".join(m["content"] for m in request.messages if m["role"] == "user")))
    assert shop.replayed(work) == {"tea": ["tea", "tea more"], "milk": ["milk", "milk more"], "twice": ["x", "x"]}
    assert len(shop.model.requests) == 6


@long
def test_run_id_names_a_run(shop: Shop) -> None:
    prompts = iter(["Monday", "Tuesday"])
    assert shop.replayed(lambda: output(shop.agent(), next(prompts), run_id="day\n" + "ü" * 200)) == "Got Monday"


@long
def test_suspended_response_waits_without_a_worker(shop: Shop) -> None:
    class Background(FunctionModel):
        def continuation_delay(self, response: ModelResponse) -> float:
            return 0.001

    def respond(messages: list[ModelMessage], info: AgentInfo) -> ModelResponse:
        shop.calls.append("poll")
        if len(shop.calls) == 1:
            return ModelResponse([], state="suspended", provider_response_id="job")
        return ModelResponse([TextPart("done")], provider_response_id="job")

    agent = Agent(Background(respond), name="shop", capabilities=[VectordDurability(stream=False)])
    with shop.task(runner(agent)) as id:
        assert shop.result(id) == "done"
    assert [step.kind for step in shop.client.tasks.steps(id)] == ["function", "function", "sleep", "function"]
    assert shop.calls == ["poll", "poll"]


@long
def test_agent_in_a_tool(shop: Shop) -> None:
    inner = shop.agent()

    async def delegate() -> str:
        return await output(inner, "inner")

    async def work() -> Any:
        return [await output(shop.agent(delegate), "outer"), await output(inner, "inner")]

    def script(request: Request) -> Reply:
        if request.prompt == "inner":
            return Reply(f"answer {request.repeats}")
        return Reply(request.results[0]) if request.results else Reply(calls=[Call("delegate")])

    shop.script(script)
    assert shop.replayed(work) == ["answer 0", "answer 1"]
    assert len(shop.model.requests) == 4


@long
def test_event_handler_and_no_stream(shop: Shop) -> None:
    seen: list[str] = []

    async def note(ctx: RunContext[None], events: Any) -> None:
        seen.extend([event.event_kind async for event in events])

    shop.turns(calls("price", "tea"))
    agent = shop.agent(durability=VectordDurability(stream=False, event_stream_handler=note))
    assert shop.replayed(runner(agent)) == "3"
    assert shop.chunks(shop.id) == []
    inside, seen[:] = list(seen), []
    asyncio.run(output(agent))
    assert inside == seen and "function_tool_result" in seen


@long
def test_failed_event_handler_costs_no_other_call(shop: Shop) -> None:
    async def broken(ctx: RunContext[None], events: Any) -> None:
        async for _ in events:
            pass
        raise KeyError

    shop.script(lambda request: Reply("Hi", broken=None if request.repeats else "abruptly"))
    durability = VectordDurability(model_policy=QUICKLY, event_stream_handler=broken)
    with shop.task(runner(shop.agent(durability=durability))) as id, pytest.raises(vectord.TaskFailed) as failed:
        shop.result(id)
    assert (failed.value.code, len(shop.model.requests)) == ("KeyError", 2)


@long
@pytest.mark.parametrize("way", ["run", "run_sync"])
def test_cancellation(shop: Shop, way: str) -> None:
    hold = Hold()
    shop.turns(Reply("Wait", calls=[Call("price", {"item": "tea"})], hold=hold))
    with shop.task(runner(shop.agent(), way)) as id:
        hold.wait_until_reached()
        eventually("a step, for which the task gets a last run", lambda: shop.client.tasks.steps(id))
        shop.client.tasks.cancel(id)
        with pytest.raises(vectord.TaskCancelled):
            shop.result(id)
    assert (len(shop.model.requests), shop.calls) == (1, [])


@long
@pytest.mark.parametrize("answered", [True, False])
def test_external_event(shop: Shop, answered: bool) -> None:
    tokens: list[str] = []

    def hand_on(ctx: RunContext[None], requests: DeferredToolRequests, token: str) -> None:
        tokens.append(token)

    timeout = None if answered else datetime.timedelta(milliseconds=1)
    shop.turns(calls("refund", "tea"))
    with shop.task(runner(shop.agent(capabilities=[HandleDeferredToolCalls(hand_on, timeout=timeout)]))) as id:
        if answered:
            task_id, topic = eventually("a token", lambda: tokens)[0].split(":")
            shop.client.tasks.send(task_id, {"approvals": {"call_0": True}}, topic=topic)
        assert ("refunded" if answered else "no answer has come") in shop.result(id)
    assert (len(tokens), len(shop.calls)) == (1, answered)
