package raftgroup

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
)

// A history is what clients saw: their operations on keys, for porcupine, and the outcome of their
// additions to a set.
type history struct {
	start time.Time
	clock atomic.Int64 // gives calls and returns their order
	mu    sync.Mutex
	ops   []porcupine.Operation
	added map[string]error // by element; nil: acknowledged
}

type kvResult struct {
	value   string
	swapped bool
	unknown bool
}

// kvModel is a register for each key.
var kvModel = porcupine.Model{
	Partition: func(ops []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		for _, op := range ops {
			key := op.Input.(kvCommand).Key
			byKey[key] = append(byKey[key], op)
		}
		return slices.Collect(maps.Values(byKey))
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		s, in, out := state.(string), input.(kvCommand), output.(kvResult)
		switch in.Op {
		case "put":
			return true, in.New
		case "delete":
			return true, ""
		case "cas":
			if out.unknown {
				if s == in.Old {
					return true, in.New
				}
				return true, s
			}
			if out.swapped {
				return s == in.Old, in.New
			}
			return s != in.Old, s
		}
		return out.unknown || s == out.value, s
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v %+v", input, output) },
}

// keyLife is how long clients use the same keys. The outcome of some operations is unknown, and the
// time to check a key's history then grows much faster than its length.
const keyLife = 500 * time.Millisecond

// client runs random operations at random nodes until ctx ends.
func (h *history) client(ctx context.Context, c *cluster, id int, rng *rand.Rand) {
	for i := 0; ctx.Err() == nil; i++ {
		n := c.nodes[rng.IntN(len(c.nodes))]
		in := kvCommand{
			Op:  []string{"put", "put", "cas", "delete", "get", "read", "read", "add", "add"}[rng.IntN(9)],
			Key: fmt.Sprintf("k%d-%d", rng.IntN(5), time.Since(h.start)/keyLife),
			Old: fmt.Sprint(rng.IntN(4)),
			New: fmt.Sprint(rng.IntN(4)),
		}
		if in.Op == "add" {
			in.Key = fmt.Sprintf("%d-%d", id, i)
		}
		h.do(ctx, n, id, in, time.Duration(50+rng.IntN(3000))*time.Millisecond)
	}
}

func (h *history) do(ctx context.Context, n *testNode, client int, in kvCommand, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	call := h.clock.Add(1)
	var out kvResult
	var err error
	if in.Op == "read" {
		out.value, err = n.read(ctx, in.Key)
	} else {
		var r logentry.Result
		r, err = n.do(ctx, in)
		switch v := r.Value.(type) {
		case string:
			out.value = v
		case bool:
			out.swapped = v
		}
	}
	end := h.clock.Add(1)
	if err != nil {
		// A node that is down refuses at once. Without this pause refusals would fill the history.
		time.Sleep(time.Millisecond)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if in.Op == "add" {
		h.added[in.Key] = err
		return
	}
	if err != nil {
		if in.Op == "read" || in.Op == "get" || !open(err) {
			return
		}
		// It may still take effect at any later time, so for porcupine it never returns.
		out, end = kvResult{unknown: true}, int64(1)<<62
	}
	h.ops = append(h.ops, porcupine.Operation{ClientId: client, Input: in, Call: call, Output: out, Return: end})
}

// read waits until this node is up to date and then reads its state, which makes the read
// linearizable.
func (n *testNode) read(ctx context.Context, key string) (string, error) {
	n.mu.Lock()
	g, s := n.group, n.state
	n.mu.Unlock()
	if g == nil {
		return "", api.Errorf(api.KindClosed, "%s is down", n.id)
	}
	if err := g.Synced(ctx); err != nil {
		return "", err
	}
	return s.get(key), nil
}

func (h *history) check(t *testing.T, final *kvImage) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	acknowledged := 0
	for id, err := range h.added {
		switch {
		case err == nil:
			acknowledged++
			if final.Added[id] == 0 {
				t.Errorf("lost: %s was acknowledged", id)
			}
		case !open(err) && final.Added[id] > 0:
			t.Errorf("%s was applied, and refused: %v", id, err)
		}
	}
	for id, times := range final.Added {
		if times != 1 {
			t.Errorf("%s was applied %d times", id, times)
		}
		if _, sent := h.added[id]; !sent {
			t.Errorf("%s was never sent", id)
		}
	}
	result, info := porcupine.CheckOperationsVerbose(kvModel, h.ops, time.Minute)
	switch result {
	case porcupine.Illegal:
		path := t.TempDir() + "/history.html"
		_ = porcupine.VisualizePath(kvModel, info, path)
		t.Errorf("the history of %d operations is not linearizable", len(h.ops))
	case porcupine.Unknown:
		t.Errorf("the history of %d operations took too long to check", len(h.ops))
	}
	t.Logf("%d operations on keys, %d of %d additions acknowledged", len(h.ops), acknowledged, len(h.added))
}

// chaos injects a random fault and returns its description. removals counts the removals of members
// that are still running.
func (c *cluster) chaos(rng *rand.Rand, removals *sync.WaitGroup) string {
	n := c.nodes[rng.IntN(len(c.nodes))]
	up := 0
	for _, n := range c.nodes {
		up += btoi(n.get() != nil)
	}
	switch rng.IntN(22) {
	case 0:
		c.net.isolate(n.id, c.nodes)
		return "isolate " + n.id
	case 1:
		other := c.nodes[rng.IntN(len(c.nodes))]
		c.net.set(func(net *network) { net.cut[[2]string{n.id, other.id}] = true })
		return "cut " + n.id + " to " + other.id
	case 2, 3, 16, 17, 18:
		c.net.heal()
		return "heal"
	case 4:
		c.net.set(func(net *network) { net.drop = rng.Float64() * 0.2 })
		return "drop"
	case 5:
		c.net.set(func(net *network) { net.twice = rng.Float64() })
		return "duplicate"
	case 6:
		c.net.set(func(net *network) { net.delay = time.Duration(rng.IntN(40)) * time.Millisecond })
		return "delay"
	case 7:
		if g := n.get(); g != nil {
			go func() { _ = g.Transfer("") }()
		}
		return "transfer from " + n.id
	case 8:
		if g := n.get(); g != nil {
			go func() { _ = g.Snapshot() }()
		}
		return "snapshot " + n.id
	case 12:
		c.net.set(func(net *network) { net.late = rng.Float64() * 0.5 })
		return "late duplicates"
	case 13:
		// This is shorter than diskTimeout, after which the process would end itself.
		n.mu.Lock()
		end := n.logs.hang()
		n.mu.Unlock()
		d := time.Duration(rng.IntN(1000)) * time.Millisecond
		time.AfterFunc(d, end)
		return fmt.Sprint("stall ", n.id, " ", d)
	case 14:
		removals.Go(func() { _ = c.member(n, false) })
		return "remove " + n.id
	case 15:
		for _, n := range c.nodes {
			go c.member(n, true)
		}
		return "add all"
	case 9:
		if up > len(c.nodes)/2+1 {
			n.shut()
			return "stop " + n.id
		}
	case 10:
		if up > len(c.nodes)/2+1 || rng.IntN(4) == 0 {
			n.crash()
			return "crash " + n.id
		}
	case 11:
		for _, n := range c.nodes {
			n.crash()
		}
		return "crash all"
	}
	for _, n := range c.nodes {
		if n.get() == nil {
			n.start()
			return "start " + n.id
		}
	}
	return "nothing"
}

// member adds a node to the group or removes it, if there is a leader to do so.
func (c *cluster) member(n *testNode, add bool) (err error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	for _, leader := range c.nodes {
		if g := leader.get(); g == nil {
			continue
		} else if add {
			err = g.Add(n.id, n.id)
		} else {
			err = g.Remove(ctx, n.id)
		}
		if api.CodeOf(err) != api.CodeNotLeader {
			return err
		}
	}
	return err
}

// TestChaos combines crashes, partitions and other faults of faults_test.go at random.
func TestChaos(t *testing.T) { testChaos(t, 25) }

// TestLongChaos injects more faults, to reach combinations that TestChaos rarely does.
func TestLongChaos(t *testing.T) {
	testutil.Long(t)
	testChaos(t, 500)
}

func testChaos(t *testing.T, faults int) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				c := newCluster(t, nodes, Options{SnapshotLogBytes: 20_000, TrailingLogs: 20})
				rng := c.random()
				h := &history{start: time.Now(), added: map[string]error{}}
				ctx, stop := context.WithCancel(t.Context())
				var clients, removals sync.WaitGroup
				for id := range 8 {
					rng := c.random()
					clients.Go(func() { h.client(ctx, c, id, rng) })
				}
				var did []string
				kinds := map[string]int{}
				for range faults {
					fault := c.chaos(rng, &removals)
					kind, _, _ := strings.Cut(fault, " ")
					did, kinds[kind] = append(did, fault), kinds[kind]+1
					time.Sleep(time.Duration(rng.IntN(400)) * time.Millisecond)
				}
				c.net.heal()
				for _, n := range c.nodes {
					if n.get() == nil {
						n.start()
					}
				}
				removals.Wait() // a late one would undo the next step
				c.eventually("all are members", func() bool {
					members, err := c.leader().get().Members()
					for _, n := range c.nodes {
						_ = c.member(n, true)
					}
					return err == nil && len(members) == nodes
				})
				stop()
				clients.Wait()
				h.check(t, c.same())
				t.Log("faults: ", kinds)
				if t.Failed() {
					t.Log(did)
				}
			})
		})
	}
}
