package commands

import (
	"cmp"

	"github.com/vectord/vectord/api"
)

// Edits are the fields that ChangeTasks can replace. A zero field stays as it is.
type Edits struct {
	Deadline       int64  `json:"deadline,omitempty"`
	TimeoutSeconds int    `json:"timeout_seconds,omitempty"`
	MaxAttempts    int    `json:"max_attempts,omitempty"`
	Payload        string `json:"payload,omitempty"` // JSON in a string, so that its spelling is kept
	Metadata       string `json:"metadata,omitempty"`
}

// ChangeOf returns the command for a change, without ids.
func ChangeOf(c *api.TaskChange) ChangeTasks {
	return ChangeTasks{Action: c.Action, Status: c.Select.Status, Priority: c.Priority, RunAt: int64(c.RunAt), ResultsOf: c.ResultsOf,
		Edits: Edits{int64(c.Deadline), c.TimeoutSeconds, c.MaxAttempts, string(c.Payload), string(c.Metadata)}}
}

// Update replaces the fields of a task that the command sets. If spilled is true, it
// leaves out the payload and the metadata.
func (c *ChangeTasks) Update(n *api.NewTask, spilled bool) {
	n.Priority = cmp.Or(c.Priority, n.Priority)
	n.RunAt = cmp.Or(api.Timestamp(c.RunAt), n.RunAt)
	n.Deadline = cmp.Or(api.Timestamp(c.Deadline), n.Deadline)
	n.TimeoutSeconds = cmp.Or(c.TimeoutSeconds, n.TimeoutSeconds)
	n.MaxAttempts = cmp.Or(c.MaxAttempts, n.MaxAttempts)
	if c.Payload != "" && !spilled {
		n.Payload = []byte(c.Payload)
	}
	if c.Metadata != "" && !spilled {
		n.Metadata = []byte(c.Metadata)
	}
}
