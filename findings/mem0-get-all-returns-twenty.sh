#!/usr/bin/env bash
# mem0ai 2.2.1 (PyPI): get_all() returns 20 memories, and silently ignores limit and page.
#
# The default of top_k is documented. But the response has no total and no cursor, and get_all() accepts keywords
# that it does not know. So an export with limit=1000 looks complete and is not, and page=2 returns the first
# page again. Pass a top_k above the number of memories, or read the vector store itself.
#
# Observed, for a user with 50 memories:
#   default: 20, limit=1000: 20, top_k=1000: 50
#   page=2 equals the first page: True
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet mem0ai==2.2.1
MEM0_TELEMETRY=false MEM0_DIR=$folder OPENAI_API_KEY=unused "$folder/bin/python" - <<'PYTHON'
from mem0 import Memory
from mem0.embeddings.mock import MockEmbeddings

store = {"provider": "qdrant", "config": {"path": ":memory:", "embedding_model_dims": 10}}
memory = Memory.from_config({"vector_store": store})
memory.embedding_model = MockEmbeddings()
for n in range(50):
    memory.add(f"Owns stamp {n}", user_id="bob", infer=False)


def get_all(**options):
    return memory.get_all(filters={"user_id": "bob"}, **options)["results"]


counts = len(get_all()), len(get_all(limit=1000)), len(get_all(top_k=1000))
repeats = get_all(page=2) == get_all()
print("default: {}, limit=1000: {}, top_k=1000: {}".format(*counts))
print("page=2 equals the first page:", repeats)
assert counts == (20, 20, 50) and repeats, "mem0 behaves differently now"
PYTHON
