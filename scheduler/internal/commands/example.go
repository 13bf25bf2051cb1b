package commands

import (
	"encoding/json"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// Decline says that an agent has handed a task back.
type Decline struct {
	Agent string
	Trade api.TradeID // of the agent at that time
}

// declineBytesMin is the size of the smallest Decline in a header.
const declineBytesMin = 1 + 8

type (
	// Reassign gives a task to an agent.
	Reassign struct {
		ID    api.TaskID `json:"id"`
		Agent string     `json:"agent"`
		Part  string     `json:"part,omitempty"` // of a long text, which the queue learns
	}
	// FailUntaken fails a delegated task that no agent fits any more, if it is still queued after
	// this attempt.
	FailUntaken struct {
		ID      api.TaskID    `json:"id"`
		Attempt int           `json:"attempt"`
		Error   api.TaskError `json:"error"`
	}
	// RestoreExamples adds examples to a queue.
	RestoreExamples struct {
		Queue    string               `json:"queue"`
		Examples []api.RoutingExample `json:"examples"`
	}
	// ForgetExamples removes examples of a queue.
	ForgetExamples struct {
		Queue  string              `json:"queue"`
		Select api.ExampleSelector `json:"select"`
		// Inherited has the tasks whose examples the selected trade has inherited. Only the leader
		// knows them.
		Inherited []api.TaskID `json:"inherited,omitempty"`
	}
)

// ExampleKey returns the key of the example that a queue has learned from a task.
func ExampleKey(queue uint32, task api.TaskID) []byte { return append(QueueKey(queue), task[:]...) }

// AppendExample appends the encoded row of an example.
func AppendExample(dst []byte, e *api.RoutingExample, vector []float32) ([]byte, error) {
	object, err := json.Marshal(e)
	return binary.AppendFloat32s(binary.AppendBytes(append(dst, RowVersion), object), vector), err
}

// DecodeExample decodes what AppendExample has encoded.
func DecodeExample(row []byte) (e api.RoutingExample, vector []float32, err error) {
	r := binary.Reader{Rest: row}
	if v := r.Byte(); v != RowVersion {
		return e, nil, fmt.Errorf("example of version %d, this program reads version %d", v, RowVersion)
	}
	object, vector := r.Bytes(), r.Float32s()
	if err := r.End(); err != nil {
		return e, nil, err
	}
	if len(vector) == 0 {
		vector = nil
	}

	err = json.Unmarshal(object, &e)
	return e, vector, err
}
