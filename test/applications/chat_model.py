"""A scripted chat model behind OpenAI's API, which shows what an application has put into a prompt."""

import http.server
import json
import threading

NAME = "scripted"
CALL = "call "


class ChatModel(http.server.ThreadingHTTPServer):
    """Answers with all messages that it gets. A user's message `call TOOL ARGUMENTS` makes it call
    the tool whose name ends with TOOL first."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/v1"
        threading.Thread(target=self.serve_forever, daemon=True).start()


def reply(request):
    last = request["messages"][-1]
    if last["role"] != "user" or not last["content"].startswith(CALL):
        return {"role": "assistant", "content": "\n".join(str(m.get("content")) for m in request["messages"])}

    wanted, arguments = last["content"].removeprefix(CALL).split(" ", 1)
    offered = [tool["function"]["name"] for tool in request.get("tools", [])]
    for name in offered:
        if name.endswith(wanted):
            call = {"index": 0, "id": "call-1", "type": "function", "function": {"name": name, "arguments": arguments}}
            return {"role": "assistant", "tool_calls": [call]}
    return {"role": "assistant", "content": f"there are only the tools {offered}"}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer("application/json", json.dumps({"object": "list", "data": [{"id": NAME, "object": "model"}]}))

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        message = reply(request)
        choice = {"index": 0, "finish_reason": "tool_calls" if "tool_calls" in message else "stop"}

        if request.get("stream"):
            chunk = json.dumps({"choices": [{**choice, "delta": message}]})
            self.answer("text/event-stream", f"data: {chunk}\n\ndata: [DONE]\n\n")
        else:
            self.answer("application/json", json.dumps({"choices": [{**choice, "message": message}]}))

    def answer(self, content_type, text):
        self.send_response(200)
        self.send_header("Content-Type", content_type)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass
