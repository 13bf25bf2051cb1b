package commands

import (
	"slices"

	"github.com/vectord/vectord/api"
)

// The functions in this file divide operations that are too large for one command. An item is one
// element of an operation's Points or IDs.

// Items returns the number of items in the operations.
func Items(ops ...api.Operation) (n int) {
	for i := range ops {
		n += len(ops[i].Points) + len(ops[i].IDs)
	}
	return n
}

// Divide returns operations with the first n items, and operations with the others. It does not
// change ops.
func Divide(ops []api.Operation, n int) (head, tail []api.Operation) {
	for i, op := range ops {
		items := Items(op)
		switch {
		case items <= n:
			n -= items
			continue
		case n == 0:
			return ops[:i], ops[i:]
		}
		head, tail = slices.Clone(ops[:i+1]), slices.Clone(ops[i:])
		if len(op.Points) > 0 {
			head[i].Points, tail[0].Points = op.Points[:n], op.Points[n:]
		} else {
			head[i].IDs, tail[0].IDs = op.IDs[:n], op.IDs[n:]
		}
		return head, tail
	}
	return ops, nil
}

// Fitting returns how many of the first items belong in one command. The command has at most
// itemsMax items of each operation, and points of about bytesMax bytes. Only the first operation is
// ever divided, and it keeps at least one item.
func Fitting(ops []api.Operation, itemsMax, bytesMax int) (n int) {
	bytes := 0
	for i := range ops {
		op := &ops[i]
		fit := min(Items(*op), itemsMax)
		for j := range min(len(op.Points), fit) {
			if bytes += pointsBytes(op.Points[j : j+1]); bytes > bytesMax && n+j > 0 {
				fit = j
				break
			}
		}
		if fit < Items(*op) {
			if n == 0 {
				return fit
			}
			return n
		}
		n += fit
	}
	return n
}

// Filtered reports whether one of the operations selects its points by a filter.
func Filtered(ops []api.Operation) bool {
	return slices.ContainsFunc(ops, func(op api.Operation) bool { return op.Filter != nil })
}

// MustExist returns the ids of the points that must exist. If one is missing, the operation is
// refused.
func MustExist(op *api.Operation) []api.PointID {
	if op.Kind == api.OpUpsert || op.Kind == api.OpDelete || op.Filter != nil {
		return nil
	}
	ids := slices.Clip(op.IDs) // append must not write into the operation's list
	for i := range op.Points {
		ids = append(ids, op.Points[i].ID)
	}
	return ids
}

// UpsertsFirst divides the operations of a write of memories or of a completion into two steps: the
// upserts, and all other operations.
func UpsertsFirst(ops []api.Operation) [][]api.Operation {
	steps := make([][]api.Operation, 2)
	for _, op := range ops {
		if op.Kind == api.OpUpsert {
			steps[0] = append(steps[0], op)
		} else {
			steps[1] = append(steps[1], op)
		}
	}
	return steps
}
