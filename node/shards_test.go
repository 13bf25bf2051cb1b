package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
)

// placedConfig returns the configuration of a collection with a number of shards, each on a number
// of nodes.
func placedConfig(shards, copies int) api.CollectionConfig {
	c := api.DefaultCollectionConfig(2, api.Dot)
	c.Params.ShardNumber, c.Params.ReplicationFactor, c.Params.Distributed = shards, copies, true
	return c
}

// createDistributed creates the distributed collection c and returns the placement of its shards.
func createDistributed(t *testing.T, at *clusterNode, shards, copies int) []api.ShardPlacement {
	t.Helper()
	if err := at.get().Engine().CreateCollection(t.Context(), "c", placedConfig(shards, copies)); err != nil {
		t.Fatal(err)
	}
	return placementOf(t, at)
}

func placementOf(t *testing.T, at *clusterNode) []api.ShardPlacement {
	t.Helper()
	collections, _, err := at.get().replica.DB.DistributedCollections()
	if err != nil || len(collections) != 1 || collections[0].Name != "c" {
		t.Fatalf("distributed collections: %v, %v", collections, err)
	}
	return collections[0].Shards
}

func shardAt(n *clusterNode, p api.ShardPlacement) engine.ShardClient {
	return n.get().cluster.Shards().Shard(p)
}

