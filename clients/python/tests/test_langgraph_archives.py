"""Tasks that the first release has left waiting go on or are parked, and never pay again."""

import importlib
import tarfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from conftest import ROOT, eventually

import vectord
from vectord._worker.journal import turns

archived_graphs = pytest.importorskip("archived_graphs")
pytestmark = pytest.mark.long

Open = Callable[[Path], vectord.Client]


@pytest.fixture
def open_archive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Open]:
    with ExitStack() as stack:

        def open_archive(path: Path) -> vectord.Client:
            with tarfile.open(path) as archive:
                archive.extractall(tmp_path, filter="data")
            monkeypatch.setenv("VECTORD_URL", stack.enter_context(vectord.local(tmp_path / "data")).url)
            return stack.enter_context(vectord.Client())

        yield open_archive


def approve(client: vectord.Client, task_id: str) -> vectord.Task:
    """Answers the question of a task, and waits until the task has ended, is parked or asks again."""

    def settled() -> vectord.Task | None:
        task = client.tasks.get(task_id)
        return task if task.parked or task.status in ("completed", "failed", "input_required") else None

    client.tasks.answer(task_id, "approve")
    return eventually("an end of the task", settled)


def test_nodes(open_archive: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    client = open_archive(ROOT / "node/testdata/formats/server-4402955e.tar.gz")
    archived = importlib.reload(importlib.import_module("archived"))  # its saver must find this server
    monkeypatch.setattr(archived, "find", None)

    [waiting] = [task for task in client.tasks.list(queue="python") if task.type == "langgraph"]
    with archived.worker:
        assert approve(client, waiting.task_id).result == "paid"


def test_calls(open_archive: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "PATIENCE_SECONDS", 0.01)
    client = open_archive(Path(__file__).parent / "testdata/graphs-4402955e.tar.gz")

    outcomes = {}
    with archived_graphs.worker():
        for waiting in list(client.tasks.list(queue="graphs")):
            archived_graphs.paid.clear()
            task = approve(client, waiting.task_id)
            outcomes[task.payload] = "parked" if task.parked else task.status, list(archived_graphs.paid)

    goes_on = dict.fromkeys(["subgraph", "tools", "step", "finished call"], ("completed", ["tea"]))
    assert outcomes == goes_on | dict.fromkeys(["open call", "task"], ("parked", []))
