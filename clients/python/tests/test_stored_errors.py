"""Of an error, the worker stores the class, the message and simple fields, but no key."""

import contextlib
import dataclasses
import http.server
import json
import logging
import threading
import types
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, NoReturn

import anthropic
import httpx
import openai
import pydantic
import pytest
import requests
from conftest import reserved_port
from google import genai
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from pydantic_ai.exceptions import ModelHTTPError
from test_replays import ONCE
from test_steps import end_of, worker_of

import vectord
from vectord import _checkpoints
from vectord._worker import failures, outcomes

KEY = "swordfish-0123"
HEADERS = {"Authorization": f"Bearer {KEY}"}


class RequestInfo(NamedTuple):
    url: str
    headers: object


class ResponseError(Exception):
    """Like the error of aiohttp, it has its request as an argument, and needs it for its message."""

    def __init__(self, status: int) -> None:
        self.request = RequestInfo("http://provider/", types.MappingProxyType(HEADERS))
        self.status = status
        super().__init__(self.request)

    def __str__(self) -> str:
        return f"{self.status} from {self.request.url}"


@dataclasses.dataclass
class Options:
    key: str


class Settings(pydantic.BaseModel):
    key: str
    region: str


class Login(pydantic.BaseModel):
    password: str = pydantic.Field(min_length=20)
    port: int


def raised_by(function: Callable[[], object]) -> Exception:
    with pytest.raises(Exception) as caught:
        function()
    return caught.value


def stored(error: Exception) -> Any:
    """Checks all that is stored of an error, and returns the error that a replay gets."""
    packed = failures.pack(error)
    checkpoint = _checkpoints.pack(JsonPlusSerializer(), error, {})
    assert KEY not in packed.decode()
    assert KEY not in outcomes.describe(error).message
    assert KEY not in outcomes.traceback_of(error)
    assert KEY.encode() not in checkpoint.start + checkpoint.end

    again = failures.unpack(packed)
    assert isinstance(again, type(error))
    return again


def with_fields(**fields: object) -> Exception:
    error = RuntimeError("refused")
    vars(error).update(fields)
    return error


def test_only_simple_fields_are_stored() -> None:
    simple = {"status": 429, "reason": "busy", "final": False, "codes": ["a", "b"], "detail": None}
    others = {
        "sent": HEADERS,
        "pairs": list(HEADERS.items()),
        "raw_headers": ["Authorization", KEY],
        "options": Options(KEY),
        "body": {"client_secret": KEY},
        "api_key": KEY,
        "openai_key": KEY,
        "accessToken": KEY,
        "auth": ("user", KEY),
    }
    assert vars(stored(with_fields(**simple, **others))) == simple


def test_messages_lose_the_text_of_objects() -> None:
    def f(error: Exception, message: str) -> None:
        stored(error)
        assert outcomes.describe(error).message == message

    def quote_cause() -> NoReturn:
        try:
            raise ResponseError(404)
        except ResponseError as e:
            raise vectord.Fail(f"no report: {e!r}") from None

    f(ResponseError(404), "404 from http://provider/")
    f(ValueError(HEADERS), "<dict>")
    f(ValueError("refused", Options(KEY)), "('refused', <Options>)")
    f(RuntimeError("failed", ResponseError(404)), "('failed', ResponseError(<RequestInfo>))")
    f(raised_by(quote_cause), "no report: ResponseError(<RequestInfo>)")
    f(ExceptionGroup("both", [ValueError(HEADERS), ResponseError(404)]), "both (2 sub-exceptions)")
    f(ValueError("refused", 7), "('refused', 7)")


def test_errors_that_quote_their_input() -> None:
    given = {"key": KEY}
    invalid = stored(raised_by(lambda: Settings.model_validate(given)))
    assert [problem["loc"] for problem in invalid.errors()] == [("region",)]

    stored(raised_by(lambda: f"Bearer {KEY}\N{ZERO WIDTH SPACE}".encode("ascii")))

    given = {"password": KEY, "port": "eighty"}
    refused = raised_by(lambda: Login.model_validate(given))
    stored(refused)
    assert "eighty" in outcomes.describe(refused).message

    truncated = json.dumps(given)[:-1]
    assert stored(raised_by(lambda: json.loads(truncated))).pos == len(truncated)


def test_error_of_botocore_keeps_its_code() -> None:
    client_error = type("ClientError", (Exception,), {"__module__": "botocore.exceptions"})
    error = client_error("refused")
    error.response = {  # pyright: ignore[reportAttributeAccessIssue]
        "Error": {"Code": "SignatureDoesNotMatch", "CanonicalRequest": KEY},
        "ResponseMetadata": {"HTTPStatusCode": 403, "HTTPHeaders": {"set-cookie": KEY}},
    }

    response = json.loads(failures.pack(error))["fields"]["response"]["value"]
    assert response == {"Error": {"Code": "SignatureDoesNotMatch"}, "ResponseMetadata": {"HTTPStatusCode": 403}}


