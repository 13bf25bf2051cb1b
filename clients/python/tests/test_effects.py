"""What errors say about their calls: whether they had an effect, and how far they came."""

from __future__ import annotations

import asyncio
import datetime
import json
import pickle

import httpx
import pytest
from conftest import needs_model
from proxy import Proxy

import vectord


@pytest.fixture
def proxy(server):
    proxy = Proxy(server.url)
    yield proxy
    proxy.close()


@pytest.fixture
def hasty(proxy):
    """A client behind the proxy that repeats no request."""
    with vectord.Client(proxy.url, retry_seconds=0) as client:
        yield client


def counts(error):
    return len(error.stored), len(error.unknown), len(error.not_stored)


def mails(count):
    """Yields the same dict again and again, as a careless generator does."""
    task = {"payload": {}}
    for i in range(count):
        task["payload"]["n"] = i
        yield task


def scripted(*answers):
    """Returns a client that gets the answers in order, and the list of its requests."""
    requests = []

    def answer(request):
        requests.append(request)
        one = answers[len(requests) - 1]
        if isinstance(one, BaseException):
            raise one
        return one

    return vectord.Client("http://a", http=httpx.Client(transport=httpx.MockTransport(answer))), requests


def refusal(status, effect=None):
    return httpx.Response(status, json={"status": {"error": "no", "effect": effect}})


def result(value):
    return httpx.Response(200, json={"result": value})


def test_effect_of_a_call():
    def f(call, want, *answers):
        client, requests = scripted(*answers)
        with pytest.raises(BaseException) as raised:  # noqa: B017
            call(client)
        assert (raised.value.effect, len(requests)) == (want, len(answers))

    put = lambda client: client.states.set("k", 1)
    once = lambda client: client.tasks.redrive("q")
    read = lambda client: client.tasks.count(queue="q")
    cut, down, final = httpx.ReadError("reset"), httpx.ConnectError("refused"), refusal(400, "none")

    f(put, "unknown", refusal(400, "unknown"))
    f(put, "none", refusal(507, "none"))
    f(put, "unknown", refusal(507))
    f(put, "none", httpx.Response(401, text="no key"))
    f(put, "none", down, final)
    f(put, "unknown", cut, down, final)
    f(put, "unknown", httpx.Response(502, text="<html>"), final)
    f(put, "unknown", httpx.Response(200, text="{"))
    f(put, "unknown", KeyboardInterrupt())
    f(once, "none", refusal(408, "none"), final)
    f(once, "unknown", refusal(429, "unknown"))
    f(once, "unknown", refusal(408))
    f(read, "none", cut, refusal(500, "unknown"))
    f(lambda client: client.purge(), "unknown", result({"status": "running", "pending": []}), refusal(403, "none"))
    f(lambda client: client.tasks.submit_many("q", [{}] * 1200 + [{"payload": float("nan")}]), "none")


def test_a_full_queue_names_what_it_has_taken(client, hasty, queue):
    client.queues.set(queue, max_depth=1100, max_overflow=100)
    with pytest.raises(vectord.QueueFull, match=r"tasks\[1200\]") as raised:
        hasty.tasks.submit_many(queue, mails(1500))
    error = raised.value
    assert (error.status, error.code, error.effect, counts(error)) == (429, "queue_full", "unknown", (1200, 0, 300))

    copy = pickle.loads(pickle.dumps(error))
    assert (copy.stored, copy.resume) == (error.stored, None)

    with pytest.raises(vectord.QueueFull) as raised:
        error.resume()
    assert (raised.value.effect, counts(raised.value)) == ("unknown", (1200, 0, 300))

    client.queues.change(queue, max_depth=2000)
    ids = error.resume()
    assert ids[:1200] == list(error.stored.values())
    assert [client.tasks.get(ids[i]).payload for i in (0, 1300)] == [{"n": 0}, {"n": 1300}]
    assert client.tasks.submit_many(queue, mails(1500), idempotency_key=error.idempotency_key) == ids
    assert client.tasks.count(queue=queue) == 1500


