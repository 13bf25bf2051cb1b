"""Starts private servers for tests and notebooks."""

from __future__ import annotations

import collections
import functools
import json
import os
import shutil
import subprocess
import sysconfig
import tempfile
import threading
import weakref
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from . import _forks, _replaying
from .clock import Clock

STOP_SECONDS = 15.0  # the server needs at most 10
LOG_LINES_KEPT = 50


def binary() -> str:
    """Returns the path of the program vectord, which the wheels for Linux and macOS contain."""
    if path := os.environ.get("VECTORD_BINARY"):
        return path
    folders = [
        sysconfig.get_path("scripts"),
        sysconfig.get_path("scripts", scheme=sysconfig.get_preferred_scheme("user")),
    ]
    for folder in folders:
        path = Path(folder) / "vectord"
        if os.access(path, os.X_OK):
            return str(path)
    if path := shutil.which("vectord"):
        return path
    raise FileNotFoundError("this package has no server: run make build, and name bin/vectord in VECTORD_BINARY")


class Server:
    """A server that belongs to this process. `url` is its address."""

    def __init__(self, path: str | os.PathLike[str] | None, port: int, options: Sequence[str]) -> None:
        if path is not None and _replaying.is_active():
            raise RuntimeError("vectord replay has started this program, and cannot keep this server from its work")
        self._temporary = tempfile.mkdtemp(prefix="vectord-") if path is None else None
        arguments = [
            "--data-dir",
            str(path or self._temporary),
            "--http",
            f"127.0.0.1:{port}",
            "--grpc",
            "",
            "--tcp",
            "",
        ]
        # The server stops when its standard input closes, which happens however this process ends.
        self.process = subprocess.Popen(
            [binary(), "serve", *arguments, "--stop-with-stdin", "--log-format", "json", *options],
            env={name: value for name, value in os.environ.items() if not name.startswith("VECTORD_")},
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            start_new_session=True,  # Ctrl+C is for this process
        )
        self._owner = _forks.process()
        _servers.add(self)
        self._log: collections.deque[str] = collections.deque(maxlen=LOG_LINES_KEPT)
        self.url = self._wait()
        threading.Thread(target=self._read, daemon=True).start()

    @functools.cached_property
    def clock(self) -> Clock:
        """Moves the time of a server with a manual clock, and runs crash tests on it."""
        return Clock(self.url)

    def _wait(self) -> str:
        """Reads the log until it says where the server listens."""
        assert self.process.stderr is not None
        for line in self.process.stderr:
            text = line.decode("utf-8", "replace")
            self._log.append(text)
            try:
                entry: dict[str, Any] = json.loads(text)
            except ValueError:
                continue
            if entry.get("msg") == "listening":
                return str(entry["url"])
        self.stop()
        raise RuntimeError("the server did not start:\n" + "".join(self._log))

    def _read(self) -> None:
        assert self.process.stderr is not None
        for line in self.process.stderr:
            self._log.append(line.decode("utf-8", "replace"))

    def stop(self) -> None:
        """Stops the server. A temporary folder is deleted. In a forked child, it does nothing."""
        if _forks.process() != self._owner:
            return
        if "clock" in vars(self):
            self.clock.close()
        assert self.process.stdin is not None
        self.process.stdin.close()
        try:
            self.process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        if self._temporary is not None:
            shutil.rmtree(self._temporary, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.stop()


_servers: weakref.WeakSet[Server] = weakref.WeakSet()


def _disown() -> None:
    """Closes a child's copies of the servers' standard inputs, which would keep them running."""
    for server in _servers:
        assert server.process.stdin is not None
        server.process.stdin.close()


_forks.in_every_child(_disown)


def local(
    path: str | os.PathLike[str] | None = None,
    *,
    port: int = 0,
    options: Sequence[str] = (),
    manual_clock: bool = False,
) -> Server:
    """Starts a private server and returns when it is ready.

        with vectord.local() as server:
            client = vectord.Client(server.url)

    It listens on a free port unless you give one, and keeps its data in `path` or, without one, in
    a temporary folder. It ends with this process, also if that crashes. `options` are those of
    `vectord serve`. With `manual_clock`, its time stands still until `server.clock` advances it.
    """
    return Server(path, port, [*options, "--manual-clock"] if manual_clock else options)
