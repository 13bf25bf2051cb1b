"""The client against a real server."""

from __future__ import annotations

import asyncio
import datetime
import subprocess
import sys
import threading
import types
import uuid
from pathlib import Path

import httpx
import pytest
from conftest import eventually, needs_model

import vectord


def test_tasks(client: vectord.Client, queue: str) -> None:
    first = client.tasks.submit(queue, {"n": 1}, delay=3600, priority="high", metadata={"run": 7}, timeout=1.5)
    task = client.tasks.get(first)
    assert (task.status, task.payload, task.priority, task.metadata) == ("scheduled", {"n": 1}, 7, {"run": 7})
    assert task.timeout_seconds == 2
    assert task.created_at.tzinfo is not None

    assert client.tasks.submit(queue, 1, idempotency_key="k") == client.tasks.submit(queue, 1, idempotency_key="k")
    book = [
        vectord.NewTask(ref="fetch", type="fetch"),
        vectord.NewTask(type="print", depends_on=["fetch"], run_at=datetime.datetime.now()),
    ]
    ids = client.tasks.submit_many(queue, book, idempotency_key="book")
    assert client.tasks.submit_many(queue, book, idempotency_key="book") == ids
    assert client.tasks.get(ids[1]).depends_on == [ids[0]]

    assert client.tasks.count(queue=queue) == 4
    assert [task.task_id for task in client.tasks.list(queue=queue, type="print")] == [ids[1]]
    assert client.tasks.change("update", queue=queue, status="scheduled", priority=9) == 1
    assert client.tasks.change("update", queue=queue, status="scheduled", timeout=5, payload={"a": 1}) == 1
    assert client.tasks.get(first).payload == {"a": 1}
    assert client.tasks.get(first).priority == 9
    with pytest.raises(TimeoutError):
        client.tasks.result(first, timeout=0.01)
    client.tasks.cancel(first)
    with pytest.raises(vectord.TaskCancelled) as e:
        client.tasks.result(first)
    assert e.value.task_id == first
    client.queues.delete(queue, force=True)
    with pytest.raises(vectord.NotFound) as missing:
        client.queues.get(queue)
    assert (missing.value.status, missing.value.code) == (404, "queue_not_found")


def test_many_tasks(client: vectord.Client, queue: str, caplog: pytest.LogCaptureFixture) -> None:
    """More than fit into one request, or into the queue at once."""
    client.queues.set(queue, max_depth=500, max_overflow=500)
    worker = vectord.Worker(queue)
    worker.task(type="work")(lambda: None)
    with worker:
        ids = client.tasks.submit_many(queue, ({"payload": i} for i in range(2500)))
        assert client.tasks.results(ids) == [None] * 2500
    assert "alone" not in caplog.text  # the outcomes were sent in batches
    assert [task.payload for task in client.tasks.list(queue=queue)] == list(reversed(range(2500)))


def test_refused_tasks(client: vectord.Client, queue: str) -> None:
    with pytest.raises(vectord.InvalidRequest, match="priority"):
        client.tasks.submit(queue, priority=10)
    client.tasks.submit(queue, vector=[1.0, 0.0])
    with pytest.raises(vectord.InvalidRequest, match=r"tasks\[1\]"):
        client.tasks.submit_many(queue, [{"vector": [1.0, 0.0]}, {"vector": [1.0]}])


def test_values_that_were_not_set(client: vectord.Client, queue: str) -> None:
    """They must not select everything, or lead to another path."""
    task = client.tasks.submit(queue)
    with pytest.raises(ValueError, match="queue is None"):
        client.tasks.change("cancel", queue=None, status="queued")  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="task_ids is None"):
        client.tasks.redrive(queue, None)  # type: ignore[arg-type]
    for name in ("", ".", ".."):
        with pytest.raises(ValueError, match="cannot be a name"):
            client.states.get(name)
    assert client.tasks.get(task).status == "queued"