def test_cut_submissions_go_on(client, hasty, proxy, queue):
    proxy.cut_after = 1
    with pytest.raises(vectord.Unavailable) as raised:
        hasty.tasks.submit_many(queue, ({"payload": i} for i in range(2100)))
    assert counts(raised.value) == (1000, 1000, 100)
    with pytest.raises(vectord.Unavailable) as lone:
        hasty.tasks.submit(queue, "lone")
    assert (lone.value.effect, counts(lone.value)) == ("unknown", (0, 1, 0))

    proxy.cut_after = None
    some = client.tasks.submit_many(queue, list(raised.value.unknown.values())[500:])  # they carry their keys
    assert raised.value.resume()[1500:2000] == some
    assert client.tasks.get(lone.value.resume()).payload == "lone"
    assert client.tasks.count(queue=queue) == 2101


def test_a_request_that_is_stored_in_part():
    stored = {"task_id": "a"}
    late = {"error": "late", "effect": "unknown", "http_status": 500}
    unfit = {"error": "unfit", "effect": "none", "code": "no_eligible_agent", "http_status": 422}
    client, requests = scripted(
        result({"tasks": [unfit] * 3}),
        result({"tasks": [stored, late, unfit]}),
        result({"tasks": [unfit, stored]}),
    )

    def f(call, effect, *positions):
        with pytest.raises(vectord.VectordError) as raised:
            call()
        error = raised.value
        assert (error.effect, list(error.stored), list(error.unknown), list(error.not_stored)) == (effect, *positions)
        return error

    error = f(lambda: client.tasks.submit_many("q", [{}] * 3, idempotency_key="k"), "none", [], [], [0, 1, 2])
    f(error.resume, "unknown", [0], [1], [2])
    f(error.resume, "unknown", [0, 2], [1], [])
    assert [task["idempotency_key"] for task in json.loads(requests[2].content)["tasks"]] == ["k/1", "k/2"]


def test_a_timeout_says_how_far_the_call_came(client, server, queue):
    async def main():
        limit, responses = asyncio.timeout(None), []

        async def time_out(response):
            responses.append(response)
            if len(responses) == 2:
                limit.reschedule(0)
                await asyncio.Event().wait()

        async with vectord.AsyncClient(server.url, http=httpx.AsyncClient(event_hooks={"response": [time_out]})) as own:
            with pytest.raises(TimeoutError) as raised:
                async with limit:
                    await own.tasks.submit_many(queue, mails(1100))
            cancellation = raised.value.__cause__
            assert (cancellation.effect, counts(cancellation)) == ("unknown", (1000, 100, 0))
            return await cancellation.resume()

    assert len(asyncio.run(main())) == client.tasks.count(queue=queue) == 1100


def test_cut_memories_go_on(client, hasty, proxy, queue):
    def notes(count):
        return ({"text": f"note {i}", "vector": [1, i]} for i in range(count))

    memories = client.memories(queue)
    memories.create(2)
    proxy.cut_after = 1
    with pytest.raises(vectord.Unavailable) as raised:
        hasty.memories(queue).add_many(notes(1010))
    error = raised.value
    assert counts(error) == (1000, 10, 0)

    proxy.cut_after = None
    stored = error.resume()
    assert memories.add_many(notes(1010), idempotency_key=error.idempotency_key) == stored
    with pytest.raises(vectord.InvalidRequest) as raised:
        memories.add_many(notes(1020), idempotency_key=error.idempotency_key)
    assert raised.value.status == 422
    assert len(list(memories.list())) == 1010


def test_memories_under_a_taken_key_may_be_stored(client, queue):
    notes = [{"text": f"note {i}", "vector": [1, i]} for i in range(1001)]
    memories = client.memories(queue)
    memories.create(2)
    memories.add_many(notes[:3], idempotency_key="k")

    with pytest.raises(vectord.InvalidRequest) as raised:
        memories.add_many(notes, idempotency_key="k")
    error = raised.value
    assert (error.code, error.effect, counts(error)) == ("idempotency_key_reused", "none", (0, 1001, 0))
    assert error.resume is None
    assert "resume" not in error.__notes__[0]


