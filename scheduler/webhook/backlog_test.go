package webhook

import (
	"cmp"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

// TestBacklogMissesNothing ends more tasks than a backlog keeps in memory, settles some of them at
// random, and replaces the backlog by one with its stored progress. In the end, every task was
// settled.
func TestBacklogMissesNothing(t *testing.T) {
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	var all []api.EndedTask // in the order of their ends
	settled := map[api.EndedTask]int{}
	find := func(since api.Timestamp, limit int, skip func(api.EndedTask) bool) (found []api.EndedTask, more bool, err error) {
		from, _ := slices.BinarySearchFunc(all, since, func(e api.EndedTask, at api.Timestamp) int { return cmp.Compare(e.At, at) })
		for _, e := range all[from:] {
			if skip(e) {
				continue
			}
			if len(found) == limit {
				return found, true, nil
			}
			found = append(found, e)
		}
		return found, false, nil
	}
	b := newBacklog(progress{})
	settle := func(most int) (n int) {
		for ; n < most; n++ {
			m, _ := b.take(time.Time{})
			if m == nil {
				return n
			}
			if rng.IntN(10) == 0 {
				b.postpone(m, time.Time{})
				continue
			}
			settled[m.EndedTask]++
			b.settle(m)
		}
		return n
	}
	read := func() {
		for unread := true; unread; unread, _ = b.behind() {
			if _, err := b.read(find); err != nil {
				t.Fatal(err)
			}
		}
	}
	now, restarts := api.Timestamp(1), 0
	for len(all) < 3*waitingMax {
		for range rng.IntN(waitingMax / 2) {
			now += api.Timestamp(rng.IntN(2))
			n := len(all)
			e := api.EndedTask{ID: api.TaskID{byte(n), byte(n >> 8), byte(n >> 16)}, At: now}
			all = append(all, e)
			b.add(e)
		}
		read()
		settle(rng.IntN(waitingMax / 3))
		if waiting, _ := b.size(); waiting > 2*waitingMax {
			t.Fatalf("seed %d: %d tasks are in memory", seed, waiting)
		}
		if rng.IntN(10) == 0 {
			b.unsaved()
			p, _ := b.progress(savedMax)
			stored, err := json.Marshal(p)
			if err != nil {
				t.Fatal(err)
			}
			p = progress{}
			if err := json.Unmarshal(stored, &p); err != nil {
				t.Fatal(err)
			}
			if len(p.Waiting) > savedMax || len(p.Settled) > savedMax {
				t.Fatalf("seed %d: progress names %d and %d tasks", seed, len(p.Waiting), len(p.Settled))
			}
			b, restarts = newBacklog(p), restarts+1
		}
	}
	for waiting, more := b.size(); waiting > 0 || more; waiting, more = b.size() {
		read()
		settle(waitingMax)
	}
	repeated := 0
	for _, e := range all {
		if settled[e] == 0 {
			t.Fatalf("seed %d: task %v was lost", seed, e)
		}
		repeated += settled[e] - 1
	}
	if restarts == 0 && repeated > 0 {
		t.Errorf("seed %d: %d tasks were repeated without a restart", seed, repeated)
	}
}
