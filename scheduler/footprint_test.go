package scheduler

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/vectord/vectord/api"
)

// noMemory is a memory limit with which all durable tasks spill.
const noMemory = 1

// checkShared fails the test if a command has changed shared details.
func (h *harness) checkShared() {
	h.t.Helper()
	h.s.state.Lock()
	defer h.s.state.Unlock()

	for key, s := range h.s.state.footprint.shared {
		d := s.details
		want := details{queue: d.queue, new: d.new, terms: d.terms, sharing: s, charged: d.charged}
		want.lastRequired = d.lastRequired
		if key != string(d.appendSharingKey(nil)) || !reflect.DeepEqual(*d, want) {
			h.t.Fatalf("the details of %d tasks were changed without unshare: %+v", s.tasks, *d)
		}
	}

	for key, shared := range h.s.state.footprint.histories {
		if key != string(shared.appendHistoryKey(nil)) || shared.shown != 0 {
			h.t.Fatalf("the history of %d tasks was changed without load: %+v", shared.sharers, *shared)
		}
	}
}

// checkFootprint fails the test unless the counted memory matches the present tasks.
func (h *harness) checkFootprint() {
	h.t.Helper()
	h.s.state.Lock()
	defer h.s.state.Unlock()

	want, sharers := 0, map[*sharing]int{}
	histories := map[*history]int{}
	for _, t := range h.s.state.tasks {
		if t.sharers == 0 {
			want += t.counted
		} else {
			want += t.bytesPerTask()
			histories[t.history]++
		}

		if t.sharing == nil {
			want += t.charged
			continue
		}
		want += t.ownBytes()
		sharers[t.sharing]++
	}

	f := &h.s.state.footprint
	for _, s := range f.shared {
		want += s.details.charged
		if s.tasks != sharers[s] {
			h.t.Errorf("details count %d tasks, want %d", s.tasks, sharers[s])
		}
	}
	for _, shared := range f.histories {
		want += shared.counted
		if shared.sharers != histories[shared] {
			h.t.Errorf("a history counts %d tasks, want %d", shared.sharers, histories[shared])
		}
	}
	if f.bytes != int64(want) {
		h.t.Errorf("tasks take %d bytes, want %d", f.bytes, want)
	}
}

