"""Sends requests, and repeats them where that does no harm."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

import httpx

from .. import _json, _requests, errors
from .._alive import LIFE_SIGN_SECONDS, async_while_alive
from .._forks import PerProcess, without_connections
from .._loops import AsyncPools

T = TypeVar("T")


class AsyncTransport:
    """Sends requests to one server, or to the servers of one cluster."""

    def __init__(
        self, url: str | Sequence[str] | None, api_key: str | None, retry_seconds: float, http: httpx.AsyncClient | None
    ) -> None:
        self._servers = _requests.servers(url)
        self._current = 0
        self._headers = _requests.headers(api_key)
        self._retry_seconds = retry_seconds
        self.session = _requests.Session()
        if http is not None:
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
    ) -> httpx.Response:
        """Sends a request until the server accepts it, or refuses it for good.

        The server may take `wait` seconds longer than usual. A request that is not `repeatable` is
        sent again only if it had no effect for sure. While servers do not work, each other one is
        asked once, even after `retry_seconds`.
        """
        attempts = _requests.Attempts(len(self._servers), repeatable)
        end = time.monotonic() + (self._retry_seconds if retry_seconds is None else retry_seconds)
        while True:
            at = self._current
            try:
                response = await self._exchange(
                    at,
                    method,
                    self._servers[at] + path,
                    content=content,
                    params=query,
                    headers=self.headers(headers),
                    timeout=httpx.Timeout(_requests.ANSWER_SECONDS + wait, connect=5),
                    follow_redirects=False,  # also with the caller's own httpx client, because of the key
                )
            except httpx.TransportError as e:
                error: errors.VectordError = errors.Unavailable(f"{self._servers[at]}: {e or type(e).__name__}")
                error.__cause__ = e
            else:
                self.session.learn(response)
                if _requests.is_accepted(response):
                    return response
                error = _requests.error_of(response)
            if isinstance(error, errors.Unavailable):
                self._leave(at)  # even if this request is not sent again, the next one goes elsewhere
            pause = attempts.next(error)
            if pause is None or time.monotonic() + pause > end and not attempts.elsewhere:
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
        """Opens an endless answer. The server sends something at least every 15 seconds."""
        return self._http.here().stream(
            "GET",
            self.url + path,
            params=query,
            headers=self.headers(headers),
            timeout=httpx.Timeout(_requests.ANSWER_SECONDS, connect=5),
            follow_redirects=False,
        )

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def leave(self) -> None:
        """Sends the next request to another server, if there is one."""
        self._leave(self._current)

    def _leave(self, failed: int) -> None:
        # If several requests fail at the same server, only the first one switches.
        if self._current == failed:
            self._current = (failed + 1) % len(self._servers)

    async def aclose(self) -> None:
        await self._http.here().aclose()
        await self._asking.here().aclose()
