#!/usr/bin/env bash
# qdrant-edge-py 0.9.0 (PyPI, Qdrant's engine in a process): a second filter finds more points.
#
# The filter of a query also applies to its prefetches, so a hit should pass both filters. But the engine
# joins the two lists of "should" into one, where either is enough. The query then returns points that
# its own filter rejects. Wrap one of the filters in "must". This is qdrant/qdrant issue 10594.
#
# Observed, for a query that wants red things and a prefetch that wants hats:
#   should and should: ['blue hat', 'red hat', 'red shoe']
#   one inside must: ['red hat']
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet qdrant-edge-py==0.9.0
mkdir "$folder/data"
"$folder/venv/bin/python" - "$folder/data" <<'PYTHON'
import sys

from qdrant_edge import (
    Distance, EdgeConfig, EdgeShard, EdgeVectorParams, FieldCondition, Filter, Fusion, MatchValue, Point, Prefetch,
    Query, QueryRequest, UpdateOperation,
)

shard = EdgeShard.create(sys.argv[1], EdgeConfig(vectors=EdgeVectorParams(size=1, distance=Distance.Dot)))
things = [{"color": color, "kind": kind} for color in ("red", "blue") for kind in ("hat", "shoe")]
shard.update(UpdateOperation.upsert_points([Point(i, [1.0], thing) for i, thing in enumerate(things)]))
red = Filter(should=[FieldCondition("color", match=MatchValue("red"))])
hats = Filter(should=[FieldCondition("kind", match=MatchValue("hat"))])


def find(how, outer):
    prefetch = Prefetch(limit=10, query=Query.Nearest([1.0]), filter=hats)
    hits = shard.query(QueryRequest(limit=10, query=Fusion.Rrf(2), prefetches=[prefetch], filter=outer, with_payload=True))
    found = sorted("{color} {kind}".format(**hit.payload) for hit in hits)
    print(f"{how}: {found}")
    return found


joined, wrapped = find("should and should", red), find("one inside must", Filter(must=[red]))
assert joined == ["blue hat", "red hat", "red shoe"] and wrapped == ["red hat"], "Qdrant behaves differently now"
PYTHON
