#!/usr/bin/env bash
# github.com/cockroachdb/pebble/v2 v2.1.7 (Go): Get ignores the Bloom filters of the last level, where
# most data are, even if the options ask for filters on all levels.
#
# So looking up a key that does not exist reads a block of data. A database that checks each new
# UUID before it stores it reads one block for each insert. Get has no option for this. An iterator
# with UseL6Filters and SeekPrefixGE uses the filters.
#
# Observed for 1,000 absent keys: filters ruled out 0 for Get, and 993 for the iterator.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >main.go <<'GO'
package main

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

func main() {
	options := &pebble.Options{}
	for i := range options.Levels {
		options.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	db, err := pebble.Open("data", options)
	check(err)
	key := func(n int) []byte { return fmt.Appendf(nil, "%06d", n) }
	for n := 0; n <= 2000; n += 2 {
		check(db.Set(key(n), make([]byte, 600), pebble.NoSync))
	}
	check(db.Compact(context.Background(), key(0), key(2001), false))

	ruledOut := func(absent func(key []byte) bool) int64 {
		before := db.Metrics().Filter.Hits
		for n := 1; n < 2000; n += 2 {
			if !absent(key(n)) {
				log.Fatalf("key %d exists", n)
			}
		}
		return db.Metrics().Filter.Hits - before
	}
	get := ruledOut(func(key []byte) bool {
		_, _, err := db.Get(key)
		return errors.Is(err, pebble.ErrNotFound)
	})
	it, err := db.NewIter(&pebble.IterOptions{UseL6Filters: true})
	check(err)
	seek := ruledOut(func(key []byte) bool { return !it.SeekPrefixGE(key) })
	fmt.Printf("filters ruled out %d for Get, and %d for the iterator\n", get, seek)
	if get > 0 || seek < 900 {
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
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
go run .
