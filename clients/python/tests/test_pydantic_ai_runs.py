"""How runs of Pydantic AI find their steps, delegate, and show themselves in the stream."""

import asyncio
import dataclasses
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from conftest import GIVE_UP_SECONDS, eventually, needs_model
from model_server import Call, Reply, Request
from pydantic import BaseModel
from pydantic_ai import (
    Agent,
    Choice,
    Choices,
    ModelRequest,
    ModelResponse,
    ModelRetry,
    PromptedOutput,
    RunContext,
    TextPart,
    ToolCallPart,
    ToolReturnPart,
)
from pydantic_ai.capabilities import Hooks
from pydantic_ai.models.function import FunctionModel
from pydantic_ai_harness.guardrails import GuardrailError, GuardrailResult, OutputGuardrail
from test_pydantic_ai import Shop, calls, model, output, runner, shop

import vectord
from vectord._worker.journal import turns
from vectord.pydantic_ai import VectordDurability, delegation_tool

__all__ = ["model", "shop"]

long = pytest.mark.long

Work = Callable[[], Awaitable[Any]]


@dataclasses.dataclass
class Customer:
    name: str
    seen: list[str] = dataclasses.field(default_factory=list[str])


def greet(ctx: RunContext[Customer]) -> str:
    return f"Dear {ctx.deps.name}"


def tool_events(shop: Shop, id: str) -> list[Any]:
    return [(e.type, e.source, e.chunk) for e in shop.client.tasks.stream(id) if e.type.startswith("tool_")]


def parked(shop: Shop, id: str) -> Any:
    def look() -> Any:
        task = shop.client.tasks.get(id)
        assert task.status not in ("completed", "failed"), task.result or task.error
        return task.parked

    return eventually("a parked task", look)


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "PATIENCE_SECONDS", 0.01)


# Finding runs.


def test_equal_prompts_go_by_their_deps(shop: Shop) -> None:
    agent, names = shop.agent(instructions=greet), ["Ada", "Bob"]

    async def work() -> Any:
        letters = {name: await asyncio.create_task(output(agent, deps=Customer(name))) for name in names}
        names.reverse()
        return letters

    shop.script(lambda request: Reply(request.instructions))
    assert shop.replayed(work) == {"Ada": "Dear Ada", "Bob": "Dear Bob"}
    assert len(shop.model.requests) == 2


@pytest.mark.parametrize("difference", ["instructions", "message_history", "tool_result"])
def test_equal_prompts_go_by_the_rest_of_their_request(shop: Shop, difference: str) -> None:
    agent, names = shop.agent(), ["Ada", "Bob"]

    async def letter(name: str) -> str:
        history = [ModelRequest.user_text_prompt("Pick a name"), ModelResponse([TextPart(name)])]
        if difference == "tool_result":
            history[1:] = (
                ModelResponse([ToolCallPart("pick", {}, "1")]),
                ModelRequest([ToolReturnPart("pick", name, "1")]),
            )

        options: dict[str, Any] = (
            {"instructions": name} if difference == "instructions" else {"message_history": history}
        )
        return await output(agent, **options)

    async def work() -> Any:
        letters = {name: await asyncio.create_task(letter(name)) for name in names}
        names.reverse()
        return letters

    shop.script(lambda request: Reply("Ada" if "Ada" in str(request.body) else "Bob"))
    assert shop.replayed(work) == {"Ada": "Ada", "Bob": "Bob"}
    assert len(shop.model.requests) == 2


@pytest.mark.parametrize(("difference", "requests"), [("model_settings", 1), ("deps", 0)])
def test_runs_that_could_swap_are_refused(shop: Shop, difference: str, requests: int) -> None:
    """A crash could come before the second run, so a client in the deps is refused at once."""
    agent = shop.agent()

    async def work() -> Any:
        for value in ({"seed": 1}, {"seed": 2}) if difference != "deps" else (threading.Lock(), threading.Lock()):
            options: dict[str, Any] = {difference: value}
            await asyncio.create_task(output(agent, **options))

    with pytest.raises(vectord.TaskFailed, match="run_id") as failed:
        shop.replayed(work)
    assert (failed.value.code, len(shop.model.requests)) == ("not_durable", requests)


