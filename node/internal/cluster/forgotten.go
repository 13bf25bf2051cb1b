package cluster

import (
	"maps"
	"math"
	"slices"

	"github.com/vectord/vectord/replication/logstore"
)

// keyForgottenUpTo is the key of a shard's number, among the values of the cluster's group. The
// node may have lost all traces of its replicas of shards up to that number. The value is anyShard
// until the node has seen an up-to-date catalog.
var keyForgottenUpTo = []byte("vectord-shards-forgotten")

const anyShard = math.MaxUint64

// forgetUnknown notes that the store of logs is old or empty, so that the node may have kept shards
// of which it now has neither folder nor log. Call it before the Manager starts.
func forgetUnknown(store *logstore.Store) error {
	logs, err := store.Group(groupOf(0))
	if err != nil {
		return err
	}
	return logs.SetUint64(keyForgottenUpTo, anyShard)
}

// mayHaveKept reports whether this node may have had a replica of a shard before, and must get its
// data back from the other copies before it votes. The caller has brought the catalog up to date.
func (m *Manager) mayHaveKept(p catalogEntry) (bool, error) {
	if len(p.Nodes) == 1 {
		return false, nil
	}
	logs, err := m.o.Logs.Group(groupOf(0))
	if err != nil {
		return false, err
	}
	upTo, err := logs.GetUint64(keyForgottenUpTo)
	if err == nil && upTo == anyShard {
		upTo = uint64(slices.Max(append(slices.Collect(maps.Keys(*m.entries.Load())), p.Shard)))
		err = logs.SetUint64(keyForgottenUpTo, upTo)
	}
	return uint64(p.Shard) <= upTo, err
}
