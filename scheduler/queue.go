package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/examples"
	"github.com/vectord/vectord/scheduler/internal/sorted"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// queue is a queue of tasks. The state's lock guards it.
type queue struct {
	id           uint32
	name         string
	config       api.QueueConfig
	size         int     // components of its tasks' vectors; 0: not known yet
	unindexed    []byte  // see commands.QueueRow
	deleting     bool    // see commands.QueueRow
	delayedUntil int64   // see commands.QueueRow
	indexedAt    uint64  // readers see all rows that indexSome has written once state.commits reaches it
	stale        []*task // includes all tasks in memory whose terms are stale

	due, delayed room // the waiting tasks

	counts   counts // includes expired tasks until they are purged
	listed   taskindex.Unfinished
	byTerm   taskindex.Counts
	versions map[string]versionCount
	queued   [api.MaxPriority + 1]sorted.List[*task] // queued tasks by priority and seq

	examples examples.Queue
	runTimes movingMedian // milliseconds that the tasks took on this node

	*queueDispatch // nil unless this node leads
}

// counts are numbers of tasks by status.
type counts = [api.TaskCancelled + 1]int

func (q *queue) unfinishedTasks() int { return q.waiting() + q.counts[api.TaskRunning] }

func (q *queue) endedTasks() int {
	return q.counts[api.TaskCompleted] + q.counts[api.TaskFailed] + q.counts[api.TaskCancelled]
}

func (q *queue) durable() bool { return q.config.Durability != api.InMemory }

// reference returns the run time, in milliseconds, with which the load score compares the run times
// of agents. It is 0 if the queue configures no such run time and none of its tasks has completed
// yet.
func (q *queue) reference() float64 {
	if ms := q.config.Routing.LatencyReferenceMS; ms > 0 {
		return float64(ms)
	}
	return q.runTimes.value
}

// Put implements api.Queues.
func (s queuesAPI) Put(ctx context.Context, name string, config api.QueueConfig) error {
	return s.Patch(ctx, name, api.QueuePatch{Initial: &config, Replace: true})
}

// Pause implements api.Queues.
func (s queuesAPI) Pause(ctx context.Context, name string, paused bool) error {
	return s.Patch(ctx, name, api.QueuePatch{Settings: fmt.Appendf(nil, `{"paused":%t}`, paused)})
}

// Patch implements backend.Queues.
func (s queuesAPI) Patch(ctx context.Context, name string, p api.QueuePatch) error {
	if err := api.CheckName("queue", name); err != nil {
		if p.Initial == nil { // the patch creates no queue, and none has such a name
			return errNoQueue(name)
		}
		return err
	}
	if err := p.Check(); err != nil {
		return err
	}
	if err := s.state.checkVersionFor(&p); err != nil {
		return err
	}

	_, err := s.propose(ctx, commands.EncodeJSON(commands.CommandPutQueue, commands.PutQueue{Name: name, Patch: p}))
	return err
}

// putQueue merges a patch into the configuration that the queue has now, or creates the queue.
func (x *tx) putQueue(c commands.PutQueue) (value any, refusal, err error) {
	q := x.s.queues[c.Name]
	config, refusal := configAfter(c, q)
	if refusal == nil { // a leader of the first release may have proposed it
		refusal = x.s.checkVersionFor(&c.Patch)
	}
	if refusal != nil {
		return nil, refusal, nil
	}

	if q != nil {
		refusal, err = x.configureQueue(q, config)
		return nil, refusal, err
	}

	if len(x.s.queues) >= api.MaxQueues {
		return nil, api.Errorf(api.KindInvalid, "there are %d queues, which is the maximum", len(x.s.queues)), nil
	}
	_, err = x.newQueue(c.Name, config)
	return nil, nil, err
}

// checkVersionFor refuses settings that not all replicas know yet. It needs no lock.
func (s *state) checkVersionFor(p *api.QueuePatch) error {
	if s.keepsUnsettled() || !p.LimitsDeadLetters() {
		return nil
	}
	return api.Refuse(api.KindUnsupported, api.CodeUpgrade,
		"a limit on dead letters needs a later version of the log's commands: upgrade all nodes first")
}

// configAfter returns the valid configuration that a command gives to q, or the reason to refuse
// the command. q is nil if the queue does not exist.
func configAfter(c commands.PutQueue, q *queue) (api.QueueConfig, error) {
	var present *api.QueueConfig
	if q != nil {
		present = &q.config
	} else if c.Patch.Initial == nil {
		return api.QueueConfig{}, errNoQueue(c.Name)
	}

	config, err := c.Patch.Apply(present)
	if err != nil || len(config.IndexFields) == 0 {
		return config, err
	}
	return config, taskindex.CheckFields(config.IndexFields)
}

