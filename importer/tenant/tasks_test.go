package tenant

import (
	"fmt"
	"testing"

	"github.com/vectord/vectord/api"
)

func TestOrderOfRestoredTasks(t *testing.T) {
	var plan []plannedTask
	// add adds a task that fills half of a request. Its id descends, as ids of one millisecond may.
	add := func(status api.TaskStatus, run byte, dependsOn ...api.TaskID) {
		position := len(plan) + 1
		task := api.Task{ID: api.TaskID{byte(100 - position)}, Status: status, NewTask: api.NewTask{DependsOn: dependsOn}}
		if run != 0 {
			task.RunID = api.TaskID{100 - run}
		}
		line := taskLine{ExportedTask: api.ExportedTask{Task: task, Position: uint64(position)}}
		plan = append(plan, line.planned(int64(position), restoreBytes/2))
	}
	add(api.TaskBlocked, 0)
	add(api.TaskQueued, 0)
	add(api.TaskBlocked, 0, api.TaskID{98})
	add(api.TaskBlocked, 0, api.TaskID{97})
	add(api.TaskBlocked, 0, api.TaskID{96})
	add(api.TaskRunning, 1)
	add(api.TaskCompleted, 1)
	add(api.TaskQueued, 1)
	sortPlan(plan)
	var requests [][]int64
	for len(plan) > 0 {
		var request []int64
		for _, p := range plan[:requestLength(plan)] {
			request = append(request, p.at)
		}
		requests, plan = append(requests, request), plan[len(request):]
	}
	if got, want := fmt.Sprint(requests), "[[7] [1 6 8] [2] [3 4] [5]]"; got != want {
		t.Errorf("got the requests %s, want %s", got, want)
	}
}
