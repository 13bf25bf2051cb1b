"""The things for which `task.first` can wait."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from typing import Any, Literal, ClassVar, NamedTuple

from .. import _json


@dataclasses.dataclass(frozen=True)
class Child:
    """A task that `spawn` has submitted. `gather` or `first` waits for it."""

    id: str
    name: str
    """The name of its step."""
    returns: Any = None
    """The type of its result; None: plain JSON."""


Audience = Literal["staff", "customer"]

Details = Mapping[str, Mapping[str, Literal["string", "object"]]]
"""The fields that an answer may add to each choice, with their types."""


@dataclasses.dataclass(frozen=True)
class Ask:
    """The answer to a question, as in `task.ask`."""

    question: object
    _: dataclasses.KW_ONLY
    choices: Sequence[str] | None = None
    details: Details | None = None
    audience: Audience | None = None
    returns: Any = None


@dataclasses.dataclass(frozen=True)
class Receive:
    """The next message of a topic, as in `task.receive`."""

    topic: str = "default"
    _: dataclasses.KW_ONLY
    returns: Any = None


@dataclasses.dataclass(frozen=True)
class Sleep:
    """The end of a time, as in `task.sleep`."""

    duration: _json.Seconds
    returns: ClassVar[Any] = None


Wait = Child | Ask | Receive | Sleep


class First(NamedTuple):
    """The thing that has come first."""

    key: str
    """Its keyword in the call of `task.first`."""
    value: Any
    """The answer, the message or the child's result. None for a Sleep."""
