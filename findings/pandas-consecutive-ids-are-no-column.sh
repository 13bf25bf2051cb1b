#!/usr/bin/env bash
# pandas 3.1.2 and pyarrow 27.0.0 (PyPI): a Parquet file has no id column if the ids are consecutive.
#
# set_index("id") makes a RangeIndex of evenly spaced ids, and to_parquet stores only its start, stop
# and step, in the metadata "pandas". With a gap in the ids, the same code writes a column. pandas
# reads both files back with their ids, so the writer notices nothing. A reader that takes only the
# columns finds no ids, and an import that then numbers the rows stores vectors under wrong ids.
#
# Write with index=True or after reset_index(), or read index_columns in the metadata.
#
# Observed columns:
#   ids 101, 102, 104: ['x', 'id']
#   ids 101, 102, 103: ['x']
#   ids 101, 102, 103 with index=True: ['x', 'id']
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet pandas==3.1.2 pyarrow==27.0.0
venv/bin/python - <<'PYTHON'
import pandas as pd
import pyarrow.parquet as pq


def columns(ids, **options):
    pd.DataFrame({"id": ids, "x": [0.1, 0.2, 0.3]}).set_index("id").to_parquet("a.parquet", **options)
    assert pd.read_parquet("a.parquet").index.tolist() == ids
    return pq.read_table("a.parquet").column_names


gap, consecutive, forced = columns([101, 102, 104]), columns([101, 102, 103]), columns([101, 102, 103], index=True)
print("ids 101, 102, 104:", gap)
print("ids 101, 102, 103:", consecutive)
print("ids 101, 102, 103 with index=True:", forced)
assert (gap, consecutive, forced) == (["x", "id"], ["x"], ["x", "id"]), "pandas behaves differently now"
PYTHON
