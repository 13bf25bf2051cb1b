#!/usr/bin/env bash
# github.com/cockroachdb/pebble/v2 v2.1.7 (Go): in a program that is built with -race, each Get from
# a table formats a stack trace of its caller. Pebble keeps it to report leaked iterators.
#
# A Get from the memtable does not. So a test with many reads can be quick with the race detector,
# and time out once it flushes or reopens its database. The script needs a C compiler.
#
# Observed for 100 Gets: debug.Stack allocated 0 buffers for the memtable, and 200 for a table.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >main.go <<'GO'
package main

import (
	"fmt"
	"log"
	"runtime"

	"github.com/cockroachdb/pebble/v2"
)

func main() {
	runtime.MemProfileRate = 1
	db, err := pebble.Open("data", &pebble.Options{})
	check(err)
	check(db.Set([]byte("key"), []byte("value"), pebble.NoSync))
	read := func() int64 {
		before := stackBuffers()
		for range 100 {
			_, value, err := db.Get([]byte("key"))
			check(err)
			check(value.Close())
		}
		return stackBuffers() - before
	}
	memtable := read()
	check(db.Flush())
	table := read()
	fmt.Printf("debug.Stack allocated %d buffers for the memtable, and %d for a table\n", memtable, table)
	if memtable > 0 || table < 100 {
		log.Fatal("Pebble behaves differently now")
	}
}

// stackBuffers returns how many allocations debug.Stack has made so far.
func stackBuffers() (n int64) {
	runtime.GC()
	runtime.GC()
	records := make([]runtime.MemProfileRecord, 1<<14)
	count, _ := runtime.MemProfile(records, true)
	for _, r := range records[:count] {
		for frames, more := runtime.CallersFrames(r.Stack()), true; more; {
			var frame runtime.Frame
			if frame, more = frames.Next(); frame.Function == "runtime/debug.Stack" {
				n += r.AllocObjects
			}
		}
	}
	return n
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
GO
go mod init finding 2>/dev/null
go get github.com/cockroachdb/pebble/v2@v2.1.7 2>/dev/null
CGO_ENABLED=1 go run -race .
