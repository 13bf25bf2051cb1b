"""Runs the suites with which Pydantic AI and its Harness check durable engines."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, ClassVar

import pytest
from conftest import GIVE_UP_SECONDS
from pydantic_ai import Agent
from pydantic_ai.durable_exec.conformance import DurableEngineSuite, EngineRun, Support
from pydantic_ai_harness.conformance import HarnessDurableEngineSuite

import vectord
from vectord.pydantic_ai import VectordDurability

long = pytest.mark.long
QUICKLY = vectord.StepPolicy(retries=2, backoff=0.001)
OWN_STEP = re.compile(r"^\((named )?call\) | show( |$)")  # the suites count only the operations of Pydantic AI


class Engine:
    """Runs and recovers the agents of Pydantic AI's conformance suite."""

    name = "vectord"

    def __init__(self, client: vectord.Client, queue: str, *, stream: bool) -> None:
        self._client, self._queue, self._stream = client, queue, stream
        self._output: Any = None
        self.worker = vectord.Worker(queue)

        @self.worker.task
        async def work(prompt: str, task: vectord.AsyncRunningTask) -> None:
            try:
                self._output = (await self._agent.run(prompt)).output
            except Exception as e:
                self._output = e
            await task.step("end", lambda: None)  # a rerun from here keeps all other steps

    def durability(self) -> VectordDurability[None]:
        return VectordDurability(stream=self._stream, model_policy=QUICKLY)

    async def run(self, agent: Agent[None, str], prompt: str) -> EngineRun:
        self._agent = agent
        self._id = self._client.tasks.submit(self._queue, prompt)
        return self._ended()

    async def recover(self, run: EngineRun, *, after: int | None = None) -> EngineRun:
        self._output = None
        self._client.tasks.rerun(self._id, "end" if after is None else run.units[after])
        return self._ended()

    def _ended(self) -> EngineRun:
        self._client.tasks.result(self._id, timeout=GIVE_UP_SECONDS)
        steps = [step for step in self._client.tasks.steps(self._id)[:-1] if not OWN_STEP.search(step.name)]
        units, failed = ([step.name for step in steps if step.status == one] for one in ("completed", "failed"))
        return EngineRun(self._id, self._output, units=units, failed=failed)


@long
class TestConformance(DurableEngineSuite):
    @pytest.fixture
    def anyio_backend(self) -> str:
        return "asyncio"

    @pytest.fixture
    def engine(  # pyright: ignore[reportIncompatibleMethodOverride]
        self, client: vectord.Client, queue: str, monkeypatch: pytest.MonkeyPatch
    ) -> Iterator[Engine]:
        monkeypatch.setenv("PYDANTIC_AI_REQUIRE_CONFORMANCE_EXTRAS", "1")  # no case is skipped
        can_stream = "concurrent_units" not in queue  # the model of that test cannot
        engine = Engine(client, queue, stream=can_stream)
        with engine.worker:
            yield engine


@long
class TestHarness(HarnessDurableEngineSuite):
    """Has the cases of the other suite too, here without a stream."""

    support: ClassVar[Mapping[str, Support]] = {
        "BackgroundTools": Support("refused", "A wait ends the run.", match="cannot run 'echo' in the background"),
        "Timers": Support("refused", "No engine has them.", match="does not support durable execution"),
    }

    def expected_requests(self, name: str) -> Mapping[str, int] | None:
        """`Peers` looks into its mailbox before each request and at the end."""
        return {"peers.take": 4, "peers.send": 1} if name == "Peers" else None

    @pytest.fixture
    def anyio_backend(self) -> str:
        return "asyncio"

    @pytest.fixture
    def engine(self, client: vectord.Client, queue: str) -> Iterator[Engine]:  # pyright: ignore[reportIncompatibleMethodOverride]
        engine = Engine(client, f"harness-{queue}", stream=False)
        with engine.worker:
            yield engine
