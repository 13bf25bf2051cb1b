package scheduler

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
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
		want := details{new: d.new, terms: d.terms, sharing: s, charged: d.charged}
		want.lastRequired = d.lastRequired
		if key != string(d.appendSharingKey(nil)) || !reflect.DeepEqual(*d, want) {
			h.t.Fatalf("the details of %d tasks were changed without unshare: %+v", s.tasks, *d)
		}
	}
}

// checkFootprint fails the test unless the counted memory matches the present tasks.
func (h *harness) checkFootprint() {
	h.t.Helper()
	h.s.state.Lock()
	defer h.s.state.Unlock()

	want, sharers := 0, map[*sharing]int{}
	for _, t := range h.s.state.tasks {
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

// TestFootprint compares the counted memory of waiting tasks with the heap that they keep.
func TestFootprint(t *testing.T) {
	if size := unsafe.Sizeof(details{}); size > detailsBytes {
		t.Errorf("details take %d bytes, want at most %d", size, detailsBytes)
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
		h.checkFootprint()
		counted := h.s.MemoryBytes() / count

		// Drop the tasks, and see how much of the heap goes with them.
		s := h.s.state
		before := liveHeapBytes()
		q := s.queues["q"]
		*q = queue{name: q.name, config: q.config}
		s.tasks, s.timers, s.footprint.shared = nil, timers{}, nil
		used := (before - liveHeapBytes()) / count

		if used > counted+counted/20 || used < counted/2 || counted > bytesMax {
			t.Errorf("%s: a task counts as %d bytes and takes %d, want about the same and at most %d",
				name, counted, used, bytesMax)
		}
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
		case 5:
			for _, task := range small.lease("a", 2) {
				if task.IdempotencyKey == "" || task.Payload == nil {
					t.Fatalf("the leased task %s lacks its key or its payload", task.ID)
				}
				small.complete(task)
			}
		case 6:
			small.pass(1_000)
		case 7:
			small.queue("q", func(c *api.QueueConfig) { c.IndexFields = []string{"payload.user"}[:random.IntN(2)] })
		case 8:
			small.reopen()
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
	h.s.o.Admit = func(bool) error { return full }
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
	f("two follow-up tasks", complete(held[2], 2), full)

	child := api.TaskCall{Kind: api.CallHeartbeat, ID: held[2].ID, LeaseID: held[2].LeaseID,
		Steps: []api.NewStep{{Name: "child", Task: &api.NewTask{}}}}
	f("a child", h.call(child).Err, full)
}
