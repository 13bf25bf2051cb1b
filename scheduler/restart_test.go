package scheduler

import (
	"errors"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// TestNumbersAreNotReused deletes the newest queue and agent, restarts, and creates others. The new
// ones must not inherit anything from the old ones, and the rows must be the same as without the
// restart.
func TestNumbersAreNotReused(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("old", nil)
	h.agent("b", 1, "old")
	h.agent("a", 1, "old")
	h.agent("c", 1, "old")
	task := api.NewTask{IdempotencyKey: "k"}
	h.accepted("old", task)
	h.must(h.s.Queues().Delete(background, "old", true))
	h.must(h.s.Agents().Remove(background, "c"))
	h.reopen()
	h.queue("new", nil)
	h.agent("d", 1, "new")
	if out := h.submit("new", task); out.Err != nil || out.Deduplicated {
		t.Errorf("submitted to another queue: %+v", out)
	}
	if n, err := h.s.Tasks().RedriveAll(background, "new"); n != 0 || err != nil {
		t.Errorf("redriven into another queue: %d, %v", n, err)
	}
	other := h.replay() // applies the same log without a restart
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// TestDamagedKey submits a task with an idempotency key whose row cannot be read. The log must get
// an error that says so.
func TestDamagedKey(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)
	c, _, err := h.s.prepare(background, "q", []api.NewTask{{IdempotencyKey: "k"}})
	h.must(err)
	b := h.store.NewBatch()
	b.PutRow(commands.TableKey, commands.SubmissionKey(h.s.state.queues["q"].id, c.Tasks[0].Key), []byte("damaged"))
	_, _, err = h.s.Apply(b, logentry.Entry{Index: h.index + 1, Time: h.now}, c.Append([]byte{byte(commands.CommandSubmit)}), nil)
	if !errors.Is(err, binary.ErrMalformed) {
		t.Errorf("submitted: %v", err)
	}
	h.must(b.Close())
}

// TestSalvage loses a part of a task and of a flag. After the repair, no other task waits for the
// lost one, which can be submitted again.
func TestSalvage(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)
	again := api.NewTask{IdempotencyKey: "k"}
	lost, kept := h.accepted("q", again), h.accepted("q", api.NewTask{})
	child := h.accepted("q", api.NewTask{DependsOn: []api.TaskID{lost, kept}})
	grandchild := h.accepted("q", api.NewTask{DependsOn: []api.TaskID{child}})
	waiting := h.accepted("q", api.NewTask{DependsOn: []api.TaskID{kept}})
	for _, key := range []string{"\x00flag/kept", "\x00flag/lost"} {
		h.command((&commands.PutState{Key: key, Value: []byte("null")}).Append())
	}
	b := h.store.NewBatch()
	b.DeleteRow(commands.TableBody, lost[:])
	b.DeleteRow(commands.TableValue, commands.ChunkKey("\x00flag/lost", 0))
	h.must(b.CommitUnsynced())

	got, err := DropIncomplete(h.store)
	h.must(err)
	want := []string{"task " + lost.String() + ": a part of it is lost", `flag "lost": a part of its value is lost`,
		"task " + child.String() + ": a task on which it depends is lost",
		"task " + grandchild.String() + ": a task on which it depends is lost"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	h.reopen()
	h.wantStatus(kept, api.TaskQueued)
	h.wantStatus(waiting, api.TaskBlocked)
	if out := h.submit("q", again); out.Err != nil || out.Deduplicated {
		t.Errorf("submitted again: %+v", out)
	}
	var flags []string
	h.must(h.s.state.shared.Follow(func(key string, _ uint64, _ []byte) { flags = append(flags, key) }))
	if !slices.Equal(flags, []string{"\x00flag/kept"}) {
		t.Errorf("flags: %q", flags)
	}
}
