package node

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/llm"
)

// parrot takes the first message for a fact. While it is slow, it does not answer.
type parrot struct{ slow atomic.Bool }

func (e *parrot) Facts(ctx context.Context, of *llm.Excerpt) ([]llm.Fact, error) {
	if e.slow.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return []llm.Fact{{Text: "Fact: " + of.Messages[0].Content}}, nil
}

func (*parrot) Replaced(context.Context, *llm.Excerpt, []string, []string) ([]int, error) {
	return nil, nil
}

// TestNextLeaderFindsFacts ends the leader while its model reads, in a distributed collection.
func TestNextLeaderFindsFacts(t *testing.T) { virtual(t, testNextLeaderFindsFacts) }

func testNextLeaderFindsFacts(t *testing.T) {
	finders := map[*clusterNode]*parrot{}
	var nodes []*clusterNode
	for i := range 3 {
		c := describeNode(t)
		if i > 0 {
			c.cluster.Join = []string{nodes[0].address()}
		}
		finder := &parrot{}
		finders[c], c.configure = finder, func(config *Config) { config.Finder = finder }
		nodes = append(nodes, c.run())
	}
	for _, c := range nodes {
		votes(t, c, 3)
	}
	leader, config := leaderOf(t, nodes), placedConfig(3, 3)
	config.Params.Vectors = api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine).Params.Vectors
	testutil.Must(t, leader.get().Engine().CreateCollection(background, "c", config))
	finders[leader].slow.Store(true)
	ada := api.MemoryScope{UserID: "ada"}
	for i := range 3 {
		_, err := leader.get().Memories().Remember(background, "c", api.Conversation{Scope: ada,
			Messages: []api.Message{{Role: api.RoleUser, Content: fmt.Sprint("note ", i)}}}, memory.Caller{})
		testutil.Must(t, err)
	}
	leader.shut()
	next := leaderOf(t, slices.DeleteFunc(nodes, func(c *clusterNode) bool { return c == leader })).get().Memories()
	testutil.Eventually(t, "three facts", func() bool {
		found, err := next.Recall(background, next, "c", api.RecallQuery{Scope: ada})
		return err == nil && len(found.Memories) == 3
	})
}