func liveHeapBytes() int64 {
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// compareWithHeap checks the counted memory of so many tasks in the queue q. It destroys the state.
func (h *harness) compareWithHeap(name string, count, bytesMax int64) {
	h.t.Helper()
	h.checkFootprint()
	counted := h.s.MemoryBytes() / count

	// Drop the tasks, and see how much of the heap goes with them.
	s := h.s.state
	before := liveHeapBytes()
	q := s.queues["q"]
	*q = queue{name: q.name, config: q.config}
	s.tasks, s.timers, s.footprint.shared, s.footprint.histories = nil, timers{}, nil, nil
	used := (before - liveHeapBytes()) / count

	if used > counted+counted/20 || used < counted/2 || counted > bytesMax {
		h.t.Errorf("%s: a task counts as %d bytes and takes %d, want about the same and at most %d",
			name, counted, used, bytesMax)
	}
}

// TestFootprint compares the counted memory of waiting tasks with the heap that they keep.
func TestFootprint(t *testing.T) {
	if size := unsafe.Sizeof(details{}); size > detailsBytes {
		t.Errorf("details take %d bytes, want at most %d", size, detailsBytes)
	}
	if size := unsafe.Sizeof(history{}); size > historyBytes {
		t.Errorf("a history takes %d bytes, want at most %d", size, historyBytes)
	}

	const count = 10_000
	f := func(name string, durability api.Durability, bytesMax int64, edit func(i int, n *api.NewTask)) {
		t.Helper()
		h := &harness{t: t, now: epoch, memoryLimit: noMemory}
		h.openIn(t.TempDir())
		defer h.close()
		h.queue("q", func(c *api.QueueConfig) { deepQueue(c); c.Durability = durability })

		for at := 0; at < count; at += api.MaxTaskBatch {
			tasks := make([]api.NewTask, api.MaxTaskBatch)
			for i := range tasks {
				tasks[i] = api.NewTask{Type: "work", Payload: fmt.Appendf(nil, "%q", strings.Repeat("x", 200))}
				edit(at+i, &tasks[i])
			}
			h.now++
			_, err := h.s.Tasks().Submit(background, "q", tasks)
			h.must(err)
		}
		h.compareWithHeap(name, count, bytesMax)
	}

	// A limit of 512 MiB has 328 MiB for tasks. The first 8 MiB of tasks do not spill.
	const millionth = 320 << 20 / 1_000_000
	f("batch job", api.Replicated, millionth, func(i int, n *api.NewTask) {
		n.IdempotencyKey, n.FairnessKey = fmt.Sprint("key ", i), fmt.Sprint("user ", i%10)
	})
	f("reminders", api.Replicated, millionth, func(i int, n *api.NewTask) { n.DelayMS = int64(60_000 + i) })
	f("a tenant for each", api.Replicated, 2_500, func(i int, n *api.NewTask) { n.FairnessKey = fmt.Sprint(i) })
	f("vectors", api.Replicated, 3_500, func(_ int, n *api.NewTask) { n.Vector = append(make([]float32, 255), 1) })
	f("in memory", api.InMemory, 2_000, func(int, *api.NewTask) {})
}

// TestFootprintAfterAttempts lets several agents attempt each task of a backlog twice. The tasks
// then wait again, and must be nearly as small as before.
func TestFootprintAfterAttempts(t *testing.T) {
	const count, agents, bytesMax = 4_000, 8, 450

	f := func(name string, calls func(task api.Task) []api.TaskCall) {
		t.Helper()
		h := &harness{t: t, now: epoch, memoryLimit: noMemory}
		h.openIn(t.TempDir())
		defer h.close()
		h.queue("q", func(c *api.QueueConfig) { deepQueue(c); c.Routing.AffinityWaitMS = 0 })
		for tenant := range 10 {
			h.submitMany("q", count/10, api.NewTask{Type: "work", FairnessKey: fmt.Sprint(tenant)})
		}
		for agent := range agents {
			h.agent(fmt.Sprint(agent), count, "q")
		}

		for range 2 {
			var all []api.TaskCall
			for i := range 5 * agents {
				for _, task := range h.lease(fmt.Sprint(i%agents), count/5/agents) {
					for _, c := range calls(task) {
						c.ID, c.LeaseID = task.ID, task.LeaseID
						all = append(all, c)
					}
				}
			}

			for some := range slices.Chunk(all, 20) {
				h.now++
				outcomes, err := h.s.Tasks().Call(background, some)
				h.must(err)
				for _, outcome := range outcomes {
					h.must(outcome.Err)
				}
			}
			h.pass(10_000)
		}
		h.compareWithHeap(name, count, bytesMax)
	}

	reason := func(task api.Task) api.TaskError {
		return api.TaskError{Code: "busy", Message: task.ID.String(), Traceback: strings.Repeat("x", 1_000)}
	}
	f("failed", func(task api.Task) []api.TaskCall {
		return []api.TaskCall{{Kind: api.CallFail, Error: reason(task)}}
	})
	f("released", func(api.Task) []api.TaskCall { return []api.TaskCall{{Kind: api.CallRelease}} })
	f("handed back", func(task api.Task) []api.TaskCall {
		return []api.TaskCall{{Kind: api.CallRelease, NotForMe: task.Attempt == 1}}
	})
	f("delayed", func(task api.Task) []api.TaskCall {
		return []api.TaskCall{{Kind: api.CallRelease, DelayMS: 5_000, Error: reason(task)}}
	})
	f("parked", func(task api.Task) []api.TaskCall {
		return []api.TaskCall{{Kind: api.CallRelease, Park: true, Error: reason(task)}}
	})
	f("asking", func(task api.Task) []api.TaskCall {
		return []api.TaskCall{{Kind: api.CallRequestInput, Request: fmt.Appendf(nil, "%q", task.ID)}}
	})
	f("sleeping after a step", func(task api.Task) []api.TaskCall {
		work, sleep := fmt.Sprint("work ", task.Attempt), fmt.Sprint("sleep ", task.Attempt)
		steps := []api.NewStep{
			{Name: work, StepTry: api.StepTry{Result: fmt.Append(nil, task.ID[15])}},
			{Name: sleep, SleepMS: 5_000},
		}
		return []api.TaskCall{{Kind: api.CallHeartbeat, Steps: steps}, {Kind: api.CallRelease, WaitFor: []string{sleep}}}
	})
}

// TestSharingChangesNothing changes tasks that share their details. Each must look like its twin on
// a server with much memory.
func TestSharingChangesNothing(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	small := newHarness(t)
	defer func() { small.close() }()
	small.memoryLimit = noMemory
	small.reopen()
	small.queue("q", nil)
	small.agent("a", 1_000, "q")

	var ids []api.TaskID
	submit := func() {
		n := api.NewTask{Type: fmt.Sprint("t", random.IntN(2)), Payload: fmt.Appendf(nil, `{"user":%d}`, random.IntN(2)),
			IdempotencyKey: fmt.Sprint(len(ids)), DelayMS: int64(random.IntN(2)) * 3_000,
			Deadline: api.Timestamp(small.now + 10_000 + int64(len(ids)))}
		ids = append(ids, small.accepted("q", n))
	}
	submit()

	tasks := func() api.Tasks { return small.s.Tasks() }
	for range 400 {
		id := ids[len(ids)-1-random.IntN(min(len(ids), 20))]
		switch random.IntN(24) { // a task may have ended, so refusals are fine
		case 0:
			_, _ = tasks().Cancel(background, id)
		case 1:
			_, _ = small.s.Router().Reassign(background, id, "a")
		case 2:
			_, _ = tasks().Send(background, id, api.TaskMessage{Topic: "news", Message: []byte(`1`)})
		case 3:
			_, _ = tasks().Redrive(background, "q", []api.TaskID{id})
		case 4:
			_, err := tasks().Change(background, api.TaskChange{Action: api.UpdateTasks, Priority: new(random.IntN(9)),
				Select: api.TaskScroll{Queue: "q", Type: "t0", After: id}})
			small.must(err)
		case 5, 9, 10:
			for _, task := range small.lease("a", 4) {
				if task.IdempotencyKey == "" || task.Payload == nil {
					t.Fatalf("the leased task %s lacks its key or its payload", task.ID)
				}
				end := []api.TaskCall{{Kind: api.CallComplete}, {Kind: api.CallRelease},
					{Kind: api.CallFail, Error: api.TaskError{Code: "down", Message: task.ID.String()}},
					{Kind: api.CallRequestInput, Request: []byte(`"may I?"`)}}[random.IntN(4)]
				end.ID, end.LeaseID = task.ID, task.LeaseID
				small.must(small.call(end).Err)
			}
		case 6:
			small.pass(1_000)
		case 7:
			small.queue("q", func(c *api.QueueConfig) { c.IndexFields = []string{"payload.user"}[:random.IntN(2)] })
		case 8:
			small.reopen()
		case 11:
			_, _ = tasks().GiveInput(background, ids[random.IntN(len(ids))], api.Answer{Response: []byte(`true`)})
		default:
			submit()
		}
		small.checkFootprint()
	}

	large := newHarness(t)
	defer large.close()
	for _, e := range small.log {
		large.now = e.Time
		_, err := large.apply(e)
		large.must(err)
	}
	sameRows(t, small.rows(), large.rows())

	for _, id := range ids {
		got, want := small.task(id), large.task(id)
		got.WaitingReason, want.WaitingReason = "", ""
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got task %+v, want %+v", got, want)
		}
	}

	small.must(small.s.Queues().Delete(background, "q", true))
	if bytes := small.s.MemoryBytes(); bytes != 0 {
		t.Errorf("without tasks, %d bytes are counted", bytes)
	}
}

