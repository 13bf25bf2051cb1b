package flags

import (
	"context"
	"sync"
	"time"
)

// writeTimeout limits how long it may take to store a batch.
const writeTimeout = 5 * time.Second

// reports holds the outcomes that wait to be stored. While one batch of a flag is written, new
// outcomes are collected in the next batch. In this way, one write stores many reports, but a
// single report does not have to wait.
type reports struct {
	mu     sync.Mutex // guards byFlag, and the field gathering of all queues
	byFlag map[string]*queue
}

// queue has the reports for one flag.
type queue struct {
	gathering *batch        // the batch that collects outcomes; nil if there is none
	writing   chan struct{} // holds a value while a batch is written
}

type batch struct {
	totals map[outcomeKind]total
	done   chan struct{} // closed when err is set
	err    error
}

// add adds outcomes to the next batch of a flag, and returns when the function write has stored the
// batch. The caller that begins a batch also writes the batch, even if its own ctx ends, because
// other callers wait for the batch.
func (r *reports) add(ctx context.Context, flag string, totals map[outcomeKind]total,
	write func(context.Context, string, map[outcomeKind]total) error) error {
	q, b, first := r.gather(flag, totals)
	if !first {
		select {
		case <-b.done:
			return b.err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer close(b.done)
	q.writing <- struct{}{}
	defer func() { <-q.writing }()
	r.end(q)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeTimeout)
	defer cancel()
	b.err = write(ctx, flag, b.totals)
	return b.err
}

// gather adds outcomes to the batch q.gathering. It also reports whether these outcomes begin a new
// batch.
func (r *reports) gather(flag string, totals map[outcomeKind]total) (q *queue, b *batch, first bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q = r.byFlag[flag]
	if q == nil {
		q = &queue{writing: make(chan struct{}, 1)}
		r.byFlag[flag] = q
	}
	if q.gathering == nil {
		q.gathering = &batch{totals: totals, done: make(chan struct{})}
		return q, q.gathering, true
	}
	for kind, sum := range totals {
		q.gathering.totals[kind] = q.gathering.totals[kind].plus(sum)
	}
	return q, q.gathering, false
}

// end closes the batch q.gathering to further outcomes. The next report begins a new batch.
func (r *reports) end(q *queue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q.gathering = nil
}
