package api

import (
	"cmp"
	"fmt"
)

// Limits of the examples that a queue learns.
const (
	MaxQueueExamples    = 10_000
	MaxExamplesPerTags  = 2_000   // of the tasks with the same tags in one queue
	MaxTradeExamples    = 50      // of one trade among these
	MaxExampleTextBytes = 1 << 10 // an example keeps only the beginning of a longer text
	MaxCensusBytes      = 8 << 10
)

// TradeID identifies a trade: the agents that have the same texts, or without texts the same
// vectors. The name of a function counts as one of its texts, but the name of an agent does not.
// 0 stands for agents without a description.
type TradeID uint64

// String returns the id as 16 hexadecimal digits.
func (id TradeID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// MarshalText implements encoding.TextMarshaler.
func (id TradeID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *TradeID) UnmarshalText(text []byte) error {
	if (*LeaseID)(id).UnmarshalText(text) != nil {
		return Errorf(KindInvalid, "%.80q is not the id of a trade, which is 16 hexadecimal digits", text)
	}
	return nil
}

// Trade is the current state of the agents of a queue that have the same description.
type Trade struct {
	ID          TradeID  `json:"trade_id"`
	Function    string   `json:"function,omitempty"`
	Description string   `json:"description"` // the beginning of the agents' first text; empty: they have no texts
	AgentIDs    []string `json:"agent_ids"`   // of the first MaxTradeAgentsShown agents, those at work first
	Agents      int      `json:"agents"`      // agents that are at work: neither gone nor draining
	Capacity    int      `json:"capacity"`    // of these agents together
	InFlight    int      `json:"in_flight"`   // tasks that all agents of the trade hold, from any queue
	Waiting     int      `json:"waiting"`     // queued tasks that fit this trade best
	OldestMS    int64    `json:"oldest_ms"`   // how long the oldest of these tasks has waited
	Examples    int      `json:"examples"`    // that the queue has learned for the trade
}

// MaxTradeAgentsShown is how many agents a Trade names.
const MaxTradeAgentsShown = 10

// RoutingExample is a task from which a queue has learned where such tasks belong.
type RoutingExample struct {
	TaskID      TaskID        `json:"task_id"`
	Text        string        `json:"text,omitempty"` // of a long task, the part that fits; empty: it had only a vector
	Tags        []string      `json:"tags,omitempty"` // ascending; only tasks with the same tags follow the example
	FairnessKey string        `json:"fairness_key,omitempty"`
	Source      ExampleSource `json:"source"`
	TradeID     TradeID       `json:"trade_id,omitzero"` // where it belongs; 0: not known yet
	Function    string        `json:"function,omitempty"`
	Description string        `json:"description,omitempty"` // see Trade
	AgentID     string        `json:"agent_id,omitempty"`    // the agent of that trade which got the task
	NotFor      []TradeID     `json:"not_for,omitempty"`     // trades whose agents have handed the task back
	LearnedAt   Timestamp     `json:"learned_at,omitzero"`
	// Census tells the server which trades were there at that time. It means nothing to a client.
	Census []byte `json:"census,omitempty"`
}

// CheckRestoredExamples returns an error unless a queue can take these examples from an export.
func CheckRestoredExamples(examples []RoutingExample) error {
	if err := CheckRange("examples", len(examples), 1, MaxTaskBatch); err != nil {
		return err
	}
	for i := range examples {
		if err := examples[i].check(); err != nil {
			return fmt.Errorf("%w (examples[%d])", err, i)
		}
	}
	return nil
}

func (e *RoutingExample) check() error {
	if e.TaskID == (TaskID{}) {
		return Errorf(KindUnprocessable, "task_id: is missing")
	}
	if e.LearnedAt <= 0 {
		return Errorf(KindUnprocessable, "learned_at: is missing")
	}

	return cmp.Or(
		CheckRange("bytes of text", len(e.Text), 1, MaxExampleTextBytes),
		CheckRange("bytes of description", len(e.Description), 0, MaxExampleTextBytes),
		CheckRange("trades in not_for", len(e.NotFor), 0, 2*MaxHandBacks),
		CheckRange("bytes of census", len(e.Census), 0, MaxCensusBytes),
		checkLabels("tags", e.Tags, MaxTaskTags),
		CheckText("fairness_key", e.FairnessKey, MaxNameBytes),
		CheckText("function", e.Function, MaxNameBytes),
		CheckText("agent_id", e.AgentID, MaxNameBytes),
		checkChoice("source", e.Source, ExampleCompleted, ExampleHandedBack, ExampleReassigned))
}

// ExampleSource says how a queue has learned an example.
type ExampleSource string

// The sources of examples.
const (
	ExampleCompleted  ExampleSource = "completed"   // by an agent whose trade hands back tasks that are not for it
	ExampleHandedBack ExampleSource = "handed_back" // and then completed by another agent, if TradeID is set
	ExampleReassigned ExampleSource = "reassigned"
)

// ExampleSelector selects examples of a queue. The zero value selects all.
type ExampleSelector struct {
	TaskID      TaskID  `json:"task_id,omitzero"`       // zero: any
	TradeID     TradeID `json:"trade_id,omitzero"`      // 0: any
	FairnessKey string  `json:"fairness_key,omitempty"` // "": any
}

// Selects reports whether s selects an example.
func (s ExampleSelector) Selects(e *RoutingExample) bool {
	return (s.TaskID == TaskID{} || s.TaskID == e.TaskID) && (s.TradeID == 0 || s.TradeID == e.TradeID) &&
		(s.FairnessKey == "" || s.FairnessKey == e.FairnessKey)
}
