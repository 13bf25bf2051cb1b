"""Tells the running node what its models and tools do."""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from typing import Any
from uuid import UUID

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.messages import AIMessage
from langchain_core.outputs import ChatGeneration, ChatGenerationChunk, LLMResult
from langgraph.constants import TAG_NOSTREAM

from .nodes import Node, current


class Callbacks(BaseCallbackHandler):
    raise_error = True
    run_inline = True  # in the node's context, and so in its step

    def on_chat_model_start(self, serialized: Any, messages: Any, *, run_id: UUID, **kwargs: Any) -> None:
        if isinstance(node := current.get(), Node) and TAG_NOSTREAM not in (kwargs.get("tags") or ()):
            node.stream.begin_text(run_id)

    def on_llm_new_token(self, token: Any, *, chunk: Any = None, run_id: UUID, **kwargs: Any) -> None:
        if isinstance(node := current.get(), Node) and isinstance(chunk, ChatGenerationChunk):
            node.stream.add_words(run_id, str(chunk.message.text))

    def on_llm_end(self, response: LLMResult, *, run_id: UUID, **kwargs: Any) -> None:
        generation = next((one for generations in response.generations for one in generations), None)
        message = generation.message if isinstance(generation, ChatGeneration) else None
        if isinstance(node := current.get(), Node) and isinstance(message, AIMessage):
            node.stream.end_text(run_id, message)

    def on_llm_error(self, error: BaseException, *, run_id: UUID, **kwargs: Any) -> None:
        if isinstance(node := current.get(), Node) and isinstance(error, Exception):
            node.stream.drop_text(run_id)

    def on_tool_start(self, serialized: Any, input_str: str, **kwargs: Any) -> None:
        if isinstance(node := current.get(), Node) and (id := kwargs.get("tool_call_id")):
            node.questions.check_call(id)
