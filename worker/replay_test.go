package worker_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/worker"
)

func isFirstRun(ctx context.Context) bool { return worker.Task(ctx).Attempt == 1 }

// replay ends the first run of a function.
func replay(ctx context.Context) error { return worker.Sleep(ctx, "replay", 1) }

// expectParked waits until a task is parked, with a message that contains want.
func (f *fixture) expectParked(id api.TaskID, want string) {
	f.Helper()
	var task api.Task
	testutil.Eventually(f.T, "the task is parked", func() bool {
		task, _ = f.db.Tasks().Get(f.Context(), id)
		return task.Parked || task.Status.Terminal()
	})
	if !task.Parked || !strings.Contains(task.Error.Message, want) {
		f.Fatalf("the task is %s with %s and the error %+v, want it parked with %q", task.Status, task.Result, task.Error, want)
	}
}

// submitWithStep submits tasks with the payloads 0, 1 and so on, and with a step that an agent
// without a version has stored.
func (f *fixture) submitWithStep(count int, step api.NewStep) (ids []api.TaskID) {
	ctx := f.Context()
	testutil.Must(f.T, f.db.Agents().Register(ctx, "earlier", api.AgentConfig{Queues: []string{"q"}, Capacity: count}))
	var calls []api.TaskCall
	for n := range count {
		ids = append(ids, f.submit(number(n)))
		leased, err := f.db.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "earlier"})
		testutil.Must(f.T, err)
		id, lease := leased[0].ID, leased[0].LeaseID
		calls = append(calls, api.TaskCall{Kind: api.CallHeartbeat, ID: id, LeaseID: lease, Steps: []api.NewStep{step}},
			api.TaskCall{Kind: api.CallRelease, ID: id, LeaseID: lease, DelayMS: 1})
	}

	for _, call := range calls {
		_, err := f.db.Tasks().CallOne(ctx, call)
		testutil.Must(f.T, err)
	}
	testutil.Must(f.T, f.db.Agents().Remove(ctx, "earlier"))
	return ids
}

// TestPermitsInAnotherOrder: the replay takes the steps in the opposite order, two at a time. So
// the later steps hold the permits, and wait for the earlier ones. The first run has left two out.
func TestPermitsInAnotherOrder(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.w.SetPatience(time.Millisecond, time.Hour)
	var calls atomic.Int64
	f.start(func(ctx context.Context, _ int) (any, error) {
		items := []int{7, 6, 5, 4, 3, 2, 1, 0}
		if isFirstRun(ctx) {
			items = []int{0, 1, 2, 3, 4, 5}
		}
		var group errgroup.Group
		group.SetLimit(2)
		for _, item := range items {
			group.Go(func() error {
				_, err := worker.Step(ctx, fmt.Sprint(item), func(context.Context) (int64, error) { return calls.Add(1), nil })
				return err
			})
		}
		if err := cmp.Or(group.Wait(), replay(ctx)); err != nil {
			return nil, err
		}
		return worker.Step(ctx, "sum", constant(calls.Load()))
	})
	f.expect(f.submit(number(0)), "8")
}

// TestSlowBranchIsNotSuspended: one branch waits for an hour, while the wait of the other is over.
func TestSlowBranchIsNotSuspended(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.w.SetPatience(time.Hour, time.Hour)
	done := make(chan struct{})
	f.start(func(ctx context.Context, _ int) (any, error) {
		var group errgroup.Group
		group.Go(func() error { return worker.Sleep(ctx, "long", time.Hour) })
		group.Go(func() error {
			if !isFirstRun(ctx) {
				time.Sleep(50 * time.Millisecond) // the subject of the test
			}
			if err := replay(ctx); err != nil {
				return err
			}
			_, err := worker.Step(ctx, "work", func(context.Context) (any, error) { close(done); return nil, nil })
			return err
		})
		return nil, group.Wait()
	})
	f.submit(number(0))
	testutil.Receive(t, "the step of the slow branch", done)
}

