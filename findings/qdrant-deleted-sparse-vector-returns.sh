#!/usr/bin/env bash
# qdrant-edge-py 0.9.0 (PyPI, Qdrant's engine in a process): a point is found by words that it has lost.
#
# Replacing a sparse vector removes the old one from the inverted index. Deleting it only hides the
# point. If the point gets a new vector later, the old entries count again. So a search finds the point
# by a dimension that its stored vector does not have. This hits programs that clear a vector when a text
# changes and compute the new one in the background. Overwrite the vector without deleting it first.
#
# Observed, for a vector that changes from dimension 1 to dimension 2, and a search for dimension 1:
#   replaced: stored [2], scores []
#   deleted, then written: stored [2], scores [1.0]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet qdrant-edge-py==0.9.0
mkdir "$folder/data"
"$folder/venv/bin/python" - "$folder/data" <<'PYTHON'
import sys

from qdrant_edge import (
    EdgeConfig, EdgeShard, EdgeSparseVectorParams, Point, PointVectors, Query, QueryRequest, SparseVector,
    UpdateOperation,
)

shard = EdgeShard.create(sys.argv[1], EdgeConfig(sparse_vectors={"words": EdgeSparseVectorParams()}))
old, new = SparseVector([1], [1.0]), SparseVector([2], [1.0])


def change(how, point, delete):
    shard.update(UpdateOperation.upsert_points([Point(point, {"words": old})]))
    if delete:
        shard.update(UpdateOperation.delete_vectors([point], ["words"]))
    shard.update(UpdateOperation.update_vectors([PointVectors(point, {"words": new})]))
    stored = shard.retrieve([point], with_payload=False, with_vector=True)[0].vector["words"].indices
    scores = [hit.score for hit in shard.query(QueryRequest(limit=10, query=Query.Nearest(old, using="words")))]
    print(f"{how}: stored {stored}, scores {scores}")
    return stored, scores


replaced, deleted = change("replaced", 1, False), change("deleted, then written", 2, True)
assert replaced == ([2], []) and deleted == ([2], [1.0]), "Qdrant behaves differently now"
PYTHON
