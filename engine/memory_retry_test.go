package engine

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// keyedWrite is a write of memories of one user, whose name is also the idempotency key.
type keyedWrite struct {
	user     string
	old, new []api.Memory // old are stored before the write
	dedup    *api.MemoryDedup
}

func (w *keyedWrite) memory(text string) api.Memory {
	return api.Memory{Text: text, Vector: new(api.Dense([]float32{1})), Scope: api.MemoryScope{UserID: w.user}}
}

// validDay is a day in the periods of validity. The clock of these tests stays at 0.
const validDay = api.Datetime(24 * time.Hour / time.Microsecond)

// randomWrite returns a write that repeats, restates and corrects the three memories of a user.
func randomWrite(rng *rand.Rand, user uint64) *keyedWrite {
	w := &keyedWrite{user: fmt.Sprint(user), dedup: []*api.MemoryDedup{nil, skip, refreshes, supersede, link}[rng.IntN(5)]}
	draw := func() api.Memory {
		m := w.memory([]string{"tea", "tea too", "rain"}[rng.IntN(3)])
		if m.Pinned = rng.IntN(6) == 0; !m.Pinned {
			m.TTL = 1e9 * rng.Int64N(3)
		}
		m.ValidTo = []api.Datetime{0, 0, validDay, 3 * validDay}[rng.IntN(4)]
		return m
	}
	for i := range uint64(3) {
		w.old = append(w.old, draw())
		w.old[i].ID = new(api.NumberID(3*user + i))
	}
	for range 1 + rng.IntN(5) {
		w.new = append(w.new, draw())
	}
	if rng.IntN(2) == 0 && w.dedup != supersede { // which might have superseded that memory already
		m := &w.new[rng.IntN(len(w.new))]
		m.Supersedes, m.ValidFrom, m.ValidTo = w.old[rng.IntN(3)].ID, []api.Datetime{0, 1, 2 * validDay}[rng.IntN(3)], 0
	}
	return w
}

func (w *keyedWrite) prepare(t *testing.T, co *Coordinator) {
	t.Helper()
	testutil.Must(t, testutil.ErrOf(co.StoreMemories(t.Context(), "c", w.old, nil, api.WriteOptions{})))
}

func (w *keyedWrite) send(t *testing.T, co *Coordinator) ([]api.MemoryResult, error) {
	return co.StoreMemories(t.Context(), "c", w.new, w.dedup, api.WriteOptions{IdempotencyKey: w.user})
}

// complete sends the write, and describes its results and all memories of its user.
func (w *keyedWrite) complete(t *testing.T, co *Coordinator) string {
	t.Helper()
	results, err := w.send(t, co)
	testutil.Must(t, err)
	var lines []string
	for _, r := range results {
		lines = append(lines, fmt.Sprintln(r.ID, r.Outcome, r.Superseded, r.LinkedTo))
	}
	page, err := co.Scroll(t.Context(), "c", api.ScrollRequest{Limit: 100, Select: api.Selection{Payload: true},
		Filter: &api.Filter{Must: []api.Condition{api.Equals("scope.user_id", w.user)}}})
	testutil.Must(t, err)
	for _, p := range page.Points {
		m, err := api.ParseMemory(p.Payload)
		testutil.Must(t, err)
		lines = append(lines, fmt.Sprintln(p.ID, m.Text, m.Uses, m.Pinned, p.Expires != 0, m.ValidTo,
			m.Supersedes, m.SupersededBy, m.LinkedTo))
	}
	return strings.Join(lines, "")
}

// TestRepeatedMemoriesLikeSingleAttempt interrupts random writes before a spread, after it, and
// after a reshard. In the end, they must have the effects and results of a single attempt.
func TestRepeatedMemoriesLikeSingleAttempt(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 1))
		_, calm := unspread(t, 1, 0)
		c, co := unspread(t, 1+int(seed%4), 0)
		log := hook(c.base.db, never, nil)
		var writes []*keyedWrite
		for user := range uint64(30) {
			w := randomWrite(rng, user)
			w.prepare(t, calm)
			w.prepare(t, co)
			writes = append(writes, w)
		}
		for round := range 2 {
			for _, w := range writes {
				var left atomic.Int64
				left.Store(rng.Int64N(6))
				log.set(int(left.Load()), func() error { return errDead })
				useShards(co, failingShards{c, &left})
				if _, err := w.send(t, co); err != nil && api.KindOf(err) != api.KindOf(errDead) {
					t.Errorf("seed %d, user %s: %v", seed, w.user, err)
				}
			}
			log.set(never, nil)
			useShards(co, c)
			c.reshard(1+(int(seed)+round)%4, func() {})
		}
		for _, w := range writes {
			if got, want := w.complete(t, co), w.complete(t, calm); got != want {
				t.Errorf("seed %d, user %s, dedup %v:\n%swant\n%s", seed, w.user, w.dedup, got, want)
			}
		}
	}
}

