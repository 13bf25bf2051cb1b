package scheduler

import (
	"encoding/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file applies a submission: it admits each task, and adds it to its queue.

// submit adds tasks to a queue. A refused task does not affect the others. If the budget is used
// up, the last tasks get no result.
func (x *tx) submit(c *commands.Submit) (value any, refusal, err error) {
	q, refusal, err := x.queueFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}

	out := make([]api.Submitted, len(c.Tasks))
	for i := range c.Tasks {
		if i > 0 && x.exhausted() {
			return out[:i], nil, nil
		}
		if out[i], err = x.submitOne(q, &c.Tasks[i], false); err != nil {
			return nil, nil, err
		}
	}
	return out, nil, nil
}

// queueFor returns the queue that tasks are for, and creates it if it does not exist.
func (x *tx) queueFor(c *commands.Submit) (q *queue, refusal, err error) {
	config, refusal, err := x.configFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}

	if q := x.s.queues[c.Queue]; q != nil {
		return q, nil, nil
	}
	q, err = x.newQueue(c.Queue, config)
	return q, nil, err
}

// configFor returns the configuration of the queue that tasks are for. If the queue does not exist,
// it returns the configuration with which the queue would be created. It refuses the tasks if the
// queue was deleted or replaced since the command was proposed.
func (x *tx) configFor(c *commands.Submit) (config api.QueueConfig, refusal, err error) {
	if q := x.s.queues[c.Queue]; q != nil {
		config = q.config
	} else if len(c.Config) == 0 {
		return config, errNoQueue(c.Queue), nil
	} else if err := json.Unmarshal(c.Config, &config); err != nil {
		return config, nil, err
	}

	if durable := config.Durability != api.InMemory; durable != (x.batch != nil) {
		return config, api.Errorf(api.KindConflict,
			"the durability of queue %q has changed to %q meanwhile", c.Queue, config.Durability), nil
	}
	return config, nil, nil
}

// submitOne adds one task, or returns the refusal in Submitted.Err. A follow-up task is accepted
// even if the queue is full.
func (x *tx) submitOne(q *queue, c *commands.Submission, followUp bool) (api.Submitted, error) {
	earlier, err := x.earlierResult(q, c)
	if err != nil {
		return api.Submitted{}, err
	}
	if earlier != nil {
		return *earlier, nil
	}

	// Check everything before anything changes.
	victim, refusal := x.admit(q, c, 0, followUp)
	if refusal != nil {
		return api.Submitted{Err: refusal}, nil
	}
	open, failure, refusal, err := x.dependencies(q, &c.New)
	if refusal != nil || err != nil {
		return api.Submitted{Err: refusal}, err
	}
	if refusal := x.s.shared.Check(c.New.StateRefs, x.now); refusal != nil {
		return api.Submitted{Err: refusal}, nil
	}

	if victim != nil {
		evicted := &api.TaskError{Code: api.ErrorEvicted, Message: "made room for a task with a higher priority"}
		if err := x.end(victim, api.TaskFailed, evicted); err != nil {
			return api.Submitted{}, err
		}
		// The evicted task may be a dependency of the new one.
		if open, failure, _, err = x.dependencies(q, &c.New); err != nil {
			return api.Submitted{}, err
		}
	}

	if err := x.sizeQueue(q, len(c.New.Vector)); err != nil {
		return api.Submitted{}, err
	}
	t := x.addTask(q, c)
	if failure == nil {
		x.begin(t, open)
	} else {
		x.set(t, api.TaskBlocked)
		if err := x.end(t, api.TaskFailed, failure); err != nil {
			return api.Submitted{}, err
		}
	}

	result := api.Submitted{TaskID: t.id, Status: t.Status, Admission: api.AdmissionOK, Position: q.waiting(),
		Durable: q.durable()}
	if !q.roomFor(t.Status == api.TaskScheduled).fits(tenantOf(q.name, c.New.FairnessKey), 0, q.config.MaxDepth) {
		result.Admission = api.AdmissionBackpressure
		result.RetryAfterMS = retryAfterMillis
	}
	return result, nil
}

// addTask stores an accepted submission as a task that has no status yet.
func (x *tx) addTask(q *queue, c *commands.Submission) *task {
	t := x.newTask()
	t.id = c.ID
	t.queue = q
	t.size = int32(max(len(c.Body), len(c.New.Payload))) // tasks in memory have no Body
	t.Seq = x.number()
	t.Created = x.now
	t.setSubmission(&c.New)
	t.Work = c.Work

	x.s.tasks[t.id] = t
	x.s.refer(t)
	x.storeKey(q, c)
	if x.batch != nil {
		x.batch.PutRow(commands.TableBody, t.id[:], c.Body)
		x.s.spillSoon(t)
	}

	x.s.metrics.accepted()
	x.event(t, "submitted")
	return t
}

// delayed reports whether a new task will first wait for its run_at.
func (x *tx) delayed(n *api.NewTask) bool { return int64(n.RunAt) > x.now && len(n.DependsOn) == 0 }

// admit refuses a task that the queue cannot take. If victim is not nil, the caller must
// evict it to make room. pending is the number of tasks of the same command that will
// be submitted before this one.
func (x *tx) admit(q *queue, c *commands.Submission, pending int, followUp bool) (victim *task, refusal error) {
	if n := len(c.New.Vector); n > 0 && q.size > 0 && n != q.size {
		return nil, api.Refuse(api.KindInvalid, api.CodeDimensionMismatch,
			"vector of %d components, those of queue %q have %d", n, q.name, q.size)
	}

	delayed := x.delayed(&c.New)
	if followUp || q.takes(c.New.FairnessKey, pending+1, delayed) {
		return nil, nil
	}

	if q.config.DropPolicy == api.EvictLowest && pending == 0 && !delayed {
		if victim := q.victimFor(&c.New); victim != nil {
			return victim, nil
		}
	}
	return nil, q.errFull(c.New.FairnessKey, pending, delayed)
}

// dependencies returns the tasks that a new task must wait for. If one of them has already failed
// in a way that makes the new task fail at once, the second result is the new task's error.
func (x *tx) dependencies(q *queue, n *api.NewTask) (open []api.TaskID, failure *api.TaskError, refusal, err error) {
	for _, parent := range n.DependsOn {
		if p := x.s.tasks[parent]; p != nil {
			if q.durable() && !p.queue.durable() {
				return nil, nil, api.Errorf(api.KindInvalid, "depends_on: task %s is in memory only", parent), nil
			}
			open = append(open, parent)
			continue
		}

		status, err := x.outcome(parent)
		if err != nil {
			return nil, nil, nil, err
		}
		if status == 0 {
			return nil, nil, api.Refuse(api.KindNotFound, api.CodeTaskNotFound,
				"depends_on: there is no task %s", parent), nil
		}

		failsTask := status != api.TaskCompleted && !n.RunOnDependencyFailure
		if failsTask && failure == nil {
			failure = dependencyFailed(parent, status)
		}
	}
	return open, failure, nil, nil
}
