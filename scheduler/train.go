package scheduler

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/examples"
)

// This file keeps the classifiers of each queue up to date. The leader trains them in the
// background, without the state's lock, and routes by the previous ones meanwhile. A classifier is
// derived from the agents and the examples, so it needs neither a row nor a command.
//
// Tasks with the same tags share one. A queue may have thousands of such scopes, so only those with
// tasks are trained.

const (
	// trainWaitMax is how long a request waits for classifiers. Then it goes on without them.
	trainWaitMax = 10 * time.Second
	// trainBackoff is the delay after training has failed, which means that the model is unreachable.
	trainBackoff = 10 * time.Second
	// New examples alone cause training only after trainPause times the duration of the last one. So
	// a queue that learns all the time takes a tenth of a core.
	trainPause = 9
	// modelBytesMax limits the classifiers of a queue. Beyond it, the least recently used ones go.
	modelBytesMax = 64 << 20
)

// trainings has the classifiers of a queue. The state's lock guards it.
type trainings struct {
	byScope map[examples.Scope]*training
	wanted  map[examples.Scope]struct{} // their classifiers may be missing or outdated
	restAt  int64                       // until when new examples cause no training
	retryAt int64                       // until when nothing causes training
}

func newTrainings() trainings {
	return trainings{byScope: map[examples.Scope]*training{}, wanted: map[examples.Scope]struct{}{}}
}

// training is the state of one classifier.
type training struct {
	model   *affinity.Model // nil: there is none yet
	source  source          // of model
	running *trainingRun    // nil: none
	usedAt  int64
}

// source identifies the data from which a model was trained.
type source struct {
	agents   affinity.Signature
	examples uint64
	embedder *textModel
}

type trainingRun struct {
	source source
	done   chan struct{}
	giveUp time.Time // from then on, no request waits for it
}

// freshness says which changes a caller wants to find in the classifier.
type freshness bool

const (
	withAgents   freshness = false // new trades; new examples may be missing
	withExamples freshness = true
)

func (t *task) scope() examples.Scope { return examples.ScopeOf(t.new.Tags) }

// want asks for the classifier of a task.
func (ts *trainings) want(t *task) {
	if len(t.new.Vector) > 0 {
		ts.wanted[t.scope()] = struct{}{}
	}
}

// modelOf returns the classifier of a scope, or nil.
func (ts *trainings) modelOf(scope examples.Scope, now int64) *affinity.Model {
	tr := ts.byScope[scope]
	if tr == nil {
		return nil
	}
	tr.usedAt = now
	return tr.model
}

// ranksByFit reports whether the queue's policy sends a task to the trade that fits it best.
func (q *queue) ranksByFit() bool {
	policy := q.config.Routing.Policy
	return policy == api.NearestThenLeastLoaded || policy == api.Nearest
}

// trainWanted calls train for the scopes that tasks have asked for.
func (d *dispatcher) trainWanted(q *queue) {
	for scope := range q.trainings.wanted {
		d.train(q, scope, withAgents)
	}
}

// train begins to train a classifier if that is due. It returns the run for which a caller must
// wait to get the wanted freshness, or nil. The state's lock must be held.
func (d *dispatcher) train(q *queue, scope examples.Scope, want freshness) *trainingRun {
	if d.closed || q.size == 0 || d.agentsOutdated(q.size) {
		return nil
	}

	ts, of, learned := &q.trainings, d.rosterOf(q, scope), q.examples.Of(scope)
	tr := ts.byScope[scope]
	wanted := source{agents: of.Signature(), examples: learned.Version(), embedder: d.state.models[q.size]}
	hasExamples, now := learned.Len() > 0, d.now()

	if !q.ranksByFit() || !of.Teachable(hasExamples) {
		delete(ts.byScope, scope)
		if tr != nil && tr.model != nil {
			d.rematch(q)
		}
		delete(ts.wanted, scope)
		return nil
	}

	if tr == nil {
		tr = &training{usedAt: now}
		ts.byScope[scope] = tr
	}
	if wanted == tr.source {
		delete(ts.wanted, scope)
		return nil
	}

	ts.wanted[scope] = struct{}{}
	if now < ts.retryAt || d.stop.Err() != nil {
		return nil
	}

	urgent := want == withExamples || wanted.agents != tr.source.agents
	if tr.running == nil && (urgent || now >= ts.restAt || d.manual) {
		tr.running = &trainingRun{source: wanted, done: make(chan struct{}), giveUp: time.Now().Add(trainWaitMax)}
		job := &trainingJob{trainingRun: tr.running, queue: q, scope: scope, training: tr, of: of, inputs: d.inputsOf(q, scope, tr)}
		d.background.Go(func() { service.Do(d.logger, func() { d.runTraining(job) }) })
	}
	if !urgent {
		return nil
	}
	return tr.running
}

