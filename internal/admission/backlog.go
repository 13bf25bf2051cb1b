package admission

import "time"

// The backlog of a request is the time that the requests before it will take. A queue refuses a new
// request if its backlog would make it miss its deadline.
//
// Many clients give up long before that deadline. If overload lasted, they would all leave just
// before their turn, and the server would finish nothing in time. But programs also send thousands
// of requests at once, and repeat none of them. The difference is that such a burst drains, and
// overload does not. So a queue whose backlog has been long for a while accepts only a short one,
// as CoDel does (Nichols and Jacobson, "Controlling Queue Delay", 2012).
const (
	// After the backlog of a queue has exceeded backlogMax for burstTime, the queue refuses requests
	// with a longer backlog, unless they have a timeout of their own. That ends when half of the
	// backlog is gone. Qdrant's Python client waits for 5 seconds by default.
	backlogMax = 4 * time.Second
	burstTime  = 10 * time.Second

	// The typical duration is too high when a burst begins: it comes from earlier requests, or from
	// the first ones, which share the processors with all that arrive. So a request is not refused
	// for its backlog until the queue has been in use for 1/learnShare of the request's time.
	learnShare = 3
)

// refuse returns an error if a new request should not wait. The caller holds g.mu.
func (g *Gate) refuse(c Class, w *waiter) error {
	q := &g.queues[c]
	backlog := g.timeFor(c, q.ahead(w.tenant)+1)

	expected := backlog
	if w.has(learnShare * w.arrived.Sub(q.filled)) {
		expected = g.timeFor(c, 1)
	}
	if !w.has(expected + q.typical()) {
		// If the estimate is too high, all requests are refused, and no admitted request can
		// correct the estimate. So each refusal lowers the estimate a little.
		const fade = 0.99
		q.worked = time.Duration(fade * float64(q.worked))
		return g.overload(c, "%d other requests of this kind are waiting, so this one would miss its deadline", q.length())
	}

	if g.crowdedFor(c, w.arrived) >= burstTime && backlog > backlogMax && !w.patient {
		return g.overload(c, "the server gets more requests of this kind than it can answer, and this one would wait for %v",
			backlog.Round(time.Second))
	}
	return nil
}

// crowdedFor returns for how long the backlog of a class has been too long. It must be called
// whenever a new request arrives. The caller holds g.mu.
func (g *Gate) crowdedFor(c Class, now time.Time) time.Duration {
	q := &g.queues[c]
	switch backlog := g.timeFor(c, q.length()); {
	case backlog < backlogMax/2:
		q.crowded = time.Time{}
	case backlog > backlogMax && q.crowded.IsZero():
		q.crowded = now
	}

	if q.crowded.IsZero() {
		return 0
	}
	return now.Sub(q.crowded)
}

// timeFor estimates how long the permits of a class need for so many requests. The caller holds
// g.mu.
func (g *Gate) timeFor(c Class, requests int) time.Duration {
	return time.Duration(requests) * g.queues[c].typical() / time.Duration(g.permits(c))
}

// ahead returns at most how many waiting requests go before a new one of a tenant.
func (q *waitQueue) ahead(tenant string) int {
	own := len(q.waiting.of(tenant))
	return min(q.waiting.length, own+(own+1)*q.waiting.others(tenant))
}

// overload records that the queue of a class refuses a request, and returns the request's error.
// The caller holds g.mu.
func (g *Gate) overload(c Class, format string, args ...any) error {
	g.lastRefused = time.Now()

	q := &g.queues[c]
	return q.refusal(q.typical(), format, args...)
}
