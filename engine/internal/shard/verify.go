package shard

import (
	"context"
	"errors"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// Verify returns an error for rows that no sequence of writes could have produced. The
// checksums of an archive only show that it is unchanged, not that vectord wrote it.
func Verify(ctx context.Context, store *storage.Store, shard uint32, c *schema.Schema,
	has func(api.PointID) bool) error {
	report, err := store.VerifyShard(ctx, shard)
	if err != nil {
		return err
	}
	if report.ProblemCount > 0 {
		return snapshot.Damaged("%d of its rows do not belong together: %s", report.ProblemCount, report.Problems[0])
	}
	var wrong error
	err = store.ScanPoints(shard, nil, func(id api.PointID, row storage.PointRow) (bool, error) {
		if wrong = payload.CheckAnySize("payload of point "+id.String(), row.Payload); wrong == nil && !has(id) {
			wrong = fmt.Errorf("point %s is in another shard than its own", id)
		}
		return wrong == nil, context.Cause(ctx)
	})
	for _, spec := range c.Specs {
		if err == nil && wrong == nil {
			wrong, err = checkStored(ctx, store, shard, spec)
		}
	}
	if wrong != nil {
		return snapshot.Damaged("%v", wrong)
	}
	return err
}

// checkStored checks the stored vectors of a name. The first result is the first problem with a
// vector, the second an error of storage.
func checkStored(ctx context.Context, store *storage.Store, shard uint32, spec *vectorindex.Spec) (wrong, err error) {
	check := func(v api.Vector) error {
		if wrong = v.Check(spec.Name, spec.Kind, spec.Dim); wrong != nil {
			return errEnough
		}
		return context.Cause(ctx)
	}
	set := storage.VectorSet{Shard: shard, Number: spec.Number}
	if spec.Kind == api.SparseVector {
		err = store.ScanSparse(set, func(_ uint32, indices []uint32, values []float32) error {
			return check(api.Vector{Kind: spec.Kind, Indices: indices, Values: values})
		})
	} else {
		err = store.ScanVectors(set, func(_ uint32, values []float32) error {
			v := api.Vector{Kind: spec.Kind, Values: values}
			if spec.Kind == api.MultiVector {
				v.Rows = len(values) / spec.Dim
			}
			return check(v)
		})
	}
	if wrong != nil {
		err = nil
	}
	return wrong, err
}

// errEnough ends a scan that has found a problem.
var errEnough = errors.New("enough")
