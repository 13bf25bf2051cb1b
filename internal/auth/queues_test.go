package auth

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
)

// TestSubmitToOtherQueue names a forbidden queue in a task for a permitted queue.
func TestSubmitToOtherQueue(t *testing.T) {
	o := &ownQueues{queues: []token.Queue{{Name: "a", Access: token.QueueAll}, {Name: "b", Access: token.QueueAll}}}
	for queue, permitted := range map[string]bool{"": true, "b": true, "c": false} {
		if err := o.checkNew("a", []api.NewTask{{OtherQueue: queue}}); (err == nil) != permitted {
			t.Errorf("queue %q: %v", queue, err)
		}
	}
}
