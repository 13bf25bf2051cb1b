#!/usr/bin/env bash
# qdrant-edge-py 0.9.0 (PyPI, Qdrant's engine in a process): a facet lists values that no point has.
#
# After the last point with a value was deleted, a facet still returns the value, with the count 0, even
# with exact=True. So a menu that is built from a facet offers choices without results. Drop hits whose
# count is 0.
#
# Observed, after the only blue point was deleted:
#   [('red', 1), ('blue', 0)]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet qdrant-edge-py==0.9.0
mkdir "$folder/data"
"$folder/venv/bin/python" - "$folder/data" <<'PYTHON'
import sys

from qdrant_edge import (
    Distance, EdgeConfig, EdgeShard, EdgeVectorParams, FacetRequest, PayloadSchemaType, Point, UpdateOperation,
)

shard = EdgeShard.create(sys.argv[1], EdgeConfig(vectors=EdgeVectorParams(size=1, distance=Distance.Dot)))
shard.update(UpdateOperation.create_field_index("color", PayloadSchemaType.Keyword))
shard.update(UpdateOperation.upsert_points([Point(1, [1.0], {"color": "red"}), Point(2, [1.0], {"color": "blue"})]))
shard.update(UpdateOperation.delete_points([2]))
found = [(hit.value, hit.count) for hit in shard.facet(FacetRequest("color", exact=True))]
print(found)
assert found == [("red", 1), ("blue", 0)], "Qdrant behaves differently now"
PYTHON
