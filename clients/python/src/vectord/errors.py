"""The errors that this package raises."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, Literal

from ._schemas import TaskError

Effect = Literal["none", "unknown"]


class VectordError(Exception):
    """An error of the server, or of the connection to it.

    `status` is the HTTP status, and `code` a more exact reason for programs. Either may be None.

    Any other exception that ends a call gets the attributes below too, such as KeyboardInterrupt.
    """

    effect: Effect = "none"
    """With "none", the call has changed nothing. With "unknown", some or all of it may have taken effect."""

    stored: Mapping[int, Any] = MappingProxyType({})
    """The results of the items that a call such as `submit_many` has stored, by their positions."""
    unknown: Mapping[int, Any] = MappingProxyType({})
    """The items that may be stored."""
    not_stored: Mapping[int, Any] = MappingProxyType({})
    """The items that were never sent, or were refused."""
    idempotency_key: str | None = None
    """The key of the call, also if the client has drawn it."""
    resume: Callable[[], Any] | None = None
    """Goes on with the call, repeats nothing, and returns what the call would have returned."""

    def __init__(
        self, message: str, *, status: int | None = None, code: str | None = None, retry_after: float | None = None
    ) -> None:
        super().__init__(message)
        self.message = message
        self.status = status
        self.code = code
        self.retry_after = retry_after
        """Seconds after which the server wants to see the request again."""


class InvalidRequest(VectordError):
    """The server does not accept the request as it is. Sending it again does not help."""


class Forbidden(VectordError):
    """The API key is missing or wrong, or does not permit this."""


class NotFound(VectordError):
    """The task, queue, agent, state, schedule, flag or collection does not exist."""


class Conflict(VectordError):
    """Something has changed in the meantime, for example the version of a state."""


class LeaseLost(Conflict):
    """The task belongs to another worker by now, or has ended."""


class TaskEnded(LeaseLost):
    """The task has already ended, so it can no longer be answered, cancelled or changed."""


class EventsLost(VectordError):
    """The server no longer has the requested events. Read the tasks, and follow new events."""


class Unavailable(VectordError):
    """The server did not answer, or was overloaded until the client gave up."""


class QueueFull(Unavailable):
    """The queue accepts no more tasks at the moment."""


class TaskFailed(VectordError):
    """The task whose result was asked for has failed. `code` and `message` come from its last
    attempt."""

    def __init__(
        self,
        message: str,
        *,
        code: str | None = None,
        task_id: str = "",
        step: str | None = None,
        traceback: str | None = None,
    ) -> None:
        super().__init__(message, code=code)
        self.task_id = task_id
        self.step = step
        """The step that has failed."""
        self.traceback = traceback
        """The traceback in the worker, as text."""
        if task_id:
            self.add_note(f"The task has stored this error. To try it again: vectord tasks redrive {task_id}")


class TaskCancelled(VectordError):
    """The task whose result was asked for was cancelled."""

    def __init__(self, message: str, *, task_id: str = "") -> None:
        super().__init__(message, code="cancelled")
        self.task_id = task_id


class Retry(Exception):
    """Raise it in a step to try the step again, or outside of steps to try the task again.

    With `after`, the step or the task waits at least that long and loses no retry, which suits a
    provider's 429. `after` is a number of seconds, a timedelta, a time, or the text of a
    Retry-After header. `whole_queue` holds back the other tasks of the queue, too. Delays end at
    the task's deadline, or without one after a day. Without `after`, it is like any other
    exception.
    """

    def __init__(
        self,
        message: str = "",
        *,
        after: float | str | datetime.timedelta | datetime.datetime | None = None,
        whole_queue: bool = False,
        code: str = "retry",
    ) -> None:
        super().__init__(message)
        self.after = after
        self.whole_queue = whole_queue
        self.code = code


class NotForMe(Exception):
    """Raise it in a worker's function to hand back a task that belongs to another kind of agent.

    The task goes to the next best agent without losing an attempt, and the queue learns from it.
    """


class Fail(Exception):
    """Raise it in a worker's function to fail its step or its task for good, without further
    tries."""

    def __init__(self, message: str = "", *, code: str = "failed") -> None:
        super().__init__(message)
        self.code = code


class OtherTenant(Fail, VectordError):  # pyright: ignore[reportIncompatibleVariableOverride]
    """The state or the thread belongs to another tenant. A worker does not retry this error."""

    def __init__(
        self, message: str, *, status: int | None = None, code: str | None = None, retry_after: float | None = None
    ) -> None:
        VectordError.__init__(self, message, status=status, code=code or "other_tenant", retry_after=retry_after)


class ChildFailed(Fail):
    """Raised by `task.call` and `task.gather` if a child has failed or was cancelled.

    Unless the function catches it, its task fails for good. Redriving that task also redrives the
    child. The message quotes the child's error only if both are in the same queue, because the
    readers of one queue may have no access to another.
    """

    def __init__(self, step: str, task_id: str, error: TaskError, *, elsewhere: bool = False) -> None:
        reason = f"{error.code}: {error.message}" if error.message else error.code
        detail = " in another queue" if elsewhere else f": {reason}"
        super().__init__(f"the child {step!r} has failed{detail}", code="child_failed")
        self.step = step
        self.task_id = task_id
        """The id of the child."""
        self.error = error
        """The error of the child. The code of a cancelled child is "cancelled"."""


class StepFailed(Exception):
    """Raised by `task.step` for a stored error whose own class this program cannot make."""

    def __init__(self, step: str, code: str, message: str) -> None:
        super().__init__(message)
        self.step = step
        self.code = code
        """The code of the original error, or else the name of its class."""
        self.message = message


class Stopped(BaseException):
    """Raised inside a worker's function whose result nobody wants any more.

    The task was cancelled, has passed its deadline or its timeout, or belongs to another worker, or
    the worker shuts down. It is no Exception, so that `except Exception` does not hide it. After a
    cancellation or a deadline, the steps in the `except` and `finally` blocks that it passes still
    run.
    """


class Suspended(BaseException):
    """Ends a worker's function that must wait. The function runs again later.

    It is no Exception, so that `except Exception` does not hide it. Catching it changes nothing:
    the task waits, and no further step begins.
    """
