package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file submits tasks that refer to each other: all of them or none.

// submitRelated submits tasks that refer to each other: all of them or none.
func (s *Scheduler) submitRelated(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	g, err := s.prepareGraph(ctx, queue, tasks, api.TaskPath)
	if err != nil {
		return nil, err
	}

	kind := commands.CommandSubmitAll
	if len(g) > 1 {
		kind = commands.CommandSubmitGraph
	}
	results, err := s.submit(ctx, kind, g)
	if err != nil {
		return nil, err
	}

	commands.AsRequested(g, results)
	for i := range results {
		if refusal := results[i].Err; refusal != nil {
			return nil, fmt.Errorf("%w (%s)", refusal, api.TaskPath(i))
		}
	}
	return s.noteTruncated(queue, tasks, results), nil
}

// prepareGraph is like prepare, for tasks that are accepted together or not at all.
// describe names a task in errors.
func (s *Scheduler) prepareGraph(ctx context.Context, queue string, tasks []api.NewTask, describe func(int) string) (commands.Graph, error) {
	order, err := api.ParentsFirst(tasks, describe)
	if err != nil {
		return nil, err
	}

	// Group the tasks by their queues, with parents first.
	queueOf := make([]string, len(tasks))
	groups := map[string][]api.NewTask{}
	indexes := map[string][]int{} // of each group's tasks in the request
	for _, i := range order {
		name := cmp.Or(tasks[i].OtherQueue, queue)
		queueOf[i] = name
		groups[name] = append(groups[name], tasks[i])
		indexes[name] = append(indexes[name], i)
	}

	prepared := map[string]*commands.Submit{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		c, refused, err := s.prepare(ctx, name, groups[name])
		if err != nil {
			return nil, err
		}
		for i, refusal := range refused {
			if refusal != nil {
				return nil, fmt.Errorf("%w (%s)", refusal, describe(indexes[name][i]))
			}
		}
		prepared[name] = c
	}

	g := commands.Link(order, queueOf, prepared)
	if slices.ContainsFunc(g, func(c commands.Submit) bool { return c.InMemory != g[0].InMemory }) {
		return nil, api.Errorf(api.KindInvalid, "tasks: their queues differ in durability")
	}
	return g, nil
}

// submitAll adds all of the tasks to their queues, or none if one of them is refused. In that case,
// only the refused task has a result. Tasks can depend on earlier tasks of the same command.
func (x *tx) submitAll(g commands.Graph) (value any, refusal, err error) {
	total := 0
	for i := range g {
		total += len(g[i].Tasks)
	}
	results := make([]api.Submitted, total)

	earlier := newChecked()
	first := 0 // the index in results of the first task of g[i]
	for i := range g {
		config, refusal, err := x.configFor(&g[i])
		if refusal != nil || err != nil {
			return nil, refusal, err
		}

		at, refusal, err := x.checkTasks(&g[i], config, false, earlier)
		if err != nil {
			return nil, nil, err
		}
		if refusal != nil {
			results[first+at].Err = refusal
			return results, nil, nil
		}
		first += len(g[i].Tasks)
	}

	results = results[:0]
	for i := range g {
		submitted, refusal, err := x.submitChecked(&g[i])
		if refusal != nil || err != nil {
			return nil, refusal, err
		}
		results = append(results, submitted...)
	}
	return results, nil, nil
}

// submitChecked adds tasks that checkTasks has accepted. If a task is refused nevertheless, which
// is a bug, submitChecked logs that and goes on. An error would stop every replica, again and
// again.
func (x *tx) submitChecked(c *commands.Submit) (out []api.Submitted, refusal, err error) {
	q, refusal, err := x.queueFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}

	out = make([]api.Submitted, len(c.Tasks))
	for i := range c.Tasks {
		if out[i], err = x.submitOne(q, &c.Tasks[i], true); err != nil {
			return nil, nil, err
		}
		if out[i].Err != nil {
			x.s.logger.Error("a task was checked, and refused", "queue", c.Queue, "task", c.Tasks[i].ID, "error", out[i].Err)
			refusal = out[i].Err
		}
	}
	return out, refusal, nil
}

