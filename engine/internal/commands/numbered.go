package commands

import (
	"cmp"
	"slices"

	"github.com/vectord/vectord/api"
)

// Number identifies an item of a write, wherever its shard is. A write consists of steps, which are
// usually the operations of a client. The upper half of a Number is the position of the item's
// step, and the lower half is the item's place in that step.
type Number uint64

const placeBits = 32

// StartOf returns the lowest number of the step at a position.
func StartOf(step int) Number { return Number(step) << placeBits }

// Step returns the position of the number's step.
func (n Number) Step() int { return int(n >> placeBits) }

// Numbered are operations with the numbers of their items.
type Numbered struct {
	Operations []api.Operation
	// Numbers has one element for each item. Invariant: they never decrease.
	Numbers []Number
}

// InOrder numbers the items of a step by their positions.
func InOrder(step int, ops []api.Operation) Numbered {
	numbers := make([]Number, Items(ops...))
	for place := range numbers {
		numbers[place] = StartOf(step) + Number(place)
	}
	return Numbered{ops, numbers}
}

// ByID numbers the items of a step by the hashes of their ids, and sorts them. It is for operations
// that depend on stored points: another attempt may have other items, so a position means nothing.
// The items of one point share a number and keep their order, so they count as done only together.
func ByID(step int, ops []api.Operation) Numbered {
	type item struct {
		op     *api.Operation
		place  int
		number Number
	}
	var items []item
	for i := range ops {
		op := &ops[i]
		for place := range Items(*op) {
			hash := idAt(op, place).Hash()
			items = append(items, item{op, place, StartOf(step) + Number(hash>>placeBits)})
		}
	}
	slices.SortStableFunc(items, func(a, b item) int { return cmp.Compare(a.number, b.number) })

	var sorted builder
	for _, it := range items {
		sorted.add(it.op, it.place, it.number)
	}
	return sorted.Numbered
}

// Concat returns the operations of n, followed by a later step's operations.
func (n Numbered) Concat(later Numbered) Numbered {
	return Numbered{append(n.Operations, later.Operations...), append(n.Numbers, later.Numbers...)}
}

// Divide is like the function Divide.
func (n Numbered) Divide(items int) (head, tail Numbered) {
	head.Operations, tail.Operations = Divide(n.Operations, items)
	head.Numbers, tail.Numbers = n.Numbers[:items], n.Numbers[items:]
	return head, tail
}

// Split distributes the items among some parts, and keeps their order. partOf gets each item in
// turn, and returns the index of its part, or -1 to drop it. Parts have no operations without
// items.
func (n Numbered) Split(parts int, partOf func(api.PointID, Number) int) []Numbered {
	builders := make([]builder, parts)
	numbers := n.Numbers
	for i := range n.Operations {
		op := &n.Operations[i]
		for place := range Items(*op) {
			if part := partOf(idAt(op, place), numbers[0]); part >= 0 {
				builders[part].add(op, place, numbers[0])
			}
			numbers = numbers[1:]
		}
	}

	split := make([]Numbered, parts)
	for i := range builders {
		split[i] = builders[i].Numbered
	}
	return split
}

// builder collects single items. Consecutive items of one operation stay in one operation.
type builder struct {
	Numbered
	source *api.Operation // of the last item
}

func (b *builder) add(op *api.Operation, place int, number Number) {
	if op != b.source {
		empty := *op
		empty.Points, empty.IDs = nil, nil
		b.Operations = append(b.Operations, empty)
		b.source = op
	}

	last := &b.Operations[len(b.Operations)-1]
	if len(op.Points) > 0 {
		last.Points = append(last.Points, op.Points[place])
	} else {
		last.IDs = append(last.IDs, op.IDs[place])
	}
	b.Numbers = append(b.Numbers, number)
}

func idAt(op *api.Operation, place int) api.PointID {
	if len(op.Points) > 0 {
		return op.Points[place].ID
	}
	return op.IDs[place]
}