// configureQueue gives an existing queue a valid configuration.
func (x *tx) configureQueue(q *queue, config api.QueueConfig) (refusal, err error) {
	if q.config.Durability != config.Durability {
		return api.Errorf(api.KindConflict,
			"durability: queue %q is %q, which cannot be changed", q.name, q.config.Durability), nil
	}

	if size := config.Routing.VectorSize; size != 0 && size != q.size {
		if q.durable() && q.size != 0 && q.unfinishedTasks() > 0 {
			return api.Errorf(api.KindConflict,
				"routing.vector_size: the queue has tasks with vectors of %d components: let them finish, or cancel them", q.size), nil
		}
		q.size = size
	}

	sameIndexes := slices.Equal(q.config.IndexFields, config.IndexFields)
	q.config = config
	q.delayedUntil = 0
	x.s.changes++
	x.s.listener.queueChanged(q)

	if !sameIndexes {
		if err := x.reindex(q); err != nil {
			return nil, err
		}
	}
	return nil, x.saveQueue(q)
}

func (x *tx) newQueue(name string, config api.QueueConfig) (*queue, error) {
	q := &queue{id: x.s.nextQueue, name: name, config: config, size: config.Routing.VectorSize}
	x.s.addQueue(q)
	saveCounter(x.batch, counterQueues, uint64(q.id))
	return q, x.saveQueue(q)
}

func (s *state) addQueue(q *queue) {
	s.queues[q.name], s.queueByID[q.id] = q, q
	s.nextQueue = max(s.nextQueue, q.id+1)
	s.changes++
	s.listener.queueChanged(q)
}

// sizeQueue stores the size of a queue's vectors, unless the queue already has one.
func (x *tx) sizeQueue(q *queue, size int) error {
	if q.size != 0 || size == 0 {
		return nil
	}
	q.size = size
	x.s.changes++
	x.s.listener.queueChanged(q)
	return x.saveQueue(q)
}

func (x *tx) saveQueue(q *queue) error {
	size, delayedUntil := q.size, q.delayedUntil
	if !q.durable() { // both may come from tasks that only this node has
		size, delayedUntil = q.config.Routing.VectorSize, 0
	}
	row, err := json.Marshal(commands.QueueRow{ID: q.id, Name: q.name, Size: size, Config: q.config, Unindexed: q.unindexed,
		Deleting: q.deleting, DelayedUntil: delayedUntil})
	if err == nil && x.batch != nil {
		x.batch.PutRow(commands.TableQueue, commands.QueueKey(q.id), row)
	}
	return err
}

// sizeIn returns the vector size of the first of the queues whose vector size is known, or 0.
func (s *Scheduler) sizeIn(queues ...string) int {
	s.state.Lock()
	defer s.state.Unlock()
	for _, name := range queues {
		if q := s.state.queues[name]; q != nil && q.size > 0 {
			return q.size
		}
	}
	return 0
}

// Delete implements api.Queues.
func (s queuesAPI) Delete(ctx context.Context, name string, force bool) error {
	s.state.Lock()
	live := 0
	if q := s.state.queues[name]; q != nil {
		live = q.unfinishedTasks()
	}
	s.state.Unlock()
	if live > 0 && !force {
		return errNotEmpty(name, live)
	}
	_, err := s.propose(ctx, commands.EncodeJSON(commands.CommandDeleteQueue, commands.DeleteQueue{Name: name, Force: force}))
	return err
}

// deleteQueue deletes a queue. Its tasks fail, and are kept for deletedKeptSeconds.
func (x *tx) deleteQueue(c commands.DeleteQueue) (value any, refusal, err error) {
	q := x.s.queues[c.Name]
	if q == nil {
		return nil, errNoQueue(c.Name), nil
	}
	live := q.unfinishedTasks()
	// Check only durable tasks here, because other replicas do not have the tasks that are kept in
	// memory alone. Delete has already checked those.
	if live > 0 && !c.Force && q.durable() {
		return nil, errNotEmpty(c.Name, live), nil
	}
	if live > 0 && q.durable() {
		return nil, nil, x.beginDeletion(q)
	}
	ends := &tx{s: x.s, now: x.now} // only tasks in memory are left, which have no rows
	for _, t := range x.s.ordered(func(t *task) bool { return t.queue == q }) {
		if t.Status.Terminal() { // it failed together with an earlier task on which it depends
			continue
		}
		if err := ends.end(t, api.TaskFailed, &api.TaskError{Code: api.ErrorQueueDeleted}); err != nil {
			return nil, nil, err
		}
	}
	x.removeQueue(q)
	return nil, nil, nil
}