@long
def test_parallel_runs_that_cannot_swap(shop: Shop) -> None:
    agent = shop.agent()

    async def work() -> Any:
        equal = [output(agent, "x", model_settings={"seed": 1}) for _ in range(2)]
        named = [output(agent, "x", deps=threading.Lock(), run_id=name) for name in "ab"]
        return [*await asyncio.gather(*equal, *named), await output(agent, "x", deps=threading.Lock())]

    assert shop.replayed(work) == ["Got x"] * 5
    assert len(shop.model.requests) == 5


@long
@pytest.mark.usefixtures("impatient")
def test_run_whose_deps_change_is_parked(shop: Shop) -> None:
    agent, customer = shop.agent(), Customer("Ada")

    async def work(task: vectord.AsyncRunningTask) -> None:
        customer.seen.append("replay")
        await output(agent, deps=customer)
        await task.sleep("replay", 0.001)

    function: Any = work
    with shop.task(function) as id:
        parked(shop, id)
    assert len(shop.model.requests) == 1


@pytest.mark.usefixtures("impatient")
def test_branch_with_other_deps_gets_no_stored_answer(shop: Shop) -> None:
    """It may ask the same for somebody else, while the branch of the stored run is late."""
    agent, customers = shop.agent(), iter([Customer("", ["Bob"]), Customer("", ["Ada"])])

    async def work(task: vectord.AsyncRunningTask) -> None:
        await asyncio.gather(output(agent, deps=next(customers)))
        await task.sleep("replay", 0.001)

    function: Any = work
    with shop.task(function) as id:
        parked(shop, id)


def test_new_run_holds_the_permit_of_a_stored_one(shop: Shop) -> None:
    agent, prompts = shop.agent(), iter([["tea"], ["jam", "tea"]])

    async def work(task: vectord.AsyncRunningTask) -> list[str]:
        permit = asyncio.Semaphore(1)

        async def one(prompt: str) -> str:
            async with permit:
                return await output(agent, await task.step(f"load {prompt}", str, prompt), run_id=prompt)

        answers = await asyncio.gather(*map(one, next(prompts)))
        await task.sleep("replay", 0.001)
        return answers

    function: Any = work
    with shop.task(function) as id:
        assert shop.result(id) == ["Got jam", "Got tea"]
    assert len(shop.model.requests) == 2


def test_branch_that_outlives_a_wait_pays_nothing(shop: Shop) -> None:
    agent, waits = shop.agent(), threading.Event()
    branches: list[asyncio.Task[str]] = []

    async def late() -> str:
        await asyncio.to_thread(waits.wait, GIVE_UP_SECONDS)
        return await output(agent)

    async def work(task: vectord.AsyncRunningTask) -> str:
        branches.append(asyncio.create_task(late()))
        await task.ask("Go?")
        return await branches[-1]

    function: Any = work
    with shop.task(function) as id:
        question = shop.question(id)
        waits.set()
        eventually("the end of the branch", branches[0].done)

        shop.client.tasks.answer(id, "yes", name=question.name)
        assert shop.result(id) == "Got Hello"
    assert len(shop.model.requests) == 1


def test_runs_go_by_the_present_state_of_their_deps(shop: Shop) -> None:
    agent, names = shop.agent(instructions=greet), ["Ada", "Bob", "Eve"]

    async def work() -> Any:
        customer, letters = Customer(""), dict[str, str]()
        for name in names:
            customer.name = name
            letters[name] = await output(agent, deps=customer)
        names[1:] = "Eve", "Bob"
        return letters

    shop.script(lambda request: Reply(request.instructions))
    assert shop.replayed(work) == {name: f"Dear {name}" for name in names}


