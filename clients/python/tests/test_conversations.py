"""Conversations go in, as the objects of real frameworks, and contexts come out."""

import asyncio
import datetime
import gc
import weakref
from typing import Any

import anthropic
import pytest
from conftest import needs_model
from google.genai import types as genai
from langchain_core import messages as langchain
from openai.types.chat import ChatCompletionMessage
from pydantic_ai import Agent, BinaryContent
from test_replays import in_two_runs

import vectord

pytestmark = needs_model

SAID = "I am vegan."


def pydantic_ai() -> Any:
    return asyncio.run(Agent("test", system_prompt="Be brief.").run([SAID, BinaryContent(b"\xff", media_type="image/png")]))


HISTORIES: dict[str, Any] = {
    "openai": lambda: [SAID, ChatCompletionMessage(role="assistant", content="Noted.")],
    "anthropic": lambda: [
        {"role": "user", "content": SAID},
        {"role": "assistant", "content": [anthropic.types.TextBlock(type="text", text="Noted.")]},
    ],
    "gemini": lambda: [genai.UserContent(SAID), genai.ModelContent("Noted.")],
    "langchain": lambda: [langchain.SystemMessage("Be brief."), langchain.HumanMessage(SAID), langchain.AIMessage("Noted.")],
    "pydantic_ai": lambda: pydantic_ai().all_messages(),
}


@pytest.mark.parametrize("framework", HISTORIES)
def test_objects_of_frameworks(client: vectord.Client, framework: str) -> None:
    memory, history = client.memory(user_id=framework), HISTORIES[framework]()
    assert (len(memory.remember(history).messages), memory.remember(history).messages) == (2, [])
    said, reply = reversed(list(client.memories("memories").list(user_id=framework, kind="message")))
    assert (said.role, said.text, reply.role) == ("user", SAID, "assistant")
    memory.remember(f"Once more: {SAID}")
    assert memory.recall(history) == memory.recall([{"type": "text", "text": SAID}]) == memory.recall(SAID) != ""


def test_question_of_unknown_form(client: vectord.Client) -> None:
    memory = client.memory(user_id="nobody")
    assert memory.recall(None) == memory.recall()
    for question in 7, {"query": SAID}, object():
        with pytest.raises(vectord.InvalidRequest, match="expected a string"):
            memory.recall(question)


def test_context(client: vectord.Client, queue: str) -> None:
    memory = client.memory("diary", user_id="ada", time_zone="America/New_York")
    assert (memory.recall("What do I eat?"), memory.forget()) == ("", 0)
    memory.remember(SAID, created_at=datetime.datetime(2026, 3, 2, 1, tzinfo=datetime.UTC), session_id="monday")
    for context in in_two_runs(client, queue, lambda task: task.step("recall", memory.recall, "What do I eat?")):
        assert ("Hello. " + context).endswith(f"- (2026-03-01) user: {SAID}\n")
        assert [(one.text, one.session_id) for one in context.memories] == [(SAID, "monday")]
    assert memory.recall("What do I eat?", filter={"must_not": [{"key": "scope.session_id", "match": {"value": "monday"}}]}) == ""
    with pytest.raises(vectord.InvalidRequest, match=r"messages\[1\]"):
        memory.remember([SAID, object()])
    assert memory.forget() == 1


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # an ended loop cannot close its connections
def test_one_client_in_many_loops(server: vectord.Server) -> None:
    """FastAPI's TestClient and Flask's async views run each request in a new event loop."""
    memory = vectord.AsyncClient(server.url).memory(user_id="loops")
    loops: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()

    async def request() -> None:
        loops.add(asyncio.get_running_loop())
        await memory.recall("tea")

    for _ in range(3):
        asyncio.run(request())
    gc.collect()
    assert len(loops) == 1
