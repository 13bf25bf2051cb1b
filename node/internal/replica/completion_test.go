package replica

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
)

// workplace is a replica with the collection "c", the queue "q" and an agent for it.
type workplace struct {
	*Replica
	t *testing.T
}

func newWorkplace(t *testing.T) *workplace {
	r, err := Open(Options{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Fatal:  func(err error) { t.Errorf("the log has stopped: %v", err) },
		Engine: engine.Options{Process: engine.NewProcess(0, nil)}, Coordinator: &engine.CoordinatorOptions{},
		Tasks: &TaskOptions{}})
	w := &workplace{r, t}
	w.must(err)
	t.Cleanup(func() {
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
	w.must(r.Coordinator.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Cosine)))
	w.must(r.Scheduler.Agents().Register(t.Context(), "a", api.AgentConfig{Queues: []string{"q"}, Capacity: 10}))
	return w
}

func (w *workplace) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func memory(text string) api.Memory {
	v := api.Dense([]float32{1, 0})
	return api.Memory{Text: text, Vector: &v}
}

func (w *workplace) store(m api.Memory) api.PointID {
	w.t.Helper()
	stored, err := w.Coordinator.StoreMemories(w.t.Context(), "c", []api.Memory{m}, nil, api.WriteOptions{})
	w.must(err)
	return stored[0].ID
}

// completion leases a new task and returns the call that completes it with memories.
func (w *workplace) completion(memories ...api.Memory) api.TaskCall {
	w.t.Helper()
	_, err := w.Scheduler.Tasks().Submit(w.t.Context(), "q", []api.NewTask{{}})
	w.must(err)
	leased, err := w.Scheduler.Tasks().Lease(w.t.Context(), api.LeaseRequest{AgentID: "a", MaxTasks: 1})
	w.must(err)
	return api.TaskCall{Kind: api.CallComplete, ID: leased[0].ID, LeaseID: leased[0].LeaseID,
		Result: json.RawMessage(`1`), Effects: api.Effects{Memories: &api.MemoryEffects{Collection: "c", Memories: memories}}}
}

func (w *workplace) call(c api.TaskCall) api.CallOutcome {
	w.t.Helper()
	out, err := w.Scheduler.Tasks().Call(w.t.Context(), []api.TaskCall{c})
	w.must(err)
	return out[0]
}

func (w *workplace) payload(id api.PointID) []byte {
	w.t.Helper()
	found, err := w.Coordinator.Retrieve(w.t.Context(), "c", api.RetrieveRequest{IDs: []api.PointID{id}, Select: api.Selection{Payload: true}})
	w.must(err)
	if len(found) != 1 {
		w.t.Fatalf("there are %d memories %s", len(found), id)
	}
	return found[0].Payload
}

// TestSupersedesLargest replaces a memory whose payload has no room for the id of its successor.
// The completion must not stop the log.
func TestSupersedesLargest(t *testing.T) {
	w := newWorkplace(t)
	old := memory("lives in Paris")
	fill := func(n int) { old.Metadata = fmt.Appendf(nil, `{"x":%q}`, strings.Repeat("x", n)) }
	fill(1)
	fill(api.MaxPayloadBytes - len(w.payload(w.store(old))) - 20)
	id := w.store(old)
	m := memory("lives in Berlin")
	m.Supersedes, m.Metadata = &id, json.RawMessage(`{}`)
	out := w.call(w.completion(m))
	w.must(out.Err)
	w.payload(out.Memories[0].ID)
	if n := len(w.payload(id)); n > api.MaxPayloadBytes {
		t.Errorf("the old memory has %d bytes", n)
	}
}

// TestRepeatedCompletion repeats completions with memories, because the answer was lost or is late.
// The repetitions must neither fail nor name memories that were not stored.
func TestRepeatedCompletion(t *testing.T) {
	w := newWorkplace(t)
	for _, at := range []string{"later", "at once"} {
		old := w.store(memory("lives in Paris"))
		corrected := memory("lives in Berlin")
		corrected.Supersedes = &old
		for _, m := range []api.Memory{memory("likes tea"), corrected} {
			before, err := w.Coordinator.Count(t.Context(), "c", api.CountRequest{})
			w.must(err)
			c := w.completion(m)
			answers := make([]api.CallOutcome, 4)
			var calls sync.WaitGroup
			for i := range answers {
				calls.Go(func() {
					out, err := w.Scheduler.Tasks().Call(t.Context(), []api.TaskCall{c})
					if err != nil {
						t.Error(err)
						return
					}
					answers[i] = out[0]
				})
				if at == "later" {
					calls.Wait()
				}
			}
			calls.Wait()
			first := 0
			for _, a := range answers {
				if a.Err != nil || a.Repeated != (len(a.Memories) == 0) {
					t.Errorf("%s, repeated %s: %+v", m.Text, at, a)
				}
				if !a.Repeated {
					first++
				}
				for _, stored := range a.Memories {
					w.payload(stored.ID)
				}
			}
			if after, err := w.Coordinator.Count(t.Context(), "c", api.CountRequest{}); first != 1 || after != before+1 || err != nil {
				t.Errorf("%s, repeated %s: %d first answers, %d new memories, %v", m.Text, at, first, after-before, err)
			}
			// Another memory does not make another result, so it is not stored, and the answer says so.
			c.Effects.Memories.Memories = append(c.Effects.Memories.Memories, memory("likes coffee"))
			if out := w.call(c); out.Err != nil || !out.Repeated || len(out.Memories) > 0 {
				t.Errorf("with another memory: %+v", out)
			}
		}
	}
}
