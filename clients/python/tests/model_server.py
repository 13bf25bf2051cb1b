"""A local stand-in for a model with OpenAI's APIs: chat completions and responses.

def script(request: Request) -> Reply:
    if not request.results:
        return Reply(calls=[Call("lookup", {"item": "tea"})])
    return Reply(f"Tea costs {request.results[-1]}.")

with ModelServer(script) as model:
    client = openai.OpenAI(base_url=model.url, api_key="none", max_retries=0)
"""

from __future__ import annotations

import contextlib
import json
import re
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Literal, Self

from conftest import GIVE_UP_SECONDS

Json = dict[str, Any]


@dataclass(frozen=True)
class Request:
    """A request to the model. The properties read both APIs."""

    path: str
    body: Json
    repeats: int
    """How many earlier requests had the same body."""

    @property
    def messages(self) -> list[Json]:
        messages: str | list[Json] = self.body.get("messages") or self.body["input"]
        return [{"role": "user", "content": messages}] if isinstance(messages, str) else messages

    @property
    def instructions(self) -> str:
        return self.body.get("instructions") or "\n".join(self._texts("system", "developer"))

    @property
    def prompts(self) -> list[str]:
        """The user's messages, oldest first."""
        return self._texts("user")

    @property
    def prompt(self) -> str:
        """The user's last message."""
        return self.prompts[-1]

    @property
    def results(self) -> list[str]:
        """What the tools have returned so far, oldest first."""
        outputs = [_text(m["output"]) for m in self.messages if m.get("type") == "function_call_output"]
        return outputs or self._texts("tool")

    @property
    def tools(self) -> list[str]:
        return [tool.get("function", tool).get("name", tool["type"]) for tool in self.body.get("tools", ())]

    def _texts(self, *roles: str) -> list[str]:
        return [_text(message["content"]) for message in self.messages if message.get("role") in roles]


@dataclass(frozen=True)
class Call:
    """A call of a tool. The default ID is its position, so that IDs repeat from turn to turn."""

    tool: str
    arguments: Json = field(default_factory=Json)
    id: str = ""


class Hold:
    """Keeps a reply back until the test releases it, or the server closes."""

    def __init__(self) -> None:
        self.reached = threading.Event()
        self.released = threading.Event()

    def wait_until_reached(self) -> None:
        assert self.reached.wait(GIVE_UP_SECONDS), "the model never got the request"

    def release(self) -> None:
        self.released.set()


@dataclass(frozen=True)
class Reply:
    text: str = ""
    """A stream sends it word by word, each with the spaces after it."""
    calls: Sequence[Call] = ()
    status: int = 200
    """Any other status sends an error, with `text` as its message."""
    broken: Literal["quietly", "abruptly"] | None = None
    """Ends a stream after the text, without a finish reason: as valid HTTP, or by hanging up."""
    hold: Hold | None = None
    """A stream waits for it after the text. Other replies wait before they send anything."""


class ModelServer:
    """Answers each request with what `script` returns. Several threads may run the script at
    once."""

    def __init__(self, script: Callable[[Request], Reply]) -> None:
        self.script: Callable[[Request], Reply] = script
        self.requests: list[Request] = []
        self._holds: list[Hold] = []
        self._lock = threading.Lock()  # guards requests
        model = self

        class Handler(_Handler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                with contextlib.suppress(ConnectionError):  # the test has killed the caller
                    self.answer(*model._reply(self.path, body))

        self._http = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._http.server_port}/v1"

    def __enter__(self) -> Self:
        threading.Thread(target=self._http.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        for hold in self._holds:
            hold.release()
        self._http.shutdown()
        self._http.server_close()

    def _reply(self, path: str, body: Json) -> tuple[Request, Reply]:
        with self._lock:
            request = Request(path, body, sum(earlier.body == body for earlier in self.requests))
            self.requests.append(request)
        reply = self.script(request)
        if reply.hold:
            self._holds.append(reply.hold)
        return request, reply


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def answer(self, request: Request, reply: Reply) -> None:
        api = _Responses if request.path.endswith("/responses") else _Completions
        if reply.status == 200 and request.body.get("stream"):
            return self.stream(api(request, reply), reply)
        _wait(reply.hold)
        error = {"error": {"message": reply.text or "the model has failed", "type": "server_error"}}
        data = json.dumps(api(request, reply).whole() if reply.status == 200 else error).encode()
        self.begin(reply.status, {"Content-Type": "application/json", "Content-Length": str(len(data))})
        self.wfile.write(data)

    def stream(self, api: _Completions | _Responses, reply: Reply) -> None:
        self.begin(200, {"Content-Type": "text/event-stream", "Transfer-Encoding": "chunked"})
        for event in api.words():
            self.chunk(f"data: {json.dumps(event)}\n\n")
        _wait(reply.hold)
        if not reply.broken:
            for event in api.ending():
                self.chunk(f"data: {json.dumps(event)}\n\n")
            self.chunk("data: [DONE]\n\n")
        if reply.broken != "abruptly":
            self.chunk("")

    def begin(self, status: int, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in {**headers, "Connection": "close"}.items():
            self.send_header(name, value)
        self.end_headers()

    def chunk(self, text: str) -> None:
        data = text.encode()
        self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))


