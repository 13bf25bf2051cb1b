"""Runs all examples of docs/guides, and compares what they print.

- A block of Python or shell runs in a folder that belongs to its page.
- If a program begins with the name of a file, it is a worker, and runs until the end of the page.
- The text or JSON after a block is what it prints. `…` stands for anything.
- A block marked with `skip` is not run.
- A block marked with `test` is run by pytest.
- A program marked with `twice` is killed in its first run, and runs again.
- Before a block marked with `cluster`, the server becomes the first node of a cluster.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any, cast

import pytest
from cluster import Cluster
from conftest import ROOT, eventually, needs_model

import vectord

# Tests in Go run the examples of go-library.md.
PAGES = sorted(page for page in (ROOT / "docs" / "guides").glob("*.md") if page.name != "go-library.md")
QUICK = {"first-worker", "memories"}  # the other pages are long tests
BLOCK = re.compile(r"^```(\w+)(.*?)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# The variables of the shell live on from block to block.
SHELL = "test ! -f .variables || . ./.variables\nset -a\n{}\nexport -p >.variables"


def check(expected: Any, actual: Any) -> None:
    """Compares two JSON values. `"…": "…"` in an object stands for any further fields."""
    if expected == "…":
        return
    if isinstance(expected, dict):
        fields = cast(dict[str, Any], expected)
        if "…" not in fields:
            assert sorted(fields) == sorted(actual)
        for name in fields.keys() - {"…"}:
            check(fields[name], actual[name])
    elif isinstance(expected, list):
        items = cast(list[Any], expected)
        assert len(items) == len(actual)
        for one, other in zip(items, actual, strict=True):
            check(one, other)
    else:
        assert expected == actual


@pytest.mark.parametrize(
    "page", [pytest.param(page, id=page.stem, marks=[] if page.stem in QUICK else [pytest.mark.long]) for page in PAGES]
)
@needs_model
def test_guide(
    page: Path, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> None:
    blocks: list[tuple[str, str, str]] = BLOCK.findall(page.read_text())
    if not any(language in ("python", "sh") and "skip" not in note for language, note, _ in blocks):
        return  # the page has nothing to run here
    workers: list[subprocess.Popen[bytes]] = []
    printed = ""
    program = tmp_path / ".bin" / "vectord"
    program.parent.mkdir()
    program.symlink_to(os.environ.get("CHECKED_VECTORD") or os.environ["VECTORD_BINARY"])
    data = tmp_path_factory.mktemp("data")
    with contextlib.ExitStack() as running:
        server = running.enter_context(vectord.local(data / "node-0"))
        client = running.enter_context(vectord.Client(server.url))
        path = f"{program.parent}{os.pathsep}{os.environ['PATH']}"
        environment = {**os.environ, "VECTORD_URL": server.url, "PATH": path}
        try:
            for language, note, text in blocks:
                if "skip" in note:
                    continue
                if "cluster" in note:
                    server.stop()
                    request.getfixturevalue("killable")
                    cluster = running.enter_context(contextlib.closing(Cluster(data)))
                    environment["VECTORD_URL"] = cluster.urls[1]
                    (tmp_path / ".variables").unlink()  # they have the old URL
                if language == "text":
                    assert re.fullmatch(re.escape(text).replace("…", ".*"), printed, re.DOTALL), printed
                elif language == "json":
                    check(json.loads(text), {**json.loads(printed), "time": 0.001})
                elif language == "sh":
                    address = environment["VECTORD_URL"].removeprefix("http://")
                    script = SHELL.format(text.replace("localhost:6333", address))
                    run = subprocess.run(
                        ["bash", "-ec", script], cwd=tmp_path, env=environment, stdout=subprocess.PIPE, check=True
                    )
                    printed = run.stdout.decode()
                elif language == "python" and "test" in note:
                    (tmp_path / "test_page.py").write_text(text)
                    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, env=environment, check=True)
                elif language == "python" and text.startswith("# "):
                    agents = len(client.agents.list())
                    workers.append(subprocess.Popen([sys.executable, "-c", text], cwd=tmp_path, env=environment))
                    eventually("the worker", lambda agents=agents: len(client.agents.list()) > agents)
                elif language == "python":
                    printed = ""
                    for status in (-signal.SIGKILL, 0) if "twice" in note else (0,):
                        run = subprocess.run(
                            [sys.executable, "-c", text], cwd=tmp_path, env=environment, stdout=subprocess.PIPE
                        )
                        assert run.returncode == status
                        printed += run.stdout.decode()
        finally:
            for worker in workers:
                worker.terminate()
            for worker in workers:
                assert worker.wait() == 0