// TestBranchesThatNeverOverlapped: one branch has ended before the other began, and is late in the
// replay.
func TestBranchesThatNeverOverlapped(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.w.SetPatience(time.Hour, time.Hour)
	f.start(func(ctx context.Context, _ int) (any, error) {
		ended := make(chan string, 2)
		var branches sync.WaitGroup
		for _, name := range []string{"a", "b"} {
			branches.Go(func() {
				if name == "a" && !isFirstRun(ctx) {
					time.Sleep(50 * time.Millisecond) // the subject of the test
				}
				worker.Step(ctx, name, constant(0))
				ended <- name
			})
			if isFirstRun(ctx) {
				branches.Wait()
			}
		}
		branches.Wait()
		return []string{<-ended, <-ended}, replay(ctx)
	})
	f.expect(f.submit(number(0)), `["a","b"]`)
}

func TestSameVersionStrays(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.w.SetPatience(time.Millisecond, time.Millisecond)
	f.start(func(ctx context.Context, n int) (any, error) {
		attempt := worker.Task(ctx).Attempt
		var err error
		switch n {
		case 0:
			_, err = worker.Step(ctx, fmt.Sprint("pay at ", attempt), constant(0), worker.StepOptions{Input: "ada"})
		case 1:
			var both sync.WaitGroup
			both.Add(2)
			meet := func(context.Context) (any, error) { both.Done(); both.Wait(); return nil, nil }
			var group errgroup.Group
			for _, name := range []string{"a", "b"}[attempt-1:] {
				group.Go(func() error { _, err := worker.Step(ctx, name, meet); return err })
			}
			if err = cmp.Or(group.Wait(), replay(ctx)); err == nil {
				return worker.Step(ctx, "pay", constant(0))
			}
		case 2: // JSON would make these equal
			_, err = worker.Step(ctx, fmt.Sprint(attempt), constant(0), worker.StepOptions{Input: struct{ n int }{attempt}})
		}
		return "done", cmp.Or(err, replay(ctx))
	})
	f.expectParked(f.submit(number(0)), `RenamedFrom: "pay at 1"`)
	f.expectParked(f.submit(number(1)), `has not reached the finished step "a"`)
	f.expect(f.submit(number(2)), `"done"`)
}

// TestStepsWithoutSignatures uses steps as the first release has stored them.
func TestStepsWithoutSignatures(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.w.SetPatience(time.Millisecond, time.Millisecond)
	charge := api.NewStep{Name: "charge", StepTry: api.StepTry{Input: []byte(`{"to": "ada", "cents": 5}`), Result: []byte(`"old"`)}}
	ids := f.submitWithStep(4, charge)

	input := map[string]any{"cents": 5, "to": "ada"}
	f.start(func(ctx context.Context, n int) (any, error) {
		name := []string{"charge", "pay", "pay", "mail"}[n]
		options := []worker.StepOptions{{Input: 1}, {Input: input}, {Input: input, RenamedFrom: "charge"}, {Input: "ada"}}[n]
		return worker.Step(ctx, name, constant("new"), options)
	})
	f.expect(ids[0], `"old"`)
	f.expectParked(ids[1], `RenamedFrom: "charge"`)
	f.expect(ids[2], `"old"`)
	f.expect(ids[3], `"new"`)
}

func TestRenamedStepKeepsItsKey(t *testing.T) {
	f := newFixture(t, worker.Options{})
	id := f.submitWithStep(1, api.NewStep{Name: "charge", StepTry: api.StepTry{Running: true}})[0]
	f.start(func(ctx context.Context, _ int) (any, error) {
		key := func(ctx context.Context) (string, error) { return worker.IdempotencyKey(ctx), nil }
		return worker.Step(ctx, "pay", key, worker.StepOptions{RenamedFrom: "charge"})
	})
	f.expect(id, fmt.Sprintf(`"%s-%.8x"`, id, sha256.Sum256([]byte("charge"))))
}

func TestInvalidIgnore(t *testing.T) {
	f := newFixture(t, worker.Options{})
	f.start(func(ctx context.Context, n int) (any, error) {
		ignore := []string{"at"}
		if n == 2 {
			return worker.Spawn(ctx, "child", "f", 7, nil, worker.ChildOptions{Ignore: ignore})
		}
		return worker.Step(ctx, "a", constant(0), worker.StepOptions{Input: []any{nil, "text"}[n], Ignore: ignore})
	})
	for n := range 3 {
		f.expect(f.submit(number(n)), "invalid_step")
	}
}
