"""What a function sees of its task, whether the function is async or not."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import inspect
import sys
import threading
import typing
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, NoReturn, Unpack

import msgspec

from .. import _json, _scope, errors, models
from .._memories import Dedup, MemoryOptions, memory_body
from .._options import TaskOptions, task_body
from .._redaction import Redactor
from .._scope import Level
from .._values import Decode
from . import outcomes, signatures
from .cache import Stored
from .journal import Journal, is_cleaning_up
from .journal.names import digest
from .journal.state import Step
from .journal.turns import Operation
from .keepers import Keeper
from .outcomes import Leased, Outcome
from .policy import StepPolicy
from .signatures import Signature
from .waiter import Ended, Open, Waiter

PROGRESS_BYTES_MAX = 16 << 10
LINGER_SECONDS = 0.05
"""How long a wait in a function's helper thread or asyncio task lets the other helpers reach their
next step, before it suspends them all."""

SHORT_BACKOFF_SECONDS = 3.0
"""The longest backoff for which a step keeps its worker. A replay would cost more."""

Report = Callable[[Leased, bytes], None]


class StepCall(NamedTuple):
    """The function of a step with its arguments, and what is known about its result."""

    run: Callable[[], Any]
    decode: Decode | None
    converts: bool
    policy: StepPolicy
    keepers: Sequence[Keeper]


class BaseTask:
    """What RunningTask and AsyncRunningTask have in common."""

    def __init__(self, journal: Journal, report: Report) -> None:
        self._journal = journal
        self._leased = journal.leased
        self._report = report
        self._waiter = Waiter(journal)
        self._tasks: dict[str, list[msgspec.Raw]] = {}
        self._memories: dict[str, Any] | None = None
        self._thread = threading.get_ident()  # in which the function runs
        self._flow = asyncio_task()  # in which the function runs, if it is async
        self.cancelled = journal.cancelled
        """Set when nobody wants the result any more. The function is also interrupted."""

    @property
    def id(self) -> str:
        """The id of the task."""
        return self._leased.task_id

    @property
    def queue(self) -> str:
        """The queue of the task."""
        return self._leased.queue

    @property
    def type(self) -> str:
        """The type with which the task was submitted."""
        return self._leased.type

    @property
    def text(self) -> str:
        """What the task is about, if it was submitted with a `text`."""
        return self._leased.text

    @property
    def attempt(self) -> int:
        """How often the task was handed out so far, with this time, and also after waits."""
        return self._leased.attempt

    @property
    def version(self) -> str:
        """The version of the worker that runs the function now."""
        return self._journal.version

    @property
    def lease_id(self) -> str:
        """A fencing token: later holders of the task have greater ones (they sort as text)."""
        return self._leased.lease_id

    @property
    def fairness_key(self) -> str:
        """The tenant of the task, or "". Unlike the payload, a tenant's token cannot forge it."""
        return self._leased.fairness_key

    @property
    def metadata(self) -> Mapping[str, Any]:
        """The metadata with which the task was submitted."""
        return self._leased.metadata or {}

    @property
    def parents(self) -> Sequence[models.Parent]:
        """The tasks on which this one depends, with their results."""
        return self._leased.parents or ()

    @property
    def parent_id(self) -> str | None:
        """The task that has called or submitted this one."""
        return self._leased.parent_id

    @property
    def run_id(self) -> str:
        """The id of the first task of the run to which this one belongs."""
        return self._leased.run_id or self._leased.task_id

    @property
    def current_step(self) -> str | None:
        """The name of the step in whose function the caller runs, or None outside of steps."""
        return self._journal.current_step()

    @property
    def can_have_steps(self) -> bool:
        """Whether the caller's steps are stored. That is so outside of steps, in a tool of an agent,
        and in any other step whose policy says `has_steps`."""
        return not self._journal.in_plain_step()

    @property
    def in_branch(self) -> bool:
        """Whether the caller is a helper thread or an asyncio task of the function, or of the step
        around it. Branches may reach their steps in another order in each run, so a counter cannot
        name their steps."""
        outer = self._journal.outer_step()
        if outer is None or outer.trying is None:
            return self._is_helper()
        return outer.trying.flow != _flow()

    def _is_helper(self) -> bool:
        """Reports whether the caller runs beside the task's function."""
        return threading.get_ident() != self._thread or asyncio_task() is not self._flow

    @property
    def idempotency_key(self) -> str:
        """A key for the current step that is the same in each try. Give it to outside services,
        so that a step which is repeated after a crash has its effect once."""
        step = self._journal.current_step()
        if step is None:
            raise RuntimeError("only a step has an idempotency key: read it inside the step's function")
        return f"{self.id}-{digest(step.encode())}"

    def has_step(self, name: str) -> bool:
        """Reports whether the task has a step, a wait or a child of this name, ended or not. New
        code tells by it where old code has been."""
        return self._journal.has(self._journal.full_name(name))

    def park(self, reason: str) -> NoReturn:
        """Ends the function, because its code cannot continue the stored steps. The task then waits
        for a worker of another version, or for a rerun."""
        self._journal.park(str(reason))

    def progress(self, value: object) -> None:
        """Stores how far the task is: any JSON up to 16 KiB. Others see it in
        `client.tasks.get`."""
        data = outcomes.encode_within(value, PROGRESS_BYTES_MAX, "the progress")
        if self._journal.is_open():
            self._report(self._leased, data)

    def log(self, text: str, level: Level = "info") -> None:
        """Adds a line to the task's log, which keeps its first 4 KiB.

        Records of the `logging` module get there too, if their logger's level lets them pass. In a
        thread that the function has started, that works only inside steps.
        """
        if level not in typing.get_args(Level):
            raise ValueError(f"level is {level!r}, expected debug, info, warning or error")

        self._journal.log(Redactor(sys.exception(), text).redact(str(text)), level)

    def retract(self, step: str | None = None) -> None:
        """Takes back all that a step has streamed, by default the caller's own. Readers drop it, and
        those who come later never get it. The step may have ended, also in an earlier run."""
        journal = self._journal
        journal.retract(journal.current_step() if step is None else journal.full_name(step))

    def submit(
        self, queue: str, payload: object = None, *, ref: str | None = None, **options: Unpack[TaskOptions]
    ) -> None:
        """Submits a task together with the result of this one: both are stored, or neither.

        `depends_on` of a later one can name the `ref` of an earlier one in the same queue.
        """
        self._refuse_in_step("submit")

        task = task_body({"payload": payload, "ref": ref, **options})
        self._tasks.setdefault(queue, []).append(self._encode_now(task))

    def remember(
        self, text: str, *, collection: str, dedup: Dedup | None = None, **options: Unpack[MemoryOptions]
    ) -> None:
        """Stores a memory together with the result of this task: both, or neither.

        All memories of a task go to the same collection, with the same `dedup`.
        """
        self._refuse_in_step("remember")

        memory = self._encode_now(memory_body({"text": text, **options}))
        action = None if dedup is None else {"action": dedup}

        if self._memories is None:
            self._memories = {"collection": collection, "memories": []}
            if action is not None:
                self._memories["dedup"] = action
        elif (collection, action) != (self._memories["collection"], self._memories.get("dedup")):
            first = self._memories["collection"]
            raise ValueError(f"this task already remembers something in {first!r}: use the same collection and dedup")

        self._memories["memories"].append(memory)

    def _encode_now(self, body: object) -> msgspec.Raw:
        """Encodes what is stored with the result, because the function may change its values later."""
        try:
            return msgspec.Raw(_json.encode(body))
        except _json.ENCODE_ERRORS as e:
            self._journal.reject("invalid_result", f"the task or memory cannot be stored: {e}")

    def _refuse_in_step(self, call: str) -> None:
        if (step := self._journal.current_step()) is not None:
            message = f"task.{call} inside the step {step!r} would be lost when a later run skips that step"
            self._journal.reject("nested_step", message, step)

    def completed(self, result: object) -> Outcome:
        """For the worker: returns the outcome with the result and all that is stored with it."""
        return outcomes.completed(self._leased, result, self._tasks, self._memories)

    def function_ended(self, error: BaseException | None) -> None:
        """For the worker: the function has returned, or raised this error."""

    def _reach(
        self, name: str, function: object, args: Sequence[Any], kwargs: Mapping[str, Any], policy: object
    ) -> tuple[Operation, Signature | None]:
        """Checks the arguments of a step, and opens its operation."""
        if not callable(function):
            got = function.__class__.__name__
            if inspect.iscoroutine(function):
                function.close()
            message = f"the step {name!r} got a {got}, expected a function: write task.step({name!r}, f, x), not f(x)"
            self._journal.reject("invalid_step", message)

        if not isinstance(policy, StepPolicy):
            message = f"the policy of the step {name!r} is no vectord.StepPolicy: use functools.partial to pass it on"
            self._journal.reject("invalid_step", message)

        journal = self._journal
        name, signature = journal.stored_name(name, policy.renamed_from), None
        if journal.needs_signature(name):
            signature = signatures.of_call(self.id, function, args, kwargs, policy.ignore, is_new=policy.new)
            journal.compare(name, signature)
        return journal.reach(name), signature

    def _begin(
        self, operation: Operation, signature: Signature | None, shown: bytes | None, policy: StepPolicy
    ) -> Stored | Step:
        """Begins a step, unless it has ended or is in a backoff."""
        step = self._journal.begin(operation, undo=policy.undo or is_cleaning_up())
        if isinstance(step, Step):
            step.input = shown
            if signature is not None:
                step.signature = signature.text
            else:
                step.signature = signatures.SKIPPABLE if self._journal.may_be_skipped() else signatures.OF_ADAPTER
            self._journal.began_in_branch |= self._leased.undoing and self._is_helper()
        return step

    def _await_wait(self, open_wait: Callable[[], Open | Ended]) -> tuple[Operation, Open | Ended]:
        """Reaches a wait, and opens its operation."""
        turns = self._journal.turns()
        with turns.arrival():
            try:
                wait = open_wait()
            except errors.Stopped as stopped:
                if not self._leased.undoing:
                    raise
                return turns.await_stop(), Ended(None, functools.partial(_raise, stopped))

            if isinstance(wait, Open):
                return turns.await_wait(wait.names[0], None), wait
            return turns.await_wait(wait.step.name if wait.step else "", wait.step), wait

    def _begin_try(self, step: Step, policy: StepPolicy) -> contextvars.Token[_scope.Scope | None]:
        trying = self._journal.begin_try(step, _flow() if policy.has_steps else None)
        return _scope.current.set(_scope.Scope(self._journal, self, trying))

    def _deliver(self, step: Step) -> Any:
        """Returns the result of a step that has just ended, or raises its error."""
        assert step.outcome is not None
        value = step.value
        step.value = None

        if step.outcome.status == "completed":
            return value
        return self._journal.outcome(step.outcome, None, cause=value)


def timeout_error(step: Step, seconds: float) -> TimeoutError:
    return TimeoutError(f"the step {step.name!r} took longer than its timeout of {seconds:g} s")


def _raise(error: BaseException) -> NoReturn:
    raise error


def _flow() -> object:
    return threading.get_ident(), asyncio_task()


def asyncio_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # this thread runs no event loop
        return None
