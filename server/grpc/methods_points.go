package grpcserver

import (
	"cmp"
	"context"
	"fmt"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// points implements qdrant.PointsServer.
type points struct {
	qdrant.UnimplementedPointsServer
	s *Server
}

// write executes one operation. If err is set, the operation could not be decoded, and write
// returns err.
func (p points) write(ctx context.Context, wait bool, op api.Operation, err error) (*qdrant.PointsOperationResponse, error) {
	if err != nil {
		return nil, err
	}
	results, err := p.writeAll(ctx, []api.Operation{op})
	if err != nil {
		return nil, err
	}
	return &qdrant.PointsOperationResponse{Result: updateResult(results[0], wait)}, nil
}

// writeAll executes the operations and returns one result for each.
func (p points) writeAll(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	c := callOf(ctx)
	for i := range ops {
		ops[i].ShardKeys = cmp.Or(ops[i].ShardKeys, c.shardKeys)
	}
	if reqctx.DeferredCheckOf(ctx) != nil {
		copyVectors(ops)
	}

	results, err := p.s.engine.Write(ctx, c.collection, ops, api.WriteOptions{IdempotencyKey: c.idempotencyKey})
	if err == nil && len(results) != len(ops) {
		return nil, fmt.Errorf("the engine answered %d operations with %d results", len(ops), len(results))
	}
	return results, err
}

// copyVectors separates the vectors of operations from their message. The engine changes vectors in
// place, and a write whose deferred check fails begins again with the same message.
func copyVectors(ops []api.Operation) {
	for i := range ops {
		for _, point := range ops[i].Points {
			for j := range point.Vectors {
				point.Vectors[j].Vector = point.Vectors[j].Clone()
			}
		}
	}
}

func (p points) Upsert(ctx context.Context, m *qdrant.UpsertPoints) (*qdrant.PointsOperationResponse, error) {
	op, err := upsertOf(m)
	return p.write(ctx, m.GetWait(), op, err)
}

func (p points) Delete(ctx context.Context, m *qdrant.DeletePoints) (*qdrant.PointsOperationResponse, error) {
	op, err := selectedOf(api.OpDelete, m.GetPoints())
	return p.write(ctx, m.GetWait(), op, err)
}

func (p points) UpdateVectors(ctx context.Context, m *qdrant.UpdatePointVectors) (*qdrant.PointsOperationResponse, error) {
	op, err := updateVectorsOf(m)
	return p.write(ctx, m.GetWait(), op, err)
}

func (p points) DeleteVectors(ctx context.Context, m *qdrant.DeletePointVectors) (*qdrant.PointsOperationResponse, error) {
	op, err := deleteVectorsOf(m)
	return p.write(ctx, m.GetWait(), op, err)
}

func (p points) SetPayload(ctx context.Context, m *qdrant.SetPayloadPoints) (*qdrant.PointsOperationResponse, error) {
	op, err := payloadOperationOf(api.OpSetPayload, m)
	return p.write(ctx, m.GetWait(), op, err)
}

func (p points) OverwritePayload(ctx context.Context, m *qdrant.SetPayloadPoints) (*qdrant.PointsOperationResponse, error) {
	op, err := payloadOperationOf(api.OpOverwritePayload, m)
	return p.write(ctx, m.GetWait(), op, err)
}

func (p points) DeletePayload(ctx context.Context, m *qdrant.DeletePayloadPoints) (*qdrant.PointsOperationResponse, error) {
	op, err := deletePayloadOf(m)
	return p.write(ctx, m.GetWait(), op, err)
}

func (p points) ClearPayload(ctx context.Context, m *qdrant.ClearPayloadPoints) (*qdrant.PointsOperationResponse, error) {
	op, err := selectedOf(api.OpClearPayload, m.GetPoints())
	return p.write(ctx, m.GetWait(), op, err)
}

func (p points) UpdateBatch(ctx context.Context, m *qdrant.UpdateBatchPoints) (*qdrant.UpdateBatchResponse, error) {
	steps := m.GetOperations()
	ops := make([]api.Operation, len(steps))
	for i := range steps {
		var err error
		if ops[i], err = operationOf(steps[i]); err != nil {
			return nil, fmt.Errorf("operations[%d]: %w", i, err)
		}
	}
	results, err := p.writeAll(ctx, ops)
	if err != nil {
		return nil, err
	}
	out := &qdrant.UpdateBatchResponse{}
	for _, u := range results {
		out.Result = append(out.Result, updateResult(u, m.GetWait()))
	}
	return out, nil
}

func (p points) CreateFieldIndex(ctx context.Context, m *qdrant.CreateFieldIndexCollection) (*qdrant.PointsOperationResponse, error) {
	if err := api.CheckFieldName(m.GetFieldName()); err != nil {
		return nil, err
	}
	schema, err := schemaOf(m)
	if err != nil {
		return nil, err
	}
	result, err := p.s.engine.CreateFieldIndex(ctx, callOf(ctx).collection, m.GetFieldName(), schema, m.GetWait())
	return &qdrant.PointsOperationResponse{Result: updateResult(result, m.GetWait())}, err
}

func (p points) DeleteFieldIndex(ctx context.Context, m *qdrant.DeleteFieldIndexCollection) (*qdrant.PointsOperationResponse, error) {
	if err := api.CheckFieldName(m.GetFieldName()); err != nil {
		return nil, err
	}
	result, err := p.s.engine.DeleteFieldIndex(ctx, callOf(ctx).collection, m.GetFieldName())
	return &qdrant.PointsOperationResponse{Result: updateResult(result, m.GetWait())}, err
}

func (p points) CreateVectorName(ctx context.Context, m *qdrant.CreateVectorNameRequest) (*qdrant.PointsOperationResponse, error) {
	if err := api.CheckVectorName(m.GetVectorName()); err != nil {
		return nil, err
	}
	vectors, err := newVectorsOf(m)
	if err != nil {
		return nil, err
	}
	result, err := p.s.engine.CreateVectorName(ctx, callOf(ctx).collection, m.GetVectorName(), vectors)
	return &qdrant.PointsOperationResponse{Result: updateResult(result, m.GetWait())}, err
}

func (p points) DeleteVectorName(ctx context.Context, m *qdrant.DeleteVectorNameRequest) (*qdrant.PointsOperationResponse, error) {
	if err := api.CheckVectorName(m.GetVectorName()); err != nil {
		return nil, err
	}
	result, err := p.s.engine.DeleteVectorName(ctx, callOf(ctx).collection, m.GetVectorName())
	return &qdrant.PointsOperationResponse{Result: updateResult(result, m.GetWait())}, err
}

func (p points) Get(ctx context.Context, m *qdrant.GetPoints) (*qdrant.GetResponse, error) {
	ids, err := idsOf("ids", m.GetIds())
	if err != nil {
		return nil, err
	}
	selection := selectionOf(m.GetWithPayload(), m.GetWithVectors(), true)
	c := callOf(ctx)
	records, err := p.s.engine.Retrieve(ctx, c.collection,
		api.RetrieveRequest{IDs: api.UniqueIDs(ids), Select: selection, ShardKeys: c.shardKeys})
	if err != nil {
		return nil, err
	}
	found, err := retrievedPoints(records, &selection)
	return &qdrant.GetResponse{Result: found}, err
}

func (p points) Scroll(ctx context.Context, m *qdrant.ScrollPoints) (*qdrant.ScrollResponse, error) {
	request := api.ScrollRequest{Limit: api.DefaultLimit, ShardKeys: callOf(ctx).shardKeys,
		Select: selectionOf(m.GetWithPayload(), m.GetWithVectors(), true)}
	if m.Limit != nil {
		request.Limit = number(uint64(m.GetLimit()))
	}
	var err error
	if request.Filter, err = filterOf(m.GetFilter()); err != nil {
		return nil, err
	}
	if request.OrderBy, err = orderByOf(m.GetOrderBy()); err != nil {
		return nil, err
	}
	if m.GetOffset() != nil {
		offset, err := idOf("offset", m.GetOffset())
		if err != nil {
			return nil, err
		}
		request.Offset = &offset
	}
	page, err := p.s.engine.Scroll(ctx, callOf(ctx).collection, request)
	if err != nil {
		return nil, err
	}
	out := &qdrant.ScrollResponse{}
	if page.Next != nil {
		out.NextPageOffset = pointID(*page.Next)
	}
	out.Result, err = retrievedPoints(page.Points, &request.Select)
	return out, err
}

// Count ignores the field exact: counts are always exact.
func (p points) Count(ctx context.Context, m *qdrant.CountPoints) (*qdrant.CountResponse, error) {
	filter, err := filterOf(m.GetFilter())
	if err != nil {
		return nil, err
	}
	c := callOf(ctx)
	n, err := p.s.engine.Count(ctx, c.collection, api.CountRequest{Filter: filter, ShardKeys: c.shardKeys})
	return &qdrant.CountResponse{Result: &qdrant.CountResult{Count: uint64(n)}}, err
}
