"""Runs the commands of the top README.md in their order, and compares what they print.

`…` stands for anything. The ports are replaced by free ones. test/assistants runs the line for
Codex.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Generator
from pathlib import Path

import pytest
from conftest import ROOT, eventually, needs_model

README = (ROOT / "README.md").read_text()
SESSION = "".join(re.findall(r"^```console\n(.*?)^```$", README, re.MULTILINE | re.DOTALL))
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
FEW_GUIDES = {"schedules", "rate-limits"}  # embedding all of them takes a minute
FIRST_PORT = 6333
PORT_OFFSETS = [100 * node + listener for node in range(3) for listener in range(4)]  # see tools/cluster


def free_first_port() -> int | None:
    """Tries ports below those that the system hands out to other tests."""
    first = random.randrange(10_000, 30_000)
    with contextlib.suppress(OSError):
        for offset in PORT_OFFSETS:
            socket.create_server(("127.0.0.1", first + offset)).close()
        return first


def pattern(expected: str) -> re.Pattern[str]:
    return re.compile(re.escape(expected.strip()).replace("…\\\n", "…").replace("…", ".*"), re.DOTALL)


@contextlib.contextmanager
def serving(command: str, expected: str, clone: Path, environment: dict[str, str]) -> Generator[None]:
    """Runs a target of make until it has printed what is expected, and stops it afterwards."""
    log = clone / "log"
    with log.open("w") as output:
        arguments = [*command.split(), "--assume-old=build"]
        make = subprocess.Popen(arguments, cwd=clone, env=environment, stdout=output, stderr=output, process_group=0)
    try:
        eventually(expected, lambda: pattern(expected).match(log.read_text()) or make.poll() is not None)
        assert make.returncode is None
        yield
    finally:
        print(log.read_text())
        with contextlib.suppress(ProcessLookupError):
            os.killpg(make.pid, signal.SIGTERM)
        make.wait()


def run(command: str, clone: Path, environment: dict[str, str]) -> str:
    """Returns what a terminal would show."""
    script = f"test ! -d .venv || . .venv/bin/activate\n{command.replace('python ', 'exec python ')}"
    done = subprocess.run(
        ["bash", "-c", script], cwd=clone, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    if done.returncode == -signal.SIGKILL:
        return done.stdout + "Killed"
    assert done.returncode == 0, done.stdout
    return done.stdout.strip()


def test_readme_shows_its_program() -> None:
    assert f"```python\n{(ROOT / 'examples/dinner.py').read_text()}```" in README
    assert set(re.findall(r"^```(\w+)", README, re.MULTILINE)) == {"console", "python"}, "no test runs other blocks"


@needs_model
@pytest.mark.parametrize("installs", [False, pytest.param(True, marks=pytest.mark.long)])
def test_readme(installs: bool, tmp_path: Path) -> None:
    for name in ("Makefile", "go.mod", "clients", "examples", "tools"):
        (tmp_path / name).symlink_to(ROOT / name)
    (tmp_path / "docs/guides").mkdir(parents=True)
    for guide in (ROOT / "docs/guides").iterdir():
        if installs or guide.stem in FEW_GUIDES:
            shutil.copy(guide, tmp_path / "docs/guides")
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/vectord").symlink_to(os.environ.get("CHECKED_VECTORD") or os.environ["VECTORD_BINARY"])
    port = eventually("a range of free ports", free_first_port)
    environment = {
        **os.environ,
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        "CLUSTER_PORT": str(port),
        "VECTORD_URL": f"http://127.0.0.1:{port}",
        **{f"VECTORD_{name}": f"127.0.0.1:{port + i}" for i, name in enumerate(("HTTP", "GRPC", "TCP"))},
    }
    if installs:
        del environment["PYTHONPATH"]
    session = re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda found: str(int(found[0]) - FIRST_PORT + port), SESSION)
    with contextlib.ExitStack() as server:
        for command, expected in COMMAND.findall(session):
            if command.startswith("make "):
                server.close()
                server.enter_context(serving(command, expected, tmp_path, environment))
            elif not command.startswith("codex ") and (installs or "pip install" not in command):
                printed = run(command, tmp_path, environment)
                assert pattern(expected).fullmatch(printed), f"{command} printed:\n{printed}"
