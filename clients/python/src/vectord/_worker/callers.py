"""Finds out from the call stack what Python does not tell: whether a step is called in a `finally`
block, and who cancels it. Also knows whether the caller blocks an event loop."""

from __future__ import annotations

import ast
import asyncio
import contextvars
import functools
import itertools
import linecache
import sys
import traceback
from types import FrameType
from typing import Any

blocks_loop = contextvars.ContextVar("vectord_blocks_loop", default=False)
"""An event loop stands still until the caller returns, so the caller must not wait for other steps."""


def in_finally() -> bool:
    """Reports whether a task's function, or one that it has called, is in a `finally` block.

    If its `try` block has ended without an error, only the source shows that. A file that has
    changed since its import no longer matches the positions of the calls.
    """
    frames = itertools.dropwhile(_is_ours, (frame for frame, _ in traceback.walk_stack(sys._getframe())))  # pyright: ignore[reportPrivateUsage]
    for frame in itertools.takewhile(lambda frame: not _is_ours(frame), frames):
        first, last, _, column = next(itertools.islice(frame.f_code.co_positions(), frame.f_lasti // 2, None))
        call = _calls_in_finally(frame.f_code.co_filename).get((last, column))
        if call is not None and call <= (first or 0):  # a `with` around the block may end there, too
            return True
    return False


@functools.lru_cache(maxsize=256)
def _calls_in_finally(file: str) -> dict[tuple[int | None, int | None], int]:
    """Returns the first lines of these calls, by the lines and columns at which they end."""
    try:
        tree = ast.parse("".join(linecache.getlines(file)))
    except (SyntaxError, ValueError):
        return {}
    blocks = (node.finalbody for node in ast.walk(tree) if isinstance(node, (ast.Try, ast.TryStar)))
    nodes = (node for block in blocks for statement in block for node in ast.walk(statement))
    calls = (node for node in nodes if isinstance(node, (ast.Call, ast.Await)))
    return {(call.end_lineno, call.end_col_offset): call.lineno for call in calls}


def _is_ours(frame: FrameType) -> bool:
    return _module(frame).startswith(("vectord._worker.", "asyncio."))


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


class StepEnd(asyncio.Future[None]):
    """The future for which the caller of a step waits. A task that is cancelled cancels it at once,
    so the canceller is still on the stack."""

    by_group = False
    """A task group has cancelled the caller, or somebody has passed on their own cancellation."""

    def cancel(self, msg: Any = None) -> bool:
        modules = (_module(frame) for frame, _ in traceback.walk_stack(sys._getframe(1)))  # pyright: ignore[reportPrivateUsage]
        cancellers = itertools.takewhile(lambda module: module.startswith(("asyncio.tasks", "asyncio.taskgroups", "anyio.")), modules)
        in_group = any(module.startswith(("asyncio.taskgroups", "anyio.")) for module in cancellers)
        self.by_group = in_group or isinstance(sys.exception(), asyncio.CancelledError)
        return super().cancel(msg)
