package grpcserver

import (
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/proto"
)

// TestWriteLeavesMessageUnchanged checks that a second attempt of a write gets the client's
// vectors.
func TestWriteLeavesMessageUnchanged(t *testing.T) {
	for _, message := range []*qdrant.Vector{
		qdrant.NewVectorDense([]float32{3, 4}),
		qdrant.NewVectorSparse([]uint32{2, 1}, []float32{3, 4}),
		qdrant.NewVectorMulti([][]float32{{3, 4}}),
		{Data: []float32{3, 4}, VectorsCount: new(uint32(2))},
	} {
		sent := proto.Clone(message)
		v, err := vectorOf(message)
		if err != nil {
			t.Fatal(err)
		}

		clear(v.Values)
		if !proto.Equal(message, sent) {
			t.Errorf("the message has changed from %v to %v", sent, message)
		}
	}
}
