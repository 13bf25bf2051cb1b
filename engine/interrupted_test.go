package engine

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
)

var errNotAccepted = effect.NotAccepted("the test refuses it")

// proposeFunc proposes one command.
type proposeFunc func() (logentry.Result, error)

// interceptor gets the commands of one request in all fieldLogs, one at a time.
type interceptor struct {
	mu        sync.Mutex // is held during a call of intercept
	commands  int        // so far
	intercept func(earlier int, command []byte, propose proposeFunc) (logentry.Result, error)
}

type interceptorKey struct{}

// intercepting returns a context whose commands go through a function.
func intercepting(ctx context.Context, intercept func(int, []byte, proposeFunc) (logentry.Result, error)) context.Context {
	return context.WithValue(ctx, interceptorKey{}, &interceptor{intercept: intercept})
}

func intercepted(ctx context.Context, command []byte, propose proposeFunc) (logentry.Result, error) {
	i, ok := ctx.Value(interceptorKey{}).(*interceptor)
	if !ok {
		return propose()
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	i.commands++
	return i.intercept(i.commands-1, command, propose)
}

// allowing returns a context whose commands get the refusal, except for the first ones.
func allowing(ctx context.Context, commands int, refusal error) context.Context {
	return intercepting(ctx, func(earlier int, _ []byte, propose proposeFunc) (logentry.Result, error) {
		if earlier >= commands {
			return logentry.Result{}, refusal
		}
		return propose()
	})
}

// manyMemories returns one memory for each of n users. The ids begin at firstID.
func manyMemories(firstID, n uint64) (memories []api.Memory) {
	for i := range n {
		memories = append(memories, aMemory(firstID+i, fmt.Sprint("u", i), 1, 0))
	}
	return memories
}

// newInterruptedEngine returns an engine with small commands. Its collection "c" has
// manyMemories(1, 12).
func newInterruptedEngine(t *testing.T, shards int, distributed bool) *Coordinator {
	c := newCluster(t)
	c.commandBytes = 4000
	base := c.bench()
	base.join(c)

	config := api.DefaultCollectionConfig(2, api.Cosine)
	config.Params.ShardNumber, config.Params.Distributed = shards, distributed
	base.must(base.engine.CreateCollection(t.Context(), "c", config))

	_, err := base.engine.StoreMemories(t.Context(), "c", manyMemories(1, 12), nil, api.WriteOptions{})
	base.must(err)
	return base.engine
}

// TestInterruptedWriteSaysSo lets the logs refuse each command of a write in turn. The error may
// promise that nothing has happened only if they have accepted no command.
func TestInterruptedWriteSaysSo(t *testing.T) {
	t.Parallel()
	keyed := api.WriteOptions{IdempotencyKey: "k"}
	writes := map[string]func(context.Context, *Coordinator) error{
		"points": func(ctx context.Context, co *Coordinator) error {
			ops := []api.Operation{upsertFirst(100, `{}`)}
			return testutil.ErrOf(co.Write(ctx, "c", ops, api.WriteOptions{}))
		},
		"memories": func(ctx context.Context, co *Coordinator) error {
			return testutil.ErrOf(co.StoreMemories(ctx, "c", manyMemories(100, 16), nil, api.WriteOptions{}))
		},
		"memories with a plan": func(ctx context.Context, co *Coordinator) error {
			return testutil.ErrOf(co.StoreMemories(ctx, "c", manyMemories(100, 16), refreshes, keyed))
		},
		"pin": func(ctx context.Context, co *Coordinator) error {
			return testutil.ErrOf(co.PinMemories(ctx, "c", firstIDs(12), true))
		},
		"forget": func(ctx context.Context, co *Coordinator) error {
			all := api.MemorySelector{AllUsers: true, Filter: filterFrom(t, `{"must_not":{"is_empty":{"key":"text"}}}`)}
			return testutil.ErrOf(co.ForgetMemories(ctx, "c", all))
		},
	}

	f := func(shards int, distributed bool) {
		for name, write := range writes {
			t.Run(fmt.Sprintf("%s, %d shards, distributed %t", name, shards, distributed), func(t *testing.T) {
				want := api.EffectNone
				for commands := 0; ; commands++ {
					co := newInterruptedEngine(t, shards, distributed)
					err := write(allowing(t.Context(), commands, errNotAccepted), co)
					if err == nil && commands > 0 {
						return
					}

					if err == nil || api.EffectOf(err) != want {
						t.Fatalf("after %d commands: %v, want the effect %s", commands, err, want)
					}
					want = api.EffectUnknown
				}
			})
		}
	}
	f(1, false)
	f(3, false)
	f(3, true)
}

// TestOverloadAfterAPart checks that a write gets no 429 after a command of it was applied.
func TestOverloadAfterAPart(t *testing.T) {
	t.Parallel()
	f := func(commands int, kind api.Kind, text string) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			b := newLimitedBench(t, 1, 1000)
			ctx := allowing(t.Context(), commands, api.Errorf(api.KindOverloaded, "the log is full"))

			_, err := b.engine.Write(ctx, "c", []api.Operation{upsertFirst(100, `{}`)}, api.WriteOptions{})
			if api.KindOf(err) != kind || !strings.Contains(fmt.Sprint(err), text) {
				t.Errorf("after %d commands: %v, want the kind %s and %q", commands, err, kind, text)
			}
		})
	}
	f(0, api.KindOverloaded, "the log is full")
	f(1, api.KindTimeout, "the outcome is unknown")
}
