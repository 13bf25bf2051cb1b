package admission

import (
	"context"
	"time"

	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/tracing"
	"github.com/vectord/vectord/internal/yield"
)

// This file queues the work of sentence encoders. A passage costs as much as hundreds of searches,
// so requests that shared the cores would all miss their deadlines. Instead, one worker for each
// core serves all models.
//
// Writes are served in the order of their arrival, and all workers help the first one. Queries go
// first: a worker interrupts a write after each of its steps, a few milliseconds, to embed one
// waiting query. It embeds only one, so that a flood of queries slows writes but never stops them.
//
// That order holds within a tenant. The tenants take turns, pass by pass. Jobs that may wait for
// minutes have a second line beside their tenant's, which takes turns too.

const (
	// queryTokensMax is the size of the largest query that goes before writes.
	queryTokensMax = 2048

	// textJobsMax is the number of queries, and of writes, that may wait for the encoders.
	textJobsMax = 4096

	// A job is admitted if it should be done within this share of its time. The rest is a margin for
	// wrong estimates, and for storing the vectors.
	textTimeShare = 0.75
)

// TextJob is a call of an encoder. It consists of passes, each of which embeds a few texts.
type TextJob struct {
	Speed  *TextSpeed // of the encoder
	Tokens []int      // for each pass, the number of its tokens; those of very long texts count more
	// Run computes a pass on one core, and calls step every few milliseconds. If the job's context has
	// ended, it must return false soon.
	Run func(pass int, step func()) (done bool)
}

// TextSpeed has the recent speed of an encoder. The zero value is ready to use, with one Gate.
type TextSpeed struct {
	// The lock of the Gate guards the fields. They are indexed like textQueues.lanes.
	seconds, tokens [2]float64
}

// add records the duration of a pass. Recent passes count more than older ones.
func (s *TextSpeed) add(lane, tokens int, took time.Duration) {
	const fade = 0.9
	s.seconds[lane] = fade*s.seconds[lane] + took.Seconds()
	s.tokens[lane] = fade*s.tokens[lane] + float64(tokens)
}

// of returns how long a worker needs for some tokens, or 0 before the first pass.
func (s *TextSpeed) of(lane, tokens int) time.Duration {
	return time.Duration(float64(time.Second) * s.seconds[lane] * float64(tokens) / max(s.tokens[lane], 1))
}

type (
	queryKey struct{}
	placeKey struct{}
	sideKey  struct{}
)

// AsQuery returns a context whose texts go before waiting writes, unless they are long.
func AsQuery(ctx context.Context) context.Context { return context.WithValue(ctx, queryKey{}, true) }

// IsQuery reports whether ctx comes from AsQuery.
func IsQuery(ctx context.Context) bool { return ctx.Value(queryKey{}) != nil }

// InSideLine returns a context whose jobs take turns with the other jobs of their tenant, instead
// of making these wait. It is for work that may take longer than the others' deadlines.
func InSideLine(ctx context.Context) context.Context { return context.WithValue(ctx, sideKey{}, true) }

// lineOf returns the name of the line in which the jobs of a context wait.
func lineOf(ctx context.Context) string {
	if ctx.Value(sideKey{}) != nil {
		return reqctx.Tenant(ctx) + "/side" // no tenant has a slash
	}
	return reqctx.Tenant(ctx)
}

// KeepPlace returns a context for a request that calls encoders several times. All its jobs wait
// as if they had arrived now, so that younger requests do not get between them.
func KeepPlace(ctx context.Context) context.Context {
	if ctx.Value(placeKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, placeKey{}, time.Now())
}

// The lanes.
const (
	queryLane = iota
	writeLane
)

// textQueues has the jobs that still have passes to begin. The lock of the Gate guards it.
type textQueues struct {
	lanes   [2]textLane
	workers int // goroutines; they end when no job waits
}

type textLane struct {
	jobs    lines[*textJob] // in the order of their places
	running int             // passes
	counters
}

// textJob is a TextJob in a queue. The lock of the Gate guards the fields that change.
type textJob struct {
	TextJob
	lane     int
	tenant   string // see lineOf
	place    time.Time
	deadline time.Time // zero: none
	behind   bool      // it has arrived behind other jobs of its tenant

	next    int               // the first pass that has not begun
	left    int               // tokens of that pass and the later ones
	began   time.Time         // when its first pass began
	passes  service.WaitGroup // that run
	drained chan error        // receives nil when the last pass has begun, or a refusal
}

// Embed runs all passes of a job, unless ctx ends before. When it returns, no pass runs any more.
//
// If the job would probably miss its deadline, Embed refuses it with an api.Error of
// KindOverloaded. But it never refuses the first job of a tenant. The caller keeps the results of
// the finished passes, so even a job that is too large succeeds after some retries.
func (g *Gate) Embed(ctx context.Context, job TextJob) error {
	if len(job.Tokens) == 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	arrived := time.Now()
	j := &textJob{TextJob: job, lane: writeLane, tenant: lineOf(ctx), place: arrived, drained: make(chan error, 1)}
	for _, tokens := range job.Tokens {
		j.left += tokens
	}
	if IsQuery(ctx) && j.left <= queryTokensMax {
		j.lane = queryLane
	}
	if place, ok := ctx.Value(placeKey{}).(time.Time); ok {
		j.place = place
	}
	j.deadline, _ = ctx.Deadline()
	if err := g.enqueue(j); err != nil {
		return err
	}
	select {
	case err := <-j.drained:
		if err != nil {
			return err
		}
		tracing.Record(ctx, "wait for the encoder", arrived, j.began)
	case <-ctx.Done():
		g.withdraw(j)
	}
	j.passes.Wait()
	return ctx.Err()
}

