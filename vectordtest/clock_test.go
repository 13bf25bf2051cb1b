package vectordtest_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/vectordtest"
	"github.com/vectord/vectord/worker"
)

const day = 24 * time.Hour

// calls is a fake that any goroutine may call.
type calls struct {
	mu  sync.Mutex
	all []string
}

func (c *calls) add(call string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = append(c.all, call)
}

func (c *calls) list() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.all)
}

func (c *calls) want(t *testing.T, want ...string) {
	t.Helper()
	if got := c.list(); !slices.Equal(got, want) {
		t.Fatalf("got the calls %q, want %q", got, want)
	}
}

// step makes a call in a step of the same name.
func (c *calls) step(ctx context.Context, call string) error {
	_, err := worker.Step(ctx, call, func(context.Context) (bool, error) {
		c.add(call)
		return true, nil
	})
	return err
}

type function = func(context.Context, string) (any, error)

// serve starts a worker with one function, which has the name of its queue.
func serve(db *vectordtest.DB, queue string, f function) {
	w := worker.New(db, worker.Options{Queues: []string{queue}, Concurrency: 2, Version: "1", Logger: slog.New(slog.DiscardHandler)})
	worker.Register(w, api.Function{Name: queue}, f)
	db.Start(w)
}

func submit(t *testing.T, db *vectordtest.DB, queue string, task api.NewTask) api.TaskID {
	t.Helper()
	submitted, err := db.Tasks().Submit(t.Context(), queue, []api.NewTask{task})
	testutil.Must(t, err)
	testutil.Must(t, submitted[0].Err)
	return submitted[0].TaskID
}

func wantStatus(t *testing.T, db *vectordtest.DB, id api.TaskID, want api.TaskStatus) api.Task {
	t.Helper()
	task, err := db.Tasks().Get(t.Context(), id)
	testutil.Must(t, err)
	if task.Status != want {
		t.Fatalf("the task is %s (%v), want %s", task.Status, task.Error, want)
	}
	return task
}

func TestSleepsEndInOrder(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		t.Run(string(durability), func(t *testing.T) {
			db, fake := vectordtest.Local(t), &calls{}
			config := api.DefaultQueueConfig()
			config.Durability = durability
			testutil.Must(t, db.Queues().Put(t.Context(), "q", config))
			began := db.Now()
			serve(db, "q", func(ctx context.Context, _ string) (any, error) {
				for _, name := range []string{"a", "b", "c"} {
					if err := worker.Sleep(ctx, name, day); err != nil {
						return nil, err
					}
					_, err := worker.Step(ctx, "after "+name, func(context.Context) (bool, error) {
						fake.add(db.Now().Sub(began).String())
						return true, nil
					})
					if err != nil {
						return nil, err
					}
				}
				return nil, nil
			})
			id := submit(t, db, "q", api.NewTask{})

			db.Advance(3*day - time.Millisecond)
			fake.want(t, "24h0m0s", "48h0m0s")
			db.Advance(time.Millisecond)
			fake.want(t, "24h0m0s", "48h0m0s", "72h0m0s")
			wantStatus(t, db, id, api.TaskCompleted)

			db.Advance(30 * day)
			if _, err := db.Tasks().Get(t.Context(), id); api.CodeOf(err) != api.CodeTaskNotFound {
				t.Errorf("got %v for a task after a month, want it to have expired", err)
			}
			agents, err := db.Agents().List(t.Context())
			if err != nil || len(agents) != 1 || agents[0].Status != api.AgentActive {
				t.Errorf("got the agents %v, %v, want an active one", agents, err)
			}
		})
	}
}

func TestShortBackoffFollowsTheClock(t *testing.T) {
	db, fake := vectordtest.Local(t), &calls{}
	serve(db, "q", func(ctx context.Context, _ string) (any, error) {
		return worker.Step(ctx, "flaky", func(context.Context) (bool, error) {
			fake.add("try")
			if len(fake.list()) < 3 {
				return false, errors.New("not yet")
			}
			return true, nil
		}, worker.StepOptions{Backoff: 100 * time.Millisecond})
	})
	id := submit(t, db, "q", api.NewTask{})

	db.Settle()
	fake.want(t, "try")
	db.Advance(time.Second)
	fake.want(t, "try", "try", "try")
	wantStatus(t, db, id, api.TaskCompleted)
}

func TestRateLimitsAndDeadlinesFollowTheClock(t *testing.T) {
	db, fake := vectordtest.Local(t), &calls{}
	config := api.DefaultQueueConfig()
	config.RateLimit = api.RateLimit{PerSecond: 0.1, Burst: 1}
	testutil.Must(t, db.Queues().Put(t.Context(), "q", config))
	began := db.Now()
	serve(db, "q", func(context.Context, string) (any, error) {
		fake.add(db.Now().Sub(began).Round(time.Second).String())
		return nil, nil
	})
	for range 3 {
		submit(t, db, "q", api.NewTask{})
	}
	late := submit(t, db, "nobody", api.NewTask{Deadline: api.Timestamp(began.Add(2 * day).UnixMilli())})

	db.Advance(day)
	fake.want(t, "0s", "10s", "20s")
	wantStatus(t, db, late, api.TaskQueued)
	db.Advance(day)
	wantStatus(t, db, late, api.TaskFailed)
}

