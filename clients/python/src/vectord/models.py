"""What the server answers, as objects."""

from __future__ import annotations

import datetime
from collections.abc import Mapping
from typing import Any, Literal

import msgspec

from ._schemas import (
    Agent,
    AgentLoad,
    Decision,
    Flag,
    FlagInfo,
    Parent,
    Question,
    Outlier,
    Queue,
    RoutingExample,
    Schedule,
    ScheduleInfo,
    State,
    Task,
    TaskError,
    Trade,
)

__all__ = [
    "Agent",
    "AgentLoad",
    "Decision",
    "Document",
    "DocumentPassage",
    "Event",
    "Flag",
    "FlagInfo",
    "LogLine",
    "Logs",
    "Memory",
    "Parent",
    "Purge",
    "PurgingNode",
    "Question",
    "Outlier",
    "Queue",
    "RoutingExample",
    "Run",
    "Schedule",
    "ScheduleInfo",
    "State",
    "StateOwner",
    "StateValue",
    "Step",
    "StoredDocument",
    "StoredMemory",
    "StreamEvent",
    "Task",
    "TaskError",
    "Trade",
]


class Event(msgspec.Struct, kw_only=True, frozen=True):
    """A change of a task."""

    id: int
    """Later events have greater ids. To continue after an event, pass its id as `after`."""
    type: str
    time: datetime.datetime
    task_id: str
    queue: str
    status: str
    attempt: int
    agent_id: str | None = None
    progress: Any = None
    error: TaskError | None = None


class Step(msgspec.Struct, kw_only=True, frozen=True):
    """A step of a task: the call of a function, a child, or a wait."""

    number: int
    name: str
    kind: Literal["function", "sleep", "task", "question", "message", "race"]
    status: Literal["running", "waiting", "completed", "failed", "cancelled"]
    attempt: int
    started_at: datetime.datetime
    ended_at: datetime.datetime | None = None
    within: str | None = None
    """The step whose function has begun this one."""
    until: datetime.datetime | None = None
    """The end of a sleep, a backoff or a timeout."""
    input: Any = None
    """The arguments of the function, shortened."""
    result: Any = None
    """What the function or the child has returned, the answer, the message, or the name of the
    winner."""
    result_bytes: int = 0
    error: TaskError | None = None
    failures: int = 0
    """How many tries of the function have failed."""
    handled_by: int = 0
    """The number of the first step that has begun after the function saw the error, or 0."""
    task_id: str | None = None
    """The id of the child."""
    queue: str | None = None
    """The queue of the child."""
    question: Any = None
    choices: list[str] | None = None
    details: dict[str, dict[str, str]] | None = None
    """The fields that an answer may add to each choice, with their types."""
    audience: str | None = None
    """It is "customer" if the tokens of the task's tenant may answer the question."""
    answered_by: str | None = None
    """Whose key or token has answered the question, or sent the message."""
    claimed_by: str | None = None
    """The name that this caller has given as `by`."""
    topic: str | None = None
    race: list[str] | None = None
    """The names of the steps that compete."""


class StreamEvent(msgspec.Struct, kw_only=True, frozen=True):
    """A part of a task's stream."""

    id: int
    """To continue after an event, pass its id as `after`."""
    type: Literal["chunk", "tool_call", "tool_result", "attempt", "question", "truncated", "end"]
    """After "attempt", drop the earlier chunks with the same `step`, because their try has failed.
    The `chunk` of "tool_call" and "tool_result" describes the call of an agent's tool.
    "question" says that the task asks the question `step`. "truncated" says that chunks are gone.
    "end" is the last event."""
    task_id: str | None = None
    """The task that has sent it, in the stream of a run."""
    attempt: int = 0
    step: str | None = None
    time: datetime.datetime | None = None
    chunk: Any = None
    source: str | None = None
    """The agent, node or tool from which the chunk comes."""
    status: str | None = None
    """How the task has ended."""


class LogLine(msgspec.Struct, kw_only=True, frozen=True):
    """A line that a task's function has logged."""

    time: datetime.datetime
    attempt: int
    level: Literal["debug", "info", "warning", "error"]
    step: str | None = None
    log: str = ""


class Logs(msgspec.Struct, kw_only=True, frozen=True):
    """The newest log lines of a task, oldest first."""

    logs: list[LogLine]
    truncated: bool = False
    """Older lines are gone."""


class Run(msgspec.Struct, kw_only=True, frozen=True):
    """A task together with all its descendants."""

    run_id: str
    status: Literal["running", "completed", "failed", "cancelled"]
    unfinished: int
    """How many of its tasks have not ended."""
    tasks: list[Task]
    """Parents come before their children. Payloads, metadata and results are left out."""
    truncated: bool = False
    """The run has more tasks than the list holds."""


class StateValue(msgspec.Struct, kw_only=True, frozen=True):
    """The value of a state at one moment."""

    key: str
    value: Any
    version: int
    owner: StateOwner | None = None
    """Only `get_many` sets it."""


class StateOwner(msgspec.Struct, kw_only=True, frozen=True, omit_defaults=True):
    """Whose a state is. Without either field, everybody shares it."""

    tenant: str | None = None
    """With which it is exported and erased."""
    task_id: str | None = None
    """Gives it the tenant of this task, and its lifetime unless it has a `ttl`."""


