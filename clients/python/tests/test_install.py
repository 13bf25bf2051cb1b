"""Runs the command with which README.md installs the client."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import ROOT

pytest.importorskip("hatchling")


def test_readme_installs_the_client(tmp_path: Path) -> None:
    [command] = re.findall(r"^pip install .*$", (ROOT / "clients/python/README.md").read_text(), re.MULTILINE)
    # The dependencies and hatchling are installed already, so the test needs no connection.
    offline = ["--no-index", "--no-deps", "--no-build-isolation", "--target", str(tmp_path)]
    subprocess.run([sys.executable, "-m", *shlex.split(command), *offline], cwd=ROOT, check=True)

    program = "import vectord\nwith vectord.local() as s: print(vectord.__file__, vectord.Client(s.url).tasks.count())"
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    printed = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert printed == f"{tmp_path / 'vectord' / '__init__.py'} 0\n"
