package scheduler

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
)

// All replicas must do the same with the same command, even while a cluster is being upgraded. So a
// new version of the program applies commands by the old rules at first. When all nodes know the
// new rules, the leader proposes CommandSetRules, and every replica follows the new rules from that
// log entry on.
//
// Rules 0: The limits of a queue count all waiting tasks, and also apply to follow-up tasks. A
// redrive removes a task's dependencies. If max_in_flight is 0, there is no limit. Ended tasks are
// not indexed, and a purge does not check how long they have been kept. A task that is kept in
// memory alone can keep a state from expiring, but only on the node that has the task.
//
// Rules 1: Delayed tasks are counted apart from other waiting tasks, and follow-up tasks are always
// accepted. A redrive keeps the dependencies. If max_in_flight is 0, the queue is paused. Only
// references from durable tasks keep a state from expiring.
//
// Rules 2: There are the commands CommandSubmitAll, CommandChangeTasks and CommandWriteStates. The
// header of a task lists its earlier attempts.
//
// Rules 3: If a completed task submits a task with its own idempotency key, and the key is free
// after the completion, then tasks that refer to the new task depend on the new one. Before, they
// depended on the completed one. A task that fails for good after it was cancelled becomes
// cancelled. Before, it became failed. When a new leader is elected, the timeouts of running
// attempts begin again, like the leases.
//
// Rules 4: Ended tasks are also indexed by their type and by the index_fields of their queue, and
// there is CommandIndex. A purge keeps the tasks on which unfinished tasks depend, and can remove
// agents. A redrive skips a task that would have failed because of a dependency. A queue can be
// paused without losing its max_in_flight. Fingerprints of submissions depend on values, not bytes.
// A graph of tasks can span queues, and there is CommandSubmitGraph. An update of tasks
// can have format.Edits.
//
// Rules 5: A task has a limit on its releases and on its questions. An answer can name the attempt
// that has asked. The bytes that a command reads and writes are limited (see bounds.go). Keys of
// states can have their full length.
const newestRules = 5

// indexRules are the first rules that index ended tasks.
const indexRules = 1

// batchRules are the first rules with these commands.
const batchRules = 2

// attemptRules are the first rules that list the earlier attempts of a task.
const attemptRules = 2

// endingRules are the first rules that check follow-up tasks as if the completed task had ended.
const endingRules = 3

// cancelRules are the first rules by which a cancelled task cannot fail.
const cancelRules = 3

// timeoutRules are the first rules by which an election restarts timeouts.
const timeoutRules = 3

// termRules are the first rules that index tasks by type and by fields.
const termRules = 4

// parentRules are the first rules by which a purge and a redrive respect dependencies.
const parentRules = 4

// absenceRules are the first rules by which a purge can remove agents.
const absenceRules = 4

// pauseRules are the first rules that know QueueConfig.Paused.
const pauseRules = 4

// valueRules are the first rules by which all leaders compute fingerprints from values.
const valueRules = 4

// graphRules are the first rules by which a task can refer to one for another queue.
const graphRules = 4

// editRules are the first rules that know format.Edits.
const editRules = 4

// repeatRules are the first rules that limit releases and questions, and know GiveInput.Attempt.
const repeatRules = 5

// boundRules are the first rules that limit the bytes of a command.
const boundRules = 5

// follows returns an error unless all replicas follow the given rules.
func (s *Scheduler) follows(ctx context.Context, rules uint64) error {
	if err := s.elected(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rules < rules {
		return vectord.Refuse(vectord.KindUnsupported, vectord.CodeUpgrade,
			"this needs rules %d for tasks and rules %d are active: upgrade all nodes first, then the active rules change by themselves",
			rules, s.rules)
	}
	return nil
}

// renewRules proposes the newest rules if all nodes know them. If that fails, the driver tries
// again.
func (s *Scheduler) renewRules(l *leadership) {
	s.mu.Lock()
	current := s.rules
	s.mu.Unlock()
	if current == newestRules || s.o.Upgraded != nil && !s.o.Upgraded() {
		return
	}
	_, _ = s.log.Propose(l.stop, format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: newestRules}))
}

func (x *tx) setRules(c format.SetRules) (value any, refusal, err error) {
	s := x.s
	if c.Version > newestRules {
		return nil, nil, fmt.Errorf("rules %d for tasks, and this program knows them up to %d: start a newer vectord",
			c.Version, newestRules)
	}
	if c.Version <= s.rules {
		return nil, nil, nil
	}
	before := s.rules
	s.rules = c.Version
	x.saveCounter(counterRules, s.rules)
	if before == 0 {
		err = x.firstRules()
	}
	if before < termRules && s.rules >= termRules {
		for _, id := range slices.Sorted(maps.Keys(s.queueByID)) {
			q := s.queueByID[id]
			if q.durable() && q.endedTasks() > 0 && err == nil {
				q.unindexed = format.QueueKey(q.id)
				err = x.saveQueue(q)
			}
		}
	}
	return nil, nil, err
}

// firstRules converts queues and tasks from rules 0.
func (x *tx) firstRules() error {
	s := x.s
	s.states.CountMemory(false)
	for _, id := range slices.Sorted(maps.Keys(s.queueByID)) {
		q := s.queueByID[id]
		if q.config.MaxInFlight == 0 { // there was no limit
			q.config.MaxInFlight = vectord.MaxQueueTasks
		}
		q.follow(s.rules)
		if err := x.saveQueue(q); err != nil {
			return err
		}
	}
	return listing.IndexHeaders(x.batch)
}
