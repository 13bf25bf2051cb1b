package api

import "testing"

func TestTaskChangeCheck(t *testing.T) {
	f := func(c TaskChange, field string) {
		t.Helper()
		refused(t, c.Check(), KindUnprocessable, field)
	}
	q := TaskScroll{Queue: "q"}
	f(TaskChange{Select: q}, "action: ")
	f(TaskChange{Select: q, Action: "drop"}, `action: "drop"`)
	f(TaskChange{Action: CancelTasks}, "select: is empty")
	f(TaskChange{Select: TaskScroll{After: TaskID{1}}, Action: CancelTasks}, "select: is empty")
	f(TaskChange{Select: TaskScroll{Queue: "q", Filter: &Filter{}}, Action: CancelTasks}, "select.filter: is empty")
	f(TaskChange{Select: TaskScroll{Queue: "q", Limit: 5}, Action: CancelTasks}, "select.limit: ")
	f(TaskChange{Select: TaskScroll{Queue: "a/b"}, Action: CancelTasks}, "select.queue: ")
	f(TaskChange{Select: TaskScroll{Type: "t"}, Action: RedriveTasks}, "select.queue: ")
	f(TaskChange{Select: TaskScroll{Status: []TaskStatus{TaskCompleted, TaskRunning}}, Action: DeleteTasks}, "select.status: delete is impossible for tasks that are running")
	f(TaskChange{Select: q, Action: UpdateTasks}, "action: update needs")
	f(TaskChange{Select: q, Action: CancelTasks, Priority: new(1)}, "action: update needs")
	f(TaskChange{Select: q, Action: UpdateTasks, Priority: new(10)}, "priority: value 10")
	f(TaskChange{Select: q, Action: DeleteTasks, Payload: []byte(`1`)}, "action: update needs")
	f(TaskChange{Select: q, Action: UpdateTasks, MaxAttempts: -1}, "max_attempts: value -1")
	f(TaskChange{Select: q, Action: UpdateTasks, Payload: make([]byte, MaxMetadataBytes+1)}, "size of payload: value 16385")
	f(TaskChange{Select: q, Action: CancelTasks, WithRun: true}, "with_run: is only possible")
	c := TaskChange{Select: q, Action: DeleteTasks}
	if err := c.Check(); err != nil || len(c.Select.Status) != 3 {
		t.Errorf("%+v: %v", c, err)
	}
}
