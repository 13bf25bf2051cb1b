#!/usr/bin/env bash
# github.com/blevesearch/snowballstem v0.9.0 (Go): Russian words with ё do not match their other forms.
#
# Russians write the same word with ё or with е, and Snowball's own Russian stemmer gives both one stem.
# This port was generated from an earlier version. It keeps the ё, and does not count it as a vowel. So
# it also leaves the ending of a word whose first vowel is ё. vectord replaces the letter before it stems.
#
# Observed:
#   отчёта отчета: отчёт отчет
#   ёлка ёлку елка елку: ёлка ёлку елк елк
#   snowballstemmer 2.2.0: отчет отчет елк елк елк елк
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >main.go <<'GO'
package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/blevesearch/snowballstem"
	"github.com/blevesearch/snowballstem/russian"
)

func stems(words string) string {
	var all []string
	for _, word := range strings.Fields(words) {
		env := snowballstem.NewEnv(word)
		russian.Stem(env)
		all = append(all, env.Current())
	}
	fmt.Printf("%s: %s\n", words, strings.Join(all, " "))
	return strings.Join(all, " ")
}

func main() {
	report, fir := stems("отчёта отчета"), stems("ёлка ёлку елка елку")
	if report != "отчёт отчет" || fir != "ёлка ёлку елк елк" {
		fmt.Println("snowballstem behaves differently now")
		os.Exit(1)
	}
}
GO
go mod init finding 2>/dev/null
go get github.com/blevesearch/snowballstem@v0.9.0 2>/dev/null
go run .
python3 -m venv venv
venv/bin/pip install --quiet snowballstemmer==2.2.0
venv/bin/python -c '
import snowballstemmer
stems = " ".join(snowballstemmer.stemmer("russian").stemWords("отчёта отчета ёлка ёлку елка елку".split()))
print("snowballstemmer 2.2.0:", stems)
assert stems == "отчет отчет елк елк елк елк"'
