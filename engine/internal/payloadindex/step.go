package payloadindex

import (
	"math"
	"slices"

	"github.com/vectord/vectord/internal/postings"
	"github.com/vectord/vectord/storage"
)

// Step is a change to the terms of one slot in one index.
type Step struct {
	number         uint16
	slot           uint32
	removed, added []string
	present        bool // after the step, the slot has a value that is not null
}

// Write writes the postings of a step to a batch.
func (s *Step) Write(b *storage.Batch, shard uint32) {
	for _, term := range s.removed {
		b.DeletePosting(shard, s.number, term, s.slot)
	}
	for _, term := range s.added {
		b.PutPosting(shard, s.number, term, s.slot)
	}
}

// AppendSteps appends the steps that update the indexes after a change of a point. from is the
// point's old row, or nil if the point is new. to is the point's new row, or nil if the point was
// deleted. If the new row has more than termsMax terms, the error is ErrTooManyTerms.
func (all Specs) AppendSteps(dst []Step, from, to *storage.PointRow, termsMax int) ([]Step, error) {
	if len(all) == 0 {
		return dst, nil
	}
	before, err := all.terms(from, math.MaxInt)
	if err != nil {
		return dst, err
	}
	after, err := all.terms(to, termsMax)
	if err != nil {
		return dst, err
	}
	same := from != nil && to != nil && from.Slot == to.Slot
	for i, s := range all {
		removed, added := before[i], after[i]
		present := slices.ContainsFunc(added, postings.IsValue)
		if same {
			removed, added = difference(before[i], after[i]), difference(after[i], before[i])
		}
		if from != nil && len(removed) > 0 || same && len(added) > 0 {
			step := Step{number: s.Number, slot: from.Slot, removed: removed}
			if same {
				step.added, step.present = added, present
			}
			dst = append(dst, step)
		}
		if to != nil && !same && len(added) > 0 {
			dst = append(dst, Step{number: s.Number, slot: to.Slot, added: added, present: present})
		}
	}
	return dst, nil
}

// difference returns the terms that the list a contains and b does not. Both lists must be sorted.
func difference(a, b []string) (only []string) {
	for _, term := range a {
		for len(b) > 0 && b[0] < term {
			b = b[1:]
		}
		if len(b) == 0 || b[0] != term {
			only = append(only, term)
		}
	}
	return only
}
