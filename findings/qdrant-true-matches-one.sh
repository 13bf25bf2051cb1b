#!/usr/bin/env bash
# qdrant-edge-py 0.9.0 (PyPI, Qdrant's engine in a process): a filter for True finds the number 1.
#
# MatchValue takes a string, an integer or a boolean. But Python's booleans are also integers, and the
# binding tries the integer first. So MatchValue(True) misses every point whose field is true, and finds
# those with 1 instead. False and 0 are alike. No error says so. The engine itself can match booleans:
# pass numpy.True_, which is no integer.
#
# Observed, for the values True, False, 1 and 0:
#   MatchValue(True) finds [1]
#   MatchValue(False) finds [0]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet qdrant-edge-py==0.9.0
mkdir "$folder/data"
"$folder/venv/bin/python" - "$folder/data" <<'PYTHON'
import sys

from qdrant_edge import (
    Distance, EdgeConfig, EdgeShard, EdgeVectorParams, FieldCondition, Filter, MatchValue, Point, ScrollRequest,
    UpdateOperation,
)

shard = EdgeShard.create(sys.argv[1], EdgeConfig(vectors=EdgeVectorParams(size=1, distance=Distance.Dot)))
shard.update(UpdateOperation.upsert_points([Point(i, [1.0], {"done": v}) for i, v in enumerate([True, False, 1, 0])]))


def find(value):
    condition = FieldCondition("done", match=MatchValue(value))
    points, _ = shard.scroll(ScrollRequest(limit=10, filter=Filter(must=[condition])))
    found = repr([point.payload["done"] for point in points])
    print(f"MatchValue({value}) finds {found}")
    return found


assert (find(True), find(False)) == ("[1]", "[0]"), "Qdrant behaves differently now"
PYTHON
