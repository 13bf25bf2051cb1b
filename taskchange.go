package vectord

import "slices"

// TaskAction is what a TaskChange does with the tasks.
type TaskAction string

// The actions.
const (
	CancelTasks  TaskAction = "cancel"  // as Scheduler.Cancel does with one task
	RedriveTasks TaskAction = "redrive" // gives failed tasks of one queue new attempts
	UpdateTasks  TaskAction = "update"  // sets the priority or the start of tasks that wait
	DeleteTasks  TaskAction = "delete"  // deletes ended tasks before they expire
)

// statuses returns the statuses of the tasks for which the action makes sense.
func (a TaskAction) statuses() []TaskStatus {
	switch a {
	case CancelTasks:
		return []TaskStatus{TaskScheduled, TaskBlocked, TaskQueued, TaskRunning, TaskInputRequired}
	case RedriveTasks:
		return []TaskStatus{TaskFailed}
	case UpdateTasks:
		return []TaskStatus{TaskScheduled, TaskBlocked, TaskQueued}
	case DeleteTasks:
		return []TaskStatus{TaskCompleted, TaskFailed, TaskCancelled}
	}
	return nil
}

// TaskChange changes all tasks that Select selects. If Select has no status, it selects the tasks
// for which the action makes sense.
type TaskChange struct {
	Select   TaskScroll `json:"select"` // without Limit
	Action   TaskAction `json:"action"`
	Priority *int       `json:"priority,omitempty"` // UpdateTasks; nil: stays as it is
	RunAt    Timestamp  `json:"run_at,omitempty"`   // UpdateTasks: earliest start; 0: stays as it is
	// AllQueues tells the Go client that Select.Queue is empty on purpose. The usual cause of an empty
	// queue is a variable that was not set.
	AllQueues bool `json:"-"`
}

// Check returns an error unless the change is valid. The error names the field and the value. Check
// sets the default of Select.Status.
func (c *TaskChange) Check() error {
	possible := c.Action.statuses()
	if possible == nil {
		return Errorf(KindUnprocessable, "action: %.80q is unknown, expected cancel, redrive, update or delete", c.Action)
	}
	if err := c.Select.Check(); err != nil {
		return Errorf(KindOf(err), "select.%v", err)
	}
	if c.Select.Limit != 0 {
		return Errorf(KindUnprocessable, "select.limit: a change has no limit")
	}
	if s := &c.Select; s.Queue+s.Agent+s.Type == "" && s.Status == nil && len(s.Tags) == 0 && s.Filter.Empty() {
		return Errorf(KindUnprocessable, "select: is empty, name at least a queue or a status")
	}
	if c.Select.Tags != nil && len(c.Select.Tags) == 0 {
		return Errorf(KindUnprocessable, "select.tags: is empty, which selects all; leave this out")
	}
	if c.Action == RedriveTasks && c.Select.Queue == "" {
		return Errorf(KindUnprocessable, "select.queue: is needed to redrive tasks")
	}
	if c.Select.Status == nil {
		c.Select.Status = possible
	}
	for _, status := range c.Select.Status {
		if !slices.Contains(possible, status) {
			return Errorf(KindUnprocessable, "select.status: %s is impossible for tasks that are %s", c.Action, status)
		}
	}
	update := NewTask{Priority: c.Priority, RunAt: c.RunAt}
	if given := c.Priority != nil || c.RunAt != 0; given != (c.Action == UpdateTasks) {
		return Errorf(KindUnprocessable, "priority, run_at: update needs one of them, and the other actions none")
	}
	return update.Check()
}
