"""Measures how much of LoCoMo's evidence vectord and mem0 find in ten hits. README.md has the setup.

    python bench/peers/memories.py locomo10.json

The memories, the questions and the measure are those of bench/relevance, so vectord's row must
agree with `vectord bench relevance --sets locomo,locomo-facts`.
"""

import functools
import itertools
import json
import os
import re
import statistics
import sys
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

os.environ["MEM0_TELEMETRY"] = "false"  # read during the import

import vectord
from fastembed import SparseTextEmbedding
from mem0 import Memory
from spacy.lang.en import STOP_WORDS

HITS = 10
RERANKED = 20  # the default top_k of mem0, whose reranker only reorders the hits
UNANSWERABLE = 5  # a category of questions


class Note(NamedTuple):
    text: str
    session: str
    created: datetime
    turns: set[str]  # the evidence that it holds


def main():
    samples = json.loads(Path(sys.argv[1]).read_text())
    systems = {
        "vectord": search_vectord,
        "mem0, BM25": search_mem0,
        "mem0, BM25 and entities": functools.partial(search_mem0, entities=True),
        "mem0, BM25, entities and reranker": functools.partial(search_mem0, entities=True, rerank=True),
    }
    for name, search in systems.items():
        for kind in ("turns", "facts"):
            shares = [share for sample in samples for share in measure(search, sample, kind)]
            print(f"{name}; {kind}: {100 * statistics.mean(shares):.1f} % for {len(shares)} questions", flush=True)


def measure(search, sample, kind):
    """Returns the share of the evidence that is found for each question about one conversation."""
    notes = list(read_notes(sample, kind))
    stored = set().union(*(note.turns for note in notes))
    questions = [
        (q["question"], needs)
        for q in sample["qa"]
        if q["category"] != UNANSWERABLE and (needs := turns_in(q["evidence"]) & stored)
    ]
    found = search(notes, [text for text, _ in questions])
    return [
        len(needs & set().union(*(note.turns for note in hits))) / len(needs)
        for (_, needs), hits in zip(questions, found, strict=True)
    ]


def search_vectord(notes, questions):
    with vectord.local() as server, vectord.Client(server.url) as client:
        memories = client.memories("memories")
        memories.add_many(
            {"id": i, "text": note.text, "user_id": "u", "session_id": note.session, "created_at": note.created}
            for i, note in enumerate(notes)
        )
        for question in questions:
            yield [notes[hit.id] for hit in memories.search(question, user_id="u", limit=HITS, time_zone="UTC")]


def search_mem0(notes, questions, entities=False, rerank=False):
    reranker = {"provider": "sentence_transformer", "config": {"model": "cross-encoder/ms-marco-MiniLM-L6-v2"}}
    memory = Memory.from_config({
        "vector_store": {"provider": "qdrant", "config": {"path": ":memory:", "embedding_model_dims": 384}},
        "embedder": {"provider": "huggingface", "config": {"model": "sentence-transformers/all-MiniLM-L6-v2"}},
        "llm": {"provider": "openai", "config": {"api_key": "unused"}},
        "reranker": reranker if rerank else None,
        "history_db_path": ":memory:",
    })
    # This is mem0's own encoder, with spaCy's stop words instead of a list that it would download.
    memory.vector_store._bm25_encoder = memory.entity_store._bm25_encoder = SparseTextEmbedding(
        "Qdrant/bm25", specific_model_path=tempfile.gettempdir(), stopwords=STOP_WORDS
    )
    by_id = {}
    for _, session in itertools.groupby(notes, lambda note: note.session):
        by_text = {note.text: note for note in session}
        # mem0 links entities only with infer=True. In place of a model, we answer with the texts.
        answer = json.dumps({"memory": [{"text": text} for text in by_text]})
        memory.llm.generate_response = lambda answer=answer, **_: answer
        added = memory.add([{"role": "user", "content": text} for text in by_text], user_id="u", infer=entities)
        by_id |= {one["id"]: by_text[one["memory"]] for one in added["results"]}
    used = set()
    for question in questions:
        top_k = RERANKED if rerank else HITS
        hits = memory.search(question, filters={"user_id": "u"}, top_k=top_k, rerank=rerank, explain=True)["results"]
        used |= {part for hit in hits for part, score in (hit | hit["score_details"]).items() if score}
        yield [by_id[hit["id"]] for hit in hits[:HITS]]
    # mem0 goes on without a part of its ranking that fails, which would make the comparison unfair.
    assert ("bm25_score" in used, "entity_boost" in used, "rerank_score" in used) == (True, entities, rerank), used


def read_notes(sample, kind):
    for n in itertools.count(1):
        session = f"session_{n}"
        if session not in sample["conversation"]:
            return
        date = sample["conversation"][session + "_date_time"]
        start = datetime.strptime(date, "%I:%M %p on %d %B, %Y").replace(tzinfo=UTC)
        if kind == "facts":
            by_speaker = sample["observation"][session + "_observation"]
            texts = [fact for speaker in sorted(by_speaker) for fact in by_speaker[speaker]]
        else:
            texts = [(text_of(turn), turn["dia_id"]) for turn in sample["conversation"][session]]
        for i, (text, turns) in enumerate(texts):
            yield Note(text, session, start + timedelta(seconds=i), turns_in(turns))


def text_of(turn):
    picture = f" [shares {turn['blip_caption']}]" if turn.get("blip_caption") else ""
    return f"{turn['speaker']}: {turn['text']}{picture}"


def turns_in(value):
    """Returns the turns that a value names: single ones, lists, and ranges such as D1:3-D1:5."""
    ranges = re.findall(r"D(\d+):(\d{1,3})(?: *- *D\d+:(\d{1,3}))?", json.dumps(value))
    return {f"D{d}:{n}" for d, first, last in ranges for n in range(int(first), max(int(first), int(last or 0)) + 1)}


if __name__ == "__main__":
    main()
