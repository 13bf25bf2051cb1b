package main

import (
	"fmt"
	"net/http"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

// sameKeyMax is how many tasks with the same idempotency key a command mentions.
const sameKeyMax = 5

// findTask returns the task with an id, or else the newest one with this idempotency key. A key may
// look like an id. Unless queue is empty, the task must be in it.
func findTask(s *session, server *client.Client, idOrKey, queue string) (api.Task, error) {
	if id, err := api.ParseTaskID(idOrKey); err == nil {
		task, err := server.Tasks().Get(s.Ctx, id)
		if err == nil && queue != "" && task.Queue != queue {
			return task, fmt.Errorf("task %s is in queue %q, not in %q", id, task.Queue, queue)
		}
		if api.CodeOf(err) != api.CodeTaskNotFound {
			return task, err
		}
	}

	tasks, err := tasksWithKey(s, server, idOrKey, queue)
	if err != nil {
		return api.Task{}, err
	}
	if len(tasks) == 0 {
		return api.Task{}, fmt.Errorf("no task has the id or idempotency key %.80q; vectord tasks list shows the newest ones", idOrKey)
	}

	for _, older := range tasks[1:] {
		fmt.Fprintf(s.Stderr, "note: the older task %s of queue %q has the same key\n", older.ID, older.Queue)
	}
	return server.Tasks().Get(s.Ctx, tasks[0].ID)
}

// tasksWithKey returns the newest tasks with an idempotency key. The server's table of keys forgets
// them before the tasks are deleted, so this reads pages of tasks until one has the key.
func tasksWithKey(s *session, server *client.Client, key, queue string) ([]api.Task, error) {
	var access struct {
		Tenant string `json:"tenant"`
	}
	if err := server.Do(s.Ctx, http.MethodGet, "/access", nil, &access); err != nil {
		return nil, err
	}

	hasKey := &api.Filter{Should: []api.Condition{api.Equals("idempotency_key", key)}}
	if access.Tenant != "" { // the server puts the tenant's name before the keys that its token submits
		hasKey.Should = append(hasKey.Should, api.Equals("idempotency_key", access.Tenant+"/"+key))
	}

	progress := terminal.NewProgress(s.Stderr)
	defer progress.Clear()

	page := api.TaskScroll{Queue: queue, Filter: hasKey, Limit: sameKeyMax}
	for {
		tasks, next, err := server.Tasks().Scroll(s.Ctx, page)
		if err != nil || len(tasks) > 0 || next == nil {
			return tasks, err
		}

		progress.Show("looking for the key in older tasks")
		page.After = *next
	}
}
