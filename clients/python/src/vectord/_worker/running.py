"""The task that a function works on, and what comes of it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, Unpack

import msgspec

from .. import _json, models
from .._memories import Dedup, MemoryOptions, memory_body
from .._options import TaskOptions, task_body


class Leased(msgspec.Struct):
    """A task as the server hands it out. The payload stays JSON until the type of the function is
    known."""

    task_id: str
    lease_id: str
    queue: str
    attempt: int
    type: str = ""
    text: str = ""
    payload: msgspec.Raw = msgspec.Raw(b"null")
    metadata: dict[str, Any] | None = None
    parents: list[models.Parent] | None = None
    input_request: Any = None
    input_response: Any = msgspec.UNSET
    updated_at: str = ""
    lease_expires_at: str = ""


class Outcome(msgspec.Struct):
    """The last call about a lease, with its body as JSON."""

    call: Literal["complete", "fail", "release", "input"]
    task_id: str
    lease_id: str
    body: bytes
    seconds: float = 0.0
    """How long the function ran."""


class Error(msgspec.Struct):
    code: str
    message: str


class Completion(msgspec.Struct, omit_defaults=True):
    task_id: str
    lease_id: str
    result: Any
    tasks: dict[str, list[dict[str, Any]]] | None = None
    memories: dict[str, Any] | None = None


class Failure(msgspec.Struct, omit_defaults=True):
    lease_id: str
    error: Error
    retryable: bool = True
    retry_after_ms: int = 0


class Answered(msgspec.Struct):
    question: Any
    answer: Any


class Request(msgspec.Struct, omit_defaults=True):
    """A question, and those that were answered before it."""

    question: Any
    answered: list[Answered]
    changes: int = 0
    """How often a run has asked something else than the run before it."""


class Question(msgspec.Struct):
    lease_id: str
    request: Request


class Release(msgspec.Struct, omit_defaults=True):
    task_id: str
    lease_id: str
    not_for_me: bool = False


MESSAGE_BYTES_MAX = 4096  # of an error
CHANGES_MAX = 5  # how often a task may replace a question that has an answer


def failed(
    leased: Leased | Outcome, code: str, message: str, *, final: bool = False, after: float | None = None
) -> Outcome:
    """Returns the outcome of a failed attempt."""
    text = message.encode("utf-8", "replace")[:MESSAGE_BYTES_MAX].decode("utf-8", "ignore")
    pause = 0 if after is None else _json.milliseconds(after)
    body = Failure(leased.lease_id, Error(code[:128], text), not final, pause)
    return Outcome("fail", leased.task_id, leased.lease_id, _json.encode(body))


def released(leased: Leased, *, not_for_me: bool = False) -> Outcome:
    """Returns the outcome of a task that is given back without counting the attempt."""
    body = Release(leased.task_id, leased.lease_id, not_for_me)
    return Outcome("release", leased.task_id, leased.lease_id, _json.encode(body))


class Asked(BaseException):
    """Ends a function that waits for an answer. Only `RunningTask.ask` raises it."""


def _canonical(value: object) -> bytes:
    """Returns the same JSON for the same value, whatever the order of an object's fields."""
    return msgspec.json.encode(msgspec.json.decode(_json.encode(value)), order="sorted")


def _earlier(leased: Leased) -> tuple[list[Answered], int]:
    """Returns the questions that earlier runs have asked, and the number of changes so far."""
    if leased.input_response is msgspec.UNSET:
        return [], 0
    try:
        request = msgspec.convert(leased.input_request, Request)
    except msgspec.ValidationError:  # another kind of agent has asked
        return [], 0
    return [*request.answered, Answered(request.question, leased.input_response)], request.changes


