package auth

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file limits the calls about tasks to the queues of a token.

func (o ownTasks) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	tasks, err := o.admit(ctx, queue, tasks)
	if err != nil {
		return nil, err
	}

	return o.hideOthers(o.all.Tasks().Submit(ctx, queue, tasks))
}

// SubmitEach refuses only those tasks that the token does not permit.
func (o ownTasks) SubmitEach(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if err := o.check(token.QueueSubmit, queue); err != nil {
		return nil, err
	}

	results := make([]api.Submitted, len(tasks))
	var permitted []api.NewTask
	var positions []int
	for i := range tasks {
		admitted, err := o.admit(ctx, queue, tasks[i:i+1])
		if err != nil {
			results[i].Err = err
			continue
		}
		permitted = append(permitted, admitted...)
		positions = append(positions, i)
	}
	if len(permitted) == 0 {
		return results, nil
	}

	submitted, err := o.all.Tasks().SubmitEach(ctx, queue, permitted)
	for i := range submitted {
		results[positions[i]] = submitted[i]
	}
	return o.hideOthers(results, err)
}

// admit checks new tasks, and returns them as they are submitted.
func (o ownTasks) admit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.NewTask, error) {
	if err := o.checkNew(ctx, queue, tasks); err != nil {
		return nil, err
	}
	return o.stamped(ctx, queue, tasks)
}

// checkNew checks whether the token permits to submit tasks to a queue. The new tasks must not
// depend on tasks that the token does not permit to read, because an agent also gets the results of
// the tasks that its task depends on.
func (o ownTasks) checkNew(ctx context.Context, queue string, tasks []api.NewTask) error {
	if err := o.check(token.QueueSubmit, queue); err != nil {
		return err
	}
	for i := range tasks {
		if err := o.check(token.QueueSubmit, cmp.Or(tasks[i].OtherQueue, queue)); err != nil {
			return err
		}
		for _, id := range tasks[i].DependsOn {
			if _, err := o.task(ctx, token.QueueRead, id); err != nil {
				return fmt.Errorf("depends_on: %w", err)
			}
		}
		if len(tasks[i].StateRefs) > 0 {
			return forbidden("use states, leave state_refs out")
		}
	}
	return nil
}

func (o ownTasks) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	if r.Queue != "" {
		if err := o.check(token.QueueWork, r.Queue); err != nil {
			return nil, err
		}
	}
	if _, err := o.agent(ctx, token.QueueWork, r.AgentID); err != nil {
		return nil, err
	}

	leased, err := o.all.Tasks().Lease(ctx, r)
	if err != nil {
		return nil, err
	}

	own := make([]api.Task, 0, len(leased))
	var others []api.TaskCall
	for _, t := range leased {
		if !o.may(token.QueueWork, t.Queue) { // the agent got other queues while the request waited
			others = append(others, api.TaskCall{Kind: api.CallRelease, ID: t.ID, LeaseID: t.LeaseID})
			continue
		}
		t.Parents = slices.DeleteFunc(t.Parents, func(p api.Parent) bool {
			_, err := o.task(ctx, token.QueueRead, p.TaskID)
			return err != nil
		})
		own = append(own, t)
	}

	if len(others) > 0 {
		_, err = o.all.Tasks().Call(ctx, others)
	}
	return own, err
}

// Call refuses only those calls that the token does not permit. It does not check whether the
// caller may write to the collections that a completion changes. The packages that decode
// completions, such as package server, check this.
func (o ownTasks) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	out := make([]api.CallOutcome, len(calls))
	var permitted []api.TaskCall
	var positions []int
	for i := range calls {
		if out[i].Err = o.checkCall(ctx, &calls[i]); out[i].Err == nil {
			permitted, positions = append(permitted, calls[i]), append(positions, i)
		}
	}
	if len(permitted) == 0 && len(calls) > 0 {
		return out, nil
	}

	outcomes, err := o.all.Tasks().Call(o.within(ctx, token.QueueRead), permitted)
	if err != nil {
		return nil, err
	}
	for i, at := range positions {
		out[at] = outcomes[i]
	}
	return out, nil
}