@long
def test_new_branch_before_a_stored_one(shop: Shop) -> None:
    agent, prompts = shop.agent(), ["tea"]

    async def work() -> Any:
        answers = await asyncio.gather(*(output(agent, prompt) for prompt in prompts))
        prompts.insert(0, "jam")
        return answers

    assert shop.replayed(work) == ["Got jam", "Got tea"]
    assert len(shop.model.requests) == 2


@long
@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("texts", [["It is 10:15.", "It is 10:16."], ["Found tea.", "Found jam."]])
def test_branch_whose_prompt_changes_is_parked(shop: Shop, texts: list[str]) -> None:
    agent, prompts = shop.agent(), iter(texts)

    async def work(task: vectord.AsyncRunningTask) -> None:
        await asyncio.gather(output(agent, next(prompts)))
        await task.sleep("replay", 0.001)

    function: Any = work
    with shop.task(function) as id:
        parked(shop, id)
    assert len(shop.model.requests) == 1


def deployed(shop: Shop, old: Work, new: Work) -> Any:
    """Does the old work in a task, and replays it with the new. Returns the result, or the reason for
    which the task is parked."""

    def worker(work: Work, version: str) -> vectord.Worker:
        async def main(task: vectord.AsyncRunningTask) -> Any:
            result = await work()
            await task.ask("Send?")
            return result

        made = vectord.Worker(shop.queue, version=version)
        made.task(main)
        return made

    def outcome() -> Any:
        task = shop.client.tasks.get(id)
        assert task.status != "failed", task.error
        return task.result or (task.parked and task.error and task.error.message)

    id = shop.client.tasks.submit(shop.queue)
    with worker(old, "old"):
        question = shop.question(id)
    with worker(new, "new"):
        shop.client.tasks.answer(id, "yes", name=question.name)
        return eventually("an end of the replay", outcome)


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("difference", ["prompt", "deps", "instructions"])
def test_inserted_run_gets_no_other_answer(shop: Shop, difference: str) -> None:
    agent, answers = shop.agent(), list[str]()

    async def order(item: str) -> str:
        options: dict[str, Any] = {difference: Customer("Ada", [item]) if difference == "deps" else item}
        return await (output(agent, item) if difference == "prompt" else output(agent, **options))

    async def new() -> str:
        answers.append(await order("jam"))
        return await order("tea")

    reason = deployed(shop, lambda: order("tea"), new)
    assert (answers, len(shop.model.requests)) == ([], 1)
    assert "run_id" in reason and "from the step '(call) shop " in reason


@long
@pytest.mark.usefixtures("impatient")
def test_branch_that_new_code_has_changed_is_parked(shop: Shop) -> None:
    def work(prompt: str) -> Work:
        return lambda: asyncio.gather(output(shop.agent(), prompt))

    assert "run_id" in deployed(shop, work("tea"), work("jam"))
    assert len(shop.model.requests) == 1


@pytest.mark.usefixtures("impatient")
def test_changed_prompt_of_run_sync_is_parked(shop: Shop) -> None:
    prompts = iter(["Monday", "Tuesday"])

    def work(task: vectord.RunningTask) -> None:
        with asyncio.Runner() as loop_of_thread:
            prompt, loop = next(prompts), loop_of_thread.get_loop()
            if prompt == "Monday":  # an earlier run has left a task, which is no branch
                loop.create_task(asyncio.Event().wait())

            shop.agent().run_sync(prompt)
        task.sleep("replay", 0.001)

    function: Any = work
    with shop.task(function) as id:
        parked(shop, id)
    assert len(shop.model.requests) == 1


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("run_id", [None, "reply"])
def test_renamed_agent_is_parked(shop: Shop, run_id: str | None) -> None:
    def work(name: str) -> Work:
        return lambda: output(shop.agent(name=name), run_id=run_id)

    assert "Keep its name" in deployed(shop, work("shop"), work("store"))
    assert len(shop.model.requests) == 1


def test_new_agent_before_one_that_keeps_its_old_name(shop: Shop) -> None:
    async def new() -> list[str]:
        renamed = shop.agent(name="store", durability=VectordDurability(name="shop"))
        return [await output(shop.agent(name="guard"), "Safe?", run_id="guard"), await output(renamed)]

    assert deployed(shop, lambda: output(shop.agent()), new) == ["Got Safe?", "Got Hello"]
    assert len(shop.model.requests) == 2


