package node

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// total returns the sum of all series of a node's metric.
func total(t *testing.T, c *clusterNode, metric string) (sum float64) {
	t.Helper()
	families, err := c.now.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != metric {
			continue
		}
		for _, m := range f.GetMetric() {
			sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return sum
}

// TestMetricsOfDistributed checks that a node's metrics include its shards of distributed
// collections, and that counters do not go back when these shards are gone.
func TestMetricsOfDistributed(t *testing.T) {
	virtual(t, func(t *testing.T) {
		node := newTestCluster(t, 1)[0]
		memory := total(t, node, "vectord_memory_bytes")
		for i, p := range createDistributed(t, node, 3, 1) {
			fill(t, node, p, 10+i)
			has(t, node, p, 10+i)
		}
		if points := total(t, node, "vectord_points"); points != 33 {
			t.Errorf("vectord_points is %v, want 33", points)
		}
		if collections := total(t, node, "vectord_collections"); collections != 1 {
			t.Errorf("vectord_collections is %v, want 1", collections)
		}
		if now := total(t, node, "vectord_memory_bytes"); now <= memory {
			t.Errorf("vectord_memory_bytes was %v without points, and is %v with them", memory, now)
		}
		searches := total(t, node, "vectord_search_plans_total")
		if searches < 3 {
			t.Errorf("vectord_search_plans_total is %v, want at least 3", searches)
		}
		if _, err := node.get().Engine().DeleteCollection(t.Context(), "c"); err != nil {
			t.Fatal(err)
		}
		testutil.Eventually(t, "the points are gone", func() bool { return total(t, node, "vectord_points") == 0 })
		if now := total(t, node, "vectord_search_plans_total"); now < searches {
			t.Errorf("vectord_search_plans_total went from %v to %v", searches, now)
		}
	})
}

// consoleTotal returns the total behind a series of the console.
func consoleTotal(c *clusterNode, series string) float64 {
	for _, g := range c.get().Measures() {
		if g.Series[0].Name == series {
			values := make([]float64, len(g.Series))
			g.Read(values)
			return values[0]
		}
	}
	return -1
}

// nodeForTexts returns a node whose collection c has three shards and fits the static model.
func nodeForTexts(t *testing.T) *clusterNode {
	t.Helper()
	node, config := newTestCluster(t, 1)[0], api.DefaultCollectionConfig(256, api.Cosine)
	config.Params.ShardNumber = 3
	if err := node.get().Engine().CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	return node
}

func TestEachSearchCountsOnce(t *testing.T) {
	virtual(t, func(t *testing.T) {
		node, ctx, want := nodeForTexts(t), t.Context(), 0.0
		f := func(_ any, err error) {
			t.Helper()
			metric, console := total(t, node, "vectord_searches_total"), consoleTotal(node, "searches")
			if err != nil || metric != want || console != want {
				t.Errorf("the metric has %v searches and the console %v, want %v: %v", metric, console, want, err)
			}
			want++
		}
		e := node.get().Engine()
		tea := api.Vector{Kind: api.TextVector, Text: &api.Document{Text: "tea"}}
		f(e.StoreDocuments(ctx, "c", []api.NewDocument{{Name: "a", Text: "tea"}}, api.DocumentOptions{}))
		f(e.SearchDocuments(ctx, "c", api.DocumentQuery{Text: "tea"}))
		f(e.SearchMemories(ctx, "c", api.MemoryQuery{Text: "tea", Limit: 1}))
		f(e.Search(ctx, "c", api.Query{Nearest: &api.Example{Vector: tea}, Limit: 1}))
		f(e.Search(ctx, "c", api.Query{Nearest: api.Near(append(make([]float32, 255), 1)), Limit: 1}))
		f(e.SearchBatch(ctx, "c", []api.Query{{Limit: 1}, {Limit: 2}}))
	})
}

func TestEffectsCountAsWrites(t *testing.T) {
	virtual(t, func(t *testing.T) {
		node, ctx := nodeForTexts(t), t.Context()
		tasks := node.get().replica.Scheduler
		f := func(want float64, err error) {
			t.Helper()
			if got := consoleTotal(node, "writes"); got != want || err != nil {
				t.Fatalf("%v writes, want %v: %v", got, want, err)
			}
		}
		memories := func() *api.MemoryEffects {
			return &api.MemoryEffects{Collection: "c", Memories: []api.Memory{{Text: "tea"}}}
		}
		f(0, tasks.Agents().Register(ctx, "a", api.AgentConfig{Queues: []string{"q"}}))
		f(1, testutil.ErrOf(tasks.SubmitWithMemories(ctx, "q", api.NewTask{}, *memories())))
		f(1, testutil.ErrOf(tasks.Tasks().Submit(ctx, "q", make([]api.NewTask, 2))))
		complete := func(before, after float64, e api.Effects) {
			t.Helper()
			held, err := tasks.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "a", MaxTasks: 1, WaitMS: api.MaxLeaseWaitMillis})
			f(before, err)
			call := api.TaskCall{Kind: api.CallComplete, ID: held[0].ID, LeaseID: held[0].LeaseID + 1, Effects: e}
			f(before, testutil.ErrOf(tasks.Tasks().Call(ctx, []api.TaskCall{call}))) // refused
			call.LeaseID--
			f(after, testutil.ErrOf(tasks.Tasks().Call(ctx, []api.TaskCall{call, call}))) // repeated
		}
		complete(1, 1, api.Effects{})
		complete(1, 2, api.Effects{Memories: memories()})
		complete(2, 3, api.Effects{Points: map[string][]api.Point{"c": {{ID: api.NumberID(1)}}}})
	})
}
