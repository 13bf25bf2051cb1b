"""Schedules: tasks that the server submits again and again."""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from typing import Any, Literal, Unpack

import msgspec

from .. import _json, _requests, models
from .._effects import shows_effects
from .._json import Seconds
from .._options import TaskOptions, task_body
from .transport import AsyncTransport


class _Schedules(msgspec.Struct):
    schedules: list[models.ScheduleInfo]


@shows_effects
class AsyncSchedules:
    """The schedules of the server. `client.schedules` is one."""

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport

    async def set(
        self,
        name: str,
        queue: str,
        payload: object = None,
        *,
        cron: str | None = None,
        time_zone: str | None = None,
        every: Seconds | None = None,
        start: datetime.datetime | None = None,
        missed: Literal["last", "all", "none"] | None = None,
        skip_if_running: bool = False,
        paused: bool = False,
        **options: Unpack[TaskOptions],
    ) -> models.ScheduleInfo:
        """Creates or replaces a schedule. It needs either `cron` or `every`.

        `cron` follows the clock of `time_zone`, such as "Europe/Berlin". `every` counts from
        `start`, or from now. `missed` says which runs to make up for if no server was running: the
        last, all or none.
        """
        schedule: dict[str, Any] = {"queue": queue, "task": task_body({"payload": payload, **options})}
        fields = {"cron": cron, "time_zone": time_zone, "missed": missed}
        schedule |= {key: value for key, value in fields.items() if value is not None}
        if every is not None:
            schedule["every_seconds"] = _json.whole_seconds(every)
        if start is not None:
            schedule["start"] = _json.time_text(start)
        schedule |= {"skip_if_running": skip_if_running, "paused": paused}
        return await self._transport.call("PUT", _requests.path("schedules", name), models.ScheduleInfo, schedule)

    async def get(self, name: str) -> models.ScheduleInfo:
        """Returns a schedule with its next and its last run."""
        return await self._transport.call("GET", _requests.path("schedules", name), models.ScheduleInfo)

    async def list(self) -> Sequence[models.ScheduleInfo]:
        """Returns all schedules, sorted by name."""
        return (await self._transport.call("GET", "/schedules", _Schedules)).schedules

    async def delete(self, name: str) -> bool:
        """Deletes a schedule, and returns whether it existed. Its tasks remain."""
        return await self._transport.call("DELETE", _requests.path("schedules", name), bool)
