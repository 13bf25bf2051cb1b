package scheduler

import (
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

// endObserver is an Observer that ignores states.
type endObserver func(queue string, task api.EndedTask)

func (f endObserver) TaskEnded(queue string, task api.EndedTask) { f(queue, task) }
func (endObserver) ReservedChanged(string, uint64, []byte)       {}

// TestEndedSince ends tasks of two queues, and compares the calls of TaskEnded with the results
// of EndedSince.
func TestEndedSince(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	var told []api.EndedTask
	h.s.o.Observer = endObserver(func(queue string, task api.EndedTask) {
		if queue == "q" {
			told = append(told, task)
		}
	})
	h.queue("memory", func(c *api.QueueConfig) { c.Durability = api.InMemory })
	h.agent("a", 100, "q")
	end := func(queue string) {
		t.Helper()
		_, err := h.s.Tasks().Cancel(background, h.accepted(queue, api.NewTask{}))
		h.must(err)
	}
	first := h.accepted("q", api.NewTask{}) // ends last
	for range 5 {
		h.now++
		end("q")
		end("other")
		end("memory")
	}
	h.now++
	h.complete(h.lease("a", 1)[0])
	if len(told) != 6 || told[5] != (api.EndedTask{ID: first, At: api.Timestamp(h.now)}) {
		t.Fatalf("told %v", told)
	}
	f := func(since api.Timestamp, limit int, skip, want []api.EndedTask, wantMore bool) {
		t.Helper()
		got, more, err := h.s.EndedSince(background, "q", since, limit,
			func(e api.EndedTask) bool { return slices.Contains(skip, e) })
		if err != nil || more != wantMore || !slices.Equal(got, want) {
			t.Errorf("since %v, limit %d: got %v, %t, %v, want %v, %t", since, limit, got, more, err, want, wantMore)
		}
	}
	f(0, 6, nil, told, false)
	f(0, 5, nil, told[:5], true)
	f(0, 1, nil, told[:1], true)
	f(told[3].At, 6, nil, told[3:], false)
	f(told[1].At, 2, told[2:4], []api.EndedTask{told[1], told[4]}, true)
	f(told[5].At+1, 6, nil, nil, false)
	if _, _, err := h.s.EndedSince(background, "absent", 0, 1, nil); api.CodeOf(err) != api.CodeQueueNotFound {
		t.Errorf("got error %v", err)
	}
}
