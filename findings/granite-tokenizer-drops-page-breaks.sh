#!/usr/bin/env bash
# ibm-granite/granite-embedding-97m-multilingual-r2: its tokenizer drops page breaks and field separators.
#
# Byte-level BPE is known for losing nothing, because each byte has a token. This vocabulary lacks 23 control
# characters, among them the form feed that pdftotext puts between pages, and the separators of records and
# fields. It has no unknown token either, so tokenizers 0.23.3 (PyPI) leaves these bytes out without a word.
# The model cannot tell that anything stood between two numbers, and decode() joins them. The English model of
# the same family keeps these characters.
#
# Replace control characters by spaces or line breaks first.
#
# Observed, after encode() and decode() of 'page 12\x0c34\x1f56':
#   granite-embedding-small-english-r2: 'page 12\x0c34\x1f56'
#   granite-embedding-97m-multilingual-r2: 'page 123456'
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet tokenizers==0.23.3
HF_HOME=$folder "$folder/venv/bin/python" - <<'PYTHON'
from tokenizers import Tokenizer

TEXT = "page 12\f34\x1f56"
seen = []
for model in "granite-embedding-small-english-r2", "granite-embedding-97m-multilingual-r2":
    tokenizer = Tokenizer.from_pretrained("ibm-granite/" + model)
    seen.append(tokenizer.decode(tokenizer.encode(TEXT).ids))
    print(f"{model}: {seen[-1]!r}")
assert seen == [TEXT, "page 123456"], "the models or tokenizers behave differently now"
PYTHON