// fill writes n points into a shard through the given node. The shard's leader may change
// meanwhile.
func fill(t *testing.T, at *clusterNode, p api.ShardPlacement, n int) {
	t.Helper()
	var points []api.Point
	for i := range n {
		points = append(points, api.Point{ID: api.NumberID(uint64(i)),
			Vectors: api.Unnamed([]float32{float32(i), 1}), Payload: fmt.Appendf(nil, `{"n":%d}`, i)})
	}
	part, err := engine.FormerPart(api.Upsert(points...), fmt.Sprint(n, " points"))
	if err == nil {
		_, err = shardAt(at, p).Write(t.Context(), "c", part)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// has checks that a node finds n points in a shard, whether it keeps the shard itself or not.
func has(t *testing.T, at *clusterNode, p api.ShardPlacement, n int) {
	t.Helper()
	hits, err := shardAt(at, p).Search(t.Context(), "c", api.Query{Nearest: api.Near([]float32{1, 0}), Limit: 1,
		Select: api.Selection{Payload: true}})
	if err != nil || len(hits) != 1 || hits[0].Score != float32(n-1) ||
		string(hits[0].Payload) != fmt.Sprintf(`{"n":%d}`, n-1) {
		t.Errorf("search by node %d: %v, %v", at.get().cluster.Self(), hits, err)
	}
	if count, err := shardAt(at, p).Count(t.Context(), "c", nil); err != nil || count != n {
		t.Errorf("node %d counts %d points, want %d: %v", at.get().cluster.Self(), count, n, err)
	}
}

// nodesOf returns the ids of the nodes that vote in a shard's group, in ascending order.
func nodesOf(t *testing.T, at *clusterNode, p api.ShardPlacement) []uint64 {
	t.Helper()
	g := healthAt(t, at).Group(p.Shard)
	if g == nil || g.Leader == 0 {
		return nil
	}
	var nodes []uint64
	for _, c := range g.Copies {
		if c.Voter {
			nodes = append(nodes, c.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// numbered returns the node with the given id.
func numbered(t testing.TB, nodes []*clusterNode, id uint64) *clusterNode {
	t.Helper()
	i := slices.IndexFunc(nodes, func(n *clusterNode) bool { return n.get() != nil && n.get().cluster.Self() == id })
	if i < 0 {
		t.Fatalf("no node has the number %d", id)
	}
	return nodes[i]
}

// without returns the nodes that do not keep a shard.
func without(nodes []*clusterNode, p api.ShardPlacement) []*clusterNode {
	return slices.DeleteFunc(slices.Clone(nodes),
		func(n *clusterNode) bool { return slices.Contains(p.Nodes, n.get().cluster.Self()) })
}

// keepsNothing reports whether the node has no shard folders left.
func (c *clusterNode) keepsNothing() bool {
	entries, err := os.ReadDir(filepath.Join(c.dir, shardsDir))
	return len(entries) == 0 && (err == nil || errors.Is(err, os.ErrNotExist))
}

// TestDistributedShards checks that every node can reach every shard, that each shard has the right
// number of copies, and that leaders are spread over the nodes.
func TestDistributedShards(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		placement := createDistributed(t, nodes[1], 3, 2)
		leads := map[uint64]int{}
		for i, p := range placement {
			fill(t, nodes[i], p, 10+i)
			for _, n := range nodes {
				has(t, n, p, 10+i)
			}
			leads[p.Nodes[0]]++
			testutil.Eventually(t, "the group is that of the placement",
				func() bool { return slices.Equal(nodesOf(t, nodes[0], p), slices.Sorted(slices.Values(p.Nodes))) })
		}
		if len(leads) != 3 {
			t.Errorf("of three shards on three nodes these lead: %v", leads)
		}
		for _, n := range nodes {
			groups := []string{""} // "" is the cluster's own group
			for _, p := range placement {
				if slices.Contains(p.Nodes, n.get().cluster.Self()) {
					groups = append(groups, fmt.Sprint(p.Shard))
				}
			}
			if got := measured(t, n, "vectord_raft_leader"); !slices.Equal(got, groups) {
				t.Errorf("there are metrics of the groups %q, want %q", got, groups)
			}
		}
	})
}

// TestMoveShard moves a shard during writes, away from both of its nodes at once. Nothing of it may
// be left on these.
func TestMoveShard(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 4)
		p := createDistributed(t, nodes[0], 1, 2)[0]
		old := p.Nodes
		fill(t, nodes[0], p, 500)
		next := p
		next.Nodes = nil
		for _, n := range without(nodes, p) {
			next.Nodes = append(next.Nodes, n.get().cluster.Self())
		}
		stale := next
		if err := nodes[0].get().Membership().MoveShard(t.Context(), "c", next); err != nil {
			t.Fatal(err)
		}
		if err := nodes[0].get().Membership().MoveShard(t.Context(), "c", stale); api.KindOf(err) != api.KindConflict {
			t.Errorf("a move of a placement that is no more: %v", err)
		}
		written := 500
		testutil.Eventually(t, "the shard has moved", func() bool {
			written++
			fill(t, nodes[written%4], p, written)
			return slices.Equal(nodesOf(t, nodes[0], next), slices.Sorted(slices.Values(next.Nodes)))
		})
		for _, n := range nodes {
			has(t, n, next, written)
		}
		for _, id := range old {
			n := numbered(t, nodes, id)
			testutil.Eventually(t, "nothing is left where it was", n.keepsNothing)
		}
	})
}

// TestMoveShardBack moves a shard to other nodes and back, while the first nodes still remove it.
func TestMoveShardBack(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 4)
		p := createDistributed(t, nodes[0], 1, 2)[0]
		home, away := p.Nodes, []uint64(nil)
		for _, n := range without(nodes, p) {
			away = append(away, n.get().cluster.Self())
		}
		fill(t, nodes[0], p, 10)
		for _, to := range [][]uint64{away, home} {
			p = placementOf(t, nodes[0])[0]
			p.Nodes = to
			if err := nodes[0].get().Membership().MoveShard(t.Context(), "c", p); err != nil {
				t.Fatal(err)
			}
			testutil.Eventually(t, "the shard has moved", func() bool {
				return slices.Equal(nodesOf(t, nodes[0], p), slices.Sorted(slices.Values(p.Nodes)))
			})
		}
		has(t, nodes[0], p, 10)
		for _, id := range away {
			testutil.Eventually(t, "nothing is left on the other nodes", numbered(t, nodes, id).keepsNothing)
		}
	})
}

