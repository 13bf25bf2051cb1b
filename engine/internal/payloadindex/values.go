package payloadindex

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/postings"
)

// This file contains the uses of payload indexes other than filters. It lists the values of a
// field, and finds points in the order of their values.

// Counts returns the values of a field, and for each value the number of points that have this
// value. If found is not nil, Counts includes only the points in that set. The values are in the
// order of MostFirst, and most limits their number. Counts calls reserve whenever it needs more
// memory, and ends if that returns an error.
//
// The result contains all values that a match condition can name, which are strings, integers and
// bools. The counts are exact if the caller prevents writes during the call. If the index is not
// ready, the error has kind KindInvalid.
//
// The function read returns the payload of the point in a slot, or nil if there is no payload.
// Counts calls this function only for slots with strings that are too long for a term.
func (xs *Indexes) Counts(s *Spec, found *index.Filter, most int, reserve func(bytes int) error,
	read func(slot uint32) ([]byte, error)) ([]api.FacetHit, error) {
	counts := tally{most: most, order: MostFirst, reserve: reserve}
	long, err := xs.countTerms(s, found, &counts)
	if err == nil {
		err = s.countInPayloads(long, found, isLong, read, &counts)
	}
	if err != nil {
		return nil, err
	}
	counts.trim()
	return counts.hits, nil
}

// MostFirst orders values by their counts, the highest first, and then as CompareValues does.
func MostFirst(a, b api.FacetHit) int {
	if a.Count != b.Count {
		return cmp.Compare(b.Count, a.Count)
	}
	return CompareValues(a.Value, b.Value)
}

// hitBytes is roughly the memory of a counted value without its string, in a slice or a map.
const hitBytes = 96

// tally collects the first values in an order. It needs memory for at most twice as many.
type tally struct {
	most     int
	order    func(a, b api.FacetHit) int
	reserve  func(bytes int) error
	hits     []api.FacetHit // the last one is the one that was added last
	reserved int            // number of hits for which memory is reserved
}

func (f *tally) add(hit api.FacetHit) error {
	if len(f.hits)/2 >= f.most {
		f.trim()
	}
	if f.hits = append(f.hits, hit); len(f.hits) <= f.reserved {
		return nil
	}
	f.reserved++
	return f.reserve(hitBytes + len(hit.Value.String))
}

// trim sorts the hits and keeps the first ones.
func (f *tally) trim() {
	slices.SortFunc(f.hits, f.order)
	f.hits = f.hits[:min(len(f.hits), f.most)]
}

// countTerms adds the values that have a term of their own to counts. It returns the slots with a
// string that is too long for a term.
func (xs *Indexes) countTerms(s *Spec, found *index.Filter, counts *tally) (long []uint32, err error) {
	among := bitmapOf(found)
	xs.RLock()
	defer xs.RUnlock()
	x := xs.byNumber(s.Number)
	if x == nil || !x.ready {
		return nil, noIndex(s.Name, "that lists its values and is ready")
	}
	var before postings.Slots // slots of the previously counted term
	for _, r := range []postings.Range{postings.Bools, postings.Numbers, postings.Strings, postings.UUIDs} {
		x.postings.Ascend(r.From, r.To, func(term string, slots postings.Slots) bool {
			n := slots.Count()
			if among != nil {
				n = slots.CountIn(among)
			}
			if n == 0 {
				return true
			}
			value, ok := scalarOf(term, s.Schema.Type == api.FieldInteger)
			if !ok {
				long = slots.AppendTo(long)
			} else if value.Kind != 0 {
				// 1.0 and 1 are neighboring terms, but an index of integers treats them as one
				// value. If a point has both terms, count the point once.
				if last := len(counts.hits) - 1; last >= 0 && counts.hits[last].Value == value {
					counts.hits[last].Count += n - sharedSlots(slots, before, among)
				} else {
					err = counts.add(api.FacetHit{Value: value, Count: n})
				}
				before = slots
			}
			return err == nil
		})
		if err != nil {
			return nil, err
		}
	}
	return long, nil
}

// sharedSlots counts the slots that both a and b contain. If there is a third set, it counts only
// slots that are also in that set.
func sharedSlots(a, b postings.Slots, among *roaring.Bitmap) (n int) {
	for _, slot := range a.AppendTo(nil) {
		if b.Contains(slot) && (among == nil || among.Contains(slot)) {
			n++
		}
	}
	return n
}

// isLong reports whether the index has only the beginning of a string.
func isLong(text string) bool { return len(text) > postings.StringBytesMax }

// countInPayloads reads the payloads of some slots, and adds the wanted strings to counts.
func (s *Spec) countInPayloads(slots []uint32, found *index.Filter, wanted func(text string) bool,
	read func(slot uint32) ([]byte, error), counts *tally) error {
	slices.Sort(slots)
	byString := map[string]int{}
	for _, slot := range slices.Compact(slots) {
		if found != nil && !found.Slots.Contains(slot) {
			continue
		}
		object, err := read(slot)
		if err != nil {
			return err
		}
		if len(object) == 0 {
			continue
		}
		parsed, err := payload.Parse(object)
		if err != nil {
			return err
		}
		seen, added := map[string]bool{}, 0
		s.path.Each(parsed.Root, func(e payload.Value, _ bool) {
			if b, ok := e.Text(); ok && wanted(string(b)) && !seen[string(b)] {
				text := string(b)
				seen[text] = true
				if byString[text]++; byString[text] == 1 {
					added += hitBytes + len(text)
				}
			}
		})
		parsed.Close()
		if err := counts.reserve(added); err != nil {
			return err
		}
	}
	for text, n := range byString {
		hit := api.FacetHit{Value: api.Scalar{Kind: api.ScalarString, String: text}, Count: n}
		if err := counts.add(hit); err != nil {
			return err
		}
	}
	return nil
}