class RunningTask:
    """The task that a function works on.

    A function that has a parameter of this type gets it there.
    """

    def __init__(self, leased: Leased, report: Callable[[Leased, bytes], None]) -> None:
        self._leased = leased
        self._report = report
        self._asked = 0
        self._tasks: dict[str, list[dict[str, Any]]] = {}
        self._memories: dict[str, Any] | None = None
        self.cancelled = threading.Event()
        """Set when nobody wants the result any more. The function is also interrupted."""
        self.question: Outcome | None = None
        """For the worker: the outcome of the first `ask` without an answer. It holds even if the
        function catches Asked."""

    @property
    def id(self) -> str:
        """The id of the task."""
        return self._leased.task_id

    @property
    def queue(self) -> str:
        """The queue of the task."""
        return self._leased.queue

    @property
    def type(self) -> str:
        """The type with which the task was submitted."""
        return self._leased.type

    @property
    def text(self) -> str:
        """What the task is about, if it was submitted with a `text`."""
        return self._leased.text

    @property
    def attempt(self) -> int:
        """How often the task was handed out so far, with this time."""
        return self._leased.attempt

    @property
    def lease_id(self) -> str:
        """A fencing token: later holders of the task have greater ones (they sort as text)."""
        return self._leased.lease_id

    @property
    def metadata(self) -> Mapping[str, Any]:
        """The metadata with which the task was submitted."""
        return self._leased.metadata or {}

    @property
    def parents(self) -> Sequence[models.Parent]:
        """The tasks on which this one depends, with their results."""
        return self._leased.parents or ()

    def progress(self, value: object) -> None:
        """Stores how far the task is: any JSON up to 16 KiB. Others see it in
        `client.tasks.get`."""
        self._report(self._leased, _json.encode(value))

    def ask(self, question: object) -> Any:
        """Asks the people who follow the task, and returns their answer.

        The question is stored with the task, and the function ends here. When the answer is there,
        the function runs again from its beginning, perhaps on another machine, and `ask` returns
        the answer. So do what must happen only once after the question. `client.tasks.answer` gives
        the answer.

        An answer belongs to its question. If the next run asks something else, people are asked
        again. After five such changes the task fails.
        """
        if self.question is not None:
            raise Asked
        leased = self._leased
        try:
            text = _canonical(question)
        except _json.ENCODE_ERRORS as e:
            self.question = failed(leased, "invalid_question", str(e), final=True)
            raise Asked from e
        answered, changes = _earlier(leased)
        if self._asked < len(answered):
            same = answered[self._asked]
            if _canonical(same.question) == text:
                self._asked += 1
                return same.answer
            del answered[self._asked :]  # later answers are void, too: "Are you sure?" meant the old question
            changes += 1
        if changes > CHANGES_MAX:
            message = f"the question changed {changes} times, last to {text.decode()}"
            self.question = failed(leased, "unstable_question", message, final=True)
        else:
            body = _json.encode(Question(leased.lease_id, Request(question, answered, changes)))
            self.question = Outcome("input", leased.task_id, leased.lease_id, body)
        raise Asked

    def submit(
        self, queue: str, payload: object = None, *, ref: str | None = None, **options: Unpack[TaskOptions]
    ) -> None:
        """Submits a task together with the result of this one: both are stored, or neither.

        `depends_on` of a later one can name the `ref` of an earlier one in the same queue.
        """
        task = task_body({"payload": payload, "ref": ref, **options})
        self._tasks.setdefault(queue, []).append(task)

    def remember(
        self, text: str, *, collection: str, dedup: Dedup | None = None, **options: Unpack[MemoryOptions]
    ) -> None:
        """Stores a memory together with the result of this task: both, or neither.

        All memories of a task go to the same collection, with the same `dedup`.
        """
        if self._memories is None:
            self._memories = {"collection": collection, "memories": []}
            if dedup is not None:
                self._memories["dedup"] = {"action": dedup}
        elif collection != self._memories["collection"]:
            raise ValueError(f"this task already remembers something in {self._memories['collection']!r}")
        self._memories["memories"].append(memory_body({"text": text, **options}))

    def completed(self, result: object) -> Outcome:
        """Returns the outcome with the result and everything that is stored with it."""
        leased = self._leased
        body = Completion(leased.task_id, leased.lease_id, result, self._tasks or None, self._memories)
        return Outcome("complete", leased.task_id, leased.lease_id, _json.encode(body))
