package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestSpread spreads two ordinary collections while clients write points and memories, tasks are
// completed, and nodes are killed and restarted.
func TestSpread(t *testing.T) { seeded(t, 1, spreading()) }

// TestSpreadKeys is TestSpread for clients with shard keys. One key then gets further shards.
func TestSpreadKeys(t *testing.T) { seeded(t, 1, spreading("a", "b")) }

// TestLongSpread runs both tests with more random histories.
func TestLongSpread(t *testing.T) {
	testutil.Long(t)
	seeded(t, chaosRuns(t), func(t *testing.T, rng *rand.Rand) { testSpread(t, rng, []string{"a", "b"}[:2*rng.IntN(2)]) })
}

func spreading(keys ...string) func(*testing.T, *rand.Rand) {
	return func(t *testing.T, rng *rand.Rand) { testSpread(t, rng, keys) }
}

func testSpread(t *testing.T, rng *rand.Rand, keys []string) {
	nodes := fragileCluster(t, rng)
	client := func(number int) *reshardWriter {
		w := &reshardWriter{t: t, nodes: nodes, number: number, rng: rand.New(rand.NewPCG(rng.Uint64(), 0)), points: map[uint64]string{}}
		if len(keys) > 0 {
			w.part = ":" + keys[number%len(keys)]
		}
		return w
	}
	for i, name := range []string{"m", "c"} {
		config := api.DefaultCollectionConfig(2, api.Dot)
		config.Params.ShardNumber = 1 + i*rng.IntN(3)
		if len(keys) > 0 {
			config.Params.ShardingMethod = api.ShardingCustom
		}
		db := nodes[0].get().Engine()
		testutil.Must(t, db.CreateCollection(t.Context(), name, config))
		for _, key := range keys {
			testutil.Must(t, db.CreateShardKey(t.Context(), name, api.NewShardKey{Key: api.ShardKey{Name: key}}))
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var clients sync.WaitGroup
	operator, writers, keepers := client(0), []*reshardWriter{client(1), client(2)}, []*memoryKeeper{{reshardWriter: client(3)}, {reshardWriter: client(4)}}
	for i := range writers {
		clients.Go(func() { writers[i].run(ctx) })
		clients.Go(func() { keepers[i].run(ctx) })
	}
	pause := func(most time.Duration) { time.Sleep(time.Duration(rng.Int64N(int64(most)))) }
	pause(time.Second)
	names, changes := []string{"c", "m"}, []api.Reshard{{Shards: 1 + rng.IntN(3), Copies: 3}, {Shards: 1 + rng.IntN(3), Copies: 3}}
	if len(keys) > 0 {
		changes[0].Shards, changes[1].Shards = 1, 1
		names = append(names, names[rng.IntN(2)])
		changes = append(changes, api.Reshard{Shards: 2, Key: &api.ShardKey{Name: keys[rng.IntN(len(keys))]}})
	}
	for i, name := range names {
		change, mayAbort := changes[i], rng.IntN(2) == 0
		// step does what the operator must do next, and returns the state of the change.
		step := func() (sealed, spread bool) {
			operator.try("spread "+name, func(ctx context.Context, n *Node) error {
				collections, _, err := n.replica.DB.DistributedCollections()
				for _, c := range collections {
					if c.Name == name && (change.Key == nil || c.Resharding != nil || len(c.Shards) > len(keys)) {
						sealed, spread = c.Resharding != nil && c.Resharding.Sealed, c.Resharding == nil
						return err
					}
				}
				if err = n.Engine().Reshard(ctx, name, change); api.KindOf(err) == api.KindConflict {
					return nil // an attempt whose outcome was unknown has begun it
				}
				return err
			})
			return sealed, spread
		}
		// The leader is killed once: while it copies, or while the shards are sealed.
		killAt, killed := time.Now().Add(time.Duration(rng.Int64N(int64(4*time.Second)))), false
		for begun := time.Now(); !t.Failed(); pause(10 * time.Millisecond) {
			sealed, spread := step()
			if !killed && (sealed || spread || time.Now().After(killAt)) {
				leader := leaderOf(t, nodes)
				leader.kill()
				pause(2 * time.Second)
				leader.start()
				killed = true
			} else if sealed && mayAbort {
				_ = leaderOf(t, nodes).get().Engine().AbortResharding(t.Context(), name) // it may be too late
				mayAbort = false
			} else if spread {
				break
			}
			if time.Since(begun) > 5*time.Minute {
				t.Errorf("%s is not spread", name)
			}
		}
	}
	pause(time.Second)
	c := nodes[rng.IntN(3)]
	c.kill()
	c.start()
	pause(time.Second)
	cancel()
	clients.Wait()
	for i := range writers {
		writers[i].check()
		keepers[i].check()
	}
}

// A memoryKeeper has two memories of its own. It refreshes one, and supersedes the other by writes
// and by completions of tasks.
type memoryKeeper struct {
	*reshardWriter
	refreshes, versions int
}

func (k *memoryKeeper) memory(kind string) api.Memory {
	return api.Memory{Text: "tea", Vector: new(api.Dense([]float32{1, 0})), Scope: api.MemoryScope{UserID: fmt.Sprint(kind, k.number)}}
}

// byLeader is like try for calls that the server forwards to the leader.
func (k *memoryKeeper) byLeader(what string, fn func(ctx context.Context, n *Node) error) {
	k.try(what, func(ctx context.Context, n *Node) error {
		if !n.Membership().Leading() {
			return api.Errorf(api.KindClosed, "not the leader")
		}
		return fn(ctx, n)
	})
}

func (k *memoryKeeper) run(ctx context.Context) {
	name := fmt.Sprint("keeper", k.number)
	k.byLeader("register", func(ctx context.Context, n *Node) error {
		return n.Scheduler().Agents().Register(ctx, name, api.AgentConfig{Queues: []string{name}, Capacity: 100})
	})
	for ctx.Err() == nil && !k.t.Failed() {
		k.refreshes, k.versions = k.refreshes+1, k.versions+2
		for _, action := range []api.DedupAction{api.DedupRefresh, api.DedupSupersede} {
			k.byLeader("store", func(ctx context.Context, n *Node) error {
				_, err := n.Engine().StoreMemories(ctx, "m"+k.part, []api.Memory{k.memory(string(action))}, &api.MemoryDedup{Action: action},
					api.WriteOptions{IdempotencyKey: fmt.Sprint(name, action, k.refreshes)})
				return err
			})
		}
		k.complete(name)
	}
}

// complete supersedes the memory by the completion of a task.
func (k *memoryKeeper) complete(name string) {
	var held []api.Task
	k.byLeader("lease", func(ctx context.Context, n *Node) (err error) {
		for len(held) == 0 && err == nil {
			if _, err = n.Scheduler().Tasks().Submit(ctx, name, []api.NewTask{{}}); err == nil {
				held, err = n.Scheduler().Tasks().Lease(ctx, api.LeaseRequest{AgentID: name, MaxTasks: 1, WaitMS: 1000, LeaseSeconds: 3600})
			}
		}
		return err
	})
	k.byLeader("complete", func(ctx context.Context, n *Node) error {
		out, err := n.Scheduler().Tasks().Call(ctx, []api.TaskCall{{Kind: api.CallComplete, ID: held[0].ID, LeaseID: held[0].LeaseID,
			Effects: api.Effects{Memories: &api.MemoryEffects{Collection: "m" + k.part, Memories: []api.Memory{k.memory(string(api.DedupSupersede))},
				Dedup: &api.MemoryDedup{Action: api.DedupSupersede}}}}})
		if err != nil {
			return err
		}
		return out[0].Err
	})
}

// check makes sure that each write has had its effect once.
func (k *memoryKeeper) check() {
	k.byLeader("check", func(ctx context.Context, n *Node) error {
		// This write changes nothing, but waits for the completions.
		m := k.memory(string(api.DedupSupersede))
		latest, err := n.Engine().StoreMemories(ctx, "m"+k.part, []api.Memory{m}, &api.MemoryDedup{}, api.WriteOptions{})
		if err != nil {
			return err
		}
		history, err := n.Engine().MemoryHistory(ctx, "m"+k.part, latest[0].ID)
		if err != nil {
			return err
		}
		versions, err := n.Engine().SearchMemories(ctx, "m"+k.part, api.MemoryQuery{Vector: m.Vector, Scope: m.Scope, Limit: api.MaxMemories,
			IncludeSuperseded: new(true)})
		if err != nil {
			return err
		}
		if want := min(k.versions, api.MaxMemories); len(history) != want || len(versions) != want {
			k.t.Errorf("client %d has %d versions, %d of them in the history, want %d", k.number, len(versions), len(history), want)
		}
		m = k.memory(string(api.DedupRefresh))
		hits, err := n.Engine().SearchMemories(ctx, "m"+k.part, api.MemoryQuery{Vector: m.Vector, Scope: m.Scope, Limit: 10, Select: api.Selection{Payload: true}})
		if err == nil && len(hits) > 0 {
			m, err = api.ParseMemory(hits[0].Payload)
		}
		if err == nil && (len(hits) != 1 || int(m.Uses) != k.refreshes-1) {
			k.t.Errorf("client %d has %d memories with %d uses, want one with %d", k.number, len(hits), m.Uses, k.refreshes-1)
		}
		return err
	})
}
