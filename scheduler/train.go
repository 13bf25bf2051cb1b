package scheduler

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
)

// This file keeps the classifier of each queue up to date. The leader trains it in the background,
// without the state's lock, and routes by the previous one meanwhile. The classifier is derived
// from the agents and the examples, so it needs neither a row nor a command.

const (
	// trainWaitMax is how long a request waits for a classifier. Then it goes on without it.
	trainWaitMax = 10 * time.Second
	// trainBackoff is the delay after training has failed, which means that the model is unreachable.
	trainBackoff = 10 * time.Second
	// New examples alone cause training only after trainPause times the duration of the last one. So
	// a queue that learns all the time takes a tenth of a core.
	trainPause = 9
)

// training is the state of a queue's classifier. The state's lock guards it.
type training struct {
	model   *affinity.Model // nil: agents are ranked by their similarity
	source  source          // of model
	running *trainingRun    // nil: none
	restAt  int64           // until when new examples cause no training
	retryAt int64           // until when nothing causes training
}

// source identifies the data from which a model was trained.
type source struct {
	agents   affinity.Signature
	examples uint64
	embedder *textModel
}

type trainingRun struct {
	done   chan struct{}
	giveUp time.Time // from then on, no request waits for it
}

// freshness says which changes a caller wants to find in the classifier.
type freshness bool

const (
	withAgents   freshness = false // new trades; new examples may be missing
	withExamples freshness = true
)

// ranksByFit reports whether the queue's policy sends a task to the trade that fits it best.
func (q *queue) ranksByFit() bool {
	policy := q.config.Routing.Policy
	return policy == api.NearestThenLeastLoaded || policy == api.Nearest
}

// train begins to train the classifier of a queue if that is due. It returns the run for which a
// caller must wait to get the wanted freshness, or nil. The state's lock must be held.
func (d *dispatcher) train(q *queue, want freshness) *trainingRun {
	if d.closed || q.size == 0 || d.agentsOutdated(q.size) {
		return nil
	}
	tr, of := &q.training, d.registered().of(q.name)
	if !q.ranksByFit() || !of.Teachable(q.examples.Len()) {
		if tr.model != nil {
			tr.model, tr.source = nil, source{}
			d.rematch(q)
		}
		return nil
	}
	wanted, now := source{of.Signature(), q.examples.Version(), d.state.models[q.size]}, d.now()
	if wanted == tr.source || now < tr.retryAt || d.stop.Err() != nil {
		return nil
	}
	urgent := want == withExamples || wanted.agents != tr.source.agents
	if tr.running == nil && (urgent || now >= tr.restAt) {
		tr.running = &trainingRun{done: make(chan struct{}), giveUp: time.Now().Add(trainWaitMax)}
		learned, earlier := q.examples.All(), tr.model
		for i, e := range learned {
			if d.state.outdates(q.size, e.TaskID, e.Text, e.Vector) {
				learned[i] = &affinity.Learned{RoutingExample: e.RoutingExample}
			}
		}
		d.background.Go(func() {
			d.trainer <- struct{}{}
			defer func() { <-d.trainer }()
			began := time.Now()
			model, err := of.Train(d.stop, learned, d.embed, earlier)
			d.trained(q, tr, model, wanted, began, err)
		})
	}
	if !urgent {
		return nil
	}
	return tr.running
}

// trained ends a run. It ranks the agents again for the tasks that wait. It takes the state's lock.
func (d *dispatcher) trained(q *queue, tr *training, model *affinity.Model, from source, began time.Time, err error) {
	d.state.Lock()
	defer d.state.Unlock()
	defer func() {
		close(tr.running.done)
		tr.running = nil
	}()
	if d.closed || from.embedder != d.state.models[q.size] {
		return
	}
	if err != nil {
		tr.retryAt = d.now() + trainBackoff.Milliseconds()
		if d.stop.Err() == nil {
			d.logger.Warn("cannot train the routing of a queue, which routes as before", "queue", q.name, "error", err)
		}
		return
	}
	tr.model, tr.source = model, from
	q.rematches++
	var routed []*task
	for p := range q.queued {
		for t := range q.queued[p].Values() {
			if t.routed {
				routed = append(routed, t)
			}
		}
	}
	for tasks := range slices.Chunk(routed, routeBatch) {
		if d.stop.Err() != nil || !d.compareAll(q, tasks) {
			break // rematch has marked all tasks
		}
		for _, t := range tasks {
			if t.Queued() && len(q.pollers) > 0 {
				d.markFresh(t)
			}
		}
	}
	tr.restAt = d.now() + trainPause*time.Since(began).Milliseconds()
	d.wake.signal()
}

// awaitTraining waits until the classifier of a queue is as fresh as wanted, but at most for
// trainWaitMax. The state's lock must be held. If awaitTraining has released it meanwhile, the
// result is true, and the dispatcher may be closed.
func (d *dispatcher) awaitTraining(ctx context.Context, q *queue, want freshness) (waited bool) {
	for range 2 { // the first run may have begun before the latest change
		run := d.train(q, want)
		if run == nil || ctx.Err() != nil || !time.Now().Before(run.giveUp) {
			break
		}
		waited = true
		d.state.Unlock()
		timer := time.NewTimer(time.Until(run.giveUp))
		select {
		case <-run.done:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
		d.state.Lock()
	}
	return waited
}

// awaitTrainingOf calls awaitTraining for the queue with a name. It takes the state's lock.
func (s *Scheduler) awaitTrainingOf(ctx context.Context, queue string, want freshness) {
	s.state.Lock()
	defer s.state.Unlock()
	if l, q := s.leads.Load(), s.state.queues[queue]; l != nil && q != nil {
		l.dispatcher.awaitTraining(ctx, q, want)
	}
}