func (o ownTasks) CallOne(ctx context.Context, call api.TaskCall) (api.CallOutcome, error) {
	return backend.OnlyOutcome(o.Call(ctx, []api.TaskCall{call}))
}

func (o ownTasks) checkCall(ctx context.Context, c *api.TaskCall) error {
	t, err := o.task(ctx, token.QueueWork, c.ID)
	if err != nil {
		return err
	}
	for i := range c.Steps {
		if child := c.Steps[i].Task; child != nil {
			if err := o.checkNew(ctx, cmp.Or(child.OtherQueue, t.Queue), []api.NewTask{*child}); err != nil {
				return err
			}
		}
	}
	for queue, tasks := range c.Effects.Tasks {
		if err := o.checkNew(ctx, queue, tasks); err != nil {
			return err
		}
	}
	return nil
}

func (o ownTasks) Cancel(ctx context.Context, id api.TaskID) (api.Task, error) {
	if t, err := o.task(ctx, token.QueueSubmit, id); err != nil {
		return t, err
	}
	return o.view(o.all.Tasks().Cancel(o.within(ctx, token.QueueSubmit), id))
}

func (o ownTasks) GiveInput(ctx context.Context, id api.TaskID, a api.Answer) (api.Task, error) {
	if t, err := o.task(ctx, token.QueueSubmit, id); err != nil {
		return t, err
	}

	a.Customer = o.customer
	return o.view(o.all.Tasks().GiveInput(ctx, id, a))
}

func (o ownTasks) Send(ctx context.Context, id api.TaskID, m api.TaskMessage) (api.Task, error) {
	if t, err := o.task(ctx, token.QueueSubmit, id); err != nil {
		return t, err
	}
	return o.view(o.all.Tasks().Send(ctx, id, m))
}

func (o ownTasks) Rerun(ctx context.Context, id api.TaskID, r api.Rerun) (api.Task, error) {
	if t, err := o.task(ctx, token.QueueSubmit, id); err != nil {
		return t, err
	}
	if err := o.staffOnly("rerun tasks"); err != nil { // it forgets steps, and the answers of the staff
		return api.Task{}, err
	}
	return o.all.Tasks().Rerun(o.within(ctx, token.QueueSubmit), id, r)
}

func (o ownTasks) Get(ctx context.Context, id api.TaskID) (api.Task, error) {
	return o.task(ctx, token.QueueRead, id)
}

func (o ownTasks) Result(ctx context.Context, id api.TaskID, wait time.Duration) (api.Task, error) {
	if err := o.checkRead(ctx, id); err != nil {
		return api.Task{}, err
	}

	result, err := o.all.Tasks().Result(ctx, id, wait)
	return o.resultView(ctx, result, err)
}

func (o ownTasks) Results(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) ([]api.Task, error) {
	if err := o.checkRead(ctx, ids...); err != nil {
		return nil, err
	}

	results, err := o.all.Tasks().Results(ctx, ids, first, wait)
	return o.resultViews(ctx, results, err)
}

func (o ownTasks) ResultsPage(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) ([]api.Task, error) {
	if err := o.checkRead(ctx, ids...); err != nil {
		return nil, err
	}

	results, err := o.all.Tasks().ResultsPage(ctx, ids, first, wait)
	return o.resultViews(ctx, results, err)
}

// checkRead returns an error unless the token may read all of the tasks.
func (o ownTasks) checkRead(ctx context.Context, ids ...api.TaskID) error {
	for _, id := range ids {
		if _, err := o.task(ctx, token.QueueRead, id); err != nil {
			return err
		}
	}
	return nil
}

func (o ownTasks) Steps(ctx context.Context, id api.TaskID, l api.StepList) ([]api.Step, int, error) {
	if err := cmp.Or(o.checkRead(ctx, id), o.staffOnly("read steps")); err != nil {
		return nil, 0, err
	}
	return o.all.Tasks().Steps(o.within(ctx, token.QueueRead), id, l)
}

func (o ownTasks) Stream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	if err := o.checkRead(ctx, id); err != nil {
		return err
	}
	return o.all.Tasks().Stream(ctx, id, after, o.streamView(ctx, id, fn))
}

