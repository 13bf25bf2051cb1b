"""Runs the agents in examples/ with models that follow a script."""

from __future__ import annotations

import asyncio
import importlib.util
import uuid
from collections.abc import AsyncGenerator
from typing import Any

import pytest
from conftest import ROOT, needs_model

pytest.importorskip("langchain")
pytest.importorskip("google.adk")

from google.adk.models import BaseLlm
from google.adk.models.llm_request import LlmRequest
from google.adk.models.llm_response import LlmResponse
from google.genai import types
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage, BaseMessage, ToolMessage
from langchain_core.outputs import ChatGeneration, ChatResult

import vectord


def example(name: str) -> Any:
    """Loads the program of an example."""
    spec = importlib.util.spec_from_file_location(name.replace("-", "_"), ROOT / "examples" / name / "agent.py")
    assert spec and spec.loader
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


class Chat(BaseChatModel):
    """Remembers what it is told, and looks up the answers to questions."""

    @property
    def _llm_type(self) -> str:
        return "script"

    def bind_tools(self, tools: Any, **options: Any) -> Any:
        return self

    def _generate(self, messages: list[BaseMessage], stop: Any = None, run_manager: Any = None, **_: Any) -> ChatResult:
        last = messages[-1]
        if isinstance(last, ToolMessage):
            answer = AIMessage(f"{last.text} ({len(messages)} messages)")
        else:
            name, argument = ("recall", "question") if last.text.endswith("?") else ("remember", "fact")
            call: Any = {"name": name, "args": {argument: last.text}, "id": uuid.uuid4().hex, "type": "tool_call"}
            answer = AIMessage("", tool_calls=[call])
        return ChatResult(generations=[ChatGeneration(message=answer)])


@needs_model
def test_langgraph(server: vectord.Server) -> None:
    module = example("langgraph")
    user = str(uuid.uuid4())
    told = module.ask(module.make_agent(Chat()), user, "monday", "My cat is called Tom.")
    assert told == "I will remember it. (4 messages)"  # with the system prompt
    asked = module.ask(module.make_agent(Chat()), user, "tuesday", "What is the name of my cat?")
    assert asked == "My cat is called Tom. (4 messages)"
    again = module.ask(module.make_agent(Chat()), user, "monday", "What is the name of my cat?")
    assert again == "My cat is called Tom. (8 messages)"
    assert "Nothing" in module.ask(module.make_agent(Chat()), "somebody else", "monday", "What is the name of my cat?")


class Llm(BaseLlm):
    async def generate_content_async(
        self, llm_request: LlmRequest, stream: bool = False
    ) -> AsyncGenerator[LlmResponse, None]:
        known = "user: My cat is called Tom." in str(llm_request.contents)
        parts = [types.Part(text="Tom" if known else "I do not know.")]
        yield LlmResponse(content=types.Content(role="model", parts=parts))


@needs_model
def test_google_adk(server: vectord.Server) -> None:
    module = example("google-adk")
    user = str(uuid.uuid4())
    assert asyncio.run(module.ask(Llm(model="script"), user, "My cat is called Tom.")) == "I do not know."
    assert asyncio.run(module.ask(Llm(model="script"), user, "What is the name of my cat?")) == "Tom"
