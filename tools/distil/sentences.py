#!/usr/bin/env python3
"""Embeds sentences of WordNet with all-MiniLM-L6-v2, as real vectors to measure with. See README.md.

    sentences.py WORDNET OUT

Writes base.fvecs, 105,000 vectors, and query.fvecs, 1,000 of other sentences, to the folder OUT. All have length 1.
"""

import hashlib
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import cache

import numpy as np

import wordnet
from minilm import MiniLM

BASE = 105_000
QUERIES = 1_000
PART = 1_000  # sentences that a process embeds at a time

teacher = cache(MiniLM)  # one for each process


def main(folder, out):
    texts = {t for s in wordnet.synsets(folder) for t in [s.definition, *s.examples]}
    # An order that looks random and is the same everywhere.
    texts = sorted(texts, key=lambda t: hashlib.sha256(t.encode()).digest())[: QUERIES + BASE]
    parts = [texts[i : i + PART] for i in range(0, len(texts), PART)]
    # Several processes with a thread each take less time than one with several threads.
    with ProcessPoolExecutor() as pool:
        vectors = np.concatenate(list(pool.map(embed, parts)))
    os.makedirs(out, exist_ok=True)
    write(os.path.join(out, "query.fvecs"), vectors[:QUERIES])
    write(os.path.join(out, "base.fvecs"), vectors[QUERIES:])
    print(f"{len(vectors)} sentences × {vectors.shape[1]} in {out}, {QUERIES} of them as queries")


def embed(texts):
    return teacher().embed(texts)


def write(path, vectors):
    """Writes rows of a little-endian int32 length and so many float32."""
    rows = np.empty((len(vectors), 1 + vectors.shape[1]), np.float32)
    rows.view(np.int32)[:, 0] = vectors.shape[1]
    rows[:, 1:] = vectors
    rows.tofile(path)


if __name__ == "__main__":
    main(*sys.argv[1:])