func (o ownTasks) RunStream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	if err := o.checkRun(ctx, id); err != nil {
		return err
	}
	return o.all.Tasks().RunStream(o.within(ctx, token.QueueRead), id, after, o.streamView(ctx, id, fn))
}

func (o ownTasks) Logs(ctx context.Context, id api.TaskID) (api.Logs, error) {
	if err := cmp.Or(o.checkRead(ctx, id), o.staffOnly("read logs")); err != nil {
		return api.Logs{}, err
	}
	return o.all.Tasks().Logs(ctx, id)
}

func (o ownTasks) Run(ctx context.Context, id api.TaskID, wait time.Duration) (api.Run, error) {
	if err := o.checkRun(ctx, id); err != nil {
		return api.Run{}, err
	}
	return o.runView(o.all.Tasks().Run(o.within(ctx, token.QueueRead), id, wait))
}

// CancelRun needs the permission to cancel the first task of the run, too.
func (o ownTasks) CancelRun(ctx context.Context, id api.TaskID) (api.Run, error) {
	t, err := o.task(ctx, token.QueueSubmit, id)
	if err == nil && t.RunID != (api.TaskID{}) {
		_, err = o.task(ctx, token.QueueSubmit, t.RunID)
	}
	if err != nil {
		return api.Run{}, err
	}

	run, err := o.runView(o.all.Tasks().CancelRun(o.within(ctx, token.QueueSubmit), id))
	if err != nil {
		return run, err
	}

	// The token may read more queues than it may change. But the task may have expired with the end
	// of its run.
	if readable, err := o.Run(ctx, id, 0); err == nil {
		run = readable
	}
	return run, nil
}

// each calls f for the queue that a request selects. If the request selects no queue, f is called
// for each existing queue that the token lists.
func (o ownTasks) each(s api.TaskScroll, f func(api.TaskScroll) error) error {
	filter, err := o.filterView(s.Filter)
	if err != nil {
		return err
	}

	s.Filter = o.narrowed(filter)
	if s.Queue != "" {
		if err := o.check(token.QueueRead, s.Queue); err != nil {
			return err
		}
		return f(s)
	}
	for _, q := range o.queues {
		s.Queue = q.Name
		if err := f(s); err != nil && api.CodeOf(err) != api.CodeQueueNotFound {
			return err
		}
	}
	return nil
}

// Scroll merges one page of each queue, with the newest tasks first. If a queue has more tasks
// than fit in its page, the merged page ends at the last task of that queue's page. Otherwise older
// tasks of this queue would be missing between the tasks of other queues.
func (o ownTasks) Scroll(ctx context.Context, s api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error) {
	if err := s.Check(); err != nil {
		return nil, nil, err
	}
	newest := func(a, b api.TaskID) int { return bytes.Compare(b[:], a[:]) }
	tasks = []api.Task{}

	// The page of each queue reuses the memory of the tasks that earlier merges have dropped.
	used, reserved := 0, 0
	reusing := reqctx.WithResponseBudget(ctx, func(bytes int) error {
		used += bytes
		more := max(0, used-reserved)
		reserved += more
		return reqctx.ReserveResponse(ctx, more)
	})

	err = o.each(s, func(s api.TaskScroll) error {
		more, end, err := o.all.Tasks().Scroll(reusing, s)
		if err != nil {
			return err
		}

		tasks = append(tasks, more...)
		slices.SortFunc(tasks, func(a, b api.Task) int { return newest(a.ID, b.ID) })
		if end != nil && (next == nil || newest(*end, *next) < 0) {
			next = end
		}
		if next != nil {
			tasks = slices.DeleteFunc(tasks, func(t api.Task) bool { return newest(t.ID, *next) > 0 })
		}

		used = 0
		for i := range tasks {
			if reqctx.PageFull(&s, i, used) {
				tasks, next = slices.Delete(tasks, i, len(tasks)), new(tasks[i-1].ID)
				break
			}
			used += reqctx.TaskBytes(&tasks[i])
		}
		return nil
	})

	if next = o.cursor(ctx, next); next != nil {
		tasks = slices.DeleteFunc(tasks, func(t api.Task) bool { return newest(t.ID, *next) > 0 })
	}
	tasks, err = o.views(tasks, err)
	return tasks, next, err
}

