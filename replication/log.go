// Package replication puts opaque commands in one order and applies them. Standalone does this on a
// single node. Other implementations of Log do it on every replica. Only the Applier interprets the
// commands.
//
// This package is not stable: its API may change in any release.
package replication

import (
	"context"

	"github.com/vectord/vectord/internal/logentry"
)

// Log puts commands in one order. Its methods may be called from any goroutine.
//
// Each command belongs to a replication group, and each group sees its own commands in the log's
// order. Groups may share a log or have their own: that is up to the implementation.
type Log interface {
	// Propose appends a command to the log. It returns the command's result once the command's
	// effects are durable and visible. The caller must not change command after the call, whatever
	// Propose returns. After an error, api.EffectOf says whether the command may be in the log.
	//
	// If the Applier refuses the command, that is not an error of the log: the refusal is in the
	// Result.
	Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error)

	// Barrier returns once every entry that was accepted before the call is applied and durable.
	// index is the index of the last of these entries.
	Barrier(ctx context.Context) (index uint64, err error)

	// Close refuses new work, finishes what was accepted and returns when that is done.
	Close() error
}

// Applier is the state machine behind a log.
type Applier interface {
	// Apply applies entries in order and returns one result for each. Each entry is atomic, but
	// after a crash the state may have only the first ones. The effects of the entries are visible
	// on return. The returned function waits until the effects survive a power cut.
	//
	// One goroutine calls Apply. Another one calls the returned functions, in the same order,
	// possibly while later calls of Apply run.
	//
	// The commands in entries are valid only during the call of Apply. An error means that the
	// state cannot be trusted any more, and is fatal to the log.
	Apply(entries []logentry.Entry) (results []logentry.Result, durable func() error, err error)
}