// TestAdmit checks which calls need memory.
func TestAdmit(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 10, "q")
	h.queue("quick", func(c *api.QueueConfig) { c.Durability = api.InMemory })
	first := api.NewTask{IdempotencyKey: "first"}
	h.accepted("q", first)
	h.submitMany("q", 2, api.NewTask{})

	full := api.Errorf(api.KindNoMemory, "full")
	h.s.o.Admit = func() error { return full }
	f := func(call string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", call, err, want)
		}
	}
	submit := func(queue string, n api.NewTask) error {
		_, err := h.s.Tasks().Submit(background, queue, []api.NewTask{n})
		return err
	}
	f("a new task", submit("q", api.NewTask{}), full)
	f("a task in memory", submit("quick", api.NewTask{}), full)
	f("a repeated task", submit("q", first), nil)

	held := h.lease("a", 3)
	complete := func(task api.Task, followUps int) error {
		c := api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID}
		if followUps > 0 {
			c.Effects.Tasks = map[string][]api.NewTask{"q": make([]api.NewTask, followUps)}
		}
		return h.call(c).Err
	}
	f("a completion", complete(held[0], 0), nil)
	f("one follow-up task", complete(held[1], 1), nil)

	child := api.TaskCall{Kind: api.CallHeartbeat, ID: held[2].ID, LeaseID: held[2].LeaseID,
		Steps: []api.NewStep{{Name: "child", Task: &api.NewTask{}}}}
	f("a child", h.call(child).Err, nil)
	f("two follow-up tasks", complete(held[2], 2), nil)
}

// TestEndedTasksInMemory ends more tasks in a queue in memory than their share of the limit holds.
func TestEndedTasksInMemory(t *testing.T) {
	const limit, contentBytes = 32 << 20, 50_000
	const share = limit / volatileDoneShare
	content := fmt.Appendf(nil, "%q", strings.Repeat("x", contentBytes))

	f := func(name string, payload, result []byte) {
		t.Helper()
		h := &harness{t: t, now: epoch, memoryLimit: limit}
		h.openIn(t.TempDir())
		defer h.close()
		h.queue("q", func(c *api.QueueConfig) { c.Durability = api.InMemory })
		h.agent("a", 1, "q")

		var last api.Task
		for range 3 * share / contentBytes {
			last = h.start(api.NewTask{Payload: payload})
			h.must(h.under(last, api.TaskCall{Kind: api.CallComplete, Result: result}).Err)
		}
		h.wantStatus(last.ID, api.TaskCompleted)

		kept := int64(len(h.s.state.volatile.done) * contentBytes)
		if counted := h.s.MemoryBytes(); kept < share/2 || counted < kept || counted > share {
			t.Errorf("%s: %d bytes are kept and %d counted, want nearly %d", name, kept, counted, share)
		}
	}
	f("payloads", content, nil)
	f("results", nil, content)
}
