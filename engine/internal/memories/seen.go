package memories

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/relevance"
)

// Seen says which writes a search by text has seen. The zero value includes none.
type Seen struct {
	catalog    *catalog.Catalog
	collection *catalog.Collection
	asOf       []uint64 // by the indexes of the shards
}

// seenIn returns what the two rounds of a search have seen. second is nil if there was only one.
//
// The shards answer the first round at different moments. But the first round ends before the
// second begins. So if no shard has changed between its two answers, all answers show the same
// moment.
func seenIn(c *catalog.Catalog, col *catalog.Collection, first, second []relevance.Findings) Seen {
	asOf := make([]uint64, len(first))
	for i := range first {
		asOf[i] = first[i].AsOf
		unchanged := second != nil && asOf[i] != 0 && second[i].AsOf == asOf[i]
		if len(first) > 1 && !unchanged {
			return Seen{}
		}
	}
	return Seen{catalog: c, collection: col, asOf: asOf}
}

// Includes reports whether the search has surely seen a version of a point, and also all writes to
// other shards that had ended before this version was written.
func (s Seen) Includes(id api.PointID, version uint64) bool {
	if len(s.asOf) == 0 || version == 0 {
		return false
	}

	// After a change of the shards, the version may be an index of another log.
	now := s.catalog.Get(s.collection.ID)
	if now == nil || now.Revision != s.collection.Revision {
		return false
	}
	return version <= s.asOf[s.collection.ShardIndex(id)]
}
