package engine

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
)

// overtaken is an attempt of a write that pauses before one of its commands.
type overtaken struct {
	mu        sync.Mutex // is held while a command is proposed
	before    int        // number of commands that come first
	meanwhile func()
}

type overtakenKey struct{}

// overtakingLog pauses the attempts that have an *overtaken in their context. Other attempts go on.
type overtakingLog struct{ Log }

func (l overtakingLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	if attempt, ok := ctx.Value(overtakenKey{}).(*overtaken); ok {
		attempt.mu.Lock()
		defer attempt.mu.Unlock()

		if attempt.before--; attempt.before == -1 {
			attempt.meanwhile()
		}
	}
	return l.Log.Propose(ctx, group, command)
}

// pausing returns the context of an attempt that pauses after so many commands.
func pausing(t *testing.T, before int, meanwhile func()) context.Context {
	return context.WithValue(t.Context(), overtakenKey{}, &overtaken{before: before, meanwhile: meanwhile})
}

// overtakable returns a cluster with a collection "c", whose logs let attempts pause.
func overtakable(t *testing.T, config api.CollectionConfig, commandBytes int) *cluster {
	c := newCluster(t)
	if commandBytes > 0 {
		c.commandBytes, c.base.db.process.CommandBytes = commandBytes, commandBytes
	}
	c.base.must(c.base.engine.CreateCollection(t.Context(), "c", config))

	// Shards commit at the same time, so only one of them may pause an attempt.
	db := c.base.db
	if placement := c.base.collection().Placement; placement != nil {
		db = c.Shard(placement[0]).(*DB)
	}
	db.log.Log = overtakingLog{db.log.Log}
	return c
}

func writeKeyed(ctx context.Context, t *testing.T, co *Coordinator, ops []api.Operation) {
	t.Helper()
	if _, err := co.Write(ctx, "c", cloned(ops), api.WriteOptions{IdempotencyKey: "key"}); err != nil {
		t.Errorf("write: %v", err)
	}
}

// atEachCommand runs a test for each command of a write and for several kinds of collections. The
// test calls write with the function that runs while the attempt pauses, or with nil. The shards
// are replaced before that function, after it, or never.
func atEachCommand(t *testing.T, ops []api.Operation,
	test func(t *testing.T, c *cluster, write func(meanwhile func()))) {
	f := func(distributed bool, shards, commandBytes int, replace string) {
		config := api.DefaultCollectionConfig(1, api.Dot)
		config.Params.ShardNumber, config.Params.Distributed = shards, distributed
		kind := fmt.Sprintf("distributed %v, %d shards, commands of %d bytes, replaced %s", distributed, shards, commandBytes, replace)

		for before, reached := 0, true; reached; before += 1 + before/3 {
			reached = false
			t.Run(fmt.Sprintf("%s, command %d", kind, before), func(t *testing.T) {
				c := overtakable(t, config, commandBytes)
				replaceIf := func(moment string) {
					if replace == moment {
						c.reshard(3, func() {})
					}
				}

				test(t, c, func(meanwhile func()) {
					ctx := t.Context()
					if meanwhile != nil {
						ctx = pausing(t, before, func() {
							reached = true
							replaceIf("before")
							meanwhile()
							replaceIf("after")
						})
					}
					writeKeyed(ctx, t, c.base.engine, ops)
				})
			})
		}
	}

	for _, replace := range []string{"never", "before", "after"} {
		f(false, 1, 3000, replace)
		f(false, 2, 3000, replace)
		f(true, 1, 3000, replace)
		f(true, 2, 3000, replace)
	}
}

// TestOvertakenAttemptAddsNothing takes the points away after each phase. A point that comes back
// was written twice.
func TestOvertakenAttemptAddsNothing(t *testing.T) {
	t.Parallel()
	f := func(ops ...api.Operation) {
		atEachCommand(t, ops, func(t *testing.T, c *cluster, write func(func())) {
			var first, second []uint64
			write(func() {
				first = c.takeAll(t)
				write(nil)
				second = c.takeAll(t)
			})
			eachOnce(t, 40, first, second, c.takeAll(t))
		})
	}

	f(pointsBetween(0, 4), pointsBetween(4, 40))
	f(pointsBetween(0, 20), api.Operation{Kind: api.OpDelete, Filter: valued("n", -1)}, pointsBetween(20, 40))
}

