package scheduler

import (
	"encoding/json"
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
	f.Add(commands.EncodeJSON(commands.CommandPutQueue, commands.PutQueue{Name: "q", Config: api.DefaultQueueConfig()}),
		commands.EncodeJSON(commands.CommandDeleteQueue, commands.DeleteQueue{Name: "q", Force: true}))
	f.Add(commands.EncodeJSON(commands.CommandPurge, commands.Purge{Keys: [][]byte{{1}}, Tasks: []api.TaskID{{1}}}),
		commands.EncodeJSON(commands.CommandRedrive, commands.Redrive{Queue: "q", IDs: []api.TaskID{{1}}}))
	rules := commands.EncodeJSON(commands.CommandSetRules, commands.SetRules{Version: newestRules})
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
		for i, command := range [][]byte{rules, first, second} {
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