@needs_model
def test_redrive_and_route(client: vectord.Client, queue: str) -> None:
    client.queues.set(queue, max_attempts=1)
    worker = vectord.Worker(queue, name=queue)
    broken = threading.Event()
    broken.set()

    @worker.task(examples=["fix a program"])
    def fix() -> str:
        if broken.is_set():
            raise vectord.Fail("broken")
        return "fixed"

    with worker:
        assert client.agents.route(queue, text="the program crashes").agent_id == queue
        task = client.tasks.submit(queue, text="the program crashes")
        with pytest.raises(vectord.TaskFailed):
            client.tasks.result(task)
        assert client.tasks.route(task)[0].agent_id == queue
        broken.clear()
        assert client.tasks.redrive(queue) == 1
        assert client.tasks.result(task) == "fixed"


@needs_model
def test_hand_back_and_reassign(client: vectord.Client, queue: str) -> None:
    client.queues.set(queue, max_attempts=1)
    billing, developer = vectord.Worker(queue, name=f"{queue}-b"), vectord.Worker(queue, name=f"{queue}-d")

    @billing.task(examples=["Answers questions about invoices, payments and refunds"])
    def bill() -> str:
        raise vectord.NotForMe

    @developer.task(examples=["Fixes bugs, crashes and compiler errors in software"])
    def fix() -> str:
        return "fixed"

    text = "The invoice page crashes after a payment or a refund"
    with billing, developer:
        assert client.agents.route(queue, text=text).agent_id == f"{queue}-b"
        assert client.tasks.result(client.tasks.submit(queue, text=text)) == "fixed"
        [example] = client.queues.examples(queue)
        assert (example.text, example.source, example.agent_id) == (text, "handed_back", f"{queue}-d")
        assert [t.trade_id for t in client.queues.trades(queue) if t.examples] == [example.trade_id]

        client.queues.pause(queue)
        task = client.tasks.submit(queue, text="I want a refund")
        assert client.tasks.reassign(task, f"{queue}-d").pinned_agent_id == f"{queue}-d"
        assert len(client.queues.examples(queue, trade_id=example.trade_id)) == 2
        assert client.queues.forget_examples(queue, task_id=task) == 1
        with pytest.raises(vectord.InvalidRequest):
            client.queues.forget_examples(queue)
        assert client.queues.forget_examples(queue, all=True) == 1


def test_queues_and_agents(client: vectord.Client, queue: str) -> None:
    client.queues.set(queue, lease_seconds=7, rate_limit={"per_second": 5, "burst": 5})
    client.queues.change(queue, max_attempts=2)
    config = client.queues.get(queue).config
    assert (config.lease_seconds, config.max_attempts) == (7, 2)
    client.queues.pause(queue)
    assert client.queues.get(queue).config.paused
    client.queues.resume(queue)
    assert queue in [one.name for one in client.queues.list()]
    worker = vectord.Worker(queue, name=queue, tags=["go"])
    worker.task(type="x")(lambda: None)
    with worker:
        assert client.agents.get(queue).capabilities == ["go"]
        client.agents.drain(queue)
        assert client.agents.get(queue).status == "draining"
        client.agents.resume(queue)
        client.agents.remove(queue)
        eventually("another registration", lambda: queue in [agent.agent_id for agent in client.agents.list()])


def test_states(client: vectord.Client) -> None:
    version = client.states.set("plans/1", {"a": 1}, version=0, ttl=3600)
    state = client.states.get("plans/1")
    assert (state.value, state.version) == ({"a": 1}, version)
    with pytest.raises(vectord.Conflict):
        client.states.set("plans/1", 2, version=0)
    changes: list[vectord.StateValue | None] = []
    waiting = threading.Thread(target=lambda: changes.append(client.states.changed("plans/1", version)))
    waiting.start()
    later = client.states.set("plans/1", "ä", version=version)
    waiting.join()
    assert changes[0] is not None and (changes[0].value, changes[0].version) == ("ä", later)
    assert client.states.changed("plans/1", later, timeout=0) is None
    client.states.set("plans/2", b"\x00")
    assert client.states.get("plans/2").value == b"\x00"
    assert [one.key for one in client.states.list("plans/")] == ["plans/1", "plans/2"]
    assert client.states.delete("plans/1") and not client.states.delete("plans/1")
    with pytest.raises(vectord.NotFound):
        client.states.get("plans/1")


