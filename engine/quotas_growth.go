package engine

import (
	"context"
	"encoding/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file computes the most that a write can add to a tenant's usage.
//
// The bound must hold if only a part of the write is applied: a condition may skip a point, and an
// operation or a shard may fail. So a point that shrinks never pays for another one that grows.

// growthByUpserts returns the most that the upserts among some operations can add. stored has the
// sizes of the points that they may replace.
func growthByUpserts(view *catalog.Collection, ops []api.Operation, stored map[api.PointID]api.TenantUsage) (growth api.TenantUsage) {
	for _, op := range ops {
		if op.Kind != api.OpUpsert {
			continue
		}

		for _, p := range op.Points {
			stamped, _ := view.Stamp(p.Payload) // a later check reports the error
			growth = growth.Plus(excess(pointSize(view, stamped, p.Vectors), stored[p.ID]))
		}
	}
	return growth
}

// storedSizes returns the sizes of the existing points that the upserts of a write name.
func (co *Coordinator) storedSizes(ctx context.Context, view *catalog.Collection,
	ops []api.Operation) (map[api.PointID]api.TenantUsage, error) {
	var ids []api.PointID
	for _, op := range ops {
		for i := 0; op.Kind == api.OpUpsert && i < len(op.Points); i++ {
			ids = append(ids, op.Points[i].ID)
		}
	}

	parts := api.Selection{Payload: true}
	for _, spec := range view.Specs {
		if spec.Kind != api.DenseVector {
			parts.Vectors, parts.VectorNames = true, append(parts.VectorNames, spec.Name)
		}
	}
	selection, err := view.CompileSelection(parts)
	if err != nil {
		return nil, err
	}

	of := co.reader.Of(view)
	request := of.Request(nil)
	request.Selection = selection
	ctx = reqctx.WithoutResponseBudget(ctx) // only the sizes are kept

	sizes := map[api.PointID]api.TenantUsage{}
	err = of.Each(ctx, request, ids, parts, func(p shard.Point) error {
		record, err := p.Selected(ctx, request)
		sizes[p.ID] = pointSize(view, record.Payload, record.Vectors)
		return err
	})
	return sizes, err
}

// growthByEdits returns the most that all operations except upserts can add.
func (co *Coordinator) growthByEdits(ctx context.Context, view *catalog.Collection, ops []api.Operation) (growth api.TenantUsage, _ error) {
	if co.quotas.Of(view.Tenant).Bytes == nil {
		return growth, nil
	}

	lastByFilter := -1
	for i, op := range ops {
		if op.Kind.WritesPayload() && op.Filter != nil {
			lastByFilter = i
		}
	}

	changed := 0 // points that earlier operations may have made match any filter
	for i := range ops {
		op := &ops[i]
		selected := len(op.IDs) + len(op.Points)
		if op.Filter != nil && op.Kind != api.OpDelete && i <= lastByFilter {
			matches, err := co.matches(ctx, view, op)
			if err != nil {
				return growth, err
			}
			selected = matches
		}

		switch {
		case op.Kind == api.OpDelete:
			continue
		case op.Kind == api.OpUpdateVectors:
			for _, p := range op.Points {
				growth.Bytes += variableVectorBytes(p.Vectors)
			}
		case op.Kind.WritesPayload():
			bytes, err := payloadGrowth(op)
			if err != nil {
				return growth, err
			}

			points := selected
			if op.Filter != nil {
				// Another request may still make points match, so no such write is free for a full tenant.
				points = max(selected+changed, 1)
			}
			growth.Bytes += int64(points) * bytes
		}
		changed += selected
	}
	return growth, nil
}

// payloadGrowth returns the most bytes that a checked write of a payload can add to one point.
func payloadGrowth(op *api.Operation) (int64, error) {
	if op.Key == "" {
		return int64(len(op.Payload)), nil
	}

	path, err := payload.ParsePath(op.Key)
	if err != nil {
		return 0, err
	}
	if path.Repeats() {
		return 0, api.Errorf(api.KindUnprocessable, "key: a tenant with a quota of bytes cannot set a payload in all elements "+
			"of an array: name one element, as in a[0], or write the whole array")
	}

	escaped, err := json.Marshal(op.Key)
	objects := len(path) * len(`,"":{}`) // the write creates those that are missing
	return int64(len(op.Payload) + len(escaped) + objects), err
}

// pointSize returns the usage of one point.
func pointSize(view *catalog.Collection, object []byte, vectors api.Vectors) api.TenantUsage {
	return withDenseBytes(view, api.TenantUsage{Points: 1, Bytes: int64(len(object)) + variableVectorBytes(vectors)})
}

// withDenseBytes adds the bytes of their dense vectors to the usage of some points.
func withDenseBytes(view *catalog.Collection, u api.TenantUsage) api.TenantUsage {
	u.Bytes += u.Points * shard.DenseBytes(&view.Schema)
	return u
}

// variableVectorBytes returns the bytes of sparse vectors and multivectors.
func variableVectorBytes(vectors api.Vectors) (bytes int64) {
	for i := range vectors {
		if v := &vectors[i].Vector; v.Kind != api.DenseVector {
			bytes += 4 * int64(len(v.Values)+len(v.Indices))
		}
	}
	return bytes
}

// excess returns by how much some points are larger than those that they replace, and at least 0.
func excess(added, replaced api.TenantUsage) api.TenantUsage {
	return api.TenantUsage{Points: max(added.Points-replaced.Points, 0), Bytes: max(added.Bytes-replaced.Bytes, 0)}
}
