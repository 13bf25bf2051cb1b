package transfer

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/service"
)

// ShardKeys returns the shard keys of a collection with their numbers of shards, the oldest first.
// It reads them from the list of shards, which older versions of Qdrant have too.
func ShardKeys(ctx context.Context, server *client.Client, collection string) (keys []table.Key, err error) {
	shards, err := listShards(ctx, server, collection)
	positions := map[api.ShardKey]int{}
	for _, s := range shards {
		if _, seen := positions[s.Key]; !seen {
			positions[s.Key], keys = len(keys), append(keys, table.Key{Key: s.Key})
		}
		keys[positions[s.Key]].Shards++
	}
	return keys, err
}

type listedShard struct {
	ID  int          `json:"shard_id"`
	Key api.ShardKey `json:"shard_key"`
}

// relistInterval is the time until listShards asks again.
const relistInterval = 100 * time.Millisecond

// listShards returns each shard of a collection once, in the order of their ids. A server leaves
// out the shards that are just being replaced, and a copy would then miss their keys.
func listShards(ctx context.Context, server *client.Client, collection string) ([]listedShard, error) {
	for attempt := 1; ; attempt++ {
		var cluster struct {
			Count  int           `json:"shard_count"`
			Local  []listedShard `json:"local_shards"`
			Remote []listedShard `json:"remote_shards"`
		}
		if err := server.Do(ctx, http.MethodGet, "/collections/"+url.PathEscape(collection)+"/cluster", nil, &cluster); err != nil {
			return nil, err
		}
		shards := slices.Concat(cluster.Local, cluster.Remote)
		slices.SortFunc(shards, func(a, b listedShard) int { return a.ID - b.ID })
		if shards = slices.Compact(shards); len(shards) >= cluster.Count {
			return shards, nil
		}
		if attempt == Attempts {
			return nil, fmt.Errorf("the server lists only %d of the %d shards of collection %q: try again", len(shards), cluster.Count, collection)
		}
		if err := service.Sleep(ctx, relistInterval); err != nil {
			return nil, err
		}
	}
}
