package grpcserver

import (
	"context"
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/proto"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// clearingEngine changes the vectors of a write in place.
type clearingEngine struct{ Engine }

func (clearingEngine) Write(_ context.Context, _ string, ops []api.Operation, _ api.WriteOptions) ([]api.UpdateResult, error) {
	clear(ops[0].Points[0].Vectors[0].Values)
	return make([]api.UpdateResult, len(ops)), nil
}

// TestWriteLeavesMessageUnchanged checks that a second attempt of a write gets the client's
// vectors.
func TestWriteLeavesMessageUnchanged(t *testing.T) {
	service := points{s: &Server{engine: clearingEngine{}}}
	ctx := context.WithValue(t.Context(), callKey{}, &call{})
	ctx = reqctx.WithDeferredCheck(ctx, struct{ reqctx.DeferredCheck }{})

	for _, vector := range []*qdrant.Vector{
		qdrant.NewVectorDense([]float32{3, 4}),
		qdrant.NewVectorSparse([]uint32{1, 2}, []float32{3, 4}),
		qdrant.NewVectorMulti([][]float32{{3, 4}}),
		{Data: []float32{3, 4}, VectorsCount: new(uint32(2))},
	} {
		sent := proto.Clone(vector)
		point := &qdrant.PointStruct{Id: qdrant.NewIDNum(1), Vectors: qdrant.NewVectorsMap(map[string]*qdrant.Vector{"v": vector})}
		_, err := service.Upsert(ctx, &qdrant.UpsertPoints{Points: []*qdrant.PointStruct{point}})
		testutil.Must(t, err)

		if !proto.Equal(vector, sent) {
			t.Errorf("the message has changed from %v to %v", sent, vector)
		}
	}
}
