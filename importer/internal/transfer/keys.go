package transfer

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/table"
)

// ShardKeys returns the shard keys of a collection with their numbers of shards, the oldest first.
// It reads them from the list of shards, which older versions of Qdrant have too.
func ShardKeys(ctx context.Context, server *client.Client, collection string) (keys []table.Key, err error) {
	type shard struct {
		ID  int          `json:"shard_id"`
		Key api.ShardKey `json:"shard_key"`
	}
	var cluster struct {
		Local  []shard `json:"local_shards"`
		Remote []shard `json:"remote_shards"`
	}
	if err := server.Do(ctx, http.MethodGet, "/collections/"+url.PathEscape(collection)+"/cluster", nil, &cluster); err != nil {
		return nil, err
	}
	shards := slices.Concat(cluster.Local, cluster.Remote)
	slices.SortFunc(shards, func(a, b shard) int { return a.ID - b.ID })
	positions := map[api.ShardKey]int{}
	for _, s := range slices.Compact(shards) {
		if _, seen := positions[s.Key]; !seen {
			positions[s.Key], keys = len(keys), append(keys, table.Key{Key: s.Key})
		}
		keys[positions[s.Key]].Shards++
	}
	return keys, nil
}