// checked is what checkTasks knows about the earlier tasks of a command.
type checked struct {
	ids    map[api.TaskID]api.TaskID // the ids that they will have
	queues map[string]*checkedQueue
}

// checkedQueue is what checkTasks knows about the earlier tasks for one queue.
type checkedQueue struct {
	size    int // of their vectors
	keys    map[[16]byte]*commands.Submission
	pending map[bool]int // how many of them will be delayed, and how many not
}

func newChecked() checked {
	return checked{map[api.TaskID]api.TaskID{}, map[string]*checkedQueue{}}
}

func (c checked) queue(name string) *checkedQueue {
	if c.queues[name] == nil {
		c.queues[name] = &checkedQueue{keys: map[[16]byte]*commands.Submission{}, pending: map[bool]int{}}
	}
	return c.queues[name]
}

// checkTasks checks tasks that will be submitted together, before any of them takes effect. The
// result at is the index of the refused task.
func (x *tx) checkTasks(c *commands.Submit, config api.QueueConfig, followUps bool, before checked) (at int, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		q = &queue{name: c.Queue, config: config}
	}

	for at := range c.Tasks {
		if x.exceeds(x.s.bounds.together) {
			return at, api.Errorf(api.KindTooLarge, "tasks: looking up their dependencies reads more than %d bytes: "+
				"submit fewer tasks together", x.s.bounds.together), nil
		}
		t := &c.Tasks[at]

		repeated, refusal, err := x.checkKey(q, t, before)
		if refusal != nil || err != nil {
			return at, refusal, err
		}
		if repeated {
			continue
		}

		if refusal := x.checkRoom(q, t, followUps, before.queue(q.name)); refusal != nil {
			return at, refusal, nil
		}
		if _, _, refusal, err := x.dependencies(q, t.Outside(before.ids)); refusal != nil || err != nil {
			return at, refusal, err
		}
		if refusal := x.s.shared.Check(t.New.StateRefs, x.now); refusal != nil {
			return at, refusal, nil
		}
	}
	return 0, nil, nil
}

// checkKey checks the idempotency key of a task, and notes the id that the task will have. repeated
// is true if an earlier command has submitted the task. Later tasks that depend on it then depend
// on the task of that command instead.
func (x *tx) checkKey(q *queue, t *commands.Submission, before checked) (repeated bool, refusal, err error) {
	keys := before.queue(q.name).keys
	twin := keys[t.Key] // an earlier task of this command with the same key
	if twin != nil && !commands.SameTask(twin.Fingerprint, t.Fingerprint) {
		return false, api.Refuse(api.KindUnprocessable, api.CodeKeyReused,
			"tasks: idempotency key %.80q is used for two tasks", t.New.IdempotencyKey), nil
	}
	if t.HasKey() {
		keys[t.Key] = t
	}

	earlier, err := x.earlierResult(q, t)
	switch {
	case err != nil:
		return false, nil, err
	case earlier != nil && earlier.Err != nil:
		return false, earlier.Err, nil
	case earlier != nil:
		before.ids[t.ID] = earlier.TaskID
	case twin != nil:
		before.ids[t.ID] = before.ids[twin.ID]
	default:
		before.ids[t.ID] = t.ID
	}
	return earlier != nil, nil, nil
}

// checkRoom refuses a task unless its queue can take it after the earlier tasks of the command.
func (x *tx) checkRoom(q *queue, t *commands.Submission, followUp bool, before *checkedQueue) (refusal error) {
	if n := len(t.New.Vector); n > 0 {
		if before.size != 0 && n != before.size {
			return api.Refuse(api.KindInvalid, api.CodeDimensionMismatch,
				"tasks: vectors of %d and of %d components for queue %q", before.size, n, q.name)
		}
		before.size = n
	}

	pending := 0
	if !followUp { // which needs no room
		delayed := x.delayed(&t.New)
		pending = before.pending[delayed]
		before.pending[delayed]++
	}

	victim, refusal := x.admit(q, t, pending, followUp)
	if victim != nil { // tasks that come together evict none
		return q.errFull(t.New.FairnessKey, 0, false)
	}
	return refusal
}
