"""Describes what a run begins with, in digests that are equal in each replay and each process."""

# This module looks into values of any type.
# pyright: reportUnknownArgumentType=false, reportUnknownMemberType=false, reportUnknownVariableType=false

from __future__ import annotations

import contextvars
import dataclasses
import datetime
import decimal
import enum
import hashlib
import pathlib
import re
import uuid
from collections.abc import Iterator
from typing import Any

import pydantic_core
from pydantic_ai import (
    ModelMessage,
    RunContext,
    SystemPromptPart,
    TextPart,
    ToolCallPart,
    ToolReturnPart,
    UserPromptPart,
)

from .. import _snapshots
from .._adapters import parsed
from .._worker.journal.state import latest_step
from . import steps

DEPTH_MAX = 16  # to which deps are compared

_CLOCK = re.compile(r"(\d{4}-\d\d-\d\d[ T])?\d\d?:\d\d(:\d\d(\.\d+)?)?|\b\d{10}(\.\d+)?\b")
_LABELS = (str, bytes, int, type(None), enum.Enum, uuid.UUID, decimal.Decimal, pathlib.PurePath)
_READINGS = (float, datetime.datetime, datetime.time, datetime.timedelta)

given_instructions = contextvars.ContextVar[tuple[str, ...]]("vectord_run_instructions", default=())
"""The `instructions=` of the run that is about to begin, with the names of their functions."""


@dataclasses.dataclass(frozen=True)
class Start:
    """Running tasks depend on these fields, and on how they are computed."""

    agent: str
    model: str
    run_id: str
    """The digest of the caller's `run_id`, or ""."""
    prompt: str
    """With the history, and the instructions that were given to this run."""
    timeless_prompt: str
    """The same without times of day."""
    deps: str
    owner: str
    """The part of the deps that says for whom the run is: no times, and no lists or caches."""
    in_branch: bool
    """Its order among the runs means nothing. That also holds for a run with a `run_id`."""
    after: str
    """The step that its branch has reached before it."""
    version: str

    @classmethod
    def of(
        cls, agent: str, ctx: RunContext[Any], run_id: str | None, in_branch: bool, known_deps: dict[int, Any]
    ) -> Start:
        """`known_deps` keeps the first digests of each object, for runs in branches. The runs beside
        them may change it at any time."""
        prompt = _json([list(_said_in(ctx.messages)), given_instructions.get(), ctx.prompt])

        if id(ctx.deps) not in known_deps:
            parts = _snapshots.take(ctx.deps)
            whole, owner = (digest(_describe(ctx.deps, parts, (), whole=whole)) for whole in (True, False))
            known_deps[id(ctx.deps)] = ctx.deps, whole, owner
        _, whole, owner = known_deps[id(ctx.deps)]

        return cls(
            agent=agent,
            model=ctx.model.model_name,
            run_id="" if run_id is None else digest(run_id),
            prompt=digest(prompt),
            timeless_prompt=digest(_CLOCK.sub("", prompt)),
            deps=whole,
            owner=owner,
            in_branch=in_branch,
            after=latest_step.get(),
            version=steps.task().version,
        )

    @property
    def key(self) -> str:
        """Equal for a run and its replays."""
        job = self.run_id or f"{self.prompt} {self.deps} {self.model}"
        return f"{job} {self.agent}"

    def is_in_row_with(self, stored: Start) -> bool:
        """Reports whether neither run is in a branch. Unchanged code begins such runs in order."""
        return not (self.in_branch or stored.in_branch)

    def may_replace(self, stored: Start) -> bool:
        """Reports whether new code, a clock or other deps may have made this run of a stored one."""
        have_ids = bool(self.run_id and stored.run_id)
        if have_ids and (self.run_id != stored.run_id or self.agent == stored.agent):
            return False

        is_of_other_branch = self.in_branch and stored.in_branch and self.after != stored.after
        has_other_time = self.prompt != stored.prompt and self.timeless_prompt == stored.timeless_prompt
        if is_of_other_branch and self.version == stored.version and not has_other_time:
            return False

        has_changed = self.version != stored.version or self.is_in_row_with(stored)
        has_same_job = self.timeless_prompt == stored.timeless_prompt or have_ids
        if self.agent != stored.agent:  # it may have been renamed
            return has_changed and has_same_job

        # A branch may compute another prompt in each replay, for example from a search.
        return has_changed or has_same_job or self.in_branch

    def continues(self, stored: Start) -> bool:
        """Reports whether this run asks the same as a stored one, although their keys differ."""
        if (self.agent, self.prompt) != (stored.agent, stored.prompt):
            return False
        if self.model != stored.model:  # branches may ask several models the same
            return self.deps == stored.deps and self.is_in_row_with(stored)

        if self.deps == stored.deps:
            return True

        # With the same code, times and caches in the deps have changed by themselves. But another
        # branch may ask the same for somebody else.
        return self.is_in_row_with(stored) and (self.owner, self.version) == (stored.owner, stored.version)


