package scheduler

import (
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
)

// retryAfterMillis is how long a client is told to wait when the queue is full.
const retryAfterMillis = 250

// errLeaseLost is for a call about a task that is not held under the lease of the call.
func errLeaseLost(id api.TaskID) error {
	return api.Refuse(api.KindConflict, api.CodeLeaseLost,
		"task %s is not, or no longer, held under this lease", id)
}

// errQuestionReplaced is for an answer that names another attempt than the open question.
func errQuestionReplaced(id api.TaskID, answered, asking int) error {
	return api.Refuse(api.KindConflict, api.CodeQuestionReplaced,
		"the answer is for attempt %d of task %s, but the open question is from attempt %d: read it first",
		answered, id, asking)
}

// errNoTask is for a task that does not exist.
func errNoTask(id api.TaskID) error {
	return api.Refuse(api.KindNotFound, api.CodeTaskNotFound, "there is no task %s", id)
}

// errNoQueue is for a queue that does not exist.
func errNoQueue(name string) error {
	return api.Refuse(api.KindNotFound, api.CodeQueueNotFound, "there is no queue %.200q", name)
}

// errNoAgent is for an agent that is not registered.
func errNoAgent(id string) error {
	return api.Refuse(api.KindNotFound, api.CodeAgentNotFound, "there is no agent %.200q", id)
}

// errNotEmpty is for the deletion of a queue that still has live tasks.
func errNotEmpty(queue string, live int) error {
	return api.Refuse(api.KindConflict, api.CodeQueueNotEmpty,
		"queue %q has %d tasks that are not terminal", queue, live)
}

// errFull is for a task with a fairness key for which the queue has no room after so many pending
// tasks. It tells a tenant nothing about the tasks of others.
func (q *queue) errFull(fairnessKey string, pending int, delayed bool) error {
	r, tenant := q.roomFor(delayed), tenantOf(q.name, fairnessKey)
	if tenant == "" {
		return errNoRoom("queue %q is full: %d tasks wait in it", q.name, r.total+pending)
	}
	return errNoRoom("queue %q is full: %d tasks of %q wait in it", q.name, r.of(tenant)+pending, tenant)
}

// errQuotaReached is for a task whose tenant has no room in any queue.
func errQuotaReached(tenant string, quota int64) error {
	return errNoRoom("tenant %q has reached its quota of %d waiting tasks", tenant, quota)
}

func errNoRoom(format string, args ...any) error {
	return &api.Error{Kind: api.KindOverloaded, Code: api.CodeQueueFull, RetryAfter: retryAfterMillis * time.Millisecond,
		Text: fmt.Sprintf(format, args...)}
}

// errNotLeader is for a request that needs the leader.
func errNotLeader() error {
	return api.Refuse(api.KindClosed, api.CodeNotLeader, "this node does not lead, and only the leader handles tasks")
}
