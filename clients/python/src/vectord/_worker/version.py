"""Finds the version of a worker's code."""

from __future__ import annotations

import contextlib
import hashlib
import inspect
import marshal
import os
import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

DIGITS = 12


def default(functions: Iterable[Callable[..., Any]], tags: Sequence[str]) -> str:
    """Returns the variable VECTORD_VERSION, or else a hash of the tags and of the program's own
    files.

    These are the files of the functions, and the imported modules in the same folder or package.
    Installed libraries do not count, and neither does the place of the program.
    """
    if version := os.environ.get("VECTORD_VERSION"):
        return version
    parts = {repr(sorted(tags)).encode()}
    roots: set[Path] = set()
    for function in map(inspect.unwrap, functions):
        module = getattr(function, "__module__", None) or ""
        file = _file_of(sys.modules.get(module.partition(".")[0])) or _file_of(sys.modules.get(module))
        if file is not None:
            roots.add(file if _is_installed(file) and file.name != "__init__.py" else file.parent)
        elif hasattr(function, "__code__"):  # in a notebook
            parts.add(marshal.dumps(function.__code__))
    for file in filter(None, map(_file_of, list(sys.modules.values()))):
        if any(file.is_relative_to(root) and _is_installed(file) == _is_installed(root) for root in roots):
            with contextlib.suppress(OSError):  # it is in an archive
                parts.add(hashlib.sha256(file.read_bytes()).digest())
    return hashlib.sha256(b"".join(sorted(parts))).hexdigest()[:DIGITS]


def _file_of(module: object) -> Path | None:
    file = getattr(module, "__dict__", {}).get("__file__")  # a lazy module would load for getattr
    return Path(os.path.abspath(file)) if isinstance(file, str) and file.endswith(".py") else None


def _is_installed(path: Path) -> bool:
    in_python = path.is_relative_to(os.path.dirname(os.__file__))
    return in_python or "site-packages" in path.parts or "dist-packages" in path.parts