// trainingJob has all that a run needs without the lock.
type trainingJob struct {
	*trainingRun
	queue    *queue
	scope    examples.Scope
	training *training
	of       *roster
	inputs   affinity.Training
}

func (d *dispatcher) inputsOf(q *queue, scope examples.Scope, tr *training) affinity.Training {
	inputs := affinity.Training{Learned: q.examples.Of(scope).All(), Embed: d.embed, Earlier: tr.model}
	if m := d.state.models[q.size]; m != nil {
		inputs.Floor = m.Floor
	}

	for i, e := range inputs.Learned {
		if d.state.outdates(q.size, e.TaskID, e.Text, e.Vector) {
			inputs.Learned[i] = &affinity.Learned{RoutingExample: e.RoutingExample}
		}
	}
	return inputs
}

// runTraining trains one classifier at a time. It takes the state's lock.
func (d *dispatcher) runTraining(job *trainingJob) {
	d.trainer <- struct{}{}
	defer func() { <-d.trainer }()

	began := time.Now()
	var model *affinity.Model
	err := service.Try(d.logger, func() (err error) {
		if model = d.equalModel(job); model == nil {
			model, err = job.of.Train(d.stop, job.inputs)
		}
		return err
	})

	d.state.Lock()
	defer d.state.Unlock()
	defer func() {
		close(job.done)
		job.training.running = nil
	}()
	d.trained(job, model, err)

	if !d.closed {
		job.queue.trainings.restAt = d.now() + trainPause*time.Since(began).Milliseconds()
	}
}

// equalModel returns the classifier of another scope with the same trades and no examples, or nil.
// It takes the state's lock.
func (d *dispatcher) equalModel(job *trainingJob) *affinity.Model {
	d.state.Lock()
	defer d.state.Unlock()
	if d.closed {
		return nil
	}

	for _, other := range job.queue.trainings.byScope {
		if other.source == job.source {
			return other.model
		}
	}
	return nil
}

