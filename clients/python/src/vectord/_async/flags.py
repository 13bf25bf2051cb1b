"""Feature flags: values that depend on whom a program works for."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import Any, TypeVar, Unpack

import msgspec

from .. import _json, _requests, errors, models
from .._effects import shows_effects
from ..settings import FlagSettings
from .transport import AsyncTransport

T = TypeVar("T")

logger = logging.getLogger("vectord")


class _Flags(msgspec.Struct):
    flags: list[models.FlagInfo]


class _Evaluation(msgspec.Struct):
    value: Any = msgspec.UNSET


@shows_effects
class AsyncFlags:
    """The feature flags of the server. `client.flags` is one."""

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport

    async def evaluate(self, name: str, default: T, subject: str | None = None, **attributes: object) -> T:
        """Returns the value of a flag for a subject, such as the id of a customer.

        The same subject always gets the same variant. The rules of the flag see the other
        attributes. If the flag does not exist or is disabled, or if the server does not answer, the
        result is `default`.
        """
        context = {**attributes, **({} if subject is None else {"targetingKey": subject})}
        path = "/ofrep/v1/evaluate" + _requests.path("flags", name)
        headers = {"Content-Type": "application/json"}
        try:
            response = await self._transport.send(
                "POST", path, _json.encode({"context": context}), headers=headers, retry_seconds=0, reads=True
            )
        except errors.NotFound:
            return default
        except errors.Unavailable as e:
            logger.warning("flag %s has its default, because the server did not answer: %s", name, e)
            return default
        value = msgspec.json.decode(response.content, type=_Evaluation).value
        return default if value is msgspec.UNSET else value

    async def set(
        self, name: str, variants: Mapping[str, object], default_variant: str, **settings: Unpack[FlagSettings]
    ) -> models.FlagInfo:
        """Creates or replaces a flag. `variants` has its possible values by name."""
        flag = {"variants": variants, "default_variant": default_variant, **settings}
        return await self._transport.call("PUT", _requests.path("flags", name), models.FlagInfo, flag)

    async def get(self, name: str) -> models.FlagInfo:
        """Returns a flag, and how far its rollout is."""
        return await self._transport.call("GET", _requests.path("flags", name), models.FlagInfo)

    async def list(self) -> Sequence[models.FlagInfo]:
        """Returns all flags, sorted by name."""
        return (await self._transport.call("GET", "/flags", _Flags)).flags

    async def delete(self, name: str) -> bool:
        """Deletes a flag, and returns whether it existed."""
        return await self._transport.call("DELETE", _requests.path("flags", name), bool)