@pytest.mark.parametrize(
    ("key", "tenant"),
    [("acme", "acme"), ("", None), ("a/b", None), ("a\tb", None), ("ä" * 65, None)],
    ids=["valid", "none", "slash", "control", "long"],
)
def test_state_of_a_forgotten_task(
    client: vectord.Client, queue: str, monkeypatch: pytest.MonkeyPatch, key: str, tenant: str | None
) -> None:
    task = types.SimpleNamespace(id=str(uuid.uuid4()), fairness_key=key)
    monkeypatch.setattr("vectord._scope.task", lambda: task)

    client.states.set(f"{queue}/one", 1)
    client.states.set_many({f"{queue}/many": 2})
    client.states.set(f"{queue}/with task", 3, owner=vectord.StateOwner(task_id=task.id))
    owners = [(state.tenant, state.task_id) for state in client.states.list(f"{queue}/")]
    assert owners == [(tenant, None), (tenant, None), (tenant, task.id)]


def test_schedules(client: vectord.Client, queue: str) -> None:
    schedule = client.schedules.set(queue, queue, {"a": 1}, cron="0 9 * * MON-FRI", time_zone="Europe/Berlin", type="x")
    assert schedule.next_run is not None and schedule.schedule.cron == "0 9 * * MON-FRI"
    client.schedules.set(queue, queue, every=datetime.timedelta(seconds=1))
    run = eventually("a run", lambda: client.schedules.get(queue).last_run)
    assert run.task_id is not None and client.tasks.get(run.task_id).queue == queue
    assert queue in [one.name for one in client.schedules.list()]
    assert client.schedules.delete(queue)


def test_flags(client: vectord.Client) -> None:
    assert client.flags.evaluate("search/boost", 1.5) == 1.5
    rules = [{"filter": {"must": [{"key": "plan", "match": {"value": "pro"}}]}, "variant": "new"}]
    info = client.flags.set("search/boost", {"old": 1.0, "new": 2.5}, "old", rules=rules)  # type: ignore[typeddict-item]
    assert info.revision == 1
    assert client.flags.evaluate("search/boost", 1.5, "ada") == 1.0
    assert client.flags.evaluate("search/boost", 1.5, "ada", plan="pro") == 2.5
    client.flags.set("search/boost", {"old": 1.0}, "old", disabled=True)
    assert client.flags.evaluate("search/boost", 1.5) == 1.5
    assert [one.name for one in client.flags.list()] == ["search/boost"]
    assert client.flags.get("search/boost").flag.default_variant == "old"
    assert client.flags.delete("search/boost")
    with vectord.Client("http://127.0.0.1:1") as nowhere:
        assert nowhere.flags.evaluate("search/boost", 1.5) == 1.5


@needs_model
def test_memories(client: vectord.Client) -> None:
    notes = client.memories("notes")
    notes.create()
    notes.create()
    first = notes.add("Prefers trains to flights.", user_id="ada", metadata={"from": "chat"}, importance=0.75)
    assert notes.add("Prefers trains to flights.", user_id="ada", dedup="skip").status == "skipped"
    notes.add_many([{"text": "Plays chess.", "user_id": "ada"}, {"text": "Plays football.", "user_id": "bob"}])
    [found] = notes.search("How does she travel?", user_id="ada", limit=1)
    assert (found.id, found.text, found.metadata, found.importance) == (
        first.id,
        "Prefers trains to flights.",
        {"from": "chat"},
        0.75,
    )
    assert found.score is not None and found.created_at is not None and found.created_at.tzinfo is not None
    long = "Rain fell all day. " * 90 + "The locker has the code 4711."
    notes.add(long, user_id="eve")
    [found] = notes.search("4711", user_id="eve")
    assert found.parts and found.parts["words"] == 0.5
    assert found.passage and found.passage.start > 0 and found.passage.text == long[found.passage.start :]
    notes.forget_all(user_id="eve")
    second = notes.correct(first.id, "Prefers night trains.")
    assert [one.id for one in notes.history(second.id)] == [second.id, first.id]
    assert notes.get(first.id).superseded_by == second.id
    assert {one.text for one in notes.list(user_id="ada")} == {"Prefers night trains.", "Plays chess."}
    assert notes.pin(second.id) == 1 and notes.touch(second.id) == 1
    assert notes.forget(user_id="ada") == 0, "a program that has found no memories deletes none"
    with pytest.raises(TypeError, match="forget_all"):
        notes.forget(all_users=True)  # type: ignore[call-arg]
    assert notes.forget_all(user_id="ada") == 2  # chess, and the memory that was corrected
    assert notes.forget(second.id, with_history=True) == 1
    with pytest.raises(vectord.NotFound):
        notes.get(second.id)
    assert [one.text for one in notes.list(all_users=True)] == ["Plays football."]
    assert not notes.search("football") and notes.forget_all(kind="semantic") == 0, "these are not the memories of all users"
    with pytest.raises(ValueError, match="user_id is None"):
        notes.search("x", user_id=None)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="user_id is a number"):
        notes.search("x", user_id=7)  # type: ignore[arg-type]


