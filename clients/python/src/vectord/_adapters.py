"""What the adapters for agent frameworks have in common.

A replay runs the framework's loop again, and after a deployment that loop may decide otherwise: a
tool needs no approval any more, or accepts arguments that it had refused. So before a tool's step
begins, an adapter looks at the steps that the task has. A question about the call still counts, and
a call in a turn that is over parks the task.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
from typing import Any

from . import Fail

CHOICES = ("approve", "deny")
NAME_BYTES_MAX = 128


def fitted(name: str) -> str:
    """Returns a name that a step may have, although the names of agents and tools are long."""
    if name.isprintable() and len(name.encode()) <= NAME_BYTES_MAX:
        return name
    digest = hashlib.sha256(ascii(name).encode()).hexdigest()[:12]
    return f"{ascii(name)[1 : NAME_BYTES_MAX - len(digest)]} {digest}"


def parsed(arguments: Any) -> Any:
    """Returns the arguments of a tool call, which may still be JSON."""
    with contextlib.suppress(ValueError):  # the tool will tell the model
        return json.loads(arguments or "{}") if isinstance(arguments, str | None) else arguments
    return arguments


def arguments_digest(arguments: Any) -> str:
    """Returns the end of the name of a tool's step. After a rerun, the model may ask for other
    arguments at the same place, and that call must get another idempotency key."""
    return hashlib.sha256(json.dumps(parsed(arguments), sort_keys=True, default=str).encode()).hexdigest()[:6]


def late_call(step: str) -> str:
    """Returns the reason to park a task whose replay would call a tool in a turn that is over."""
    return f"the step {step!r} would call a tool now, although the agent has gone on without that call"


def lost_call(step: str) -> str:
    """Returns the reason to park a task whose replay has skipped a stored call. The model would
    read that the call has failed, and might make it again."""
    return f"the step {step!r} has called a tool that is gone, or that now refuses this call"


def unsupported(message: str) -> Fail:
    """Returns the error for something that a replay could not reproduce."""
    return Fail(message, code="not_durable")
