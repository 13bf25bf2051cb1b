"""A research agent: it plans, reads in parallel, asks for approval, and streams an answer.

This program is the worker, and ask.py gives it questions. README.md says how to start both.

`research` runs several times for one question: it ends whenever it waits for its readers or for the
person, and starts again from the top, perhaps on another worker. So everything that costs money or
may differ the next time is a step, whose result the server stores.
"""

import logging
import os
from dataclasses import dataclass
from pathlib import Path

import vectord
from documents import Documents
from writers import Finding, choose_writer

QUEUE = "research"
MEMORIES = "research"  # the collection
CANDIDATES_MAX = 20  # documents from which the plan chooses
READERS_MAX = 3
RECALLED_MAX = 3

logger = logging.getLogger("research")
client = vectord.Client()
worker = vectord.Worker(QUEUE, concurrency=8)
documents = Documents(Path(os.environ.get("DOCUMENTS") or Path(__file__).resolve().parents[2] / "docs"))
writer = choose_writer()


@dataclass
class Request:
    question: str
    user: str


@dataclass
class Reading:
    question: str
    source: str


@worker.task(description="Answers a question from the documents, and names its sources")
def research(request: Request, task: vectord.RunningTask) -> str:
    earlier = task.step("recall", recall, request)
    sources = task.step("plan", plan, request.question)

    readers = [
        task.spawn(f"read {i}", "read", Reading(request.question, source), returns=Finding | None)
        for i, source in enumerate(sources, 1)
    ]
    # An answer from the other documents is better than none, so a reader may fail.
    results = task.gather(readers, return_exceptions=True)
    failures = [result for result in results if isinstance(result, vectord.ChildFailed)]
    findings = [result for result in results if isinstance(result, Finding)]
    if not findings and failures:
        raise failures[0]
    if not findings:
        raise vectord.Fail("the documents say nothing about this question", code="nothing_found")

    # The question holds everything that the person approves.
    if task.ask({"text": "Write the answer from these findings?", "findings": findings}) != "yes":
        raise vectord.Fail("the findings were not approved", code="refused")

    answer = task.step("answer", write, task, request.question, findings, earlier)
    # The server stores the memory together with the result, so a crash cannot store it twice.
    task.remember(f"{request.question}\n{answer}", collection=MEMORIES, kind="episodic", user_id=request.user)
    return answer


@worker.task(description="Notes what one document says about a question")
def read(reading: Reading, task: vectord.RunningTask) -> Finding | None:
    notes = task.step("take notes", take_notes, reading)
    return Finding(reading.source, notes) if notes else None


def recall(request: Request) -> list[str]:
    """Returns the user's earlier questions that are most like this one, each with its answer."""
    found = client.memories(MEMORIES).search(request.question, user_id=request.user, limit=RECALLED_MAX)
    return [memory.text for memory in found]


def plan(question: str) -> list[str]:
    """Returns the names of the documents to read."""
    candidates = documents.search(question, CANDIDATES_MAX)
    sources = writer.choose(question, candidates, READERS_MAX) if candidates else []
    logger.info("chose %s out of %d candidates", ", ".join(sources) or "nothing", len(candidates))
    return sources


def take_notes(reading: Reading) -> str:
    if reading.source not in documents.texts:
        raise vectord.Fail(f"there is no document {reading.source!r}", code="no_document")
    return writer.take_notes(reading.question, documents.texts[reading.source])


def write(task: vectord.RunningTask, question: str, findings: list[Finding], earlier: list[str]) -> str:
    """Streams the answer while it is written, and returns all of it."""
    pieces: list[str] = []
    for piece in writer.answer(question, findings, earlier):
        task.stream(piece)
        pieces.append(piece)
    return "".join(pieces)


def main() -> None:
    logger.setLevel(logging.INFO)
    client.memories(MEMORIES).create()
    worker.run()


if __name__ == "__main__":
    main()
