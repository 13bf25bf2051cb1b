package engine

import (
	"encoding/json"
	"strings"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/storage"
)

// This file has the engine's entries in the list of node/internal/migration.

// StoredVersion returns the version of commands that is active in a store, or 0 if its log has set
// none yet.
func StoredVersion(rows storage.Reader) (version uint32, err error) {
	err = rows.ScanMeta(func(key string, value []byte) error {
		if key != catalog.MetaVersion {
			return nil
		}
		return json.Unmarshal(value, &version)
	})
	return version, err
}

// BeginReceipts notes when the shards of a log begin to keep receipts. The records from before
// cannot be converted, because only their requests tell what they mean. So writes look for them
// until they have expired (see former.go).
func (a *Applier) BeginReceipts() error {
	since := &a.db.version.receiptsSince
	if since.Load() == 0 { // a new log
		return nil
	}

	since.Store(a.entry.Time)
	return a.putMeta(catalog.MetaReceiptsSince, a.entry.Time)
}

// CheckAge returns logversion.TooOld if the main store of a node has a catalog from before the
// release candidate. The stores of shards and teams get their version and collections from the main
// one, so they need no check.
func CheckAge(rows storage.Reader) error {
	last, err := rows.LastApplied()
	if err != nil || last.Index == 0 {
		return err
	}

	err = rows.ScanMeta(func(key string, value []byte) error {
		if !strings.HasPrefix(key, catalog.MetaCollectionPrefix) {
			return nil
		}

		var m catalog.Meta
		if err := json.Unmarshal(value, &m); err != nil {
			return logversion.TooOld("catalog entry %q: %v", key, err)
		}
		return checkCollectionAge(m)
	})
	if err != nil {
		return err
	}

	version, err := StoredVersion(rows) // the first entry of a log sets it
	if err != nil {
		return err
	}
	return checkVersionAge(version)
}

func checkVersionAge(version uint32) error {
	if version < logversion.OldestLog {
		return logversion.TooOld("version %d of the log's commands", version)
	}
	return nil
}

// checkCollectionAge recognizes a collection that is too old although its version is not. The
// release candidate raised the version of the data that it opened, and left their payloads and
// settings as they were. All builds that stored unreadable ones also omitted the time of creation.
func checkCollectionAge(m catalog.Meta) error {
	if m.Created == 0 {
		return logversion.TooOld("collection `%.300s` has no time of creation", m.Name)
	}
	return nil
}
