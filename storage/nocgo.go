//go:build !cgo

package storage

const withCgo = false