def test_error_of_pydantic_ai_keeps_its_response() -> None:
    headers = {"Retry-After": "2", "Set-Cookie": KEY}
    error = stored(ModelHTTPError(429, "m", {"code": "busy"}, headers=headers))
    assert (error.status_code, error.body, error.headers) == (429, {"code": "busy"}, {"retry-after": "2"})


def test_error_without_a_stored_message_is_read() -> None:
    packed = {
        "classes": ["httpx:HTTPStatusError", "httpx:HTTPError"],
        "args": [{"value": "refused", "shape": ""}],
        "fields": {
            "details": {"value": {"a": 1}, "shape": ""},
            "response": {"client": "httpx", "status": 401, "headers": [["a", "b"]], "text": "no", "request": None},
        },
    }

    error: Any = failures.unpack(json.dumps(packed).encode())
    assert (str(error), error.details, error.response.status_code) == ("refused", {"a": 1}, 401)
    assert type(error) is httpx.HTTPStatusError


class Provider(http.server.BaseHTTPRequestHandler):
    """Refuses each request, and quotes its key."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = json.dumps({"error": {"code": "wrong_key", "message": f"{KEY} is wrong"}}).encode()

        self.send_response(401)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-Echo", KEY)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass


@pytest.fixture(scope="module")
def provider() -> Iterator[str]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def call_httpx(url: str, key: str) -> None:
    httpx.post(url, headers={"Authorization": f"Bearer {key}"}).raise_for_status()


def call_requests(url: str, key: str) -> None:
    requests.post(url, headers={"Authorization": f"Bearer {key}"}).raise_for_status()


def call_urllib(url: str, key: str) -> None:
    urllib.request.urlopen(urllib.request.Request(url, b"", {"Authorization": f"Bearer {key}"}))


def call_openai(url: str, key: str) -> None:
    with openai.OpenAI(base_url=url, api_key=key, max_retries=0) as client:
        client.embeddings.create(model="m", input="a")


def call_anthropic(url: str, key: str) -> None:
    with anthropic.Anthropic(base_url=url, api_key=key, max_retries=0) as client:
        client.messages.create(model="m", messages=[], max_tokens=1)


def call_genai(url: str, key: str) -> None:
    client: Any = genai.Client(api_key=key, http_options={"base_url": url})
    with contextlib.closing(client):
        client.models.generate_content(model="m", contents="a")


Call = Callable[[str, str], None]


@pytest.mark.parametrize("call", [call_httpx, call_requests, call_openai, call_anthropic, call_genai])
def test_response_of_a_client_stays_readable(provider: str, call: Call) -> None:
    response = stored(raised_by(lambda: call(provider, KEY))).response

    assert response.status_code == 401
    assert response.json()["error"] == {"code": "wrong_key", "message": "<hidden> is wrong"}


@pytest.mark.parametrize("call", [call_httpx, call_requests, call_urllib, call_openai, call_anthropic, call_genai])
def test_request_that_was_not_sent(provider: str, call: Call) -> None:
    with reserved_port() as closed:
        stored(raised_by(lambda: call(f"http://127.0.0.1:{closed}", KEY)))

    stored(raised_by(lambda: call(provider, KEY + "\nx")))


def test_no_part_of_a_task_has_the_key(client: vectord.Client, queue: str) -> None:
    caught: list[tuple[int, str]] = []

    def fetch() -> None:
        raise ResponseError(404)

    def main(task: vectord.RunningTask) -> None:
        try:
            task.step("fetch", fetch, policy=ONCE)
        except ResponseError as e:
            caught.append((e.status, str(e)))
        task.sleep("replay", 0)

        logging.getLogger("shop").warning("an argument: %r", ResponseError(404))
        try:
            fetch()
        except ResponseError as e:
            task.log(f"a text: {e!r}")
            raise RuntimeError("no report", e) from e

    with worker_of(queue, main):
        task = end_of(client, client.tasks.submit(queue, max_attempts=1))

    logs = repr(client.tasks.logs(task.task_id))
    assert caught == 2 * [(404, "404 from http://provider/")]
    assert "an argument: ResponseError(<RequestInfo>)" in logs
    assert "a text: ResponseError(<RequestInfo>)" in logs
    assert KEY not in repr([task, client.tasks.steps(task.task_id), logs])