// TestWriteSeesItsOwnMarks refuses each command of a write, or lets new shards take over before it.
// The next attempt sees the memories that the first one has superseded.
func TestWriteSeesItsOwnMarks(t *testing.T) {
	t.Parallel()
	f := func(what string, dedup *api.MemoryDedup, change func(w *keyedWrite)) {
		t.Helper()
		w := &keyedWrite{user: "ada", dedup: dedup}
		w.old, w.new = []api.Memory{w.memory("Paris")}, []api.Memory{w.memory("Paris"), w.memory("Berlin")}
		w.old[0].ID = new(api.NumberID(1))
		w.new[1].Supersedes, w.new[1].ValidFrom = w.old[0].ID, 1 // the time is 0, which means "not set"
		change(w)
		_, calm := unspread(t, 1, 0)
		w.prepare(t, calm)
		want := w.complete(t, calm)
		for before := range 5 {
			for _, spread := range []bool{false, true} {
				c, co := unspread(t, 3, 0)
				log := hook(c.base.db, never, nil)
				w.prepare(t, co)
				if spread {
					log.set(before, func() error { c.reshard(2, func() {}); return nil })
				} else {
					log.set(before, func() error { return errDead })
					_, _ = w.send(t, co) // it may have fewer commands, and succeed
				}
				if got := w.complete(t, co); got != want {
					t.Errorf("%s after %d commands, spread: %t:\n%swant\n%s", what, before, spread, got, want)
				}
			}
		}
	}
	f("a restatement", supersede, func(w *keyedWrite) { w.new = w.new[:1] })
	f("a correction", skip, func(*keyedWrite) {})
	f("the corrected memory ends before its successor begins", skip, func(w *keyedWrite) {
		w.old[0].ValidTo, w.new[0].ValidTo, w.new[1].ValidFrom = 2*validDay, validDay, 3*validDay
	})
	f("only another memory lasts long enough", skip, func(w *keyedWrite) {
		other := w.memory("Paris")
		other.ID, other.TTL = new(api.NumberID(2)), 1e9
		w.old = append(w.old, other)
		w.old[0].ValidTo, w.new[0].Pinned = validDay, true
	})
	f("the write corrects two memories with the text", skip, func(w *keyedWrite) {
		other, rome := w.memory("Paris"), w.memory("Rome")
		other.ID = new(api.NumberID(2))
		rome.Supersedes, rome.ValidFrom = other.ID, 1
		w.old, w.new = append(w.old, other), append(w.new, rome)
		w.old[0].ValidTo = validDay
	})
	f("only an earlier memory of the write lasts long enough", refreshes, func(w *keyedWrite) {
		w.old[0].ValidTo = validDay
		w.new = append([]api.Memory{w.memory("Paris")}, w.new...)
	})
}

// TestSupersededMemoryIsNoDuplicate: a correction that is stored already does not always mean that
// the write has found the corrected memory as a duplicate before.
func TestSupersededMemoryIsNoDuplicate(t *testing.T) {
	t.Parallel()
	f := func(what string, correction *api.PointID, validTo api.Datetime) {
		t.Helper()
		c, co := unspread(t, 3, 0)
		log := hook(c.base.db, never, nil)
		w := &keyedWrite{user: "ada", dedup: refreshes}
		paris, berlin := w.memory("Paris"), w.memory("Berlin")
		ended, current := paris, paris
		ended.ID, ended.ValidTo, current.ID = new(api.NumberID(1)), validTo, new(api.NumberID(2))
		berlin.ID, berlin.Supersedes, berlin.ValidFrom = correction, ended.ID, 1
		w.old, w.new = []api.Memory{ended, current}, []api.Memory{paris, berlin}
		w.prepare(t, co)
		if correction != nil {
			w.old = w.new[1:]
			w.prepare(t, co)
		}
		for before := range 5 {
			log.set(before, func() error { return errDead })
			if results, err := w.send(t, co); err == nil && results[0].ID != *current.ID {
				t.Errorf("%s: %+v", what, results[0])
			}
		}
	}
	f("another request has stored the correction", new(api.NumberID(3)), 0)
	f("the memory had ended before", nil, -1)
}

