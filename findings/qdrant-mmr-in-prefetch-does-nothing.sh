#!/usr/bin/env bash
# qdrant-edge-py 0.9.0 (PyPI, Qdrant's engine in a process): a prefetch ignores MMR and its own limit.
#
# Maximal marginal relevance picks hits that differ from each other. As the main query, it skips near
# copies of the best hit. The same query in a prefetch, as a hybrid search needs it, passes on all of its
# candidates in the order of nearness, however low the limit of the prefetch is. No error says so. Give
# the prefetch a prefetch of its own that finds the candidates.
#
# Observed, with limit 2, where the points 1 and 2 are near copies of point 0:
#   main query: [0, 3]
#   prefetch: [0, 1, 2, 3]
#   prefetch with a prefetch: [0, 3]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet qdrant-edge-py==0.9.0
mkdir "$folder/data"
"$folder/venv/bin/python" - "$folder/data" <<'PYTHON'
import sys

from qdrant_edge import (
    Distance, EdgeConfig, EdgeShard, EdgeVectorParams, Fusion, Mmr, Point, Prefetch, Query, QueryRequest,
    UpdateOperation,
)

shard = EdgeShard.create(sys.argv[1], EdgeConfig(vectors=EdgeVectorParams(size=2, distance=Distance.Cosine)))
vectors = [[1.0, 0.0], [1.0, 0.01], [1.0, 0.02], [1.0, 1.0]]
shard.update(UpdateOperation.upsert_points([Point(i, vector) for i, vector in enumerate(vectors)]))
mmr = Mmr(vectors[0], lambda_=0.1, candidates_limit=10)


def find(how, request):
    found = [hit.id for hit in shard.query(request)]
    print(f"{how}: {found}")
    return found


def fused(*inner):
    return QueryRequest(limit=10, query=Fusion.Rrf(2), prefetches=[Prefetch(limit=2, query=mmr, prefetches=list(inner))])


main = find("main query", QueryRequest(limit=2, query=mmr))
plain = find("prefetch", fused())
nested = find("prefetch with a prefetch", fused(Prefetch(limit=10, query=Query.Nearest(vectors[0]))))
assert main == nested == [0, 3] and plain == [0, 1, 2, 3], "Qdrant behaves differently now"
PYTHON
