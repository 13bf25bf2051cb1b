package rest

import "github.com/vectord/vectord/api"

// Reassign is the body of POST /tasks/{task}/reassign.
type Reassign struct {
	AgentID string `json:"agent_id"`
}

// Check returns an error unless the body names an agent.
func (b *Reassign) Check() error {
	if b.AgentID == "" {
		return missing("agent_id")
	}
	return api.CheckName("agent_id", b.AgentID)
}

// ForgetExamples is the body of POST /queues/{queue}/examples/forget.
type ForgetExamples struct {
	api.ExampleSelector
	All bool `json:"all,omitzero"`
}

// Check returns an error unless the body selects examples in exactly one way. So a variable that
// was not set cannot remove all of them.
func (b *ForgetExamples) Check() error {
	if b.All == (b.ExampleSelector != api.ExampleSelector{}) {
		return InBody(api.Errorf(api.KindInvalid, "either task_id, trade_id or fairness_key must be given, or all must be true"))
	}
	return nil
}

// RestoreExamples is the body of POST /queues/{queue}/examples/restore.
type RestoreExamples Examples

// Check returns an error unless a queue can take the examples.
func (b *RestoreExamples) Check() error { return api.CheckRestoredExamples(b.Examples) }

type (
	// Trades has the trades of a queue.
	Trades struct {
		Trades []api.Trade `json:"trades"`
	}
	// Examples has examples that a queue has learned.
	Examples struct {
		Examples []api.RoutingExample `json:"examples"`
	}
	// RestoredExamples says how many examples were added.
	RestoredExamples struct {
		Restored int `json:"restored"`
	}
	// Forgotten says how many examples were removed.
	Forgotten struct {
		Forgotten int `json:"forgotten"`
	}
)
