package engine

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/reqctx"
)

// While a model changes, writes have vectors of both models. Otherwise steady writers would keep
// the collection from ever switching. It also lets Apply accept a write that was prepared before
// the switch and arrives after it.

var errModelChanged = api.Refuse(api.KindConflict, api.CodeModelChanged,
	"the collection has switched to another model during the write: send it again, with texts or with vectors of the new model")

// nextText is the text of a point that needs a hidden vector.
type nextText struct {
	point *api.Point
	text  string
}

// textsForNextModel returns the texts of the points that get a vector whose model is changing. It
// takes the text that the point has in place of that vector, or else the one in its payload.
func textsForNextModel(col *catalog.Collection, ops []api.Operation) (texts []nextText) {
	if failing := col.Switches.Problem != "" && col.Switches.WithoutText == 0; col.Change == nil || failing {
		return nil // writers must not wait for a model that fails
	}
	for _, op := range ops {
		for i := range op.Points {
			t := nextText{point: &op.Points[i]}
			if v, ok := t.point.Vectors.Get(col.Change.From.Name); ok && v.Kind == api.TextVector {
				t.text = v.Text.Text
			} else if ok && op.Kind == api.OpUpsert {
				t.text = schema.TextAt(t.point.Payload, col.Change.Field)
			}
			if t.text != "" {
				texts = append(texts, t)
			}
		}
	}
	return texts
}

// addNextVectors gives points their hidden vectors. If the next model fails, the write goes on
// without them: the backfiller embeds these points later, or reports why it cannot.
func addNextVectors(ctx context.Context, models schema.Models, col *catalog.Collection, texts []nextText) error {
	if len(texts) == 0 {
		return nil
	}
	to := col.Change.To
	bytes := 4 * to.Dim * len(texts)
	if e, err := models.For(&api.Document{}, to); err == nil && bytes <= embeddedBytesMax && reqctx.ReserveWork(ctx, bytes) == nil {
		var batch schema.TextBatch
		for _, t := range texts {
			batch.Add(e, t.text, func(v []float32) {
				t.point.Vectors = append(slices.Clip(t.point.Vectors), api.NamedVector{Name: to.Name, Vector: api.Dense(slices.Clone(v))})
			})
		}
		_ = batch.Embed(ctx) // see above
	}
	return ctx.Err()
}

// adaptToModels changes operations of a write so that they fit the present models of their
// collection. If the hidden vectors have replaced others since the write was prepared, it does the
// same in the points. It removes the hidden vectors of a canceled change. fits is false if it had
// to remove a vector of a former model without a replacement.
func (a *Applier) adaptToModels(w *commands.Write, ops []api.Operation) (fits bool, err error) {
	col := a.db.catalog.Get(w.Collection)
	if col == nil {
		return true, nil
	}
	outdated := col.Switches.Names[min(w.Switches, len(col.Switches.Names)):]
	isOutdated := func(v api.NamedVector) bool { return slices.Contains(outdated, v.Name) }
	fits, adapted := true, false
	for _, op := range ops {
		for i := range op.Points {
			vectors := op.Points[i].Vectors
			given := len(vectors)
			if len(outdated) > 0 {
				vectors = slices.DeleteFunc(vectors, isOutdated)
			}
			removed := given - len(vectors)
			for j := len(vectors) - 1; j >= 0; j-- {
				name, number, hidden := vectorindex.CutHiddenName(vectors[j].Name)
				if !hidden {
					continue
				}
				switch spec := col.SpecOf(number); {
				case spec == nil: // the change was canceled
					vectors = slices.Delete(vectors, j, j+1)
				case spec.Name == name: // the collection has switched
					vectors[j].Name, removed, adapted = name, removed-1, true
				}
			}
			op.Points[i].Vectors, fits = vectors, fits && removed <= 0
		}
	}
	if adapted && !moved(col) && col.Resharding == nil { // the payloads may have passages of the former model
		changed := *col
		changed.Switches.StaleAt = a.entry.Index
		a.db.catalog.Put(&changed)
		err = a.putCollection(&changed)
	}
	return fits, err
}

// onlyTexts reports whether a write is one operation whose dense vectors are all given as texts.
// Such a write can be repeated with another model.
func onlyTexts(ops []api.Operation) (has bool) {
	if len(ops) != 1 {
		return false
	}
	for i := range ops[0].Points {
		for _, v := range ops[0].Points[i].Vectors {
			if v.Kind == api.DenseVector {
				return false
			}
			has = has || v.Kind == api.TextVector
		}
	}
	return has
}

// hasDense reports whether operations have a dense vector with one of the given names.
func hasDense(ops []api.Operation, names []string) bool {
	has := func(p api.Point) bool {
		return slices.ContainsFunc(p.Vectors, func(v api.NamedVector) bool { return v.Kind == api.DenseVector && slices.Contains(names, v.Name) })
	}
	return len(names) > 0 && slices.ContainsFunc(ops, func(op api.Operation) bool { return slices.ContainsFunc(op.Points, has) })
}

type switchesKey struct{}

// withModelsOf makes the writes of a context fail if the collection switches a model from now on.
// It is for callers that write vectors which they have read.
func withModelsOf(ctx context.Context, col *catalog.Collection) context.Context {
	return context.WithValue(ctx, switchesKey{}, len(col.Switches.Names))
}

func switchedSince(ctx context.Context, col *catalog.Collection) bool {
	switches, ok := ctx.Value(switchesKey{}).(int)
	return ok && switches != len(col.Switches.Names)
}
