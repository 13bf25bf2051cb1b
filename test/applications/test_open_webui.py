"""Runs Open WebUI with vectord as its database and its embedder, and sends what its pages send."""

import json
import os
import re
import socket
import subprocess
import time
import uuid

import chat_model
import httpx
import pytest
from conftest import ANSWERS
from server import BINARY

TIMEOUT_SECONDS = 480
POLL_INTERVAL_SECONDS = 0.2


def eventually(what, find):
    """Returns the first result of find that is true."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (found := find()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(POLL_INTERVAL_SECONDS)
    return found


def pdf(pages):
    """Returns a PDF with one line of text on each page."""
    kids = " ".join(f"{4 + 2 * i} 0 R" for i in range(len(pages)))
    objects = [
        "<< /Type /Catalog /Pages 2 0 R >>",
        f"<< /Type /Pages /Kids [{kids}] /Count {len(pages)} /MediaBox [0 0 595 842] >>",
        "<< /Type /Font /Subtype /Type1 /BaseFont /Helvetica >>",
    ]
    for text in pages:
        content = f"BT /F 12 Tf 72 720 Td ({text}) Tj ET"
        objects.append(f"<< /Type /Page /Parent 2 0 R /Contents {len(objects) + 2} 0 R /Resources << /Font << /F 3 0 R >> >> >>")
        objects.append(f"<< /Length {len(content)} >>\nstream\n{content}\nendstream")

    file, table = "%PDF-1.4\n", f"xref\n0 {len(objects) + 1}\n0000000000 65535 f \n"
    for number, text in enumerate(objects, 1):
        table += f"{len(file):010} 00000 n \n"
        file += f"{number} 0 obj\n{text}\nendobj\n"
    return f"{file}{table}trailer\n<< /Size {len(objects) + 1} /Root 1 0 R >>\nstartxref\n{len(file)}\n%%EOF\n".encode()


def handbook(filler_pages):
    """Returns PDF files by their names. Each has one of the answers on its last page."""
    files = {}
    for i, answer in enumerate(ANSWERS.values()):
        filler = [f"Form {i}-{n} is kept in drawer {n} of the archive." for n in range(filler_pages)]
        files[f"part-{i}.pdf"] = pdf([*filler, answer])
    return files


class WebUI:
    """The API of Open WebUI, as its administrator uses it."""

    def __init__(self, url):
        self.http = httpx.Client(base_url=url, timeout=TIMEOUT_SECONDS)

    def is_up(self):
        try:
            return self.http.get("/health").is_success
        except httpx.TransportError:
            return False

    def sign_up(self):
        user = self.post("/api/v1/auths/signup", name="Ada", email="ada@example.com", password="a long password")
        self.http.headers["Authorization"] = f"Bearer {user['token']}"

    def post(self, path, /, **body):
        response = self.http.post(path, json=body)
        assert response.is_success, f"{path}: {response.text}"
        return response.json()

    def upload(self, knowledge, name, content):
        response = self.http.post("/api/v1/files/?process_in_background=false", files={"file": (name, content, "application/pdf")})
        assert response.is_success, response.text
        self.post(f"/api/v1/knowledge/{knowledge['id']}/file/add", file_id=response.json()["id"])
        return response.json()["id"]

    def chat(self, text, **options):
        """Begins a chat, and returns the stored answer."""
        message = {"role": "user", "content": text}
        answer_id = str(uuid.uuid4())
        started = self.post("/api/chat/completions", model=chat_model.NAME, messages=[message], stream=True, id=answer_id,
                            parent_id=None, session_id="test", user_message={"id": str(uuid.uuid4()), **message}, **options)

        def finished():
            chat = self.http.get(f"/api/v1/chats/{started['chat_id']}").json()
            answer = chat["chat"]["history"]["messages"][answer_id]
            assert "error" not in answer
            return answer.get("done") and answer

        return eventually("the answer", finished)

    def ask(self, knowledge, question):
        """Returns what the chat model got, and the text and the metadata of the best cited passage."""
        answer = self.chat(question, files=[{**knowledge, "type": "collection"}])
        cited = answer["sources"][0]
        return json.dumps(answer["output"]), cited["document"][0], cited["metadata"][0]


@pytest.fixture(scope="module", params=["shared collections", "a collection for each file"])
def webui(request, page, tmp_path_factory):
    program = os.environ.get("OPEN_WEBUI") or pytest.skip("Open WebUI needs Python 3.11 or 3.12")
    folder = tmp_path_factory.mktemp("open-webui")
    model = chat_model.ChatModel()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]

    variables = {**os.environ, **page.variables("Open WebUI"), "DATA_DIR": str(folder), "OFFLINE_MODE": "true",
                 "OPENAI_API_BASE_URL": model.url, "OPENAI_API_KEY": "for the chat model", "ENABLE_OLLAMA_API": "false",
                 "ENABLE_RETRIEVAL_QUERY_GENERATION": "false"}  # the scripted model cannot word a search
    if request.param != "shared collections":
        variables["ENABLE_QDRANT_MULTITENANCY_MODE"] = "false"

    # pytest shows the program's output if a test fails.
    process = subprocess.Popen([program, "serve", "--host", "127.0.0.1", "--port", str(port)], env=variables, cwd=folder)
    try:
        ui = WebUI(f"http://127.0.0.1:{port}")
        eventually("Open WebUI to start", lambda: process.poll() is not None or ui.is_up())
        ui.sign_up()
        yield ui
    finally:
        process.kill()
        process.wait()
        model.shutdown()


def test_chat_over_uploaded_pdfs(webui, page):
    filler_pages = 120  # more than a batch
    knowledge = webui.post("/api/v1/knowledge/create", name="Handbook", description="The rules of the office")
    ids = {name: webui.upload(knowledge, name, content) for name, content in handbook(filler_pages).items()}

    for name, (question, answer) in zip(ids, ANSWERS.items(), strict=True):
        prompt, passage, metadata = webui.ask(knowledge, question)
        assert answer in prompt
        assert (passage, metadata["source"], metadata["page"]) == (answer, name, filler_pages)

    # vectord has made the vectors, and keeps them.
    embedded = re.search(r'texts_total\{found="miss",model=".*MiniLM.*"\} (\d+)', httpx.get(f"{page.url}/metrics").text)
    assert int(embedded[1]) > len(ids) * filler_pages
    assert "open-webui_" in httpx.get(f"{page.url}/collections").text

    question, answer = next(iter(ANSWERS.items()))
    webui.post(f"/api/v1/knowledge/{knowledge['id']}/file/remove", file_id=ids["part-0.pdf"])
    prompt, _, _ = webui.ask(knowledge, question)
    assert answer not in prompt


@pytest.fixture(scope="module")
def imported(page, tmp_path_factory):
    """Imports a folder with the page's command, and returns the names of its documents."""
    folder = tmp_path_factory.mktemp("import") / "handbook"
    folder.mkdir()
    files = handbook(filler_pages=2)
    for name, content in files.items():
        (folder / name).write_bytes(content)

    arguments = page.block("Imported folders as knowledge").split()[1:]
    subprocess.run([BINARY, *arguments, "--url", page.url], cwd=folder.parent, check=True)
    return [f"handbook/{name}" for name in files]


