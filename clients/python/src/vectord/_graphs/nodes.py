"""Runs a node as a step.

LangGraph gets the writes of a node only after its step is stored. So the checkpointer never knows
more than the task, except after a rerun. It may know less, if the worker dies in between. For that
case the step's result has the writes, too.
"""

# LangGraph's signatures have generic types without their arguments.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import dataclasses
import itertools
import traceback
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Any

from langgraph.errors import GraphBubbleUp, GraphInterrupt, GraphRecursionError, ParentCommand, is_invalid_resume

from .. import AsyncRunningTask, Fail, StepPolicy, errors
from .._adapters import Streamed, fitted, tool_policy
from .._worker.journal import Journal
from .._worker.policy import InPlacePolicy
from . import calls, counts
from .context import Context
from .hooks import Future, Work, Write
from .questions import AudienceOption, Questions
from .stream import NodeStream
from .thread import Thread

COPY_BYTES_MAX = 64 << 10
"""Of the writes in a step, if the checkpointer gets them too. A subgraph writes all its messages."""
ONLY_COPY_BYTES_MAX = 8 << 20

Stored = tuple[str, bytes] | None
"""The result of a node's step: its encoded writes, or None if they are too large."""


class Paused(GraphBubbleUp):
    """Carries Suspended or Stopped through a graph. LangGraph would take them for errors of the
    node, cancel its siblings and call its error handler."""

    def __init__(self, reason: BaseException) -> None:
        super().__init__()
        self.reason = reason


@dataclasses.dataclass
class Run:
    """One try of the step of a whole graph."""

    task: AsyncRunningTask
    thread: Thread
    policy: StepPolicy
    audience: AudienceOption
    stream: Streamed
    context: Context
    children: set[Node] = dataclasses.field(default_factory=set["Node"])

    @property
    def journal(self) -> Journal:
        return self.thread.journal

    @property
    def asks_for_retries(self) -> bool:
        return self.policy.retries is not None or self.policy.retry_if is not None


current: contextvars.ContextVar[Run | Node | None] = contextvars.ContextVar("vectord_node", default=None)
"""The innermost run or node around the caller."""


async def execute(work: Work) -> Any:
    """Does the work as a step, and returns its result."""
    parent = current.get()
    assert parent is not None

    # A node may call a graph with a thread of its own, or in a step that cannot have steps.
    if isinstance(parent, Node):
        is_foreign = work.kind == "node" and not work.graph_namespace
        if is_foreign or not parent.run.task.can_have_steps:
            return await asyncio.create_task(_plainly(work))

    try:
        node = Node(parent, work)
        with node.run.journal.steps_of_adapter(may_be_skipped=work.kind != "task"):
            return await node.execute()
    except (errors.Suspended, errors.Stopped) as e:
        raise Paused(e) from None
    except asyncio.CancelledError:
        caller = asyncio.current_task()
        if caller is not None and caller.cancelling():
            raise
        raise Paused(errors.Stopped()) from None  # the worker has cancelled the step


async def _plainly(work: Work) -> Any:
    current.set(None)
    calls.present.set(None)
    return await work.call(work)


