#!/usr/bin/env bash
# github.com/cockroachdb/pebble/v2 v2.1.7 (Go): committing an empty batch with pebble.Sync returns
# nil without syncing the log.
#
# A synced commit of a batch with any content makes all earlier commits durable, so programs use one
# as a barrier. That fails whenever the batch happens to be empty, such as a cleanup with nothing to
# delete. LogData(nil, pebble.Sync) always syncs.
#
# Observed after a simulated power cut: an earlier NoSync write is lost after the empty batch, and
# survives after a batch with one deletion and after LogData.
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
	"github.com/cockroachdb/pebble/v2/vfs"
)

// survives reports whether an unsynced write outlives a power cut that follows a barrier.
func survives(barrier func(*pebble.DB) error) bool {
	disk := vfs.NewCrashableMem()
	db, err := pebble.Open("", &pebble.Options{FS: disk})
	check(err)
	check(db.Set([]byte("earlier"), nil, pebble.NoSync))
	check(barrier(db))

	after, err := pebble.Open("", &pebble.Options{FS: disk.CrashClone(vfs.CrashCloneCfg{})})
	check(err)
	_, _, err = after.Get([]byte("earlier"))
	return err == nil
}

func main() {
	empty := survives(func(db *pebble.DB) error { return db.NewBatch().Commit(pebble.Sync) })
	deletion := survives(func(db *pebble.DB) error {
		b := db.NewBatch()
		check(b.Delete([]byte("other"), nil))
		return b.Commit(pebble.Sync)
	})
	logData := survives(func(db *pebble.DB) error { return db.LogData(nil, pebble.Sync) })

	fmt.Printf("survives after an empty batch: %t, a deletion: %t, LogData: %t\n", empty, deletion, logData)
	if empty || !deletion || !logData {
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
