"""Notes how far a call of several requests has come, so that it can go on after an error."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from typing import Generic, TypeVar

from ._effects import Call, Resume
from .errors import Conflict, VectordError

R = TypeVar("R")

Limit = tuple[Sequence[int], int]
"""The size of each item of a call, and the largest sum of these sizes in one request."""


def batches(positions: Iterable[int], count_max: int, *limits: Limit) -> Iterator[list[int]]:
    """Divides the items at some positions into requests. An item beyond a limit gets its own."""
    batch: list[int] = []
    sums = [0] * len(limits)
    for i in positions:
        sums = [total + sizes[i] for total, (sizes, _) in zip(sums, limits, strict=True)]
        is_large = any(total > most for total, (_, most) in zip(sums, limits, strict=True))
        if batch and (len(batch) == count_max or is_large):
            yield batch
            batch, sums = [], [sizes[i] for sizes, _ in limits]
        batch.append(i)
    if batch:
        yield batch


class Progress(Generic[R]):
    """The state of each item of a call, by its position. The call and all its resumptions share it."""

    def __init__(self, items: Iterable[object], idempotency_key: str | None = None, *, repeatable: bool = True) -> None:
        """Without `repeatable`, the call cannot go on once an item may be stored."""
        self.items = list(items)
        self._repeatable = repeatable
        self.idempotency_key = idempotency_key
        self.stored: dict[int, R] = {}
        self._doubted: set[int] = set()  # an item stays unknown until it is stored, whatever refuses it later
        self._key_is_taken = False

    def results(self) -> list[R]:
        """Returns the results of all items, which must be stored."""
        return [self.stored[i] for i in range(len(self.items))]

    def missing(self, positions: Iterable[int]) -> list[int]:
        """Returns the positions of the items that must still be sent."""
        return [i for i in positions if i not in self.stored]

    def store(self, positions: Iterable[int], results: Iterable[R]) -> None:
        """Notes the results of items."""
        self.stored.update(zip(positions, results, strict=True))

    def doubt(self, positions: Iterable[int]) -> None:
        """Notes that items may be stored."""
        self._doubted.update(positions)

    def was_doubted(self, positions: Iterable[int]) -> bool:
        """Reports whether a failed attempt may have stored any of the items."""
        return not self._doubted.isdisjoint(positions)

    def _would_repeat(self) -> bool:
        return not self._repeatable and bool(self.missing(self._doubted))

    def lose_key(self) -> None:
        """Notes that another call has used the key. That call may have stored any missing item,
        also an unsent one, and this call cannot go on."""
        self._key_is_taken = True

    @contextlib.contextmanager
    def sending(self, positions: Iterable[int]) -> Generator[None]:
        """Surrounds the request for some items, and the notes of its response."""
        call, noted = Call(apart=True), False  # the server may accept a request, and refuse all its items
        try:
            with call:
                yield
            noted = True
        finally:
            if call.unknown or (call.accepted and not noted):
                self.doubt(positions)

    @contextlib.contextmanager
    def sending_batch(self, positions: Sequence[int]) -> Generator[None]:
        """Is `sending` for a request that lists its items. The server names them by their positions
        in that list, so its refusal gets a remark on where the list begins."""
        try:
            with self.sending(positions):
                yield
        except VectordError as error:
            if error.status is not None and positions[-1] >= len(positions):
                has_gaps = positions[-1] - positions[0] >= len(positions)
                gaps = ", and skip the stored items" if has_gaps else ""
                error.message += f" (positions in this message count from item {positions[0]}{gaps})"
                error.args = (error.message,)
            raise

    @contextlib.contextmanager
    def reported(self, go_on: Callable[[], object]) -> Generator[None]:
        """Surrounds all requests. Any exception that leaves it gets the progress, and `go_on` as its
        `resume`."""
        with Call() as call:
            try:
                if self._would_repeat():  # the resume() of an earlier error
                    raise Conflict("the call may have taken effect, and a repetition could take effect again")
                yield
            except BaseException as error:
                self._describe(error, go_on)
                raise
            finally:
                call.accepted = bool(self.stored)
                call.unknown = bool(self.missing(self._doubted))

    def _describe(self, error: BaseException, go_on: Callable[[], object]) -> None:
        missing = self.missing(range(len(self.items)))
        unknown = {i: self.items[i] for i in missing if self._key_is_taken or i in self._doubted}
        not_stored = {i: self.items[i] for i in missing if i not in unknown}
        vars(error).update(
            stored=dict(sorted(self.stored.items())),
            unknown=unknown,
            not_stored=not_stored,
            idempotency_key=self.idempotency_key,
            resume=None if self._key_is_taken or self._would_repeat() else Resume(go_on),
        )

        if len(self.items) > 1:
            advice = "The error's resume() goes on from there."
            if self._key_is_taken:
                advice = "Another call has used the key, so check what it has stored."
            elif self._would_repeat():
                advice = "A repetition could take effect again, so check what has changed."
            error.add_note(
                f"Of {len(self.items):,} items, {len(self.stored):,} are stored, {len(unknown):,} may be, "
                f"and {len(not_stored):,} are not. {advice}"
            )
