package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

// fillBatch and fillConcurrency are the settings with which benchmarks fill collections.
const (
	fillBatch       = 256
	fillConcurrency = 4
)

// Settle asks the server every indexPoll whether everything is indexed. It gives up after
// indexWithin.
const (
	indexPoll   = 100 * time.Millisecond
	indexWithin = 10 * time.Minute
)

// Settle waits until the server reports that all vectors are indexed.
func Settle(ctx context.Context, c *client.Client, collection string) error {
	return await(ctx, c, collection, indexed)
}

// AwaitRecall is like Settle, but also waits until the server has measured the recall of the graph,
// if there is one. Before that, each search of a small graph compares all of its codes.
func AwaitRecall(ctx context.Context, c *client.Client, collection string) error {
	return await(ctx, c, collection, func(info *api.CollectionInfo) bool {
		return indexed(info) && (info.IndexedVectors == 0 || info.Recall[""].Ratio != nil)
	})
}

func indexed(info *api.CollectionInfo) bool { return info.Status != api.StatusYellow }

// await waits until the collection is ready, for at most indexWithin.
func await(ctx context.Context, c *client.Client, collection string, ready func(*api.CollectionInfo) bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, indexWithin,
		fmt.Errorf("collection %q is not indexed after %v", collection, indexWithin))
	defer cancel()
	for {
		info, err := c.Collections().Info(ctx, collection)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return err
		case ready(&info):
			return nil
		}
		if !SleepUntil(ctx, time.Now().Add(indexPoll)) {
			return context.Cause(ctx)
		}
	}
}
