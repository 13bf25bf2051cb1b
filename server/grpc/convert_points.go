package grpcserver

import (
	"fmt"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/vectord/vectord/api"
)

// selectionOf returns which parts of points a response contains. If the message does not say
// whether to include payloads, selectionOf uses the default value, which is otherwise.
func selectionOf(payload *qdrant.WithPayloadSelector, vectors *qdrant.WithVectorsSelector,
	otherwise bool) (s api.Selection) {
	switch kind := payload.GetSelectorOptions().(type) {
	case nil:
		s.Payload = otherwise
	case *qdrant.WithPayloadSelector_Enable:
		s.Payload = kind.Enable
	case *qdrant.WithPayloadSelector_Include:
		s.Include = kind.Include.GetFields()
		s.Payload = len(s.Include) > 0
	case *qdrant.WithPayloadSelector_Exclude:
		s.Payload, s.Exclude = true, kind.Exclude.GetFields()
	}
	switch kind := vectors.GetSelectorOptions().(type) {
	case *qdrant.WithVectorsSelector_Enable:
		s.Vectors = kind.Enable
	case *qdrant.WithVectorsSelector_Include:
		s.VectorNames = kind.Include.GetNames()
		s.Vectors = len(s.VectorNames) > 0
	}
	return s
}

// pointsOf decodes the points of an upsert.
func pointsOf(in []*qdrant.PointStruct) ([]api.Point, error) {
	out := make([]api.Point, len(in))
	for i, p := range in {
		field := fmt.Sprintf("points[%d]", i)
		var err error
		if out[i].ID, err = idOf(field+".id", p.GetId()); err != nil {
			return nil, err
		}
		if out[i].Vectors, err = vectorsOf(p.GetVectors()); err != nil {
			return nil, fmt.Errorf("%s: %w", field, err)
		}
		if out[i].Payload, err = payloadJSON(field+".payload", p.GetPayload()); err != nil {
			return nil, err
		}
	}
	return out, nil
}

var updateModes = map[qdrant.UpdateMode]api.UpdateMode{
	qdrant.UpdateMode_Upsert:     api.WriteAll,
	qdrant.UpdateMode_InsertOnly: api.WriteNew,
	qdrant.UpdateMode_UpdateOnly: api.WriteExists,
}

// upsertFields are the fields that an upsert has both as a single call and as a step of a batch.
type upsertFields interface {
	shardKeyed
	GetPoints() []*qdrant.PointStruct
	GetUpdateFilter() *qdrant.Filter
	GetUpdateMode() qdrant.UpdateMode
}

func upsertOf(m upsertFields) (op api.Operation, err error) {
	op.Kind = api.OpUpsert
	var known bool
	if op.UpdateMode, known = updateModes[m.GetUpdateMode()]; !known {
		return op, api.Errorf(api.KindInvalid, "update_mode: unknown mode %d", m.GetUpdateMode())
	}
	if op.UpdateFilter, err = filterOf(m.GetUpdateFilter()); err != nil {
		return op, err
	}
	op.Points, err = pointsOf(m.GetPoints())
	return op, err
}

type updateVectorsFields interface {
	shardKeyed
	GetPoints() []*qdrant.PointVectors
	GetUpdateFilter() *qdrant.Filter
}

func updateVectorsOf(m updateVectorsFields) (op api.Operation, err error) {
	op.Kind = api.OpUpdateVectors
	if op.UpdateFilter, err = filterOf(m.GetUpdateFilter()); err != nil {
		return op, err
	}
	op.Points = make([]api.Point, len(m.GetPoints()))
	for i, p := range m.GetPoints() {
		field := fmt.Sprintf("points[%d]", i)
		if op.Points[i].ID, err = idOf(field+".id", p.GetId()); err != nil {
			return op, err
		}
		if op.Points[i].Vectors, err = vectorsOf(p.GetVectors()); err != nil {
			return op, fmt.Errorf("%s: %w", field, err)
		}
	}
	return op, nil
}

// selectedOf returns an operation on the selected points.
func selectedOf(kind api.OperationKind, selector *qdrant.PointsSelector) (op api.Operation, err error) {
	op.Kind = kind
	switch chosen := selector.GetPointsSelectorOneOf().(type) {
	case *qdrant.PointsSelector_Points:
		op.IDs, err = idsOf("points", chosen.Points.GetIds())
	case *qdrant.PointsSelector_Filter:
		var f api.Filter
		f, err = checkedFilter(chosen.Filter)
		op.Filter = &f // an empty filter selects every point
	default:
		err = missing("points_selector")
	}
	return op, err
}

type payloadFields interface {
	shardKeyed
	GetPayload() map[string]*qdrant.Value
	GetPointsSelector() *qdrant.PointsSelector
	GetKey() string
}

