#!/usr/bin/env bash
# qdrant-edge-py 0.9.0 (PyPI, Qdrant's engine in a process): the fusion dbsf puts the worst hit first.
#
# dbsf scales the scores of each prefetch and adds them, and takes higher scores for better ones. With
# Euclid the scores are distances, so the ranking is reversed. In a hybrid search, the dense prefetch
# then works against the sparse one. rrf uses only ranks and is not affected. This is qdrant/qdrant issue
# 10611.
#
# Observed, for points at the distances 0, 1, 2 and 3:
#   rrf: [0, 1, 2, 3]
#   dbsf: [3, 2, 1, 0]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet qdrant-edge-py==0.9.0
mkdir "$folder/data"
"$folder/venv/bin/python" - "$folder/data" <<'PYTHON'
import sys

from qdrant_edge import (
    Distance, EdgeConfig, EdgeShard, EdgeVectorParams, Fusion, Point, Prefetch, Query, QueryRequest, UpdateOperation,
)

shard = EdgeShard.create(sys.argv[1], EdgeConfig(vectors=EdgeVectorParams(size=1, distance=Distance.Euclid)))
shard.update(UpdateOperation.upsert_points([Point(i, [float(i)]) for i in range(4)]))


def fuse(name, fusion):
    prefetch = Prefetch(limit=10, query=Query.Nearest([0.0]))
    found = [hit.id for hit in shard.query(QueryRequest(limit=10, query=fusion, prefetches=[prefetch]))]
    print(f"{name}: {found}")
    return found


rrf, dbsf = fuse("rrf", Fusion.Rrf(2)), fuse("dbsf", Fusion.Dbsf())
assert rrf == [0, 1, 2, 3] and dbsf == [3, 2, 1, 0], "Qdrant behaves differently now"
PYTHON
