package scheduler

import (
	"cmp"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// This file indexes ended tasks, and counts which of them the unfinished tasks need.

// children counts the unfinished tasks that depend on a task. Only the durable ones are the same on
// every replica.
type children struct{ durable, all int32 }

// refer is called for a task that begins to wait and still has its payload. It keeps the states and
// the tasks that the task needs from expiring.
func (s *state) refer(t *task) {
	t.terms, t.stale = taskindex.FieldTerms(t.queue.config.IndexFields, &t.new), false
	t.count(1) // only a loaded task already has a status
	s.shared.Refer(t.new.StateRefs, t.queue.durable())
	s.need(t, 1)
}

// release is the reverse of refer, for a task that has ended.
func (s *state) release(t *task) {
	s.shared.Release(t.new.StateRefs, t.queue.durable())
	s.need(t, -1)
}

func (s *state) need(t *task, change int32) {
	for _, parent := range t.new.DependsOn {
		s.needOne(parent, t, change)
	}
	s.joinRun(t, change)
	t.countVersion(int(change))
}

func (s *state) needOne(id api.TaskID, by *task, change int32) {
	n := s.needed[id]
	n.all += change
	if by.queue.durable() {
		n.durable += change
	}
	s.needed[id] = n
	if n.all == 0 {
		delete(s.needed, id)
		s.volatile.unspare(s, id)
	}
}

// deletedKeptSeconds is how long the tasks of a deleted queue are kept after their end. Clients
// that wait for a task need some time to learn why it has failed.
const deletedKeptSeconds = 60

// queueOrStandIn returns the queue with a number, or its stand-in if the queue was deleted. The
// caller is about to count a task in it, or knows that it has tasks.
func (s *state) queueOrStandIn(number uint32) *queue {
	q := cmp.Or(s.queueByID[number], s.deleted[number])
	if q == nil {
		q = &queue{id: number, config: api.DefaultQueueConfig(), unindexed: commands.QueueKey(number)}
		q.config.ResultTTLSeconds = deletedKeptSeconds
		s.deleted[number] = q
	}
	return q
}

// list adds a durable task that has ended to the indexes. If one command ends very many tasks,
// their terms might not fit into a batch, so the sweep indexes the queue again.
func (x *tx) list(t *task) (err error) {
	q, l := t.queue, taskindex.List{Queue: t.queue.id, Status: t.Status}
	if err := x.renewTerms(t); err != nil {
		return err
	}
	if len(q.config.IndexFields) > 0 {
		x.free -= int(t.size) // on some replicas, renewTerms has read the body
	}
	terms := taskindex.WithType(t.terms, t.new.Type)
	if x.terms += len(terms); x.terms > taskindex.CommandTermsMax && len(terms) > 0 {
		terms = nil
		err = x.indexAgain(q)
	}
	l.Put(x.batch, taskindex.Entry{ID: t.id, Ended: t.Updated}, terms)
	return err
}

// indexAgain makes the sweep index all ended tasks of a queue.
func (x *tx) indexAgain(q *queue) error {
	if slices.Equal(q.unindexed, commands.QueueKey(q.id)) {
		return nil
	}
	q.unindexed = commands.QueueKey(q.id)
	return x.saveQueue(q)
}

// unlist is the reverse of list. The caller has called leave.
func (x *tx) unlist(q *queue, id api.TaskID, status api.TaskStatus, n *api.NewTask) {
	terms := taskindex.FieldTerms(q.config.IndexFields, n)
	taskindex.List{Queue: q.id, Status: status}.Delete(x.batch, id, taskindex.WithType(terms, n.Type))
	q.byTerm.Add(-1, status, n.Type, terms)
	x.s.unlisted[id] = true
}

// reindex is called when the index_fields of a queue have changed. If the queue has many tasks, the
// sweep proposes further commands for them.
func (x *tx) reindex(q *queue) error {
	q.stale = nil
	q.byTerm.ForgetEnded()
	for _, tasks := range [...]map[api.TaskID]*task{x.s.tasks, x.s.ending, x.s.volatile.done} {
		for _, t := range tasks {
			if t.queue == q {
				t.stale, q.stale = true, append(q.stale, t)
			}
		}
	}
	if q.durable() {
		q.unindexed = taskindex.ForgetTerms(x.batch, q.id)
	}
	_, _, err := x.indexSome(commands.Index{Queue: q.name})
	return err
}

// indexSome continues to index a queue, and returns whether there is more to do. Replicas may
// differ in their stale tasks. They still write the same rows, because list renews the terms.
func (x *tx) indexSome(c commands.Index) (value any, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil || !q.indexing() {
		return false, nil, nil
	}

	read := 0
	for range taskindex.IndexBatch {
		if len(q.stale) == 0 || read >= x.s.bounds.command {
			break
		}
		read += int(q.stale[0].size)
		if err := x.renewTerms(q.stale[0]); err != nil {
			return nil, nil, err
		}
		q.stale[0] = nil
		q.stale = q.stale[1:]
	}

	if q.unindexed != nil {
		q.unindexed, err = taskindex.IndexSome(x.batch, q.unindexed, q.config.IndexFields, x.exhausted)
		if err != nil {
			return nil, nil, err
		}
		q.indexedAt = x.s.commits + 1
		err = x.saveQueue(q)
	}
	return q.indexing(), nil, err
}

func (q *queue) indexing() bool { return q.unindexed != nil || len(q.stale) > 0 }

// renewTerms computes the terms of a task again if they are stale.
func (x *tx) renewTerms(t *task) (err error) {
	if t.stale {
		n := t.new
		if len(t.queue.config.IndexFields) > 0 {
			n, err = x.body(t)
		}
		t.setTerms(&n)
	}
	return err
}

// setTerms computes the terms of a task from its whole body.
func (t *task) setTerms(n *api.NewTask) {
	t.unshare()
	t.count(-1)
	t.terms, t.stale = taskindex.FieldTerms(t.queue.config.IndexFields, n), false
	t.count(1)
}

// count adds a task to the lists or the counters for its status and terms if n is 1, and removes it
// if n is -1.
func (t *task) count(n int) {
	q := t.queue
	if t.Status == 0 {
		return
	}
	if t.Status.Terminal() {
		q.byTerm.Add(n, t.Status, t.new.Type, t.terms)
		return
	}

	labels := taskindex.Labels{Type: t.new.Type, Tenant: t.new.FairnessKey, Tags: t.new.Tags, Fields: t.terms}
	if t.Status != api.TaskRunning { // an agent has its own list of the tasks that it holds
		labels.Agent = t.Agent
	}

	if n > 0 {
		q.listed.Add(t.id, t.Status, &labels)
	} else {
		q.listed.Remove(t.id, t.Status, &labels)
	}
}