func (o ownTasks) Count(ctx context.Context, s api.TaskScroll) (n int, err error) {
	err = o.each(s, func(s api.TaskScroll) error {
		more, err := o.all.Tasks().Count(ctx, s)
		n += more
		return err
	})
	return n, err
}

// Redrive skips the tasks of other tenants, like ids that have no task.
func (o ownTasks) Redrive(ctx context.Context, queue string, ids []api.TaskID) (int, error) {
	if err := o.check(token.QueueSubmit, queue); err != nil {
		return 0, err
	}

	if o.tenant != "" {
		ids = slices.DeleteFunc(slices.Clone(ids), func(id api.TaskID) bool {
			return api.CodeOf(o.checkRead(ctx, id)) == api.CodeTaskNotFound
		})
	}
	return o.all.Tasks().Redrive(o.within(ctx, token.QueueSubmit), queue, ids)
}

func (o ownTasks) RedriveAll(ctx context.Context, queue string) (int, error) {
	if err := o.check(token.QueueSubmit, queue); err != nil {
		return 0, err
	}

	if o.tenant != "" {
		return o.Change(ctx, api.TaskChange{Action: api.RedriveTasks, Select: api.TaskScroll{Queue: queue}})
	}
	return o.all.Tasks().RedriveAll(o.within(ctx, token.QueueSubmit), queue)
}

func (o ownTasks) Change(ctx context.Context, c api.TaskChange) (int, error) {
	if err := o.limitChange(&c); err != nil {
		return 0, err
	}
	return o.all.Tasks().Change(o.within(ctx, token.QueueSubmit), c)
}

func (o ownTasks) ChangePage(ctx context.Context, c api.TaskChange) (int, *api.TaskID, error) {
	if err := o.limitChange(&c); err != nil {
		return 0, nil, err
	}

	changed, next, err := o.all.Tasks().ChangePage(o.within(ctx, token.QueueSubmit), c)
	return changed, o.cursor(ctx, next), err
}

// limitChange refuses a change that the token does not permit, and limits any other to the tenant's
// tasks.
func (o ownTasks) limitChange(c *api.TaskChange) error {
	switch {
	case c.Select.Queue == "":
		return forbidden("change tasks of all queues, name one in select.queue")
	case c.Action == api.EraseResults:
		return forbidden("erase the results of children")
	case c.Action == api.AbandonTasks:
		return forbidden("keep tasks from undoing their work")
	case o.customer && len(c.Payload)+len(c.Metadata) > 0: // the staff may have written or approved them
		return o.staffOnly("change the payload or the metadata of tasks")
	}
	if err := o.check(token.QueueSubmit, c.Select.Queue); err != nil {
		return err
	}
	filter, err := o.filterView(c.Select.Filter)
	if err := cmp.Or(o.checkPriority(c.Priority), err); err != nil {
		return err
	}

	c.Select.Filter = o.narrowed(filter)
	if c.Action == api.UpdateTasks && o.customer {
		c.Select.Filter.Must = append(c.Select.Filter.Must, untouched()...)
	}
	if c.Action == api.DeleteTasks && o.customer { // a parent cannot go on without its steps
		c.Select.Filter.Must = append(c.Select.Filter.Must, api.Condition{IsEmpty: "called"})
	}
	if c.WithRun && o.tenant != "" {
		c.Select.Filter.Must = append(c.Select.Filter.Must, api.Condition{IsEmpty: "run_id"}) // see checkRun
	}
	return nil
}

// Events leaves out the events of other queues. So the numbers of the remaining events have gaps.
func (o ownTasks) Events(ctx context.Context, source api.EventSource, fn func(api.TaskEvent) error) error {
	if source.Queue != "" {
		if err := o.check(token.QueueRead, source.Queue); err != nil {
			return err
		}
	}
	if source.Task != (api.TaskID{}) {
		if err := o.checkRead(ctx, source.Task); err != nil {
			return err
		}
	}

	return o.all.Tasks().Events(ctx, source, func(e api.TaskEvent) error {
		if !o.shows(e.Queue, e.FairnessKey) {
			return nil
		}
		if o.customer {
			e.Error = forCustomer(e.Error)
		}
		return fn(e)
	})
}
