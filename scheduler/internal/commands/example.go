package commands

import (
	"encoding/json"
	"fmt"
	"slices"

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
	// RestoreExamples adds examples to a queue.
	RestoreExamples struct {
		Queue    string               `json:"queue"`
		Examples []api.RoutingExample `json:"examples"`
	}
	// ForgetExamples removes examples of a queue.
	ForgetExamples struct {
		Queue  string              `json:"queue"`
		Select api.ExampleSelector `json:"select"`
	}
)

// ExampleKey returns the key of the example that a queue has learned from a task.
func ExampleKey(queue uint32, task api.TaskID) []byte { return append(QueueKey(queue), task[:]...) }

// Example is the row of an example.
type Example struct {
	api.RoutingExample
	Vector []float32
	Census []byte
}

// AppendExample appends the encoded row of an example.
func AppendExample(dst []byte, e *Example) ([]byte, error) {
	object, err := json.Marshal(&e.RoutingExample)
	dst = binary.AppendFloat32s(binary.AppendBytes(append(dst, RowVersion), object), e.Vector)
	if len(e.Census) > 0 {
		dst = binary.AppendBytes(dst, e.Census)
	}
	return dst, err
}

// DecodeExample decodes what AppendExample has encoded. The result shares no memory with row.
func DecodeExample(row []byte) (e Example, err error) {
	r := binary.Reader{Rest: row}
	if v := r.Byte(); v != RowVersion {
		return e, fmt.Errorf("example of version %d, this program reads version %d", v, RowVersion)
	}

	object := r.Bytes()
	if vector := r.Float32s(); len(vector) > 0 {
		e.Vector = vector
	}
	if len(r.Rest) > 0 {
		e.Census = slices.Clone(r.Bytes())
	}
	if err := r.End(); err != nil {
		return e, err
	}

	err = json.Unmarshal(object, &e.RoutingExample)
	return e, err
}