def test_events(client: vectord.Client, queue: str) -> None:
    worker = vectord.Worker(queue)
    worker.task(type="x")(lambda: None)
    task = client.tasks.submit(queue)
    seen: list[vectord.Event] = []
    following = threading.Thread(target=lambda: seen.extend(client.events(task_id=task)))
    following.start()
    with worker:
        client.tasks.result(task)
    following.join()
    assert not seen or seen[-1].status == "completed"
    with pytest.raises(vectord.EventsLost):
        next(client.events(queue=queue, after=1))


def test_async_client(server: vectord.Server, queue: str) -> None:
    worker = vectord.Worker(queue)
    worker.task(type="double")(lambda: 2)

    async def main() -> None:
        async with vectord.AsyncClient(server.url) as client:
            ids = await asyncio.gather(*(client.tasks.submit(queue) for _ in range(10)))
            assert await client.tasks.results(ids) == [2] * 10
            assert len([task async for task in client.tasks.list(queue=queue)]) == 10

    with worker:
        asyncio.run(main())


@pytest.mark.usefixtures("killable")
def test_server_restarts(tmp_path: Path, port: int) -> None:
    """Requests, events and results survive a server that is killed."""
    first = vectord.local(tmp_path, port=port)
    with vectord.Client(first.url) as client:
        worker = vectord.Worker("q", url=first.url)
        worker.task(type="x")(lambda: "done")
        with worker:
            client.tasks.result(client.tasks.submit("q"))
            first.process.kill()
            first.process.wait()
            ids: list[str] = []
            submitting = threading.Thread(
                target=lambda: ids.extend(client.tasks.submit_many("q", [vectord.NewTask()] * 10))
            )
            submitting.start()
            with vectord.local(tmp_path, port=port):
                submitting.join()
                assert client.tasks.results(ids) == ["done"] * 10


def test_several_servers(server: vectord.Server) -> None:
    with vectord.Client(["http://127.0.0.1:1", server.url]) as client:
        assert client.queues.list() is not None
    with pytest.raises(vectord.Unavailable), vectord.Client("http://127.0.0.1:1", retry_seconds=0) as client:
        client.queues.list()
    with pytest.raises(ValueError, match="no URL"):
        vectord.Client("localhost:6333")


def test_key() -> None:
    with vectord.local(options=["--api-key", "secret"]) as server:
        with vectord.Client(server.url, "secret") as client:
            assert client.queues.list() == []
        with pytest.raises(vectord.Forbidden), vectord.Client(server.url, "wrong") as client:
            client.queues.list()
        worker = vectord.Worker("q", url=server.url, api_key="wrong")
        worker.task(type="x")(lambda: None)
        with pytest.raises(vectord.Forbidden):
            worker.__enter__()


def test_server_ends_with_its_process() -> None:
    program = "import os, signal, vectord; print(vectord.local().process.pid, flush=True); os.kill(os.getpid(), signal.SIGKILL)"
    output = subprocess.run([sys.executable, "-c", program], stdout=subprocess.PIPE, check=False).stdout

    def gone() -> bool:
        try:
            return Path(f"/proc/{int(output)}/stat").read_text().rsplit(")")[1].split()[0] == "Z"
        except FileNotFoundError:
            return True

    if sys.platform == "linux":
        eventually("the end of the server", gone)


def test_server_does_not_start(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match="not-an-option"):
        vectord.local(tmp_path, options=["--not-an-option"])


@pytest.mark.long
def test_purge(client: vectord.Client) -> None:
    client.purge()
    state = client.purge_status()
    assert (state.status, state.purged_through, state.pending) == ("completed", state.requested_at, [])


