"""The task that a function works on."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import dataclasses
import functools
import inspect
import itertools
import sys
import threading
import time
import typing
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, NoReturn, TypeVar, Unpack, overload

import msgspec

from .. import _json, _scope, errors, models
from .._memories import Dedup, MemoryOptions, memory_body
from .._options import ChildOptions, TaskOptions, task_body
from .._redaction import Redactor
from .._values import Decode, decoder
from . import callers, inputs, outcomes
from .awaiting import Calls, Pending
from .cache import Stored
from .decoders import result_decoder
from .interrupter import Interrupter
from .journal import Journal, Step, derived_name, digest, is_cleaning_up
from .logs import Level
from .outcomes import Leased, Outcome
from .policy import DEFAULT, StepPolicy
from .sender import Entry, Signal
from .waits import Ask, Child, First, Receive, Sleep, Wait

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

PROGRESS_BYTES_MAX = 16 << 10
LINGER_SECONDS = 0.05
"""How long a wait in a function's helper thread or asyncio task lets the other helpers reach their
next step, before it suspends them all."""

CANCELLATION_SLACK_SECONDS = 5.0
"""How much longer than in the first run it may take until a step is cancelled again."""

SHORT_BACKOFF_SECONDS = 3.0
"""The longest backoff for which a step keeps its worker. A replay would cost more."""

TYPE_ATTRIBUTE = "_vectord_type"  # in which `Worker.task` notes the type of a function's tasks

Report = Callable[[Leased, bytes], None]


def current_task() -> RunningTask | AsyncRunningTask | None:
    """Returns the task of the worker's function in which the caller runs, or None outside of one.

    An async function has an AsyncRunningTask, unless it takes a RunningTask.
    """
    scope = _scope.current.get()
    return typing.cast(Any, scope.task) if scope is not None and scope.journal.is_open() else None


class _Call(NamedTuple):
    """The function of a step with its arguments, and what is known about its result."""

    run: Callable[[], Any]
    decode: Decode | None
    converts: bool
    policy: StepPolicy


class _Open(NamedTuple):
    """The steps for which a wait must still wait."""

    names: Sequence[str]


class _Failed(NamedTuple):
    """The stored error of a wait. `throw` raises it, after the pauses for its step."""

    step: Stored
    throw: Callable[[], Any]


class _Member(NamedTuple):
    """One of the things for which `first` waits."""

    key: str
    name: str
    step: Stored | Entry | None
    """None for a child."""


class BaseTask:
    """What RunningTask and AsyncRunningTask have in common."""

    def __init__(self, journal: Journal, report: Report) -> None:
        self._journal = journal
        self._leased = journal.leased
        self._report = report
        self._tasks: dict[str, list[msgspec.Raw]] = {}
        self._memories: dict[str, Any] | None = None
        self._thread = threading.get_ident()  # in which the function runs
        self._flow = _asyncio_task()  # in which the function runs, if it is async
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
    def in_branch(self) -> bool:
        """Whether the caller is a helper thread or an asyncio task of the function. Branches may
        reach their steps in another order in each run, so a counter cannot name their steps."""
        return threading.get_ident() != self._thread or _asyncio_task() is not self._flow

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
        return self._journal.has(name)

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
            self._memories = {"collection": collection, "memories": [], **({"dedup": action} if action else {})}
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

    def _begin(self, name: str, function: object, returns: Any, policy: object) -> tuple[Stored | Step, Decode | None]:
        """Checks the arguments of a step, and begins it. Also returns the decoder for its
        result."""
        if not callable(function):
            got = function.__class__.__name__
            if inspect.iscoroutine(function):
                function.close()
            message = f"the step {name!r} got a {got}, expected a function: write task.step({name!r}, f, x), not f(x)"
            self._journal.reject("invalid_step", message)
        if not isinstance(policy, StepPolicy):
            message = f"the policy of the step {name!r} is no vectord.StepPolicy: use functools.partial to pass it on"
            self._journal.reject("invalid_step", message)
        decode = result_decoder(function, returns)
        step = self._journal.begin(name, undo=policy.undo or is_cleaning_up())
        if self._leased.undoing and isinstance(step, Step) and self.in_branch:
            self._journal.began_in_branch = True
        return step, decode

    def _pauses_for(self, step: Stored) -> Iterable[float]:
        """Returns the pauses before the outcome of a stored step."""
        return () if step.status == "completed" else self._journal.pauses(step, in_branch=self.in_branch)

    def _begin_try(self, step: Step) -> contextvars.Token[_scope.Scope | None]:
        step.trying = _scope.Try(step.name, announced=self._journal.is_limited(step.name))
        return _scope.current.set(_scope.Scope(self._journal, self, step.trying))

    def _deliver(self, step: Step) -> Any:
        """Returns the result of a step that has just ended, or raises its error."""
        assert step.outcome is not None
        value, step.value = step.value, None
        return value if step.outcome.status == "completed" else self._journal.outcome(step.outcome, None, value)

    # Each wait has a method here that returns its value, an _Open or a _Failed.

    def _spawn(
        self, name: str, kind: object, payload: object, options: Mapping[str, Any], signal: Signal | None
    ) -> Stored | Entry:
        if callable(kind):
            kind = getattr(kind, TYPE_ATTRIBUTE, None) or kind.__name__
        return self._journal.open(
            name, "task", {"task": task_body({"type": kind, "payload": payload, **options})}, signal
        )

    def _gather(self, children: Sequence[Child], return_exceptions: bool) -> list[Any] | _Open | _Failed:
        journal = self._journal
        for child in children:
            if isinstance(child, Pending):
                child.reject()
        found = journal.children([child.name for child in children])
        # Also a last run waits, so that the children have stopped before their work is undone.
        if names := [child.name for child, step in zip(children, found, strict=True) if step is None]:
            return _Open(names)
        steps = [step for step in found if step is not None]
        failed = [step for step in steps if step.status != "completed"]
        if self._leased.undoing and any(not step.handled_by for step in failed):
            journal.stop_last_run()

        def throw() -> NoReturn:
            for step in failed:
                journal.saw(step)
            raise self._child_error(failed[0])

        if failed and not return_exceptions:
            return _Failed(min(failed, key=Stored.error_order), throw)
        for step in failed:
            journal.saw(step)
        return [
            journal.outcome(step, _decoder(child.returns)) if step.status == "completed" else self._child_error(step)
            for child, step in zip(children, steps, strict=True)
        ]

    def _child_error(self, step: Stored) -> errors.ChildFailed:
        reason = step.error or models.TaskError(code="failed")
        error = errors.ChildFailed(step.name, step.task_id, reason, elsewhere=step.queue != self.queue)
        outcomes.blame(error, step.name)
        return error

    def _wait(self, name: str | None, wait: Ask | Receive | Sleep, timeout: _json.Seconds | None = None) -> Any:
        name, step = self._open(name, wait, timeout)
        for again in _later_names(name):
            if not self._journal.passes_over(step, _decoder(wait.returns), again):
                break
            name, step = self._open(again, wait, timeout)
        return self._outcome(name, step, wait.returns)

    def _open(self, name: str | None, wait: object, timeout: _json.Seconds | None) -> tuple[str, Stored | Entry]:
        """Stores the step of a wait, unless an earlier run has done so. Returns it with its
        name."""
        journal = self._journal
        if isinstance(wait, Sleep):
            kind, fields = "sleep", {"sleep_ms": max(1, _json.milliseconds(wait.duration))}
        elif isinstance(wait, Receive):
            kind, fields = "message", {"topic": wait.topic or "default"}
        elif isinstance(wait, Ask):
            kind, fields = "question", journal.question(wait.question, wait.choices)
        else:
            journal.reject(
                "invalid_step", f"{name!r} is a {type(wait).__name__}, expected a Child, Ask, Receive or Sleep"
            )
        if timeout is not None:
            fields |= {"timeout_ms": max(1, _json.milliseconds(timeout))}
        name = journal.name_question(fields) if name is None and kind == "question" else typing.cast(str, name)
        return name, journal.open(name, kind, fields)

    def _outcome(self, name: str, step: Stored | Entry, returns: Any) -> Any:
        if isinstance(step, Stored) and step.status == "completed":
            return self._journal.outcome(step, _decoder(returns))
        if isinstance(step, Stored) and step.ended:
            return _Failed(step, functools.partial(self._journal.outcome, step, None))
        if self._leased.undoing:
            self._journal.stop_last_run()
        return _Open([name])

    def _first(self, name: str, waits: Mapping[str, Wait]) -> First | _Open | _Failed:
        later = _later_names(name)
        while not isinstance(won := self._race(name, waits), (_Open, _Failed)):
            key, winner, step = won
            if step is None:
                results = self._gather([typing.cast(Child, waits[key])], False)
                return results if isinstance(results, (_Open, _Failed)) else First(key, results[0])
            if not self._journal.passes_over(step, _decoder(waits[key].returns), name := next(later)):
                value = self._outcome(winner, step, waits[key].returns)
                return value if isinstance(value, (_Open, _Failed)) else First(key, value)
        return won

    def _race(self, name: str, waits: Mapping[str, Wait]) -> _Member | _Open | _Failed:
        journal = self._journal
        if not waits:
            journal.reject("invalid_step", f"the step {name!r} waits for nothing")
        members: dict[str, _Member] = {}  # by the names of their steps
        for key, wait in waits.items():
            if isinstance(wait, Pending):
                wait.reject()
            member, step = (wait.name, None) if isinstance(wait, Child) else self._open(f"{name}/{key}", wait, None)
            members[member] = _Member(key, member, step)
        winner = self._outcome(name, journal.open(name, "race", {"race": list(members)}), None)
        if isinstance(winner, (_Open, _Failed)):
            return winner
        if winner not in members:
            journal.park(f"the step {name!r} no longer waits for {winner!r}, which came first", name)
        return members[winner]


class RunningTask(BaseTask):
    """The task that a function works on. A function that has a parameter of this type gets it there.

    `sleep`, `call`, `gather`, `ask`, `receive` and `first` wait without holding the worker: the
    function ends there, and later runs again from its beginning, perhaps on another machine. So put
    all that costs money or differs from run to run into steps. Threads that the function starts may
    use the task, too.
    """

    @overload
    def step(
        self,
        name: str,
        function: Callable[..., T],
        /,
        *args: Any,
        returns: None = None,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> T: ...

    @overload
    def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: type[T],
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> T: ...

    @overload
    def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: Any,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> Any: ...

    def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: Any = None,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> Any:
        """Calls a function and stores its outcome. Later runs get that outcome without the call.

        The name identifies the step, so use it once in a task. The result may have 16 MiB as JSON.
        Each run gets it as decoded from that JSON, with its own classes or with the type `returns`.
        A result that would come back changed fails the task.

        If the function raises an error, it is tried again as the `policy` says. After the last try,
        this run and all later ones get the stored error, as its own class where that is possible.

        Inside another step, it only calls the function.
        """
        self._refuse_in_loop("step")
        journal = self._journal
        if journal.current_step() is not None:
            return _finished(function(*args, **kwargs))
        step, decode = self._begin(name, function, returns, policy)
        if isinstance(step, Stored):
            if not step.ended:
                self._suspend(_Open([name]))
            for pause in self._pauses_for(step):
                time.sleep(pause)
            return journal.outcome(step, decode)
        try:
            step.input = inputs.describe(function, args, kwargs)
            call = _Call(functools.partial(function, *args, **kwargs), decode, returns is not None, policy)
            while 0 < (backoff := self._try(step, call)) <= SHORT_BACKOFF_SECONDS:
                if journal.cancelled.wait(backoff):
                    raise errors.Stopped
        finally:
            journal.end(step, delivered=True)
        return self._suspend(_Open([name])) if step.outcome is None else self._deliver(step)

    def _try(self, step: Step, call: _Call) -> float:
        """Calls the function of a step once. Returns the seconds until the next try, or 0."""
        journal = self._journal
        if journal.is_limited(step.name):
            entry = journal.request_turn(step, signal := Signal())
            signal.wait()
            if backoff := journal.backoff(step, entry):
                return backoff
        signal = Signal()
        try:
            entry = journal.succeed(step, self._call(step, call), call.decode, call.converts, signal)
        except Exception as e:
            entry = journal.fail(step, e, call.policy, signal)
        signal.wait()
        return journal.backoff(step, entry)

    def _call(self, step: Step, call: _Call) -> Any:
        token, trying = self._begin_try(step), step.trying
        assert trying is not None
        try:
            if threading.get_ident() == self._thread and call.policy.timeout is None:
                return _finished(call.run())
            interrupter = Interrupter()
            step.interrupt = interrupter.interrupt
            if (seconds := call.policy.timeout_seconds) is None:
                return interrupter.run(lambda: _finished(call.run()))
            if (ended := interrupter.run_within(seconds, lambda: _finished(call.run()))) is None:
                trying.abandoned = True
                raise _timeout(step, seconds)
            return ended.result()
        finally:
            trying.running = False
            _scope.current.reset(token)

    def spawn(
        self,
        name: str,
        type: str | Callable[..., Any] | None = None,
        payload: object = None,
        *,
        returns: Any = None,
        **options: Unpack[ChildOptions],
    ) -> Child:
        """Submits a child task, once for each name, and returns without waiting for it.

        `type` is the child's function or its name. The child goes to this task's queue unless you
        give another `queue`. `returns` is the type of its result. By default, it has the fairness
        key, the priority, the deadline and the trace of this task. Cancelling this task also
        cancels it.
        """
        self._refuse_in_loop("spawn")
        signal = Signal()
        spawned = self._spawn(name, type, payload, options, signal)
        if isinstance(spawned, Entry):
            signal.wait()
        return _child(name, spawned, returns)

    def gather(self, children: Iterable[Child], *, return_exceptions: bool = False) -> list[Any]:
        """Waits until all children have ended, and returns their results in the same order.

        Raises ChildFailed for the first one that has failed or was cancelled. With
        `return_exceptions`, that error is returned in the place of the result.
        """
        self._refuse_in_loop("gather")
        return self._or_suspend(self._gather(list(children), return_exceptions))

    def call(
        self,
        name: str,
        type: str | Callable[..., Any] | None = None,
        payload: object = None,
        *,
        returns: Any = None,
        **options: Unpack[ChildOptions],
    ) -> Any:
        """Submits a child task like `spawn`, and waits for its result like `gather`."""
        self._refuse_in_loop("call")
        self._spawn(name, type, payload, options, None)
        return self.gather([Child("", name, returns)])[0]

    def sleep(self, name: str, duration: _json.Seconds) -> None:
        """Waits for some seconds, counted from the first run that gets here."""
        self._refuse_in_loop("sleep")
        self._or_suspend(self._wait(name, Sleep(duration)))

    def ask(
        self,
        question: object,
        *,
        name: str | None = None,
        choices: Sequence[str] | None = None,
        timeout: _json.Seconds | None = None,
        returns: Any = None,
    ) -> Any:
        """Asks the people who follow the task, and waits until `client.tasks.answer` answers.

        The question is any JSON up to 1 MiB. With `choices`, the server accepts only these answers.
        After an answer that does not fit the type `returns`, it asks again. After the `timeout`, it
        raises TimeoutError.

        Without a `name`, the question identifies itself: if the next run asks something else,
        people are asked again, and after five such changes the task fails. If a question with a
        name changes, the task is parked.
        """
        return self._or_suspend(self._wait(name, Ask(question, choices=choices, returns=returns), timeout))

    def receive(
        self, name: str, *, topic: str = "default", timeout: _json.Seconds | None = None, returns: Any = None
    ) -> Any:
        """Returns the next message that `client.tasks.send` has given the task for a topic, and
        waits if there is none. After the `timeout`, it raises TimeoutError. It logs and skips a
        message that does not fit the type `returns`."""
        return self._or_suspend(self._wait(name, Receive(topic, returns=returns), timeout))

    def first(self, name: str, /, **waits: Wait) -> First:
        """Waits for the first of several things, and returns its keyword and its value.

            key, value = task.first("review", answer=vectord.Ask("Ship it?"), late=vectord.Sleep(3600))

        Each is an Ask, a Receive, a Sleep or a Child. Later runs get the same one. The other
        questions close, and the other topics keep their messages. The other children go on.
        """
        return self._or_suspend(self._first(name, waits))

    def stream(self, chunk: object) -> None:
        """Sends any JSON up to 64 KiB to those who read `client.tasks.stream`.

        It returns at once, unless the server is far behind.
        """
        self._refuse_in_loop("stream")
        if (signal := self._journal.stream(chunk, None)) is not None:
            signal.wait()

    def _or_suspend(self, outcome: T | _Open | _Failed) -> T:
        if isinstance(outcome, _Failed):
            for pause in self._pauses_for(outcome.step):
                time.sleep(pause)
            return outcome.throw()
        return self._suspend(outcome) if isinstance(outcome, _Open) else outcome

    def _suspend(self, wait: _Open) -> NoReturn:
        """Suspends the function. A helper thread first lets the others go on until they wait,
        too."""
        journal, begun = self._journal, -1
        journal.wait_for(wait.names)
        while self.in_branch and _asyncio_task() is None and not journal.suspended and begun != journal.begun:
            begun = journal.begun
            if (signal := journal.idleness(None)) is not None:
                signal.wait()
            time.sleep(LINGER_SECONDS)
        journal.suspend()

    def _refuse_in_loop(self, call: str) -> None:
        if self._flow is not None and threading.get_ident() == self._thread:
            message = f"task.{call} would block the event loop: take a vectord.AsyncRunningTask, and await it"
            self._journal.reject("blocking_call", message)


@dataclasses.dataclass
class _Orphan:
    """A running step whose caller was cancelled."""

    step: Step
    work: asyncio.Task[Any]
    cancellation: asyncio.CancelledError

    def cancel(self) -> None:
        if self.step.interrupt is not None:
            self.step.interrupt()


def _awaited(method: F) -> F:
    """Makes it a final error not to await an async method."""

    @functools.wraps(method)
    def call(task: AsyncRunningTask, /, *args: Any, **kwargs: Any) -> Pending:
        task.calls.check()
        if method.__name__ == "step" and is_cleaning_up():  # an asyncio task could not tell
            kwargs["policy"] = dataclasses.replace(kwargs.get("policy", DEFAULT), undo=True)
        return Pending(task.calls, method.__name__, method(task, *args, **kwargs))

    return typing.cast(F, call)


class AsyncRunningTask(BaseTask):
    """The task that an async function works on. It has the methods of RunningTask.

    Await `stream`, `step`, `spawn` and all waits, or else the task fails.

    Steps and waits may run concurrently, with `asyncio.gather` or a `TaskGroup`. If one member
    waits, the others go on until they wait, too. If one fails, the running steps of the others
    still finish and are stored. A step whose caller was cancelled for another reason, such as
    `asyncio.timeout`, is cancelled when the function begins its next step or ends. Unless that next
    step has the same name, the step is given up for good: in later runs, it only waits until its
    caller is cancelled again.
    """

    def __init__(self, journal: Journal, report: Report) -> None:
        super().__init__(journal, report)
        self._works: set[asyncio.Task[Any]] = set()  # the loop has only weak references to them
        self._orphans: dict[Step, _Orphan] = {}
        self.calls = Calls(journal)
        """For the worker: the calls that the function still has to await."""

    @overload
    async def step(
        self,
        name: str,
        function: Callable[..., Awaitable[T]],
        /,
        *args: Any,
        returns: None = None,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> T: ...

    @overload
    async def step(
        self,
        name: str,
        function: Callable[..., T],
        /,
        *args: Any,
        returns: None = None,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> T: ...

    @overload
    async def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: type[T],
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> T: ...

    @overload
    async def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: Any,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> Any: ...

    @_awaited
    async def step(
        self,
        name: str,
        function: Callable[..., Any],
        /,
        *args: Any,
        returns: Any = None,
        policy: StepPolicy = DEFAULT,
        **kwargs: Any,
    ) -> Any:
        """Like `RunningTask.step`. The function runs in the event loop, so pass one that blocks to
        `asyncio.to_thread`: `await task.step("read", asyncio.to_thread, read, path)`."""
        journal = self._journal
        if journal.current_step() is not None:
            return await _resolved(function(*args, **kwargs))
        if callable(function):
            await self._pause_before(name)
        if self._orphans and callable(function):
            await self._cancel_orphans()
        if (marked := journal.begin_marked(name)) is not None:
            await self._await_cancellation(*marked)
        step, decode = self._begin(name, function, returns, policy)
        if isinstance(step, Stored):
            if not step.ended:
                await self._suspend(_Open([name]))
            for pause in self._pauses_for(step):
                await asyncio.sleep(pause)
            return journal.outcome(step, decode)
        step.input = inputs.describe(function, args, kwargs)
        call = _Call(functools.partial(function, *args, **kwargs), decode, returns is not None, policy)
        loop = asyncio.get_running_loop()
        ended = callers.StepEnd(loop=loop)
        work = loop.create_task(self._run(step, call))
        step.interrupt = functools.partial(_cancel_step, step, work)
        self._works.add(work)
        work.add_done_callback(functools.partial(self._step_ended, step, ended))
        try:
            await ended
        except asyncio.CancelledError as e:
            journal.give_up(step, by_group=ended.by_group)
            if not step.running:
                journal.end(step, delivered=False)
            elif not journal.suspended and not self._leased.undoing:
                self._orphans[step] = _Orphan(step, work, e)
            raise
        work.result()
        return await self._suspend(_Open([name])) if step.outcome is None else self._deliver(step)

    async def _await_cancellation(self, step: Step, seconds: float) -> NoReturn:
        """Repeats a step that the function has given up. See `Journal.give_up`."""
        waiting = asyncio.ensure_future(asyncio.sleep(seconds + CANCELLATION_SLACK_SECONDS))
        step.interrupt = functools.partial(_cancel_step, step, waiting)
        try:
            await waiting
        finally:
            self._journal.end(step, delivered=True)
        self._journal.park(f"an earlier run has cancelled the step {step.name!r}, and this one does not", step.name)

    async def _run(self, step: Step, call: _Call) -> None:
        if step.follows_marks and (signal := self._journal.outbox.flush(asyncio.get_running_loop())) is not None:
            await signal.wait_async()
            if self._journal.outbox.closed:
                raise errors.Stopped
        while 0 < (backoff := await self._try(step, call)) <= SHORT_BACKOFF_SECONDS:
            await asyncio.sleep(backoff)
            if self._journal.cancelled.is_set():
                raise errors.Stopped

    async def _try(self, step: Step, call: _Call) -> float:
        """Calls the function of a step once. Returns the seconds until the next try, or 0."""
        journal, loop = self._journal, asyncio.get_running_loop()
        if journal.is_limited(step.name):
            entry = journal.request_turn(step, signal := Signal(loop))
            await signal.wait_async()
            if backoff := journal.backoff(step, entry):
                return backoff
        signal = Signal(loop)
        try:
            entry = journal.succeed(step, await self._call(step, call), call.decode, call.converts, signal)
        except Exception as e:
            entry = journal.fail(step, e, call.policy, signal)
        await signal.wait_async()
        return journal.backoff(step, entry)

    async def _call(self, step: Step, call: _Call) -> Any:
        token, trying = self._begin_try(step), step.trying
        assert trying is not None
        limit = asyncio.timeout(seconds := call.policy.timeout_seconds)
        try:
            async with limit:
                return await _resolved(call.run())
        except TimeoutError as e:
            if seconds is None or not limit.expired():
                raise
            trying.abandoned = True
            raise _timeout(step, seconds) from e
        finally:
            trying.running = False
            _scope.current.reset(token)

    def _step_ended(self, step: Step, ended: asyncio.Future[None], work: asyncio.Task[Any]) -> None:
        self._works.discard(work)
        self._orphans.pop(step, None)
        succeeded = not work.cancelled() and work.exception() is None
        self._journal.end(step, delivered=succeeded and not ended.done())
        if not ended.done():
            ended.set_result(None)

    async def _cancel_orphans(self) -> None:
        orphans = list(self._orphans.values())
        for orphan in orphans:
            orphan.cancel()
        await asyncio.wait([orphan.work for orphan in orphans])

    def completed(self, result: object) -> Outcome:
        self.calls.check(at_end=True)
        return super().completed(result)

    def function_ended(self, error: BaseException | None) -> None:
        if not self._orphans:
            return
        # A task group raises an exception group. A timeout raises an error that has the
        # cancellation as its cause.
        causes = [] if error is None else list(outcomes.chain(error))
        by_group = any(isinstance(cause, BaseExceptionGroup) for cause in causes)
        timeouts = [cause for one in causes if isinstance(one, TimeoutError) for cause in outcomes.chain(one)]
        for orphan in list(self._orphans.values()):
            if not by_group or self._journal.suspended or any(cause is orphan.cancellation for cause in timeouts):
                orphan.cancel()

    @_awaited
    async def spawn(
        self,
        name: str,
        type: str | Callable[..., Any] | None = None,
        payload: object = None,
        *,
        returns: Any = None,
        **options: Unpack[ChildOptions],
    ) -> Child:
        """Like `RunningTask.spawn`."""
        await self._pause_before(name)
        signal = Signal(asyncio.get_running_loop())
        spawned = self._spawn(name, type, payload, options, signal)
        if isinstance(spawned, Entry):
            await signal.wait_async()
        return _child(name, spawned, returns)

    @_awaited
    async def gather(self, children: Iterable[Child], *, return_exceptions: bool = False) -> list[Any]:
        """Like `RunningTask.gather`."""
        return await self._or_suspend(self._gather(list(children), return_exceptions))

    @_awaited
    async def call(
        self,
        name: str,
        type: str | Callable[..., Any] | None = None,
        payload: object = None,
        *,
        returns: Any = None,
        **options: Unpack[ChildOptions],
    ) -> Any:
        """Like `RunningTask.call`."""
        await self._pause_before(name)
        self._spawn(name, type, payload, options, None)
        return (await self.gather([Child("", name, returns)]))[0]

    @_awaited
    async def sleep(self, name: str, duration: _json.Seconds) -> None:
        """Like `RunningTask.sleep`."""
        await self._or_suspend(self._wait(name, Sleep(duration)))

    @_awaited
    async def ask(
        self,
        question: object,
        *,
        name: str | None = None,
        choices: Sequence[str] | None = None,
        timeout: _json.Seconds | None = None,
        returns: Any = None,
    ) -> Any:
        """Like `RunningTask.ask`."""
        return await self._or_suspend(self._wait(name, Ask(question, choices=choices, returns=returns), timeout))

    @_awaited
    async def receive(
        self, name: str, *, topic: str = "default", timeout: _json.Seconds | None = None, returns: Any = None
    ) -> Any:
        """Like `RunningTask.receive`."""
        return await self._or_suspend(self._wait(name, Receive(topic, returns=returns), timeout))

    @_awaited
    async def first(self, name: str, /, **waits: Wait) -> First:
        """Like `RunningTask.first`."""
        return await self._or_suspend(self._first(name, waits))

    @_awaited
    async def stream(self, chunk: object) -> None:
        """Like `RunningTask.stream`."""
        if (signal := self._journal.stream(chunk, asyncio.get_running_loop())) is not None:
            await signal.wait_async()

    async def _pause_before(self, name: str) -> None:
        """Lets a stored error cancel the caller's branch, before that begins a step or a child."""
        if self._journal.is_new(name) and self.in_branch:
            for pause in self._journal.pauses(None, in_branch=True):
                await asyncio.sleep(pause)

    async def _or_suspend(self, outcome: T | _Open | _Failed) -> T:
        if isinstance(outcome, _Failed):
            for pause in self._pauses_for(outcome.step):
                await asyncio.sleep(pause)
            return outcome.throw()
        return await self._suspend(outcome) if isinstance(outcome, _Open) else outcome

    async def _suspend(self, wait: _Open) -> NoReturn:
        """Suspends the function. An asyncio task first lets the others go on until they wait,
        too."""
        journal, begun = self._journal, -1
        journal.wait_for(wait.names)
        try:
            await asyncio.sleep(0)
            while self.in_branch and not journal.suspended and begun != journal.begun:
                begun = journal.begun
                if not self._orphans and (signal := journal.idleness(asyncio.get_running_loop())) is not None:
                    await signal.wait_async()
                await asyncio.sleep(LINGER_SECONDS)
        except asyncio.CancelledError:
            journal.withdraw(wait.names)
            raise
        journal.suspend()


def _later_names(name: str) -> Iterator[str]:
    """Yields the names under which a wait is repeated after values of another type."""
    return (derived_name(name, f"again {number}") for number in itertools.count(2))


def _decoder(returns: Any) -> Decode | None:
    return None if returns is None else decoder(returns)


def _finished(value: Any) -> Any:
    return asyncio.run(value) if inspect.iscoroutine(value) else value


async def _resolved(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


def _timeout(step: Step, seconds: float) -> TimeoutError:
    return TimeoutError(f"the step {step.name!r} took longer than its timeout of {seconds:g} s")


def _asyncio_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:  # this thread runs no event loop
        return None


def _cancel_step(step: Step, work: asyncio.Task[Any]) -> None:
    def cancel() -> None:
        if step.reported is None:  # otherwise it only waits until its try is stored
            work.cancel()

    with contextlib.suppress(RuntimeError):  # the loop is closed
        work.get_loop().call_soon_threadsafe(cancel)


def _child(name: str, spawned: Stored | Entry, returns: Any) -> Child:
    if isinstance(spawned, Stored):
        return Child(spawned.task_id, name, returns)
    if not spawned.stored:
        raise errors.Stopped
    return Child(spawned.child_id, name, returns)