// TestShardOfLostNode: a node with a copy of a shard and of a team is lost for good. Requests must
// still succeed, and a fourth node must get the copies.
func TestShardOfLostNode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 4)
		for _, n := range nodes { // sets a short ReplaceAfter for this test
			n.shut()
			n.cluster.ReplaceAfter = 3 * time.Second
			n.start()
		}
		votes(t, nodes[0], 4)
		p := createDistributed(t, nodes[0], 1, 3)[0]
		fill(t, nodes[0], p, 100)
		spare := without(nodes, p)[0]
		lost := numbered(t, nodes, p.Nodes[0]) // the shard's leader
		team := teamOn(t, nodes[0], lost.get().cluster.Self())
		testutil.Eventually(t, "the team has its tasks", func() bool {
			tasks, done := ledTasks(t, team.Name, running(nodes)...)
			defer done()
			_, err := tasks.Tasks().Submit(t.Context(), "q", make([]api.NewTask, 5))
			if api.CodeOf(err) == api.CodeNotLeader { // the first leader hands over to the preferred one
				return false
			}
			testutil.Must(t, err)
			return true
		})
		lost.shut()
		fill(t, spare, p, 101)
		has(t, spare, p, 101)
		replaced := func(before, now api.ShardPlacement) bool {
			voters := nodesOf(t, spare, now)
			return now.Version > before.Version && len(voters) == 3 && !slices.Contains(voters, p.Nodes[0])
		}
		testutil.Eventually(t, "another node has taken its place",
			func() bool { return replaced(p, placementOf(t, spare)[0]) })
		has(t, spare, placementOf(t, spare)[0], 101)
		testutil.Eventually(t, "another node has taken its place in the team", func() bool {
			now, err := spare.get().replica.DB.Team(team.Name)
			return err == nil && replaced(team.ShardPlacement, now.ShardPlacement)
		})
		tasks, done := ledTasks(t, team.Name, running(nodes)...)
		if q, err := tasks.Queues().Get(background, "q"); err != nil || q.Counts[api.TaskQueued] != 5 {
			t.Errorf("queue of the team: %+v, %v", q, err)
		}
		done()
		lost.start() // must notice that others have taken over
		testutil.Eventually(t, "the node that was away has dropped its copy", lost.keepsNothing)
	})
}

// teamOn creates two teams with three copies each, which cover all of four nodes. It returns one
// that is kept on the given node.
func teamOn(t *testing.T, at *clusterNode, node uint64) (team api.Team) {
	t.Helper()
	teams, _ := at.get().Teams()
	for _, name := range []string{"a", "b"} {
		if err := teams.Create(t.Context(), name, 3); err != nil {
			t.Fatal(err)
		}
		made, err := teams.Get(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(made.Nodes, node) {
			team = made
		}
	}
	if team.Name == "" {
		t.Fatalf("node %d keeps neither of two teams", node)
	}
	return team
}

// TestDistributedRestart checks that shards are unchanged after all nodes have stopped and started
// again.
func TestDistributedRestart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		placement := createDistributed(t, nodes[0], 2, 2)
		for i, p := range placement {
			fill(t, nodes[2], p, 50+i)
		}
		for _, n := range nodes {
			n.shut()
		}
		for _, n := range nodes {
			n.start()
		}
		votes(t, nodes[0], 3)
		for i, p := range placement {
			for _, n := range nodes {
				has(t, n, p, 50+i)
			}
		}
		if _, err := nodes[1].get().Engine().DeleteCollection(t.Context(), "c"); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			testutil.Eventually(t, "a collection that was dropped leaves nothing", n.keepsNothing)
		}
	})
}

