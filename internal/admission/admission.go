// Package admission limits how many requests compute at the same time on one node. Without a limit,
// too many requests would slow all of them down until none met its deadline.
//
// A request enters a Gate before it computes. There are four classes of requests: light, medium and
// heavy reads, and uploads. Most reads are light: they use one core for less than a millisecond.
// Medium reads take long enough to yield their processor (see package yield). They keep their
// permits meanwhile, so light reads must not need the same ones. Reads that scan many rows are
// heavy. Either the caller declares a read as heavy, or the read becomes heavy after it has
// processed many rows.
//
// Each class has a limited number of permits, and a request needs a permit to compute. When all
// permits of a class are taken, its requests wait in a queue. The gate refuses requests by the work
// that waits before them, never by the number of waiters: see backlog.go. Under overload, light
// reads are also refused if they have waited for long before the server could read them (see
// WithDelay).
//
// Tenants take turns in each queue (see reqctx.WithTenant), so a quiet tenant waits for one request
// of each loud one.
//
// A request holds a permit only while it computes or waits for the disk. It does not hold one while
// it waits for the log or for another node.
//
// Texts wait for the sentence encoders in queues of their own: see Gate.Embed.
//
// Requests that wait for each other, and not for a processor, use Locks and Turns.
package admission

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/tracing"
)

// Class is a kind of work.
type Class uint8

// The classes.
const (
	Light  Class = iota // a read of less than a millisecond
	Medium              // a read of a few milliseconds at most
	Heavy               // a read that scans
	Upload              // a large body to decode
	classes
)

func (c Class) String() string { return [...]string{"light", "medium", "heavy", "upload"}[c] }

// permits is the number of requests of a class that may run at the same time, per core. Light and
// medium reads have more permits than cores, because they may wait for the disk.
var permits = [classes]int{Light: 4, Medium: 4, Heavy: 1, Upload: 1}

const (
	// The typical duration of a class is the average of about as many requests as wait, and at least
	// of recentMin. So a short stall does not count as if it held up each request of a long queue.
	recentMin = 10

	// stepRows is how many rows a read processes between calls of Step.
	stepRows = 256

	// A read becomes heavy after more than lightSteps steps. If a request makes several
	// calls, each call after the first counts as callSteps steps.
	lightSteps = 8
	callSteps  = 2

	// heavySlice is how long a heavy read works before it pauses, if other reads are waiting. To
	// pause, the read gives up its permit and goes to the end of the queue. The number of paused
	// reads is limited to the number of permits, because all reads would take longer if more of them
	// were in progress.
	heavySlice = time.Second

	// A request needs deadlineMargin times the typical duration until its deadline, provided that the
	// last one in the queue has so much. In a long queue, the first request is always near its
	// deadline. Without a margin, half of them would be late, and their work would be wasted.
	deadlineMargin = 3

	// retryAfter is the minimum time that a refused client is told to wait. It is a full second
	// because HTTP's Retry-After header has whole seconds.
	retryAfter = time.Second
)

// Gate admits requests. A nil Gate admits all of them.
type Gate struct {
	cores int

	mu          sync.Mutex // guards the fields below
	queues      [classes]waitQueue
	lastRefused time.Time // when a queue last refused a request
	lightLoad   load      // of light reads, including those refused under overload
	texts       textQueues
}

// waitQueue holds the requests of one class.
type waitQueue struct {
	running int
	begun   []*waiter // requests that continue work; they go first
	waiting lines[*waiter]
	paused  int // number of heavy reads in waiting that have paused after heavySlice

	// worked / requests is how long a typical request holds a permit. Both fields are reduced a
	// little with each new request, so that recent requests count more than older ones.
	worked   time.Duration
	requests float64

	filled  time.Time // when a request last found the queue empty, and had to wait
	crowded time.Time // since when the backlog exceeds backlogMax; zero if it does not

	counters
}