class _Completions:
    """A reply in the format of /chat/completions."""

    def __init__(self, request: Request, reply: Reply) -> None:
        self.text = reply.text
        self.head = {"id": f"chatcmpl-{len(request.messages)}", "created": 1, "model": request.body["model"]}
        self.calls = [{"id": id, "type": "function", "function": function} for id, function in _functions(reply)]
        self.reason = "tool_calls" if self.calls else "stop"
        self.usage = {"prompt_tokens": 10, "completion_tokens": 5, "total_tokens": 15}

    def whole(self) -> Json:
        message: Json = {"role": "assistant", "content": self.text or None}
        if self.calls:
            message["tool_calls"] = self.calls
        choice = {"index": 0, "message": message, "finish_reason": self.reason}
        return {**self.head, "object": "chat.completion", "choices": [choice], "usage": self.usage}

    def words(self) -> Iterator[Json]:
        yield self.delta({"role": "assistant"})
        for word in _words(self.text):
            yield self.delta({"content": word})

    def ending(self) -> Iterator[Json]:
        for index, call in enumerate(self.calls):
            yield self.delta({"tool_calls": [{"index": index, **call}]})
        yield self.delta({}, self.reason)
        yield {**self.delta({}), "choices": [], "usage": self.usage}

    def delta(self, delta: Json, reason: str | None = None) -> Json:
        choice = {"index": 0, "delta": delta, "finish_reason": reason}
        return {**self.head, "object": "chat.completion.chunk", "choices": [choice]}


class _Responses:
    """A reply in the format of /responses."""

    def __init__(self, request: Request, reply: Reply) -> None:
        self.text, self.model, self.turn = reply.text, request.body["model"], len(request.messages)
        self.sent = 0
        content: list[Json] = [{"type": "output_text", "text": reply.text, "annotations": []}]
        message: Json = {"type": "message", "id": f"msg_{self.turn}", "role": "assistant", "content": content}
        calls = [
            {"type": "function_call", "id": f"fc_{self.turn}_{id}", "call_id": id, **function}
            for id, function in _functions(reply)
        ]
        self.output: list[Json] = [
            {**item, "status": "completed"} for item in ([message] if reply.text else []) + calls
        ]

    def whole(self) -> Json:
        usage = {
            "input_tokens": 10,
            "input_tokens_details": {"cached_tokens": 0, "cache_write_tokens": 0},
            "output_tokens": 5,
            "output_tokens_details": {"reasoning_tokens": 0},
            "total_tokens": 15,
        }
        return {
            "id": f"resp_{self.turn}",
            "object": "response",
            "created_at": 1,
            "model": self.model,
            "status": "completed",
            "output": self.output,
            "parallel_tool_calls": True,
            "tool_choice": "auto",
            "tools": [],
            "usage": usage,
        }

    def words(self) -> Iterator[Json]:
        yield self.event("created", response={**self.whole(), "status": "in_progress", "output": [], "usage": None})
        if self.text:
            message: Json = self.output[0]
            place = {"item_id": message["id"], "output_index": 0, "content_index": 0}
            yield self.event("output_item.added", output_index=0, item={**message, "content": []})
            yield self.event("content_part.added", **place, part={**message["content"][0], "text": ""})
            for word in _words(self.text):
                yield self.event("output_text.delta", **place, delta=word, logprobs=[])

    def ending(self) -> Iterator[Json]:
        for index, item in enumerate(self.output):
            if item["type"] == "function_call":
                yield self.event("output_item.added", output_index=index, item={**item, "arguments": ""})
                place = {"item_id": item["id"], "output_index": index}
                yield self.event("function_call_arguments.delta", **place, delta=item["arguments"])
            yield self.event("output_item.done", output_index=index, item=item)
        yield self.event("completed", response=self.whole())

    def event(self, kind: str, **fields: Any) -> Json:
        self.sent += 1
        return {"type": f"response.{kind}", "sequence_number": self.sent, **fields}


def _functions(reply: Reply) -> Iterator[tuple[str, Json]]:
    for position, call in enumerate(reply.calls):
        yield call.id or f"call_{position}", {"name": call.tool, "arguments": json.dumps(call.arguments)}


def _words(text: str) -> list[str]:
    return re.findall(r"\s*\S+\s*", text)


def _text(content: str | list[Json]) -> str:
    return content if isinstance(content, str) else "".join(part.get("text", "") for part in content)


def _wait(hold: Hold | None) -> None:
    if hold:
        hold.reached.set()
        hold.released.wait(GIVE_UP_SECONDS)
