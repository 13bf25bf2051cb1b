package reqctx

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
)

type queuesKey struct{}

// WithQueues returns a context for a call that may only show or change the tasks of some queues,
// of which there must be at least one. The caller checks the task that the call names. The
// scheduler skips the other tasks that it reaches from there, such as children.
func WithQueues(ctx context.Context, names []string) context.Context {
	return context.WithValue(ctx, queuesKey{}, names)
}

// Queues returns the names that WithQueues has stored, or nil if the call may use all queues.
func Queues(ctx context.Context) []string {
	names, _ := ctx.Value(queuesKey{}).([]string)
	return names
}

type shownTenantKey struct{}

// ShowingOnly returns a context for a call that may show only the tasks with one fairness key; "":
// all. As with WithQueues, the caller checks the task that the call names.
func ShowingOnly(ctx context.Context, tenant string) context.Context {
	return context.WithValue(ctx, shownTenantKey{}, tenant)
}

// ShowsTenant reports whether a call may show the tasks with a fairness key.
func ShowsTenant(ctx context.Context, fairnessKey string) bool {
	tenant, _ := ctx.Value(shownTenantKey{}).(string)
	return tenant == "" || tenant == fairnessKey
}

// TaskPage collects a page of tasks.
type TaskPage struct {
	Tasks []api.Task
	Err   error // why the last task was refused

	bytes int
}

// Add appends a task to a page for c, and reports whether the page has room for another one.
// unloaded is the size of the parts of the task that the caller will still load.
func (p *TaskPage) Add(ctx context.Context, c *api.TaskScroll, t api.Task, unloaded int) (more bool) {
	bytes := TaskBytes(&t) + unloaded
	p.Tasks, p.bytes, p.Err = append(p.Tasks, t), p.bytes+bytes, ReserveResponse(ctx, bytes)
	return p.Err == nil && !PageFull(c, len(p.Tasks), p.bytes)
}

// LeaseParents collects the parents of the tasks of a lease. It reserves memory before the tasks
// are leased, because a refusal afterwards would leave them with an agent that never got them.
type LeaseParents struct {
	// Room limits the results of the parents of all tasks together.
	Room int
	// Parent returns the outcome of a task, which is empty if the task is no longer kept.
	Parent func(api.TaskID) (api.Parent, error)

	parents map[api.TaskID][]api.Parent
}

// Add reserves memory for a task with a body of the given size, and for the outcomes of the tasks
// on which it depends. It leaves out the results that would exceed api.MaxParentBytes or Room.
// After an error, the task must not be leased.
func (l *LeaseParents) Add(ctx context.Context, id api.TaskID, size int, dependsOn []api.TaskID) error {
	if err := ReserveResponse(ctx, taskFixedBytes+size); err != nil || len(dependsOn) == 0 {
		return err
	}
	var parents []api.Parent
	results, rest := 0, 0
	for _, id := range dependsOn {
		p, err := l.Parent(id)
		if err != nil {
			return err
		}
		if p.Status == 0 {
			continue
		}
		if results+len(p.Result) > min(l.Room, api.MaxParentBytes) {
			p.Result, p.ResultOmitted = nil, true
		}
		results, rest = results+len(p.Result), rest+parentBytes+errorBytes(p.Error)
		parents = append(parents, p)
	}
	if l.parents == nil {
		l.parents = map[api.TaskID][]api.Parent{}
	}
	l.parents[id], l.Room = parents, l.Room-results
	return ReserveResponse(ctx, results+rest)
}

// parentBytes is the approximate memory that a parent takes without its result and error.
const parentBytes = 64

// Parents returns the outcomes of the parents of a task that was added.
func (l *LeaseParents) Parents(id api.TaskID) []api.Parent { return l.parents[id] }

// ResultsBytes is the size at which a list of results ends.
const ResultsBytes = 4 << 20

// PageFull reports whether a page for s with so many tasks and bytes has no room for another task.
func PageFull(s *api.TaskScroll, tasks, bytes int) bool {
	return tasks >= cmp.Or(s.Limit, api.DefaultTaskLimit) || s.MaxBytes > 0 && bytes >= s.MaxBytes
}

// taskFixedBytes is the approximate memory that a task takes without its fields of variable size.
const taskFixedBytes = 512

// TaskBytes returns the approximate memory that a task takes, without its parents.
func TaskBytes(t *api.Task) int {
	const componentBytes = 4
	n := taskFixedBytes + len(t.Payload) + len(t.Metadata) + len(t.Text) + componentBytes*len(t.Vector) +
		len(api.TaskID{})*len(t.DependsOn) + len(t.Progress) + len(t.InputRequest) + len(t.InputResponse) + len(t.Result)
	for i := range t.Questions {
		n += len(t.Questions[i].Question) + api.MaxNameBytes*(1+len(t.Questions[i].Choices)) + detailsBytes(t.Questions[i].Details)
	}
	for _, by := range t.Delegators {
		n += len(by.Queue) + len(by.Function)
	}
	for i := range t.Attempts {
		n += errorBytes(t.Attempts[i].Error)
	}
	return n + errorBytes(t.Error)
}

// StepBytes returns the approximate memory that a step takes without its result.
func StepBytes(s *api.Step) int {
	const fixedBytes = 256
	texts := len(s.Name) + len(s.Within) + len(s.Type) + len(s.FairnessKey) +
		len(s.After) + len(s.Beside) + len(s.Signature) + len(s.Version)
	lists := api.MaxNameBytes*(len(s.Choices)+len(s.Race)) + detailsBytes(s.Details)
	return fixedBytes + texts + lists + errorBytes(s.Error)
}

func detailsBytes(details api.Details) (n int) {
	for _, fields := range details {
		n += api.MaxNameBytes * (1 + len(fields))
	}
	return n
}

// errorBytes returns the size of an error's texts, or 0 for nil.
func errorBytes(e *api.TaskError) int {
	if e == nil {
		return 0
	}
	return len(e.Code) + len(e.Message) + len(e.Traceback)
}
