//go:build cgo

package storage

// withCgo is true if Pebble allocates its cache and its memtables with malloc.
const withCgo = true