// counters count the requests of one class.
type counters struct{ admitted, refused prometheus.Counter }

// waiter is a request that waits in a queue.
type waiter struct {
	by       entrance
	tenant   string
	arrived  time.Time
	deadline time.Time  // zero: no deadline
	patient  bool       // its client has said how long it will wait
	called   chan error // receives nil when the request gets a permit, or an error when it is refused
}

// New returns a gate for a machine with the given number of cores. It registers its metrics with r,
// unless r is nil.
func New(cores int, r prometheus.Registerer) *Gate {
	g := &Gate{cores: cores}
	for c := range classes {
		q := &g.queues[c]
		q.counters = g.measure(r, c.String(), &q.running, q.length)
	}
	for i, class := range [...]string{queryLane: "query_texts", writeLane: "write_texts"} {
		lane := &g.texts.lanes[i]
		lane.counters = g.measure(r, class, &lane.running, func() int { return lane.jobs.length })
	}
	return g
}

// measure creates the metrics of a class. They read running and call waiting with g.mu held.
func (g *Gate) measure(r prometheus.Registerer, class string, running *int, waiting func() int) counters {
	labels := prometheus.Labels{"class": class}
	c := counters{
		admitted: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_admission_admitted_total",
			Help: "Requests that got a permit to compute, by class: light, medium or heavy reads, uploads, or texts.", ConstLabels: labels}),
		refused: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_admission_refused_total",
			Help: "Requests refused because too much work waited, or because they would not have met their deadline.", ConstLabels: labels}),
	}
	gauge := func(name, help string, value func() int) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, func() float64 {
			g.mu.Lock()
			defer g.mu.Unlock()
			return float64(value())
		})
	}
	if r != nil {
		r.MustRegister(c.admitted, c.refused,
			gauge("vectord_admission_running", "Requests that compute.", func() int { return *running }),
			gauge("vectord_admission_waiting", "Requests that wait for a permit to compute.", waiting))
	}
	return c
}

// permits returns how many requests of a class may run now. The caller holds g.mu.
func (g *Gate) permits(c Class) int {
	if c == Medium && g.queues[Heavy].length() > 0 {
		// The cores are busy, so more permits would not hide waits for the disk. They would only take
		// turns away from heavy reads, and let several medium reads end together.
		c = Heavy
	}
	return permits[c] * g.cores
}

func (q *waitQueue) length() int { return len(q.begun) + q.waiting.length }

// typical returns how long a request in this queue typically holds a permit.
func (q *waitQueue) typical() time.Duration {
	if q.requests == 0 {
		return 0
	}
	return time.Duration(float64(q.worked) / q.requests)
}

// admit gives a permit to a request. The caller holds g.mu.
func (q *waitQueue) admit(by entrance) {
	q.running++
	if by == asNew {
		q.admitted.Inc()
	}
}

// entrance tells how a request enters a queue.
type entrance uint8

const (
	asNew   entrance = iota // at the end of the queue; may be refused
	again                   // at the end of the queue, after a pause
	goingOn                 // before new reads, so that work in progress is completed
)

// acquire waits for a permit of the class. It returns nil when the request has a permit.
func (g *Gate) acquire(ctx context.Context, c Class, by entrance) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	g.mu.Lock()
	q := &g.queues[c]
	if q.length() == 0 && q.running < g.permits(c) {
		q.admit(by)
		others := q.running - 1
		g.mu.Unlock()
		if others >= g.cores {
			// If a client sends its next request at once, the same goroutine would continue with it,
			// for up to 10 ms. Requests that have a permit but no processor go first.
			runtime.Gosched()
		}
		return nil
	}
	w := &waiter{called: make(chan error, 1), by: by, tenant: reqctx.Tenant(ctx), arrived: time.Now()}
	w.deadline, _ = ctx.Deadline()
	_, w.patient = reqctx.Timeout(ctx)
	if q.length() == 0 {
		q.filled, q.crowded = w.arrived, time.Time{}
	}
	if by == asNew {
		if err := g.refuse(c, w); err != nil {
			g.mu.Unlock()
			return err
		}
	}
	q.add(w)
	g.mu.Unlock()

	defer func() { tracing.Record(ctx, "wait for a processor", w.arrived, time.Now()) }()
	select {
	case err := <-w.called:
		return err
	case <-ctx.Done():
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case err := <-w.called: // g.call has answered just when ctx ended
		if err == nil {
			q.running--
			g.call(c)
		}
	default:
		q.remove(w)
	}
	return ctx.Err()
}