class PurgingNode(msgspec.Struct, kw_only=True, frozen=True):
    """A node that has not completed a purge."""

    node: int
    error: str | None = None
    """Why the node makes no progress."""


class Purge(msgspec.Struct, kw_only=True, frozen=True):
    """The state of the latest purge."""

    status: Literal["none", "running", "blocked", "completed"]
    """A purge is blocked if all pending nodes are away or fail. They keep trying."""
    requested_at: datetime.datetime | None = None
    purged_through: datetime.datetime | None = None
    """The `requested_at` of the latest purge that all nodes have completed."""
    pending: list[PurgingNode]


MemoryKind = Literal["semantic", "episodic", "procedural", "message"]


class StoredMemory(msgspec.Struct, kw_only=True, frozen=True):
    """What became of a memory that was stored."""

    id: int | str
    """The id under which the memory exists now."""
    status: Literal["created", "skipped", "refreshed", "superseded", "linked"]
    superseded: int | str | None = None
    """The memory that it replaced."""
    linked_to: int | str | None = None
    """The similar memory to which it refers."""
    similarity: float | None = None
    truncated: bool = False
    """The text is so long that searches find its end only by its words."""


class Passage(msgspec.Struct, frozen=True):
    """A part of a long text. `start` and `end` count the bytes of the text in UTF-8."""

    start: int
    end: int
    text: str


class Memory(msgspec.Struct, kw_only=True, frozen=True):
    """A memory, with the owner to which it belongs."""

    id: int | str
    text: str
    score: float | None = None
    """How well the memory fits the search that found it."""
    parts: Mapping[str, float] | None = None
    """Explains the score: `meaning`, `words`, `date`, `neighbors` and others. An absent part is 0."""
    passage: Passage | None = None
    """The part of a long text that fits the search best."""
    kind: MemoryKind = "semantic"
    importance: float = 0.5
    user_id: str | None = None
    agent_id: str | None = None
    session_id: str | None = None
    run_id: str | None = None
    created_at: datetime.datetime | None = None
    last_used_at: datetime.datetime | None = None
    uses: int = 0
    valid_from: datetime.datetime | None = None
    valid_to: datetime.datetime | None = None
    expires_at: datetime.datetime | None = None
    supersedes: int | str | None = None
    superseded_by: int | str | None = None
    linked_to: int | str | None = None
    pinned: bool = False
    source_task_id: str | None = None
    author: str | None = None
    metadata: Mapping[str, Any] = msgspec.field(default_factory=dict[str, Any])
    role: str | None = None
    """Of a message: "user" or "assistant"."""
    speaker: str | None = None
    """Of a message: the name of who said it."""
    sources: list[int | str] = []
    """Of a fact: the ids of the messages that it came from."""


class Remembered(msgspec.Struct, kw_only=True, frozen=True):
    """What became of a conversation."""

    messages: list[str]
    """The ids of those that were new."""
    tasks: list[str] = []
    """They find the facts. There are none if the server has no language model."""
    learning: Literal["queued", "completed", "failed"] | None = None
    """How far these tasks are."""


class Context(str):
    """A text for a prompt, with what it was made of. It is empty if nothing fits."""

    tokens: int
    """An estimate, which is a little too high for English."""
    memories: list[Memory]
    """Their texts are as in the context, so some are only excerpts."""
    documents: list[DocumentPassage]

    @property
    def text(self) -> str:
        """The context as a plain string."""
        return str(self)


class StoredDocument(msgspec.Struct, kw_only=True, frozen=True):
    """What became of a document that was stored."""

    name: str
    status: Literal["created", "updated", "unchanged"]
    passages: int
    embedded: int
    """The number of passages that this call has given to the model, because their texts were new."""
    waiting: int = 0
    """The number of passages that have no vector yet. Searches find them by their words."""
    unknown_script: str | None = None
    """The script of most of the text, such as "Thai", if the collection's model cannot read it."""


class Document(msgspec.Struct, kw_only=True, frozen=True):
    """A document in a list."""

    name: str
    format: str
    bytes: int
    """The size of its text or pages in UTF-8."""
    passages: int
    updated_at: datetime.datetime
    expires_at: datetime.datetime | None = None
    metadata: Mapping[str, Any] | None = None


class PassagePlace(msgspec.Struct, kw_only=True, frozen=True):
    """Where a passage is."""

    document: str
    """The name of its document."""
    revision: str
    """Identifies the version of the document."""
    position: int
    """Among the passages of the document, from 1."""
    heading: str | None = None
    """The headings above it, with " > " between them."""
    line: int | None = None
    """Where it begins, from 1. In a document with pages, it has a page instead."""
    page: int | None = None


class DocumentPassage(PassagePlace, kw_only=True, frozen=True):
    """A passage that a search has found."""

    text: str
    score: float
    metadata: Mapping[str, Any] | None = None
    copies: tuple[PassagePlace, ...] = ()
    """Up to ten other places with the same text."""


class FoundPassages(list[DocumentPassage]):
    """The passages that a search has found, the best first."""

    waiting: int = 0
    """How many of the searched passages have no vector yet, and count only with their words."""


class DocumentText(PassagePlace, kw_only=True, frozen=True):
    """The text of consecutive passages, with the place of the first."""

    text: str
    to: int
    """The position of the last passage."""
    passages: int
    """The number of passages in the whole document."""
    metadata: Mapping[str, Any] | None = None
