package api

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
)

// TaskAction is what a TaskChange does with the tasks.
type TaskAction string

// The actions.
const (
	CancelTasks  TaskAction = "cancel"  // as Scheduler.Cancel does with one task
	AbandonTasks TaskAction = "abandon" // like cancel, but they end at once, and undo nothing
	RedriveTasks TaskAction = "redrive" // gives failed tasks of one queue new attempts
	UpdateTasks  TaskAction = "update"  // edits or reschedules tasks that wait
	DeleteTasks  TaskAction = "delete"  // deletes ended tasks before they expire
	// EraseResults removes from the steps of ended tasks the outcomes of the children that they gave
	// to another tenant. If an unfinished task has one, the error has KindConflict.
	EraseResults TaskAction = "erase_results"
)

// actionStatuses are the statuses of the tasks for which an action makes sense.
var actionStatuses = map[TaskAction][]TaskStatus{
	CancelTasks:  {TaskScheduled, TaskBlocked, TaskQueued, TaskRunning, TaskInputRequired},
	AbandonTasks: {TaskScheduled, TaskBlocked, TaskQueued, TaskRunning, TaskInputRequired},
	RedriveTasks: {TaskFailed},
	UpdateTasks:  {TaskScheduled, TaskBlocked, TaskQueued, TaskInputRequired},
	DeleteTasks:  {TaskCompleted, TaskFailed, TaskCancelled},
	EraseResults: {TaskScheduled, TaskBlocked, TaskQueued, TaskRunning, TaskInputRequired, TaskCompleted, TaskFailed, TaskCancelled},
}

// TaskChange changes all tasks that Select selects. If Select has no status, it selects the tasks
// for which the action makes sense.
type TaskChange struct {
	Select TaskScroll `json:"select"` // without Limit
	Action TaskAction `json:"action"`
	// WithRun makes DeleteTasks also delete all other tasks of the selected tasks' runs. If one of
	// these has not ended, nothing is deleted and the error has KindConflict.
	WithRun bool `json:"with_run,omitzero"`
	// ResultsOf is the fairness key of that tenant for EraseResults.
	ResultsOf string `json:"results_of,omitempty"`
	// UpdateTasks replaces these fields of NewTask. A zero field stays as it is.
	Priority       *int            `json:"priority,omitzero"`
	RunAt          Timestamp       `json:"run_at,omitzero"`
	Deadline       Timestamp       `json:"deadline,omitzero"`
	TimeoutSeconds int             `json:"timeout_seconds,omitzero"`
	MaxAttempts    int             `json:"max_attempts,omitzero"`
	Payload        json.RawMessage `json:"payload,omitzero"` // at most MaxMetadataBytes, because each task gets a copy
	Metadata       json.RawMessage `json:"metadata,omitzero"`
	// AllQueues says that Select.Queue is empty on purpose. The usual cause of an empty
	// queue is a variable that was not set.
	AllQueues bool `json:"-"`
}

// Check returns an error unless the change is valid. The error names the field and the value. Check
// sets the default of Select.Status.
func (c *TaskChange) Check() error {
	possible := slices.Clone(actionStatuses[c.Action])
	switch s, err := &c.Select, c.Select.Check(); {
	case possible == nil:
		return Errorf(KindUnprocessable, "action: %.80q is unknown, expected cancel, abandon, redrive, update, delete or erase_results", c.Action)
	case err != nil:
		return Errorf(KindOf(err), "select.%v", err)
	case s.Limit != 0:
		return Errorf(KindUnprocessable, "select.limit: a change has no limit")
	case s.Filter != nil && s.Filter.Empty():
		return Errorf(KindUnprocessable, "select.filter: is empty, which selects all; leave this out")
	case s.Queue+s.Agent+s.Type == "" && s.Status == nil && len(s.Tags) == 0 && s.Filter == nil:
		return Errorf(KindUnprocessable, "select: is empty, name at least a queue or a status")
	case s.Tags != nil && len(s.Tags) == 0:
		return Errorf(KindUnprocessable, "select.tags: is empty, which selects all; leave this out")
	case c.WithRun && c.Action != DeleteTasks:
		return Errorf(KindUnprocessable, "with_run: is only possible with the action delete")
	case (c.ResultsOf != "") != (c.Action == EraseResults) || len(c.ResultsOf) > MaxNameBytes:
		return Errorf(KindUnprocessable, "results_of: the action erase_results needs a fairness key here, and the other actions none")
	case c.Action == RedriveTasks && s.Queue == "":
		return Errorf(KindUnprocessable, "select.queue: is needed to redrive tasks")
	case s.Status == nil:
		s.Status = possible
	}
	for _, status := range c.Select.Status {
		if !slices.Contains(possible, status) {
			return Errorf(KindUnprocessable, "select.status: %s is impossible for tasks that are %s", c.Action, status)
		}
	}
	update := NewTask{Priority: c.Priority, RunAt: c.RunAt, Deadline: c.Deadline, TimeoutSeconds: c.TimeoutSeconds,
		MaxAttempts: c.MaxAttempts, Payload: c.Payload, Metadata: c.Metadata}
	if reflect.ValueOf(update).IsZero() == (c.Action == UpdateTasks) {
		return Errorf(KindUnprocessable, "action: update needs a field such as priority or payload, and the other actions none")
	}
	return cmp.Or(update.Check(), CheckRange("size of payload", len(c.Payload), 0, MaxMetadataBytes))
}
