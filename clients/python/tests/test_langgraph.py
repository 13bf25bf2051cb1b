"""Runs LangGraph with its checkpoints and its store in vectord."""

from __future__ import annotations

import asyncio
import dataclasses
import inspect
import operator
import os
import signal
import subprocess
import threading
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any, TypedDict, cast
from urllib.parse import quote

import pytest
from conftest import eventually, needs_model

graphs: Any = pytest.importorskip("langgraph.graph")  # most of LangGraph has no types
langgraph_types: Any = pytest.importorskip("langgraph.types")
delta: Any = pytest.importorskip("langgraph.channels.delta")
suite: Any = pytest.importorskip("langgraph.checkpoint.conformance")

from langgraph.checkpoint.base import empty_checkpoint
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.store.base import GetOp, PutOp, SearchOp
from pydantic import BaseModel

import vectord
from vectord._sync.states import States
from vectord.langgraph import VectordSaver, VectordStore

START, END = graphs.START, graphs.END


def build(
    state: type, nodes: Mapping[str, Callable[[Any], Any]], edges: Iterable[tuple[str, Any]], saver: Any = None
) -> Any:
    """Returns a graph. An edge ends at a node, or at what a function returns."""
    graph = graphs.StateGraph(state)
    for name, node in nodes.items():
        graph.add_node(name, node)
    for start, end in edges:
        if callable(end):
            graph.add_conditional_edges(start, end)
        else:
            graph.add_edge(start, end)
    return graph.compile(checkpointer=saver)


@pytest.fixture
def saver(server: vectord.Server) -> VectordSaver:
    return VectordSaver()


@pytest.fixture
def thread() -> Any:
    """A thread that no other test uses."""
    return {"configurable": {"thread_id": f"ada/{uuid.uuid4()}%"}}


def thread_id(thread: Any) -> str:
    return thread["configurable"]["thread_id"]


@dataclasses.dataclass
class Line:
    article: str


class Order(BaseModel):
    lines: list[Line]


@dataclasses.dataclass
class Stranger:
    """No schema names this class. It notes each call of its constructor."""

    path: str

    def __post_init__(self) -> None:
        Path(self.path).touch()


class Shop(TypedDict, total=False):
    order: Order
    anything: Any


def shop(saver: Any) -> Any:
    return build(Shop, {"wait": lambda _: {}}, [(START, "wait")], saver)


def test_classes_of_the_schema_are_read(saver: VectordSaver, thread: Any) -> None:
    state = {"order": Order(lines=[Line("tea")])}
    shop(saver).invoke(state, thread)
    assert shop(VectordSaver()).get_state(thread).values == state


def test_other_classes_are_refused(saver: VectordSaver, thread: Any, tmp_path: Path) -> None:
    called = tmp_path / "called"
    state = {"anything": [Stranger(str(called))]}
    shop(saver).invoke(state, thread)
    called.unlink()

    with pytest.raises(TypeError, match=r"with_allowlist.*Stranger"):
        shop(VectordSaver()).get_state(thread)
    with pytest.raises(TypeError, match=r"with_allowlist.*Stranger"):
        asyncio.run(shop(VectordSaver()).ainvoke({}, thread))
    assert not called.exists()

    assert shop(VectordSaver().with_allowlist([(__name__, "Stranger")])).get_state(thread).values == state
    assert shop(VectordSaver(serde=JsonPlusSerializer())).get_state(thread).values == state


def of_tenant(thread: Any, tenant: str) -> Any:
    return {"configurable": {**thread["configurable"], "tenant": tenant}}


def tenants_of(client: vectord.Client, thread: Any) -> set[str | None]:
    name = quote(thread_id(thread), safe="")
    return {state.tenant for state in client.states.list("langgraph/") if name in state.key}


