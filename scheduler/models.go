package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/examples"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// This file keeps the vectors of two embedding models from meeting in a queue.
//
// For each size of vectors, a reserved state says which model embeds texts, and since when. A
// leader writes it before it uses the first vector of another model. Vectors of earlier texts are
// then outdated. The leader embeds these texts again, and grants no task by an outdated vector
// meanwhile. It keeps the results in memory only, like its classifiers, so the rows never change.
//
// A queue can also get another size, for a model of that size. The leader then embeds the texts of
// its agents, examples and redriven tasks again in the same way.
//
// A leader that embeds no text never calls its model, so stored tasks flow while an endpoint is
// down.

const (
	// textModelKey, followed by a size, is the key of the reserved state with a textModel.
	textModelKey = "\x00routing-model/"
	// refreshBackoff is the delay after the model has failed to embed outdated texts.
	refreshBackoff = 2 * time.Second
)

// textModel is the model that makes the vectors of one size. It is immutable, and stored as JSON.
type textModel struct {
	Fingerprint api.ModelFingerprint `json:"fingerprint"`
	Since       int64                `json:"since"` // earlier texts may have vectors of another model
	Floor       float64              `json:"floor"` // see affinity.Floor
}

// outdates reports whether the vector of a task's text may come from another model than the one for
// a size.
func (s *state) outdates(size int, id api.TaskID, text string, vector []float32) bool {
	m := s.models[size]
	switch {
	case text == "" || size == 0:
		return false
	case len(vector) != size:
		return true
	case m == nil:
		return false
	}
	first := taskindex.SubmittedBy(m.Since - 1)
	return slices.Compare(id[:], first[:]) < 0
}

// followModel notes a change of a reserved state, if it has a textModel.
func (s *state) followModel(key string, value []byte) {
	suffix, ok := strings.CutPrefix(key, textModelKey)
	if !ok {
		return
	}
	m := new(textModel)
	if size, err := strconv.Atoi(suffix); err == nil && json.Unmarshal(value, m) == nil { // or else a leader writes it again
		s.models[size] = m
		s.listener.modelChanged(size)
	}
}

// embedFunc returns s.embed, or nil if there is no Embedder.
func (s *Scheduler) embedFunc() affinity.Embed {
	if s.o.Embedder == nil {
		return nil
	}
	return s.embed
}

// embed returns the vectors of texts, after it has made sure that the state knows their model.
func (s *Scheduler) embed(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error) {
	vectors, err := s.o.Embedder.Embed(ctx, texts, size, queries)
	if err != nil {
		return nil, err
	}
	size = affinity.SizeOf(vectors)
	fingerprint, err := s.o.Embedder.Fingerprint(ctx, size)
	if err == nil && !s.knowsModel(size, fingerprint) {
		err = s.storeModel(ctx, size, fingerprint)
	}
	return vectors, err
}

// read sets the vectors of tasks from their texts. They are all for one queue.
func (s *Scheduler) read(ctx context.Context, queue string, tasks []*api.NewTask) error {
	texts := make([]string, len(tasks))
	for i, n := range tasks {
		texts[i] = n.Text
	}

	vocabularyOf := func(i int) affinity.Vocabulary { return s.roster(queue, tasks[i].Tags).Vocabulary }
	readings, err := affinity.Read(ctx, texts, s.sizeIn(queue), s.embed, vocabularyOf)
	if err != nil {
		return err
	}

	for i, n := range tasks {
		n.Vector, n.Parts = readings[i].Vector, readings[i].Parts
	}
	return nil
}

// roster returns the agents of a queue that have some tags. It takes the state's lock.
func (s *Scheduler) roster(queue string, tags []string) *roster {
	s.state.Lock()
	defer s.state.Unlock()

	l, q := s.leads.Load(), s.state.queues[queue]
	if l == nil || q == nil {
		return &noAgents
	}
	return l.dispatcher.rosterOf(q, examples.ScopeOf(tags))
}

// truncates reports whether routing in a queue leaves out some of a text.
func (s *Scheduler) truncates(queue, text string) bool {
	if splits, skips := affinity.Splits(text); splits {
		return skips
	}
	return s.o.Embedder.Truncates(text, s.sizeIn(queue))
}