// beginDeletion adds the tasks of a queue to the backlog.
func (x *tx) beginDeletion(q *queue) error {
	q.deleting, x.s.deleting = true, q
	for _, t := range x.s.tasks {
		if t.queue == q {
			x.s.timers.set(t)
		}
	}

	if err := x.cascade(); err != nil {
		return err
	}
	if err := x.saveQueue(q); err != nil {
		return err
	}
	x.finishDeletion()
	return nil
}

// finishDeletion removes the queue that is being deleted if all of its tasks have ended.
func (x *tx) finishDeletion() {
	if q := x.s.deleting; q != nil && q.unfinishedTasks() == 0 {
		x.s.deleting = nil
		x.removeQueue(q)
	}
}

func (x *tx) removeQueue(q *queue) {
	x.forget(q, api.ExampleSelector{})
	delete(x.s.queues, q.name)
	delete(x.s.queueByID, q.id)
	if q.durable() && q.endedTasks() > 0 {
		x.s.queueOrStandIn(q.id).counts = q.counts
		taskindex.ForgetTerms(x.batch, q.id)
	}
	x.s.changes++
	x.s.listener.queueRemoved(q)
	if x.batch != nil {
		x.batch.DeleteRow(commands.TableQueue, commands.QueueKey(q.id))
	}
}

// Get implements api.Queues.
func (s queuesAPI) Get(_ context.Context, name string) (api.QueueInfo, error) {
	byQueue, err := s.count(&api.TaskScroll{Queue: name})
	s.state.Lock()
	defer s.state.Unlock()
	if q := s.state.queues[name]; q != nil && err == nil {
		return s.queueInfo(q, byQueue[q], s.state.activeAgents(s.now())[name]), nil
	}
	return api.QueueInfo{}, cmp.Or(err, errNoQueue(name))
}

// List implements api.Queues.
func (s queuesAPI) List(context.Context) ([]api.QueueInfo, error) {
	byQueue, err := s.count(&api.TaskScroll{})
	if err != nil {
		s.o.Logger.Warn("cannot leave expired tasks out of the counts of queues", "error", err)
	}
	s.state.Lock()
	defer s.state.Unlock()
	active := s.state.activeAgents(s.now())
	list := make([]api.QueueInfo, 0, len(s.state.queues))
	for _, q := range s.state.queues {
		list = append(list, s.queueInfo(q, byQueue[q], active[q.name]))
	}
	slices.SortFunc(list, func(a, b api.QueueInfo) int { return cmp.Compare(a.Name, b.Name) })
	return list, nil
}

// queueInfo describes a queue that has so many active agents of each version. If kept is nil, the
// counts include expired tasks.
func (s *Scheduler) queueInfo(q *queue, kept *counts, agents map[string]int) api.QueueInfo {
	info := api.QueueInfo{Name: q.name, Config: q.config, Counts: map[api.TaskStatus]int{}, Versions: versionsOf(q, agents)}
	for _, n := range agents {
		info.Agents += n
	}
	info.Config.Routing.VectorSize = q.size
	info.LearningLimit = q.examples.Limit()
	for status := api.TaskScheduled; status <= api.TaskCancelled; status++ {
		info.Counts[status] = cmp.Or(kept, &q.counts)[status]
	}
	now := s.now()
	info.OldestMS = s.oldestMillis(q, now)
	if u, err := q.letterUsage(s.state.store.Reader); err != nil {
		s.o.Logger.Warn("cannot read the size of dead letters", "queue", q.name, "error", err)
	} else {
		info.DeadLetterBytes, info.DeadLetterWarning = u.Bytes, u.warning(now)
	}
	if q.delayedUntil > now {
		info.DelayedUntil = api.Timestamp(q.delayedUntil)
	}
	if l := s.leads.Load(); l != nil {
		info.Stalled = l.dispatcher.stalledIn(q, now)
	}
	return info
}

// oldestMillis returns how long the oldest queued task has waited for an agent, or 0 if there is
// none. Without a dispatcher, it looks only at the first task of each priority.
func (s *Scheduler) oldestMillis(q *queue, now int64) (waited int64) {
	if s.leads.Load() != nil {
		if since, ok := q.ready.Oldest(); ok {
			waited = max(now-since, 0)
		}
		return waited
	}
	for p := range q.queued {
		if t, _ := q.queued[p].First(); t != nil {
			waited = max(waited, now-t.Updated)
		}
	}
	return waited
}
