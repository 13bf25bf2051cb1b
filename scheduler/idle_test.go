package scheduler

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// TestDispatcherRests checks that the dispatcher ticks often only while tasks and polls wait
// together, and that it then notices the end of a rate limit in time.
func TestDispatcherRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		defer h.close()
		h.queue("q", func(c *api.QueueConfig) { c.RateLimit = api.RateLimit{PerSecond: 10, Burst: 1} })
		h.agent("a", 10, "q")
		h.submitMany("q", 2, api.NewTask{})

		// The dispatcher reads its clock once or twice in each check.
		var reads atomic.Int64
		began := time.Now()
		d := h.dispatcher
		d.now = func() int64 {
			reads.Add(1)
			return h.now + time.Since(began).Milliseconds()
		}
		h.services.Go(d.Run)

		rests := func(when string) {
			t.Helper()
			const seconds = 10
			time.Sleep(time.Second)
			synctest.Wait()
			before := reads.Load()
			time.Sleep(seconds * time.Second)
			synctest.Wait()
			if got := reads.Load() - before; got > 2*seconds {
				t.Errorf("%s: got %d reads of the clock in %d seconds, want one check a second", when, got, seconds)
			}
		}
		lease := func() {
			_, err := h.s.Tasks().Lease(background, api.LeaseRequest{AgentID: "a", WaitMS: 20_000})
			h.must(err)
		}
		rests("while only tasks wait")

		lease()
		asked := time.Now()
		lease()
		if waited := time.Since(asked); waited > 100*time.Millisecond+rematchEvery {
			t.Errorf("got the second task after %v, want it after 100 ms", waited)
		}

		go lease()
		rests("while only a poll waits")
		time.Sleep(20 * time.Second)
	})
}
