"""Runs the real server for the tests."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
import time
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import TypeVar

import pytest

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "clients" / "python" / "src"))
os.environ["PYTHONPATH"] = str(ROOT / "clients" / "python" / "src")  # for the processes that tests start

import vectord  # noqa: E402

# SERVER_BINARY can name another binary than that of `make build`, for example one that checks all
# answers.
os.environ["VECTORD_BINARY"] = os.environ.get("SERVER_BINARY") or str(ROOT / "bin" / "vectord")

GIVE_UP_SECONDS = 300  # only for a test that hangs

T = TypeVar("T")

# For tests that send texts to the built-in model. tools/test-clients sets the variable.
needs_model = pytest.mark.skipif(
    bool(os.environ.get("TEST_WITHOUT_MODEL")), reason="needs the embedding model, which make model fetches"
)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "long: only make test-full runs it")


def eventually(what: str, holds: Callable[[], T | None]) -> T:
    """Waits until a condition holds, and returns its value."""
    end = time.monotonic() + GIVE_UP_SECONDS
    while not (value := holds()):
        assert time.monotonic() < end, f"there was never {what}"
        time.sleep(0.01)
    return value


@contextlib.contextmanager
def reserved_port() -> Generator[int]:
    """Keeps a port for a server that stops and starts again. While an accepted connection is open,
    the system gives its port only to a listener that asks for it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        caller = socket.create_connection(listener.getsockname())
        accepted, _ = listener.accept()
    with caller, accepted:
        yield accepted.getsockname()[1]


@pytest.fixture
def port() -> Iterator[int]:
    with reserved_port() as port:
        yield port


@pytest.fixture(scope="session")
def server() -> Iterator[vectord.Server]:
    with vectord.local() as server:
        os.environ["VECTORD_URL"] = server.url
        yield server
    assert server.process.returncode == 0, "the server has failed, or an answer contradicts its description"


@pytest.fixture
def client(server: vectord.Server) -> Iterator[vectord.Client]:
    with vectord.Client() as client:
        yield client


@pytest.fixture
def queue(request: pytest.FixtureRequest) -> str:
    """A queue that no other test uses."""
    return request.node.name.replace("[", "-").replace("]", "")


@pytest.fixture
def killable(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes `vectord.local` start the server itself, so that a test can kill it.

    A killed proxy that checks answers would leave its server running for a moment.
    """
    if binary := os.environ.get("CHECKED_VECTORD"):
        monkeypatch.setenv("VECTORD_BINARY", binary)
