package replication

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/tracing"
)

// Defaults of StandaloneOptions.
const (
	DefaultBatchBytes   = 256 << 10
	DefaultBatchEntries = 4096
	DefaultQueueBytes   = 64 << 20
	DefaultInFlight     = 2
)

const (
	// proposalBytes is added to the size of each command, so that the queue's limit also holds for
	// empty commands.
	proposalBytes = 128
	// retryAfter is the shortest time that a refused client is told to wait. A full queue takes
	// some seconds to process, and HTTP gives the time in whole seconds.
	retryAfter = time.Second
)

// StandaloneOptions configure a Standalone. The zero value works.
type StandaloneOptions struct {
	BatchBytes   int                   // max bytes of commands applied together; a larger one goes alone; 0: DefaultBatchBytes
	BatchEntries int                   // max entries applied together; 0: DefaultBatchEntries
	QueueBytes   int                   // max bytes of waiting commands, and of one command; 0: DefaultQueueBytes
	Batching     func() bool           // whether several entries may be applied together; called for each batch, must not block; nil: always
	InFlight     int                   // max batches being applied or waiting for the disk; 0: DefaultInFlight
	Now          func() time.Time      // nil: a Clock that continues after the last entry
	Registerer   prometheus.Registerer // of the metrics; nil: none
	// Fatal is called once, with the first error of the Applier, and should not return. nil logs
	// the error and exits with status 1. If Fatal does return, all waiting and all later proposals
	// get an error.
	Fatal func(error)
}

func (o StandaloneOptions) withDefaults() StandaloneOptions {
	defaults := []struct {
		field *int
		value int
	}{
		{&o.BatchBytes, DefaultBatchBytes},
		{&o.BatchEntries, DefaultBatchEntries},
		{&o.QueueBytes, DefaultQueueBytes},
		{&o.InFlight, DefaultInFlight},
	}
	for _, d := range defaults {
		if *d.field <= 0 {
			*d.field = d.value
		}
	}
	if o.Fatal == nil {
		o.Fatal = func(err error) {
			slog.Error("stopping: a log entry could not be applied", "err", err)
			os.Exit(1)
		}
	}
	return o
}

// Clock returns a clock for the log's times. It starts at the given time, in milliseconds since the
// Unix epoch, or at the current time if that is later. It never goes back or jumps, even if the
// machine's clock is set. So whatever is measured in the log's time, such as a lease, lasts as long
// as intended.
func Clock(last int64) func() time.Time {
	start := time.Now()
	base := start.Round(0)
	if after := time.UnixMilli(last); after.After(base) {
		base = after
	}
	return func() time.Time { return base.Add(time.Since(start)) }
}

// Standalone is the Log of a single node. It has no log file: the Applier's atomic, durable commit
// is the log. All groups share one Standalone.
//
// Two goroutines do the work. One takes waiting proposals, up to the limits of a batch, and applies
// them. The other waits until the disk has the batch, and answers the proposals. While one batch is
// being synced, the next is applied and further proposals gather. So batches grow by themselves
// under load and on slow disks, and a proposal to an idle log never waits for others.
type Standalone struct {
	applier Applier
	o       StandaloneOptions
	metrics metrics
	pending chan batch    // applied but not yet durable, in order; never full
	done    chan struct{} // closed when both goroutines have ended

	mu         sync.Mutex // guards the fields below
	work       sync.Cond  // wakes the applying goroutine when one of the next three fields changes
	queue      queue
	inFlight   int // Invariant: 0 <= inFlight <= o.InFlight
	closed     bool
	failed     error // once set, nothing is acknowledged any more
	lastIndex  uint64
	lastMillis int64

	takenBytes, takenProposals int       // of the batches in flight
	respondedAt                time.Time // when the last batch was durable
	perByte, perProposal       float64   // nanoseconds that the log needs, as moving averages
}

var _ Log = (*Standalone)(nil)

// proposal is a command or a barrier that waits for its outcome.
type proposal struct {
	group   uint32
	command []byte
	barrier bool
	index   uint64       // of the last entry before a barrier; set when the barrier is taken from the queue
	outcome chan outcome // buffered, so that answering never blocks
	next    *proposal
	taken   bool // it is in a batch and cannot be withdrawn; guarded by the log's mu
	left    bool // the caller has stopped waiting; guarded by the log's mu
}

type outcome struct {
	result logentry.Result
	err    error
	steps  steps // for traces
}

// steps says when a command left the queue, was applied, and was on disk.
type steps struct{ taken, applied, durable time.Time }

func (p *proposal) size() int { return len(p.command) + proposalBytes }

// queue is a list of proposals in order.
type queue struct {
	first, last *proposal
	length      int
	bytes       int // the sum of their sizes
}

func (q *queue) push(p *proposal) {
	if q.first == nil {
		q.first = p
	} else {
		q.last.next = p
	}
	q.last = p
	q.length++
	q.bytes += p.size()
}