// TestRepeatedWriteKeepsTextWhoseDuplicateIsGone: the corrected memory does not last long enough to
// replace the duplicate of the first attempt.
func TestRepeatedWriteKeepsTextWhoseDuplicateIsGone(t *testing.T) {
	t.Parallel()
	for _, end := range []api.Datetime{-validDay, validDay} {
		for before := range 4 {
			c, co := unspread(t, 3, 0)
			log := hook(c.base.db, never, nil)
			w := &keyedWrite{user: "ada", dedup: skip}
			paris, berlin := w.memory("Paris"), w.memory("Berlin")
			corrected, gone := paris, paris
			corrected.ID, corrected.ValidTo, gone.ID, gone.TTL = new(api.NumberID(1)), end, new(api.NumberID(2)), 1e9
			berlin.Supersedes, berlin.ValidFrom = corrected.ID, 1
			w.old, w.new = []api.Memory{corrected, gone}, []api.Memory{paris, berlin}
			w.prepare(t, co)
			log.set(before, func() error { return errDead })
			if _, err := w.send(t, co); err == nil {
				continue
			}
			testutil.Must(t, testutil.ErrOf(co.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: []api.PointID{*gone.ID}})))
			if results, err := w.send(t, co); err != nil || results[0].Outcome != api.MemoryCreated {
				t.Errorf("end %s, after %d commands: %+v, %v", end, before, results, err)
			}
			history, err := co.MemoryHistory(t.Context(), "c", *corrected.ID)
			testutil.Must(t, err)
			if old := string(history[1].Payload); strings.Contains(old, `"_`) {
				t.Errorf("a client sees an internal key: %s", old)
			}
		}
	}
}

// TestRepeatedWriteIgnoresMemoryThatWasNotCurrent: the first attempt has not chosen the corrected
// memory, and its payload has changed before that attempt or after it.
func TestRepeatedWriteIgnoresMemoryThatWasNotCurrent(t *testing.T) {
	t.Parallel()
	for _, planned := range []bool{true, false} {
		for before := range 4 {
			c, co := unspread(t, 3, 0)
			log := hook(c.base.db, never, nil)
			w := &keyedWrite{user: "ada", dedup: skip}
			paris, berlin := w.memory("Paris"), w.memory("Berlin")
			corrected, other := paris, paris
			corrected.ID, corrected.ValidTo, other.ID, other.TTL = new(api.NumberID(1)), -validDay, new(api.NumberID(2)), 1e9
			if planned {
				corrected.ValidTo = 3 * validDay
			}
			paris.Pinned, paris.ValidTo = true, validDay
			berlin.Supersedes, berlin.ValidFrom = corrected.ID, 4*validDay
			w.old, w.new = []api.Memory{corrected, other}, []api.Memory{paris, berlin}
			w.prepare(t, co)
			if planned { // an earlier correction that was then deleted
				rome := w.memory("Rome")
				rome.Supersedes, rome.ValidFrom = corrected.ID, 2*validDay
				results, err := (&keyedWrite{user: "plan", dedup: skip, new: []api.Memory{rome}}).send(t, co)
				testutil.Must(t, err)
				testutil.Must(t, testutil.ErrOf(co.ForgetMemories(t.Context(), "c", api.MemorySelector{IDs: []api.PointID{results[0].ID}})))
			}
			log.set(before, func() error { return errDead })
			if _, err := w.send(t, co); err == nil {
				continue
			}
			if !planned { // the client stores it again
				w.old = w.old[:1]
				w.prepare(t, co)
			}
			if results, err := w.send(t, co); err != nil || results[0].ID != *other.ID {
				t.Errorf("planned: %t, after %d commands: %+v, %v", planned, before, results, err)
			}
		}
	}
}
