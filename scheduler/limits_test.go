package scheduler

import (
	"strconv"
	"testing"

	"github.com/vectord/vectord/api"
)

func TestLimitsHoldBackTasks(t *testing.T) {
	q := newLimits()
	f := func(key string, leases int, now int64, all, this bool) {
		t.Helper()
		if gotAll, gotThis := q.check(key, leases, now); gotAll != all || gotThis != this {
			t.Errorf("key %s, %d leases, at %d ms: %t, %t", key, leases, now, gotAll, gotThis)
		}
	}
	f("a", 0, 0, true, true)
	q.set(2, api.RateLimit{}, api.Fairness{MaxInFlightPerKey: 1})
	f("a", 1, 0, false, false)
	f("a", 2, 0, true, true)
	q.hold("a")
	f("a", 1, 0, false, true)
	f("b", 1, 0, false, false)
	q.letGo("a")
	f("a", 0, 0, false, false)

	q.set(2, api.RateLimit{PerSecond: 1, Burst: 1}, api.Fairness{})
	q.spend("a", 1000)
	f("b", 0, 1999, true, true)
	f("b", 0, 2000, false, false)
}

// TestLeasedKeyKeepsItsRate checks that a fairness key with a lease keeps its rate, however many
// keys there are.
func TestLeasedKeyKeepsItsRate(t *testing.T) {
	q := newLimits()
	q.set(1, api.RateLimit{}, api.Fairness{RateLimitPerKey: api.RateLimit{PerSecond: 1, Burst: 1}})
	q.hold("busy")
	q.spend("busy", 0)
	for i := range 2 * ratesMax {
		q.spend(strconv.Itoa(i), 0)
	}
	if _, held := q.check("busy", 0, 0); !held {
		t.Error("the key lost its rate")
	}
	if len(q.rates) > ratesMax {
		t.Errorf("%d keys have a rate, at most %d may", len(q.rates), ratesMax)
	}
}
