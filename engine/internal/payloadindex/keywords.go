package payloadindex

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/postings"
)

// CountKeywords is like Counts, but counts only the chosen strings of a keyword index, and returns
// the first of them in the order of LowestFirst. It visits no terms beyond these.
//
// The index does not order long strings that have the same postings.Stem. CountKeywords reads the
// payloads of all of them if it needs one.
func (xs *Indexes) CountKeywords(s *Spec, found *index.Filter, chosen *api.Keywords, most int,
	reserve func(bytes int) error, read func(slot uint32) ([]byte, error)) ([]api.FacetHit, error) {
	counts := tally{most: most, order: LowestFirst, reserve: reserve}
	long, complete, err := xs.walkKeywords(s, found, chosen, &counts)
	if err != nil {
		return nil, err
	}

	if complete {
		wanted := func(text string) bool { return isLong(text) && chosen.Has(text) }
		err = s.countInPayloads(long, found, wanted, read, &counts)
	} else {
		counts.hits = nil
		err = s.countInPayloads(found.Slots.AppendSlots(nil), found, chosen.Has, read, &counts)
	}
	if err != nil {
		return nil, err
	}

	counts.trim()
	return counts.hits, nil
}

// LowestFirst orders values as CompareValues does.
func LowestFirst(a, b api.FacetHit) int { return CompareValues(a.Value, b.Value) }

// walkKeywords adds the first chosen strings to counts. If a string is too long for a term, it
// returns its slots instead.
//
// The index has the terms of all tenants. If found has so few slots that reading their payloads is
// faster than skipping the terms of others, walkKeywords gives up, and complete is false.
func (xs *Indexes) walkKeywords(s *Spec, found *index.Filter, chosen *api.Keywords,
	counts *tally) (long []uint32, complete bool, err error) {
	among := bitmapOf(found)
	xs.RLock()
	defer xs.RUnlock()
	x := xs.byNumber(s.Number)
	if x == nil || !x.ready || s.Schema.Type != api.FieldKeyword {
		return nil, false, noIndex(s.Name, "of type keyword that is ready")
	}

	firstStem := postings.Stem(postings.String(chosen.After))
	lastStem := firstStem
	taken, skipped := 0, 0
	complete = true
	visit := func(term string, slots postings.Slots) bool {
		stem := postings.Stem(term)
		if taken >= counts.most && stem != lastStem {
			return false
		}
		lastStem = stem

		n := slots.Count()
		if among != nil {
			n = slots.CountIn(among)
		}
		if n == 0 {
			skipped++
			complete = skipped <= max(rangeTermsMin, termsPerRead*found.Count)
			return complete
		}

		text, whole := postings.Text(term)
		switch {
		case !whole:
			long = slots.AppendTo(long)
			if stem != firstStem { // otherwise the string may be lower than chosen.After
				taken++
			}
		case chosen.Has(text):
			err = counts.add(api.FacetHit{Value: api.Scalar{Kind: api.ScalarString, String: text}, Count: n})
			taken++
		}
		return err == nil
	}

	if chosen.Among == nil {
		r := postings.StringPrefix(chosen.Prefix)
		x.postings.Ascend(max(r.From, firstStem), r.To, visit)
	}
	for _, text := range chosen.Among {
		term := postings.String(text)
		if slots, ok := x.postings.Get(term); ok && chosen.Has(text) && !visit(term, slots) {
			break
		}
	}
	return long, complete, err
}
