"""Documents: long texts whose passages are found by their meaning."""

from __future__ import annotations

import datetime
import os
import pathlib
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Any, TypeVar, Unpack

import msgspec

from .. import _json, _requests, models
from .._documents import DocumentOptions, NewDocument, async_read_file
from .._effects import shows_effects
from .._json import time_text
from .._memories import BATCH_MAX, encoded_batches
from .._progress import Progress, batches
from .memories import BUILT_IN_MODEL_SIZE, create_collection
from .transport import AsyncTransport

T = TypeVar("T")

VECTORS_WAIT_SECONDS = 20.0  # how long the server waits for the vectors of new passages
FILE_WAIT_SECONDS = 360.0  # how long the server may wait for other files, and read this one

# Inside of the class below, the name list is a method.
Stored = list[models.StoredDocument]


class _Stored(msgspec.Struct):
    documents: Stored


class _Embedding(msgspec.Struct):
    waiting: int


class _Found(msgspec.Struct):
    passages: list[models.DocumentPassage]
    embedding: _Embedding | None = None


class _Page(msgspec.Struct):
    documents: list[models.Document]
    next_after: str | None = None


class _Deleted(msgspec.Struct):
    deleted: int


@shows_effects
class AsyncDocuments:
    """The documents of one collection. `client.documents(collection)` returns it."""

    def __init__(self, transport: AsyncTransport, collection: str) -> None:
        self._transport = transport
        self._collection = _requests.path("collections", collection)
        self._path = self._collection + "/documents"

    async def create(self, size: int = BUILT_IN_MODEL_SIZE) -> None:
        """Creates the collection, unless it exists. `size` is that of the model's vectors."""
        await create_collection(self._transport, self._collection, size)

    async def add(
        self, name: str, text: str | None = None, *, wait: bool = True, **options: Unpack[DocumentOptions]
    ) -> models.StoredDocument:
        """Stores a text or `pages` under a name, and replaces the document that had this name.

        The server splits the text into passages, and embeds the new ones in the background. Searches
        find them by their words at once. With `wait`, the call also waits about 20 s for their
        vectors; `waiting` in the result counts those that are left.
        """
        document = NewDocument(name=name, **options)
        if text is not None:
            document["text"] = text
        return await self._add([document], wait, lambda stored: stored[0])

    async def add_many(self, documents: Iterable[NewDocument], *, wait: bool = True) -> Stored:
        """Stores many documents. `wait` is as for `add`, for each request that they take.

        An error has the results so far in `stored`, and its `resume()` stores the others.
        """
        return await self._add(documents, wait, lambda stored: stored)

    async def _add(self, documents: Iterable[NewDocument], wait: bool, finish: Callable[[Stored], T]) -> T:
        items = [dict(document) for document in documents]
        bodies = [_document_body(document) for document in items]
        requests = {batch: _json.frozen({"documents": some}) for batch, some in encoded_batches(bodies)}
        query = {"wait": "true" if wait else "false"}
        seconds = VECTORS_WAIT_SECONDS if wait else 0
        progress = Progress[models.StoredDocument](items)

        async def go_on() -> T:
            with progress.reported(go_on):
                for batch, body in requests.items():
                    if not progress.missing(batch):
                        continue
                    with progress.sending_batch(batch):
                        answer = await self._transport.call("PUT", self._path, _Stored, body, query=query, wait=seconds)
                        progress.store(batch, answer.documents)
            return finish(progress.results())

        return await go_on()

    async def upload(
        self,
        file: str | os.PathLike[str] | bytes,
        *,
        name: str | None = None,
        metadata: Mapping[str, Any] | None = None,
        wait: bool = True,
    ) -> models.StoredDocument:
        """Like `add` for a file, from which the server takes the text: PDF, office files and more.

        `file` is a path, or the content. The extension of `name` tells the format; by default it is
        the name of the file without its folder.
        """
        if not isinstance(file, bytes):
            path = pathlib.Path(file)
            name = name or path.name
            file = await async_read_file(path)
        if name is None:
            raise TypeError("the content of a file needs a name, such as 'manual.pdf'")

        query = {"name": name, "wait": "true" if wait else "false"}
        if metadata is not None:
            query["metadata"] = _json.encode(metadata).decode()
        headers = {"Content-Type": "application/octet-stream"}
        seconds = FILE_WAIT_SECONDS + VECTORS_WAIT_SECONDS
        response = await self._transport.send("PUT", self._path + "/file", file, query=query, headers=headers, wait=seconds)
        return _json.decode_result(response.content, _Stored).documents[0]

    async def search(
        self,
        text: str,
        *,
        limit: int = 10,
        prefix: str | None = None,
        filter: Mapping[str, Any] | None = None,
        min_score: float | None = None,
    ) -> models.FoundPassages:
        """Finds passages by the meaning and the words of a text, the best first.

        `prefix` selects documents by the beginning of their names. `filter` has conditions as for
        points; your own data is below `metadata`.
        """
        fields = {"text": text, "limit": limit, "prefix": prefix, "filter": filter, "min_score": min_score}
        body = {name: value for name, value in fields.items() if value is not None}
        result = await self._transport.call("POST", self._path + "/search", _Found, body, reads=True)
        found = models.FoundPassages(result.passages)
        found.waiting = result.embedding.waiting if result.embedding else 0
        return found

    async def read(self, name: str) -> models.DocumentText:
        """Returns the whole text of a document, as searches see it."""
        return await self._transport.call("POST", self._path + "/read", models.DocumentText, {"name": name}, reads=True)

    async def read_around(self, hit: models.PassagePlace, passages: int = 1) -> models.DocumentText:
        """Returns a hit with so many passages before and after it.

        If the document has changed since the search, the error has the code `document_changed`.
        """
        first, last = max(hit.position - passages, 1), hit.position + passages
        body = {"name": hit.document, "revision": hit.revision, "from": first, "to": last}
        return await self._transport.call("POST", self._path + "/read", models.DocumentText, body, reads=True)

    async def list(self, *, prefix: str = "") -> AsyncIterator[models.Document]:
        """Iterates over the documents whose names begin with `prefix`, sorted by name."""
        body = {"prefix": prefix}
        while True:
            page = await self._transport.call("POST", self._path + "/list", _Page, body, reads=True)
            for document in page.documents:
                yield document
            if page.next_after is None:
                return
            body["after"] = page.next_after

    async def delete(self, *names: str) -> int | None:
        """Deletes documents with their passages, and returns how many of them existed. It returns
        None if they are gone, but a response with their number was lost.

        An error has the names that are gone in `stored`, and its `resume()` deletes the others.
        """
        progress = Progress[str](names)
        deleted: int | None = 0

        async def go_on() -> int | None:
            nonlocal deleted
            with progress.reported(go_on):
                for batch in batches(progress.missing(range(len(names))), BATCH_MAX):
                    some = [names[i] for i in batch]
                    with progress.sending_batch(batch):
                        answer = await self._transport.call("POST", self._path + "/delete", _Deleted, {"names": some})
                        progress.store(batch, some)

                    # A lost attempt may have deleted any document that the last one did not find.
                    is_exact = answer.deleted == len(set(some)) or not progress.was_doubted(batch)
                    deleted = deleted + answer.deleted if is_exact and deleted is not None else None
            return deleted

        return await go_on()


def _document_body(document: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a new document in the form of the API."""
    body = dict(document)
    if body.get("text") is None and body.get("pages") is None:  # never empty a document by mistake
        raise TypeError(f"document {body.get('name')!r} has neither text nor pages")
    if isinstance(expires_at := body.get("expires_at"), datetime.datetime):
        body["expires_at"] = time_text(expires_at)
    return body
