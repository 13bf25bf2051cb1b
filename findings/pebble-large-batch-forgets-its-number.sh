#!/usr/bin/env bash
# github.com/cockroachdb/pebble/v2 v2.1.7 (Go): after a commit, Batch.SeqNum returns 0 if the batch
# took about half of a memtable or more. Its documentation promises 0 only for an empty batch.
#
# Code that compares this number with the flushed tables takes such a batch for an old one, and small
# tests never show it. A thousand embeddings of 768 components are enough with the default options.
# The slice that Batch.Repr has returned before the commit does get the number.
#
# Observed: 10 rows: SeqNum 10, in Repr 10. 1000 rows: SeqNum 0, in Repr 20.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
)

func main() {
	db, err := pebble.Open("data", &pebble.Options{})
	check(err)
	commit := func(rows int) (reported, written pebble.SeqNum) {
		b := db.NewBatch()
		for n := range rows {
			check(b.Set(fmt.Appendf(nil, "%06d", n), make([]byte, 4*768), nil))
		}
		repr := b.Repr()
		check(b.Commit(pebble.Sync))
		reported, written = b.SeqNum(), batchrepr.ReadSeqNum(repr)
		fmt.Printf("%d rows: SeqNum %d, in Repr %d.\n", rows, reported, written)
		return reported, written
	}
	small, smallWritten := commit(10)
	large, largeWritten := commit(1000)
	if small != smallWritten || large != 0 || largeWritten <= small {
		log.Fatal("Pebble behaves differently now")
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
GO
go mod init finding 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 github.com/cockroachdb/pebble/v2/batchrepr@v2.1.7 2>/dev/null
go run .