class Node:
    """The execution of a work."""

    def __init__(self, parent: Run | Node, work: Work) -> None:
        self.run: Run = parent if isinstance(parent, Run) else parent.run
        self.work = work
        self.children: set[Node] = set()  # whose steps run
        self.calls = calls.Calls(self.run.thread, self._is_caller_in_branch)
        self.failed_tools: dict[str, list[calls.Call | None]] = {}
        """The calls of the present attempt that middleware may retry, by their labels."""
        self.questions = Questions(self.run.thread, self.run.audience, work)
        self.stream: NodeStream = NodeStream(
            self.run.thread, work, self.run.stream, parent.stream if isinstance(parent, Node) else None
        )

        self.step: str | None = None
        """The full name of its step, once that runs."""

        self._parent = parent
        self._ended: concurrent.futures.Future[None] = concurrent.futures.Future()
        self._has_run = False  # in this process; otherwise the step's result has the writes
        self._has_subgraph = False
        self._retry_numbers = itertools.count(1)
        self._command: ParentCommand | None = None

    async def execute(self) -> Any:
        parent, work = self._parent, self.work
        if isinstance(parent, Node) and work.kind == "node":
            parent._has_subgraph = True

        try:
            step = await self._take_step()
        except (Exception, errors.Suspended):
            work.writes.clear()
            await self._wait_for_siblings()
            raise

        if work.kind == "node":
            await counts.note_writes(self.run.thread, work, step)
            await self.run.thread.mark(work.root_checkpoint, step, self.stream.message_ids)
        if self._command is not None:
            await self._wait_for_siblings()
            raise self._command
        return work.result

    async def _take_step(self) -> str:
        """Runs or replays the step, and returns its full name."""
        run, origin = self.run, self.work.origin
        self._parent.children.add(self)
        try:
            if origin is not None and self.work.kind == "task":
                await origin.admit()

            name = self._name()
            for repeats in itertools.count():
                step = fitted(f"{name} (again {repeats})" if repeats else name)
                self.stream.may_have_chunks = run.task.has_step(step)
                stored = await run.task.step(step, self._try, policy=self._policy(), returns=Stored)
                if self._has_run or self._restore(stored):
                    return run.journal.full_name(step)
            raise AssertionError("unreachable")
        finally:
            self._parent.children.discard(self)
            self._ended.set_result(None)

    def _name(self) -> str:
        work = self.work
        if work.origin is not None:
            return work.origin.step if work.kind == "task" else f"{work.origin.prefix}{work.superstep} {work.label}"
        if work.kind != "node":
            return work.label
        if isinstance(self._parent, Run):
            return f"{self.run.thread.number_of(work.root_checkpoint)} {work.label}"
        return f"{work.superstep} {work.label}"

    @property
    def has_retries(self) -> bool:
        """Whether the program has said how often the node runs after an error."""
        return bool(self.work.retry_policies) or self.run.asks_for_retries

    async def retry_in_place(self, name: str, function: Callable[[], Awaitable[None]]) -> None:
        """Tries a function as a new step, whose backoff does not make the node start over."""
        names = (f"{name} {number}" for number in self._retry_numbers)
        step = next(one for one in names if not self.run.task.has_step(one))
        policy = InPlacePolicy(backoff=self.run.policy.backoff, max_backoff=self.run.policy.max_backoff)
        with self.run.journal.steps_of_adapter(may_be_skipped=True):
            await self.run.task.step(step, function, policy=policy)

    def _policy(self) -> StepPolicy:
        policy = tool_policy(self.run.policy)
        retrying = next((work for work in self._works_outwards() if work.retry_policies), None)
        if retrying is self.work and policy.retries is None:  # they would multiply
            policy = dataclasses.replace(policy, retries=0)
        elif retrying is not None and not self.run.asks_for_retries:  # its next attempt would get the stored error
            policy = retrying.with_retries(policy)
        if self.work.has_subgraphs:  # each of their nodes has the timeout
            policy = dataclasses.replace(policy, timeout=None)
        return policy

    async def _try(self) -> Stored:
        """The function of the step. It runs the node until no interrupt is left."""
        self.step = self.run.task.current_step
        if self.work.has_cache and self._take_found():
            return self._encode(list(self.work.writes), None)

        current.set(self)
        calls.present.set(self.calls)
        self.work.on_attempt = self._begin_attempt
        await self.questions.load()

        while not await self._attempt():
            self.run.journal.restart_outer_step()
            await self.questions.load()

        self.questions.check_denials()
        writes = self.work.finish()
        command = None if self._command is None else self._command.args[0]
        await self.stream.finish(command, self.questions.changed)
        await self.run.context.store_changes()
        if self.work.kind == "task" and self.stream.message_ids:  # after the step, it would lose its turn
            await self.run.thread.mark(self.work.root_checkpoint, str(self.step), self.stream.message_ids)

        self._has_run = True
        return self._encode(writes, command)

    async def _attempt(self) -> bool:
        """Runs the node once. Returns False if it needs an answer."""
        self._command = None
        try:
            await self._call()
        except ParentCommand as e:
            self._command = e
        except Paused as e:
            raise e.reason from None
        except GraphInterrupt as e:
            step = self.run.journal.full_name(self.questions.next_step)
            await counts.note_interrupt(self.run.thread, self._works_outwards(), step)
            await self.questions.add(e.args[0])
            return False
        except GraphRecursionError as e:  # a retry would count from zero
            raise Fail(str(e), code="recursion_limit") from e
        except Exception as e:
            if not is_invalid_resume(e):
                raise
            await self.questions.repeat()
            return False
        return True

    def _is_caller_in_branch(self) -> bool:
        """Like `task.in_branch`. LangGraph gives a node's function an asyncio task or a thread of its
        own, which is no branch."""
        stack = (frame.f_code for frame, _ in traceback.walk_stack(None))
        return self.run.task.in_branch and self.work.code.isdisjoint(stack)

    def _works_outwards(self) -> Iterator[Work]:
        """Yields this node's work, and then those around it."""
        yield self.work
        if isinstance(self._parent, Node):
            yield from self._parent._works_outwards()

    async def _call(self) -> None:
        """Calls the node, and waits for the tasks and tools that it has left running."""
        try:
            await self.work.call(self.work)
        except (Exception, errors.Suspended):
            await self._wait_for_children()
            raise
        await self._wait_for_children()

    def _begin_attempt(self) -> None:
        self.run.journal.restart_outer_step()
        self.work.rewind(self.questions.answers, resumes_subgraphs=self._has_subgraph)
        self.stream.restart()
        self.calls.restart()
        self.failed_tools.clear()

    async def _wait_for_children(self) -> None:
        await _wait(self.work.futures)
        while self.children:
            await _wait(child._ended for child in list(self.children))

    async def _wait_for_siblings(self) -> None:
        """Lets the other nodes of the superstep finish, because LangGraph cancels them after an
        error. Their effects would have happened, but their results would be lost."""
        while self.work.kind == "node":
            await asyncio.sleep(0)  # for those that have not begun
            namespace = self.work.graph_namespace
            siblings = [node for node in list(self._parent.children) if node.work.graph_namespace == namespace]
            if not siblings:
                return
            await _wait(node._ended for node in siblings)

    def _encode(self, writes: list[Write], command: Any) -> Stored:
        try:
            kind, data = self.run.thread.saver.serde.dumps_typed([writes, command])
        except (TypeError, ValueError):  # the checkpointer will report it, if it gets them
            return None

        is_copy = self.work.kind == "node" and self.work.is_checkpointed and command is None
        return (kind, data) if len(data) <= (COPY_BYTES_MAX if is_copy else ONLY_COPY_BYTES_MAX) else None

    def _take_found(self) -> bool:
        """Takes the writes that LangGraph has for a `@task`. Returns False if there are none."""
        origin = self.work.origin
        if self.work.kind == "task" and origin is not None and origin.found:
            self.work.writes.extend(origin.found)
            self._has_run = True
        return self._has_run

    def _restore(self, stored: Stored) -> bool:
        """Takes the writes from the result of the step. Returns False if it lacks them."""
        if stored is None:
            return self._take_found()

        writes, command = self.run.thread.saver.serde.loads_typed(stored)
        self.work.writes.clear()
        self.work.writes.extend((channel, value) for channel, value in writes)
        self._command = None if command is None else ParentCommand(command)
        return True


async def _wait(futures: Iterable[Future]) -> None:
    """Waits for futures, which other threads may complete. It leaves their errors to their owners."""
    loop = asyncio.get_running_loop()

    def wake(done: asyncio.Event) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(done.set)

    for future in list(futures):
        if not future.done():
            done = asyncio.Event()
            future.add_done_callback(lambda _, done=done: wake(done))
            await done.wait()
