package engine

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/reqctx"
)

// checkStrictWrite checks the operations of a write against the collection's strict limits, if it
// has any.
func (co *Coordinator) checkStrictWrite(ctx context.Context, c *catalog.Collection, ops []api.Operation) error {
	limits := c.For(ctx).Strict()
	if limits.Mode() == nil {
		return nil
	}
	if err := limits.Timeout(ctx); err != nil {
		return err
	}
	for i := range ops {
		if err := limits.Operation(&ops[i]); err != nil {
			return err
		}
	}
	ctx = reqctx.RequireShards(ctx)
	if err := co.checkGrowth(ctx, c, ops); err != nil {
		return err
	}
	return co.chargeWrite(ctx, c, ops)
}

// withoutRateCode removes CodeLargerThanRate from an error, so that its status is not 429. Agents
// repeat every request with that status, and this request can never succeed.
func withoutRateCode(err error) error {
	if api.CodeOf(err) == api.CodeLargerThanRate {
		return api.Errorf(api.KindLimited, "%v", err)
	}
	return err
}

// checkGrowth returns an error if the operations add data although a limit on sizes is reached. The
// write that reaches a limit may exceed it.
func (co *Coordinator) checkGrowth(ctx context.Context, c *catalog.Collection, ops []api.Operation) error {
	addsVectors := func(op api.Operation) bool { return op.Kind == api.OpUpsert || op.Kind == api.OpUpdateVectors }
	addsPayload := func(op api.Operation) bool { return op.Kind.WritesPayload() }
	m := c.Strict().Mode()
	var points, vectors *int64
	if slices.ContainsFunc(ops, addsVectors) {
		points, vectors = m.MaxPointsCount, m.MaxVectorSizeBytes
	} else if !slices.ContainsFunc(ops, addsPayload) {
		return nil
	}
	if err := co.checkMemory(c); err != nil || isAdmitted(ctx) || cmp.Or(points, vectors, m.MaxPayloadSizeBytes) == nil {
		return err
	}
	below := func(size int64, limit *int64) bool { return limit == nil || size < *limit }
	fits := func(s collectionSize) bool {
		return below(s.points, points) && below(s.vectorBytes, vectors) && below(s.payloadBytes, m.MaxPayloadSizeBytes)
	}
	size, err := co.sizes.before(c, ops, fits, func() (collectionSize, error) {
		var info api.CollectionInfo
		err := co.reader.Of(c.Whole()).AddInfo(ctx, &info)
		return collectionSize{int64(info.Points), info.VectorBytes, info.PayloadBytes}, err
	})
	if err != nil {
		return err
	}
	reached := func(size int64, limit *int64, what, setting string) error {
		if below(size, limit) {
			return nil
		}
		if c.Tenant != "" { // the size includes the data of others
			return api.Errorf(api.KindLimited, "Max %s limit reached! The collection's %s forbids more", what, setting)
		}
		return api.Errorf(api.KindLimited, "Max %s limit of %d reached! The collection has %d, and its %s forbids more",
			what, *limit, size, setting)
	}
	return cmp.Or(reached(size.vectorBytes, vectors, "vector storage size", "max_collection_vector_size_bytes"),
		reached(size.payloadBytes, m.MaxPayloadSizeBytes, "payload storage size", "max_collection_payload_size_bytes"),
		reached(size.points, points, "points count", "max_points_count"))
}

// checkMemory returns an error if this process uses too much memory for the collection to grow.
func (co *Coordinator) checkMemory(c *catalog.Collection) error {
	m := c.Strict().Mode()
	if m == nil || m.MaxResidentMemoryPercent == nil {
		return nil
	}
	total, err := co.process.machineMemory()
	if err != nil {
		return api.Errorf(api.KindUnsupported,
			"the collection has max_resident_memory_percent, but the size of the machine's memory is unknown: %v", err)
	}
	used := int(100 * co.process.Memory() / total)
	if used < *m.MaxResidentMemoryPercent {
		return nil
	}
	return api.Errorf(api.KindLimited,
		"Resident memory usage is at %d%%, and the collection's max_resident_memory_percent is %d: delete data, or raise it",
		used, *m.MaxResidentMemoryPercent)
}

// chargeWrite takes a token of the rate limit for each point that the operations write. A client
// cannot split a write by filter, so its matches never cost more than the tokens of a minute.
func (co *Coordinator) chargeWrite(ctx context.Context, c *catalog.Collection, ops []api.Operation) error {
	perMinute := c.Strict().Mode().WriteRateLimit
	if perMinute == nil {
		return nil
	}
	known := 0
	for i := range ops {
		if op := &ops[i]; op.Filter == nil {
			known += max(len(op.Points), len(op.IDs), 1)
		} else {
			known++
		}
	}
	if err := co.catalog.Rates.Write(c, known, 0); err != nil { // first, because counting is work
		return err
	}
	total := known
	for i := range ops {
		matches, err := co.matches(ctx, c, &ops[i])
		if err != nil {
			return err
		}
		total += max(matches-1, 0)
	}
	return co.catalog.Rates.Write(c, min(total, *perMinute), known)
}

// matches returns how many points the filter of an operation selects, or 0 if it has none.
func (co *Coordinator) matches(ctx context.Context, c *catalog.Collection, op *api.Operation) (int, error) {
	switch {
	case op.Filter == nil:
		return 0, nil
	case len(op.IDs) > 0:
		return len(op.IDs), nil
	}
	return co.reader.CountIn(ctx, c, op.Filter)
}
