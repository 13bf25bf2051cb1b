"""Sends the chunks and the log lines of a run."""

from __future__ import annotations

import asyncio
import typing
from typing import Any, Literal

import msgspec

from ... import _json, _scope, errors
from ..._scope import Level
from .. import outcomes
from ..sender import Entry, Signal
from .names import NAME_BYTES_MAX, is_name
from .state import RunState

CHUNK_BYTES_MAX = 64 << 10
LINE_BYTES_MAX = 4 << 10
UNSENT_BYTES_MAX = 1 << 20
"""Beyond this, `stream` waits for the server, and log lines are dropped."""

ChunkType = Literal["chunk", "tool_call", "tool_result"]


class Output(RunState):
    """Puts output into the outbox, with the step that it belongs to."""

    def stream(
        self, chunk: object, source: str | None, kind: ChunkType, loop: asyncio.AbstractEventLoop | None
    ) -> Signal | None:
        """Sends a chunk. Returns a signal to wait for if too much is unsent."""
        item: dict[str, Any] = {"chunk": msgspec.Raw(outcomes.encode_within(chunk, CHUNK_BYTES_MAX, "the chunk"))}
        if source is not None:
            if not is_name(source):
                raise ValueError(
                    f"source is {source!r}, expected 1 to {NAME_BYTES_MAX} bytes without control characters"
                )
            item["source"] = source
        if kind != "chunk":
            if kind not in typing.get_args(ChunkType):
                raise ValueError(f"type is {kind!r}, expected chunk, tool_call or tool_result")
            item["type"] = kind

        self._refuse_fork()
        if self.is_suspended() and self.current_step() is None:
            raise errors.Suspended
        if not self._output(item):
            raise errors.Stopped
        return self.outbox.flush(loop) if self.outbox.unsent_bytes > UNSENT_BYTES_MAX else None

    def retract(self, step: str | None) -> None:
        """Takes back the chunks of a step, or with None, the chunks outside of steps."""
        if step is not None and not is_name(step):
            raise ValueError(f"{step!r} cannot be the name of a step")

        self._refuse_fork()
        self.outbox.add(Entry("output", _json.encode({"type": "attempt", "step": step or ""})))

    def log(self, text: str, level: Level) -> None:
        """Sends a log line, unless an earlier run has sent it, too much is unsent or the lease has
        ended."""
        scope = _scope.current.get()
        trying = scope.trying if scope is not None else None
        if not self.is_open() or (trying.abandoned if trying is not None else self._replays > 0):
            return
        if self.outbox.unsent_bytes > UNSENT_BYTES_MAX:
            self._dropped_lines += 1
            return
        self._note_dropped_lines()
        self._output({"log": outcomes.cut(text, LINE_BYTES_MAX) or " ", "level": level})

    def _note_dropped_lines(self) -> None:
        if self._dropped_lines:
            count, self._dropped_lines = self._dropped_lines, 0
            self._output({"log": f"{count} log lines were dropped, because they came too fast", "level": "warning"})

    def _output(self, item: dict[str, Any]) -> bool:
        if (step := self.current_step()) is not None:
            item["step"] = step
        return self.outbox.offer(Entry("output", _json.encode(item)))
