"""The task of a function that blocks while it waits for the server."""

from __future__ import annotations

import asyncio
import functools
import inspect
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NoReturn, TypeVar, Unpack, overload

from .. import _json, _scope, errors
from .._options import ChildOptions
from . import inputs, keepers
from .cache import Stored
from .decoders import result_decoder
from .interrupter import Interrupter
from .journal.output import ChunkType
from .journal.state import Step
from .journal.turns import Operation
from .pauses import follow
from .policy import DEFAULT, StepPolicy
from .sender import Entry, Signal
from .task import (
    LINGER_SECONDS,
    SHORT_BACKOFF_SECONDS,
    BaseTask,
    StepCall,
    asyncio_task,
    timeout_error,
)
from .waiter import Ended, NewChild, Open, child_of
from .waits import Ask, Audience, Child, Details, First, Receive, Sleep, Wait

T = TypeVar("T")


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

        A later run of the same code must give it the same arguments, or else the task is parked.

        Inside another step, it only calls the function, unless that step's policy says `has_steps`.
        """
        self._refuse_in_loop("step")
        journal = self._journal
        if journal.in_plain_step():
            return _finished(function(*args, **kwargs))

        operation, signature = self._reach(name, function, args, kwargs, policy)
        with operation:
            decode, shown = result_decoder(function, returns), None
            if operation.key is None:
                shown = inputs.describe(function, args, kwargs)
                follow(journal.until_beginning(operation, signature, shown, None))

            step = self._begin(operation, signature, shown, policy)
            if isinstance(step, Stored):
                if not step.ended:
                    self._suspend(operation, Open([step.name]))
                follow(journal.until_outcome(operation, None))
                keepers.restore(journal, step)
                return journal.outcome(step, decode)

            try:
                run = functools.partial(function, *args, **kwargs)
                call = StepCall(run, decode, returns is not None, policy, keepers.of_caller(journal))
                self._run(step, call)
            finally:
                journal.end(step, delivered=True)

            if step.outcome is None:
                self._suspend(operation, Open(list(step.waits) or [step.name]))
            follow(journal.until_outcome(operation, None))
            return self._deliver(step)

    def _run(self, step: Step, call: StepCall) -> None:
        """Tries a step until it has ended, its function waits, or its backoff is too long to keep
        the worker."""
        while True:
            try:
                backoff = self._try(step, call)
            except (errors.Suspended, BaseExceptionGroup):
                if self._journal.pass_on_waits(step):
                    return
                raise

            if not 0 < backoff <= SHORT_BACKOFF_SECONDS:
                return

            if self._journal.cancelled.wait(backoff):
                raise errors.Stopped

    def _try(self, step: Step, call: StepCall) -> float:
        """Calls the function of a step once. Returns the seconds until the next try, or 0."""
        journal = self._journal
        if journal.is_limited(step.name):
            signal = Signal()
            entry = journal.request_turn(step, signal)
            signal.wait()
            if backoff := journal.backoff(step, entry):
                return backoff

        signal = Signal()
        try:
            value = self._call(step, call)
            entry = journal.succeed(step, value, call.decode, call.converts, signal)
        except Exception as e:
            entry = journal.fail(step, e, call.policy, signal)

        signal.wait()
        return journal.backoff(step, entry)

    def _call(self, step: Step, call: StepCall) -> Any:
        token = self._begin_try(step, call.policy)
        trying = step.trying
        assert trying is not None

        def run() -> Any:
            if not call.keepers:
                return _finished(call.run())
            with keepers.keeping(self._journal, step, call.keepers):
                return _finished(call.run())

        try:
            if threading.get_ident() == self._thread and call.policy.timeout is None:
                return run()

            interrupter = Interrupter()
            step.interrupt = interrupter.interrupt
            seconds = call.policy.timeout_seconds
            if seconds is None:
                return interrupter.run(run)

            ended = interrupter.run_within(seconds, run)
            if ended is None:
                trying.abandoned = True
                raise timeout_error(step, seconds)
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
        child = self._waiter.child(name, type, payload, options)
        follow(self._waiter.until_submission(child, None))

        signal = Signal()
        with self._journal.turns().arrival():  # in a replay, it returns at once
            spawned = self._waiter.spawn(child, signal)
            if isinstance(spawned, Entry):
                signal.wait()
        return child_of(child.name, spawned, returns)

    def gather(self, children: Iterable[Child], *, return_exceptions: bool = False) -> list[Any]:
        """Waits until all children have ended, and returns their results in the same order.

        Raises ChildFailed for the first one that has failed or was cancelled. With
        `return_exceptions`, that error is returned in the place of the result.
        """
        self._refuse_in_loop("gather")
        return self._wait(functools.partial(self._waiter.gather, list(children), return_exceptions))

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
        return self._call_child(self._waiter.child(name, type, payload, options), returns)

    def delegate(
        self, name: str, job: str, payload: object = None, *, returns: Any = None, **options: Unpack[ChildOptions]
    ) -> Any:
        """Gives a job to the function that fits its words best, and waits for the result like `call`.

        The function gets the `payload`, or else the job's text. The child has this task's tags
        unless you give others. It never goes to a function that has delegated this work before. If
        nobody fits, or all who fit hand it back, it raises ChildFailed at once, with the code
        "no_eligible_agent" in its `error`.
        """
        self._refuse_in_loop("delegate")
        return self._call_child(self._waiter.delegation(name, job, payload, options), returns)

    def sleep(self, name: str, duration: _json.Seconds) -> None:
        """Waits for some seconds, counted from the first run that gets here."""
        self._refuse_in_loop("sleep")
        self._wait(lambda: self._waiter.wait(name, Sleep(duration)))

    def ask(
        self,
        question: object,
        *,
        name: str | None = None,
        choices: Sequence[str] | None = None,
        details: Details | None = None,
        audience: Audience | None = None,
        timeout: _json.Seconds | None = None,
        returns: Any = None,
    ) -> Any:
        """Asks the people who follow the task, and waits until `client.tasks.answer` answers.

        The question is any JSON up to 1 MiB. With `choices`, the server accepts only these answers.
        With `details={"deny": {"message": "string"}}`, it also accepts {"type": "deny", "message": "…"}.
        After an answer that does not fit the type `returns`, it asks again. After the `timeout`, it
        raises TimeoutError. A tenant's token sees the question only if the `audience` is "customer";
        by default, the queue decides.

        Without a `name`, the question identifies itself: if the next run asks something else,
        people are asked again, and after five such changes the task fails. If a question with a
        name changes, the task is parked.
        """
        asked = Ask(question, choices=choices, details=details, audience=audience, returns=returns)
        return self._wait(lambda: self._waiter.wait(name, asked, timeout))

    def receive(
        self, name: str, *, topic: str = "default", timeout: _json.Seconds | None = None, returns: Any = None
    ) -> Any:
        """Returns the next message that `client.tasks.send` has given the task for a topic, and
        waits if there is none. After the `timeout`, it raises TimeoutError. It logs and skips a
        message that does not fit the type `returns`."""
        return self._wait(lambda: self._waiter.wait(name, Receive(topic, returns=returns), timeout))

    def first(self, name: str, /, **waits: Wait) -> First:
        """Waits for the first of several things, and returns its keyword and its value.

            key, value = task.first("review", answer=vectord.Ask("Ship it?"), late=vectord.Sleep(3600))

        Each is an Ask, a Receive, a Sleep or a Child. Later runs get the same one. The other
        questions close, and the other topics keep their messages. The other children go on.
        """
        return self._wait(lambda: self._waiter.first(name, waits))

    def stream(self, chunk: object, *, source: str | None = None, type: ChunkType = "chunk") -> None:
        """Sends any JSON up to 64 KiB to those who read `client.tasks.stream`.

        `source` says who speaks, such as an agent. Readers keep the chunks of each source apart.
        The other types are for adapters, which describe the calls of tools with them.

        It returns at once, unless the server is far behind.
        """
        self._refuse_in_loop("stream")
        if (signal := self._journal.stream(chunk, source, type, None)) is not None:
            signal.wait()

    def _call_child(self, child: NewChild, returns: Any) -> Any:
        follow(self._waiter.until_submission(child, None))
        return self._wait(lambda: self._waiter.call(child, returns))

    def _wait(self, open_wait: Callable[[], Open | Ended]) -> Any:
        """Returns the outcome of a wait in its turn, or suspends the function."""
        operation, wait = self._await_wait(open_wait)
        with operation:
            if isinstance(wait, Open):
                self._suspend(operation, wait)
            follow(self._journal.until_outcome(operation, None))
            return wait.deliver()

    def _suspend(self, operation: Operation, wait: Open) -> NoReturn:
        """Suspends the function. A helper thread first lets the others go on until they wait,
        too."""
        trying = self._journal.wait_for(wait.names)

        in_helper_thread = self.in_branch and asyncio_task() is None
        if in_helper_thread:
            self._linger(operation)
        self._journal.suspend(trying)

    def _linger(self, operation: Operation) -> None:
        """Waits until no other branch begins a step any more, or one has suspended the function."""
        for outer in self._journal.lingering(operation, None):
            if (signal := self._journal.idleness(None, outer)) is not None:
                signal.wait()
            time.sleep(LINGER_SECONDS)

    def _refuse_in_loop(self, call: str) -> None:
        if self._flow is not None and threading.get_ident() == self._thread:
            message = f"task.{call} would block the event loop: take a vectord.AsyncRunningTask, and await it"
            self._journal.reject("blocking_call", message)


def _finished(value: Any) -> Any:
    return asyncio.run(value) if inspect.iscoroutine(value) else value
