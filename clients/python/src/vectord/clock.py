"""The manual clock of a server for tests, and crash tests."""

from __future__ import annotations

import dataclasses
import datetime
import math
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar, Unpack

import msgspec

from . import _json
from ._options import TaskOptions, task_body
from ._sync.transport import Transport

T = TypeVar("T")

UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}


@dataclasses.dataclass(frozen=True)
class CrashProblem:
    """A fault that a crash test has found. `kind` is one of effect_repeats, effect_missing,
    result_differs, parked, stuck and failed."""

    kind: str
    message: str


@dataclasses.dataclass(frozen=True)
class CrashReport:
    """The outcome of a crash test: the moments of its crashes, and the result without a crash."""

    crashes: list[str]
    problems: list[CrashProblem]
    result: Any = None


class CrashTestFailed(AssertionError):
    """A crash test has found problems. `report` has them."""

    def __init__(self, report: CrashReport) -> None:
        super().__init__(report)
        self.report = report

    def __str__(self) -> str:
        return "\n".join(problem.message for problem in self.report.problems)


class _Time(msgspec.Struct):
    now: datetime.datetime


class _Progress(msgspec.Struct):
    run: dict[str, msgspec.Raw] | None = None
    report: CrashReport | None = None


class Clock:
    """The clock of a server that was started with `local(manual_clock=True)` or `--manual-clock`.

    It stands still until you advance it. `timeout` limits the real time of an advance, and of each
    run of a crash test. After it, they raise `Conflict` and say what still happens.
    """

    def __init__(self, url: str, api_key: str | None = None, *, timeout: _json.Seconds = 60) -> None:
        self.timeout = timeout
        self._transport = Transport(url, api_key, 0, None)

    def now(self) -> datetime.datetime:
        """Returns the time of the server."""
        return self._transport.call("GET", "/clock", _Time).now

    def advance(self, duration: str | _json.Seconds) -> datetime.datetime:
        """Moves the clock forward by seconds, a timedelta or a text such as "90s", "2h" or "3d".

        It stops at each moment at which something is due, and lets the workers finish there. It
        returns the new time.
        """
        return self._move("/clock/advance", _Time, {"by_ms": _milliseconds(duration)}).now

    def settle(self) -> None:
        """Waits until nothing more happens without a move of the clock."""
        self.advance(0)

    def crash_test(
        self,
        queue: str,
        payload: object = None,
        *,
        effects: Callable[[], Sequence[object]] = tuple,
        before: Callable[[], object] | None = None,
        answers: Mapping[str, object] | None = None,
        messages: Mapping[str, Sequence[object]] | None = None,
        may_fail: bool = False,
        **options: Unpack[TaskOptions],
    ) -> CrashReport:
        """Runs a task once without a crash, and then with a crash after each of its steps in turn.

        Start the workers first. Sleeps are skipped. It raises CrashTestFailed if an effect repeats
        or is missing, a result differs, or a task is parked or stuck. So it does if the run fails
        without a crash, unless it `may_fail`.

        `effects` returns all calls that your fakes have got so far, such as `lambda: bank.mock_calls`.
        They are compared by their `repr`. `before` is called before each run, to reset the fakes.
        `answers` has the answers to questions by their names; other questions time out. `messages`
        has those that the task gets when it begins, by their topics. The other options are those of
        `client.tasks.submit`.
        """
        runs: list[dict[str, object]] = []
        test = {
            "queue": queue,
            "task": _json.frozen(task_body({"payload": payload, **options})),
            "answers": dict(answers or {}),
            "messages": dict(messages or {}),
            "may_fail": may_fail,
            "runs": runs,
        }

        while True:
            if before is not None:
                before()
            earlier = len(effects())

            progress = self._move("/clock/crash-test", _Progress, test)
            if progress.report is not None:
                break

            calls = list(effects())
            if len(calls) < earlier:
                raise ValueError("effects() has lost calls during a run: it must return all calls so far")
            texts = [call if isinstance(call, str) else repr(call) for call in calls[earlier:]]
            runs.append({**(progress.run or {}), "effects": texts})

        if progress.report.problems:
            raise CrashTestFailed(progress.report)
        return progress.report

    def close(self) -> None:
        """Closes its connections. `Server.stop` does that for `Server.clock`."""
        self._transport.close()

    def _move(self, path: str, wanted: type[T], body: Mapping[str, object]) -> T:
        timeout_ms = _json.milliseconds(self.timeout)
        body = {**body, "timeout_ms": timeout_ms}
        return self._transport.call("POST", path, wanted, body, repeatable=False, wait=timeout_ms / 1000)


def _milliseconds(duration: str | _json.Seconds) -> int:
    if isinstance(duration, str):
        found = re.fullmatch(r"(\d+(?:\.\d+)?)(ms|s|m|h|d)", duration)
        if found is None:
            raise ValueError(f'{duration!r} is no duration, expected one like "500ms", "90s", "5m", "2h" or "3d"')
        duration = float(found[1]) * UNIT_SECONDS[found[2]]

    seconds = duration.total_seconds() if isinstance(duration, datetime.timedelta) else duration
    if not 0 <= seconds < math.inf:
        raise ValueError(f"the duration is {duration!r}, but a clock only moves forward, by a finite time")
    return _json.milliseconds(seconds)
