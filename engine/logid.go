package engine

import (
	"errors"
	"math/rand/v2"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/logentry"
)

// BeginLog gives the new log a random number, and begins its log hash (see logentry.LogHash) with
// this number. Clients use the number to distinguish positions in this log from positions in an
// earlier log of the same data. Some changes of the earlier log may be missing in the data, for
// example if the data come from a backup or from the last remaining node of a cluster. BeginLog is
// called before the log exists. Nodes that join later receive the number with the data.
func (db *DB) BeginLog() error {
	id := 1 + rand.Uint32N(1<<32-1)
	last, err := db.store.LastApplied()
	if err != nil {
		return err
	}
	a := &Applier{db: db, batch: db.store.NewBatch()}
	if err := a.putMeta(catalog.MetaLog, id); err != nil {
		return errors.Join(err, a.batch.Close())
	}
	a.batch.SetLogHash(last.Index, logentry.LogHash{Since: 1, Hash: uint64(id)})
	durable, err := a.batch.Commit()
	if err != nil {
		return err
	}
	db.logID = id
	return durable()
}

// LogID returns the number of the log. It is 0 if the log began before logs had numbers.
func (db *DB) LogID() uint32 { return db.logID }