func (s *Scheduler) knowsModel(size int, f api.ModelFingerprint) bool {
	s.state.Lock()
	m := s.state.models[size]
	s.state.Unlock()
	return m != nil && m.Fingerprint.Matches(f, api.Cosine)
}

// storeModel writes the textModel for a size, unless another caller has done so meanwhile.
func (s *Scheduler) storeModel(ctx context.Context, size int, f api.ModelFingerprint) error {
	select {
	case s.storingModel <- struct{}{}:
		defer func() { <-s.storingModel }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.knowsModel(size, f) {
		return nil
	}
	floor, err := affinity.Floor(ctx, size, s.o.Embedder.Embed)
	if err != nil {
		return err
	}
	value, err := json.Marshal(textModel{Fingerprint: f, Since: s.now(), Floor: floor})
	if err == nil {
		_, err = s.PutReserved(ctx, textModelKey+strconv.Itoa(size), value, api.StateWrite{})
	}
	return err
}

// outdated has the agents and tasks whose vectors of one size the dispatcher must make again. It is
// replaced when the model changes.
type outdated struct {
	agents     []*agent      // they change together, so that no task sees a mix
	agentsDone chan struct{} // closed when agents is empty
	tasks      []*task       // some may have left their queue
	problem    error         // of the last attempt
}

// vectorState says whether a queued task can be routed by its vector.
type vectorState uint8

const (
	vectorCurrent  vectorState = iota
	vectorOutdated             // its text must be embedded again
	vectorRefused              // the new model refuses its text
)

// modelChanged lists the agents and the queued tasks that a model has made outdated.
func (d *dispatcher) modelChanged(size int) {
	d.listOutdatedAgents(size)
	for _, t := range d.state.tasks {
		if t.queue.size == size {
			t.refreshed = nil
		}
	}
	for _, q := range d.state.queues {
		if q.size != size {
			continue
		}
		q.trainings = newTrainings()
		for p := len(q.queued) - 1; p >= 0; p-- {
			for t := range q.queued[p].Values() {
				d.checkVector(t)
			}
		}
		d.rematch(q)
	}
	d.wakeRefresh.signal()
}

// listOutdatedAgents replaces d.outdated[size]. The new value has no tasks yet.
func (d *dispatcher) listOutdatedAgents(size int) {
	if before := d.outdated[size]; before != nil {
		before.endAgents()
	}
	o := &outdated{agentsDone: make(chan struct{})}
	d.outdated[size] = o
	for _, a := range d.state.agents {
		if d.state.outdatedAt(a, size) {
			o.agents = append(o.agents, a)
		}
	}
	if len(o.agents) == 0 {
		close(o.agentsDone)
	}
}

// outdatedAt reports whether the stored vectors of an agent's texts must be replaced by vectors of
// a size.
func (s *state) outdatedAt(a *agent, size int) bool {
	if a.removed.Load() || !slices.ContainsFunc(a.descriptions(), (*affinity.Description).Embedded) {
		return false
	}
	m := s.models[size]
	return s.neededSize(a) == size && (m != nil && a.registered < m.Since || sizeOf(&a.config, a.functionVectors) != size ||
		slices.ContainsFunc(a.descriptions(), func(d *affinity.Description) bool { return d.Misfits(size) }))
}

// neededSize returns the size of the vectors in an agent's queues. If they have none, or different
// ones, it returns the size of the agent's vectors.
func (s *state) neededSize(a *agent) (size int) {
	own := sizeOf(&a.config, a.functionVectors)
	for q := range s.queuesOf(a) {
		if size != 0 && q.size != 0 && q.size != size {
			return own
		}
		size = cmp.Or(size, q.size)
	}
	return cmp.Or(size, own)
}

// followSize lists the outdated agents and tasks of a queue whose size has changed.
func (d *dispatcher) followSize(q *queue) {
	before := q.followedSize
	q.followedSize = q.size
	switch {
	case q.size == before:
	case before != 0 || d.outdated[q.size] == nil:
		d.modelChanged(q.size)
	default: // a new queue has no tasks yet, and must not disturb the others of its size
		d.followMisfits(q)
	}
}

// followMisfits lists the agents of a queue that can now get vectors of its size.
func (d *dispatcher) followMisfits(q *queue) {
	if slices.ContainsFunc(d.misfits(q), func(a *agent) bool {
		return d.state.outdatedAt(a, q.size) && !slices.Contains(d.outdated[q.size].agents, a)
	}) {
		d.modelChanged(q.size)
	}
}

// misfits returns the agents of a queue whose texts have vectors of another size.
func (d *dispatcher) misfits(q *queue) []*agent { return d.registered().of(q.name).Misfits }

func errMisfit(a *agent) error {
	return api.Errorf(api.KindConflict,
		"agent %s serves queues with vectors of different sizes: give them the same routing.vector_size", a.id)
}

// endAgents empties the list of agents, and wakes the callers that wait for it.
func (o *outdated) endAgents() {
	if len(o.agents) > 0 {
		o.agents = nil
		close(o.agentsDone)
	}
}

// checkVector lists a queued task if its vector is outdated.
func (d *dispatcher) checkVector(t *task) {
	size := t.queue.size
	t.vectorState = vectorCurrent
	if t.byVector() && t.refreshed == nil && d.state.outdates(size, t.id, t.new.Text, t.new.Vector) {
		t.vectorState = vectorOutdated
		d.outdated[size].tasks = append(d.outdated[size].tasks, t)
		d.wakeRefresh.signal()
	}
}

// reading returns the vectors by which the dispatcher routes a task.
func (t *task) reading() affinity.Reading {
	if t.refreshed != nil {
		return *t.refreshed
	}
	return affinity.Reading{Vector: t.new.Vector, Parts: t.new.Parts}
}

// vector returns the vector of a task. Once a long text was compared with the agents, it
// returns the vector of the best part.
func (t *task) vector() []float32 {
	if t.Part != nil {
		return t.Part.Vector
	}
	return t.reading().Vector
}

// agentsOutdated reports whether some agents have outdated vectors of a size.
func (d *dispatcher) agentsOutdated(size int) bool {
	o := d.outdated[size]
	return o != nil && len(o.agents) > 0
}

// awaitsModel reports whether a task must wait until its text and the agents are embedded
// again.
func (d *dispatcher) awaitsModel(t *task) bool {
	return t.byVector() && (t.vectorState != vectorCurrent || d.agentsOutdated(t.queue.size) || len(d.misfits(t.queue)) > 0)
}

// explainModel returns why a task waits if awaitsModel is true. stuck says that it will wait until
// somebody acts.
func (d *dispatcher) explainModel(t *task) (reason string, stuck bool) {
	const changed = "the embedding model has changed, and "
	switch problem := d.outdated[t.queue.size].problem; {
	case t.vectorState == vectorRefused:
		return changed + "the new one refuses its text: reassign or cancel it", true
	case problem != nil:
		return changed + "the server cannot embed the texts again: " + problem.Error(), true
	case t.vectorState == vectorCurrent && !d.agentsOutdated(t.queue.size):
		return errMisfit(d.misfits(t.queue)[0]).Error(), true
	}
	return changed + "the server is embedding the texts again", false
}

// awaitAgents waits until no agent of a queue has outdated vectors, and returns an error if one
// cannot get new ones. It releases the state's lock meanwhile.
func (d *dispatcher) awaitAgents(ctx context.Context, q *queue) error {
	for !d.closed && d.agentsOutdated(q.size) {
		done := d.outdated[q.size].agentsDone
		d.state.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		case <-d.stop.Done():
		}
		d.state.Lock()
		if d.stop.Err() != nil {
			return errNotLeader()
		}
		if ctx.Err() != nil {
			return api.Errorf(api.KindTimeout, "the embedding model has changed, and the texts of the agents are not embedded again yet")
		}
	}
	if !d.closed && len(d.misfits(q)) > 0 {
		return errMisfit(d.misfits(q)[0])
	}
	return nil
}

