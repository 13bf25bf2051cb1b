//go:build !linux

package fsync

import "github.com/cockroachdb/pebble/v2/vfs"

func syncData(f vfs.File) error { return f.SyncData() }

func hold(string) (release func()) { return func() {} }
