"""The modules of the package import each other in one direction."""

import ast
import graphlib
import importlib.util
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[1] / "src"


def module_of(file: Path) -> str:
    return ".".join(file.relative_to(SOURCE).with_suffix("").parts).removesuffix(".__init__")


def imports_of(file: Path, modules: set[str]) -> set[str]:
    """Returns the modules that a file imports, also inside functions and only for types."""
    package = module_of(file.with_name("__init__.py"))
    imported: set[str] = set()
    for node in ast.walk(ast.parse(file.read_bytes())):
        if isinstance(node, ast.Import):
            imported.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            origin = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            for alias in node.names:
                submodule = f"{origin}.{alias.name}"
                imported.add(submodule if submodule in modules else origin)
    return imported & modules


def test_no_circle_of_imports() -> None:
    files = {module_of(file): file for file in SOURCE.rglob("*.py")}
    graph = {module: imports_of(file, set(files)) for module, file in files.items()}
    assert "vectord._scope" in graph["vectord._worker.journal"]

    graphlib.TopologicalSorter(graph).prepare()  # its CycleError lists the modules