// add puts a request at the end of its line.
func (q *waitQueue) add(w *waiter) {
	if w.by == goingOn {
		q.begun = append(q.begun, w)
		return
	}

	q.waiting.insert(w.tenant, len(q.waiting.of(w.tenant)), w)
	if w.by == again {
		q.paused++
	}
}

// remove undoes add.
func (q *waitQueue) remove(w *waiter) {
	if w.by == goingOn {
		q.begun = slices.DeleteFunc(q.begun, func(other *waiter) bool { return other == w })
		return
	}

	q.waiting.remove(w.tenant, w)
	if w.by == again {
		q.paused--
	}
}

// pop removes the request whose turn it is. There must be one.
func (q *waitQueue) pop() (w *waiter) {
	if len(q.begun) > 0 {
		w = q.begun[0]
	} else {
		w = q.waiting.next()
	}
	q.remove(w)
	return w
}

// refusal counts a refused request and returns its error. The client is told to retry after wait.
func (c counters) refusal(wait time.Duration, format string, args ...any) error {
	c.refused.Inc()
	return &api.Error{Kind: api.KindOverloaded, Text: fmt.Sprintf(format, args...), RetryAfter: max(retryAfter, wait)}
}

// release frees a permit. held is how long the request has held the permit. counts says whether to
// add the request to waitQueue.requests. It is true in only one of the calls for a request and a
// class.
func (g *Gate) release(c Class, held time.Duration, counts bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	q := &g.queues[c]
	q.running--
	if counts {
		fade := 1 - 1/float64(max(recentMin, q.length()))
		q.worked, q.requests = time.Duration(fade*float64(q.worked)), fade*q.requests+1
	}
	q.worked += held
	if c == Light {
		g.lightLoad.add(time.Now(), held)
	}
	g.call(c)
}

// has reports whether the request has the given time left until its deadline.
func (w *waiter) has(d time.Duration) bool { return w.deadline.IsZero() || time.Until(w.deadline) >= d }

// needed returns how much time a request must have left to get a permit.
func (q *waitQueue) needed(w *waiter) time.Duration {
	safe := deadlineMargin * q.typical()
	if behind := q.waiting.of(w.tenant); len(behind) > 0 && behind[len(behind)-1].has(safe) {
		// A request with a short deadline still gets its turn in the first half of its time.
		return max(q.typical(), min(safe, time.Since(w.arrived)))
	}
	return q.typical()
}

// call gives free permits to waiting requests. The caller holds g.mu.
func (g *Gate) call(c Class) {
	q := &g.queues[c]
	for q.running < g.permits(c) && q.length() > 0 {
		w := q.pop()
		if w.by == asNew && !w.has(q.needed(w)) {
			w.called <- g.overload(c, "the request has waited too long to meet its deadline")
			continue
		}
		q.admit(w.by)
		w.called <- nil
	}
}

// mayPause reports whether a heavy read that has worked for heavySlice should pause, so that
// another heavy read can run.
func (g *Gate) mayPause() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	q := &g.queues[Heavy]
	return q.waiting.length > q.paused && q.paused < permits[Heavy]*g.cores
}

// Waiting returns how many requests wait for a permit of the class.
func (g *Gate) Waiting(c Class) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queues[c].length()
}
