"""Sends the words of a node's models to the task's stream, and the calls and results of tools.

Words go out as they come. Calls and results go out when the node has finished, from its writes.

An agent is guarded if its middleware has hooks that may block or rewrite messages. Its messages
stay back until the last of these hooks has run, whose node then sends them as they are by then.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping
from typing import Any
from uuid import UUID

from langchain_core.messages import AIMessage, BaseMessage, ToolMessage
from langgraph.constants import START

from .._adapters import CHUNK_CHARACTERS_MAX, Streamed, ToolCall, fitted, stream_call, stream_result
from .hooks import BRANCH, SENDS, Work
from .messages import calls_of, find_call, history, last_answer, last_results, messages_in
from .thread import Thread

HARMLESS = ("HumanInTheLoop", "ModelCallLimit", "ToolCallLimit", "TodoList", "ShellTool", "Summarization")
"""The middleware of LangChain whose hooks rewrite no new message."""

AFTER_MODEL, AFTER_AGENT, BEFORE_MODEL = ".after_model", ".after_agent", ".before_model"  # end names of nodes
EDITS_CHANNEL = "hitl_edited_tool_calls"


@dataclasses.dataclass
class _Text:
    """The words of one call of a model."""

    step: str | None
    source: str
    words: list[str] = dataclasses.field(default_factory=list[str])
    is_running: bool = True


class NodeStream:
    """The chunks of one node."""

    def __init__(self, thread: Thread, work: Work, option: Streamed, parent: NodeStream | None) -> None:
        self.may_have_chunks = False
        """An earlier attempt may have sent some."""
        self.message_ids: list[str] = []
        """Of the messages whose text this node has sent."""

        self._thread = thread
        self._task = thread.task
        self._work = work
        self._parent = parent
        self._texts: dict[UUID, _Text] = {}
        self._made: dict[str | None, AIMessage] = {}  # by the node's models

        guards = _guards(work.channels)
        self._holds_answers = any(node.endswith((AFTER_MODEL, AFTER_AGENT)) for node in guards)
        self._holds_results = any(node.endswith(BEFORE_MODEL) for node in guards)
        self._checks_last_answer = any(node.endswith(AFTER_AGENT) for node in guards)

        # The words of a sub-agent are the result of a tool, which a guard has yet to see.
        is_hidden = parent is not None and (parent._holds_results or not parent._option)
        self._option: Streamed = False if is_hidden else option
        self._is_agent = f"{BRANCH}model" in work.channels and "jump_to" in work.channels

    def restart(self) -> None:
        """Takes back what an earlier attempt has sent."""
        if self.may_have_chunks and self._option:
            self._task.retract()
        self.may_have_chunks = False
        self._texts, self._made = {}, {}

    # Calls of models. Any thread may report them.

    def begin_text(self, run_id: UUID) -> None:
        is_held = self._holds_answers and self._work.name != "tools"
        if not self._option or is_held or (self._holds_results and self._work.name == "tools"):
            return

        taken = {text.source for text in list(self._texts.values()) if text.is_running}
        sources = (fitted(f"{self._source} {n}" if n > 1 else self._source) for n in range(1, len(taken) + 2))
        self._texts[run_id] = _Text(self._task.current_step, next(one for one in sources if one not in taken))

    def add_words(self, run_id: UUID, words: str) -> None:
        if (text := self._texts.get(run_id)) is not None:
            text.words.append(words)
            self._send(words, text.source)

    def end_text(self, run_id: UUID, message: AIMessage) -> None:
        self._made[message.id] = message
        if (text := self._texts.get(run_id)) is None:
            return

        if not any(text.words):  # the model does not stream
            self.add_words(run_id, str(message.text))
        text.is_running = False

    def has_text(self, run_id: UUID) -> bool:
        return run_id in self._texts

    def drop_text(self, run_id: UUID) -> None:
        """Forgets a call that has failed. The node may try another model."""
        self.clear_text(run_id)
        self._texts.pop(run_id, None)

    def clear_text(self, run_id: UUID) -> None:
        """Takes back the words of a call."""
        dropped = self._texts.get(run_id)
        if dropped is None or not any(dropped.words):
            return

        dropped.words.clear()
        self._task.retract()
        for text in list(self._texts.values()):
            if text.step == dropped.step:
                self._send("".join(text.words), text.source)

    # The end of the node.

    async def finish(self, command: Any, changed: Mapping[str, ToolCall]) -> None:
        """Sends what the writes say. `changed` has the calls whose arguments a person has changed."""
        if not self._option or self._work.name == START:
            return
        if self._work.kind == "tool":  # its node sends the result
            await self._send_calls(changed.values())
            return

        written = list(messages_in([[value for _, value in self._work.writes], command], depth=6))
        if self._holds_answers and self._work.name.endswith(("model", AFTER_AGENT)) and not self._is_before_model:
            results = await self._release_answer()
        else:
            await self._send_answers(written)
            await self._send_calls(changed.values())
            results = self._new_results(written)

        if self._option is True:
            await self._send_results(self._passed(results))

    async def _send_answers(self, written: list[BaseMessage]) -> None:
        """Makes the stream agree with the model's messages that the node has written."""
        answers = [one for one in written if isinstance(one, AIMessage)]
        if not answers and not self._is_model:
            return

        known = {one.id: one for one in history(self._work)}
        if self._is_agent and self._work.name != "tools":  # middleware may have replaced the model's
            new = [one for one in answers if one.id is None or one.id not in known]
            self._show_only("".join(str(one.text) for one in new))
        else:
            new = [one for one in answers if one.id in self._made]

        for answer in answers:
            old = known.get(answer.id) if answer.id in self._thread.speakers else None
            if old is not None and old.text != answer.text:
                self._thread.journal.retract(self._thread.speakers[str(answer.id)])
                self._send(str(answer.text), self._source)
                new.append(answer)

        for answer in new:
            self._made[answer.id] = answer
            self._note_speaker(answer)
            await self._send_calls(calls_of(self._task.id, answer).values())

    def _show_only(self, words: str) -> None:
        """Makes these the words of an agent's node, unless a step within it has sent its own."""
        texts = list(self._texts.values())
        if any(text.step != self._task.current_step for text in texts):
            return

        sent = "".join(word for text in texts for word in text.words)
        if sent == words:
            return
        if sent:
            self._task.retract()
        self._send(words, self._source)

    def _note_speaker(self, answer: AIMessage) -> None:
        if answer.id is not None and answer.text:
            self.message_ids.append(answer.id)
            self._thread.speakers[answer.id] = str(self._task.current_step)

    async def _release_answer(self) -> list[ToolMessage]:
        """Sends a guarded agent's last message if it has passed all hooks. Returns the results that
        its calls have got meanwhile."""
        messages = history(self._work, with_writes=True)
        answer = last_answer(messages)
        if answer is None or not self._has_passed(answer):
            return []

        self._made[answer.id] = answer
        self._send(str(answer.text), self._source)

        calls, edits = calls_of(self._task.id, answer), self._work.read(EDITS_CHANNEL, with_writes=True) or {}
        await self._send_calls(calls.values())
        await self._send_calls(calls[id]._replace(arguments=edit["args"]) for id, edit in edits.items() if id in calls)
        return last_results(messages)

    def _has_passed(self, answer: AIMessage) -> bool:
        if self._work.name.endswith(AFTER_AGENT):
            return self._checks_last_answer and not answer.tool_calls and not self._next_nodes()
        if self._goes_to(AFTER_MODEL):
            return False
        if answer.tool_calls:
            return True

        is_rejected = self._goes_to("model")  # a hook lets the model try again
        return not is_rejected and not self._checks_last_answer

    def _new_results(self, written: list[BaseMessage]) -> list[ToolMessage]:
        """Returns the results that this node has added. A subgraph also writes the old ones."""
        results = [one for one in written if isinstance(one, ToolMessage)]
        if not results:
            return []

        old = {
            (one.id, one.tool_call_id) for one in self._earlier_messages() if isinstance(one, ToolMessage) and one.id
        }
        return [one for one in results if (one.id, one.tool_call_id) not in old]

    def _passed(self, results: list[ToolMessage]) -> list[ToolMessage]:
        """Returns the results that no hook can change before the model reads them."""
        if not self._holds_results:
            return results
        if self._goes_to(BEFORE_MODEL):
            return []
        if not self._is_before_model:
            return results

        unread = {one.id for one in last_results(history(self._work))}
        messages = history(self._work, with_writes=True)
        return [one for one in messages if isinstance(one, ToolMessage) and one.id in unread]

    async def _send_results(self, results: list[ToolMessage]) -> None:
        messages = [*self._earlier_messages(), *self._made.values()] if results else []
        for result in results:
            call = find_call(self._task.id, messages, result.tool_call_id)
            if call is None:  # it belongs to a subgraph, which has sent it
                continue

            if result.status != "error":
                await stream_result(self._task, call, "result", result.content)
            elif call.id in self._thread.denials:
                await stream_result(self._task, call, "denied", self._thread.denials[call.id])
            else:
                await stream_result(self._task, call, "error", str(result.text))

    async def _send_calls(self, calls: Iterable[ToolCall]) -> None:
        for call in calls if self._option is True else ():
            await stream_call(self._task, call, self._source)

    def _send(self, words: str, source: str) -> None:
        """Sends words without waiting for the server, which a callback cannot do."""
        for start in range(0, len(words), CHUNK_CHARACTERS_MAX):
            self.may_have_chunks = True
            self._thread.journal.stream(words[start : start + CHUNK_CHARACTERS_MAX], source, "chunk", None)

    def _earlier_messages(self) -> list[BaseMessage]:
        """Returns the messages in the channels that the node writes. For a `@task`, these are the
        results of the tasks before it."""
        if self._work.kind == "task" and self._parent is not None:
            finished = [one for one in self._parent._work.futures if one.done() and not one.cancelled()]
            return list(messages_in([one.result() for one in finished if one.exception() is None]))

        channels = dict.fromkeys(["messages", *(channel for channel, _ in self._work.writes)])
        return list(messages_in([self._work.read(channel) for channel in channels]))

    @property
    def _source(self) -> str:
        agent = self._work.config["metadata"].get("lc_agent_name")
        if self._is_agent and self._work.name != "tools" and self._work.kind == "node":
            return fitted(agent or "model")
        return fitted(self._work.name)

    @property
    def _is_model(self) -> bool:
        return self._is_agent and self._work.name == "model"

    @property
    def _is_before_model(self) -> bool:
        return self._work.name.endswith(BEFORE_MODEL)

    def _next_nodes(self) -> list[str]:
        writes = self._work.writes
        sent = [value.node for channel, value in writes if channel == SENDS]
        return sent + [channel.removeprefix(BRANCH) for channel, _ in writes if channel.startswith(BRANCH)]

    def _goes_to(self, ending: str) -> bool:
        return any(node.endswith(ending) for node in self._next_nodes())


def _guards(channels: Iterable[str]) -> list[str]:
    """Returns the nodes of a graph that may be hooks which rewrite messages."""
    nodes = (channel.removeprefix(BRANCH) for channel in channels if channel.startswith(BRANCH))
    return [node for node in nodes if not node.startswith(tuple(f"{name}Middleware" for name in HARMLESS))]
