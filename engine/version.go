package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
)

// The active version of a log (see package logversion) is part of its replicated state, and never
// decreases. A standalone node raises it at its start. In a cluster, the leader raises it when all
// members have known the next version for a while, and the logs of shards and teams follow. A
// ledger keeps the version that its members have agreed on, because none of them can be trusted to
// raise it.

type setVersion struct {
	Version uint32 `json:"version"`
}

// versionGate holds the active version of a DB. Only Apply changes it.
type versionGate struct {
	newest  uint32                                  // see Process.NewestVersion
	migrate func(a *Applier, from, to uint32) error // see Options.Migrate
	stored  atomic.Uint32                           // 0: the log has set no version yet

	// receiptsSince is when the log has left logversion.First: math.MaxInt64 if it has not yet, and 0
	// if it never had that version.
	receiptsSince atomic.Int64
}

func (g *versionGate) active() uint32 { return max(g.stored.Load(), logversion.OldestLog) }

// requireVersion returns an error if the active version is lower than the needed one.
func requireVersion(active, needed uint32) error {
	if active < needed {
		return api.Refuse(api.KindUnsupported, api.CodeUpgrade,
			"this needs version %d of the log's commands and version %d is active: upgrade all nodes first, then the active version rises by itself",
			needed, active)
	}
	return nil
}

// set activates a version. It returns an error if this program cannot read data of that version.
func (g *versionGate) set(version uint32) error {
	switch {
	case version > g.newest:
		return fmt.Errorf(
			"version %d of the log's commands is active, and this program knows them up to version %d: start a newer vectord",
			version, g.newest)
	case version < logversion.OldestLog:
		return checkVersionAge(version)
	}

	if version == logversion.First {
		g.receiptsSince.Store(math.MaxInt64)
	}
	g.stored.Store(version)
	return nil
}

// Version returns the active version of commands, which all nodes know.
func (db *DB) Version() uint32 { return db.version.active() }

// receiptsSince implements mainDB.
func (db *DB) receiptsSince() int64 {
	if db.Version() < logversion.Second {
		return math.MaxInt64
	}
	return db.version.receiptsSince.Load()
}

// RaiseVersion activates a version, unless the log has it already. All nodes must know it.
func (db *DB) RaiseVersion(ctx context.Context, version uint32) error {
	if db.version.stored.Load() >= version {
		return nil
	}
	return proposeCatalog(ctx, db.log, commands.KindSetVersion, setVersion{version})
}

// RaiseVersionAlone activates a version, as if the log's next entry contained the command for that.
// It is called before the log starts: by a standalone node, by the first node of a new cluster, and
// by each member of a ledger.
func (db *DB) RaiseVersionAlone(version uint32) error {
	if db.version.stored.Load() == version {
		return nil
	}
	index, time, err := db.LastApplied()
	if err != nil {
		return err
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
	from := a.db.Version()
	if err := a.db.version.set(c.Version); err != nil {
		return err
	}
	if migrate := a.db.version.migrate; migrate != nil {
		if err := migrate(a, from, c.Version); err != nil {
			return err
		}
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
