"""What the library does in a program that the command `vectord replay` has started."""

from __future__ import annotations

import os
import re

VARIABLE = "VECTORD_REPLAY_URL"
"""Has the URL of the command's stand-in for the server. It overrides every address."""

TRACE_PATH = "/replay/trace"
"""The route at which a worker tells the stand-in what a run has done with the stored steps."""

_TEAM = re.compile(r"[^/]/teams(/[^/]+)$")


def is_active() -> bool:
    """Reports whether the command has started this program."""
    return bool(os.environ.get(VARIABLE))


def redirect(url: str) -> str:
    """Returns the stand-in's URL for the URL of a server. It keeps the team."""
    team = _TEAM.search(url)
    return os.environ[VARIABLE] + (f"/teams{team[1]}" if team else "")