def test_purge_with_a_node_away() -> None:
    running: dict[str, object] = {"status": "running", "requested_at": "2030-01-01T00:00:00.000Z", "pending": []}
    answers = iter([running, {**running, "status": "blocked", "pending": [{"node": 7, "error": "it is away"}]}])
    http = httpx.Client(transport=httpx.MockTransport(lambda _: httpx.Response(200, json={"result": next(answers)})))
    with pytest.raises(vectord.Conflict, match="node 7: it is away") as raised:
        vectord.Client(http=http).purge()
    assert raised.value.code == "purge_blocked"


@needs_model
def test_upload(client: vectord.Client) -> None:
    documents = client.documents("uploads")
    report = Path(__file__).parents[3] / "importer/convert/testdata/pandoc.docx"
    assert documents.upload(report, metadata={"team": "a & b"}, wait=False).name == "pandoc.docx"
    assert documents.read("pandoc.docx").metadata == {"source": "pandoc.docx", "team": "a & b"}
    assert documents.upload(b"Tea.", name="a b.txt").status == "created"
    with pytest.raises(vectord.VectordError, match="broken.docx is damaged"):
        documents.upload(b"Tea.", name="broken.docx")


@needs_model
def test_upload_leaves_the_loop_free(server: vectord.Server, monkeypatch: pytest.MonkeyPatch) -> None:
    readers: list[threading.Thread] = []

    def read_bytes(_: Path) -> bytes:
        readers.append(threading.current_thread())
        return b"Tea."

    async def main() -> None:
        async with vectord.AsyncClient(server.url) as client:
            assert (await client.documents("async-uploads").upload("tea.txt")).status == "created"

    monkeypatch.setattr(Path, "read_bytes", read_bytes)
    asyncio.run(main())
    assert readers and threading.current_thread() not in readers


@needs_model
def test_documents(client: vectord.Client) -> None:
    documents = client.documents("handbook")
    documents.create()
    text = "# Refunds\n\nReturn the parcel within 30 days, and we pay you back."
    assert documents.add("refunds.md", text, metadata={"team": "shop"}).status == "created"
    again = documents.add("refunds.md", text, metadata={"team": "shop"})
    assert (again.status, again.passages, again.embedded) == ("unchanged", 1, 0)
    until = datetime.datetime(2100, 1, 1)  # a local time
    documents.add("office.pdf", pages=["Bicycles stand in the yard.", "The canteen serves soup."], expires_at=until)
    assert [d.expires_at for d in documents.list()] == [until.astimezone(), None]
    with pytest.raises(TypeError, match="neither text nor pages"):
        documents.add("refunds.md")

    [hit] = documents.search("how do I get my money?", limit=1)
    assert (hit.document, hit.heading, hit.page, hit.metadata) == ("refunds.md", "Refunds", None, {"team": "shop"})
    assert documents.search("where can I eat?")[0].page == 2
    assert {hit.document for hit in documents.search("money", prefix="office")} == {"office.pdf"}
    ours = {"must": [{"key": "metadata.team", "match": {"value": "shop"}}]}
    assert [hit.document for hit in documents.search("soup", filter=ours)] == ["refunds.md"]
    assert documents.search("soup", min_score=100) == []

    documents.add("refunds.md", f"# Shop\n\nWelcome.\n\n{text}\n\n# Hours\n\nAt nine.\n\n# End\n\nBye.", wait=False)
    with pytest.raises(vectord.VectordError, match="has changed"):
        documents.read_around(hit)
    documents.add("copy.md", text)
    found = documents.search("parcel", limit=1)
    assert {place.document for place in (found[0], *found[0].copies)} == {"copy.md", "refunds.md"}
    assert found.waiting in range(4)
    [hit] = documents.search("parcel", limit=1, prefix="refunds")
    assert documents.read_around(hit).text == f"# Shop\n\nWelcome.\n\n{text}\n\n# Hours\n\nAt nine.\n\n"
    assert documents.read("copy.md").text == text
    documents.delete("copy.md")

    names = [f"notes/{n:03}" for n in range(101)]  # more than a page
    documents.add_many({"name": name, "text": "note"} for name in names)
    assert [document.name for document in documents.list(prefix="notes/")] == names
    assert documents.delete() == 0
    assert documents.delete("absent", *names) == len(names)
    assert [document.name for document in documents.list()] == ["office.pdf", "refunds.md"]
