// Package migration has the one ordered list of changes that bring stored data up to date.
//
// A migration belongs to a version of the log's commands (see package logversion). It runs when a
// log activates this version, and its changes are part of the same commit. So it runs once, a crash
// leaves all of it or nothing, and all replicas run it at the same entry. That holds for every log:
// of a server, a cluster, a shard, a team, and a restored backup. A ledger never changes its
// version, so decoders must keep reading its data.
//
// Like any command, a migration must be deterministic, and its changes must fit in memory. It must
// accept data that it has migrated already, because a salvage may lose the version. A change of
// all points does not belong here: a decoder reads their old form instead.
package migration

import (
	"fmt"

	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/storage"
)

// migrations is the list, in the order of versions. Add new ones at its end.
var migrations = []migration{
	{version: logversion.First, name: "collections", refuse: engine.CheckAge, mainOnly: true},
	{version: logversion.First, name: "tasks", refuse: scheduler.CheckAge},
	{version: logversion.Second, name: "vectors of agents", run: ofTasks((*scheduler.Scheduler).CountMadeVectors)},
	{version: logversion.Second, name: "routing examples", run: ofTasks((*scheduler.Scheduler).CompleteExamples)},
	{version: logversion.Second, name: "keys of writes", run: func(t Target) error { return t.Applier.BeginReceipts() }},
	{version: logversion.Second, name: "dead letters", run: ofTasks((*scheduler.Scheduler).AdoptDeadLetters)},
}

// A migration has one of the functions run and refuse.
type migration struct {
	version uint32
	name    string // of the data that it concerns

	// run changes the data of earlier versions.
	run func(Target) error
	// refuse returns an error for earlier data that no function can change.
	refuse   func(storage.Reader) error
	mainOnly bool // refuse does not read the stores of shards and teams
}

// Target is the replica whose log activates a version.
type Target struct {
	Applier   *engine.Applier      // of the entry that does so
	Scheduler *scheduler.Scheduler // nil: the replica keeps no tasks
}

// ofTasks returns a function that skips replicas without tasks.
func ofTasks(run func(*scheduler.Scheduler, *storage.Batch) error) func(Target) error {
	return func(t Target) error {
		if t.Scheduler == nil {
			return nil
		}
		return run(t.Scheduler, t.Applier.Batch())
	}
}

// Run runs the migrations of the versions after from, up to and including to.
func Run(t Target, from, to uint32) error {
	for _, m := range migrations {
		if m.run == nil || m.version <= from || m.version > to {
			continue
		}
		if err := m.run(t); err != nil {
			return fmt.Errorf("migrate %s to version %d: %w", m.name, m.version, err)
		}
	}
	return nil
}

// Refuse returns logversion.TooOld if Run cannot bring a store up to date. main is false for the
// stores of shards and teams.
func Refuse(rows storage.Reader, main bool) error {
	for _, m := range migrations {
		if m.refuse == nil || m.mainOnly && !main {
			continue
		}
		if err := m.refuse(rows); err != nil {
			return err
		}
	}
	return nil
}