// enqueue adds a job to its lane, or refuses it.
func (g *Gate) enqueue(j *textJob) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	lane, now := &g.texts.lanes[j.lane], time.Now()
	if lane.jobs.length >= textJobsMax && lane.jobs.hasShare(j.tenant, textJobsMax) {
		return lane.refusal(retryAfter, "%d other requests wait for their texts to be embedded, which is the limit", lane.jobs.length)
	}

	line, at, turn := lane.jobs.of(j.tenant), 0, now
	for ; at < len(line) && !line[at].place.After(j.place); at++ {
		turn = line[at].end(turn, g.cores)
	}
	if j.behind = at > 0; j.behind && !j.deadline.IsZero() {
		wait, own := turn.Sub(now), j.duration(g.cores)
		wait += lane.workOfOthers(j.tenant, wait+own, g.cores)
		if allowed := time.Duration(textTimeShare * float64(j.deadline.Sub(now))); wait+own > allowed {
			return lane.tooLate(wait, own, own > allowed)
		}
	}

	lane.jobs.insert(j.tenant, at, j)
	for range min(len(j.Tokens), g.cores-g.texts.workers) {
		g.texts.workers++
		go g.work()
	}
	return nil
}

// workOfOthers returns how long the workers serve other tenants while they work for one tenant for
// the given time.
func (l *textLane) workOfOthers(tenant string, own time.Duration, cores int) (sum time.Duration) {
	for _, other := range l.jobs.turns {
		if other.tenant == tenant {
			continue
		}

		var work time.Duration
		for _, j := range other.items {
			work += j.Speed.of(j.lane, j.left) / time.Duration(cores)
		}
		sum += min(work, own)
	}
	return sum
}

// duration returns how long the workers need for the passes that have not begun.
func (j *textJob) duration(cores int) time.Duration {
	return j.Speed.of(j.lane, j.left) / time.Duration(min(cores, len(j.Tokens)-j.next))
}

// end returns when the job makes room for the next one, if its turn comes at the given time.
func (j *textJob) end(turn time.Time, cores int) time.Time {
	takes := j.Speed.of(j.lane, j.left) / time.Duration(cores)
	if !j.deadline.IsZero() {
		takes = min(takes, max(j.deadline.Sub(turn), 0))
	}
	return turn.Add(takes)
}

// tooLate refuses a job that would miss its deadline. tooLarge says that it would do so without any
// wait.
func (l *textLane) tooLate(wait, own time.Duration, tooLarge bool) error {
	advice := "retry later"
	if tooLarge {
		advice = "send fewer texts at a time, or raise the timeout"
	}
	return l.refusal(wait, "the request would miss its deadline, because its texts need about %v to be embedded, "+
		"and those of earlier requests %v: %s", own.Round(time.Millisecond), wait.Round(time.Millisecond), advice)
}

// withdraw removes a job from its lane, if it is still there.
func (g *Gate) withdraw(j *textJob) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.texts.lanes[j.lane].jobs.remove(j.tenant, j)
}

// work is a worker. It runs passes until no job waits.
func (g *Gate) work() {
	var pace yield.Pace
	step := func() {
		pace.Next()
		g.mu.Lock()
		j, pass := g.take(queryLane)
		g.mu.Unlock()
		if j != nil {
			g.run(j, pass, func() {})
		}
	}
	for {
		g.mu.Lock()
		j, pass := g.take(writeLane) // its first step serves a query
		if j == nil {
			j, pass = g.take(queryLane)
		}
		if j == nil {
			g.texts.workers--
			g.mu.Unlock()
			return
		}
		g.mu.Unlock()
		if j.lane == writeLane {
			g.run(j, pass, step)
		} else {
			g.run(j, pass, func() {})
			pace.Next()
		}
	}
}

// take returns the next pass of a lane, or nil if there is none. The caller holds g.mu.
func (g *Gate) take(of int) (j *textJob, pass int) {
	lane := &g.texts.lanes[of]
	for lane.jobs.length > 0 {
		j = lane.jobs.next()
		if j.next == 0 {
			// The estimate at the job's arrival may have been too low. Do not begin it in vain.
			j.began = time.Now()
			own := j.duration(g.cores)
			if j.behind && lane.jobs.length > 1 && !j.deadline.IsZero() && j.deadline.Sub(j.began) < own {
				lane.drain(j, lane.refusal(own, "the request has waited too long for the encoder to meet its deadline"))
				continue
			}
			lane.admitted.Inc()
		}
		pass = j.next
		j.next, j.left = j.next+1, j.left-j.Tokens[pass]
		j.passes.Add(1)
		lane.running++
		if j.next == len(j.Tokens) {
			lane.drain(j, nil)
		}
		return j, pass
	}
	return nil, 0
}

// drain removes a job, and tells its caller whether it was refused.
func (l *textLane) drain(j *textJob, refusal error) {
	j.drained <- refusal
	l.jobs.remove(j.tenant, j)
}

// run runs a pass. Its measured duration includes the queries and requests that it has yielded to,
// because the next passes will probably yield as much.
func (g *Gate) run(j *textJob, pass int, step func()) {
	defer j.passes.Done()
	began := time.Now()
	done := false
	j.passes.Do(func() { done = j.Run(pass, step) }) // a panic continues in Embed
	g.mu.Lock()
	defer g.mu.Unlock()
	g.texts.lanes[j.lane].running--
	if done {
		j.Speed.add(j.lane, j.Tokens[pass], time.Since(began))
	}
}
