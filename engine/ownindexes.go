package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/service"
)

// This file creates the payload indexes that the server's own filters need.

type payloadIndex struct {
	path string
	kind api.FieldType
}

const supersededByKey = "superseded_by"

// memoryIndexes are the payload indexes of memories, besides those on their scopes. Lists are
// ordered by the first. With the others, the filters of a search read no payloads.
var memoryIndexes = []payloadIndex{
	{memories.CreatedPath, api.FieldDatetime},
	{"kind", api.FieldKeyword},
	{supersededByKey, api.FieldKeyword},
	{"valid_from", api.FieldDatetime},
	{"valid_to", api.FieldDatetime},
	{"pinned", api.FieldBool},
}

// memoryIndexesOf returns the payload indexes that the memories of a collection should have, with
// keyword indexes on further paths. If one of the scope fields already has an index, the other
// scope fields get none.
func memoryIndexesOf(col *catalog.Collection, keywords ...string) []payloadIndex {
	var wanted []payloadIndex
	for _, key := range (api.MemoryScope{}).Keys() {
		if col.Fields.ByName(key.Path) != nil {
			wanted = nil
			break
		}
		wanted = append(wanted, payloadIndex{key.Path, api.FieldKeyword})
	}

	wanted = append(wanted, memoryIndexes...)
	for _, path := range keywords {
		wanted = append(wanted, payloadIndex{path, api.FieldKeyword})
	}
	return wanted
}

// missingIndexes returns the wanted payload indexes whose paths have none. It returns nil if the
// collection has no room for all of them.
func missingIndexes(col *catalog.Collection, wanted []payloadIndex) []payloadIndex {
	missing := slices.DeleteFunc(slices.Clone(wanted), func(x payloadIndex) bool { return col.Fields.ByName(x.path) != nil })

	limit := api.MaxFieldIndexes
	if mode := col.Strict().Mode(); mode != nil && mode.MaxPayloadIndexCount != nil {
		limit = min(limit, *mode.MaxPayloadIndexCount)
	}
	if len(col.Fields)+len(missing) > limit {
		return nil
	}
	return missing
}

// createMissing creates the result of missingIndexes.
func (co *Coordinator) createMissing(ctx context.Context, col *catalog.Collection, wanted []payloadIndex) error {
	for _, x := range missingIndexes(col, wanted) {
		// A client may index the same path meanwhile, and its schema must stay.
		c := newCreateField(col.Name, x.path, api.FieldSchema{Type: x.kind})
		c.Optional = true
		if _, err := co.proposeField(effect.Aside(ctx), col, commands.KindCreateField, c); err != nil {
			return fmt.Errorf("payload index on %s: %w", x.path, err)
		}
	}
	return nil
}

const (
	indexCreationTimeout = time.Minute
	indexCreationBackoff = 10 * time.Second
)

// indexMemoriesSoon creates the missing payload indexes of a collection in which a read has found
// memories. Writes create them too, but a restored or upgraded collection might never get a write.
// The read does not wait, because the log may have no majority.
func (co *Coordinator) indexMemoriesSoon(name string) {
	col, err := co.catalog.View(name)
	if err != nil || len(missingIndexes(col, memoryIndexesOf(col, co.memoryKeywords...))) == 0 {
		return
	}
	if co.db.ready() != nil || !co.indexingMemories.CompareAndSwap(false, true) {
		return
	}

	co.reader.Background(func(ctx context.Context) {
		defer co.indexingMemories.Store(false)
		limited, cancel := context.WithTimeout(ctx, indexCreationTimeout)
		defer cancel()

		err := co.db.AdmitDisk()
		if err == nil {
			err = co.createMissing(limited, col, memoryIndexesOf(col, co.memoryKeywords...))
		}
		if err != nil { // reads work without the indexes, and a later one tries again
			_ = service.Sleep(ctx, indexCreationBackoff)
		}
	})
}
