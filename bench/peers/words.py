"""Compares searches among passages with tantivy and LanceDB, at several sizes.

    make bench-growth

The argument is the folder of `vectord bench growth --export`. The peers get its passages, vectors
and questions, and vectord's figures come from its report. All times are processor time. The peers
run in this process, and vectord's time includes HTTP, JSON and embedding the question.
"""

import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time

os.environ["LANCEDB_LOG"] = "error"  # or each hybrid search logs two warnings

import lancedb
import pyarrow as pa
import pyarrow.parquet
import tantivy

HITS = 10
TEAM = "team-0"  # has a tenth of the documents

BUILD = "start that builds the word index"
START = "start until the first answer"
SEARCH = "search"
FILTERED = "search with a filter on metadata"
SIZE = "memory of the word index"

LABELS = {
    BUILD: "building the word index",
    START: "opening until the first answer",
    SEARCH: "search",
    FILTERED: "search with a filter",
    SIZE: "size of the word index",
}


def read_passages(file):
    """Returns a table with the text, team and vector of each passage."""
    points = pyarrow.parquet.read_table(file)
    points = points.filter(points["vector"].is_valid())  # the heads of documents have none
    payloads = [json.loads(payload) for payload in points["payload"].to_pylist()]
    return pa.table({
        "text": [p["text"] for p in payloads],
        "team": [p["metadata"]["team"] for p in payloads],
        "vector": points["vector"],
    })


def cpu_seconds(work):
    before = time.process_time()
    work()
    return time.process_time() - before


def bytes_below(folder, *suffixes):
    files = [f for f in pathlib.Path(folder).rglob("*") if f.is_file()]
    return sum(f.stat().st_size for f in files if not suffixes or f.suffix in suffixes)


class Tantivy:
    """Searches by words only. Like vectord, it stems words and keeps no positions."""

    def __init__(self, folder):
        self.index = tantivy.Index.open(folder)
        self.searcher = self.index.searcher()

    @staticmethod
    def build(folder, passages):
        """Returns the processor time and the bytes of the word index."""
        schema = tantivy.SchemaBuilder()
        schema.add_text_field("text", stored=True, tokenizer_name="en_stem", index_option="freq")
        schema.add_text_field("team", tokenizer_name="raw", index_option="basic")
        writer = tantivy.Index(schema.build(), path=folder).writer(200_000_000, 1)
        rows = passages.select(["text", "team"]).to_pylist()

        def write():
            for row in rows:
                writer.add_document(tantivy.Document(**row))
            writer.commit()
            writer.wait_merging_threads()

        return cpu_seconds(write), bytes_below(folder, ".idx", ".term", ".fieldnorm")

    def search(self, question, _vector, filtered):
        words = question.lower().replace("'", " ").replace(",", " ")
        query = self.index.parse_query(f'+team:"{TEAM}" +({words})' if filtered else words, ["text"])
        hits = self.searcher.search(query, HITS, count=False).hits
        return [self.searcher.doc(address) for _, address in hits]


class LanceDB:
    """Searches by words and vectors, like vectord."""

    def __init__(self, folder):
        self.table = lancedb.connect(folder).open_table("passages")

    @staticmethod
    def build(folder, passages):
        """Returns the processor time and the bytes of the word index."""
        table = lancedb.connect(folder).create_table("passages", passages)
        seconds = cpu_seconds(lambda: table.create_fts_index("text"))
        size = bytes_below(folder + "/passages.lance/_indices")

        table.create_scalar_index("team", index_type="BITMAP")
        table.create_index(metric="cosine", index_type="IVF_SQ")
        return seconds, size

    def search(self, question, vector, filtered):
        query = self.table.search(query_type="hybrid").vector(vector).text(question).limit(HITS)
        if filtered:
            query = query.where(f"team = '{TEAM}'")
        return query.select(["text"]).to_arrow()


PEERS = {"tantivy": Tantivy, "LanceDB": LanceDB}


def measure_searches(peer, folder, queries):
    """Returns the figures of an index that this process has not opened before."""
    before = time.process_time()
    engine = PEERS[peer](folder)
    engine.search(*queries[0], False)
    figures = {START: time.process_time() - before}

    for name, filtered in (SEARCH, False), (FILTERED, True):
        before = time.process_time()
        for question, vector in queries:
            if len(engine.search(question, vector, filtered)) == 0 and not filtered:
                raise RuntimeError(f"{peer} has found nothing for {question!r}")
        figures[name] = (time.process_time() - before) / len(queries)
    return figures


def measure(peer, passages, questions):
    """Builds an index, and searches it in a new process."""
    # Only the cost of a search matters here, so the vectors of passages stand in for questions.
    queries = list(zip(questions, passages["vector"][: len(questions)].to_pylist()))

    with tempfile.TemporaryDirectory() as folder:
        seconds, size = PEERS[peer].build(folder, passages)
        child = subprocess.run(
            [sys.executable, __file__, "--search", peer, folder],
            input=json.dumps(queries), stdout=subprocess.PIPE, text=True, check=True)
    return {BUILD: seconds, SIZE: size, **json.loads(child.stdout)}


def figures_of_vectord(report, documents):
    figures = report["runs"][-1]["figures"]
    ours = {f["name"]: f["value"] for f in figures if (f["part"], f["size"]) == ("documents", documents)}
    ours[BUILD] -= ours[START]
    return ours


def formatted(name, value):
    if name == SIZE:
        return f"{value / 2**20:.1f} MiB"
    return f"{value:.3g} s" if value >= 1 else f"{value * 1000:.3g} ms"


def main(folder):
    report = json.loads((folder / "growth.json").read_text())
    questions = (folder / "questions.txt").read_text().splitlines()
    sizes = [f["size"] for f in report["runs"][-1]["figures"] if f["name"] == "passages"]

    columns = {}
    for documents in sizes:
        passages = read_passages(folder / f"documents-{documents}.parquet")
        engines = {"vectord": figures_of_vectord(report, documents)}
        for peer in PEERS:
            engines[peer] = measure(peer, passages, questions)
        columns[f"{len(passages):,} passages"] = engines

    print("| | |", " | ".join(columns), "|")
    print("|---|---|" + "---|" * len(columns))
    for name, label in LABELS.items():
        for engine in "vectord", *PEERS:
            cells = [formatted(name, engines[engine][name]) for engines in columns.values()]
            print("|", label if engine == "vectord" else "", "|", engine, "|", " | ".join(cells), "|")


if __name__ == "__main__":
    if sys.argv[1] == "--search":
        json.dump(measure_searches(*sys.argv[2:], json.load(sys.stdin)), sys.stdout)
    else:
        main(pathlib.Path(sys.argv[1]))
