// Package refuse makes the errors with which several parts of the scheduler refuse requests.
package refuse

import (
	"fmt"
	"time"

	"github.com/vectord/vectord"
)

// RetryAfterMillis is how long a client is told to wait when the queue is full.
const RetryAfterMillis = 250

// LeaseLost is for a call about a task that is not held under the lease of the call.
func LeaseLost(id vectord.TaskID) error {
	return vectord.Refuse(vectord.KindConflict, vectord.CodeLeaseLost,
		"task %s is not, or no longer, held under this lease", id)
}

// QuestionReplaced is for an answer that names another attempt than the open question.
func QuestionReplaced(id vectord.TaskID, answered, asking int) error {
	return vectord.Refuse(vectord.KindConflict, vectord.CodeQuestionReplaced,
		"the answer is for attempt %d of task %s, but the open question is from attempt %d: read it first",
		answered, id, asking)
}

// NoTask is for a task that does not exist.
func NoTask(id vectord.TaskID) error {
	return vectord.Refuse(vectord.KindNotFound, vectord.CodeTaskNotFound, "there is no task %s", id)
}

// NoQueue is for a queue that does not exist.
func NoQueue(name string) error {
	return vectord.Refuse(vectord.KindNotFound, vectord.CodeQueueNotFound, "there is no queue %.200q", name)
}

// NoAgent is for an agent that is not registered.
func NoAgent(id string) error {
	return vectord.Refuse(vectord.KindNotFound, vectord.CodeAgentNotFound, "there is no agent %.200q", id)
}

// NotEmpty is for the deletion of a queue that still has live tasks.
func NotEmpty(queue string, live int) error {
	return vectord.Refuse(vectord.KindConflict, vectord.CodeQueueNotEmpty,
		"queue %q has %d tasks that are not terminal", queue, live)
}

// QueueFull is for a task whose queue has no room.
func QueueFull(queue string, waiting int) error {
	return &vectord.Error{Kind: vectord.KindOverloaded, Code: vectord.CodeQueueFull, RetryAfter: RetryAfterMillis * time.Millisecond,
		Text: fmt.Sprintf("queue %q is full: %d tasks wait in it", queue, waiting)}
}
