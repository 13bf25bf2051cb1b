"""Writes the generated files of this package: run it after a change of _async or of the API's
schemas.

    pip install datamodel-code-generator unasync && python clients/python/generate.py

`_schemas.py` has the server's answers, `settings.py` the options of requests, and `_sync` is
`_async` without async and await. `make check-generated` runs this if both tools are installed.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import unasync

HERE = Path(__file__).resolve().parent
PACKAGE = HERE / "src" / "vectord"
DESCRIPTION = HERE.parents[1] / "server" / "internal" / "apidoc" / "openapi.json"

ANSWERS = ["Agent", "Decision", "FlagInfo", "Queue", "RoutingExample", "ScheduleInfo", "State", "Task", "Trade"]
SETTINGS = {"QueueConfig": "QueueSettings", "Flag": "FlagSettings"}
FLAG_ARGUMENTS = ["variants", "default_variant"]  # client.flags.set takes them apart from the others

LINE = "120"
HEADER = '"""{}\n\ngenerate.py writes this file."""\n'


def closure(schemas: dict[str, Any], names: list[str]) -> dict[str, Any]:
    """Returns schemas with all that they refer to."""
    found: dict[str, Any] = {}
    while names:
        name = names.pop()
        if name not in found:
            found[name] = schemas[name]
            names += re.findall(r'"#/components/schemas/(\w+)"', json.dumps(schemas[name]))
    return found


def simplify(schema: Any) -> Any:
    """Leaves out what type checkers do not check, and the filters, which are any objects here."""
    if isinstance(schema, list):
        return [simplify(item) for item in schema]
    if not isinstance(schema, dict):
        return schema
    if schema.get("$ref", "").endswith(("/Filter", "/NewTask", "/Payload")):
        return {"type": "object", "additionalProperties": True}
    if schema.get("format") == "uuid":
        return {"type": "string"}
    limits = ("minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems", "pattern", "default")
    return {key: simplify(value) for key, value in schema.items() if key not in limits or isinstance(value, dict)}


def not_null(schema: Any) -> Any:
    """Requests may say null instead of leaving a field out. Python programs leave it out."""
    if isinstance(schema, list):
        return [not_null(item) for item in schema if item is not None and item != "null"]
    if isinstance(schema, dict):
        schema = {key: not_null(value) for key, value in schema.items()}
        if isinstance(schema.get("type"), list) and len(schema["type"]) == 1:
            schema["type"] = schema["type"][0]
    return schema


def generate(schemas: dict[str, Any], target: Path, about: str, *options: str) -> None:
    document = {
        "openapi": "3.1.0",
        "info": {"title": "vectord", "version": "1"},
        "paths": {},
        "components": {"schemas": schemas},
    }
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump(document, file)
        file.flush()
        command = [
            sys.executable,
            "-m",
            "datamodel_code_generator",
            "--input",
            file.name,
            "--input-file-type",
            "openapi",
        ]
        command += ["--output", str(target), "--target-python-version", "3.11", "--disable-timestamp"]
        command += ["--output-datetime-class", "datetime", "--formatters", "ruff-check", "ruff-format"]
        command += ["--use-standard-collections", "--use-union-operator", "--enum-field-as-literal", "all"]
        command += [
            "--use-schema-description",
            "--use-inline-field-description",
            "--use-field-description",
            "--collapse-root-models",
        ]
        subprocess.run([*command, "--custom-file-header", HEADER.format(about), *options], check=True)
    target.write_text(target.read_text().replace("Any | None", "Any"))  # None is a value like others


def write_sync() -> None:
    names = {f"Async{name}": name for name in ("Client", "Transport", "Checkpoints", "Items", "Runs", "Documents")}
    names |= {
        f"Async{name}": name for name in ("Tasks", "Queues", "Agents", "States", "Schedules", "Flags", "Memories")
    }
    names |= {"async_while_alive": "while_alive", "aembed_query": "embed_query", "aembed_documents": "embed_documents"}
    names |= {"asyncio": "time", "aclose": "close", "aread": "read", "aiter_bytes": "iter_bytes"}
    rule = unasync.Rule(str(PACKAGE / "_async"), str(PACKAGE / "_sync"), additional_replacements=names)
    unasync.unasync_files([str(path) for path in sorted((PACKAGE / "_async").glob("*.py"))], [rule])
    for path in (PACKAGE / "_sync").glob("*.py"):
        text = path.read_text().replace("import time\nimport time\n", "import time\n")
        path.write_text(text)
    (PACKAGE / "_sync" / "__init__.py").write_text('"""The synchronous client. generate.py writes it from _async."""\n')


def main() -> None:
    schemas: dict[str, Any] = json.loads(DESCRIPTION.read_text())["components"]["schemas"]
    answers = not_null(simplify(closure(schemas, list(ANSWERS))))
    generate(
        closure(answers, list(ANSWERS)),
        PACKAGE / "_schemas.py",
        "The server's answers.",
        "--output-model-type",
        "dataclasses.dataclass",
        "--keyword-only",
        "--frozen-dataclasses",
    )
    wanted = {new: schemas[old] for old, new in SETTINGS.items()}
    for name in FLAG_ARGUMENTS:
        del wanted["FlagSettings"]["properties"][name]
    wanted["FlagSettings"].pop("required")
    settings = not_null(simplify(closure({**schemas, **wanted}, list(wanted))))
    generate(
        closure(settings, list(wanted)),
        PACKAGE / "settings.py",
        "Settings of queues and flags.",
        "--output-model-type",
        "typing.TypedDict",
    )
    write_sync()


if __name__ == "__main__":
    main()
