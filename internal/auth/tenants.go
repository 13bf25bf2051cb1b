package auth

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
)

// This file limits ownScheduler to one tenant. A task belongs to the tenant that its fairness key
// names, and the tenant of a run's first task may stop or delete the run. Each method here changes
// nothing for a token without a tenant.

// shows reports whether the token may read a task with this queue and fairness key.
func (o *ownScheduler) shows(queue, fairnessKey string) bool {
	return o.may(token.QueueRead, queue) && (o.tenant == "" || fairnessKey == o.tenant)
}

// checkRun returns an error unless the token may read the run of a task. A tenant's task may be
// one of many children in somebody else's run.
func (o *ownScheduler) checkRun(ctx context.Context, id api.TaskID) error {
	t, err := o.task(ctx, token.QueueRead, id)
	if err != nil || o.tenant == "" || t.RunID == (api.TaskID{}) {
		return err
	}
	first, err := o.all.Tasks().Get(ctx, t.RunID)
	if api.CodeOf(err) == api.CodeTaskNotFound || err == nil && first.FairnessKey != o.tenant {
		return forbidden("read a run that another one has begun")
	}
	return err
}

// stamped returns new tasks as the tenant's. Their idempotency keys begin with its name, so that
// tenants can choose the same keys.
func (o *ownScheduler) stamped(ctx context.Context, queue string, tasks []api.NewTask) ([]api.NewTask, error) {
	if o.tenant == "" {
		return tasks, nil
	}
	tasks = slices.Clone(tasks)
	for i := range tasks {
		t := &tasks[i]
		if t.FairnessKey = cmp.Or(t.FairnessKey, o.tenant); t.FairnessKey != o.tenant || t.FairnessWeight != 0 {
			return nil, forbidden("choose fairness_key or fairness_weight, leave them out")
		}
		if err := o.checkPriority(t.Priority); err != nil {
			return nil, err
		}
		if err := o.checkVector(ctx, cmp.Or(t.OtherQueue, queue), t.Vector); err != nil {
			return nil, err
		}

		if t.IdempotencyKey != "" {
			t.IdempotencyKey = o.tenant + "/" + t.IdempotencyKey // no tenant has a slash
		}
	}
	return tasks, nil
}

// checkPriority keeps a tenant from overtaking or evicting the tasks of others.
func (o *ownScheduler) checkPriority(priority *int) error {
	if o.tenant != "" && priority != nil && *priority > api.DefaultPriority {
		return forbidden("choose a priority above the default")
	}
	return nil
}

// checkVector keeps a tenant from setting the size of a queue's vectors for all others.
func (o *ownScheduler) checkVector(ctx context.Context, queue string, vector []float32) error {
	if len(vector) == 0 {
		return nil
	}
	if q, _ := o.all.Queues().Get(ctx, queue); q.Config.Routing.VectorSize == 0 { // the queue may not exist yet
		return forbidden("give a vector to a queue without routing.vector_size")
	}
	return nil
}

// hideOthers removes the numbers that count the tasks of all tenants.
func (o *ownScheduler) hideOthers(results []api.Submitted, err error) ([]api.Submitted, error) {
	if o.tenant != "" {
		for i := range results {
			results[i].Position = 0
		}
	}
	return results, err
}

// narrowed returns a filter of tasks that matches only the tenant's.
func (o *ownScheduler) narrowed(f *api.Filter) *api.Filter {
	if o.tenant == "" {
		return f
	}
	own := api.TenantTasks(o.tenant)
	if !f.Empty() {
		own.Must = append(own.Must, api.Condition{Filter: f})
	}
	return own
}

// share returns the info of a queue with the numbers of the tenant's own tasks. After an error, it
// has no numbers. A queue with many tasks needs fairness_key in its index_fields.
func (o *ownScheduler) share(ctx context.Context, q api.QueueInfo) (own api.QueueInfo, err error) {
	if o.tenant == "" {
		return q, nil
	}
	own = api.QueueInfo{Name: q.Name, Config: q.Config, Agents: q.Agents}
	counts := map[api.TaskStatus]int{}
	for status := range q.Counts {
		if counts[status], err = o.Tasks().Count(ctx, api.TaskScroll{Queue: q.Name, Status: []api.TaskStatus{status}}); err != nil {
			return own, err
		}
	}
	own.Counts = counts
	return own, nil
}

// cursor returns the cursor for a listing that has stopped at a task. If another tenant owns the
// task, the cursor loses the random half of its id, and then lies just before the task.
func (o *ownScheduler) cursor(ctx context.Context, last *api.TaskID) *api.TaskID {
	if last == nil || o.tenant == "" {
		return last
	}
	if t, err := o.all.Tasks().Get(ctx, *last); err == nil && t.FairnessKey == o.tenant {
		return last
	}
	blurred := *last
	copy(blurred[len(blurred)/2:], bytes.Repeat([]byte{0xff}, len(blurred)))
	return &blurred
}