def test_other_tenants_are_refused(
    saver: VectordSaver, thread: Any, client: vectord.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    acme, globex = of_tenant(thread, "acme"), of_tenant(thread, "globex")
    shop(saver).invoke({"anything": "private"}, acme)
    newest = shop(saver).get_state(acme).config

    def f(call: Callable[..., Any], *arguments: Any) -> None:
        with pytest.raises(vectord.OtherTenant):
            call(*arguments)

    f(shop(saver).invoke, {}, globex)
    f(shop(saver).get_state, globex)
    f(list, saver.list(globex))
    f(VectordSaver().put_writes, of_tenant(newest, "globex"), [("anything", 1)], "task")

    task = SimpleNamespace(id=str(uuid.uuid4()), fairness_key="globex")
    monkeypatch.setattr("vectord._scope.task", lambda: task)
    f(saver.get_tuple, acme)
    f(saver.delete_thread, thread_id(thread))
    f(saver.prune, [thread_id(thread)])
    f(saver.copy_thread, thread_id(thread), "copy")
    assert list(saver.list(None, filter={"tenant": "acme"})) == []
    assert tenants_of(client, thread) == {"acme"}


def test_shared_thread(saver: VectordSaver, thread: Any, client: vectord.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    for tenant in "acme", "globex":
        task = SimpleNamespace(id=str(uuid.uuid4()), fairness_key=tenant)
        monkeypatch.setattr("vectord._scope.task", lambda task=task: task)
        shop(saver).invoke({"anything": tenant}, of_tenant(thread, ""))
    assert tenants_of(client, thread) == {None}


def test_copy_keeps_the_order_of_writes(saver: VectordSaver, thread: Any) -> None:
    shop(saver).invoke({"anything": 0}, thread)
    newest = shop(saver).get_state(thread).config
    for answer in range(8):  # a later write to this channel replaces the earlier ones
        saver.put_writes(newest, [("__resume__", answer)], "task")

    copy = {"configurable": {"thread_id": f"{thread_id(thread)} copy"}}
    saver.copy_thread(thread_id(thread), thread_id(copy))
    found: Any = saver.get_tuple(cast(Any, copy))
    assert found.pending_writes == [("task", "__resume__", 7)]


@pytest.mark.parametrize("how", ["run", "fork", "update"])
def test_tenant_adopts_a_thread(saver: VectordSaver, thread: Any, client: vectord.Client, how: str) -> None:
    graph, acme = shop(saver), of_tenant(thread, "acme")
    graph.invoke({"anything": os.urandom(100_000)}, thread)
    first = graph.get_state(thread).config
    for number in range(20):  # only the first of these writes counts
        saver.put_writes(first, [("unused", number)], "task")
    graph.invoke({"anything": "second"}, thread)
    before = saver.get_tuple(of_tenant(first, "acme"))
    assert tenants_of(client, thread) == {None}, "a read must not adopt the thread"

    if how == "update":
        graph.update_state(acme, {"anything": "third"})
    else:
        graph.invoke({"anything": "third"}, acme if how == "run" else of_tenant(first, "acme"))

    after = saver.get_tuple(first)
    assert tenants_of(client, thread) == {"acme"}
    assert before and after and after.checkpoint == before.checkpoint
    assert ("task", "unused", 0) in (after.pending_writes or ())


def test_conformance(server: vectord.Server) -> None:
    """LangGraph's own suite. `passed_all()` would also be true for a class that can do nothing."""

    async def make() -> AsyncIterator[VectordSaver]:
        yield VectordSaver(prefix=f"suite/{uuid.uuid4()}")

    report = asyncio.run(suite.validate(suite.checkpointer_test(name="vectord")(make)))
    failures = [failure for result in report.results.values() for failure in result.failures]
    assert failures == []
    assert report.passed_all_base()
    assert all(result.detected for result in report.results.values())


class Inner(TypedDict):
    notes: Annotated[list[str], operator.add]


class Outer(Inner):
    answer: str


def conversation(saver: Any) -> Any:
    """A graph with parallel tasks, a question to a person in a graph of its own, and a loop."""

    def ask(state: Inner) -> dict[str, Any]:
        return {"notes": [f"heard {langgraph_types.interrupt('which one?')}"]}

    def parts(state: Outer) -> list[Any]:
        return [langgraph_types.Send("part", {"number": i}) for i in range(12)]

    inner = build(
        Inner, {"before": lambda state: {"notes": ["inner"]}, "ask": ask}, [(START, "before"), ("before", "ask")]
    )
    nodes: dict[str, Callable[[Any], Any]] = {
        "split": lambda state: {"notes": ["split"]},
        "part": lambda state: {"notes": [f"part {state['number']}"]},
        "inner": inner,
        "end": lambda state: {"answer": str(len(state["notes"]))},
    }
    return build(Outer, nodes, [(START, "split"), ("split", parts), ("part", "inner"), ("inner", "end")], saver)


def shown(snapshot: Any) -> Any:
    return snapshot.values, snapshot.next, snapshot.metadata["step"], [task.interrupts for task in snapshot.tasks]


def talk(saver: Any, thread: Any) -> list[Any]:
    """Has a conversation, goes back in time and takes another way. Returns all that can be seen."""
    graph = conversation(saver)
    seen: list[Any] = [graph.invoke({"notes": ["hello"]}, thread)]
    snapshot = graph.get_state(thread, subgraphs=True)
    seen += [snapshot.next, snapshot.tasks[0].state.values]
    seen.append(graph.invoke(langgraph_types.Command(resume="red"), thread))
    history = list(graph.get_state_history(thread))
    seen.append([shown(one) for one in history])
    early = next(one for one in history if one.next == ("split",))
    seen.append(graph.invoke(None, early.config))
    seen.append(graph.invoke(langgraph_types.Command(resume="blue"), thread))
    graph.update_state(thread, {"notes": ["corrected"]}, as_node="inner")
    seen.append(graph.invoke(None, thread))
    seen.append([shown(one) for one in graph.get_state_history(thread, limit=3)])
    return [without_ids(one) for one in seen]


def without_ids(value: Any) -> Any:
    """Interrupts have ids that differ from thread to thread."""
    if isinstance(value, dict):
        return {name: without_ids(one) for name, one in cast(dict[str, Any], value).items()}
    if isinstance(value, (list, tuple)):
        return [without_ids(one) for one in cast(list[Any], value)]
    return value.value if type(value).__name__ == "Interrupt" else value


def test_same_as_in_memory(saver: VectordSaver, thread: Any) -> None:
    assert talk(saver, thread) == talk(InMemorySaver(), thread)


def test_asyncio(saver: VectordSaver, thread: Any) -> None:
    """Several event loops use the same object, and other threads as well."""
    graph = conversation(saver)

    async def step(value: Any) -> Any:
        return await graph.ainvoke(value, thread)

    asyncio.run(step({"notes": ["hello"]}))
    asyncio.run(step(langgraph_types.Command(resume="red")))
    assert graph.get_state(thread).values["notes"][-1] == "heard red"

    async def history() -> list[Any]:
        return [one async for one in graph.aget_state_history(thread)]

    assert len(asyncio.run(history())) == len(list(graph.get_state_history(thread)))


def append(state: list[str], writes: Sequence[list[str]]) -> list[str]:
    return state + [one for write in writes for one in write]


class Log(TypedDict):
    log: Annotated[list[str], delta.DeltaChannel(append, snapshot_frequency=7)]


def logger(saver: Any) -> Any:
    """Two parallel tasks write to a channel that LangGraph builds from old writes."""
    nodes: dict[str, Callable[[Any], Any]] = {
        "a": lambda state: {"log": [f"a{len(state['log'])}"]},
        "b": lambda state: {"log": [f"b{len(state['log'])}"]},
    }
    return build(Log, nodes, [(START, "a"), (START, "b")], saver)


def test_delta_channels(saver: VectordSaver, thread: Any) -> None:
    """They survive `prune`, copies and new processes."""
    expected = logger(InMemorySaver())
    for turn in range(12):
        graph = logger(VectordSaver())
        message = {"log": [f"turn {turn}"]}
        durability = ("async", "sync", "exit")[turn % 3]
        assert graph.invoke(message, thread, durability=durability) == expected.invoke(message, thread)
        if turn % 4 == 1:
            saver.prune([thread_id(thread)])
            assert graph.get_state(thread).values == expected.get_state(thread).values
    saver.copy_thread(thread_id(thread), "copy of " + thread_id(thread))
    copied = logger(saver).get_state({"configurable": {"thread_id": "copy of " + thread_id(thread)}})
    assert copied.values == expected.get_state(thread).values


def test_writes_come_first(saver: VectordSaver, thread: Any) -> None:
    """Writes may be stored before their checkpoint, and are read in the order of their tasks."""
    assert "task_path" in inspect.signature(saver.put_writes).parameters  # LangGraph looks for it
    thread["configurable"]["checkpoint_ns"] = ""
    first, second = empty_checkpoint(), empty_checkpoint()
    config: Any = saver.put(thread, first, {"step": 0}, {})
    early: Any = {"configurable": {**config["configurable"], "checkpoint_id": second["id"]}}
    saver.put_writes(early, [("c", 3), ("d", 4)], "task 1", "path 2")
    saver.put_writes(early, [("c", 1)], "task 2", "path 1")
    saver.put_writes(early, [("c", "ignored")], "task 2", "path 1")
    saver.put_writes(early, [("__interrupt__", "old")], "task 2", "path 1")
    saver.put_writes(early, [("__interrupt__", "new")], "task 2", "path 1")
    newest = saver.get_tuple(thread)
    assert newest and newest.checkpoint["id"] == first["id"] and newest.pending_writes == []
    saver.put(config, second, {"step": 1}, {})
    newest = saver.get_tuple(thread)
    assert newest and newest.pending_writes == [
        ("task 2", "__interrupt__", "new"),
        ("task 2", "c", 1),
        ("task 1", "c", 3),
        ("task 1", "d", 4),
    ]
    # `before` may name a checkpoint of another namespace, or one that does not exist.
    other: Any = {"configurable": {**thread["configurable"], "checkpoint_ns": "x", "checkpoint_id": second["id"]}}
    assert [one.checkpoint["id"] for one in saver.list(thread, before=other)] == [first["id"]]


class Count(TypedDict):
    count: Annotated[int, operator.add]


def counter(saver: Any, node: Callable[[Count], None], steps: int) -> Any:
    """Counts to a multiple of `steps`. It calls `node` before each step."""

    def count(state: Count) -> dict[str, int]:
        node(state)
        return {"count": 1}

    def following(state: Count) -> str:
        return "count" if state["count"] % steps else END

    return build(Count, {"count": count}, [(START, "count"), ("count", following)], saver)


def idle(state: Count) -> None:
    pass


def test_two_runs_on_one_thread(saver: VectordSaver, thread: Any) -> None:
    """The run that is too late gets an error and changes nothing, also on a new thread."""

    def overtaken(state: Count) -> None:
        if state["count"] % 3 == 1:
            quick = counter(VectordSaver(), idle, 100)
            quick.update_state(thread, {"count": 100}, as_node="count")

    slow = counter(saver, overtaken, 3)
    for turn in (1, 2):
        with pytest.raises(vectord.Conflict, match="another run has changed thread"):
            slow.invoke({"count": 0 if turn == 1 else 2}, thread, durability="sync")
    twice = counter(saver, idle, 3)
    assert twice.invoke({"count": 0}, thread)["count"] % 3 == 0

    def started_twice(state: Count) -> None:
        if state["count"] == 0:
            counter(VectordSaver(), idle, 3).invoke({"count": 0}, new)

    new = {"configurable": {"thread_id": str(uuid.uuid4())}}
    with pytest.raises(vectord.Conflict):
        counter(saver, started_twice, 3).invoke({"count": 0}, new)
    assert counter(saver, started_twice, 3).get_state(new).values == {"count": 3}


def test_answers_get_lost(saver: VectordSaver, thread: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """A write that had its effect, although its answer got lost, is no conflict."""
    from vectord._sync.states import States

    write = States.set_many
    lost: list[int] = []

    def unlucky(self: States, *arguments: Any, **options: Any) -> dict[str, int]:
        versions = write(self, *arguments, **options)
        if options.get("versions"):
            lost.append(1)
            if len(lost) % 2:
                raise vectord.Unavailable("the connection broke")
        return versions

    monkeypatch.setattr(States, "set_many", unlucky)
    assert counter(saver, idle, 5).invoke({"count": 0}, thread) == {"count": 5}
    assert len(lost) > 5


def test_deleting_runs_goes_on(server: vectord.Server, thread: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    saver = VectordSaver(prefix=uuid.uuid4().hex)
    graph = counter(saver, idle, 2)
    graph.invoke({"count": 0}, {**thread, "metadata": {"run_id": "first"}})

    set_many = States.set_many

    def breaks_once(*args: Any, **options: Any) -> None:
        monkeypatch.undo()
        set_many(*args, **options)
        raise vectord.Unavailable("the response is lost")

    monkeypatch.setattr(States, "set_many", breaks_once)
    with pytest.raises(vectord.Unavailable) as raised:
        saver.delete_for_runs(["first"])
    assert raised.value.effect == "unknown" and raised.value.resume is not None

    raised.value.resume()
    assert graph.invoke({"count": 0}, thread) == {"count": 2}


def test_large_values(saver: VectordSaver, thread: Any, client: vectord.Client) -> None:
    """A value may be larger than a request, and one that grows is not written again and again."""

    class Files(TypedDict):
        files: Annotated[list[bytes], operator.add]

    graph = build(Files, {"add": lambda state: {"files": [os.urandom(40_000)]}}, [(START, "add")], saver)
    large = os.urandom(9 << 20)
    graph.invoke({"files": [large]}, thread)

    def stored() -> int:
        return sum(1 for _ in client.states.list(f"langgraph/p/{quote(thread_id(thread), safe='')}/"))

    before = stored()
    for _ in range(3):
        graph.invoke({"files": []}, thread)
    grown = stored() - before
    assert grown <= 6, grown
    found = VectordSaver().get_tuple(thread)
    assert found
    files = found.checkpoint["channel_values"]["files"]
    assert files[0] == large and len(files) == 5


def test_deleted_threads(saver: VectordSaver, thread: Any, client: vectord.Client) -> None:
    """Nothing remains of them, and others stay."""
    other = {"configurable": {"thread_id": thread_id(thread) + "/2"}}
    for one in (thread, other):
        conversation(saver).invoke({"notes": ["x" * 100_000]}, one)

    def stored(one: Any) -> list[str]:
        name = "/" + quote(thread_id(one), safe="")
        return [state.key for state in client.states.list("langgraph/") if f"{state.key}/".find(name + "/") > 0]

    kept = stored(other)
    assert len(kept) > 10 and len(stored(thread)) == len(kept)
    saver.delete_thread(thread_id(thread))
    assert stored(thread) == [] and stored(other) == kept
    assert conversation(saver).invoke({"notes": []}, thread)["notes"][0] == "split"


@pytest.mark.usefixtures("killable")
def test_server_restarts(tmp_path: Path, port: int) -> None:
    """A long run goes on while its server is killed again and again."""
    server = vectord.local(tmp_path, port=port)
    steps, kills = 150, 3
    reached = threading.Semaphore(0)
    thread = {"configurable": {"thread_id": "long"}}

    def node(state: Count) -> None:
        if state["count"] % (steps // (kills + 1)) == 1:
            reached.release()

    graph = counter(VectordSaver(server.url), node, steps)
    results: list[Any] = []
    run = threading.Thread(
        target=lambda: results.append(graph.invoke({"count": 0}, {**thread, "recursion_limit": 2 * steps})),
        daemon=True,
    )
    run.start()
    for _ in range(kills):
        reached.acquire()
        server.process.send_signal(signal.SIGKILL)
        server.process.wait()
        server = vectord.local(tmp_path, port=port)
    run.join()
    with server:
        assert results == [{"count": steps}]
        history = list(counter(VectordSaver(server.url), node, steps).get_state_history(thread))
        assert [one.values["count"] for one in history if one.values] == [*range(steps, -1, -1), 0]


@pytest.fixture
def store(server: vectord.Server) -> Iterator[VectordStore]:
    yield VectordStore(collection=f"store-{uuid.uuid4()}", fields=["text"])


def keys(items: Any) -> list[str]:
    return [item.key for item in items]


@needs_model
def test_store_reads_before_it_writes(store: VectordStore) -> None:
    first = store.batch(
        [PutOp(("a",), "k", {"n": 1}), GetOp(("a",), "k"), SearchOp(("a",)), PutOp(("a",), "k", {"n": 2})]
    )
    assert first == [None, None, [], None]
    item = store.get(("a",), "k")
    assert item and item.value == {"n": 2}
    store.put(("a",), "k", {"n": 3})
    again = store.get(("a",), "k")
    assert again and again.created_at == item.created_at < again.updated_at
    store.delete(("a",), "k")
    assert store.get(("a",), "k") is None
    assert asyncio.run(store.aget(("a",), "k")) is None


@needs_model
def test_store_searches(store: VectordStore) -> None:
    store.put(("notes", "ada"), "1", {"text": "she likes pizza", "stars": 10})
    store.put(("notes", "ada"), "2", {"text": "she likes pizza", "stars": 9.5})  # equal texts stay
    store.put(("notes", "adam"), "3", {"text": "the train leaves at noon", "tags": {"a.b": [1, "x"]}})
    store.put(("notes", "ada"), "4", {"text": "pizza"}, index=False)
    assert sorted(keys(store.search(("notes",), query="favourite food", limit=2))) == ["1", "2"]
    assert keys(store.search(("notes",))) == ["4", "3", "2", "1"]  # the latest first
    assert keys(store.search(("notes",), limit=2, offset=1)) == ["3", "2"]
    assert keys(store.search(("notes", "ada"))) == ["4", "2", "1"]

    # An updated item is not found by its old text.
    store.put(("notes", "ada"), "1", {"text": "her cat is called Tom", "stars": 10})
    assert keys(store.search(("notes",), query="favourite food", limit=1)) == ["2"]
    assert keys(store.search(("notes",), query="pets", limit=1)) == ["1"]

    def f(wanted: dict[str, Any], *expected: str) -> None:
        assert sorted(keys(store.search(("notes",), filter=wanted))) == list(expected), wanted

    f({"stars": {"$gt": 9.5}}, "1")  # as numbers: as texts, "10" would be less than "9.5"
    f({"stars": 10.0}, "1")
    f({"stars": {"$gte": 9, "$lt": 10}}, "2")
    f({"stars": {"$ne": 10}}, "2", "3", "4")
    f({"stars": None}, "3", "4")
    f({"tags": {"a.b": [1, "x"]}}, "3")
    f({"tags": {"a.b": [1]}})
    f({"text": "pizza", "stars": {"$eq": None}}, "4")
    store.put(("notes", "ada"), "5", {"colours": ["red", "blue"]})
    f({"colours": "red"})  # only an equal value counts, not one of several
    f({"colours": {"$ne": "red"}}, "1", "2", "3", "4", "5")
    f({"colours": ["red", "blue"]}, "5")
    with pytest.raises(ValueError, match="operator"):
        store.search(("notes",), filter={"stars": {"$in": [1]}})


@needs_model
def test_store_finds_identifiers(server: vectord.Server) -> None:
    store = VectordStore(collection=f"store-{uuid.uuid4()}", fields=["text"])
    store.batch([PutOp(("orders",), str(n), {"text": f"Order {n} is late."}) for n in range(7304100, 7304130)])
    store.put(("orders",), "hidden", {"text": "Order 7304117"}, index=False)

    for n in range(7304100, 7304130):
        [found] = store.search(("orders",), query=f"Why is {n} late?", limit=1)
        assert found.key == str(n)
    assert keys(store.search(("orders",), query="7304117", offset=29)) != ["hidden"]


def test_stores_of_tenants(tmp_path: Path) -> None:
    key = "k" * 32
    (tmp_path / "key").write_text(key)

    def command(*arguments: str) -> str:
        words = [os.environ.get("CHECKED_VECTORD") or os.environ["VECTORD_BINARY"], *arguments]
        return subprocess.check_output([*words, "--api-key-file", tmp_path / "key"], text=True).strip()

    def embed(texts: Any) -> list[list[float]]:
        return [[1, len(text)] for text in texts]

    with vectord.local(options=["--api-key", key, "--jwt-rbac"]) as server:

        def store(collection: str, api_key: str = key) -> VectordStore:
            return VectordStore(server.url, api_key, collection=collection, index={"dims": 2, "embed": embed})

        token = command("token", "--tenant", "globex", "--collection", "items=prw")
        stores = {"shared": store("items"), "acme": store("items:acme"), "globex": store("items", token)}
        with pytest.raises(vectord.Forbidden, match="cannot prepare"):
            stores["globex"].get(("facts",), "1")

        for name, one in stores.items():
            one.put(("facts",), "1", {"text": name}, ttl=60)
            one.put((name,), "2", {"text": name})

        for name, one in [*stores.items(), ("globex", store("items:globex"))]:
            item = one.get(("facts",), "1")
            assert item and item.value == {"text": name}
            assert [found.value["text"] for found in one.search(())] == [name, name]
            assert [found.value["text"] for found in one.search((), query="any")] == [name, name]
            assert set(one.list_namespaces()) == {("facts",), (name,)}

        command("tenant", "erase", "acme", "--yes", "--url", server.url)
        assert [len(one.search(())) for one in stores.values()] == [2, 0, 2]


def test_store_with_an_index(server: vectord.Server) -> None:
    embedded: list[str] = []

    def embed(texts: Any) -> list[list[float]]:
        embedded.extend(texts)
        return [[text.count("a"), text.count("b"), 0.01] for text in texts]

    store = VectordStore(collection=f"store-{uuid.uuid4()}", index={"dims": 3, "embed": embed, "fields": ["text"]})
    store.put(("n",), "a", {"text": "aaa", "other": "bbbbbbbbb"})
    asyncio.run(store.aput(("n",), "b", {"text": "bb"}))
    store.put(("n",), "hidden", {"text": "a"}, index=False)
    assert embedded == ["aaa", "bb"]
    found = store.search(("n",), query="a")
    assert keys(found) == ["a", "b"]
    assert found[0].score is not None and found[0].score > 0.99
    assert keys(asyncio.run(store.asearch(("n",), query="b", limit=1))) == ["b"]

    def f(problem: str, **options: Any) -> None:
        with pytest.raises(ValueError, match=problem):
            VectordStore(**options)

    f("needs dims", index={"embed": embed})
    f("not in both", index={"fields": ["a"]}, fields=["b"])
    f("distance_type", index={"distance_type": "l2"})


@needs_model
def test_store_namespaces(store: VectordStore) -> None:
    for name in (("a", "b", "c"), ("a", "b", "d"), ("a", "x", "c"), ("b",)):
        store.put(name, "k", {})
    assert store.list_namespaces() == [("a", "b", "c"), ("a", "b", "d"), ("a", "x", "c"), ("b",)]
    assert store.list_namespaces(prefix=("a", "*"), suffix=("c",)) == [("a", "b", "c"), ("a", "x", "c")]
    assert store.list_namespaces(max_depth=2, offset=1, limit=2) == [("a", "x"), ("b",)]


@needs_model
def test_store_items_expire(store: VectordStore) -> None:
    """Each use gives an item its whole time again."""
    store.put(("a",), "short", {"text": "gone soon"}, ttl=0.01)
    store.put(("a",), "long", {"text": "remains"}, ttl=60)
    eventually("an expired item", lambda: store.get(("a",), "short", refresh_ttl=False) is None)
    store.put(("a",), "used", {"text": "used"}, ttl=0.05)
    start = store.get(("a",), "used")
    assert start
    for _ in range(3):
        assert keys(store.search(("a",), query="used", limit=1)) == ["used"]
    assert keys(store.search(("a",))) == ["used", "long"]
