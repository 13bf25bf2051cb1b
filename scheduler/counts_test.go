package scheduler

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// TestCountsReadNoTasks hides the tasks in memory and the rows of the index from a repeated count.
func TestCountsReadNoTasks(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", indexUser)
	submitUsers(h, `1`, 3, 1)
	submitUsers(h, `1`, 2, 0)
	h.pass(1)
	wantUsers(t, h, `1`, 5)
	submitUsers(h, `1`, 4, 1)
	h.pass(1)
	b := h.store.NewBatch()
	b.DropRows(commands.TableTerm, commands.QueueKey(h.s.state.queues["q"].id))
	h.must(b.CommitUnsynced())
	clear(h.s.state.tasks)
	if n, err := h.s.Tasks().Count(background, api.TaskScroll{Filter: matching(t, "payload.user", `1`)}); n != 9 || err != nil {
		t.Errorf("counted %d, want 9: %v", n, err)
	}
}

// TestCountsFollowChanges compares counts with the tasks themselves, in random histories.
func TestCountsFollowChanges(t *testing.T) {
	for seed := range uint64(4) {
		h, random := newHarness(t), rand.New(rand.NewPCG(seed, 0))
		configure := func(fields ...string) {
			h.queue("q", func(c *api.QueueConfig) {
				c.IndexFields, c.MaxDepth, c.ResultTTLSeconds = fields, 3, 20
				if seed == 0 {
					c.Durability = api.InMemory
				}
			})
		}
		configure("payload.user", "payload.user")
		h.agent("a", 1000, "q")
		var ids []api.TaskID
		check := func() {
			status := []api.TaskStatus{api.TaskStatus(1 + random.IntN(int(api.TaskCancelled)))}
			for _, c := range []api.TaskScroll{{Type: "t0"}, {Type: "t1", Status: status}, {Filter: matching(t, "payload.user", `0`)}} {
				want := 0
				for _, id := range ids {
					task, err := h.s.Tasks().Get(background, id)
					if err == nil && c.SelectsStatus(task.Status) && (task.Type == c.Type || c.Type == "" && string(task.Payload) == `{"user":0}`) {
						want++
					}
				}
				if n, err := h.s.Tasks().Count(background, c); n != want || err != nil {
					t.Fatalf("seed %d: %+v: counted %d, want %d: %v", seed, c, n, want, err)
				}
			}
		}
		for range 150 {
			kind, user := fmt.Sprint("t", random.IntN(2)), fmt.Appendf(nil, `{"user":%d}`, random.IntN(2))
			change := func(c api.TaskChange) {
				c.Select = api.TaskScroll{Queue: "q", Type: kind}
				_, _, err := h.s.Tasks().ChangePage(background, c)
				h.must(err)
			}
			switch random.IntN(16) {
			case 0:
				change(api.TaskChange{Action: api.CancelTasks})
			case 1:
				change(api.TaskChange{Action: api.RedriveTasks})
			case 2:
				change(api.TaskChange{Action: api.DeleteTasks})
			case 3:
				change(api.TaskChange{Action: api.UpdateTasks, Payload: user})
			case 4:
				for _, task := range h.lease("a", 2) {
					h.complete(task)
				}
			case 5:
				h.pass(5_000)
			case 6:
				h.must(h.sweeper.sweepTasks(background))
			case 7:
				configure([]string{"payload.user", "payload.other"}[:random.IntN(3)]...)
				if seed == 1 {
					h.reopen()
				}
			case 8:
				h.now += 5_000
				h.beforeCommit([]byte{byte(commands.CommandTick)}, check)
			default:
				ids = append(ids, h.accepted("q", api.NewTask{Type: kind, Payload: user, Deadline: api.Timestamp(h.now + 5_000)}))
			}
			check()
		}
		h.close()
	}
}

var countedTasks = flag.Int("tasks", 100_000, "how many tasks BenchmarkCounts stores")

// BenchmarkCounts counts tasks on disk, and fails unless the numbers are exact. The tasks have 2
// queues, 4 types and 100 users. One in ten waits, and the others have failed. The metric first-ms
// is the time of the first count.
func BenchmarkCounts(b *testing.B) {
	const batch, users = 1_000, 100
	rounds := max(*countedTasks/(20*batch), 1) // of 10 batches for each queue
	total := rounds * 20 * batch
	h := &harness{t: b, now: epoch}
	h.openIn(b.TempDir())
	defer h.close()
	queues := []string{"a", "b"}
	for _, name := range queues {
		h.queue(name, func(c *api.QueueConfig) { indexUser(c); c.MaxDepth = api.MaxQueueTasks / 2 })
	}
	tasks := make([]api.NewTask, batch)
	for round := range rounds * 20 {
		for i := range tasks {
			tasks[i] = api.NewTask{Type: fmt.Sprint("t", i%4), Payload: fmt.Appendf(nil, `{"user":%d}`, i%users)}
			if round%20 >= 2 {
				tasks[i].Deadline = api.Timestamp(h.now + 1)
			}
		}
		_, err := h.s.Tasks().Submit(background, queues[round%2], tasks)
		h.must(err)
		h.pass(1)
		h.log = nil
	}
	f := func(name string, c api.TaskScroll, want int) {
		count := func(b *testing.B) {
			if n, err := h.s.Tasks().Count(background, c); n != want || err != nil {
				b.Fatalf("counted %d, want %d: %v", n, want, err)
			}
		}
		b.Run(name, func(b *testing.B) {
			began := time.Now()
			count(b)
			first := time.Since(began)
			for b.Loop() {
				count(b)
			}
			b.ReportMetric(first.Seconds()*1000, "first-ms")
			b.ReportMetric(float64(want), "tasks")
		})
	}
	f("all", api.TaskScroll{}, total)
	f("queue", api.TaskScroll{Queue: "a"}, total/2)
	f("status", api.TaskScroll{Status: []api.TaskStatus{api.TaskFailed}}, total/10*9)
	f("type", api.TaskScroll{Type: "t1"}, total/4)
	f("field", api.TaskScroll{Filter: matching(b, "payload.user", `7`)}, total/users)
}