// refresh embeds outdated texts until ctx ends. It takes the state's lock.
func (d *dispatcher) refresh(ctx context.Context) {
	for ctx.Err() == nil {
		progress, failed := d.refreshSome(ctx)
		wake, retry := d.wakeRefresh, (<-chan time.Time)(nil)
		if progress {
			continue
		} else if failed {
			wake, retry = nil, time.After(refreshBackoff)
		}
		select {
		case <-wake:
		case <-retry:
		case <-ctx.Done():
		}
	}
}

// refreshSome embeds, for each size, the texts of the outdated agents or of some outdated tasks. It
// takes the state's lock.
func (d *dispatcher) refreshSome(ctx context.Context) (progress, failed bool) {
	d.state.Lock()
	defer d.state.Unlock()
	for _, size := range slices.Collect(maps.Keys(d.outdated)) {
		o, some := d.outdated[size], d.refreshTasks
		switch {
		case len(o.agents) > 0:
			some = d.refreshAgents
		case len(o.tasks) == 0:
			continue
		}
		err := affinity.ErrNoModel
		if d.embed != nil {
			err = some(ctx, size, o)
		}
		if err != nil && o.problem == nil && ctx.Err() == nil {
			d.logger.Warn("the embedding model has changed, and tasks wait because their texts cannot be embedded again", "error", err)
		}
		o.problem, progress, failed = err, progress || err == nil, failed || err != nil
	}
	d.wake.signal()
	return progress, failed
}