func (q *queue) pop() *proposal {
	p := q.first
	q.first, p.next = p.next, nil
	q.length--
	q.bytes -= p.size()
	return p
}

// batch is a group of proposals that are applied together and then made durable together.
type batch struct {
	proposals []*proposal
	entries   []logentry.Entry // of the proposals that are not barriers
	results   []logentry.Result
	durable   func() error // nil if there are no entries
	steps     steps
	bytes     int // of the proposals
}

// NewStandalone returns a log that continues after the last entry that the Applier has applied.
// That entry has the index lastIndex and the time lastTime, in milliseconds since the Unix epoch.
// The caller closes the log.
func NewStandalone(a Applier, lastIndex uint64, lastTime int64, o StandaloneOptions) *Standalone {
	o = o.withDefaults()
	if o.Now == nil {
		o.Now = Clock(lastTime)
	}
	l := &Standalone{
		applier:    a,
		o:          o,
		pending:    make(chan batch, o.InFlight),
		done:       make(chan struct{}),
		lastIndex:  lastIndex,
		lastMillis: lastTime,
	}
	l.work.L = &l.mu
	l.metrics = newMetrics(o.Registerer, l.queueBytes)
	go l.applyBatches()
	go l.respondToBatches()
	return l
}

// Propose implements Log.
func (l *Standalone) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	return l.wait(ctx, &proposal{group: group, command: command})
}

// Barrier implements Log.
func (l *Standalone) Barrier(ctx context.Context) (uint64, error) {
	result, err := l.wait(ctx, &proposal{barrier: true})
	return result.Index, err
}

// Close implements Log.
func (l *Standalone) Close() error {
	l.mu.Lock()
	l.closed = true
	l.work.Signal()
	l.mu.Unlock()
	<-l.done
	return nil
}

// wait puts p in the queue and returns its outcome.
func (l *Standalone) wait(ctx context.Context, p *proposal) (logentry.Result, error) {
	if err := ctx.Err(); err != nil {
		return logentry.Result{}, effect.NotAccepted(err)
	}
	queued := time.Now()
	p.outcome = make(chan outcome, 1)
	if err := l.accept(ctx, p); err != nil {
		return logentry.Result{}, err
	}
	select {
	case o := <-p.outcome:
		tracing.Record(ctx, "wait for the log", queued, o.steps.taken)
		tracing.Record(ctx, "apply to the shard", o.steps.taken, o.steps.applied)
		tracing.Record(ctx, "sync to disk", o.steps.applied, o.steps.durable)
		return o.result, o.err
	case <-ctx.Done():
	}
	if l.leave(p) {
		return logentry.Result{}, effect.NotAccepted(ctx.Err())
	}
	return logentry.Result{}, effect.Unknown(api.KindTimeout, ctx.Err())
}

// leave withdraws p from the queue. If the Applier may already have p, leave returns false instead.
func (l *Standalone) leave(p *proposal) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	p.left = !p.taken
	return p.left
}

// accept puts p in the queue, or returns why it cannot.
func (l *Standalone) accept(ctx context.Context, p *proposal) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.failed != nil:
		return l.failed
	case l.closed:
		return api.Errorf(api.KindClosed, "the server is shutting down")
	case p.size() > l.o.QueueBytes:
		return api.Errorf(api.KindTooLarge, "command of %d bytes, at most %d are accepted",
			len(p.command), l.o.QueueBytes-proposalBytes)
	case l.queue.bytes+p.size() > l.o.QueueBytes:
		l.metrics.refused.Inc()
		return &api.Error{
			Kind:       api.KindOverloaded,
			Text:       fmt.Sprintf("%d bytes of writes are waiting, at most %d may", l.queue.bytes, l.o.QueueBytes),
			RetryAfter: retryAfter,
		}
	}
	wait := l.expectedWait(p)
	if deadline, ok := ctx.Deadline(); ok && l.queue.first != nil && time.Until(deadline) < wait {
		l.metrics.refused.Inc()
		return &api.Error{
			Kind: api.KindOverloaded,
			Text: fmt.Sprintf("the waiting writes take %v, so this one would miss its deadline",
				wait.Round(time.Millisecond)),
			RetryAfter: max(wait, retryAfter),
		}
	}
	l.queue.push(p)
	l.work.Signal()
	return nil
}

// expectedWait returns how long p would take if it joined the queue. The caller holds l.mu.
//
// Small writes spend their time on the sync, so their time per byte is far too high for a large
// one. Likewise, the time per write of large ones is too high for small ones. The lower estimate
// counts.
func (l *Standalone) expectedWait(p *proposal) time.Duration {
	return time.Duration(min(
		l.perByte*float64(l.takenBytes+l.queue.bytes+p.size()),
		l.perProposal*float64(l.takenProposals+l.queue.length+1)))
}

