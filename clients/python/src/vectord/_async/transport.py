"""Sends requests, and repeats them where that does no harm."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

import httpx

from .. import _json, _replaying, _requests, _silence, errors
from .._alive import LIFE_SIGN_SECONDS, async_while_alive
from .._effects import Call
from .._forks import PerProcess, without_connections
from .._loops import AsyncPools, connections_of

T = TypeVar("T")

STREAM_SILENCE_SECONDS = 10.0  # the server sends something every 5 seconds


class AsyncTransport:
    """Sends requests to one server, or to the servers of one cluster."""

    def __init__(
        self, url: str | Sequence[str] | None, api_key: str | None, retry_seconds: float, http: httpx.AsyncClient | None
    ) -> None:
        self._servers = _requests.servers(url)
        self._current = 0
        self._headers = _requests.headers(api_key)
        self.retry_seconds = retry_seconds
        self._patience = _silence.Patience()
        self.session = _requests.Session()
        if http is not None and not _replaying.is_active():  # it may have its own way to the server
            self._http = self._asking = PerProcess(lambda: without_connections(http), http)
            return
        limits = httpx.Limits(max_connections=256, keepalive_expiry=20)
        self._http = AsyncPools(httpx.AsyncClient(limits=limits))
        # It has its own connections, because all those of _http may be in use.
        self._asking = AsyncPools(httpx.AsyncClient()) if len(self._servers) > 1 else self._http

    @property
    def url(self) -> str:
        """The server that gets the next request."""
        return self._servers[self._current]

    @property
    def current(self) -> int:
        """The index of that server, for `leave`."""
        return self._current

    @property
    def api_key(self) -> str | None:
        """The key or the token that it sends."""
        return self._headers.get("api-key")

    async def call(
        self,
        method: str,
        path: str,
        wanted: type[T],
        body: object = None,
        *,
        query: Mapping[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
        repeatable: bool = True,
        wait: float = 0,
        retry_seconds: float | None = None,
        impatient: bool = False,
        reads: bool = False,
    ) -> T:
        """Sends JSON, and returns the result in the answer."""
        response = await self.send(
            method,
            path,
            None if body is None else _json.encode(body),
            query=query,
            headers={"Content-Type": "application/json", **(headers or {})},
            repeatable=repeatable,
            wait=wait,
            retry_seconds=retry_seconds,
            impatient=impatient,
            reads=reads,
        )
        return _json.decode_result(response.content, wanted)

    async def send(
        self,
        method: str,
        path: str,
        content: bytes | None = None,
        *,
        query: Mapping[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
        repeatable: bool = True,
        wait: float = 0,
        retry_seconds: float | None = None,
        impatient: bool = False,
        reads: bool = False,
    ) -> httpx.Response:
        """Sends a request until the server accepts it, or refuses it for good.

        The server may take `wait` seconds longer than usual. A request that is not `repeatable` is
        sent again only if it had no effect for sure. While servers do not work, each other one is
        asked once, even after `retry_seconds`. An `impatient` request fails if its answer is a few
        seconds late, which suits a caller that tries again itself. `reads` says that a request
        changes nothing, although its method is not GET.
        """
        retry_seconds = self.retry_seconds if retry_seconds is None else retry_seconds
        end = time.monotonic() + retry_seconds
        attempts = _requests.Attempts(len(self._servers), repeatable)
        timeouts = _silence.Timeouts(
            self._patience,
            path,
            len(content or b""),
            wait=wait,
            retry_seconds=retry_seconds,
            servers=len(self._servers),
            repeatable=repeatable,
            impatient=impatient,
        )
        writes = method != "GET" and not reads

        with Call() as call:
            while True:
                at, was_unknown = self._current, call.unknown
                seconds = timeouts.begin()
                call.unknown = writes  # until the outcome of this attempt says more
                try:
                    response = await self._exchange(
                        at,
                        method,
                        self._servers[at] + path,
                        content=content,
                        params=query,
                        headers={**self.headers(headers), **timeouts.headers(method, headers)},
                        timeout=httpx.Timeout(_requests.ANSWER_SECONDS + wait, connect=5, read=seconds),
                        extensions={"trace": _probe_new_connection},
                        follow_redirects=False,  # also with the caller's own httpx client, because of the key
                    )
                except httpx.TransportError as e:
                    error = _requests.unreachable(self._servers[at], e)
                else:
                    self.session.learn(response)
                    if _requests.is_accepted(response):
                        call.accepted, call.unknown = writes, was_unknown
                        timeouts.answered()
                        return response
                    error = _requests.error_of(response)
                if error.effect == "none":
                    call.unknown = was_unknown

                if error.status == 429:
                    self._switch(at)
                elif isinstance(error, errors.Unavailable):
                    await self.leave(at)  # even if this request is not sent again, the next one goes elsewhere

                is_late = isinstance(error.__cause__, httpx.ReadTimeout) or (error.status == 408 and timeouts.is_over())
                is_due = is_late and timeouts.timed_out()
                pause = attempts.next(error)
                if pause is None:
                    raise error
                if time.monotonic() + pause > end and not attempts.elsewhere and not is_due:
                    raise error
                await asyncio.sleep(pause)

    async def _exchange(self, at: int, method: str, url: str, **options: Any) -> httpx.Response:
        """Makes one attempt. If there are other servers, it ends when this one hangs."""
        http = self._http.here()
        if len(self._servers) == 1:
            return await http.request(method, url, **options)
        return await async_while_alive(lambda: http.request(method, url, **options), lambda: self._lives(at))

    async def _lives(self, at: int) -> bool:
        """Reports whether a server answers at all."""
        try:
            url = self._servers[at] + "/livez"
            await self._asking.here().get(url, timeout=LIFE_SIGN_SECONDS, follow_redirects=False)
        except httpx.PoolTimeout:  # this program uses all connections, so the server answers some of them
            return True
        except httpx.TransportError:
            return False
        return True

    def headers(self, more: Mapping[str, str] | None = None) -> dict[str, str]:
        """Returns the headers of a request."""
        headers = {**self._headers, **(more or {})}
        if self.session.text is not None:
            headers[_requests.SESSION_HEADER] = self.session.text
        return headers

    def stream(self, path: str, query: Mapping[str, Any], headers: Mapping[str, str]) -> Any:
        """Opens an endless answer."""
        return self._http.here().stream(
            "GET",
            self.url + path,
            params=query,
            headers=self.headers(headers),
            timeout=httpx.Timeout(_requests.ANSWER_SECONDS, connect=5, read=STREAM_SILENCE_SECONDS),
            extensions={"trace": _probe_new_connection},
            follow_redirects=False,
        )

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def leave(self, failed: int) -> None:
        """Sends the next request over a new connection, and to another server if there is one.

        Idle connections may be dead too, or lead to the same node behind a shared address.
        """
        self._switch(failed)

        for http in (self._http.here(), self._asking.here()):
            for connection in connections_of(http):
                if connection.is_idle():
                    await connection.aclose()

    def _switch(self, failed: int) -> None:
        # If several requests fail at the same server, only the first one switches.
        if self._current == failed:
            self._current = (failed + 1) % len(self._servers)

    async def aclose(self) -> None:
        await self._http.here().aclose()
        await self._asking.here().aclose()


async def _probe_new_connection(event: str, details: Mapping[str, Any]) -> None:
    """Follows a request through httpx. Unlike a transport with socket options, this keeps the
    proxies of the environment, and works with the caller's own client."""
    if event.endswith(".connect_tcp.complete"):
        _silence.probe(details["return_value"].get_extra_info("socket"))