// TestDistributedCollection uses a distributed collection like any other, through nodes that keep
// all, some or none of its shards.
func TestDistributedCollection(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		db := nodes[0].get().Engine()
		config := placedConfig(4, 1)
		if err := db.CreateCollection(t.Context(), "c", config); err != nil {
			t.Fatal(err)
		}
		var points []api.Point
		for i := range 200 {
			points = append(points, api.Point{ID: api.NumberID(uint64(i)),
				Vectors: api.Unnamed([]float32{float32(i), 1}),
				Payload: fmt.Appendf(nil, `{"n":%d,"half":%d}`, i, i/100)})
		}
		if _, err := db.Write(t.Context(), "c", []api.Operation{{Kind: api.OpUpsert, Points: points}}, api.WriteOptions{IdempotencyKey: "all"}); err != nil {
			t.Fatal(err)
		}
		if _, err := nodes[1].get().Engine().CreateFieldIndex(t.Context(), "c", "half", api.FieldSchema{Type: "integer"}, true); err != nil {
			t.Fatal(err)
		}
		half := &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: "half",
			Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: 0}}}}}}
		for _, n := range nodes {
			db := n.get().Engine()
			testutil.Eventually(t, "the node knows the collection", func() bool { return db.CollectionExists("c") })
			var explained api.Explanation
			hits, err := db.Search(t.Context(), "c", api.Query{Nearest: api.Near([]float32{1, 0}), Limit: 3,
				Offset: 1, Filter: half, Select: api.Selection{Payload: true, Vectors: true}, Explain: &explained})
			if err != nil || len(hits) != 3 || hits[0].ID.Number() != 98 || hits[0].Score != 98 ||
				string(hits[0].Payload) != `{"n":98,"half":0}` ||
				!slices.Equal(hits[0].Vectors.Unnamed(), []float32{98, 1}) {
				t.Errorf("%v, %v", hits, err)
			}
			if explained.Matching != 100 || len(explained.Plans) != 4 {
				t.Errorf("explained as %+v", explained)
			}
			if count, err := db.Count(t.Context(), "c", api.CountRequest{Filter: half}); err != nil || count != 100 {
				t.Errorf("%d points match: %v", count, err)
			}
			info, err := db.CollectionInfo("c")
			if err != nil || info.Points != 200 || len(info.Placement) != 4 || info.Fields["half"].Points != 200 {
				t.Errorf("%+v, %v", info, err)
			}
		}
		if _, err := db.Write(t.Context(), "c", []api.Operation{{Kind: api.OpDelete, Filter: half}}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		if count, err := nodes[2].get().Engine().Count(t.Context(), "c", api.CountRequest{}); err != nil || count != 100 {
			t.Errorf("%d points are left: %v", count, err)
		}
		recoverAlone(t, db, 100)
	})
}

