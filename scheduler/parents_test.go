package scheduler

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestParents leases a task that depends on other tasks, and checks which outcomes of these tasks
// come with it.
func TestParents(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		h := newHarness(t)
		h.queue("q", func(c *api.QueueConfig) { c.Durability, c.ResultTTLSeconds = durability, 60 })
		h.agent("a", 10, "q")
		large := json.RawMessage(`"` + strings.Repeat("x", api.MaxParentBytes*2/3) + `"`)
		results := []json.RawMessage{json.RawMessage(`1`), large, large, nil, json.RawMessage(`2`)}
		tasks := make([]api.NewTask, len(results)+1)
		last := &tasks[len(results)]
		last.RunOnDependencyFailure = true
		for i := range results {
			tasks[i].Ref, tasks[i].Type = fmt.Sprint(i), fmt.Sprint("kind ", i)
			last.DependsOnRefs = append(last.DependsOnRefs, tasks[i].Ref)
		}
		_, err := h.s.Tasks().Submit(background, "q", tasks)
		h.must(err)
		for i, parent := range h.lease("a", 10) {
			c := api.TaskCall{Kind: api.CallComplete, ID: parent.ID, LeaseID: parent.LeaseID, Result: results[i]}
			if results[i] == nil {
				c.Kind, c.Final, c.Error.Code = api.CallFail, true, "broken"
			}
			h.must(h.call(c).Err)
		}
		leased := h.lease("a", 10)
		if len(leased) != 1 || len(leased[0].Parents) != len(results) {
			t.Fatalf("%s: leased %d tasks: %.300v", durability, len(leased), leased)
		}
		for i, p := range leased[0].Parents {
			want := api.Parent{TaskID: leased[0].DependsOn[i], Type: tasks[i].Type, Status: api.TaskCompleted, Result: results[i]}
			switch i {
			case 2: // does not fit beside the other large one
				want.Result, want.ResultOmitted = nil, true
			case 3:
				want.Status, want.Error = api.TaskFailed, &api.TaskError{Code: "broken"}
			}
			if got, _ := json.Marshal(p); string(got) != marshalled(want) {
				t.Errorf("%s: parent %d is %.200s, want %.200s", durability, i, got, marshalled(want))
			}
		}
		h.close()
	}
}

func marshalled(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return string(b)
}

// TestRelatedFollowUps completes a task with two follow-up tasks. The first of them in the list
// depends on the second.
func TestRelatedFollowUps(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 1, "q")
	h.accepted("q", api.NewTask{})
	planned := h.lease("a", 1)[0]
	c := api.TaskCall{Kind: api.CallComplete, ID: planned.ID, LeaseID: planned.LeaseID}
	c.Effects.Tasks = map[string][]api.NewTask{
		"p": {{Type: "other"}},
		"q": {{Type: "last", DependsOnRefs: []string{"first"}}, {Type: "first", Ref: "first"}}}
	out := h.call(c)
	h.must(out.Err)
	for i, want := range []string{"other", "last", "first"} {
		if task := h.task(out.Tasks[i]); task.Type != want {
			t.Errorf("task %d is %s, want %s", i, task.Type, want)
		}
	}
	h.wantStatus(out.Tasks[1], api.TaskBlocked)
	h.complete(h.lease("a", 1)[0])
	h.wantStatus(out.Tasks[1], api.TaskQueued)
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// BenchmarkParents submits a task that depends on many others, completes these, and leases it. The
// time for each parent must not grow with their number.
func BenchmarkParents(b *testing.B) {
	for _, n := range []int{10, 100, api.MaxTaskDependencies - 1} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			h := newHarness(b)
			defer h.close()
			h.agent("a", api.MaxAgentCapacity, "q")
			tasks := make([]api.NewTask, n+1)
			for i := range n {
				tasks[i].Ref = fmt.Sprint(i)
				tasks[n].DependsOnRefs = append(tasks[n].DependsOnRefs, tasks[i].Ref)
			}
			for b.Loop() {
				_, err := h.s.Tasks().Submit(background, "q", tasks)
				h.must(err)
				for _, parent := range h.lease("a", n) {
					h.complete(parent)
				}
				h.complete(h.lease("a", 1)[0])
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/parent")
		})
	}
}

// TestGraphAcrossQueues submits a chain that goes from one queue to another and back, as a request
// and with a completion.
func TestGraphAcrossQueues(t *testing.T) {
	for _, durability := range durabilities {
		h := newHarness(t)
		for _, queue := range []string{"p", "q"} {
			h.queue(queue, func(c *api.QueueConfig) { c.Durability, c.MaxDepth, c.MaxOverflow = durability, 2, 0 })
		}
		h.agent("a", 9, "p", "q")
		last := api.NewTask{Type: "last", DependsOnRefs: []string{"middle"}}
		middle := api.NewTask{Type: "middle", Ref: "middle", DependsOnRefs: []string{"first"}}
		first := api.NewTask{Type: "first", Ref: "first"}
		graph := []api.NewTask{last, middle, first, last}
		graph[1].OtherQueue = "p"
		_, err := h.s.Tasks().Submit(background, "q", graph)
		if n, _ := h.s.Tasks().Count(background, api.TaskScroll{}); n != 0 || api.CodeOf(err) != api.CodeQueueFull || !strings.HasSuffix(err.Error(), "(tasks[3])") {
			t.Fatalf("%s: %d tasks of a graph that does not fit: %v", durability, n, err)
		}
		graph = graph[:3]
		for i := range graph {
			graph[i].IdempotencyKey = fmt.Sprint(i)
		}
		_, err = h.s.Tasks().Submit(background, "q", graph[1:])
		h.must(err)
		out, err := h.s.Tasks().Submit(background, "q", graph) // repeats two of the tasks
		h.must(err)
		ids := []api.TaskID{out[2].TaskID, out[1].TaskID, out[0].TaskID}
		for i := range 6 {
			leased := h.lease("a", 9)
			if len(leased) != 1 || leased[0].ID != ids[i] || len(leased[0].Parents) != min(i%3, 1) || (leased[0].Queue == "p") != (i%3 == 1) {
				t.Fatalf("%s: step %d: leased %+v", durability, i, leased)
			}
			c := api.TaskCall{Kind: api.CallComplete, ID: ids[i], LeaseID: leased[0].LeaseID}
			if i == 2 {
				c.Effects.Tasks = map[string][]api.NewTask{"p": {middle}, "q": {last, first}}
			}
			done := h.call(c)
			h.must(done.Err)
			if i == 2 {
				ids = append(ids, done.Tasks[2], done.Tasks[0], done.Tasks[1])
			}
		}
		other := h.replay()
		sameRows(t, h.rows(), other.rows())
		other.close()
		h.close()
	}
}

// TestPaused pauses a queue, which keeps its limit.
func TestPaused(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 9, "q")
	_, err := h.s.Tasks().Submit(background, "q", make([]api.NewTask, 5))
	h.must(err)
	h.queue("q", func(c *api.QueueConfig) { c.MaxInFlight = 3 })

	for i, want := range []int{0, 3} {
		h.must(h.s.Queues().Pause(background, "q", i == 0))
		h.reopen()
		if leased := h.lease("a", 9); len(leased) != want {
			t.Errorf("%d tasks are leased, want %d", len(leased), want)
		}
	}
}
