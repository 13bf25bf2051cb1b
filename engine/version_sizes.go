package engine

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// From largeVersion on, writes may have large filters and large vectors. Older programs stop at a
// command with such a filter, and refuse a command with such a vector although newer ones apply it.
const largeVersion = 12

// requireSizes returns an error if an operation is too large for the active version.
func (g *versionGate) requireSizes(ops ...api.Operation) error {
	if g.active() >= largeVersion || !slices.ContainsFunc(ops, largeOperation) {
		return nil
	}
	return g.require(largeVersion)
}

func largeOperation(op api.Operation) bool {
	return payload.SizeOf(op.Filter).Large() || payload.SizeOf(op.UpdateFilter).Large() ||
		slices.ContainsFunc(op.Points, func(p api.Point) bool { return slices.ContainsFunc(p.Vectors, largeVector) })
}

func largeVector(v api.NamedVector) bool {
	const rowsMax, componentsMax, indicesMax = 4096, 1 << 18, 1 << 16
	return v.Rows > rowsMax || len(v.Values) > componentsMax || len(v.Indices) > indicesMax
}
