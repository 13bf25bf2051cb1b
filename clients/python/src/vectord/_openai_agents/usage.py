"""Measures the usage within a step, such as that of a sub-agent, so that a replay can count it."""

from __future__ import annotations

from typing import Any

import pydantic
from agents import Usage

_adapter = pydantic.TypeAdapter(Usage)


def spent(before: Usage, after: Usage) -> dict[str, Any]:
    """Returns the field for a step's result that says what was added, or no field."""
    if (before.requests, before.total_tokens) == (after.requests, after.total_tokens):
        return {}
    return {"usage": _minus(_adapter.dump_python(after, mode="json"), _adapter.dump_python(before, mode="json"))}


def add(usage: Usage, fields: dict[str, Any]) -> None:
    """Adds the usage in the result of a step."""
    if "usage" in fields:
        usage.add(_adapter.validate_python(fields["usage"]))


def _minus(after: Any, before: Any) -> Any:
    if isinstance(after, dict):
        return {name: _minus(value, before.get(name)) for name, value in after.items()}  # pyright: ignore
    if isinstance(after, list):
        return after[len(before) :]  # pyright: ignore[reportUnknownVariableType]
    return after - (before or 0) if isinstance(after, int) else after