func TestTasksAreListedInOrderWhileTheClockStands(t *testing.T) {
	db := vectordtest.Local(t)
	var want, got []api.TaskID
	for range 12 {
		want = slices.Insert(want, 0, submit(t, db, "q", api.NewTask{})) // the newest first
	}

	tasks, _, err := db.Tasks().Scroll(t.Context(), api.TaskScroll{Queue: "q", Limit: len(want)})
	testutil.Must(t, err)
	for i := range tasks {
		got = append(got, tasks[i].ID)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the tasks %v, want %v", got, want)
	}
}

func TestAdvanceWaitsForAgents(t *testing.T) {
	db, ctx := vectordtest.Local(t), t.Context()
	testutil.Must(t, db.Agents().Register(ctx, "slow", api.AgentConfig{Queues: []string{"q"}, LeaseTTLSeconds: 3600}))
	id, began := submit(t, db, "q", api.NewTask{}), db.Now()

	wantBusy := func(want string) {
		t.Helper()
		testutil.Eventually(t, "an error with "+want, func() bool { // a slow machine may not look within the time
			brief, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
			defer cancel()
			_, err := db.ManualClock().Advance(brief, day)
			if err == nil || !db.Now().Equal(began) {
				t.Fatalf("got %v at %v, want an error at %v", err, db.Now(), began)
			}
			return api.CodeOf(err) == api.CodeNotSettled && strings.Contains(err.Error(), want)
		})
	}
	wantBusy("waits for agent slow")
	leased, err := db.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "slow", LeaseSeconds: 3600})
	testutil.Must(t, err)
	wantBusy("runs on agent slow")

	_, err = db.Tasks().CallOne(ctx, api.TaskCall{Kind: api.CallComplete, ID: id, LeaseID: leased[0].LeaseID})
	testutil.Must(t, err)
	db.Advance(day)
	if agent, err := db.Agents().Get(ctx, "slow"); err != nil || agent.Status != api.AgentActive {
		t.Errorf("the agent is %v (%v), want it active", agent.Status, err)
	}
}

func TestDeadAgentLosesItsTaskInRealTime(t *testing.T) {
	db, ctx := vectordtest.Local(t), t.Context()
	testutil.Must(t, db.Agents().Register(ctx, "dead", api.AgentConfig{Queues: []string{"q"}, LeaseTTLSeconds: 1}))
	id := submit(t, db, "q", api.NewTask{})
	_, err := db.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "dead", LeaseSeconds: 1})
	testutil.Must(t, err)

	db.Advance(day)
	if task := wantStatus(t, db, id, api.TaskQueued); task.Error.Code != api.ErrorAgentDied {
		t.Errorf("got the error %v, want %s", task.Error, api.ErrorAgentDied)
	}
}

func TestDirectoryKeepsItsKindOfClock(t *testing.T) {
	manual := &vectord.Options{ManualClock: true}
	wantRefusal := func(err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}

	dir := t.TempDir()
	db, err := vectord.Open(dir, nil)
	testutil.Must(t, err)
	if db.ManualClock() != nil {
		t.Error("a DB without the option has a manual clock")
	}
	testutil.Must(t, db.Agents().Register(t.Context(), "a", api.AgentConfig{Queues: []string{"q"}}))
	testutil.Must(t, db.Close())
	_, err = vectord.Open(dir, manual)
	wantRefusal(err, "a real clock has written")

	dir = t.TempDir()
	db, err = vectord.Open(dir, manual)
	testutil.Must(t, err)
	_, err = db.ManualClock().Advance(t.Context(), -time.Second)
	wantRefusal(err, "cannot go back")
	_, err = db.ManualClock().Advance(t.Context(), 200*365*day)
	wantRefusal(err, "beyond the year")
	stopped, err := db.ManualClock().Advance(t.Context(), 400*day)
	testutil.Must(t, err)
	var backup bytes.Buffer
	testutil.Must(t, db.Backup(t.Context(), &backup))
	testutil.Must(t, db.Close())
	restored := filepath.Join(t.TempDir(), "restored")
	testutil.Must(t, node.Restore(restored, &backup))

	for _, dir := range []string{dir, restored} {
		_, err = vectord.Open(dir, nil)
		wantRefusal(err, "with a manual clock")

		db, err = vectord.Open(dir, manual)
		testutil.Must(t, err)
		if now := db.ManualClock().Now(); !now.Equal(stopped) {
			t.Errorf("the clock shows %v after a restart, want %v", now, stopped)
		}
		testutil.Must(t, db.Close())
	}

	_, err = node.Open(node.Config{DataDir: t.TempDir(), ManualClock: true, Cluster: &node.Cluster{}})
	wantRefusal(err, "cannot have a manual clock")
}
