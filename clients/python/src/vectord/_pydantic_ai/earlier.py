"""Reads the earlier format of runs, which begin with a step such as "agent run #3: start".

That step has digests of the run's input, and its number among the runs of its agent. Only a run with
the same digests continues it.
"""

from __future__ import annotations

import datetime
import decimal
import enum
import hashlib
import pathlib
import re
import uuid
from typing import Any, NamedTuple

import msgspec
import pydantic_core
from pydantic_ai import RunContext

from .. import _snapshots
from .._calls import Call, numbered
from . import steps

DEPTH_MAX = 16  # to which deps are compared

_START = re.compile(r"agent run( #\d+)?: start$")
_READINGS = (float, datetime.datetime, datetime.time, datetime.timedelta)
_LABELS = (str, bytes, int, type(None), enum.Enum, uuid.UUID, decimal.Decimal, pathlib.PurePath, datetime.date)


class Start(NamedTuple):
    step: str
    label: str
    """The name of the step within its outer step."""
    number: int
    fields: dict[str, Any]


def unreached_starts() -> list[Start]:
    starts: list[Start] = []
    for step in steps.task()._journal.unreached():  # pyright: ignore[reportPrivateUsage]
        if (match := _START.search(step.name)) and (stored := msgspec.json.decode(step.result)):
            starts.append(Start(step.name, match[0], stored["number"], stored["start"]))
    return sorted(starts, key=lambda start: start.number)


async def continued(call: Call, starts: list[Start], ctx: RunContext[Any], run_id: str | None, prompt: str) -> str:
    """Returns the name of the stored run that a call continues, or ""."""
    if not starts:
        return ""

    wanted = {"agent": call.identity.agent, "run_id": digest(run_id) if run_id else ""}
    if not run_id:
        deps = _describe(ctx.deps, _snapshots.take(ctx.deps), ())
        wanted |= {"prompt": digest(prompt), "deps": digest(deps), "model": ctx.model.model_name}

    for start in starts:
        name = numbered(call.identity.agent, start.number)
        if wanted.items() <= start.fields.items() and name not in call.level.prefixes:
            call.adopt(name)
            await steps.step(start.label, _stored)
            return name
    return ""


async def _stored() -> Any:
    """Never runs, because the task has the step."""


def _describe(value: object, parts: _snapshots.Snapshot, outer: tuple[int, ...]) -> str:
    if isinstance(value, _READINGS):
        return str(value)
    if isinstance(value, _LABELS):
        return ascii(str(value))
    if id(value) not in parts or id(value) in outer or len(outer) == DEPTH_MAX:
        return ""

    def describe(item: object) -> str:
        return _describe(item, parts, (*outer, id(value)))

    contents: list[object] | dict[object, object] = parts[id(value)].contents
    if isinstance(contents, list):
        return digest(list(map(describe, contents)))
    return digest(sorted((describe(key), describe(item)) for key, item in contents.items()))


def digest(value: object) -> str:
    return hashlib.sha256(as_json(value).encode()).hexdigest()[:16]


def as_json(value: object) -> str:
    return pydantic_core.to_json(value, bytes_mode="base64").decode()
