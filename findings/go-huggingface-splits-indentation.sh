#!/usr/bin/env bash
# github.com/gomlx/go-huggingface v0.4.41 (Go): indented text gets other tokens than the model has learned.
#
# Byte-level BPE cuts a text into words by a pattern. Most such patterns keep a run of spaces together, except
# for its last space, which begins the next word. They say so with a lookahead, which Go's regexp lacks. The
# package loads such a tokenizer.json without an error, but makes a token of each space. Sentences with single
# spaces come out right, and decoding returns the text, so simple tests pass. Source code gets more tokens,
# and other ones than in training.
#
# Compare the ids with those of the Python package on your own texts, before you rely on them.
#
# Observed, with the tokenizer.json of ibm-granite/granite-embedding-97m-multilingual-r2:
#   tokenizers 0.23.3 (PyPI): ['return', ' the', ' user']
#   in Go: ['return', ' the', ' user']
#   tokenizers 0.23.3 (PyPI): ['       ', ' return', ' user']
#   in Go: [' ', ' ', ' ', ' ', ' ', ' ', ' ', ' return', ' user']
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet tokenizers==0.23.3
cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/gomlx/go-huggingface/tokenizers/hftokenizer"
)

func main() {
	tokenizer, err := hftokenizer.NewFromFile(nil, "tokenizer.json")
	if err != nil {
		log.Fatal(err)
	}
	for _, id := range tokenizer.Encode(os.Args[1]) {
		fmt.Println(id)
	}
}
GO
export GOTOOLCHAIN=go1.27.3 # the package needs Go 1.27
go mod init finding 2>/dev/null
go get github.com/gomlx/go-huggingface/tokenizers/hftokenizer@v0.4.41 2>/dev/null
go build
HF_HOME=$folder venv/bin/python - <<'PYTHON'
import subprocess

from tokenizers import Tokenizer

tokenizer = Tokenizer.from_pretrained("ibm-granite/granite-embedding-97m-multilingual-r2")
tokenizer.save("tokenizer.json")
same = []
for text in "return the user", "        return user":
    python = tokenizer.encode(text).ids
    go = [int(line) for line in subprocess.check_output(["./finding", text]).split()]
    for name, ids in ("tokenizers 0.23.3 (PyPI)", python), ("in Go", go):
        print(f"{name}:", [piece for i in ids if (piece := tokenizer.decode([i]))])
    same.append(go == python)
assert same == [True, False], "the Go package behaves differently now"
PYTHON
