package storage

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/vectord/vectord/api"
)

// allNewMin is the smallest number of points for which one seek is cheaper than their lookups.
const allNewMin = 16

// AllNew reports whether the points certainly have different ids, none of which exists. It knows
// this if the ids ascend and the shard has no id between the first and the last, as with counters
// and UUIDs of version 7. One seek then replaces a lookup for each point, which is half the work of
// writing a small point.
//
// The seek does not count in the Size of a batch. Call SkipPoint instead of each lookup.
func (r Reader) AllNew(shard uint32, points []api.Point) (bool, error) {
	if len(points) < allNewMin {
		return false, nil
	}
	for i := 1; i < len(points); i++ {
		if points[i-1].ID.Compare(points[i].ID) >= 0 {
			return false, nil
		}
	}
	it, err := r.r.NewIter(&pebble.IterOptions{LowerBound: pointKey(shard, points[0].ID),
		UpperBound: append(pointKey(shard, points[len(points)-1].ID), 0)})
	if err != nil {
		return false, fmt.Errorf("scan: %w", err)
	}
	exists := it.First()
	err = closeIter(it, nil)
	return !exists && err == nil, err
}

// SkipPoint counts what Point counts for a point that does not exist. So replicas measure a command
// alike, whether or not they use AllNew.
func (r Reader) SkipPoint(shard uint32, id api.PointID) { r.count(pointKey(shard, id), nil) }
