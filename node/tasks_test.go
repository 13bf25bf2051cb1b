package node

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

// taskAnswer is an acknowledged change of a task, as the client saw it.
type taskAnswer struct {
	id        api.TaskID
	status    api.TaskStatus // queued: submitted; running: leased; completed
	lease     api.LeaseID
	followUps []api.TaskID
}

func TestTasksSurvivePowerCuts(t *testing.T) { tasksSurvivePowerCuts(t, 10) }

func TestLongTasksSurvivePowerCuts(t *testing.T) {
	testutil.Long(t)
	tasksSurvivePowerCuts(t, 40)
}

// tasksSurvivePowerCuts cuts the power after file operations while tasks are processed. Everything
// acknowledged before must survive: submissions, leases, and completions with their results and
// follow-up tasks. A lease granted afterwards must have a higher id than all earlier ones.
func tasksSurvivePowerCuts(t *testing.T, rounds int) {
	seed := seedOf(t)
	random := rand.New(rand.NewPCG(seed, 2))
	type taskCut struct {
		operation string
		percent   int
		acked     int
		disk      *storagetest.CrashFS
	}
	var mu sync.Mutex // guards the variables below
	var answers []taskAnswer
	var cuts []taskCut
	var stopped atomic.Bool
	var disk *storagetest.CrashFS
	disk = storagetest.NewCrashFS(func(operation string) {
		if stopped.Load() {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		percent := keptPercents[len(cuts)%len(keptPercents)]
		acked := len(answers) // read before the disk is copied
		cuts = append(cuts, taskCut{operation, percent, acked, disk.Crash(percent, seed+uint64(len(cuts)))})
	})
	n := open(t, disk)
	answered := func(a taskAnswer) {
		mu.Lock()
		defer mu.Unlock()
		answers = append(answers, a)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(n.Scheduler().Agents().Register(background, "a", api.AgentConfig{Queues: []string{"q"}, Capacity: 100}))
	var held []api.Task
	for i := range rounds {
		s := n.Scheduler()
		tasks := make([]api.NewTask, 1+random.IntN(4))
		for j := range tasks {
			tasks[j] = api.NewTask{Payload: fmt.Appendf(nil, "%d", i), IdempotencyKey: fmt.Sprint(i, " ", j)}
		}
		out, err := s.Tasks().Submit(background, "q", tasks)
		must(err)
		for _, o := range out {
			must(o.Err)
			answered(taskAnswer{id: o.TaskID, status: api.TaskQueued})
		}
		leased, err := s.Tasks().Lease(background, api.LeaseRequest{AgentID: "a", MaxTasks: 2})
		must(err)
		for _, task := range leased {
			answered(taskAnswer{id: task.ID, status: api.TaskRunning, lease: task.LeaseID})
		}
		held = append(held, leased...)
		for len(held) > 0 && random.IntN(3) > 0 {
			task := held[0]
			held = held[1:]
			done, err := s.Tasks().Call(background, []api.TaskCall{{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID, Result: json.RawMessage(`"` + task.LeaseID.String() + `"`),
				Effects: api.Effects{Tasks: map[string][]api.NewTask{"after": {{}, {}}}}}})
			must(err)
			must(done[0].Err)
			answered(taskAnswer{task.ID, api.TaskCompleted, task.LeaseID, done[0].Tasks})
		}
		if i%(rounds/2) == 2 {
			must(n.Close())
			n = open(t, disk)
		}
	}
	stopped.Store(true)
	must(n.Close())
	t.Logf("%d power cuts, %d answers", len(cuts), len(answers))
	for _, c := range cuts {
		name := fmt.Sprintf("after %q with %d%% of unsynced data", c.operation, c.percent)
		n := open(t, c.disk)
		last := api.LeaseID(0)
		for _, a := range answers[:c.acked] {
			task, err := n.Scheduler().Tasks().Get(background, a.id)
			if err != nil || task.Status < a.status && task.Status != api.TaskRunning {
				t.Errorf("%s: task %s was acknowledged as %s: %+v, %v", name, a.id, a.status, task, err)
				continue
			}
			last = max(last, a.lease)
			if a.status == api.TaskCompleted && (task.Status != api.TaskCompleted ||
				string(task.Result) != `"`+a.lease.String()+`"`) {
				t.Errorf("%s: task %s was completed under %s: %+v", name, a.id, a.lease, task)
			}
			if a.status == api.TaskRunning && task.Status == api.TaskRunning && task.LeaseID != a.lease {
				t.Errorf("%s: task %s is held under %s, was leased under %s", name, a.id, task.LeaseID, a.lease)
			}
			for _, id := range a.followUps {
				if _, err := n.Scheduler().Tasks().Get(background, id); err != nil {
					t.Errorf("%s: follow-up task %s of %s: %v", name, id, a.id, err)
				}
			}
		}
		// Completions are atomic, so there must be exactly as many follow-up tasks as the
		// completions created.
		completed, err := n.Scheduler().Tasks().Count(background, api.TaskScroll{Status: []api.TaskStatus{api.TaskCompleted}})
		must(err)
		followUps := 0
		queues, err := n.Scheduler().Queues().List(background)
		testutil.Must(t, err)
		if slices.ContainsFunc(queues, func(q api.QueueInfo) bool { return q.Name == "after" }) {
			followUps, err = n.Scheduler().Tasks().Count(background, api.TaskScroll{Queue: "after"})
			must(err)
		}
		if followUps != 2*completed {
			t.Errorf("%s: %d completed tasks have %d follow-up tasks", name, completed, followUps)
		}
		if c.acked > 0 {
			more, err := n.Scheduler().Tasks().Submit(background, "q", []api.NewTask{{Priority: new(int)}})
			must(err)
			must(more[0].Err)
			leased, err := n.Scheduler().Tasks().Lease(background, api.LeaseRequest{AgentID: "a", MaxTasks: 1})
			must(err)
			if len(leased) != 1 || leased[0].LeaseID <= last {
				t.Errorf("%s: leased %+v, after %s", name, leased, last)
			}
		}
		must(n.Close())
		if t.Failed() {
			return
		}
	}
}

// TestTasksConcurrently runs many producers and agents at the same time, with a durable and an
// in-memory queue. Every task must be completed once, each lease must belong to one task, and all
// counters must return to zero.
func TestTasksConcurrently(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		t.Run(string(durability), func(t *testing.T) {
			n := open(t, storagetest.NewCrashFS(nil))
			defer func() {
				if err := n.Close(); err != nil {
					t.Error(err)
				}
			}()
			s := n.Scheduler()
			config := api.DefaultQueueConfig()
			config.Durability, config.Fairness.MaxInFlightPerKey = durability, 20
			if err := s.Queues().Put(background, "q", config); err != nil {
				t.Fatal(err)
			}
			const workers, each, capacity = 8, 100, 5
			var completed atomic.Int64
			var mu sync.Mutex // guards the variables below
			leases := map[api.LeaseID]api.TaskID{}
			ended := map[api.TaskID]bool{}
			var all sync.WaitGroup
			for w := range workers {
				all.Go(func() {
					for i := range each {
						task := api.NewTask{FairnessKey: fmt.Sprint(w), IdempotencyKey: fmt.Sprint(w, " ", i)}
						for range 2 { // the second submission repeats the first
							out, err := s.Tasks().Submit(background, "q", []api.NewTask{task})
							if err != nil || out[0].Err != nil {
								t.Errorf("submit: %+v, %v", out, err)
								return
							}
						}
						if i%25 == 0 { // changes the configuration while others read it
							changed := config
							changed.MaxOverflow += i
							if err := s.Queues().Put(background, "q", changed); err != nil {
								t.Error(err)
							}
						}
					}
				})
				all.Go(func() {
					id := fmt.Sprint("agent ", w)
					if err := s.Agents().Register(background, id, api.AgentConfig{Queues: []string{"q"}, Capacity: capacity}); err != nil {
						t.Error(err)
						return
					}
					for round := 0; completed.Load() < workers*each && !t.Failed(); round++ {
						held, err := s.Tasks().Lease(background,
							api.LeaseRequest{AgentID: id, MaxTasks: 1 + round%capacity, WaitMS: 20})
						if err != nil || len(held) > capacity {
							t.Errorf("leased %d: %v", len(held), err)
							return
						}
						for i, task := range held {
							mu.Lock()
							if other, ok := leases[task.LeaseID]; ok {
								t.Errorf("lease %s is of task %s and of %s", task.LeaseID, other, task.ID)
							}
							leases[task.LeaseID] = task.ID
							mu.Unlock()
							call := api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID}
							if (round+i)%5 == 0 {
								call.Kind = api.CallRelease
							}
							out, err := s.Tasks().Call(background, []api.TaskCall{call})
							if err != nil || out[0].Err != nil {
								t.Errorf("call: %+v, %v", out, err)
								return
							}
							if call.Kind == api.CallComplete {
								completed.Add(1)
								mu.Lock()
								if ended[task.ID] {
									t.Errorf("task %s was completed twice", task.ID)
								}
								ended[task.ID] = true
								mu.Unlock()
							}
						}
					}
				})
			}
			all.Wait()
			info, err := s.Queues().Get(background, "q")
			if err != nil {
				t.Fatal(err)
			}
			for status, count := range info.Counts {
				if want := map[bool]int{true: workers * each}[status == api.TaskCompleted]; count != want {
					t.Errorf("%d tasks are %s, want %d", count, status, want)
				}
			}
			agents, err := s.Agents().List(background)
			testutil.Must(t, err)
			for _, a := range agents {
				if a.InFlight != 0 || a.Load.TaskRatio != 0 {
					t.Errorf("agent %s has %d leases and load %v", a.ID, a.InFlight, a.Load)
				}
			}
		})
	}
}
