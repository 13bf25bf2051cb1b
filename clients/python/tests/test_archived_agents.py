"""Continues the agents that the released client has left waiting in the archive of its server."""

import json
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import agents
import archived
import pytest
from conftest import GIVE_UP_SECONDS, ROOT, eventually

import vectord
from vectord._worker.journal import turns

pytestmark = pytest.mark.long
agents.set_tracing_disabled(True)

FUNCTIONS = {"pydantic-ai": archived.with_pydantic_ai, "openai-agents": archived.with_openai_agents}
NEW_STEPS = {
    "pydantic-ai": ["shop: turn 1.2 pay 44136f", "shop: turn 1.2 show result", "shop: turn 2 model"],
    "openai-agents": ["shop/tool 2.1 pay 44136f", "shop/model 3"],
}


class Waiting:
    """A task of the archive, whose question is answered."""

    def __init__(self, url: str, client: vectord.Client, folder: Path, kind: str) -> None:
        self.url, self.tasks, self.kind = url, client.tasks, kind
        self.id = json.loads((folder / "manifest.json").read_text())["variables"][kind.upper().replace("-", "_")]
        self._before = len(self.tasks.steps(self.id))
        self.tasks.answer(self.id, "approve")

    def worker(self, function: Any) -> vectord.Worker:
        worker = vectord.Worker("python", url=self.url)
        worker.task(type=self.kind)(function)
        return worker

    def new_steps(self) -> list[str]:
        return [step.name for step in self.tasks.steps(self.id)[self._before :]]


@pytest.fixture(params=FUNCTIONS)
def waiting(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Waiting]:
    with tarfile.open(ROOT / "node/testdata/formats/server-4402955e.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    with vectord.local(tmp_path / "data") as server, vectord.Client(server.url) as client:
        yield Waiting(server.url, client, tmp_path, request.param)


def test_task_goes_on(waiting: Waiting) -> None:
    with waiting.worker(FUNCTIONS[waiting.kind]):
        assert waiting.tasks.result(waiting.id, timeout=GIVE_UP_SECONDS)
    assert waiting.new_steps() == NEW_STEPS[waiting.kind]


def test_changed_run_is_parked(waiting: Waiting, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "PATIENCE_SECONDS", 0.01)

    async def changed(wish: str, task: vectord.AsyncRunningTask) -> None:
        if waiting.kind == "pydantic-ai":
            await archived.shop.run("A teapot")
        else:
            await vectord.openai_agents.run(task, agents.Agent("store", model=archived.ScriptedModel([])), wish)

    with waiting.worker(changed):
        eventually("parking", lambda: waiting.tasks.get(waiting.id).parked or waiting.new_steps())
    assert waiting.new_steps() == []