def test_new_code_may_change_the_model(shop: Shop) -> None:
    def work(model: str) -> Work:
        def respond(*_: Any) -> ModelResponse:
            return ModelResponse([TextPart(model)])

        durability = VectordDurability[Any](stream=False)
        agent = Agent(FunctionModel(respond, model_name=model), name="shop", capabilities=[durability])
        return lambda: output(agent)

    assert deployed(shop, work("small"), work("large")) == "small"


def test_retried_tool_finds_its_runs(shop: Shop) -> None:
    scout, prompts = shop.agent(name="scout"), ["tea", "jam"]

    async def research() -> str:
        answers = [await output(scout, prompt) for prompt in prompts]
        if prompts[0] == "tea":
            prompts.reverse()
            raise ConnectionError
        return " ".join(answers)

    def script(request: Request) -> Reply:
        if request.prompt in prompts:
            return Reply(request.prompt)
        return Reply(request.results[0]) if request.results else Reply(calls=[Call("research")])

    shop.script(script)
    assert shop.replayed(runner(shop.agent(research))) == "jam tea"
    assert len(shop.model.requests) == 4


# Tools.


@long
def test_wait_in_a_tool_spares_its_sibling(shop: Shop) -> None:
    began, asked = threading.Event(), threading.Event()

    async def confirm() -> str:
        await asyncio.to_thread(began.wait, GIVE_UP_SECONDS)
        try:
            task: Any = vectord.current_task()
            return task.ask("Sure?")
        finally:
            asked.set()

    async def slow() -> str:
        shop.calls.append("slow")
        began.set()
        await asyncio.to_thread(asked.wait, GIVE_UP_SECONDS)
        await asyncio.to_thread(eventually, "a question", lambda: shop.client.tasks.steps(id)[4:])
        return "done"

    shop.turns(Reply(calls=[Call("confirm"), Call("slow")]))
    with shop.task(runner(shop.agent(confirm, slow), "run_sync")) as id:
        shop.client.tasks.answer(id, "yes", name=shop.question(id).name)
        assert shop.result(id) == "yes done"
    assert shop.calls == ["slow"]


@needs_model
@pytest.mark.parametrize("way", ["run", pytest.param("run_sync", marks=long)])
def test_delegation(shop: Shop, way: str) -> None:
    def translate(job: str) -> str:
        """Translates a text into French."""
        shop.calls.append(job)
        return "Bonjour"

    jobs = ["Translate into French: Hello", " "]
    shop.turns(Reply(calls=[Call("delegate", {"job": job}) for job in jobs]))
    experts = vectord.Worker(f"{shop.queue}-experts")
    experts.task(translate)

    agent = shop.agent(delegation_tool(queue=f"{shop.queue}-experts"), retries=0)
    with experts, shop.task(runner(agent, way)) as id:
        answer = shop.result(id)
    assert answer.startswith("Bonjour") and "The job needs a text" in answer
    assert shop.calls == jobs[:1]


@long
def test_validator_changes_output_of_a_local_class(shop: Shop) -> None:
    class Order(BaseModel):
        item: str

    def shout(order: Order) -> Order:
        shop.calls.append("shout")
        return Order(item=order.item.upper())

    agent = shop.agent(output_type=Order)
    agent.output_validator(shout)

    async def work() -> bool:
        return await output(agent) == Order(item="TEA")

    shop.turns(calls("final_result", "tea"))
    assert shop.replayed(work)
    assert shop.calls == ["shout"]


def test_action_of_a_choice_runs_once(shop: Shop) -> None:
    def escalate() -> str:
        shop.calls.append("escalate")
        return "escalated"

    choices = Choices({"escalate": Choice("Ask a person.", value=escalate), "close": Choice("Do nothing.")})
    shop.script(lambda request: Reply(calls=[Call("final_result", {"response": "escalate"})]))
    assert shop.replayed(runner(shop.agent(output_type=choices))) == "escalated"
    assert shop.calls == ["escalate"]


