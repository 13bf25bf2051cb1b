"""One address in front of a server, with the faults of proxies and networks."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable

import httpx

READ_BYTES = 64 << 10
PAGE = b"<html><body>The server is away</body></html>"


class Proxy:
    """Passes connections on to a server. A fault affects the open connections, but no later ones, as
    if one node behind the address had failed."""

    def __init__(self, url: str) -> None:
        self._target = httpx.URL(url)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self._sockets: list[socket.socket] = []
        self._faults: dict[socket.socket, int] = {}  # a status, or 0 for silence
        self.outage = 0
        """The status that all requests get, unless it is 0."""
        self.cut_after: int | None = None
        """After so many more requests, each takes effect, but its response breaks off."""
        self._cut: set[socket.socket] = set()
        self.failed: list[bytes] = []
        """The first lines of the requests that a fault has hit."""
        self.passed: list[bytes] = []
        """Those of the other requests."""
        _start(self._accept)

    def vanish(self) -> None:
        """Drops all answers on the open connections. Requests still have their effect."""
        self.refuse(0)

    def refuse(self, status: int) -> None:
        """Answers the requests on the open connections with a status, and keeps them open."""
        self._faults = dict.fromkeys(self._sockets, status)

    def close(self) -> None:
        for one in (self._listener, *self._sockets):
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
            one.close()

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            server = socket.create_connection((self._target.host, self._target.port))
            self._sockets += [client, server]
            _start(self._pass_requests, client, server)
            _start(self._pass_answers, client, server)

    def _pass_requests(self, client: socket.socket, server: socket.socket) -> None:
        while data := client.recv(READ_BYTES):
            status = self.outage or self._faults.get(client)
            line = data.partition(b"\r\n")[0]
            begins = line.endswith(b" HTTP/1.1")
            if begins:
                (self.passed if status is None else self.failed).append(line)
            if begins and self.cut_after is not None:
                self.cut_after -= 1
                if self.cut_after < 0:
                    self._cut.add(client)

            if not status:
                server.sendall(data)
            elif begins:
                client.sendall(b"HTTP/1.1 %d Away\r\nContent-Length: %d\r\n\r\n%b" % (status, len(PAGE), PAGE))
        server.shutdown(socket.SHUT_RDWR)

    def _pass_answers(self, client: socket.socket, server: socket.socket) -> None:
        while data := server.recv(READ_BYTES):
            if client in self._cut:
                client.sendall(data[:-1])
                client.shutdown(socket.SHUT_RDWR)
            elif self._faults.get(client) != 0:
                client.sendall(data)


def _start(function: Callable[..., None], *sockets: socket.socket) -> None:
    def run() -> None:
        with contextlib.suppress(OSError):  # one side has closed its connection
            function(*sockets)

    threading.Thread(target=run, daemon=True).start()
