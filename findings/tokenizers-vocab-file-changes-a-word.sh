#!/usr/bin/env bash
# tokenizers 0.23.3 (PyPI): with LaBSE's vocab.txt, the word "a" gets another token than the model knows.
#
# A model comes with its vocabulary twice, as tokenizer.json and as vocab.txt, and one expects the same
# tokens from both. But LaBSE has some pieces that end in a no-break space, and the reader of vocab.txt
# cuts it off. Such a piece then has the name of a common one, and replaces it because it comes later.
# The tokens still have the right names, so only their numbers show it.
#
# Load tokenizer.json, or pass the vocabulary as a dictionary.
#
# Observed, with sentence-transformers/LaBSE and the text "apply for a loan":
#   tokenizer.json: [28700, 15014, 170, 43473] ['apply', 'for', 'a', 'loan']
#   vocab.txt: [28700, 15014, 332924, 43473] ['apply', 'for', 'a', 'loan']
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet tokenizers==0.23.3
HF_HOME=$folder venv/bin/python - <<'PYTHON'
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer
from tokenizers.models import WordPiece

model = "sentence-transformers/LaBSE"
tokenizer = Tokenizer.from_pretrained(model)


def ids(source):
    encoding = tokenizer.encode("apply for a loan", add_special_tokens=False)
    print(f"{source}:", encoding.ids, encoding.tokens)
    return encoding.ids


from_json = ids("tokenizer.json")
tokenizer.model = WordPiece.from_file(hf_hub_download(model, "vocab.txt"), unk_token="[UNK]")
from_text = ids("vocab.txt")
assert from_json == [28700, 15014, 170, 43473], "the model has another vocabulary now"
assert from_text == [28700, 15014, 332924, 43473], "tokenizers behaves differently now"
PYTHON