# The stream.


def test_calls_and_results(shop: Shop) -> None:
    def redact(ctx: RunContext[Any], *, result: Any, **_: Any) -> Any:
        return "hidden" if result == "refunded" else result

    shop.turns(
        Reply(calls=[Call("price", {"item": "tea"}), Call("gone")]), calls("refund", "tea"), calls("refund", "jam")
    )
    with shop.task(runner(shop.agent(capabilities=[Hooks(after_tool_execute=redact)]))) as id:
        asked: list[str] = []
        for answer in {"type": "approve", "arguments": {"item": "cup"}}, {"type": "deny", "message": "too late"}:
            question = shop.question(id)
            asked.append(question.question["id"])
            shop.client.tasks.answer(id, answer, name=question.name)
        assert shop.result(id).endswith("hidden too late")

    by_id: dict[str, list[Any]] = {}
    for _, source, chunk in tool_events(shop, id):
        by_id.setdefault(chunk.pop("id"), []).append((source, *list(chunk.items())[1]))

    price, gone, edited, denied = by_id.values()
    assert price == [("shop", "arguments", {"item": "tea"}), ("price", "result", 3)]
    assert [event[:2] for event in gone] == [("shop", "arguments"), ("gone", "error")]
    assert [event[2] for event in edited] == [{"item": "tea"}, {"item": "cup"}, "hidden"]
    assert denied[1:] == [("refund", "denied", "too late")]
    assert asked == list(by_id)[2:]


@long
def test_only_text(shop: Shop) -> None:
    shop.turns(calls("price", "tea"))
    assert shop.replayed(runner(shop.agent(durability=VectordDurability(stream="text")))) == "3"
    assert (shop.chunks(shop.id), tool_events(shop, shop.id)) == (["3"], [])


@long
def test_call_of_a_failed_run_gets_a_result(shop: Shop) -> None:
    def broken() -> None:
        raise KeyError("secret")

    shop.turns(Reply(calls=[Call("broken")]))
    with shop.task(runner(shop.agent(broken))) as id, pytest.raises(vectord.TaskFailed):
        shop.result(id)
    assert tool_events(shop, id)[-1][2]["error"] == "The run has failed with KeyError."


def test_invalid_output_is_taken_back(shop: Shop) -> None:
    class Order(BaseModel):
        item: str

    async def work() -> str:
        return (await output(shop.agent(output_type=PromptedOutput(Order)))).item

    shop.turns(Reply("nonsense"), Reply('{"item":"tea"}'))
    assert shop.replayed(work) == "tea"
    assert shop.chunks(shop.id) == ['{"item":"tea"}']


@pytest.mark.parametrize("guard", ["validator", pytest.param("guardrail", marks=long)])
def test_guarded_text_is_held_back(shop: Shop, guard: str) -> None:
    def validate(text: str) -> str:
        if "555" in text:
            raise ModelRetry("no numbers")
        return text.upper()

    def check(text: Any) -> GuardrailResult:
        shop.calls.append("check")
        return GuardrailResult.block("no numbers")

    async def work() -> str:
        agent = shop.agent(capabilities=[OutputGuardrail(check, id="guard")] if guard == "guardrail" else [])
        if guard == "validator":
            agent.output_validator(validate)
        try:
            return await output(agent)
        except GuardrailError:
            return "blocked"

    shop.turns(Reply("Looking. ", calls=[Call("price", {"item": "tea"})]), Reply("Call 555"), Reply("no"))
    answer = shop.replayed(work)

    events = list(shop.client.tasks.stream(shop.id))
    assert not any(event.type == "attempt" and event.step for event in events)
    assert shop.chunks(shop.id) == (["Looking. ", "NO"] if guard == "validator" else ["Looking. "])
    assert (answer, shop.calls[1:]) == (("NO", []) if guard == "validator" else ("blocked", ["check"]))
