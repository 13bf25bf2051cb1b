package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
)

// Every node applies every command, and cannot skip an unknown one. So a new kind of command may
// only be proposed when all nodes run a program that knows it. The active version ensures that. It
// is part of the replicated state and never decreases, and commands of higher versions are refused
// before they reach the log. A standalone node raises the active version immediately. In a cluster,
// the leader raises it when all members have supported the next version for a while.

// CommandVersion is the highest version of commands that this program knows.
const CommandVersion = commands.Newest

// oldestVersion is the lowest version of commands that this program supports, except in a ledger
// (see UntrustedVersion). It is active in a DB that has not stored a version yet.
const oldestVersion = 8

// From limitVersion on, Apply stops a command that has read and written too much, and writes by
// filter continue in the background. See shard/limit.go and pending.go.
const limitVersion = 9

// WantedVersion is the first version in which a shard that moves still wants its missing copies.
const WantedVersion = 9

// TaskRules returns rules of the scheduler that all nodes know once a version is active.
func TaskRules(version uint32) uint64 {
	switch {
	case version >= 13:
		return 8
	case version >= 12:
		return 7
	}
	return 4 // the oldest ones
}

// From keptSlotsVersion on, a point keeps its slot if a write does not change its vectors.
const keptSlotsVersion = 11

// From payloadMVersion on, the configuration of a collection keeps api.HNSWConfig.PayloadM.
const payloadMVersion = 11

// SpreadVersion is the first version in which ordinary collections can be spread, distributed ones
// have all features of memories, and new nodes get a share of the shards.
const SpreadVersion = 11

// From modelVersion on, a collection keeps the fingerprints of its models.
const modelVersion = 12

// From queriesVersion on, text indexes may have scoring, and the shards of distributed collections
// know relevance feedback and the corpus of IDF.
const queriesVersion = 12

// From shardKeyVersion on, collections can have shard keys.
const shardKeyVersion = 12

// From settingsVersion on, a collection keeps the time of its creation and the settings that
// Qdrant added up to version 1.21. See settings.go.
const settingsVersion = 12

// From firstResultVersion on, an idempotency record has the index of its entry.
const firstResultVersion = 13

// From oldVectorsVersion on, recording a model may also change the token limit, and let the leader
// embed missing passages.
const oldVectorsVersion = 13

type setVersion struct {
	Version uint32 `json:"version"`
}

// versionGate holds the active version of a DB. Only Apply changes it.
type versionGate struct {
	untrusted bool          // see Options.Untrusted
	stored    atomic.Uint32 // 0: the log has set no version yet
}

func (g *versionGate) active() uint32 { return cmp.Or(g.stored.Load(), oldestVersion) }

// require returns an error if the active version is lower than the given one.
func (g *versionGate) require(version uint32) error {
	if active := g.active(); active < version {
		return api.Refuse(api.KindUnsupported, api.CodeUpgrade,
			"this needs version %d of the log's commands and version %d is active: upgrade all nodes first, then the active version rises by itself",
			version, active)
	}
	return nil
}

// set activates a version. It returns an error if this program cannot apply a log of that version.
func (g *versionGate) set(version uint32) error {
	switch {
	case version > CommandVersion:
		return fmt.Errorf(
			"version %d of the log's commands is active, and this program knows them up to version %d: start a newer vectord",
			version, CommandVersion)
	case version < oldestVersion && (!g.untrusted || version != UntrustedVersion):
		return errTooOld(version)
	}
	g.stored.Store(version)
	return nil
}

// errTooOld returns the error for data of a version that this program does not support. Data
// without a version have version 1.
func errTooOld(version uint32) error {
	return fmt.Errorf("the data are too old: they have version %d of the log's commands, and this program needs "+
		"version %d or later: export them with the program that wrote them, and import them into a new data directory",
		version, oldestVersion)
}

// Version returns the active version of commands, which all nodes know.
func (db *DB) Version() uint32 { return db.version.active() }

// RaiseVersion raises the active version. All nodes must know the new one.
func (db *DB) RaiseVersion(ctx context.Context, version uint32) error {
	return db.log.proposeCatalog(ctx, commands.KindSetVersion, setVersion{version})
}

// RaiseVersionAlone activates CommandVersion, as if the log's next entry contained the command for
// that. It is for a node whose log no other node applies. That is a standalone node, or the first
// node of a new cluster. It is called before the log starts.
func (db *DB) RaiseVersionAlone() error { return db.raiseAlone(CommandVersion) }

// BeginUntrusted activates UntrustedVersion, as if the log's first entry contained the command for
// that. It is called before the log starts.
func (db *DB) BeginUntrusted() error { return db.raiseAlone(UntrustedVersion) }

func (db *DB) raiseAlone(version uint32) error {
	stored := db.version.stored.Load()
	if stored == version {
		return nil
	}
	index, time, err := db.LastApplied()
	if err != nil {
		return err
	}
	if stored == 0 && index > 0 { // every supported program begins such a log with its version
		return errTooOld(1)
	}
	a := db.Begin()
	a.Next(logentry.Entry{Group: catalog.MetaGroup, Index: index + 1, Time: time})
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
	if c.Version <= a.db.version.stored.Load() {
		return nil
	}
	if err := a.db.version.set(c.Version); err != nil {
		return err
	}
	a.db.catalog.Shift()
	return a.putMeta(catalog.MetaVersion, c.Version)
}

func (db *DB) loadVersion(value []byte) error {
	var version uint32
	if err := json.Unmarshal(value, &version); err != nil {
		return err
	}
	return db.version.set(version)
}
