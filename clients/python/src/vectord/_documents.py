"""The fields and files of new documents."""

from __future__ import annotations

import asyncio
import datetime
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Required, TypedDict


class DocumentOptions(TypedDict, total=False):
    """What you can say about a document besides its name and text."""

    pages: Sequence[str]
    """The text of each page, instead of one text. Passages then have a page, not a line."""
    format: Literal["text", "markdown", "rst", "html", "code"]
    """How the text is split. By default, the extension of the name decides."""
    metadata: Mapping[str, Any]
    """Your own data."""
    expires_at: datetime.datetime
    """The document expires at this time. By default, it never does."""


class NewDocument(DocumentOptions, total=False):
    """A document that is stored together with others."""

    name: Required[str]
    text: str


def read_file(path: Path) -> bytes:
    return path.read_bytes()


async def async_read_file(path: Path) -> bytes:
    """Reads in a thread, because a large file or a slow disk would hold up the event loop."""
    return await asyncio.to_thread(read_file, path)
