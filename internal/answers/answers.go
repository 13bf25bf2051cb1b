// Package answers collects the tasks of an answer within the memory that its request may use (see
// requests.ReserveAnswer).
package answers

import (
	"cmp"
	"context"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/requests"
)

// Results returns the tasks with the ids, without the fields of their submissions. It leaves
// out the remaining tasks when the results have reached ResultsBytes.
func Results(ctx context.Context, ids []vectord.TaskID, task func(vectord.TaskID) (vectord.Task, error)) ([]vectord.Task, error) {
	tasks, results := make([]vectord.Task, 0, len(ids)), 0
	for _, id := range ids {
		t, err := task(id)
		if err != nil {
			return nil, err
		}
		t.NewTask = vectord.NewTask{}
		if err := requests.ReserveAnswer(ctx, Bytes(&t)); err != nil {
			return nil, err
		}
		// Only results count. So an answer that ends early has a task that has ended, and a caller
		// who waits for any of the tasks makes progress.
		tasks = append(tasks, t)
		if results += len(t.Result); results >= ResultsBytes {
			break
		}
	}
	return tasks, nil
}

// Page collects a page of tasks.
type Page struct {
	Tasks []vectord.Task
	Err   error // why the last task was refused

	bytes int
}

// Add appends a task to a page for c, and reports whether the page has room for another one. The
// parameter unloaded is the size of the parts of the task that the caller will still load.
func (p *Page) Add(ctx context.Context, c *vectord.TaskScroll, t vectord.Task, unloaded int) (more bool) {
	bytes := Bytes(&t) + unloaded
	p.Tasks, p.bytes, p.Err = append(p.Tasks, t), p.bytes+bytes, requests.ReserveAnswer(ctx, bytes)
	return p.Err == nil && !Full(c, len(p.Tasks), p.bytes)
}

// Lease collects the parents of the tasks of a lease. It reserves memory before the tasks are
// leased, because a refusal afterwards would leave them with an agent that never got them.
type Lease struct {
	// Room limits the results of the parents of all tasks together.
	Room int
	// Parent returns the outcome of a task, which is empty if the task is no longer kept.
	Parent func(vectord.TaskID) (vectord.Parent, error)

	parents map[vectord.TaskID][]vectord.Parent
}

// Add reserves memory for a task with a body of the given size, and for the outcomes of the tasks
// on which it depends. It leaves out the results that would exceed vectord.MaxParentBytes or Room.
// After an error, the task must not be leased.
func (l *Lease) Add(ctx context.Context, id vectord.TaskID, size int, dependsOn []vectord.TaskID) error {
	if err := requests.ReserveAnswer(ctx, taskBytes+size); err != nil || len(dependsOn) == 0 {
		return err
	}
	var parents []vectord.Parent
	results, rest := 0, 0
	for _, id := range dependsOn {
		p, err := l.Parent(id)
		if err != nil {
			return err
		}
		if p.Status == 0 {
			continue
		}
		if results+len(p.Result) > min(l.Room, vectord.MaxParentBytes) {
			p.Result, p.ResultOmitted = nil, true
		}
		results, rest = results+len(p.Result), rest+parentBytes+errorBytes(p.Error)
		parents = append(parents, p)
	}
	if l.parents == nil {
		l.parents = map[vectord.TaskID][]vectord.Parent{}
	}
	l.parents[id], l.Room = parents, l.Room-results
	return requests.ReserveAnswer(ctx, results+rest)
}

// parentBytes is the approximate memory that a parent takes without its result and error.
const parentBytes = 64

// Parents returns the outcomes of the parents of a task that was added.
func (l *Lease) Parents(id vectord.TaskID) []vectord.Parent { return l.parents[id] }

// ResultsBytes is the size at which a list of results ends.
const ResultsBytes = 4 << 20

// Full reports whether a page for s with so many tasks and bytes has no room for another task.
func Full(s *vectord.TaskScroll, tasks, bytes int) bool {
	return tasks >= cmp.Or(s.Limit, vectord.DefaultTaskLimit) || s.MaxBytes > 0 && bytes >= s.MaxBytes
}

// taskBytes is the approximate memory that a task takes without its fields of variable size.
const taskBytes = 512

// Bytes returns the approximate memory that a task takes, without its parents.
func Bytes(t *vectord.Task) int {
	const componentBytes = 4
	n := taskBytes + len(t.Payload) + len(t.Metadata) + len(t.Text) + componentBytes*len(t.Vector) +
		len(vectord.TaskID{})*len(t.DependsOn) + len(t.Progress) + len(t.InputRequest) + len(t.InputResponse) + len(t.Result)
	for i := range t.Attempts {
		n += errorBytes(t.Attempts[i].Error)
	}
	return n + errorBytes(t.Error)
}

// errorBytes returns the size of an error's texts, or 0 for nil.
func errorBytes(e *vectord.TaskError) int {
	if e == nil {
		return 0
	}
	return len(e.Code) + len(e.Message)
}
