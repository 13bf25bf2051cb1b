"""A shortcut for the one request that each step waits for."""

from __future__ import annotations

import re
import socket
import urllib.request
from collections.abc import Mapping

import httpx

from .._alive import HANGS_SECONDS

READ_BYTES = 64 << 10
_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)


class Connection:
    """Posts to one URL over one socket.

    httpx needs more time for a request than the server needs to make a step durable. This class
    knows only the usual case: a prompt 200 with a Content-Length. In any other case the caller
    repeats the request with the ordinary transport, which handles errors and finds other servers.
    """

    def __init__(self, url: str, headers: Mapping[str, str]) -> None:
        self.url = url
        self._parts = parts = httpx.URL(url)
        lines = [f"POST {parts.raw_path.decode()} HTTP/1.1", f"Host: {parts.netloc.decode()}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        self._head = "\r\n".join([*lines, "Content-Length: "]).encode()
        self._socket: socket.socket | None = None
        proxies = urllib.request.getproxies()
        proxied = (parts.scheme in proxies or "all" in proxies) and not urllib.request.proxy_bypass(parts.host)
        self._usable = not proxied and not parts.userinfo

    def post(self, body: bytes) -> bytes | None:
        """Returns the body of the response, or None. The request may have had its effect anyway."""
        if not self._usable:
            return None
        try:
            answer = self._exchange(self._socket or self._connect(), body)
        except OSError:
            answer = None
        if answer is None:
            self.close()
        return answer

    def _connect(self) -> socket.socket:
        host, secure = self._parts.raw_host.decode(), self._parts.scheme == "https"
        self._socket = socket.create_connection((host, self._parts.port or (443 if secure else 80)), HANGS_SECONDS)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if secure:
            self._socket = httpx.create_ssl_context().wrap_socket(self._socket, server_hostname=host)
        return self._socket

    def _exchange(self, connection: socket.socket, body: bytes) -> bytes | None:
        connection.sendall(b"%b%d\r\n\r\n%b" % (self._head, len(body), body))
        data = _read(connection)
        while b"\r\n\r\n" not in data:
            data += _read(connection)
        head, _, answer = data.partition(b"\r\n\r\n")
        if not head.startswith(b"HTTP/1.1 200"):
            return None
        length = _LENGTH.search(head)
        if length is None:  # a proxy changes the responses, so each request would be sent twice
            self._usable = False
            return None
        while len(answer) < int(length[1]):
            answer += _read(connection)
        return answer

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None


def _read(connection: socket.socket) -> bytes:
    data = connection.recv(READ_BYTES)
    if not data:
        raise ConnectionResetError("the server has closed the connection")
    return data
