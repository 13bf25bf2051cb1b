#!/usr/bin/env bash
# pydantic-ai-slim 2.85.0 (PyPI): an answer whose stream was cut off has the finish reason "stop".
#
# If a stream of chat completions ends without a finish reason and without [DONE], as when a proxy
# gives up, OpenAIChatModel fills in "stop". So the run succeeds with a part of the answer, and a
# check of finish_reason cannot tell. A flag in the profile makes it an error, but it is off by
# default, also for OpenAI's own provider.
#
# Observed, for a stream that ends after "Refund 1" of "Refund 100 euros":
#   by default: 'Refund 1', finish reason stop
#   with openai_chat_streaming_requires_finish_reason: ModelConnectionError
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet 'pydantic-ai-slim[openai]==2.85.0' openai==3.76.1
"$folder/bin/python" - <<'PYTHON'
import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from pydantic_ai import Agent
from pydantic_ai.exceptions import ModelConnectionError
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        choice = {"index": 0, "delta": {"role": "assistant", "content": "Refund 1"}}
        chunk = {"id": "1", "object": "chat.completion.chunk", "created": 1, "model": "m", "choices": [choice]}
        self.wfile.write(f"data: {json.dumps(chunk)}\n\n".encode())

    def log_message(self, *_):
        pass


server = HTTPServer(("127.0.0.1", 0), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()


def run(profile):
    provider = OpenAIProvider(base_url=f"http://127.0.0.1:{server.server_port}", api_key="none")
    try:
        with Agent(OpenAIChatModel("m", provider=provider, profile=profile)).run_stream_sync("How much?") as result:
            return f"{result.get_output()!r}, finish reason {result.response.finish_reason}"
    except ModelConnectionError as error:
        return type(error).__name__


default, strict = run(None), run({"openai_chat_streaming_requires_finish_reason": True})
print("by default:", default)
print("with openai_chat_streaming_requires_finish_reason:", strict)
assert default == "'Refund 1', finish reason stop", "Pydantic AI behaves differently now"
assert strict == "ModelConnectionError", "Pydantic AI behaves differently now"
PYTHON
