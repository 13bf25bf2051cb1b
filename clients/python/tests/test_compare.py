"""Runs the programs of docs/guides/compare.md with the real mem0 and DBOS."""

from __future__ import annotations

import contextlib
import importlib
import re
import sys
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from conftest import ROOT, needs_model

import vectord

PAGE = (ROOT / "docs" / "guides" / "compare.md").read_text()
MOVE, WORKFLOW, WORKER = re.findall(r"^```python skip\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)

pytestmark = pytest.mark.long


def run(program: str) -> dict[str, Any]:
    names: dict[str, Any] = {"__name__": __name__}
    exec(program, names)
    return names


@needs_model
def test_memories_move_from_mem0(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MEM0_TELEMETRY", "false")  # mem0 reads both during its import
    monkeypatch.setenv("MEM0_DIR", str(tmp_path))
    monkeypatch.setenv("OPENAI_API_KEY", "unused")
    store = {"provider": "qdrant", "config": {"path": str(tmp_path / "store"), "embedding_model_dims": 10}}
    old = importlib.import_module("mem0").Memory.from_config({"vector_store": store})
    old.embedding_model = importlib.import_module("mem0.embeddings.mock").MockEmbeddings()
    monkeypatch.setitem(sys.modules, "app", SimpleNamespace(memory=old))

    def add(text: str, **options: Any) -> str:
        return old.add(text, infer=False, **options)["results"][0]["id"]

    stamps = {add(f"Owns stamp {n}", user_id="bob") for n in range(210)}
    metadata = {"topic": "food", "created_at": "2025-03-01T10:00:00-08:00"}
    allergy = add("Is allergic to peanuts", user_id="ada", agent_id="cook", run_id="monday", metadata=metadata)
    add("Must not eat sugar", user_id="ada", expiration_date="2025-01-31")
    lease = add("Rents a flat", user_id="eve", expiration_date="2100-01-31")
    rule = add("Answers briefly", agent_id="clerk")
    add("", user_id="bob")

    with contextlib.closing(old.vector_store.client), vectord.local() as server, vectord.Client(server.url) as client:
        monkeypatch.setenv("VECTORD_URL", server.url)
        notes = client.memories("memories")
        for _ in range(2):
            assert run(MOVE)["moved"] == 214
            assert len(list(notes.list(all_users=True, include_superseded=True))) == 214
        assert {memory.id for memory in notes.list(user_id="bob")} == stamps
        assert [memory.id for memory in notes.list(agent_id="clerk")] == [rule]
        assert notes.get(lease).valid_to == datetime(2100, 2, 1, tzinfo=UTC)
        [found] = client.memory(user_id="ada").recall("What must she not eat?").memories
        assert (found.id, found.agent_id, found.run_id) == (allergy, "cook", "monday")
        assert found.created_at == datetime(2025, 3, 1, 18, tzinfo=UTC)
        assert (notes.get(allergy).metadata or {})["topic"] == "food"


@pytest.mark.parametrize(
    ("answer", "expected", "steps"),
    [("yes", "paid", ["A7", 900]), ("no", "declined", ["A7"]), (None, "declined", ["A7"])],
)
def test_worker_does_the_same_as_dbos(
    answer: str | None,
    expected: str,
    steps: list[object],
    client: vectord.Client,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    calls: list[object] = []

    def look_up(order: str) -> int:
        calls.append(order)
        return 900

    def pay(cents: int) -> str:
        calls.append(cents)
        return "paid"

    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(look_up=look_up, pay=pay))
    timeout = "86_400" if answer else "0.1"

    dbos = importlib.import_module("dbos").DBOS
    dbos(config={"name": "shop", "system_database_url": f"sqlite:///{tmp_path}/dbos", "application_version": "1"})
    try:
        refund = run(WORKFLOW.replace("86_400", timeout))["refund"]
        dbos.launch()
        handle = dbos.start_workflow(refund, "A7")
        if answer:
            dbos.send(handle.workflow_id, answer, "approval")
        assert (handle.get_result(), calls) == (expected, steps)
    finally:
        dbos.destroy(destroy_registry=True)

    calls.clear()
    worker = run(WORKER.replace("86_400", timeout).replace("worker.run()", "worker.start()"))["worker"]
    try:
        task = client.tasks.submit("refunds", "A7")
        if answer:
            client.tasks.send(task, answer, topic="approval")
        assert (client.tasks.result(task), calls) == (expected, steps)
    finally:
        worker.stop()