// payloadOperationOf returns an operation that sets or overwrites payloads.
func payloadOperationOf(kind api.OperationKind, m payloadFields) (api.Operation, error) {
	op, err := selectedOf(kind, m.GetPointsSelector())
	if err != nil {
		return op, err
	}
	if op.Key = m.GetKey(); op.Key != "" && kind != api.OpSetPayload {
		return op, api.Errorf(api.KindUnsupported, "key: not offered where the payload is replaced")
	}
	if op.Payload, err = payloadJSON("payload", m.GetPayload()); op.Payload == nil {
		op.Payload = []byte("{}")
	}
	return op, err
}

type keysFields interface {
	shardKeyed
	GetKeys() []string
	GetPointsSelector() *qdrant.PointsSelector
}

func deletePayloadOf(m keysFields) (api.Operation, error) {
	op, err := selectedOf(api.OpDeletePayload, m.GetPointsSelector())
	op.Keys = m.GetKeys()
	return op, err
}

type namesFields interface {
	shardKeyed
	GetVectors() *qdrant.VectorsSelector
	GetPointsSelector() *qdrant.PointsSelector
}

func deleteVectorsOf(m namesFields) (api.Operation, error) {
	op, err := selectedOf(api.OpDeleteVectors, m.GetPointsSelector())
	op.Keys = m.GetVectors().GetNames()
	return op, err
}

// operationOf decodes one step of a batch.
func operationOf(m *qdrant.PointsUpdateOperation) (op api.Operation, err error) {
	var keyed shardKeyed
	switch step := m.GetOperation().(type) {
	case *qdrant.PointsUpdateOperation_Upsert:
		keyed = step.Upsert
		op, err = upsertOf(step.Upsert)
	case *qdrant.PointsUpdateOperation_DeletePoints_:
		keyed = step.DeletePoints
		op, err = selectedOf(api.OpDelete, step.DeletePoints.GetPoints())
	case *qdrant.PointsUpdateOperation_DeleteDeprecated:
		return selectedOf(api.OpDelete, step.DeleteDeprecated)
	case *qdrant.PointsUpdateOperation_SetPayload_:
		keyed = step.SetPayload
		op, err = payloadOperationOf(api.OpSetPayload, step.SetPayload)
	case *qdrant.PointsUpdateOperation_OverwritePayload_:
		keyed = step.OverwritePayload
		op, err = payloadOperationOf(api.OpOverwritePayload, step.OverwritePayload)
	case *qdrant.PointsUpdateOperation_DeletePayload_:
		keyed = step.DeletePayload
		op, err = deletePayloadOf(step.DeletePayload)
	case *qdrant.PointsUpdateOperation_ClearPayload_:
		keyed = step.ClearPayload
		op, err = selectedOf(api.OpClearPayload, step.ClearPayload.GetPoints())
	case *qdrant.PointsUpdateOperation_ClearPayloadDeprecated:
		return selectedOf(api.OpClearPayload, step.ClearPayloadDeprecated)
	case *qdrant.PointsUpdateOperation_UpdateVectors_:
		keyed = step.UpdateVectors
		op, err = updateVectorsOf(step.UpdateVectors)
	case *qdrant.PointsUpdateOperation_DeleteVectors_:
		keyed = step.DeleteVectors
		op, err = deleteVectorsOf(step.DeleteVectors)
	default:
		return op, missing("operation")
	}
	if err == nil {
		op.ShardKeys, err = selectorOf(keyed)
	}
	return op, err
}

func updateResult(u api.UpdateResult, waited bool) *qdrant.UpdateResult {
	status := qdrant.UpdateStatus_Acknowledged
	if waited && !u.Pending {
		status = qdrant.UpdateStatus_Completed
	}
	return &qdrant.UpdateResult{OperationId: &u.OperationID, Status: status}
}

func orderValue(v *api.OrderValue) *qdrant.OrderValue {
	switch {
	case v == nil:
		return nil
	case v.Kind == api.OrderFloat:
		return &qdrant.OrderValue{Variant: &qdrant.OrderValue_Float{Float: v.Float}}
	}
	return &qdrant.OrderValue{Variant: &qdrant.OrderValue_Int{Int: v.Int}}
}

// partsOf returns the requested parts of a record: payload and vectors.
func partsOf(r *api.Record,
	s *api.Selection) (payload map[string]*qdrant.Value, vectors *qdrant.VectorsOutput, err error) {
	if s.Payload {
		if payload, err = payloadValues(r.Payload); err != nil {
			return nil, nil, fmt.Errorf("point %v: %w", r.ID, err)
		}
	}
	if s.Vectors {
		vectors = vectorsOutput(r.Vectors)
	}
	return payload, vectors, nil
}

