"""An agent that goes on where it stopped, and remembers what you tell it in all conversations.

    pip install './clients/python[langgraph]' langchain langchain-openai && make run
    python examples/langgraph/agent.py ada monday "My cat is called Tom. Remember that."
    python examples/langgraph/agent.py ada tuesday "What is the name of my cat?"

The first word names the user and the second one the conversation. MODEL is the model, such as
anthropic:claude-sonnet-4-5.
"""

import os
import sys
import uuid
from dataclasses import dataclass
from typing import Any

from langchain.agents import create_agent
from langchain.tools import ToolRuntime, tool

from vectord.langgraph import VectordSaver, VectordStore


@dataclass
class Context:
    user: str


@tool
def remember(fact: str, runtime: ToolRuntime[Context]) -> str:
    """Remembers a fact about the user for later conversations."""
    assert runtime.store is not None
    runtime.store.put(("facts", runtime.context.user), str(uuid.uuid4()), {"text": fact})
    return "I will remember it."


@tool
def recall(question: str, runtime: ToolRuntime[Context]) -> str:
    """Finds what is known about the user."""
    assert runtime.store is not None
    found = runtime.store.search(("facts", runtime.context.user), query=question, limit=3)
    return "\n".join(item.value["text"] for item in found) or "Nothing is known."


def make_agent(model: Any) -> Any:
    return create_agent(
        model,
        [remember, recall],
        system_prompt="Use your tools to remember facts about the user, and to recall them.",
        context_schema=Context,
        checkpointer=VectordSaver(),
        store=VectordStore(fields=["text"]),
    )


def ask(agent: Any, user: str, conversation: str, text: str) -> str:
    config = {"configurable": {"thread_id": f"{user}/{conversation}"}}
    answer = agent.invoke({"messages": [{"role": "user", "content": text}]}, config, context=Context(user))
    return answer["messages"][-1].text


if __name__ == "__main__":
    user, conversation, text = sys.argv[1:]
    print(ask(make_agent(os.environ.get("MODEL", "openai:gpt-5-mini")), user, conversation, text))
