"""The options of new tasks, and their form in the API."""

from __future__ import annotations

import datetime
from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict

from ._json import Seconds, milliseconds, time_text, whole_seconds


class _Options(TypedDict, total=False):
    """The options of all new tasks."""

    text: str
    """What the task is about, so that it finds the function with the most similar examples."""
    vector: Sequence[float]
    """Instead of a text, the vector of one."""
    tags: Sequence[str]
    """Tags that the worker must have, all of them."""
    agent_id: str
    """The only worker that may get the task."""
    priority: int | Literal["low", "normal", "high"]
    """From 0 to 9, and 9 comes first."""
    fairness_key: str
    """Tasks with different keys, for example tenants, get equal shares of the queue."""
    fairness_weight: float
    """How much more than others this key gets."""
    delay: Seconds
    """The task does not start before this time has passed."""
    run_at: datetime.datetime
    """The task does not start before this time."""
    deadline: datetime.datetime
    """The task fails if it has not ended by this time."""
    timeout: Seconds
    """The longest time that one attempt may take."""
    max_attempts: int
    """How often the task is tried, instead of what its queue says."""
    state_refs: Sequence[str]
    """Keys of states that do not expire before the task has ended."""
    metadata: Mapping[str, Any]
    """Your own data about the task."""
    traceparent: str
    """A W3C trace context."""


class TaskOptions(_Options, total=False):
    """What you can say about a new task besides its queue and its payload."""

    type: str
    """The kind of task: the name of the worker's function."""
    depends_on: Sequence[str]
    """Ids of tasks that must end first, or refs of tasks that are submitted together with this
    one."""
    on_dependency_failure: Literal["fail", "run"]
    """What happens if one of these tasks fails. The default is "fail"."""
    idempotency_key: str
    """A second task with the same key is not stored, and you get the id of the first one."""


class ChildOptions(_Options, total=False):
    """What a function can say about a child besides its type and its payload."""

    queue: str
    """Another queue than that of the parent."""
    ignore: Sequence[str]
    """The fields of the payload that may differ from run to run, or "*" for all."""
    renamed_from: str
    """The name that earlier code has given this child."""
    new: bool
    """The child is submitted even if an earlier one with the same type and payload is unreached."""


class NewTask(TaskOptions, total=False):
    """A task that is submitted together with others."""

    payload: object
    """The input of the worker's function."""
    ref: str
    """A name by which the others can refer to this task in `depends_on`."""
    queue: str
    """Another queue than that of the others."""


class TaskSelection(TypedDict, total=False):
    """Which tasks to list, count or change. A task must match all fields."""

    queue: str
    status: str | Sequence[str]
    type: str
    tags: Sequence[str]
    agent_id: str
    """The worker that has the task, or had it last."""
    filter: Mapping[str, Any]
    """Conditions in the form of those for points. They see the fields of the task:
    `{"must": [{"key": "payload.user", "match": {"value": "ada"}}]}`."""


def selection_body(selection: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a selection of tasks in the form of the API."""
    for name, value in selection.items():
        if value is None or value == "":  # never select all tasks because a variable was not set
            raise ValueError(f"{name} is {value!r}: give what to select, or leave it out")
    return dict(selection)


def task_body(task: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a new task in the form of the API."""
    body = {name: value for name, value in task.items() if value is not None}
    for name in ("run_at", "deadline"):
        time = body.get(name)
        if isinstance(time, datetime.datetime):
            body[name] = time_text(time)
        elif isinstance(time, (int, float, datetime.timedelta)):  # the server would count from 1970
            raise TypeError(f"{name} is {time!r}, expected a datetime such as datetime.now() + timedelta(seconds=60)")
    if "delay" in body:
        body["delay_ms"] = milliseconds(body.pop("delay"))
    if "timeout" in body:
        body["timeout_seconds"] = whole_seconds(body.pop("timeout"))
    return body
