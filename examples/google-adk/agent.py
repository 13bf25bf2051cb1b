"""An agent that remembers earlier conversations.

    pip install './clients/python[adk]' && make run
    GOOGLE_API_KEY=… python examples/google-adk/agent.py ada "My cat is called Tom."
    GOOGLE_API_KEY=… python examples/google-adk/agent.py ada "What is the name of my cat?"

The first word names the user. MODEL is the model.
"""

import asyncio
import os
import sys
from typing import Any

from google.adk.agents import LlmAgent
from google.adk.runners import Runner
from google.adk.sessions import InMemorySessionService
from google.adk.tools.preload_memory_tool import PreloadMemoryTool
from google.genai import types

from vectord.adk import VectordMemoryService


async def ask(model: Any, user: str, text: str) -> str:
    """Has a conversation of one question, and remembers it."""
    agent = LlmAgent(name="helper", model=model, tools=[PreloadMemoryTool()])
    sessions, memory = InMemorySessionService(), VectordMemoryService()
    runner = Runner(agent=agent, app_name="home", session_service=sessions, memory_service=memory)
    session = await sessions.create_session(app_name="home", user_id=user)
    message = types.Content(role="user", parts=[types.Part(text=text)])
    answer = ""
    async for event in runner.run_async(user_id=user, session_id=session.id, new_message=message):
        if event.is_final_response() and event.content and event.content.parts:
            answer = "".join(part.text or "" for part in event.content.parts)
    finished = await sessions.get_session(app_name="home", user_id=user, session_id=session.id)
    if finished:
        await memory.add_session_to_memory(finished)
    return answer


if __name__ == "__main__":
    print(asyncio.run(ask(os.environ.get("MODEL", "gemini-2.5-flash"), *sys.argv[1:])))