def test_imported_folder_as_knowledge(webui, page, imported):
    knowledge = webui.post("/api/v1/knowledge/external/source/create", name="Imported", test_query="drawer",
                           connection={"name": "vectord", "provider": "qdrant", "endpoint": page.url},
                           source={"name": "handbook", "config": {"content_field": "payload.text"}})

    for name, (question, answer) in zip(imported, ANSWERS.items(), strict=True):
        prompt, passage, metadata = webui.ask(knowledge, question)
        assert answer in prompt and answer in passage
        assert metadata["source"] == name


def test_tools_over_mcp(webui, page, imported):
    connection = {"type": "mcp", "url": page.block("Tools over MCP").strip(), "path": "", "auth_type": "none", "key": "",
                  "config": {"enable": True}, "info": {"id": "vectord", "name": "vectord"}}
    webui.post("/api/v1/configs/tool_servers", TOOL_SERVER_CONNECTIONS=[connection])

    def call(tool, **arguments):
        answer = webui.chat(f"{chat_model.CALL}vectord_{tool} {json.dumps(arguments)}", tool_ids=["server:mcp:vectord"])
        return json.dumps(answer["output"])

    call("remember", text="Ada is allergic to peanuts.")
    assert "allergic to peanuts" in call("recall", text="What may Ada not eat?")

    question, answer = next(iter(ANSWERS.items()))
    found = call("search_documents", text=question)
    assert answer in found and imported[0] in found
