"""Describes the input of a function to the server, which routes by these words too."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any

import msgspec.inspect

# The server's limits. A worker must start whatever its input type is, so the rest is left out.
PARAMETERS_MAX = 64
NAME_BYTES_MAX = 128
DESCRIPTION_BYTES_MAX = 1024


def parameters_of(input_type: Any) -> dict[str, str]:
    """Returns the description of each field of a class, by its name. Other types have none."""
    usable = (
        (name, description.encode(errors="ignore")[:DESCRIPTION_BYTES_MAX].decode(errors="ignore"))
        for name, description in _fields(input_type)
        if name.isprintable() and 0 < len(name.encode()) <= NAME_BYTES_MAX
    )
    return dict(itertools.islice(usable, PARAMETERS_MAX))


def _fields(input_type: Any) -> Iterator[tuple[str, str]]:
    if hasattr(input_type, "model_fields"):  # pydantic
        for name, field in input_type.model_fields.items():
            yield name, field.description or ""
        return

    try:
        info = msgspec.inspect.type_info(input_type)
    except TypeError:  # only pydantic can decode it
        return
    for field in getattr(info, "fields", ()):
        schema: dict[str, Any] = getattr(field.type, "extra_json_schema", None) or {}
        yield field.name, str(schema.get("description", ""))
