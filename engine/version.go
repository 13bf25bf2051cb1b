package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
)

// Every node applies every command, and cannot skip an unknown one. So a new kind of command may
// only be proposed when all nodes run a program that knows it. The active version ensures that. It
// is part of the replicated state and never decreases, and commands of higher versions are refused
// before they reach the log. A standalone node raises the active version immediately. In a cluster,
// the leader raises it when all members have supported the next version for a while.

// CommandVersion is the highest version of commands that this program knows.
const CommandVersion = commands.Newest

// firstVersion is active if the data contain no version. Such data were written before versions
// existed.
const firstVersion = 1

// From termsVersion on, payload indexes recognize additional spellings of dates and UUIDs, and text
// indexes can ignore accents.
const termsVersion = 4

// From payloadVersion on, a merged payload is valid JSON and has the same maximum size as a new
// one.
const payloadVersion = 7

// From cleanupVersion on, a snapshot that replaces a collection deletes the receipts of the old
// one, and a refused command to create a payload index keeps the postings of the index that it
// would have replaced.
const cleanupVersion = 7

// From reshardVersion on, a step of a resharding is refused if another resharding has begun.
const reshardVersion = 7

// From tokensVersion on, a collection stores how many tokens its models read.
const tokensVersion = 8

// From limitVersion on, Apply stops a command that has read and written too much, and writes by
// filter continue in the background. See shard/limit.go and pending.go.
const limitVersion = 9

// WantedVersion is the first version in which a shard that moves still wants its missing copies.
const WantedVersion = 9

// TaskRulesVersion is the first version with the newest rules of the scheduler. When it is active,
// all nodes support these rules.
const TaskRulesVersion = 9

type setVersion struct {
	Version uint32 `json:"version"`
}

// Version returns the active version of commands, which all nodes know.
func (db *DB) Version() uint32 { return db.version.Load() }

// requireVersion returns an error if the active version is lower than the given one. checkedLog
// does the same check for every proposal. requireVersion is for callers that must do other work
// before they propose.
func (db *DB) requireVersion(version uint32) error {
	if active := db.Version(); active < version {
		return vectord.Refuse(vectord.KindUnsupported, vectord.CodeUpgrade,
			"this needs version %d of the log's commands and version %d is active: upgrade all nodes first, then the active version rises by itself",
			version, active)
	}
	return nil
}

// RaiseVersion raises the active version. All nodes must know the new one.
func (db *DB) RaiseVersion(ctx context.Context, version uint32) error {
	return db.proposeCatalog(ctx, commands.KindSetVersion, setVersion{version})
}

// RaiseVersionAlone activates CommandVersion, as if the log's next entry contained the command for
// that. It is for a node whose log no other node applies. That is a standalone node, or the first
// node of a new cluster. It is called before the log starts.
func (db *DB) RaiseVersionAlone() error { return db.raiseAlone(CommandVersion) }

// BeginUntrusted activates UntrustedVersion, as if the log's first entry contained the command for
// that. It is called before the log starts.
func (db *DB) BeginUntrusted() error { return db.raiseAlone(UntrustedVersion) }

func (db *DB) raiseAlone(version uint32) error {
	if db.Version() == version {
		return nil
	}
	index, time, err := db.LastApplied()
	if err != nil {
		return err
	}
	a := db.Begin()
	a.Next(vectord.Entry{Group: catalog.MetaGroup, Index: index + 1, Time: time})
	if err = a.setVersion(setVersion{version}); err == nil {
		err = a.Done(nil)
	}
	if err != nil {
		return errors.Join(err, a.Close())
	}
	durable, err := a.Commit()
	if err != nil {
		return err
	}
	return durable()
}

func (a *Applier) setVersion(c setVersion) error {
	if c.Version <= a.db.Version() {
		return nil
	}
	if err := knowVersion(c.Version); err != nil {
		return err
	}
	if err := a.putMeta(catalog.MetaVersion, c.Version); err != nil {
		return err
	}
	if a.db.Version() < termsVersion && c.Version >= termsVersion {
		if err := a.renewFields(); err != nil {
			return err
		}
	}
	a.db.version.Store(c.Version)
	a.db.catalog.Shift()
	return nil
}

func (db *DB) loadVersion(value []byte) error {
	var version uint32
	if err := json.Unmarshal(value, &version); err != nil {
		return err
	}
	db.version.Store(version)
	return knowVersion(version)
}

// knowVersion returns an error if this program does not know the version, and so cannot apply the
// log.
func knowVersion(version uint32) error {
	if version > CommandVersion {
		return fmt.Errorf(
			"version %d of the log's commands is active, and this program knows them up to version %d: start a newer vectord",
			version, CommandVersion)
	}
	return nil
}

// AdmitDisk returns an error of KindNoSpace if the disk is too full for new data.
func (db *DB) AdmitDisk() error { return db.budget.AdmitDisk() }

// checkedLog only accepts commands of active versions, and no new shards or vectors on a full disk.
type checkedLog struct {
	Log
	db *DB
}

// Propose implements Log.
func (l checkedLog) Propose(ctx context.Context, group uint32, command []byte) (vectord.Result, error) {
	kind := commands.Kind(command[1])
	err := l.db.requireVersion(uint32(kind.Version()))
	switch kind {
	case commands.KindSetVersion: // it must pass, even if its own version is not active yet
		err = nil
	case commands.KindCreateCollection, commands.KindCreateVectorName, commands.KindReshard:
		err = cmp.Or(err, l.db.AdmitDisk())
	}
	if err != nil {
		return vectord.Result{}, err
	}
	return l.Log.Propose(ctx, group, command)
}
