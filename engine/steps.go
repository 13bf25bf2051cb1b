package engine

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/schema"
)

// This file numbers the items of a write, and divides them among shards.

// step is an operation of a client, or one of memories.Changes.Steps. No shard begins a step before
// all shards have ended the one before.
type step struct {
	commands.Numbered
	byFilter bool   // its one operation has a filter instead of items
	separate bool   // it needs commands of its own
	result   []byte // not nil: the step only records this result
}

// stepsOf returns the steps for the operations of a client.
func stepsOf(ops []api.Operation) []step {
	steps := make([]step, len(ops))
	for i, op := range ops {
		steps[i] = step{Numbered: commands.InOrder(i, ops[i:i+1:i+1]), byFilter: op.Filter != nil, separate: commands.Separate(op)}
	}
	return steps
}

// isDone reports whether a receipt has all of the step at a position.
func (s *step) isDone(position int, r *commands.Receipt) bool {
	switch {
	case s.result != nil:
		return len(r.Outcome) > 0
	case r.Ended(position):
		return true
	case s.byFilter:
		return false
	}

	_, left := r.Left(s.Numbered)
	return len(left) == 0
}

// group is the steps that the shards get at once.
type group struct {
	step           // all steps together
	first, end int // their positions
}

// groupAt returns the group that begins with the step at a position. Only a single shard may get
// several steps at once. Otherwise one shard could apply a step although another one has refused an
// earlier step.
func groupAt(steps []step, first int, merge bool) group {
	g := group{step: steps[first], first: first, end: first + 1}
	if !merge || g.separate {
		return g
	}

	g.Operations, g.Numbers = slices.Clip(g.Operations), slices.Clip(g.Numbers)
	for ; g.end < len(steps) && !steps[g.end].separate; g.end++ {
		g.Numbered = g.Concat(steps[g.end].Numbered)
		g.result = steps[g.end].result
	}
	return g
}

// needsPoints reports whether an operation is refused if one of its points is missing.
func needsPoints(op api.Operation) bool { return len(commands.MustExist(&op)) > 0 }

// divide returns what each shard of a map gets of a group, without the items that a receipt has.
// A shard without operations gets nothing.
func (g *group) divide(m *catalog.ShardMap, done *commands.Receipt) []commands.Numbered {
	switch {
	case g.byFilter:
		op := g.Operations[0]
		op.Filter = schema.Both(op.Filter, done.LeftFilter(g.first))
		return slices.Repeat([]commands.Numbered{{Operations: []api.Operation{op}}}, m.Width())
	case len(g.Numbers) == 0:
		return make([]commands.Numbered, m.Width())
	case m.Width() == 1 && len(done.Done) == 0:
		return []commands.Numbered{g.Numbered}
	}

	return g.Split(m.Width(), func(id api.PointID, n commands.Number) int {
		if len(done.Done) > 0 && done.Has(id, n) {
			return -1
		}
		return m.ShardIndex(id)
	})
}

// targets reports for each shard of a map whether some steps may change it.
func targets(steps []step, m *catalog.ShardMap) []bool {
	isTarget := make([]bool, m.Width())
	for _, s := range steps {
		if s.byFilter {
			return slices.Repeat([]bool{true}, m.Width())
		}
		s.Split(0, func(id api.PointID, _ commands.Number) int {
			isTarget[m.ShardIndex(id)] = true
			return -1
		})
	}
	return isTarget
}
