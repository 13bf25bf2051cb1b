package server

import (
	"context"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/quota"
)

// TestReleaseReturnsWhatWasTaken ends a write after each of its steps, including refused ones.
func TestReleaseReturnsWhatWasTaken(t *testing.T) {
	const budget, principal = 1 << 20, quota.Principal(1)
	var ctx fasthttp.RequestCtx
	ctx.Init(&fasthttp.Request{}, nil, nil)
	steps := []struct {
		name    string
		do      func(*reservation) error
		refused bool
	}{
		{"enter", (*reservation).enter, false},
		{"share", func(r *reservation) error { return r.takeShare(principal) }, false},
		{"body", func(r *reservation) error { return r.takeBody(1000) }, false},
		{"large body", func(r *reservation) error { return r.takeBody(budget / 2) }, false},
		{"beside the budget", func(r *reservation) error { return r.takeBody(budget) }, false},
		{"wait", func(r *reservation) error { return r.wait(&ctx) }, false},
		{"wait again", func(r *reservation) error { return r.wait(&ctx) }, false},
		{"resume", (*reservation).resume, false},
		{"record", func(r *reservation) error { return r.takeRecord(100) }, false},
		{"too large a response", func(r *reservation) error { return r.takeResponse(budget) }, true},
		{"forwarded", func(r *reservation) error { return r.takeForwarded(budget, false) }, false},
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	for last := range steps {
		o := Options{MaxConcurrentCalls: 4, Memory: quota.NewMemory(budget)}
		o.setDefaults()
		l := newLimiter(&o)
		r := l.reserve(&route{needs: permissionWrite})
		r.ctx = ended // do not wait for memory
		for _, step := range steps[:last+1] {
			if err := step.do(&r); (err != nil) != step.refused {
				t.Fatalf("%s: %v", step.name, err)
			}
		}
		r.Release()
		used := [...]int64{l.calls.Load(), l.writes.Load(), l.waiting.Load(), int64(l.memory.Used())}
		if used != [len(used)]int64{} {
			t.Errorf("after %s, the counters are %v", steps[last].name, used)
		}
		for _, share := range []*quota.Limit{l.shares.calls, l.shares.writes} {
			if err := share.Take(principal, share.Each()); err != nil {
				t.Errorf("after %s: %v", steps[last].name, err)
			}
		}
	}
}

func TestWaitingFreesThePermit(t *testing.T) {
	var ctx fasthttp.RequestCtx
	ctx.Init(&fasthttp.Request{}, nil, nil)
	o := Options{MaxConcurrentCalls: 1}
	o.setDefaults()
	l, read := newLimiter(&o), &route{needs: permissionRead}
	first, second := l.reserve(read), l.reserve(read)
	f := func(step string, err error, refused bool) {
		t.Helper()
		if (err != nil) != refused || refused && api.KindOf(err) != api.KindOverloaded {
			t.Fatalf("%s: %v", step, err)
		}
	}
	f("the first enters", first.enter(), false)
	f("the second finds the server full", second.enter(), true)
	f("the first waits", first.wait(&ctx), false)
	f("the second enters", second.enter(), false)
	f("the first finds the server full", first.resume(), true)
	first.Release()
	second.Release()
	if calls, waiting := l.calls.Load(), l.waiting.Load(); calls != 0 || waiting != 0 {
		t.Errorf("%d requests are served and %d wait", calls, waiting)
	}
}
