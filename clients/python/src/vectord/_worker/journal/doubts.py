"""Parks a task before an effect, if its replay may have mistaken one step for another."""

from __future__ import annotations

import asyncio
import collections
import itertools
import time
from collections.abc import Callable, Collection, Iterable

from .. import callers, signatures
from ..cache import Stored
from ..pauses import Pause, Pauses, is_at_rest
from ..signatures import Signature
from . import turns as turns_module
from .names import WITHIN
from .state import RunState
from .turns import POLL_SECONDS, Operation, Turns

Loop = asyncio.AbstractEventLoop | None

CHILD = b"child"
"""Stands for the shown input of a child, which has none."""


class Doubts(RunState):
    """Compares the steps that a function reaches with those that it has stored."""

    def stored_name(self, name: str, renamed_from: str | None) -> str:
        """Returns the name under which the caller's step is stored, or will be."""
        name = self.full_name(name)
        if renamed_from is None or not self._stored:
            return name
        names = name, self.full_name(renamed_from), renamed_from  # the last one has moved from another function
        return next((one for one in names if one in self._stored), name)

    def needs_signature(self, name: str) -> bool:
        """Reports whether the caller's step is compared. An adapter has a rule of its own."""
        if self.is_adapters():
            return False
        stored = self._stored.get(name) if isinstance(name, str) else None  # pyright: ignore[reportUnnecessaryIsInstance]
        return stored is None or not self._is_paid(stored) or bool(stored.signature)

    def compare(self, name: str, signature: Signature | None) -> None:
        """Parks the task if the same code gives a step that was paid for another input."""
        if signature is not None and signature.is_new:
            self._declared_new.add(name)

        stored = self._stored.get(name) if isinstance(name, str) else None  # pyright: ignore[reportUnnecessaryIsInstance]
        if signature is None or stored is None or not self._is_paid(stored):
            return
        if not signatures.inputs_differ(stored.signature, signature.text):
            return

        self._mismatched.add(name)
        if stored.version == self.version:
            self.park(
                f"the step {name!r} has another input than in the run that has stored it, although the code is the same. "
                "Make its input the same in each run: sort sets, and get times and random values from a step. "
                f"If a difference is harmless, leave that argument out with ignore=[…] (of {', '.join(signature.arguments)}). "
                "If a rerun has changed an earlier step, rerun this one too",
                name,
            )

    def until_beginning(self, operation: Operation, signature: Signature | None, shown: bytes | None, loop: Loop) -> Pauses:
        """Yields the pauses before a function step or a child begins. `shown` is its input as the
        server shows it."""
        turns, name = operation.turns, operation.name
        takes_turns = not callers.blocks_loop.get()
        if takes_turns and turns.has_stored():
            yield from turns.until_beginning(operation, loop)
        if name in self._stored or name in self._given_up or self.leased.undoing:
            return

        changes = turns.changes
        if signature is not None and not signature.is_new and self._stored:
            yield from self._until_twins_are_reached(operation, signature.text, shown, loop)
            yield from self._until_moved_twins_are_reached(operation, signature.text, loop)
        if turns.peers is not None:
            yield from self._until_order_is_harmless(operation, signature.text if signature else signatures.OF_ADAPTER, loop)
        if takes_turns and changes != turns.changes:
            yield from turns.until_beginning(operation, loop)

    def until_outcome(self, operation: Operation, loop: Loop) -> Pauses:
        """Returns the pauses before the function gets the outcome of an operation."""
        turns = operation.turns
        if callers.blocks_loop.get() or ((loop is None or is_at_rest(loop)) and turns.takes_at_once(operation)):
            return ()
        return turns.until_outcome(operation, loop, self._is_over)

    def unreached(self) -> list[Stored]:
        """Returns the stored steps of the caller's function that this run has not reached."""
        return list(self.turns().unreached.copy().values())

    def until_reached(self, names: Iterable[str], message: str, loop: Loop, step: str = "") -> Pauses:
        """Yields the pauses until this run has reached stored steps of the caller's function. If it
        does not, the task is parked with the message."""
        turns, missing = self.turns(), list(names)

        def is_done() -> bool:
            while missing and missing[-1] not in turns.unreached:
                missing.pop()
            return not missing

        yield from self._until(turns, is_done, loop)
        if not is_done():
            self.park(message, step)

    def _until(self, turns: Turns, is_done: Callable[[], bool], loop: Loop) -> Pauses:
        """Yields pauses until a condition holds, or the function has stopped making progress."""
        since = time.monotonic()
        while not is_done():
            self._refuse_beginning()
            if turns.is_idle() and turns.stalled_seconds(since) > turns_module.PATIENCE_SECONDS:
                return
            yield Pause(loop, POLL_SECONDS)

    def _until_twins_are_reached(self, operation: Operation, signature: str, shown: bytes | None, loop: Loop) -> Pauses:
        """A new step with the function and the input of an unreached one may be that step."""
        turns, name = operation.turns, operation.name
        twins = self._twins(turns, signature, shown)
        if not twins:
            return

        def refuse_mismatch() -> None:
            for twin in twins:
                if twin.name in self._mismatched:
                    self.park(_taken_message(name, twin.name), name)

        refuse_mismatch()
        missing = [twin for twin in twins if twin.name in turns.unreached]
        if missing:
            message = _renamed_message(name, missing[0].name, missing[0].name.rpartition(WITHIN)[2])
            if all(self._is_gone(twin, turns) for twin in missing):
                self.park(message, name)
            yield from self.until_reached([twin.name for twin in missing], message, loop, name)
            refuse_mismatch()

    def _until_moved_twins_are_reached(self, operation: Operation, signature: str, loop: Loop) -> Pauses:
        """New code may have moved a step into an outer step, or out of one."""
        if self._of_other_code is None:
            others = collections.defaultdict[str, list[Stored]](list)
            for step in self._stored.values():
                if step.version != self.version and signatures.has_whole_input(step.signature) and self._is_paid(step):
                    others[step.signature].append(step)
            self._of_other_code = others

        level = self.current_step() or ""
        twins = [step for step in self._of_other_code.get(signature, ()) if step.within != level]
        yield from self._until(operation.turns, lambda: all(map(self._is_passed, twins)), loop)
        for twin in itertools.filterfalse(self._is_passed, twins):
            self.park(_renamed_message(operation.name, twin.name, twin.name), operation.name)

    def _is_passed(self, step: Stored) -> bool:
        """Reports whether this run has reached a step, or skips it with a step around it."""
        if step.name in self._used or step.name in self._given_up:
            return True

        outer = self._stored.get(step.within)
        while outer is not None:
            if outer.signature == signatures.SKIPPABLE or (outer.ended and outer.name in self._used):
                return True
            outer = self._stored.get(outer.within)
        return False

    def _twins(self, turns: Turns, signature: str, shown: bytes | None) -> Collection[Stored]:
        """Returns the steps of the caller's function that were paid for, and may be a new step."""
        if not turns.unreached and not self._mismatched:
            return ()

        twins = [step for step in turns.with_signature(signature) if self._is_paid(step)]
        if not signatures.has_whole_input(signature):
            # The steps may differ in what the digest lacks. So they do if the code shares a function.
            is_shared = any(step.name not in turns.unreached and step.name not in self._mismatched for step in twins)
            twins = [] if is_shared else [step for step in twins if step.version != self.version]

        # The first release has stored no signatures.
        kind = "task" if shown is CHILD else "function"
        earlier = (step for step in turns.with_signature("") if step.kind == kind and self._is_paid(step))
        return twins + [step for step in earlier if shown is CHILD or bytes(step.input) == (shown or b"")]

    def _is_gone(self, twin: Stored, turns: Turns) -> bool:
        """Reports whether it is clear without waiting that no other branch will reach a step."""
        return bool(twin.signature) and twin.version != self.version and not turns.is_in_group(twin)

    def _until_order_is_harmless(self, operation: Operation, signature: str, loop: Loop) -> Pauses:
        """Outcomes have left their order. That was harmless if the run still reaches all its steps.

        A step with the function of a missing one is another part of the same fan-out. It must not
        wait, because it may hold the permit that the missing one needs.
        """
        turns = operation.turns
        if signatures.function_in(signature) in (turns.peers or ()):
            return

        own = (step for step in self.unreached() if step.version == self.version and step.signature != signatures.SKIPPABLE)
        missing = [step.name for step in own if self._is_paid(step)]
        if missing:
            message = (
                f"the step {operation.name!r} is new, but the replay has left the order of the earlier runs, and has not "
                f"reached {missing[0]!r}. Put all that is slow or differs from run to run into steps"
            )
            yield from self.until_reached(missing, message, loop, missing[0])

    def _is_paid(self, step: Stored) -> bool:
        """Reports whether a step has had its effect, or inner steps that may have had theirs."""
        if step.kind != "function":
            return step.kind == "task"
        return step.ended or (self.known is not None and step.name in self.known.inner)

    def _is_over(self) -> bool:
        """Reports whether no step can begin in the caller's function any more."""
        return self.cancelled.is_set() or self._ended or self.misfit is not None or self.is_suspended()


def _renamed_message(name: str, old: str, old_in_code: str) -> str:
    return (
        f"the new step {name!r} has the function and the input of {old!r}, which the replay has not reached. "
        f"If it was renamed, give it renamed_from={old_in_code!r}. If both must run, give it new=True"
    )


def _taken_message(name: str, old: str) -> str:
    return (
        f"the new step {name!r} has the function and the input with which {old!r} has run, and that step has another "
        "input now. Name steps by what they work on, and not by their positions. If it must run again, give it new=True"
    )
