"""Installs the client as README.md says, and from a wheel."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import zipfile
from pathlib import Path

import httpx
import pytest
from conftest import ROOT

import vectord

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


def build_wheel(binary: str | Path, folder: Path, notices: str = "") -> subprocess.CompletedProcess[str]:
    """Does the last step of tools/wheel."""
    command = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", str(folder)]
    environment = {**os.environ, "VECTORD_WHEEL_BINARY": str(binary), "VECTORD_WHEEL_PLATFORM": "linux_x86_64"}
    if notices:
        (folder / "notices").write_text(notices)
        environment["VECTORD_WHEEL_NOTICES"] = str(folder / "notices")
    return subprocess.run(command, cwd=ROOT / "clients/python", env=environment, capture_output=True, text=True)


def test_wheel_without_the_console_is_refused(tmp_path: Path) -> None:
    (tmp_path / "vectord").write_bytes(b"a program with only dist/missing.html")
    built = build_wheel(tmp_path / "vectord", tmp_path)
    assert built.returncode != 0 and "has no web console" in built.stderr


def test_wheel_needs_and_contains_the_licenses(tmp_path: Path) -> None:
    (tmp_path / "vectord").write_bytes(b"a program with dist/index.html")
    built = build_wheel(tmp_path / "vectord", tmp_path)
    assert built.returncode != 0 and "needs its licenses" in built.stderr

    built = build_wheel(tmp_path / "vectord", tmp_path, notices="by others")
    assert built.returncode == 0, built.stderr
    [wheel] = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        found = {Path(name).name: archive.read(name) for name in archive.namelist() if ".dist-info/licenses/" in name}
    assert found == {"LICENSE": (ROOT / "LICENSE").read_bytes(), "THIRD_PARTY_NOTICES": b"by others"}


@pytest.mark.skipif(not (ROOT / "web/dist/index.html").exists(), reason="needs the console, which make web builds")
@pytest.mark.usefixtures("killable")
@pytest.mark.long
def test_wheel_contains_the_console(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    built = build_wheel(os.environ["VECTORD_BINARY"], tmp_path, notices="by others")
    assert built.returncode == 0, built.stderr
    [wheel] = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        [name] = [name for name in archive.namelist() if name.endswith("/scripts/vectord")]
        binary = Path(archive.extract(name, tmp_path))
    binary.chmod(0o755)
    monkeypatch.setenv("VECTORD_BINARY", str(binary))
    with vectord.local() as server:
        page = httpx.get(server.url + "/dashboard/", follow_redirects=True)
        [script] = re.findall(r'<script[^>]* src="([^"]+)"', page.text)
        assert "javascript" in httpx.get(page.url.join(script)).headers["Content-Type"]
