package flags

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// PurgeStore is a Store that can also list and delete documents.
type PurgeStore interface {
	Store
	// ReservedKeys returns the keys that begin with a prefix.
	ReservedKeys(prefix string) []string
	// DeleteReserved deletes a document if it has the given version, and otherwise fails with
	// CodeVersionConflict.
	DeleteReserved(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
}

// Purge removes everything that was deleted or replaced from the documents of all flags, because
// rules and values can have personal data. Nothing remains of a deleted flag. Other flags keep who
// has changed them and when, but not their earlier definitions. Only the leader can purge.
func Purge(ctx context.Context, store PurgeStore) error {
	m := &Manager{store: store}
	for _, prefix := range [...]string{tallyPrefix, documentPrefix} {
		for _, key := range store.ReservedKeys(prefix) {
			err := m.purge(ctx, store, prefix, key)
			for api.CodeOf(err) == api.CodeVersionConflict {
				err = m.purge(ctx, store, prefix, key)
			}
			if err != nil && api.CodeOf(err) != api.CodeStateNotFound {
				return err
			}
		}
	}
	return nil
}

// purge purges the tally or the document of one flag.
func (m *Manager) purge(ctx context.Context, store PurgeStore, prefix, key string) error {
	stored, err := store.Reserved(key)
	if err != nil {
		return err
	}
	d, _, err := m.read(strings.TrimPrefix(key, prefix))
	if err != nil {
		return err
	}
	if d.info == nil {
		_, err := store.DeleteReserved(ctx, key, &stored.Version)
		return err
	}
	var value []byte
	w := api.StateWrite{IfVersion: &stored.Version}
	if prefix == documentPrefix {
		d.forgetReplaced()
		value, err = d.encode()
	} else {
		var t tally
		if t, _, err = m.readTally(d.info); err == nil { // it drops replaced guards and variants
			value, err = json.Marshal(t)
		}
		w.TTLSeconds = keepTallySeconds
	}
	if err == nil && !bytes.Equal(value, stored.Value) {
		_, err = store.PutReserved(ctx, key, value, w)
	}
	return err
}

// forgetReplaced removes the definitions before the current one from the history, and the reasons
// that quote them.
func (d *document) forgetReplaced() {
	replaced := false
	for i, change := range slices.Backward(d.history) {
		if replaced {
			d.history[i].Flag, d.history[i].Reason = nil, ""
		}
		replaced = replaced || change.Action == api.FlagPut
	}
}
