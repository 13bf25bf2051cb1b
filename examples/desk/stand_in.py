"""Stands in for a language model, so that the example needs no account."""

import asyncio
import json
import re
from collections.abc import AsyncIterator

from pydantic_ai import ModelMessage, ToolReturnPart, UserPromptPart
from pydantic_ai.models.function import AgentInfo, DeltaToolCall, DeltaToolCalls, FunctionModel

WORD_SECONDS = 0.1  # slow enough to reload the page, or to kill the worker


def words(text: str) -> set[str]:
    return set(re.findall(r"\w+", text.lower()))


async def reply(messages: list[ModelMessage], info: AgentInfo) -> AsyncIterator[str | DeltaToolCalls]:
    """Delegates each sentence of the customer, and then reads the results out."""
    prompt = next(str(part.content) for part in messages[0].parts if isinstance(part, UserPromptPart))
    if len(messages) == 1:
        jobs = re.split(r"(?<=[.?!])\s+", prompt.strip())
        yield {n: DeltaToolCall("delegate", json.dumps({"job": job})) for n, job in enumerate(jobs)}
        return

    returns = [part for part in messages[-1].parts if isinstance(part, ToolReturnPart)]
    results = [str(part.content) for part in returns if part.outcome == "success"]
    memories = re.findall(r"user: (.*)", info.instructions or "")
    if results:
        answer = " ".join(results)
    elif memories and prompt.endswith("?"):
        best = max(memories, key=lambda memory: len(words(prompt) & words(memory)))
        answer = f"I only know what you have told me: {best}"
    else:
        answer = "None of us can help with that, but I will remember it."

    for word in re.findall(r"\S+\s*", answer):
        await asyncio.sleep(WORD_SECONDS)
        yield word


stand_in = FunctionModel(stream_function=reply)
