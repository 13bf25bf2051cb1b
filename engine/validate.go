package engine

import (
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file checks operations and embeds their texts. A Coordinator checks every write. The DB of a
// shard checks its part again, because it may have another revision of the collection.

// checkOperations calls checkOperation for all operations of a write.
func checkOperations(models schema.Models, c *catalog.Collection, ops []api.Operation) error {
	for i := range ops {
		if err := checkOperation(models, c, &ops[i]); err != nil {
			return err
		}
	}
	return nil
}

// checkOperation checks everything about an operation that can be checked before it reaches the
// log. It also converts texts to sparse vectors.
func checkOperation(models schema.Models, c *catalog.Collection, op *api.Operation) error {
	switch op.Kind {
	case api.OpUpsert, api.OpUpdateVectors:
		if op.UpdateMode > api.WriteExists {
			return api.Errorf(api.KindInvalid, "update_mode: unknown mode %d", op.UpdateMode)
		}
		if _, err := c.CompileFilter(op.UpdateFilter); err != nil {
			return err
		}
		return checkPoints(models, c, op)
	case api.OpDelete, api.OpSetPayload, api.OpOverwritePayload, api.OpDeletePayload,
		api.OpClearPayload, api.OpDeleteVectors, api.OpSetExpiry:
	default:
		return api.Errorf(api.KindInvalid, "unknown operation %d", op.Kind)
	}
	if len(op.IDs) > 0 && op.Filter != nil {
		return api.Errorf(api.KindInvalid, "points and filter are both given, expected one of them")
	}
	if _, err := c.CompileFilter(op.Filter); err != nil {
		return err
	}
	switch op.Kind {
	case api.OpSetPayload, api.OpOverwritePayload:
		if err := payload.Check("payload", op.Payload); err != nil {
			return err
		}
		if op.Key != "" {
			path, err := payload.ParsePath(op.Key)
			if err != nil {
				return err
			}
			if depth := len(path) + api.JSONDepth(op.Payload); depth > api.MaxPayloadDepth {
				return api.Errorf(api.KindUnprocessable, "payload: nested %d deep below its key, at most %d are accepted",
					depth, api.MaxPayloadDepth)
			}
		}
	case api.OpDeletePayload:
		if _, err := payload.ParsePaths(op.Keys); err != nil {
			return err
		}
	case api.OpDeleteVectors:
		if len(op.Keys) == 0 {
			return api.Errorf(api.KindUnprocessable, "vector: at least one name must be given")
		}
		if _, err := c.NumbersOf(op.Keys); err != nil {
			return err
		}
	}
	return nil
}

// checkPoints checks the points of an operation. If an upsert contains a point several times, only
// the last one is kept. An update of vectors may contain several parts for the same point.
func checkPoints(models schema.Models, c *catalog.Collection, op *api.Operation) error {
	latest := make(map[api.PointID]int, len(op.Points)) // position of the last point with this id
	for i, p := range op.Points {
		if op.Kind == api.OpUpdateVectors && len(p.Vectors) == 0 {
			return api.Errorf(api.KindUnprocessable, "points[%d].vector: must specify vectors to update for point", i)
		}
		latest[p.ID] = i
		if err := takeTexts(models, c, p.Vectors); err != nil {
			return fmt.Errorf("%w (points[%d], id %s)", err, i, p.ID)
		}
		if err := c.CheckVectors(p.Vectors); err != nil {
			return fmt.Errorf("%w (points[%d], id %s)", err, i, p.ID)
		}
		if err := payload.Check("payload of point "+p.ID.String(), p.Payload); err != nil {
			return err
		}
	}
	if op.Kind == api.OpUpsert && len(latest) < len(op.Points) {
		last := make([]api.Point, 0, len(latest))
		for i, p := range op.Points {
			if latest[p.ID] == i {
				last = append(last, p)
			}
		}
		op.Points = last
	}
	return nil
}

// takeTexts converts the texts of a point to sparse vectors. For dense vectors it checks that there
// is a model.
func takeTexts(models schema.Models, c *catalog.Collection, vectors api.Vectors) error {
	for i := range vectors {
		if i > 0 && slices.ContainsFunc(vectors[:i], func(v api.NamedVector) bool { return v.Name == vectors[i].Name }) {
			return api.Errorf(api.KindInvalid, "vector name %q is given twice", vectors[i].Name)
		}
		if c.Change != nil && vectors[i].Name == c.Change.To.Name {
			return api.NoVectorName(vectors[i].Name)
		}
		v := &vectors[i].Vector
		if v.Kind != api.TextVector {
			continue
		}
		spec, err := c.Spec(vectors[i].Name)
		if err != nil {
			return err
		}
		switch spec.Kind {
		case api.SparseVector:
			*v, err = schema.SparseVector(v.Text, false)
		case api.DenseVector:
			_, err = models.For(v.Text, spec)
		default:
			err = api.Errorf(api.KindUnsupported, "vector name %q: no model makes a %s of a text", spec.Name, spec.Kind)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkExistence returns an error if a point that the operation names does not exist. It is for
// operations that are split into several commands, since some of these could be refused and others
// applied. For a single command, Apply does this check itself, and also notices points that are
// deleted just before the command.
func checkExistence(ctx context.Context, of query.Shards, op *api.Operation) error {
	missing := commands.MustExist(op)
	if len(missing) == 0 {
		return nil
	}
	if err := reqctx.CatchUp(ctx); err != nil {
		return err
	}

	err := of.Each(reqctx.RequireShards(ctx), of.Request(nil), missing, api.Selection{}, func(p shard.Point) error {
		if p.ID != missing[0] {
			return shard.NoPoint(missing[0])
		}
		missing = missing[1:]
		return nil
	})
	if err == nil && len(missing) > 0 {
		err = shard.NoPoint(missing[0])
	}
	return err
}

// embeddedBytesMax bounds the vectors that one write makes from texts. A text of a few bytes may
// become a vector of several kilobytes, so the limit on the request is not enough.
const embeddedBytesMax = 64 << 20

// prepareVectors gives the vectors of checked operations the form that the collection stores. It
// embeds their texts. While the model changes, it also adds the vectors of the next one.
func prepareVectors(ctx context.Context, r *query.Reader, col *catalog.Collection, ops []api.Operation) error {
	next := textsForNextModel(col, ops)
	if len(next) > 0 {
		ctx = admission.KeepPlace(ctx)
	}
	if err := embedTexts(ctx, r, col, ops); err != nil {
		return err
	}
	if err := addNextVectors(ctx, r.Models, col, next); err != nil {
		return err
	}
	col.Prepare(ops)
	return nil
}

func embedTexts(ctx context.Context, r *query.Reader, col *catalog.Collection, ops []api.Operation) error {
	var batch schema.TextBatch
	bytes := 0
	for _, op := range ops {
		for _, p := range op.Points {
			for i := range p.Vectors {
				v := &p.Vectors[i]
				if v.Kind != api.TextVector {
					continue
				}
				spec, err := col.Spec(v.Name)
				if err != nil {
					return err
				}
				e, err := r.ModelFor(ctx, col, spec, v.Text)
				if err != nil {
					return err
				}
				bytes += 4 * spec.Dim
				// Clone the vector, because it will be normalized in place and other points may
				// share it.
				batch.Add(e, v.Text.Text, func(made []float32) { v.Vector = api.Dense(slices.Clone(made)) })
			}
		}
	}
	if bytes == 0 {
		return nil
	}
	if bytes > embeddedBytesMax {
		return api.Errorf(api.KindTooLarge,
			"the vectors of the texts would take %d bytes, at most %d are accepted: send fewer texts at a time", bytes, embeddedBytesMax)
	}
	if err := reqctx.AwaitMemory(ctx, bytes); err != nil {
		return err
	}
	return batch.Embed(ctx)
}