// trained uses a new classifier, and ranks the agents again for the tasks that wait. It releases
// the state's lock meanwhile.
func (d *dispatcher) trained(job *trainingJob, model *affinity.Model, err error) {
	q, tr := job.queue, job.training
	if d.closed || job.source.embedder != d.state.models[q.size] || q.trainings.byScope[job.scope] != tr {
		return
	}
	if err != nil {
		q.trainings.retryAt = d.now() + trainBackoff.Milliseconds()
		if d.stop.Err() == nil {
			d.logger.Warn("cannot train the routing of a queue, which routes as before", "queue", q.name, "error", err)
		}
		return
	}

	if tr.source == job.source { // the run of another scope has done all this
		return
	}

	changed := q.trainings.adopt(job.source, model)
	q.rematches++
	q.trainings.evict(q.scopesInUse)

	var routed []*task
	for t := range q.oldest(math.MaxInt) {
		if t.routed && t.byVector() && changed[t.scope()] {
			routed = append(routed, t)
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
	d.wake.signal()
}

// adopt gives a classifier to all scopes that are waiting for it, and returns them. So their tasks
// are ranked again in one pass, and not once for each scope.
func (ts *trainings) adopt(from source, model *affinity.Model) map[examples.Scope]bool {
	changed := map[examples.Scope]bool{}
	for scope, tr := range ts.byScope {
		if tr.running != nil && tr.running.source == from {
			tr.model, tr.source, changed[scope] = model, from, true
		}
	}
	return changed
}

// scopesInUse returns the scopes of the ready tasks with vectors.
func (q *queue) scopesInUse() map[examples.Scope]bool {
	inUse := map[examples.Scope]bool{}
	for t := range q.oldest(math.MaxInt) {
		if t.byVector() {
			inUse[t.scope()] = true
		}
	}
	return inUse
}

// evict drops the least recently used classifiers until they fit into modelBytesMax. It keeps a
// classifier while a waiting task needs it.
func (ts *trainings) evict(scopesInUse func() map[examples.Scope]bool) {
	bytes, sharers := 0, map[*affinity.Model]int{}
	for _, tr := range ts.byScope {
		if sharers[tr.model]++; tr.model != nil && sharers[tr.model] == 1 {
			bytes += tr.model.Bytes()
		}
	}
	if bytes <= modelBytesMax && len(ts.byScope) <= scopesMax {
		return
	}

	inUse := scopesInUse()
	byUse := func(a, b examples.Scope) int { return cmp.Compare(ts.byScope[a].usedAt, ts.byScope[b].usedAt) }
	for _, scope := range slices.SortedFunc(maps.Keys(ts.byScope), byUse) {
		tr := ts.byScope[scope]
		if bytes <= modelBytesMax && len(ts.byScope) <= scopesMax {
			return
		}
		if inUse[scope] || tr.running != nil {
			continue
		}

		delete(ts.byScope, scope)
		if sharers[tr.model]--; tr.model != nil && sharers[tr.model] == 0 {
			bytes -= tr.model.Bytes()
		}
	}
}

// awaitTraining waits until the classifiers of some scopes are as fresh as wanted, but at most for
// trainWaitMax. The state's lock must be held. If awaitTraining has released it meanwhile, the
// result is true, and the dispatcher may be closed.
func (d *dispatcher) awaitTraining(ctx context.Context, q *queue, want freshness, scopes ...examples.Scope) (waited bool) {
	var giveUp time.Time
	for range 2 { // the first runs may have begun before the latest change
		var runs []*trainingRun
		for _, scope := range scopes {
			if run := d.train(q, scope, want); run != nil && time.Now().Before(run.giveUp) {
				runs = append(runs, run)
			}
		}
		if len(runs) == 0 || ctx.Err() != nil {
			break
		}

		if !waited {
			waited, giveUp = true, time.Now().Add(trainWaitMax)
		}
		d.state.Unlock()
		for _, run := range runs {
			run.await(ctx, giveUp)
		}
		d.state.Lock()
	}
	return waited
}

func (r *trainingRun) await(ctx context.Context, giveUp time.Time) {
	timer := time.NewTimer(min(time.Until(r.giveUp), time.Until(giveUp)))
	defer timer.Stop()

	select {
	case <-r.done:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// awaitWanted calls awaitTraining for the scopes that tasks have asked for. If an agent is given,
// it skips the scopes with tags that this agent lacks.
func (d *dispatcher) awaitWanted(ctx context.Context, q *queue, want freshness, only *agent) (waited bool) {
	var scopes []examples.Scope
	for scope := range q.trainings.wanted {
		if only == nil || only.missing(scope.Tags()) == "" {
			scopes = append(scopes, scope)
		}
	}
	return d.awaitTraining(ctx, q, want, scopes...)
}

// awaitExamples waits until the classifiers of a queue know its present examples. It takes the
// state's lock.
func (s *Scheduler) awaitExamples(ctx context.Context, queue string) {
	s.state.Lock()
	defer s.state.Unlock()
	l, q := s.leads.Load(), s.state.queues[queue]
	if l == nil || q == nil {
		return
	}

	for scope, tr := range q.trainings.byScope {
		if tr.source.examples != q.examples.Of(scope).Version() {
			q.trainings.wanted[scope] = struct{}{}
		}
	}
	l.dispatcher.awaitWanted(ctx, q, withExamples, nil)
}
