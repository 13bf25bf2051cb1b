"""Keeps what a step within a tool does to the context of an agent, because a replay skips that step.

The result of such a step belongs to the program. So the changes go into a note: a step of their
own, which is sent before that result. A crash may come between the two, and a rerun may repeat the
step. So notes are numbered, and the last one counts.
"""

from __future__ import annotations

import contextlib
import contextvars
from collections.abc import Awaitable, Generator, Sequence
from typing import Any, Protocol

from .cache import Stored
from .journal import Journal
from .journal.state import Step


class Recording(Protocol):
    stored: list[Any]
    """The changes as JSON, once the block has ended."""


class Keeper(Protocol):
    """Follows one context. An error in a block undoes its changes."""

    def recording(self, *, is_step: bool) -> contextlib.AbstractContextManager[Recording]: ...

    async def record(self, call: Awaitable[Any], *, is_step: bool) -> tuple[Any, list[Any]]: ...

    def apply(self, changes: list[Any]) -> None: ...


around = contextvars.ContextVar[tuple[Keeper, ...]]("vectord_keepers", default=())
"""Those of the tools in which the caller runs."""


def of_caller(journal: Journal) -> Sequence[Keeper]:
    """Returns the keepers for a step of the caller. An adapter stores the changes of its own steps."""
    keepers = around.get()
    return () if not keepers or journal.is_adapters() else keepers


async def keep(journal: Journal, step: Step, keepers: Sequence[Keeper], call: Awaitable[Any]) -> Any:
    """Awaits the function of a step."""
    for keeper in keepers:
        call = keeper.record(call, is_step=True)

    result, changes = await call, list[Any]()
    for _ in keepers:
        result, of_keeper = result
        changes.insert(0, of_keeper)
    journal.store_note(step, changes)
    return result


@contextlib.contextmanager
def keeping(journal: Journal, step: Step, keepers: Sequence[Keeper]) -> Generator[None]:
    """Like `keep`, for a function that blocks."""
    with contextlib.ExitStack() as stack:
        recordings = [stack.enter_context(keeper.recording(is_step=True)) for keeper in keepers]
        yield
    journal.store_note(step, [recording.stored for recording in recordings])


def restore(journal: Journal, step: Stored) -> None:
    """Makes the changes of a step that has completed earlier."""
    if (keepers := of_caller(journal)) and step.status == "completed":
        for keeper, changes in zip(keepers, journal.last_note(step.name), strict=False):
            keeper.apply(changes)
