package scheduler

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// FuzzApply applies random commands. They may return errors but must not panic, and a refused
// command must leave no trace.
func FuzzApply(f *testing.F) {
	n := api.NewTask{Vector: []float32{1, -0.5}, Tags: []string{"x"}, AgentID: "a", Priority: priority(3), Deadline: epoch + 1,
		MaxAttempts: 7, IdempotencyKey: "k", Metadata: json.RawMessage(`{}`)}
	config, err := json.Marshal(api.DefaultQueueConfig())
	if err != nil {
		f.Fatal(err)
	}
	c := commands.Submit{Queue: "q", Config: config, Tasks: []commands.Submission{{ID: [16]byte{1}, Body: commands.AppendBody(nil, &n)}}}
	f.Add(c.Append([]byte{byte(commands.CommandSubmit)}), []byte{byte(commands.CommandTick)})
	f.Add(commands.EncodeJSON(commands.CommandPutAgent, commands.PutAgent{ID: "a", Config: api.AgentConfig{Capacity: 1, Queues: []string{"q"}}, Queue: api.DefaultQueueConfig()}), (&commands.Grant{Agent: "a", Leases: []commands.Granted{{}}}).Append(nil))
	f.Add((&commands.PutState{Key: "k", Value: []byte("v"), TTLMillis: 1000}).Append(),
		commands.EncodeJSON(commands.CommandDeleteState, commands.DeleteState{Key: "k"}))
	f.Add(commands.AppendWriteStates([]commands.StateChange{{PutState: commands.PutState{Key: "k", Value: []byte("v")}}}),
		commands.AppendWriteStates([]commands.StateChange{{Delete: true, PutState: commands.PutState{Key: "k"}}}))
	f.Add(commands.EncodeJSON(commands.CommandPutQueue, commands.PutQueue{Name: "q", Patch: api.QueuePatch{Initial: new(api.DefaultQueueConfig())}}),
		commands.EncodeJSON(commands.CommandDeleteQueue, commands.DeleteQueue{Name: "q", Force: true}))
	f.Add(commands.EncodeJSON(commands.CommandPurge, commands.Purge{Keys: [][]byte{{1}}, Tasks: []api.TaskID{{1}}}),
		commands.EncodeJSON(commands.CommandRedrive, commands.Redrive{Queue: "q", IDs: []api.TaskID{{1}}}))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		store, err := storage.Open(storage.Options{Dir: "data", FS: storagetest.NewCrashFS(nil),
			Fatal: func(err error) { panic(err) }})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		s, err := Open(store, Options{Now: func() int64 { return epoch }})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		for i, command := range [][]byte{first, second} {
			b := store.NewBatch()
			if _, _, err := s.Apply(b, logentry.Entry{Index: uint64(i + 1), Time: epoch + int64(i)*100_000}, command, nil); err != nil {
				b.Close()
				return
			}
			if err := b.CommitUnsynced(); err != nil {
				return // a key or row is too long
			}
		}
		again, err := Open(store, Options{Now: func() int64 { return epoch }})
		if err != nil {
			t.Fatalf("after %q and %q: %v", first, second, err)
		}
		again.Close()
	})
}

