"""Compares dense, sparse and multivector searches with Qdrant's engine (PyPI: qdrant-edge-py).

    make build data-words && python bench/peers/edge.py bin/vectord

Both get the same points and queries. They must return the same hits, or for dense vectors reach
the same recall. The times are processor time per query. Qdrant's engine runs in this process, and
vectord's time includes HTTP and JSON. Needs Linux.
"""

import contextlib
import http.client
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time

import numpy as np
import qdrant_edge as edge

ROUNDS = 3
HITS = 10
RECALL = 0.95
rng = np.random.default_rng(1)


class Server:
    """A vectord in a process of its own."""

    def __init__(self, program, folder):
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            port = free.getsockname()[1]
        self.process = subprocess.Popen(
            [program, "serve", f"--http=127.0.0.1:{port}", "--grpc=", "--tcp=", f"--data-dir={folder}"],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.connection = http.client.HTTPConnection("127.0.0.1", port)
        while self.process.poll() is None:
            with contextlib.suppress(OSError, RuntimeError):
                self.call("GET", "/collections")
                return
            self.connection.close()
            time.sleep(0.1)
        sys.exit("the server has ended")

    def call(self, method, path, body=None):
        self.connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise RuntimeError(f"{method} {path}: {text!r}")
        return json.loads(text)["result"]

    def cpu_seconds(self):
        return time.clock_gettime(~self.process.pid << 3 | 2)  # see clock_getcpuclockid(3)

    def close(self):
        self.process.terminate()
        self.process.wait()


def compare(title, server, collection, shard, queries, exact=True):
    """Runs each query, a pair of a JSON body and a QueryRequest, in both engines."""
    path = f"/collections/{collection}/points/query"
    ours, theirs = [], []
    for _ in range(ROUNDS):
        before = server.cpu_seconds()
        our_hits = [server.call("POST", path, body)["points"] for body, _ in queries]
        ours.append(server.cpu_seconds() - before)
        before = time.process_time()
        their_hits = [shard.query(request) for _, request in queries]
        theirs.append(time.process_time() - before)
    if exact and not np.allclose([[h["score"] for h in hits] for hits in our_hits],
                                 [[h.score for h in hits] for hits in their_hits], rtol=1e-4):
        sys.exit(f"{title}: the engines return different scores")
    a, b = (1000 * statistics.median(seconds) / len(queries) for seconds in (ours, theirs))
    print(f"| {title} | {a:.2f} ms | {b:.2f} ms | {a / b:.2f} |", flush=True)


def dense(server, folder, points=100_000):
    """Word vectors. Both graphs have m 16 and ef_construct 200, and the smallest ef that reaches RECALL.

    vectord quantizes by default, so Qdrant's engine is measured both with and without int8.
    """
    def read(name):
        rows = np.fromfile(f".cache/words/{name}.fvecs", "<f4").reshape(-1, 101)[:points, 1:]
        return rows / np.linalg.norm(rows, axis=1, keepdims=True)

    base, queries = read("base"), read("query").astype(float).round(6).tolist()
    nearest = [set(np.argsort(base @ np.float32(query))[-HITS:]) for query in queries]
    batches = [list(enumerate(base[first:first + 1000].tolist(), first)) for first in range(0, points, 1000)]

    def tuned(request, search):
        for ef in (round(HITS * 1.1**step) for step in range(60)):
            requests = [request(query, ef) for query in queries]
            recall = statistics.mean(len(true & search(one)) for one, true in zip(requests, nearest)) / HITS
            if recall >= RECALL:
                print(f"recall {recall:.3f} at ef {ef}", file=sys.stderr)
                return requests
        sys.exit(f"no ef reaches a recall of {RECALL}")

    server.call("PUT", "/collections/words", {"vectors": {"size": 100, "distance": "Cosine"}})
    for batch in batches:
        server.call("PUT", "/collections/words/points", {"points": [{"id": i, "vector": v} for i, v in batch]})
    while server.call("GET", "/collections/words")["status"] != "green":
        time.sleep(0.5)
    ours = tuned(lambda query, ef: {"query": query, "limit": HITS, "params": {"hnsw_ef": ef}},
                 lambda body: {hit["id"] for hit in server.call("POST", "/collections/words/points/query", body)["points"]})

    rescoring = edge.QuantizationSearchParams(rescore=True, oversampling=2)
    for name, quantization in ("float32", None), ("int8", edge.ScalarQuantizationConfig(edge.ScalarType.Int8, always_ram=True)):
        shard = edge.EdgeShard.create(tempfile.mkdtemp(dir=folder), edge.EdgeConfig(
            vectors=edge.EdgeVectorParams(100, edge.Distance.Cosine), quantization_config=quantization,
            hnsw_config=edge.HnswIndexConfig(m=16, ef_construct=200, full_scan_threshold=10_000)))
        for batch in batches:
            shard.update(edge.UpdateOperation.upsert_points([edge.Point(i, v, {}) for i, v in batch]))
        shard.optimize()
        assert shard.info().indexed_vectors_count == points
        theirs = tuned(lambda query, ef: edge.QueryRequest(HITS, query=edge.Query.Nearest(query),
                                                           params=edge.SearchParams(ef, quantization=rescoring)),
                       lambda request: {hit.id for hit in shard.query(request)})
        compare(f"{points:,} word vectors, Qdrant's in {name}", server, "words", shard, list(zip(ours, theirs)), exact=False)


def sparse(server, folder, points=100_000):
    """Documents of about 120 terms and queries of 30 to 45, by Zipf's law, as SPLADE makes them."""
    odds = np.cumsum((5.0 + np.arange(30_522)) ** -1.01)

    def vector(low, high):
        drawn = np.searchsorted(odds, rng.uniform(0, odds[-1], 2 * high))
        terms = sorted(list(dict.fromkeys(drawn.tolist()))[:rng.integers(low, high + 1)])
        return {"indices": terms, "values": rng.lognormal(0, 0.6, len(terms)).round(4).tolist()}

    server.call("PUT", "/collections/sparse", {"sparse_vectors": {"s": {}}})
    shard = edge.EdgeShard.create(folder, edge.EdgeConfig(sparse_vectors={"s": edge.EdgeSparseVectorParams()}))
    for first in range(0, points, 1000):
        batch = [(i, vector(90, 150)) for i in range(first, first + 1000)]
        server.call("PUT", "/collections/sparse/points", {"points": [{"id": i, "vector": {"s": v}} for i, v in batch]})
        shard.update(edge.UpdateOperation.upsert_points(
            [edge.Point(i, {"s": edge.SparseVector(**v)}, {}) for i, v in batch]))
    shard.optimize()
    compare(f"{points:,} sparse vectors", server, "sparse", shard, [
        ({"query": v, "using": "s", "limit": HITS},
         edge.QueryRequest(HITS, query=edge.Query.Nearest(edge.SparseVector(**v), using="s")))
        for v in (vector(30, 45) for _ in range(1000))])


def multivectors(server, folder, points=400, reranked=100):
    """Pages of 1,030 vectors with 128 components and queries of 20, as ColPali makes them."""
    def rows(count):
        return rng.normal(size=(count, 128)).round(3).tolist()

    server.call("PUT", "/collections/pages", {"vectors": {
        "mean": {"size": 128, "distance": "Dot"},
        "page": {"size": 128, "distance": "Dot", "multivector_config": {"comparator": "max_sim"}}}})
    shard = edge.EdgeShard.create(folder, edge.EdgeConfig(vectors={
        "mean": edge.EdgeVectorParams(128, edge.Distance.Dot),
        "page": edge.EdgeVectorParams(128, edge.Distance.Dot,
                                      multivector_config=edge.MultiVectorConfig(edge.MultiVectorComparator.MaxSim))}))
    for i in range(points):
        vectors = {"mean": rows(1)[0], "page": rows(1030)}
        server.call("PUT", "/collections/pages/points", {"points": [{"id": i, "vector": vectors}]})
        shard.update(edge.UpdateOperation.upsert_points([edge.Point(i, vectors, {})]))
    compare(f"reranking {reranked} of {points} pages", server, "pages", shard, [
        ({"prefetch": {"query": mean, "using": "mean", "limit": reranked}, "query": page, "using": "page", "limit": HITS},
         edge.QueryRequest(HITS, query=edge.Query.Nearest(page, using="page"),
                           prefetches=[edge.Prefetch(reranked, query=edge.Query.Nearest(mean, using="mean"))]))
        for mean, page in ((rows(1)[0], rows(20)) for _ in range(50))])


def main(program):
    print("| | vectord | Qdrant's engine | Ratio |\n|---|---|---|---|")
    with tempfile.TemporaryDirectory() as folder, contextlib.closing(Server(program, f"{folder}/vectord")) as server:
        for measure in dense, sparse, multivectors:
            os.mkdir(f"{folder}/{measure.__name__}")
            measure(server, f"{folder}/{measure.__name__}")


if __name__ == "__main__":
    main(sys.argv[1])