// TestOvertakenAttemptUndoesNothing has operations that must not run again after later ones.
func TestOvertakenAttemptUndoesNothing(t *testing.T) {
	t.Parallel()
	large := fmt.Appendf(nil, `{"text":%q}`, strings.Repeat("x", 300))
	ops := []api.Operation{{Kind: api.OpDelete, Filter: &api.Filter{}}, pointsTo(20),
		{Kind: api.OpSetPayload, IDs: firstIDs(20), Payload: large},
		{Kind: api.OpDelete, IDs: firstIDs(18)}, pointsTo(2)}
	want := []uint64{0, 1, 18, 19}

	atEachCommand(t, ops, func(t *testing.T, c *cluster, write func(func())) {
		overtaken := false
		write(func() {
			write(nil)
			overtaken = true
			if got := c.takeAll(t); !slices.Equal(got, want) {
				t.Errorf("after the second attempt: got points %v, want %v", got, want)
			}
			c.base.write(pointsBetween(100, 101))
		})

		if got := numbersIn(t, c.base.engine); overtaken && !slices.Equal(got, []uint64{100}) {
			t.Errorf("after both attempts: got points %v, want only the later point 100", got)
		}
	})
}

// TestLateFilterInLedger lets the first attempt resolve its filter after the second has ended.
func TestLateFilterInLedger(t *testing.T) {
	t.Parallel()
	l := newUntrusted(t)
	l.r.db.log.Log = overtakingLog{l.r.db.log.Log}
	co := l.r.engine

	upsert := func(from, to uint64, n int) api.Operation {
		op := api.Operation{Kind: api.OpUpsert}
		for id := from; id < to; id++ {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{1, 1}),
				Payload: fmt.Appendf(nil, `{"n":%d}`, n)})
		}
		return op
	}
	ops := []api.Operation{upsert(50, 51, 1), {Kind: api.OpDelete, Filter: valued("n", 9)}, upsert(100, 110, 9)}

	var want []uint64
	writeKeyed(pausing(t, 0, func() {
		writeKeyed(t.Context(), t, co, ops)
		want = numbersIn(t, co)
	}), t, co, ops)

	if got := numbersIn(t, co); !slices.Equal(got, want) {
		t.Errorf("got points %v, want %v", got, want)
	}
}

// TestSpreadingRepeatsNoCheck interrupts a write whose first half has filled the collection.
func TestSpreadingRepeatsNoCheck(t *testing.T) {
	t.Parallel()
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.StrictMode = &api.StrictMode{Enabled: new(true), MaxPointsCount: new(int64(5))}
	c := overtakable(t, config, 3000)

	ops := []api.Operation{pointsTo(10), {Kind: api.OpDelete, Filter: valued("n", -1)}, pointsBetween(10, 14)}
	writeKeyed(pausing(t, 2, func() { c.reshard(2, func() {}) }), t, c.base.engine, ops)
	eachOnce(t, 14, numbersIn(t, c.base.engine))
}

// failingAfterLog calls a function after the first command that it gets.
type failingAfterLog struct {
	Log
	commands atomic.Int32
	fail     func()
}

func (l *failingAfterLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	result, err := l.Log.Propose(ctx, group, command)
	if ctx.Value(overtakenKey{}) != nil && l.commands.Add(1) == 1 {
		l.fail()
	}
	return result, err
}

// TestPendingWriteAfterSpreadingDropsNoKey lets the shard of the first shard key fail after it has
// accepted a write by filter. If the client hears "accepted", the second key must have its points.
func TestPendingWriteAfterSpreadingDropsNoKey(t *testing.T) {
	t.Parallel()
	c := unspreadKeys(t, 0)
	c.base.write(in(pointsTo(selectedPerCommand+1), keyA))
	c.base.db.log.Log = overtakingLog{c.base.db.log.Log}

	var failing api.ShardPlacement
	ctx := pausing(t, 0, func() {
		c.reshardWith(api.Reshard{Copies: 1}, func() {})
		col := c.base.collection()
		failing = col.Placement[col.Keys[0].First]

		db := c.Shard(failing).(*DB)
		db.log.Log = &failingAfterLog{Log: db.log.Log, fail: func() { c.setDown(failing.Shard, true) }}
	})

	mark := api.Operation{Kind: api.OpSetPayload, Filter: &api.Filter{}, Payload: []byte(`{"mark":1}`)}
	ops := []api.Operation{in(mark, keyA), in(pointsBetween(100, 110), keyB)}
	_, err := c.base.engine.Write(ctx, "c", ops, api.WriteOptions{IdempotencyKey: "key"})
	if api.CodeOf(err) != api.CodeWritePending {
		t.Fatalf("got %v, want a pending write", err)
	}

	c.setDown(failing.Shard, false)
	if n, err := c.base.engine.Count(t.Context(), "c:b", api.CountRequest{}); n != 10 {
		t.Errorf("the second key has %d points, want 10: %v", n, err)
	}
}