// scalarOf returns the value that a term stands for. The Kind of s is 0 if a match condition cannot
// name the value. ok is false if the term holds only a part of the value. If whole is true, numbers
// such as 1.0 count as integers.
func scalarOf(term string, whole bool) (s api.Scalar, ok bool) {
	if b, ok := postings.BoolOf(term); ok {
		return api.Scalar{Kind: api.ScalarBool, Bool: b}, true
	}
	if n, integer, ok := postings.NumberOf(term); ok {
		if i, fits := n.Int64(); (integer || whole) && fits {
			return api.Scalar{Kind: api.ScalarInt, Int: i}, true
		}
		return api.Scalar{}, true
	}
	text, ok := postings.Text(term)
	return api.Scalar{Kind: api.ScalarString, String: text}, ok
}

// CompareValues orders the values of a field: bools, then numbers, then strings.
func CompareValues(a, b api.Scalar) int {
	if a.Kind == api.ScalarString && b.Kind == api.ScalarString {
		return cmp.Compare(a.String, b.String)
	}

	order := map[api.ScalarKind]int{api.ScalarBool: 0, api.ScalarInt: 1, api.ScalarString: 2}
	rank := func(s api.Scalar) int {
		if s.Bool {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(order[a.Kind], order[b.Kind]), cmp.Compare(rank(a), rank(b)),
		cmp.Compare(a.Int, b.Int))
}

func noIndex(name, which string) error {
	return api.Errorf(api.KindInvalid, "there is no payload index on %q %s", name, which)
}

// Ordered is a slot and one of its values in an index.
type Ordered struct {
	Slot  uint32
	Value api.Number // microseconds since the Unix epoch for a date
}

// InOrder returns slots, ordered by their values of a field. If found is not nil, it returns only
// slots in that set. If from is not nil, the result starts at that value. Slots with equal values
// are in ascending order. A slot with several values appears once for each value.
//
// InOrder stops after the given number of slots, but not between two slots with the same value. So
// the caller can sort points with equal values by something else. If the index is not ready or has
// a type without an order, the error has kind KindInvalid.
func (xs *Indexes) InOrder(s *Spec, found *index.Filter, descending bool, from *api.Number,
	limit int) ([]Ordered, error) {
	all := postings.Numbers
	bound := func(n api.Number) postings.Range { // the range of terms that stand for n
		return postings.NumbersIn(&api.Range{GTE: &n, LTE: &n})
	}
	switch s.Schema.Type {
	case api.FieldInteger, api.FieldFloat:
	case api.FieldDatetime:
		all = postings.Times
		bound = func(n api.Number) postings.Range {
			micros, ok := n.Int64()
			if !ok {
				micros = int64(n.Float64()) // out of range in either direction
			}
			moment := api.Datetime(micros)
			return postings.TimesIn(&api.DatetimeRange{GTE: &moment, LTE: &moment})
		}
	default:
		return nil, noIndex(s.Name, "of type integer, float or datetime")
	}
	if from != nil && descending {
		all.To = bound(*from).To
	} else if from != nil {
		all.From = bound(*from).From
	}
	xs.RLock()
	defer xs.RUnlock()
	x := xs.byNumber(s.Number)
	if x == nil || !x.ready {
		return nil, noIndex(s.Name, "that is ready")
	}
	var ordered []Ordered
	var slots []uint32
	var last api.Number
	first := 0 // ordered[first:] contains the slots of the latest value
	each := func(term string, of postings.Slots) bool {
		value, err := numberOfTerm(term)
		if err != nil {
			panic(err) // the ranges contain only numbers and dates
		}
		again := value == last // 1 and 1.0 are two terms of one value
		if !again {
			if len(ordered) >= limit {
				return false
			}
			last, first = value, len(ordered)
		}
		slots = of.AppendTo(slots[:0])
		for _, slot := range slots {
			if found == nil || found.Slots.Contains(slot) {
				ordered = append(ordered, Ordered{slot, value})
			}
		}
		if again {
			slices.SortFunc(ordered[first:], func(a, b Ordered) int { return cmp.Compare(a.Slot, b.Slot) })
			ordered = ordered[:first+len(slices.Compact(ordered[first:]))]
		}
		return true
	}
	if descending {
		x.postings.Descend(all.From, all.To, each)
	} else {
		x.postings.Ascend(all.From, all.To, each)
	}
	return ordered, nil
}

func numberOfTerm(term string) (api.Number, error) {
	if n, _, ok := postings.NumberOf(term); ok {
		return n, nil
	}
	if moment, ok := postings.TimeOf(term); ok {
		return api.IntNumber(int64(moment)), nil
	}
	return api.Number{}, fmt.Errorf("term %q is of no number and no moment", term)
}