// refreshAgents describes the outdated agents anew. It releases the state's lock meanwhile.
func (d *dispatcher) refreshAgents(ctx context.Context, size int, o *outdated) (err error) {
	agents := slices.DeleteFunc(slices.Clone(o.agents), func(a *agent) bool { return !d.state.outdatedAt(a, size) })
	configs, before := make([]api.AgentConfig, len(agents)), make([]*traits, len(agents))
	for i, a := range agents {
		configs[i], before[i] = a.config, a.traits.Load()
	}
	after := make([]traits, len(agents))
	d.state.unlocked(func() {
		for i := 0; i < len(agents) && err == nil; i++ {
			after[i] = *before[i]
			after[i].descriptions, err = affinity.DescribeAgain(ctx, agents[i].id, configs[i], before[i].made, size, d.embed)
			if api.KindOf(err) == api.KindUnprocessable {
				d.logger.Warn("the new embedding model refuses the texts of an agent: register it with other texts",
					"agent", agents[i].id, "error", err)
				after[i].descriptions, err = affinity.WithoutVectors(before[i].descriptions), nil
			}
		}
	})
	if err != nil || d.outdated[size] != o {
		return err
	}
	for i, a := range agents {
		a.traits.CompareAndSwap(before[i], &after[i]) // unless it has registered again
	}
	d.registry = nil
	o.endAgents()
	for _, q := range d.state.queues {
		if q.size == size {
			d.rematch(q)
		} else {
			d.followMisfits(q) // its size may have changed meanwhile
		}
	}
	return nil
}

// refreshTasks embeds the texts of the first outdated tasks. It releases the state's lock
// meanwhile.
func (d *dispatcher) refreshTasks(ctx context.Context, size int, o *outdated) error {
	n := min(len(o.tasks), affinity.EmbedBatch)
	var tasks []*task
	var texts []string
	var rosters []*roster
	for _, t := range o.tasks[:n] {
		if t.vectorState == vectorOutdated && t.Status == api.TaskQueued {
			tasks, texts = append(tasks, t), append(texts, t.new.Text)
			rosters = append(rosters, d.rosterOf(t.queue, t.scope()))
		}
	}
	var readings []affinity.Reading
	var err error
	d.state.unlocked(func() {
		readings, err = affinity.ReadEach(ctx, texts, size, d.embed, func(i int) affinity.Vocabulary { return rosters[i].Vocabulary })
	})
	if err != nil || d.outdated[size] != o {
		return err
	}
	clear(o.tasks[:n])
	o.tasks = o.tasks[n:]
	for i, t := range tasks {
		if t.queue.size != size { // it has changed meanwhile, and the task is listed again
			continue
		}
		t.refreshed, t.vectorState = &readings[i], vectorCurrent
		if t.refreshed.Vector == nil {
			t.refreshed, t.vectorState = nil, vectorRefused
		}
		if t.Queued() {
			t.routed = false
			t.queue.rematches++
			t.settle(d.now())
			d.markFresh(t)
		}
	}
	return nil
}
