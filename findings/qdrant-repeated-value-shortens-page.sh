#!/usr/bin/env bash
# qdrant-edge-py 0.9.0 (PyPI, Qdrant's engine in a process): an ordered page ends too early.
#
# A scroll with order_by has no offset of a next page, so programs stop at a page with fewer points than
# the limit. If an array holds the same number twice and the filter is selective, the engine counts both
# against the limit and then removes one. The page is short although more points follow. Without the
# filter, the page is full. Remove repeated numbers from arrays, or go on until a page is empty.
#
# Observed, with limit 3, for the sizes [1, 1, 1], 2, 3, 4 and so on:
#   all points: [0, 1, 2]
#   the first four points: [0]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet qdrant-edge-py==0.9.0
mkdir "$folder/data"
"$folder/venv/bin/python" - "$folder/data" <<'PYTHON'
import sys

from qdrant_edge import (
    Distance, EdgeConfig, EdgeShard, EdgeVectorParams, Filter, HasIdCondition, OrderBy, PayloadSchemaType, Point,
    ScrollRequest, UpdateOperation,
)

shard = EdgeShard.create(sys.argv[1], EdgeConfig(vectors=EdgeVectorParams(size=1, distance=Distance.Dot)))
sizes = [[1, 1, 1], *range(2, 100)]
shard.update(UpdateOperation.upsert_points([Point(i, [1.0], {"size": size}) for i, size in enumerate(sizes)]))
shard.update(UpdateOperation.create_field_index("size", PayloadSchemaType.Integer))


def page(which, where):
    points, _ = shard.scroll(ScrollRequest(limit=3, filter=where, order_by=OrderBy("size")))
    found = [point.id for point in points]
    print(f"{which}: {found}")
    return found


full = page("all points", None)
short = page("the first four points", Filter(must=[HasIdCondition({0, 1, 2, 3})]))
assert full == [0, 1, 2] and short == [0], "Qdrant behaves differently now"
PYTHON
