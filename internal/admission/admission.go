// Package admission limits how many requests compute at the same time on one node. Without a limit,
// a flood of requests would slow all of them down until none met its deadline.
//
// A request enters a Gate before it computes. There are four classes of requests: light, medium and
// heavy reads, and uploads. Most reads are light: they use one core for less than a millisecond.
// Medium reads take long enough to yield their processor (see package yield). They keep their
// places meanwhile, so light reads must not need the same ones. Reads that scan many rows are
// heavy. Either the caller declares a read as heavy, or the read becomes heavy after it has
// processed many rows.
//
// Each class has a limited number of places, and a request needs a place to compute. When all
// places of a class are taken, its requests wait in line. A request that would probably miss its
// deadline is refused at once. In a flood, light reads are also refused if they have waited for
// long before the server could read them (see WithDelay).
//
// A request holds a place only while it computes or waits for the disk. It does not hold one while
// it waits for the log or for another node.
package admission

import (
	"container/list"
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/span"
	"github.com/vectord/vectord/internal/yield"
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

// places is the number of requests of a class that may run at the same time, per core. Light and
// medium reads have more places than cores, because they may wait for the disk. The variable
// waiting has the maximum length of each class's line, per core.
var (
	places  = [classes]int{Light: 4, Medium: 4, Heavy: 1, Upload: 1}
	waiting = [classes]int{Light: 64, Medium: 256, Heavy: 256, Upload: 256}
)

const (
	// After the line of light reads was full, its maximum length is crowdedWaiting per core,
	// instead of waiting[Light]. This lower limit applies until the line has not been full for the
	// duration crowdedFor. So during a lasting flood, the server answers the reads that it admits
	// almost as quickly as an idle server.
	crowdedWaiting = 4
	crowdedFor     = 5 * time.Second

	// stepRows is how many rows a read processes between calls of Step.
	stepRows = 256

	// A read becomes heavy after more than lightSteps steps. If a request makes several
	// calls, each call after the first counts as callSteps steps.
	lightSteps = 8
	callSteps  = 2

	// heavySlice is how long a heavy read works before it pauses, if other reads are waiting. To
	// pause, the read gives up its place and goes to the end of the line. The number of paused
	// reads is limited to the number of places, because all reads would take longer if more of them
	// were in progress.
	heavySlice = time.Second

	// A request needs deadlineMargin times the typical duration until its deadline, provided that the
	// last one in the line has so much. In a long line, the first request is always near its deadline.
	// Without a margin, half of them would be late, and their work would be wasted.
	deadlineMargin = 3

	// retryAfter is the minimum time that a refused client is told to wait. It is a full second
	// because HTTP's Retry-After header has whole seconds.
	retryAfter = time.Second
)

// Gate admits requests. A nil Gate admits all of them.
type Gate struct {
	cores int

	mu          sync.Mutex // guards the fields below
	lines       [classes]line
	lastRefused time.Time // when a light read was last refused because its line was full
	lightLoad   load      // of light reads, including those refused in a flood
}

// line holds the requests of one class.
type line struct {
	running int
	begun   list.List // of *waiter: requests that continue work; they go first
	waiting list.List // of *waiter
	paused  int       // number of heavy reads in waiting that have paused after heavySlice

	// worked / requests is how long a typical request holds a place. Both fields are reduced a
	// little with each new request, so that recent requests count more than older ones.
	worked   time.Duration
	requests float64

	admitted prometheus.Counter
	refused  prometheus.Counter
}

// waiter is a request that waits in a line.
type waiter struct {
	by       entrance
	arrived  time.Time
	deadline time.Time  // zero: no deadline
	called   chan error // receives nil when the request gets a place, or an error when it is refused
}

// New returns a gate for a machine with the given number of cores. It registers its metrics with r,
// unless r is nil.
func New(cores int, r prometheus.Registerer) *Gate {
	g := &Gate{cores: cores}
	for c := range classes {
		labels := prometheus.Labels{"class": c.String()}
		l := &g.lines[c]
		l.admitted = prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_admission_admitted_total",
			Help: "Requests that got a place to compute, by class: light, medium or heavy reads, or uploads.", ConstLabels: labels})
		l.refused = prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_admission_refused_total",
			Help: "Requests refused because too many waited, or because they would not have met their deadline.", ConstLabels: labels})
		if r == nil {
			continue
		}
		gauge := func(name, help string, value func() int) {
			r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels},
				func() float64 { return float64(value()) }))
		}
		gauge("vectord_admission_running", "Requests that compute.", func() int {
			g.mu.Lock()
			defer g.mu.Unlock()
			return l.running
		})
		gauge("vectord_admission_waiting", "Requests that wait for a place to compute.", func() int { return g.Waiting(c) })
		r.MustRegister(l.admitted, l.refused)
	}
	return g
}

// places returns how many requests of a class may run now. The caller holds g.mu.
func (g *Gate) places(c Class) int {
	if c == Medium && g.lines[Heavy].length() > 0 {
		// The cores are busy, so more places would not hide waits for the disk. They would only take
		// turns away from heavy reads, and let several medium reads end together.
		c = Heavy
	}
	return places[c] * g.cores
}

func (l *line) length() int { return l.begun.Len() + l.waiting.Len() }

// typical returns how long a request in this line typically holds a place.
func (l *line) typical() time.Duration {
	if l.requests == 0 {
		return 0
	}
	return time.Duration(float64(l.worked) / l.requests)
}