// applyBatches is the goroutine that applies batches.
func (l *Standalone) applyBatches() {
	defer close(l.pending)
	for {
		b, ok := l.take()
		if !ok {
			return
		}
		if err := l.apply(&b); err != nil {
			l.fail(err)
		}
		b.steps.applied = time.Now()
		l.pending <- b
	}
}

// respondToBatches is the goroutine that waits for the disk and responds to proposals.
func (l *Standalone) respondToBatches() {
	defer close(l.done)
	for b := range l.pending {
		if b.durable != nil && l.failure() == nil {
			if err := b.durable(); err != nil {
				l.fail(fmt.Errorf("make entries %d to %d durable: %w", b.entries[0].Index,
					b.entries[len(b.entries)-1].Index, err))
			}
		}
		l.respond(b)
	}
}

// take waits until there are proposals and fewer than InFlight batches in flight. Then it takes as
// many proposals from the queue as fit in a batch. It reports false once the log is closed and the
// queue is empty.
func (l *Standalone) take() (batch, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.queue.first == nil || l.inFlight == l.o.InFlight {
		if l.closed && l.queue.first == nil {
			return batch{}, false
		}
		l.work.Wait()
	}
	l.inFlight++
	l.lastMillis = max(l.lastMillis, l.o.Now().UnixMilli())
	b := batch{steps: steps{taken: time.Now()}}
	bytes, most := 0, l.o.BatchEntries
	if l.o.Batching != nil && !l.o.Batching() {
		most = 1
	}
	for l.queue.first != nil && len(b.proposals) < most {
		bytes += len(l.queue.first.command)
		if bytes > l.o.BatchBytes && len(b.proposals) > 0 {
			break
		}
		p := l.queue.pop()
		if p.left {
			continue
		}
		p.taken = true
		b.bytes += p.size()
		b.proposals = append(b.proposals, p)
		if p.barrier {
			p.index = l.lastIndex
			continue
		}
		l.lastIndex++
		b.entries = append(b.entries, logentry.Entry{
			Group: p.group, Index: l.lastIndex, Time: l.lastMillis, Command: p.command,
		})
	}
	l.takenBytes += b.bytes
	l.takenProposals += len(b.proposals)
	return b, true
}

// apply applies the entries of b. A batch of barriers has none.
func (l *Standalone) apply(b *batch) error {
	if len(b.entries) == 0 || l.failure() != nil {
		return nil
	}
	results, durable, err := l.applier.Apply(b.entries)
	first, last := b.entries[0].Index, b.entries[len(b.entries)-1].Index
	switch {
	case err != nil:
		return fmt.Errorf("apply entries %d to %d: %w", first, last, err)
	case len(results) != len(b.entries):
		return fmt.Errorf("apply entries %d to %d: got %d results", first, last, len(results))
	}
	b.results, b.durable = results, durable
	return nil
}

// respond delivers the outcomes of a durable batch, which is then no longer in flight. It holds the
// lock, so that nothing is acknowledged after the method fail has run.
func (l *Standalone) respond(b batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight--
	l.work.Signal()
	if l.failed != nil {
		for _, p := range b.proposals {
			p.outcome <- outcome{err: l.failed}
		}
		return
	}
	b.steps.durable = time.Now()
	results := b.results
	for _, p := range b.proposals {
		if p.barrier {
			p.outcome <- outcome{result: logentry.Result{Index: p.index}}
			continue
		}
		p.outcome <- outcome{result: results[0], steps: b.steps}
		results = results[1:]
	}
	l.takenBytes -= b.bytes
	l.takenProposals -= len(b.proposals)
	begun := b.steps.taken
	if l.respondedAt.After(begun) {
		begun = l.respondedAt // until then, the log was busy with the previous batch
	}
	l.respondedAt = b.steps.durable
	if b.bytes > 0 {
		const weight = 8 // the last batch counts for one eighth
		took := float64(l.respondedAt.Sub(begun))
		l.perByte += (took/float64(b.bytes) - l.perByte) / weight
		l.perProposal += (took/float64(len(b.proposals)) - l.perProposal) / weight
	}
	if len(b.entries) > 0 {
		l.metrics.batchEntries.Observe(float64(len(b.entries)))
		l.metrics.commitSeconds.Observe(b.steps.durable.Sub(b.steps.taken).Seconds())
	}
}

// fail stops the log. Proposals in the queue get the error here, and those in flight get it from
// the method respond.
func (l *Standalone) fail(err error) {
	l.mu.Lock()
	if l.failed != nil {
		l.mu.Unlock()
		return
	}
	l.failed = fmt.Errorf("the log has failed: %w", err)
	l.mu.Unlock()

	l.o.Fatal(err)

	l.mu.Lock()
	defer l.mu.Unlock()
	for l.queue.first != nil {
		l.queue.pop().outcome <- outcome{err: l.failed}
	}
}

func (l *Standalone) failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

func (l *Standalone) queueBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queue.bytes
}
