package engine

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/storage"
)

// RebuildFields marks all payload indexes as unfinished, so that the next start builds them again.
// It is for a store that was salvaged after damage, because the postings of the indexes are lost
// then. If the active version is lost too, RebuildFields stores the oldest supported one.
func RebuildFields(store *storage.Store) (err error) {
	b := store.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	hasVersion := false
	if err := store.ScanMeta(func(key string, value []byte) error {
		hasVersion = hasVersion || key == catalog.MetaVersion
		if !strings.HasPrefix(key, catalog.MetaCollectionPrefix) {
			return nil
		}
		var m catalog.Meta
		if err := json.Unmarshal(value, &m); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		if len(m.Fields) == 0 {
			return nil
		}
		for i := range m.Fields {
			m.Fields[i].Ready = false
		}
		changed, err := json.Marshal(m)
		b.PutMeta(key, changed)
		return err
	}); err != nil {
		return err
	}
	if !hasVersion {
		b.PutMeta(catalog.MetaVersion, strconv.AppendInt(nil, logversion.OldestLog, 10))
	}
	return b.CommitUnsynced()
}