// recoverAlone recovers a snapshot of collection c on a standalone server, and checks the number of
// points there.
func recoverAlone(t *testing.T, db *engine.Coordinator, want int) {
	t.Helper()
	s, err := db.CreateSnapshot(t.Context(), "c")
	if err != nil {
		t.Fatal(err)
	}
	file, _, err := db.OpenSnapshot("c", s.Name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	alone, err := Open(Config{DataDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer alone.Close()
	recoverIt, err := alone.Engine().ReceiveSnapshot(t.Context(), "c", file, api.RecoverOptions{Checksum: s.Checksum})
	if err == nil {
		err = recoverIt(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	if n, err := alone.Engine().Count(t.Context(), "c", api.CountRequest{}); err != nil || n != want {
		t.Errorf("%d points are recovered, want %d: %v", n, want, err)
	}
}

// TestReadsOfCopies writes and reads a shard through nodes whose copies may be behind. Reads must
// see everything that was acknowledged. Once the copies have caught up, each node must search its
// own.
func TestReadsOfCopies(t *testing.T) {
	seeded(t, 3, func(t *testing.T, rng *rand.Rand) {
		nodes := newTestCluster(t, 3)
		p := createDistributed(t, nodes[0], 1, 3)[0]
		for written := 1; written <= 60; written++ {
			fill(t, nodes[rng.IntN(3)], p, written)
			has(t, nodes[rng.IntN(3)], p, written)
			time.Sleep(time.Duration(rng.IntN(200)) * time.Millisecond) // in virtual time
			// If a copy has caught up now, the node reads it next time while it asks the leader.
			for _, n := range nodes {
				has(t, n, p, written)
			}
		}
		for _, n := range nodes {
			testutil.Eventually(t, "the node searches its own copy", func() bool {
				before := searchesBy(t, n)
				has(t, n, p, 60)
				return searchesBy(t, n) > before
			})
		}
	})
}

// TestSearchesOfCopies searches a whole collection on all nodes directly after each write, when
// some followers have not even received the write. Their witnesses must tell them.
func TestSearchesOfCopies(t *testing.T) { searchesOfCopies(t, 1) }

func TestLongSearchesOfCopies(t *testing.T) {
	testutil.Long(t)
	searchesOfCopies(t, 8)
}

func searchesOfCopies(t *testing.T, seeds int) {
	seeded(t, seeds, func(t *testing.T, rng *rand.Rand) {
		copies := 3 + rng.IntN(3)
		nodes := newTestCluster(t, copies)
		createDistributed(t, nodes[0], 3, copies)
		for _, n := range nodes {
			testutil.Eventually(t, "the node knows the collection", func() bool { return n.get().Engine().CollectionExists("c") })
		}
		networkOf(t).setLatency(20 * time.Millisecond)
		for written := 1; written <= 40; written++ {
			for _, n := range nodes {
				testutil.Eventually(t, "the node searches its own copies", func() bool {
					before := searchesBy(t, n)
					findsAll(t, n, written-1)
					return searchesBy(t, n) == before+3
				})
			}
			point := api.Point{ID: api.NumberID(uint64(written)), Vectors: api.Unnamed([]float32{1, 1})}
			_, err := nodes[rng.IntN(copies)].get().Engine().Write(t.Context(), "c",
				[]api.Operation{{Kind: api.OpUpsert, Points: []api.Point{point}}}, api.WriteOptions{})
			if err != nil {
				t.Fatal(err)
			}
			var searches sync.WaitGroup
			for _, n := range nodes {
				searches.Go(func() { findsAll(t, n, written) })
			}
			searches.Wait()
		}
	})
}

// findsAll checks that a search on a node finds n points in collection c, and counts each once.
func findsAll(t *testing.T, at *clusterNode, n int) {
	t.Helper()
	var explained api.Explanation
	hits, err := at.get().Engine().Search(t.Context(), "c",
		api.Query{Nearest: api.Near([]float32{1, 0}), Limit: 100, Explain: &explained})
	if err != nil || len(hits) != n || explained.Matching != n {
		t.Errorf("node %d finds %d of %d points, and explains %+v: %v", at.get().cluster.Self(), len(hits), n, explained, err)
	}
}

// TestSlowReadsRunTogether checks that a node reads its copies one after the other only while that
// takes little time.
func TestSlowReadsRunTogether(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		placement := createDistributed(t, nodes[0], 6, 3)
		for _, p := range placement {
			fill(t, nodes[0], p, 1)
		}
		// together returns the most reads that begin at the same moment, if each takes the given time.
		together := func(each time.Duration) (most int) {
			var mu sync.Mutex
			starts := map[time.Time]int{}
			errs := nodes[0].get().cluster.Shards().ReadAll(t.Context(), placement, func(context.Context, int, engine.ShardClient) error {
				mu.Lock()
				starts[time.Now()]++
				most = max(most, starts[time.Now()])
				mu.Unlock()
				time.Sleep(each) // in virtual time
				return nil
			})
			if err := errors.Join(errs...); err != nil {
				t.Fatal(err)
			}
			return most
		}
		// While a copy is behind, its leader is asked in a goroutine of its own, and the numbers differ.
		testutil.Eventually(t, "slow reads run together, and fast ones in turn", func() bool {
			const fast, slow = time.Microsecond, 10 * time.Millisecond
			return together(fast) == 1 &&
				together(slow) == 5 && // the first shard shows that the read is slow
				together(slow) == 6 &&
				together(fast) == 6 &&
				together(fast) == 1
		})
	})
}

// searchesBy returns the number of searches that a node has done itself.
func searchesBy(t *testing.T, n *clusterNode) (sum float64) {
	t.Helper()
	families, err := n.now.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "vectord_search_plans_total" {
			for _, m := range f.GetMetric() {
				sum += m.GetCounter().GetValue()
			}
		}
	}
	return sum
}
