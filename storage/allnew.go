package storage

import (
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/vectord/vectord/api"
)

// allNewMin is the smallest number of points for which an iterator is cheaper than their lookups.
const allNewMin = 16

// AllNew reports whether the points certainly have different ids, none of which exists. That costs
// much less than a lookup for each point:
//
//   - If the ids ascend, as counters and UUIDs of version 7 do, one seek usually shows that the
//     shard has no id between the first and the last.
//   - Other ids are looked up in the Bloom filters. Pebble's Get skips the filters of the last
//     level, so it would read a block from the disk for each new id.
//
// These reads do not count in the Size of a batch. Call SkipPoint instead of each lookup.
func (r Reader) AllNew(shard uint32, points []api.Point) (allNew bool, err error) {
	if err := r.users.enter(); err != nil {
		return false, err
	}
	defer r.users.leave()
	if len(points) < allNewMin {
		return false, nil
	}
	ids := make([]api.PointID, len(points))
	for i := range points {
		ids[i] = points[i].ID
	}
	ascending := slices.IsSortedFunc(ids, api.PointID.Compare)
	if !ascending {
		slices.SortFunc(ids, api.PointID.Compare)
	}
	if len(slices.Compact(ids)) < len(points) {
		return false, nil
	}
	it, err := r.r.NewIter(&pebble.IterOptions{UseL6Filters: true,
		LowerBound: pointKey(shard, ids[0]), UpperBound: append(pointKey(shard, ids[len(ids)-1]), 0)})
	if err != nil {
		return false, fmt.Errorf("scan: %w", err)
	}
	allNew = ascending && !it.First() || !slices.ContainsFunc(ids, func(id api.PointID) bool {
		return it.SeekPrefixGE(pointKey(shard, id)) || it.Error() != nil // the next seek would forget an error
	})
	err = closeIter(it, nil)
	return allNew && err == nil, err
}

// SkipPoint counts what Point counts for a point that does not exist. So replicas measure a command
// alike, whether or not they use AllNew.
func (r Reader) SkipPoint(shard uint32, id api.PointID) { r.count(pointKey(shard, id), nil) }
