package backend

import (
	"context"
	"errors"
	"time"

	"github.com/vectord/vectord/api"
)

// Scheduler manages queues, tasks, agents and states. It owns every rule about them, so a caller
// makes one call for each request, and never composes a change from a read and a write.
//
// If the context of a method that waits ends first, the method returns the present state together
// with the context's error. See IgnoreInterruption.
type Scheduler interface {
	Queues() Queues
	Tasks() Tasks
	Agents() api.Agents
	Router() api.Router
	States() States
}

// Queues manages the queues of tasks.
type Queues interface {
	api.Queues
	// Patch changes some settings of a queue. The log merges the patch, so that concurrent patches
	// take effect one after the other.
	Patch(ctx context.Context, name string, p api.QueuePatch) error
}

// Tasks submits, leases, changes and reads tasks.
type Tasks interface {
	api.Tasks
	// SubmitEach is like Submit for tasks that may come from several requests. A refusal of all of
	// them is no error of the whole call.
	SubmitEach(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error)
	// ResultsPage is like Results, but leaves out the last tasks if the results are large.
	ResultsPage(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) ([]api.Task, error)
	// ChangePage is like Change, but stops if there are too many tasks for one request. The result
	// next is then the task after which the next call must continue.
	ChangePage(ctx context.Context, c api.TaskChange) (changed int, next *api.TaskID, err error)
	// Export returns a task with its steps, its stream and its log.
	Export(ctx context.Context, id api.TaskID) (api.ExportedTask, error)
	// Restore adds tasks with their own ids to durable queues that exist: all of them or none. It
	// skips the ids that are taken, so it may be repeated. The unfinished tasks of a run must come in
	// one call, and no task before those on which it depends.
	Restore(ctx context.Context, tasks []api.ExportedTask) (api.RestoredTasks, error)
}

// States keeps the values that agents share.
type States interface {
	api.States
	// ReadPage is like Read, but stops when the values are large, or when the request has no memory
	// for the next one. The result nextAfter is then the last key that it has read.
	ReadPage(ctx context.Context, keys []string) (states []api.State, nextAfter *string, err error)
}

// TaskBroker serves agents that keep a connection open, so that the server notices when one is
// gone.
type TaskBroker interface {
	// Use calls fn with the scheduler, which stays open until fn returns.
	Use(ctx context.Context, fn func(Scheduler) error) error
	// EndLeases ends the leases of an agent that is gone, so that other agents get its tasks. The
	// ended attempts get reason as their error code.
	EndLeases(ctx context.Context, agentID string, reason string) error
}

// IgnoreInterruption returns nil if err only says that ctx has ended a wait, and otherwise err. A
// server that shuts down uses it to answer a long poll with the present state.
func IgnoreInterruption(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}

// OnlyOutcome turns the results of Tasks.Call for one call into those of Tasks.CallOne.
func OnlyOutcome(outcomes []api.CallOutcome, err error) (api.CallOutcome, error) {
	if err != nil {
		return api.CallOutcome{}, err
	}
	if outcomes[0].Err != nil {
		return api.CallOutcome{}, outcomes[0].Err
	}
	return outcomes[0], nil
}