// admit gives a place to a request. The caller holds g.mu.
func (l *line) admit(by entrance) {
	l.running++
	if by == asNew {
		l.admitted.Inc()
	}
}

// entrance tells how a request enters a line.
type entrance uint8

const (
	asNew   entrance = iota // at the end of the line; may be refused
	again                   // at the end of the line, after a pause
	goingOn                 // before new reads, so that work in progress is completed
)

// acquire waits for a place of the class. It returns nil when the request has a place.
func (g *Gate) acquire(ctx context.Context, c Class, by entrance) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	g.mu.Lock()
	if c == Light && g.lines[Medium].running+g.lines[Heavy].running+g.lines[Upload].running >= g.cores {
		yield.Hurry()
	}
	l := &g.lines[c]
	if l.length() == 0 && l.running < g.places(c) {
		l.admit(by)
		others := l.running - 1
		g.mu.Unlock()
		if others >= g.cores {
			// If a client sends its next request at once, the same goroutine would continue with it,
			// for up to 10 ms. Requests that have a place but no processor go first.
			runtime.Gosched()
		}
		return nil
	}
	w := &waiter{called: make(chan error, 1), by: by, arrived: time.Now()}
	w.deadline, _ = ctx.Deadline()
	if by == asNew {
		if err := g.refuse(c, w.deadline); err != nil {
			g.mu.Unlock()
			return err
		}
	}
	in := &l.waiting
	if by == goingOn {
		in = &l.begun
	}
	place := in.PushBack(w)
	if by == again {
		l.paused++
	}
	g.mu.Unlock()

	defer func() { span.Record(ctx, "wait for a processor", w.arrived, time.Now()) }()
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
			l.running--
			g.call(c)
		}
	default:
		in.Remove(place)
		if by == again {
			l.paused--
		}
	}
	return ctx.Err()
}

// refuse returns an error if a new request should not wait. The caller holds g.mu.
func (g *Gate) refuse(c Class, deadline time.Time) error {
	l := &g.lines[c]
	limit := waiting[c] * g.cores
	if c == Light && time.Since(g.lastRefused) < crowdedFor {
		limit = crowdedWaiting * g.cores
	}
	if l.length() >= limit {
		if c == Light {
			g.lastRefused = time.Now()
		}
		return l.refusal("%d other requests of this kind are waiting, which is the limit", l.length())
	}
	ahead := time.Duration(l.waiting.Len()+1) * l.typical() / time.Duration(g.places(c))
	if !deadline.IsZero() && time.Until(deadline) < ahead+l.typical() {
		// If the estimate is too high, all requests are refused, and no admitted request can
		// correct the estimate. So each refusal lowers the estimate a little.
		const fade = 0.99
		l.worked = time.Duration(fade * float64(l.worked))
		return l.refusal("%d other requests of this kind are waiting, so this one would miss its deadline", l.length())
	}
	return nil
}

// refusal counts a refused request and returns its error.
func (l *line) refusal(format string, args ...any) error {
	l.refused.Inc()
	return &vectord.Error{Kind: vectord.KindOverloaded, Text: fmt.Sprintf(format, args...),
		RetryAfter: max(retryAfter, l.typical())}
}

// release frees a place. The parameter held is how long the request has held the place. The
// parameter counts says whether to add the request to line.requests. It is true in only one of the
// calls for a request.
func (g *Gate) release(c Class, held time.Duration, counts bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := &g.lines[c]
	l.running--
	if counts {
		const fade = 0.9
		l.worked, l.requests = time.Duration(fade*float64(l.worked)), fade*l.requests+1
	}
	l.worked += held
	if c == Light {
		g.lightLoad.add(time.Now(), held)
	}
	g.call(c)
}

// has reports whether the request has the given time left until its deadline.
func (w *waiter) has(d time.Duration) bool { return w.deadline.IsZero() || time.Until(w.deadline) >= d }

// needed returns how much time a request must have left to get a place.
func (l *line) needed(w *waiter) time.Duration {
	safe := deadlineMargin * l.typical()
	if last := l.waiting.Back(); last != nil && last.Value.(*waiter).has(safe) {
		// A request with a short deadline still gets its turn in the first half of its time.
		return max(l.typical(), min(safe, time.Since(w.arrived)))
	}
	return l.typical()
}

// call gives free places to waiting requests. The caller holds g.mu.
func (g *Gate) call(c Class) {
	l := &g.lines[c]
	for l.running < g.places(c) && l.length() > 0 {
		in := &l.begun
		if in.Len() == 0 {
			in = &l.waiting
		}
		w := in.Remove(in.Front()).(*waiter)
		if w.by == again {
			l.paused--
		}
		if w.by == asNew && !w.has(l.needed(w)) {
			w.called <- l.refusal("the request has waited too long to meet its deadline")
			continue
		}
		l.admit(w.by)
		w.called <- nil
	}
}

// mayPause reports whether a heavy read that has worked for heavySlice should pause, so that
// another heavy read can run.
func (g *Gate) mayPause() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := &g.lines[Heavy]
	return l.waiting.Len() > l.paused && l.paused < places[Heavy]*g.cores
}

// Waiting returns how many requests wait for a place of the class.
func (g *Gate) Waiting(c Class) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.lines[c].length()
}
