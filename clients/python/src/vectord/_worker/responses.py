"""Stores what handlers ask of the request and the response in an error of an HTTP client.

Of a request, that is the method and the URL without its query and password. Of a response, it is
the status, the body, and the headers that say when to try again.
"""

from __future__ import annotations

import contextlib
import re
import sys
from collections.abc import Mapping
from typing import Any

from .._redaction import Redactor
from . import shapes

BODY_CHARACTERS_MAX = 64 << 10

_HTTPX = ("httpx", "httpx2")
_STORED_HEADER = re.compile(r"(?i)^content-type$|^retry-after|^x-should-retry$|rate-?limit|request-?id$")


def pack(value: Any, redactor: Redactor) -> dict[str, Any] | None:
    """Returns None unless the value is a request or a response of httpx, or a response of
    requests."""
    module, _, name = shapes.name_of(value.__class__).partition(":")
    if module in _HTTPX and name == "Request":
        url = value.url.copy_with(userinfo=b"", query=None)
        return {"client": module, "method": value.method, "url": redactor.redact(str(url))}

    if module in _HTTPX and name == "Response":
        packed = _pack_response(value, module, redactor)
        with contextlib.suppress(RuntimeError):  # it was not read
            packed["text"] = redactor.redact(value.text)[:BODY_CHARACTERS_MAX]
        with contextlib.suppress(RuntimeError):  # it has none
            packed["request"] = pack(value.request, redactor)
        return packed

    if module == "requests.models" and name == "Response":
        packed = _pack_response(value, "requests", redactor)
        if isinstance(value._content, bytes):  # otherwise `text` would read a stream
            packed["text"] = redactor.redact(value.text)[:BODY_CHARACTERS_MAX]
        return packed

    return None


def _pack_response(response: Any, client: str, redactor: Redactor) -> dict[str, Any]:
    headers = [(name, redactor.redact(text)) for name, text in stored_headers(response.headers).items()]
    return {"client": client, "status": response.status_code, "headers": headers, "text": "", "request": None}


def stored_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Returns the headers of a response that may be stored."""
    return {name: text for name, text in headers.items() if _STORED_HEADER.search(name)}


def unpack(packed: dict[str, Any]) -> Any:
    """The reverse of `pack`."""
    match packed:
        case {"client": module, "method": method, "url": url} if module in _HTTPX:
            return sys.modules[module].Request(method, url)
        case {"client": module, "status": status, "headers": headers, "text": text} if module in _HTTPX:
            request = packed["request"] and unpack(packed["request"])
            return sys.modules[module].Response(status, headers=headers, text=text, request=request)
        case {"client": "requests", "status": status, "headers": headers, "text": text}:
            response = sys.modules["requests"].Response()
            response.status_code = status
            response.headers.update(headers)
            response.encoding = "utf-8"
            response._content = text.encode()
            return response
        case _:
            raise ValueError(f"this program cannot make the objects of {packed['client']}")


def brief_of_botocore(response: Any) -> dict[str, Any]:
    """Returns the `response` of a ClientError without its headers and details. After a wrong
    signature, those quote the whole request."""
    wanted = {"Error": ("Code", "Message"), "ResponseMetadata": ("HTTPStatusCode", "RequestId")}
    brief: dict[str, Any] = {}
    for part, names in wanted.items():
        brief[part] = {name: value for name, value in response.get(part, {}).items() if name in names}
    return brief