@dataclasses.dataclass(frozen=True)
class Twin:
    """What else can differ between runs with the same key. It means nothing in another process."""

    start: Start
    request: object
    resources: list[object]

    @classmethod
    def of(cls, start: Start, ctx: RunContext[Any], request: object) -> Twin:
        """Describes a run before its first call of the model, which gets `request` beside the
        messages."""
        parts = [part for message in ctx.messages for part in message.parts]
        contents = [part.content for part in parts if isinstance(part, SystemPromptPart | ToolReturnPart)]
        return cls(start, (request, contents), _resources_of(ctx.deps))

    def must_not_swap_with(self, other: Twin) -> bool:
        if self is other or not (self.start.in_branch or other.start.in_branch):
            return False
        return self._traits() != other._traits()

    def _traits(self) -> object:
        return self.start.prompt, self.start.deps, self.start.model, self.request, list(map(id, self.resources))


def _said_in(history: list[ModelMessage]) -> Iterator[Any]:
    """Yields what the user, the model and tools have said. Ids and times differ between replays."""
    for part in (part for message in history for part in message.parts):
        if isinstance(part, UserPromptPart | TextPart):
            yield part.content
        elif isinstance(part, ToolCallPart):
            yield [part.tool_name, parsed(part.args)]
        elif isinstance(part, ToolReturnPart):
            yield part.model_response_str()


def _resources_of(deps: object) -> list[object]:
    """Returns the values in deps that no digest describes, such as clients and functions."""
    parts = _snapshots.take(deps)
    values = [deps, *(item for part in parts.values() for item in _items(part))]

    described = (*_LABELS, *_READINGS, datetime.date)
    return [value for value in values if id(value) not in parts and not isinstance(value, described)]


def _items(part: _snapshots.Part) -> list[Any]:
    return part.contents if isinstance(part.contents, list) else list(part.contents.values())


def _describe(value: Any, parts: _snapshots.Snapshot, outer: tuple[int, ...], *, whole: bool) -> Any:
    if isinstance(value, _READINGS):
        return str(value) if whole else ""
    if isinstance(value, (*_LABELS, datetime.date)):
        return ascii(str(value))

    is_collection = isinstance(value, (list, dict, set))
    is_left_out = is_collection and outer and not whole
    if is_left_out or id(value) not in parts or id(value) in outer or len(outer) == DEPTH_MAX:
        return ""

    def describe(item: Any) -> Any:
        return _describe(item, parts, (*outer, id(value)), whole=whole)

    contents = parts[id(value)].contents
    if isinstance(contents, list):
        return digest(list(map(describe, contents)))
    return digest(sorted((describe(key), describe(item)) for key, item in contents.items()))


def digest(value: object) -> str:
    return hashlib.sha256(_json(value).encode()).hexdigest()[:16]


def _json(value: object) -> str:
    return pydantic_core.to_json(value, bytes_mode="base64").decode()
