"""Runs an agent of Google's ADK whose memories are in vectord."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import AsyncGenerator, Coroutine
from typing import Any

import httpx
import pytest
from conftest import needs_model

pytest.importorskip("google.adk")

from google.adk.agents import LlmAgent
from google.adk.events import Event, EventActions
from google.adk.memory.memory_entry import MemoryEntry
from google.adk.models import BaseLlm
from google.adk.models.llm_request import LlmRequest
from google.adk.models.llm_response import LlmResponse
from google.adk.runners import Runner
from google.adk.sessions import InMemorySessionService, Session
from google.adk.tools.preload_memory_tool import PreloadMemoryTool
from google.genai import types

import vectord
from vectord._async.transport import AsyncTransport
from vectord.adk import VectordMemoryService


@pytest.fixture
def memory(server: vectord.Server) -> VectordMemoryService:
    return VectordMemoryService(collection=f"adk-{uuid.uuid4()}")


def said(text: str, author: str = "user", **fields: Any) -> Event:
    parts = [types.Part(text="I must be polite", thought=True), types.Part(text=text)]
    return Event(id=fields.pop("id", text), author=author, content=types.Content(parts=parts), **fields)


def session(*events: Event, user: str = "ada", name: str = "s1") -> Session:
    return Session(id=name, app_name="home", user_id=user, events=list(events))


def found(memory: VectordMemoryService, query: str, user: str = "ada", app: str = "home") -> list[str]:
    answer = asyncio.run(memory.search_memory(app_name=app, user_id=user, query=query))
    return [part.text or "" for entry in answer.memories for part in entry.content.parts or []]


@needs_model
def test_sessions(memory: VectordMemoryService) -> None:
    pizza, train = said("I love pizza"), said("The train leaves at noon", "agent")
    asyncio.run(memory.add_session_to_memory(session(pizza)))
    asyncio.run(memory.add_session_to_memory(session(pizza, train)))  # again, with what came later
    asyncio.run(memory.add_session_to_memory(session(said("I love pasta", id="other"), user="bob")))
    assert found(memory, "what food does she like?") == ["I love pizza"]
    assert found(memory, "when does the train leave?") == ["The train leaves at noon", "I love pizza"]  # its neighbor
    assert found(memory, "what food does he like?", user="bob") == ["I love pasta"]
    assert found(memory, "food", app="work") == found(memory, " ") == []

    answer = asyncio.run(memory.search_memory(app_name="home", user_id="ada", query="pizza"))
    entry = answer.memories[0]
    assert entry.author == "user" and entry.timestamp and entry.id

    # A deleted memory does not come back, and only its owner can delete it.
    asyncio.run(memory.delete_memory(app_name="home", user_id="bob", memory_id=entry.id))
    assert found(memory, "pizza")[0] == "I love pizza"
    asyncio.run(memory.delete_memory(app_name="home", user_id="ada", memory_id=entry.id))
    asyncio.run(memory.add_session_to_memory(session(pizza, train)))
    assert found(memory, "pizza") == []


@needs_model
def test_corrected_memories(server: vectord.Server) -> None:
    """What happened to memories remains when their session is added again."""
    name = f"adk-{uuid.uuid4()}"
    memory = VectordMemoryService(collection=name)
    berlin, cat = said("I live in Berlin"), said("I have a cat")
    asyncio.run(memory.add_session_to_memory(session(berlin, cat)))
    with vectord.Client(server.url) as client:
        stored = client.memories(name)
        ids = {one.text: one.id for one in stored.list(user_id="ada")}
        stored.correct(ids["I live in Berlin"], "I live in Paris")
        stored.pin(ids["I have a cat"])
        asyncio.run(memory.add_session_to_memory(session(berlin, cat, said("I like tea"))))
        left = {one.text: one.pinned for one in stored.list(user_id="ada")}
    assert left == {"I live in Paris": False, "I have a cat": True, "I like tea": False}


@needs_model
def test_rewound_events(memory: VectordMemoryService) -> None:
    """What the user takes back is forgotten."""
    wrong = said("My cat is called Tom", invocation_id="2")
    asyncio.run(memory.add_session_to_memory(session(said("I have a cat", invocation_id="1"), wrong)))
    assert "My cat is called Tom" in found(memory, "the name of the cat")
    rewind = Event(author="user", invocation_id="3", actions=EventActions(rewind_before_invocation_id="2"))
    asyncio.run(memory.add_session_to_memory(session(said("I have a cat", invocation_id="1"), wrong, rewind)))
    assert found(memory, "the name of the cat") == ["I have a cat"]


@needs_model
def test_direct_memories(memory: VectordMemoryService) -> None:
    entry = MemoryEntry(content=types.Content(parts=[types.Part(text="She is allergic to nuts")]), author="doctor")
    asyncio.run(memory.add_memory(app_name="home", user_id="ada", memories=[entry], custom_metadata={"source": "form"}))
    answer = asyncio.run(memory.search_memory(app_name="home", user_id="ada", query="allergies"))
    assert [(one.author, one.custom_metadata) for one in answer.memories] == [("doctor", {"source": "form"})]


@needs_model
def test_changed_entry(memory: VectordMemoryService) -> None:
    def add(text: str) -> list[str]:
        entry = MemoryEntry(id="home", content=types.Content(parts=[types.Part(text=text)]))
        asyncio.run(memory.add_memory(app_name="home", user_id="ada", memories=[entry]))
        return found(memory, "Where does she live?")

    for text in ("She lives in Paris", "She lives in Oslo", "She lives in Oslo", "She lives in Paris"):
        assert add(text) == [text]
    answer = asyncio.run(memory.search_memory(app_name="home", user_id="ada", query="She lives in Paris"))
    asyncio.run(memory.delete_memory(app_name="home", user_id="ada", memory_id=answer.memories[0].id))
    assert add("She lives in Paris") == []


class Script(BaseLlm):
    """A model that says what it was told about earlier conversations."""

    async def generate_content_async(
        self, llm_request: LlmRequest, stream: bool = False
    ) -> AsyncGenerator[LlmResponse, None]:
        told = "user: My favourite food is pizza" in str(llm_request.contents)
        text = "You like pizza." if told else "I do not know."
        yield LlmResponse(content=types.Content(role="model", parts=[types.Part(text=text)]))


@needs_model
def test_agent(memory: VectordMemoryService) -> None:
    """An agent remembers what was said in an earlier session."""

    async def ask(text: str) -> str:
        made = await sessions.create_session(app_name="home", user_id="ada")
        message = types.Content(role="user", parts=[types.Part(text=text)])
        answer = ""
        async for event in runner.run_async(user_id="ada", session_id=made.id, new_message=message):
            if event.content and event.content.parts:
                answer = event.content.parts[0].text or answer
        full = await sessions.get_session(app_name="home", user_id="ada", session_id=made.id)
        assert full
        await memory.add_session_to_memory(full)
        return answer

    sessions = InMemorySessionService()
    agent = LlmAgent(name="helper", model=Script(model="script"), tools=[PreloadMemoryTool()])
    runner = Runner(agent=agent, app_name="home", session_service=sessions, memory_service=memory)
    assert asyncio.run(ask("My favourite food is pizza")) == "I do not know."
    assert asyncio.run(ask("What is my favourite food?")) == "You like pizza."


@needs_model
def test_broken_calls_go_on(memory: VectordMemoryService, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each write has its effect, but its first response is an error."""
    exchange, broken = AsyncTransport._exchange, set[str]()

    async def breaks(self: AsyncTransport, at: int, method: str, url: str, **options: Any) -> httpx.Response:
        response = await exchange(self, at, method, url, **options)
        if (method == "PUT" or url.endswith("/delete")) and url not in broken:
            broken.add(url)
            return httpx.Response(500)
        return response

    def f(call: Coroutine[Any, Any, None]) -> None:
        while True:
            try:
                return asyncio.run(call)
            except vectord.VectordError as error:
                assert error.effect == "unknown" and error.resume is not None
                call = error.resume()

    monkeypatch.setattr(AsyncTransport, "_exchange", breaks)
    entry = MemoryEntry(content=types.Content(parts=[types.Part(text="I drink green tea")]))
    f(memory.add_memory(app_name="home", user_id="ada", memories=[entry]))
    f(memory.add_session_to_memory(session(said("I drink black tea"))))
    hits = asyncio.run(memory.search_memory(app_name="home", user_id="ada", query="black tea")).memories
    assert len(hits) == 2

    f(memory.delete_memory(app_name="home", user_id="ada", memory_id=hits[0].id))
    f(memory.add_session_to_memory(session(said("I drink black tea"))))
    assert found(memory, "tea") == ["I drink green tea"]