@needs_model
def test_cut_documents_go_on(client, hasty, proxy, queue):
    names = [f"{i}.txt" for i in range(1001)]
    client.documents(queue).create()

    def f(call):
        proxy.cut_after = 1
        with pytest.raises(vectord.Unavailable) as raised:
            call(hasty.documents(queue))
        assert counts(raised.value) == (1000, 1, 0)
        proxy.cut_after = None
        return raised.value.resume()

    stored = f(lambda documents: documents.add_many(({"name": name, "text": "Tea."} for name in names), wait=False))
    assert [one.name for one in stored] == names
    assert f(lambda documents: documents.delete(*names)) is None
    assert not list(client.documents(queue).list())


def test_a_refusal_says_where_its_positions_begin():
    def f(call, want, *answers):
        client, _ = scripted(*answers, refusal(400, "none"))
        with pytest.raises(vectord.InvalidRequest) as raised:
            call(client)
        assert str(raised.value) == raised.value.message == want

    later = "no (positions in this message count from item 1000)"
    submit = lambda count: lambda client: client.tasks.submit_many("q", [{}] * count)
    stored, full = {"task_id": "a"}, {"error": "full", "effect": "none", "http_status": 429}
    memory = {"id": 1, "status": "created"}

    f(submit(1001), "no")
    f(submit(1001), later, result({"tasks": [stored] * 1000}))
    gaps = "no (positions in this message count from item 0, and skip the stored items)"
    f(submit(3), gaps, result({"tasks": [full, stored, full]}))
    notes = [{"text": "a"}] * 1001
    f(lambda client: client.memories("c").add_many(notes), later, result({"memories": [memory] * 1000}))
    f(lambda client: client.documents("c").delete(*["a"] * 1001), later, result({"deleted": 1}))
    f(lambda client: client.tasks.change("cancel", queue="q"), "no", result({"changed": 5, "next_after": "t"}))


def test_large_items_are_divided_by_size():
    large = "x" * 900_000

    def f(call, name, answer, *counts):
        client, requests = scripted(*[result({name: [answer] * count}) for count in counts])
        call(client)
        assert tuple(len(json.loads(request.content)[name]) for request in requests) == counts

    submit = lambda **fields: lambda client: client.tasks.submit_many("q", [{"payload": large, **fields}] * 11)
    add = lambda client: client.memories("c").add_many([{"text": "a", "metadata": {"a": large}}] * 11)
    f(submit(), "tasks", {"task_id": "a"}, 9, 2)
    f(submit(queue="other"), "tasks", {"task_id": "a"}, 11)
    f(add, "memories", {"id": 1, "status": "created"}, 9, 2)


def test_a_change_goes_on():
    client, requests = scripted(result({"changed": 5, "next_after": "t"}), refusal(507, "none"), result({"changed": 2}))
    with pytest.raises(vectord.VectordError) as raised:
        client.tasks.change("cancel", queue="q")
    assert (raised.value.effect, raised.value.stored, raised.value.resume()) == ("unknown", {0: 5}, 7)
    assert json.loads(requests[2].content)["select"] == {"queue": "q", "after": "t"}


def test_a_change_that_may_repeat_an_effect_does_not_resume():
    def f(action, **fields):
        client, requests = scripted(refusal(507, "none"), httpx.ReadError("reset"), result({"changed": 1}))
        with pytest.raises(vectord.VectordError) as first:
            client.tasks.change(action, queue="q", **fields)
        with pytest.raises(vectord.Unavailable) as second:
            first.value.resume()
        assert (counts(second.value), second.value.resume) == ((0, 1, 0), None)

        with pytest.raises(vectord.VectordError) as third:
            first.value.resume()
        assert (third.value.effect, len(requests)) == ("unknown", 2)

    f("redrive")
    f("update", run_at=datetime.datetime.now(datetime.UTC))


def test_a_delete_of_documents_returns_no_wrong_number():
    def f(first, deleted, want):
        client, _ = scripted(first, result({"deleted": deleted}))
        assert client.documents("c").delete("a", "b", "a") == want

    f(refusal(503, "none"), 0, 0)
    f(httpx.ReadError("reset"), 0, None)
    f(httpx.ReadError("reset"), 1, None)
    f(httpx.ReadError("reset"), 2, 2)
