package scheduler

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestRulesRiseWhenAllNodesKnowThem begins a new store while some nodes are not upgraded yet.
func TestRulesRiseWhenAllNodesKnowThem(t *testing.T) {
	h := newEmptyHarness(t)
	defer h.close()
	f := func(known, want uint64) {
		t.Helper()
		h.driver.knownRules = func() uint64 { return known }
		h.must(h.driver.renewRules(background))
		h.accepted("q", api.NewTask{})
		if h.reopen(); h.s.state.rules != want {
			t.Errorf("all know rules %d: rules %d are active, want %d", known, h.s.state.rules, want)
		}
	}
	f(oldestRules, oldestRules)
	f(workRules, workRules)
	f(newestRules, newestRules)
	f(oldestRules, newestRules)
	h.setRules(oldestRules) // by an earlier leader
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// TestUnknownRulesAreRefused opens stores with a queue, and with rules that this program lacks.
func TestUnknownRulesAreRefused(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)
	f := func(rules uint64, want string) {
		t.Helper()
		b := h.store.NewBatch()
		saveCounter(b, counterRules, rules)
		h.must(b.CommitUnsynced())
		if _, err := Open(h.store, Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("rules %d: got error %v, want %q in it", rules, err, want)
		}
	}
	f(0, "too old")
	f(oldestRules-1, "too old")
	f(newestRules+1, "start a newer vectord")
}
