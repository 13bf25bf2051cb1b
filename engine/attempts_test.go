package engine

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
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

// atEachCommand runs a test for each command of a write and for several kinds of collections. The
// test calls write with the function that runs while the attempt pauses, or with nil.
func atEachCommand(t *testing.T, ops []api.Operation,
	test func(t *testing.T, c *cluster, write func(meanwhile func()))) {
	f := func(shards, commandBytes int, spread bool) {
		for before, reached := 0, true; reached; before += 1 + before/5 {
			name := fmt.Sprintf("%d shards, commands of %d bytes, spread %v, after %d", shards, commandBytes, spread, before)
			reached = false

			t.Run(name, func(t *testing.T) {
				c, co := unspread(t, shards, commandBytes)
				c.base.db.log.Log = overtakingLog{c.base.db.log.Log}

				test(t, c, func(meanwhile func()) {
					ctx := t.Context()
					if meanwhile != nil {
						ctx = context.WithValue(ctx, overtakenKey{}, &overtaken{before: before, meanwhile: func() {
							reached = true
							if spread {
								c.reshard(2, func() {})
							}
							meanwhile()
						}})
					}
					if _, err := co.Write(ctx, "c", cloned(ops), api.WriteOptions{IdempotencyKey: "key"}); err != nil {
						t.Errorf("write: %v", err)
					}
				})
			})
		}
	}

	for _, spread := range []bool{false, true} {
		f(1, 0, spread)
		f(1, 3000, spread)
		f(2, 3000, spread)
	}
}

// TestOvertakenAttemptAddsNothing takes the points away after each phase. A point that comes back
// was written twice.
func TestOvertakenAttemptAddsNothing(t *testing.T) {
	t.Parallel()
	ops := []api.Operation{pointsBetween(0, 4), pointsBetween(4, 30), pointsBetween(30, 34),
		{Kind: api.OpDelete, Filter: valued("n", -1)}, pointsBetween(34, 36), pointsBetween(36, 60)}

	atEachCommand(t, ops, func(t *testing.T, c *cluster, write func(func())) {
		var first, second []uint64
		write(func() {
			first = c.takeAll(t)
			write(nil)
			second = c.takeAll(t)
		})
		eachOnce(t, 60, first, second, c.takeAll(t))
	})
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