func retrievedPoint(r *api.Record, s *api.Selection) (*qdrant.RetrievedPoint, error) {
	payload, vectors, err := partsOf(r, s)
	return &qdrant.RetrievedPoint{Id: pointID(r.ID), Payload: payload, Vectors: vectors, OrderValue: orderValue(r.Order),
		ShardKey: shardKey(r.ShardKey)}, err
}

func retrievedPoints(records []api.Record, s *api.Selection) ([]*qdrant.RetrievedPoint, error) {
	out := make([]*qdrant.RetrievedPoint, len(records))
	for i := range records {
		var err error
		if out[i], err = retrievedPoint(&records[i], s); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func scoredPoints(hits []api.Hit, s *api.Selection) ([]*qdrant.ScoredPoint, error) {
	out := make([]*qdrant.ScoredPoint, len(hits))
	for i := range hits {
		h := &hits[i]
		payload, vectors, err := partsOf(&h.Record, s)
		if err != nil {
			return nil, err
		}
		out[i] = &qdrant.ScoredPoint{Id: pointID(h.ID), Payload: payload, Score: h.Score, Version: h.Version,
			Vectors: vectors, OrderValue: orderValue(h.Order), ShardKey: shardKey(h.ShardKey)}
		if h.Prefetch != nil {
			if err := setNewer(out[i], &newerScoredPoint{Prefetch: prefetchResults(h.Prefetch)}); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

// prefetchResults encodes the scores of prefetches. An empty message means that the prefetch has
// not found the point.
func prefetchResults(scores []*api.PrefetchScore) []*prefetchMessage {
	out := make([]*prefetchMessage, len(scores))
	for i, s := range scores {
		switch {
		case s == nil:
			out[i] = &prefetchMessage{}
		case s.Score == nil:
			out[i] = &prefetchMessage{Unscored: &emptypb.Empty{}, Prefetch: prefetchResults(s.Prefetch)}
		default:
			out[i] = &prefetchMessage{Score: s.Score, Prefetch: prefetchResults(s.Prefetch)}
		}
	}
	return out
}

var batchErrorCodes = map[api.FailureCode]batchErrorCode{
	api.FailurePointNotFound: batchPointNotFound,
	api.FailureNotFound:      batchNotFound,
	api.FailureBadRequest:    batchBadRequest,
}

func batchError(f *api.QueryFailure) *batchErrorMessage {
	m := &batchErrorMessage{Code: new(batchErrorCodes[f.Code]), Message: &f.Message}
	if f.Point != nil {
		m.PointID = pointID(*f.Point)
	}
	return m
}

func batchResults(responses [][]api.Hit, queries []api.Query) ([]*qdrant.BatchResult, error) {
	out := make([]*qdrant.BatchResult, len(responses))
	for i := range responses {
		points, err := scoredPoints(responses[i], &queries[i].Select)
		if err != nil {
			return nil, err
		}
		out[i] = &qdrant.BatchResult{Result: points}
		if f := queries[i].Failure; f.Failed() {
			if err := setNewer(out[i], &newerBatchResult{Error: batchError(f)}); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

func groupsResult(groups []api.Group, of *api.Groups) (*qdrant.GroupsResult, error) {
	out := make([]*qdrant.PointGroup, len(groups))
	for i := range groups {
		g := &groups[i]
		hits, err := scoredPoints(g.Hits, &of.Select)
		if err != nil {
			return nil, err
		}
		id := &qdrant.GroupId{Kind: &qdrant.GroupId_StringValue{StringValue: g.Value.String}}
		if g.Value.Kind == api.ScalarInt {
			id.Kind = &qdrant.GroupId_IntegerValue{IntegerValue: g.Value.Int}
		}
		out[i] = &qdrant.PointGroup{Id: id, Hits: hits}
		if g.Point != nil {
			if out[i].Lookup, err = retrievedPoint(g.Point, &of.WithPoint.Select); err != nil {
				return nil, err
			}
		}
	}
	return &qdrant.GroupsResult{Groups: out}, nil
}

func facetHits(hits []api.FacetHit) []*qdrant.FacetHit {
	out := make([]*qdrant.FacetHit, len(hits))
	for i, h := range hits {
		value := &qdrant.FacetValue{}
		switch h.Value.Kind {
		case api.ScalarInt:
			value.Variant = &qdrant.FacetValue_IntegerValue{IntegerValue: h.Value.Int}
		case api.ScalarBool:
			value.Variant = &qdrant.FacetValue_BoolValue{BoolValue: h.Value.Bool}
		default:
			value.Variant = &qdrant.FacetValue_StringValue{StringValue: h.Value.String}
		}
		out[i] = &qdrant.FacetHit{Value: value, Count: uint64(h.Count)}
	}
	return out
}
