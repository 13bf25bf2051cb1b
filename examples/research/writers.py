"""The two writers of the agent: a language model, and a substitute that only quotes."""

import json
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass

import httpx
import vectord
from documents import rank

DOCUMENT_CHARACTERS_MAX = 24_000  # that the model reads
SILENCE_SECONDS_MAX = 120
RATE_LIMIT_SECONDS = 5  # if a 429 does not say how long to wait


@dataclass
class Finding:
    source: str
    notes: str


class Quoter:
    """Answers with the paragraphs that fit the question best. It needs no model and no account."""

    def choose(self, question: str, candidates: dict[str, str], limit: int) -> list[str]:
        return list(candidates)[:limit]

    def take_notes(self, question: str, document: str) -> str:
        prose = re.sub(r"^```.*?^```|^[#|][^\n]*", "", document, flags=re.MULTILINE | re.DOTALL)
        paragraphs = [" ".join(paragraph.split()) for paragraph in re.split(r"\n\n|\n- ", prose)]
        best = rank(question, paragraphs)
        return paragraphs[best[0]] if best else ""

    def answer(self, question: str, findings: list[Finding], earlier: list[str]) -> Iterator[str]:
        paragraphs = [f"{finding.notes} [{finding.source}]" for finding in findings]
        if earlier:
            paragraphs.append("You asked before: " + earlier[0].partition("\n")[0])
        yield from re.findall(r"\S+\s*", "\n\n".join(paragraphs))


class Model:
    """A language model behind an endpoint that speaks OpenAI's chat API."""

    def __init__(self, url: str, name: str, api_key: str | None) -> None:
        headers = {"Authorization": f"Bearer {api_key}"} if api_key else {}
        self._http = httpx.Client(base_url=url, headers=headers, timeout=SILENCE_SECONDS_MAX)
        self._name = name

    def choose(self, question: str, candidates: dict[str, str], limit: int) -> list[str]:
        instruction = f"Choose up to {limit} documents that help to answer the question. Reply with their names only."
        reply = "".join(self._chat(instruction, question=question, documents=candidates))
        return ([name for name in candidates if name in reply] or list(candidates))[:limit]

    def take_notes(self, question: str, document: str) -> str:
        instruction = "Note briefly what the document says about the question. If it says nothing, reply NOTHING."
        notes = "".join(self._chat(instruction, question=question, document=document[:DOCUMENT_CHARACTERS_MAX]))
        return "" if notes.strip().startswith("NOTHING") else notes.strip()

    def answer(self, question: str, findings: list[Finding], earlier: list[str]) -> Iterator[str]:
        instruction = "Answer the question from the findings, and name their sources in square brackets."
        notes = {finding.source: finding.notes for finding in findings}
        return self._chat(instruction, question=question, findings=notes, earlier_answers_to_this_user=earlier)

    def _chat(self, instruction: str, **material: object) -> Iterator[str]:
        """Yields the pieces of the model's reply as they arrive."""
        messages = [
            {"role": "system", "content": instruction},
            {"role": "user", "content": json.dumps(material, ensure_ascii=False)},
        ]
        body = {"model": self._name, "messages": messages, "stream": True}
        with self._http.stream("POST", "chat/completions", json=body) as response:
            _check(response)
            for line in response.iter_lines():
                if not line.startswith("data:"):
                    continue
                data = line.removeprefix("data:").strip()
                if data == "[DONE]":
                    return
                event = json.loads(data)
                if "error" in event:
                    raise ConnectionError(f"the model failed in its reply: {event['error']}")
                for choice in event["choices"]:
                    if piece := choice.get("delta", {}).get("content"):
                        yield piece
        raise ConnectionError("the model's reply broke off")  # half a reply must not be stored


def _check(response: httpx.Response) -> None:
    """Tells vectord whether a refusal means: wait, give up, or try again."""
    if response.is_success:
        return
    message = f"the model answered {response.status_code}: {response.read().decode(errors='replace')[:500]}"
    if response.status_code == 429:
        raise vectord.Retry(message, after=response.headers.get("Retry-After", RATE_LIMIT_SECONDS), whole_queue=True)
    if response.is_client_error and response.status_code != 408:
        raise vectord.Fail(message, code="model_refused")
    raise ConnectionError(message)


def choose_writer() -> Quoter | Model:
    """Returns the model that the environment names, or else the substitute."""
    url, name = os.environ.get("OPENAI_BASE_URL"), os.environ.get("MODEL")
    if url and not name:
        raise ValueError("OPENAI_BASE_URL is set, so MODEL must name one of its models")
    if not name:
        return Quoter()
    return Model(url or "https://api.openai.com/v1", name, os.environ.get("OPENAI_API_KEY"))