// TestEveryCommandIsReplayed makes every kind of command succeed. After each step, another replica
// of the log must have the same rows. A new kind needs a step here.
func TestEveryCommandIsReplayed(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	s := h.s
	s.o.Points = &otherLogs{prepare: []logentry.OutboxMessage{{To: 7, ID: logentry.MessageID{1}, Writes: []byte("w")}}}
	h.embedWith(embedWords)
	other := newHarness(t)
	defer other.close()
	succeeded := map[commands.Kind]bool{}
	step := func(_ any, err error) {
		t.Helper()
		h.must(err)
		for _, e := range h.log[other.index:] {
			other.index, other.now = e.Index, e.Time
			result, _ := other.apply(e)
			kind := commands.Kind(e.Command[0])
			succeeded[kind] = succeeded[kind] || result.Err == nil
		}
		sameRows(t, other.rows(), h.rows())
	}
	h.queue("q", nil)
	h.agent("a", 9, "q")
	h.agent("b", 9, "q")
	step(s.Tasks().Submit(background, "q", []api.NewTask{{Text: "first", IdempotencyKey: "k"}, {Text: "second"}, {}, {}}))
	leased := h.lease("a", 4)
	call := func(i int, c api.TaskCall) {
		t.Helper()
		c.ID, c.LeaseID = leased[i].ID, leased[i].LeaseID
		step(nil, h.call(c).Err)
	}
	call(0, api.TaskCall{Kind: api.CallRequestInput})
	step(s.Tasks().GiveInput(background, leased[0].ID, api.Answer{Response: []byte(`1`)}))
	step(s.Tasks().Send(background, leased[0].ID, api.TaskMessage{Message: []byte(`1`)}))
	step(s.Tasks().Rerun(background, leased[0].ID, api.Rerun{Step: "question of attempt 1"}))
	step(s.Router().Reassign(background, leased[0].ID, "b"))
	step(s.Router().RestoreExamples(background, "q", []api.RoutingExample{{TaskID: api.TaskID{1}, Text: "t", Source: api.ExampleReassigned, TradeID: 1, LearnedAt: 1}}))
	step(s.propose(background, commands.EncodeJSON(commands.CommandFailUntaken, commands.FailUntaken{ID: leased[0].ID})))
	step(s.Router().ForgetExamples(background, "q", api.ExampleSelector{}))
	call(1, api.TaskCall{Kind: api.CallFail, Final: true, Error: api.TaskError{Code: "x"}})
	step(s.Tasks().Redrive(background, "q", []api.TaskID{leased[1].ID}))
	_, _, err := s.Tasks().ChangePage(background, api.TaskChange{Select: api.TaskScroll{Queue: "q"}, Action: api.UpdateTasks, Priority: new(7)})
	step(nil, err)
	step(s.Tasks().Cancel(background, leased[1].ID))
	step(s.Tasks().Cancel(background, leased[0].ID))
	step(s.Tasks().CancelRun(background, leased[2].ID))
	call(3, api.TaskCall{Kind: api.CallHeartbeat, Steps: []api.NewStep{returned("s", "1")}})
	call(3, api.TaskCall{Kind: api.CallComplete})
	moved := h.export(leased[0].ID)
	moved[0].Task.ID[15]++
	step(s.Tasks().Restore(background, moved))
	step(s.SubmitWithMemories(background, "other", api.NewTask{}, api.MemoryEffects{}))
	step(h.completeWith(api.Effects{Points: map[string][]api.Point{"c": nil}}))
	step(s.propose(background, commands.EncodeJSON(commands.CommandDelivered, commands.Delivered{To: 7, Through: math.MaxUint64})))
	step(nil, s.EndLeases(background, "a", "died"))
	step(nil, s.Agents().Drain(background, "a", true))
	step(nil, s.Agents().Remove(background, "a"))

	step(s.Tasks().Submit(background, "q", []api.NewTask{{Ref: "x"}, {DependsOnRefs: []string{"x"}}}))
	step(s.Tasks().Submit(background, "q", []api.NewTask{{Ref: "x"}, {DependsOnRefs: []string{"x"}, OtherQueue: "p"}}))
	h.offer("f", topics...)
	h.accepted("q", api.NewTask{Text: "my bill problem"})
	step(h.lease("f", 9), nil)

	step(s.States().Put(background, "k", []byte("v"), api.StateWrite{}))
	step(s.States().Write(background, []api.StateChange{{Key: "l", Value: []byte("v")}}))
	step(s.States().Delete(background, "k", nil))
	step(s.propose(background, []byte{byte(commands.CommandElected)}))
	step(s.propose(background, commands.EncodeJSON(commands.CommandIndex, commands.Index{Queue: "q"})))
	step(s.propose(background, commands.EncodeJSON(commands.CommandBoundLetters, commands.BoundLetters{Queue: 1, Warn: true})))
	step(s.propose(background, []byte{byte(commands.CommandAdoptLetters)}))
	h.pass(365 * 24 * 3_600_000)
	step(s.propose(background, commands.EncodeJSON(commands.CommandPurge, commands.Purge{Tasks: []api.TaskID{leased[3].ID}})))
	step(nil, s.Queues().Delete(background, "q", true))

	for i := range math.MaxUint8 {
		kind, b := commands.Kind(i+1), other.store.NewBatch()
		_, _, err := (&tx{s: other.s.state, batch: b}).apply(kind, []byte("{"))
		h.must(b.Close())
		if !succeeded[kind] && !strings.Contains(fmt.Sprint(err), "of unknown kind") {
			t.Errorf("no command of kind %d has succeeded", kind)
		}
	}
}

// TestPutQueueOfReleaseCandidate applies the command in the form that an upgraded cluster may find
// in its log.
func TestPutQueueOfReleaseCandidate(t *testing.T) {
	h := newHarness(t)
	defer h.close()

	f := func(maxAttempts int, paused bool) {
		t.Helper()
		want := api.DefaultQueueConfig()
		want.MaxAttempts = maxAttempts
		want.Paused = paused

		body := map[string]any{"name": "q", "config": want}
		_, err := h.s.propose(background, commands.EncodeJSON(commands.CommandPutQueue, body))
		h.must(err)

		if got := h.queueConfig("q"); got.MaxAttempts != maxAttempts || got.Paused != paused {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
	f(7, true)
	f(8, false)
}
