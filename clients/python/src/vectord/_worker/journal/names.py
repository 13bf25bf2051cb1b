"""The names under which steps are stored."""

from __future__ import annotations

import hashlib
import re

from ..cache import Stored

NAME_BYTES_MAX = 128
ASK_PREFIX = "ask "  # of the names of questions that the function has not named
GIVEN_UP = "(given up)"  # ends the name of the step that says so about another one
NOTE = "(context)"  # ends the name of a step that has the changes of another one; see `keepers`
HOLDS_GIVEN_UP = f"waiting for slow branches {GIVEN_UP}"  # see `Waiting.replay_without_holds`
WITHIN = " > "  # between the names of an outer step and of an inner one
INNER_NAME_BYTES_MAX = 100  # which leaves room for the names that are derived from it

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")


def digest(data: bytes) -> str:
    """Returns the short hash that all of vectord's libraries use for steps."""
    return hashlib.sha256(data).hexdigest()[:16]


def derived_name(name: str, end: str) -> str:
    """Returns the name of a step that belongs to another one."""
    whole = f"{name} {end}"
    return whole if len(whole.encode(errors="replace")) <= NAME_BYTES_MAX else f"{digest(ascii(name).encode())} {end}"


def is_unnamed_question(step: Stored) -> bool:
    own_name = step.name.rpartition(WITHIN)[2] if step.within else step.name
    return step.kind == "question" and own_name.startswith(ASK_PREFIX)


def is_name(name: object) -> bool:
    return isinstance(name, str) and not _CONTROL.search(name) and 0 < len(name.encode()) <= NAME_BYTES_MAX
