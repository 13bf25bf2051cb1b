#!/usr/bin/env bash
# qdrant-edge-py 0.9.0 (PyPI, Qdrant's engine in a process): a Korean noun does not find the
# sentences that use it.
#
# Korean attaches a particle to most nouns in a sentence. A text index with the tokenizer
# "multilingual" keeps both as one word. So 환불 (refund) misses "환불은 일주일 걸립니다" (a refund
# takes a week), and 학교 (school) finds "학교 앞 서점" (the bookshop in front of the school) but
# not "학교에 갑니다" (I go to school). There is no error.
#
# Thai has a similar gap: คืนเงิน (to refund) misses a sentence with การคืนเงิน (the refund), although
# another word of that sentence, สัปดาห์ (week), finds it.
#
# Observed:
#   환불 finds []
#   환불은 finds ['환불은 일주일 걸립니다']
#   학교 finds ['학교 앞 서점']
#   คืนเงิน finds []
#   สัปดาห์ finds ['การคืนเงินใช้เวลาหนึ่งสัปดาห์']
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet qdrant-edge-py==0.9.0
mkdir "$folder/data"
PYTHONIOENCODING=utf-8 "$folder/venv/bin/python" - "$folder/data" <<'PYTHON'
import sys

from qdrant_edge import (
    Distance, EdgeConfig, EdgeShard, EdgeVectorParams, FieldCondition, Filter, MatchText, Point, ScrollRequest,
    TextIndexParams, TokenizerType, UpdateOperation,
)

shard = EdgeShard.create(sys.argv[1], EdgeConfig(vectors=EdgeVectorParams(size=1, distance=Distance.Dot)))
texts = ["환불은 일주일 걸립니다", "학교에 갑니다", "학교 앞 서점", "การคืนเงินใช้เวลาหนึ่งสัปดาห์"]
shard.update(UpdateOperation.upsert_points([Point(i, [1.0], {"text": t}) for i, t in enumerate(texts)]))
shard.update(UpdateOperation.create_field_index("text", TextIndexParams(tokenizer=TokenizerType.Multilingual)))


def find(word):
    condition = FieldCondition("text", match=MatchText(word))
    points, _ = shard.scroll(ScrollRequest(limit=10, filter=Filter(must=[condition])))
    print(f"{word} finds {[point.payload['text'] for point in points]}")
    return [point.id for point in points]


found = [find(word) for word in ["환불", "환불은", "학교", "คืนเงิน", "สัปดาห์"]]
assert found == [[], [0], [2], [], [3]], "Qdrant behaves differently now"
PYTHON
