"""Writes tokenizer.json and tokens.json, with which the tests compare package unigram.

    pip install 'tokenizers==0.22.2'
    python fixture.py DIRECTORY

DIRECTORY has the tokenizer.json of sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2. The
written tokenizer.json only has those pieces and replaced characters that occur in texts.txt. Its
tokens are those of the Python package tokenizers.
"""

import base64
import json
import pathlib
import struct
import sys

from tokenizers import Tokenizer

HERE = pathlib.Path(__file__).parent


def replaced(charsmap):
    """Yields the characters that a map replaces, as bytes, and their replacements."""
    size = struct.unpack_from("<I", charsmap)[0]
    units = struct.unpack_from(f"<{size // 4}I", charsmap, 4)
    texts = charsmap[4 + size:]

    def offset(unit):
        return (unit >> 10) << ((unit & 1 << 9) >> 6)

    def walk(base, key):
        for byte in range(1, 256):
            place = base ^ byte
            if place < len(units) and units[place] & (1 << 31 | 0xFF) == byte:
                below = place ^ offset(units[place])
                if units[place] >> 8 & 1:
                    start = units[below] & ~(1 << 31)
                    yield key + bytes([byte]), texts[start:texts.index(b"\0", start)]
                yield from walk(below, key + bytes([byte]))

    yield from walk(offset(units[0]), b"")


def pack(rules):
    """Returns a map of the given replacements."""
    root, texts = {}, b""
    for key, text in rules:
        node = root
        for byte in key:
            node = node.setdefault(byte, {})
        node[0] = len(texts)
        texts += text + b"\0"
    units, bases = {0: 0}, set()

    def place(at, node):
        base = next(b for b in range(1, 1 << 20) if b not in bases and not any(b ^ byte in units for byte in node))
        bases.add(base)
        units[at] |= (at ^ base) << 10 | (0 in node) << 8
        units.update({base ^ byte: byte for byte in node})
        for byte, below in node.items():
            if byte:
                place(base ^ byte, below)
            else:
                units[base] = below | 1 << 31

    place(0, root)
    size = (max(units) | 0xFF) + 1
    array = struct.pack(f"<{size}I", *(units.get(i, 1 << 31) for i in range(size)))
    return struct.pack("<I", len(array)) + array + texts


def main():
    file = json.loads((pathlib.Path(sys.argv[1]) / "tokenizer.json").read_text())
    texts = (HERE / "texts.txt").read_text().removesuffix("\n").split("\n")
    file["truncation"] = file["padding"] = None
    whole = Tokenizer.from_str(json.dumps(file))
    parts = {part for t in texts for part, _ in
             whole.pre_tokenizer.pre_tokenize_str(whole.normalizer.normalize_str(t))}
    inside = {p[i:j] for p in parts for i in range(len(p)) for j in range(i + 1, len(p) + 1)}
    vocabulary = file["model"]["vocab"]
    least = min(score for _, score in vocabulary)
    kept = [v for i, v in enumerate(vocabulary) if i < 4 or v[0] in inside]
    kept += [next(v for v in vocabulary if v[1] == least), vocabulary[-1]]
    file["model"]["vocab"] = kept
    next(a for a in file["added_tokens"] if a["content"] == "<mask>")["id"] = len(kept) - 1
    everything = "\n".join(texts).encode()
    charsmap = base64.b64decode(file["normalizer"]["precompiled_charsmap"])
    rules = [(key, text) for key, text in replaced(charsmap) if key in everything]
    file["normalizer"]["precompiled_charsmap"] = base64.b64encode(pack(rules)).decode()
    small = Tokenizer.from_str(json.dumps(file))
    for t in texts:
        if small.encode(t).tokens != whole.encode(t).tokens:
            raise SystemExit(f"{t!r} has other tokens with fewer pieces")
    (HERE / "tokenizer.json").write_text(json.dumps(file, ensure_ascii=False, separators=(",", ":")) + "\n")
    tokens = [small.encode(t).ids for t in texts]
    (HERE / "tokens.json").write_text(json.dumps(tokens, separators=(",", ":")) + "\n")


main()
