package payloadindex

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/postings"
	"github.com/vectord/vectord/internal/text"
)

// bounds are two sets of slots that limit where a condition holds, as far as the payload indexes
// can tell. The condition holds for all slots in the set sure, and for no slot outside the set
// maybe. The set sure is a subset of the set maybe. For slots that are only in the set maybe, the
// payload must be read to decide. The bitmaps may be shared and must not be changed.
type bounds struct{ sure, maybe *roaring.Bitmap }

func exactly(b *roaring.Bitmap) bounds { return bounds{b, b} }

// Question is a filter, with the data that Evaluate needs to answer it.
type Question struct {
	Filter *api.Filter
	// Known has the indexes that Evaluate may use. They existed when the filter was compiled, and
	// they determine how the filter compares values.
	Known   Specs
	Vectors map[string]uint16 // numbers of the vector names
	// ByID returns the slots for which a has_id or slice condition holds. The result must only be
	// right for the slots among the given ones. negated says that the condition excludes points. If
	// ByID or its result is nil, the condition may hold for any slot.
	ByID func(c *api.Condition, among *roaring.Bitmap, negated bool) (*roaring.Bitmap, error)
	// Verdicts has the results of columns for some conditions in Filter. It may be nil.
	Verdicts map[*api.Condition]Verdict
}

// Bounds is all that the indexes know about the matches of a filter. The caller owns the bitmaps.
type Bounds struct {
	Sure  *roaring.Bitmap // the filter holds for these slots
	Maybe *roaring.Bitmap // it holds for no other slots; nil if the indexes know nothing
	Live  int             // number of slots in use
}

// Possible returns the number of slots that may match.
func (b *Bounds) Possible() int {
	if b.Maybe == nil {
		return b.Live
	}
	return int(b.Maybe.GetCardinality())
}

// Unsure returns the number of slots whose payloads must be read to decide the filter.
func (b *Bounds) Unsure() int { return b.Possible() - int(b.Sure.GetCardinality()) }

// UnsureSlots returns the slots that Bounds.Unsure counts.
func (xs *Indexes) UnsureSlots(b *Bounds) *roaring.Bitmap {
	if b.Maybe != nil {
		return roaring.AndNot(b.Maybe, b.Sure)
	}
	xs.RLock()
	defer xs.RUnlock()
	return xs.live.Clone()
}

// Cost returns the time to decide the filter, in the time in which a scan reads one row.
func (b *Bounds) Cost() int { return min(b.Unsure()*ReadCost, b.Live) }

// Scan reports whether a scan of all points decides the filter faster than reading the payloads of
// the unsure slots one by one.
func (b *Bounds) Scan() bool {
	return b.Maybe == nil || b.Unsure() > askedAtLeast && b.Unsure()*ReadCost > b.Live
}

const (
	// ReadCost is how many times longer it takes to read a payload by itself than as a part of a
	// scan of all points. BenchmarkFilter in shard measures it.
	ReadCost = 24
	// Up to askedAtLeast payloads are read one by one, even if a scan may be faster.
	askedAtLeast = 64
)

// evaluationTimeMax is about how long Evaluate keeps writers from the indexes. After that, it
// leaves the rest of each list of conditions to the payloads, which a search reads without a lock.
const evaluationTimeMax = 250 * time.Millisecond

// conditionsPerClock is how many conditions are evaluated between two readings of the clock.
const conditionsPerClock = 64

// Evaluate returns the bounds of a filter. It only returns the errors of q.ByID.
func (xs *Indexes) Evaluate(q Question) (Bounds, error) {
	xs.RLock()
	defer xs.RUnlock()
	e := evaluation{Question: q, live: &xs.live, none: roaring.New(), having: xs.having,
		indexes: map[string]*fieldIndex{}, begun: time.Now()}
	for _, x := range xs.indexes {
		if x.ready && q.Known.ByNumber(x.spec.Number) != nil {
			e.indexes[x.spec.Key] = x
		}
	}
	b := e.filter(q.Filter)
	switch {
	case b == e.unknown():
		b.maybe = nil
	case b.maybe == &xs.live: // the filter has no conditions
		b = exactly(xs.live.Clone())
	}
	return Bounds{Sure: b.sure, Maybe: b.maybe, Live: int(xs.live.GetCardinality())}, e.err
}

// evaluation evaluates a filter with the payload indexes of a shard. The caller holds the lock of
// the Indexes.
type evaluation struct {
	Question
	// live has the slots in use that the enclosing filters have not excluded yet. The bounds of a
	// condition need only be right for these slots.
	live    *roaring.Bitmap
	none    *roaring.Bitmap
	having  map[uint16]*roaring.Bitmap
	indexes map[string]*fieldIndex // ready indexes by Spec.Key
	negated bool                   // an odd number of must_not encloses the present condition
	err     error

	steps int       // number of calls of the method late
	begun time.Time // when Evaluate got the lock
	over  bool      // evaluationTimeMax has passed
}

// late reports whether the evaluation has used its time. It must be called for each condition.
func (e *evaluation) late() bool {
	e.steps++
	if !e.over && e.steps%conditionsPerClock == 0 {
		e.over = time.Since(e.begun) >= evaluationTimeMax
	}
	return e.over
}

func (e *evaluation) unknown() bounds { return bounds{e.none, e.live} }

func (b bounds) exact() bool { return b.sure == b.maybe }

func (e *evaluation) not(b bounds) bounds {
	switch {
	case b == e.unknown():
		return b
	case b.exact():
		return exactly(roaring.AndNot(e.live, b.sure))
	}
	return bounds{roaring.AndNot(e.live, b.maybe), roaring.AndNot(e.live, b.sure)}
}

func and(a, b bounds) bounds {
	if a.exact() && b.exact() {
		return exactly(roaring.And(a.sure, b.sure))
	}
	return bounds{roaring.And(a.sure, b.sure), roaring.And(a.maybe, b.maybe)}
}

func or(a, b bounds) bounds {
	switch {
	case a.maybe.IsEmpty():
		return b
	case a.exact() && b.exact():
		return exactly(roaring.Or(a.sure, b.sure))
	}
	return bounds{roaring.Or(a.sure, b.sure), roaring.Or(a.maybe, b.maybe)}
}

// filter returns the bounds of a filter. Their bitmaps are new ones, e.live or e.none.
func (e *evaluation) filter(f *api.Filter) bounds {
	outer, all := e.live, exactly(e.live)
	require := func(b bounds) {
		if b == e.unknown() {
			all.sure = e.none
			return
		}
		all = and(all, b)
		e.live = all.maybe
	}
	rarest := e.rarest(f.Must)
	lists := func(ids bool) {
		for i := range f.Must {
			if c := &f.Must[i]; onID(c) == ids && c != rarest {
				require(e.inTime(c))
			}
		}
		for i := range f.MustNot {
			if c := &f.MustNot[i]; onID(c) == ids {
				e.negated = !e.negated
				require(e.not(e.inTime(c)))
				e.negated = !e.negated
			}
		}
	}

	if rarest != nil { // first, because it leaves the other conditions the fewest slots
		require(e.condition(rarest))
	}
	lists(false)
	if len(f.Should) > 0 {
		require(e.atLeast(1, f.Should))
	}
	if f.MinShould != nil {
		require(e.atLeast(f.MinShould.Count, f.MinShould.Conditions))
	}
	lists(true) // last, because their cost grows with the slots that are left
	e.live = outer
	return all
}

// inTime is like the method condition, but knows nothing once the evaluation is late. The points of
// a list of ids stay known, because callers rely on that.
func (e *evaluation) inTime(c *api.Condition) bounds {
	if e.late() && (c.HasID == nil || e.negated) {
		return e.unknown()
	}
	return e.condition(c)
}

// rarest returns the one of several conditions that compares a keyword which the fewest slots have.
// It returns nil if there is none.
func (e *evaluation) rarest(conditions []api.Condition) (rarest *api.Condition) {
	if len(conditions) < 2 {
		return nil
	}

	fewest := math.MaxInt
	for i := range conditions {
		equality, ok := payload.EqualityOf(&conditions[i])
		if !ok || equality.Value.Kind != api.ScalarString {
			continue
		}
		x := e.index(equality.Key)
		if x == nil || x.spec.Schema.Type != api.FieldKeyword {
			continue
		}

		if slots := x.postings.Count(postings.String(equality.Value.String)); slots < fewest {
			rarest, fewest = &conditions[i], slots
		}
	}
	return rarest
}

// onID reports whether a condition tests the id of a point.
func onID(c *api.Condition) bool { return c.HasID != nil || c.Slice != nil }

// TestsIDs reports whether evaluating a filter may call Question.ByID.
func TestsIDs(f *api.Filter) bool {
	tests := func(c api.Condition) bool { return onID(&c) || c.Filter != nil && TestsIDs(c.Filter) }
	return slices.ContainsFunc(f.Must, tests) || slices.ContainsFunc(f.MustNot, tests) ||
		slices.ContainsFunc(f.Should, tests) || f.MinShould != nil && slices.ContainsFunc(f.MinShould.Conditions, tests)
}

// atLeast returns the bounds of "at least n of the conditions hold".
func (e *evaluation) atLeast(n int, conditions []api.Condition) bounds {
	if n > len(conditions) {
		return exactly(e.none)
	}
	sure := newCounter(n, e.live)
	var maybe *counter // nil while it would equal sure
	for i := range conditions {
		if e.late() {
			return bounds{sure.reached, e.live.Clone()}
		}

		b := e.condition(&conditions[i])
		if maybe == nil && !b.exact() {
			maybe = sure.clone()
		}
		sure.add(b.sure)
		if maybe != nil {
			maybe.add(b.maybe)
		}
	}
	if maybe == nil {
		return exactly(sure.reached)
	}
	return bounds{sure.reached, maybe.reached}
}

func (e *evaluation) condition(c *api.Condition) bounds {
	if v, ok := e.Verdicts[c]; ok {
		return bounds{roaring.And(e.live, v.holds), roaring.AndNot(e.live, v.fails)}
	}

	switch {
	case c.Filter != nil:
		return e.filter(c.Filter)
	case onID(c) && e.ByID != nil && e.err == nil:
		var slots *roaring.Bitmap
		if slots, e.err = e.ByID(c, e.live, e.negated); slots != nil {
			return exactly(slots)
		}
	case c.HasVector != nil:
		if number, ok := e.Vectors[*c.HasVector]; ok && e.having[number] != nil {
			return exactly(e.having[number])
		}
		return exactly(e.none)
	case c.Nested != nil:
		return e.nested(c.Nested, "")
	case c.IsEmpty != "":
		if x := e.index(c.IsEmpty); x != nil {
			return exactly(roaring.AndNot(e.live, x.filled()))
		}
	case c.IsNull != "":
		if x := e.index(c.IsNull); x != nil {
			return exactly(x.postings.Of(postings.Null))
		}
	case c.Field != nil:
		if x := e.index(c.Field.Key); x != nil {
			return e.field(x, c.Field)
		}
	}
	return e.unknown()
}

// index returns the payload index on a path. It returns nil if that index is missing or not ready.
func (e *evaluation) index(text string) *fieldIndex {
	p, err := payload.ParsePath(text)
	if err != nil {
		return nil
	}
	return e.indexes[p.String()]
}

// nested returns the bounds of "one element of an array passes the filter". It can only exclude
// slots: an index can tell that each condition holds for some element, but not that all conditions
// hold for the same element. It ignores conditions that do not depend on a single value, such as
// values_count. scope is the path prefix from the enclosing nested conditions.
func (e *evaluation) nested(n *api.Nested, scope string) bounds {
	scope += strings.TrimSuffix(n.Key, "[]") + "[]."
	all := e.unknown()
	for i := range n.Filter.Must {
		c := &n.Filter.Must[i]
		switch {
		case c.Nested != nil:
			all = and(all, e.nested(c.Nested, scope))
		case c.Field != nil && c.Field.IsEmpty == nil && c.Field.IsNull == nil && c.Field.ValuesCount == nil:
			if x := e.index(scope + c.Field.Key); x != nil {
				all = and(all, bounds{e.none, e.field(x, c.Field).maybe})
			}
		}
	}
	return all
}

// filled returns the slots for which is_empty does not hold.
func (x *fieldIndex) filled() *roaring.Bitmap {
	if x.postings.Count(postings.Array) == 0 {
		return x.present
	}
	return roaring.Or(x.present, x.postings.Of(postings.Array))
}

// The method other returns the bounds of a condition that can only hold for values that the index
// stores under the shared term postings.Other.
func (e *evaluation) other(x *fieldIndex) bounds {
	return bounds{e.none, x.postings.Of(postings.Other)}
}

// field returns the bounds of the set of slots for which at least one test of the condition holds.
// If this function has no code for a test, it assumes that the test may hold for every slot. So
// filters with a new test are correct, but slow until the test is added here.
func (e *evaluation) field(x *fieldIndex, f *api.FieldCondition) bounds {
	some := exactly(e.none)
	add := func(b bounds) { some = or(some, b) }
	rest := *f // the tests that have no bounds yet
	if f.Match != nil {
		rest.Match = nil
		add(e.match(x, f.Match))
	}
	if f.Range != nil {
		rest.Range = nil
		switch x.spec.Schema.Type {
		case api.FieldInteger, api.FieldFloat:
			add(e.inRange(x, postings.NumbersIn(f.Range)))
		default:
			add(e.other(x))
		}
	}
	if f.Datetime != nil {
		rest.Datetime = nil
		switch x.spec.Schema.Type {
		case api.FieldDatetime:
			add(e.inRange(x, postings.TimesIn(f.Datetime)))
		case api.FieldKeyword, api.FieldUUID, api.FieldText:
			add(bounds{e.none, x.present})
		default:
			add(e.other(x))
		}
	}
	if f.GeoBox != nil || f.GeoRadius != nil || f.GeoPolygon != nil {
		rest.GeoBox, rest.GeoRadius, rest.GeoPolygon = nil, nil, nil
		if x.spec.Schema.Type == api.FieldGeo {
			add(e.places(x, f))
		} else {
			add(e.other(x))
		}
	}
	if f.ValuesCount != nil {
		rest.ValuesCount = nil
		add(e.count(x, f.ValuesCount))
	}
	if f.IsEmpty != nil {
		rest.IsEmpty = nil
		b := exactly(x.filled())
		if *f.IsEmpty {
			b = e.not(b)
		}
		add(b)
	}
	if f.IsNull != nil {
		rest.IsNull = nil
		b := exactly(x.postings.Of(postings.Null))
		if !*f.IsNull {
			b = e.not(b)
		}
		add(b)
	}
	if rest != (api.FieldCondition{Key: f.Key}) {
		add(e.unknown())
	}
	return some
}

// ofRanges returns the slots that have a term in one of the ranges.
func (x *fieldIndex) ofRanges(ranges ...postings.Range) *roaring.Bitmap {
	return x.postings.OfRanges(ranges)
}

const (
	// termsPerRead is about how many terms a range collects in the time that one payload takes.
	termsPerRead = 64
	// A range with fewer than rangeTermsMin terms is always collected. That takes microseconds, and
	// its exact result lets callers do without payloads.
	rangeTermsMin = 1024
)

// inRange returns the bounds of "a value is in the range". The index has the values of all tenants
// and users. If earlier conditions have left so few slots that reading their payloads is faster
// than collecting the range, it leaves them open.
func (e *evaluation) inRange(x *fieldIndex, r postings.Range) bounds {
	termsMax := max(rangeTermsMin, termsPerRead*int(e.live.GetCardinality()))
	slots, ok := x.postings.OfRange(r, termsMax)
	if !ok {
		return bounds{e.none, roaring.And(e.live, x.present)}
	}
	return exactly(slots)
}

// count returns the bounds of a condition on the number of values.
func (e *evaluation) count(x *fieldIndex, r *api.CountRange) bounds {
	filled := x.filled()
	several := x.postings.Of(postings.Several)
	// If the range includes 0, any slot may match: a payload with values may also have an empty array
	// at the path.
	b := bounds{e.none, e.live}
	if !r.Contains(0) {
		b.maybe = filled
		if !r.Contains(1) {
			b.maybe = roaring.And(filled, several)
		}
	}
	if r.Contains(1) {
		b.sure = roaring.AndNot(filled, several)
	}
	return b
}

func (e *evaluation) match(x *fieldIndex, m *api.Match) bounds {
	switch {
	case m.Value != nil:
		return e.anyOf(x, []api.Scalar{*m.Value})
	case m.Any != nil:
		return e.anyOf(x, *m.Any)
	case m.Except != nil:
		// An except condition holds if at least one value is not excluded. It surely holds if no
		// value can be excluded, and it never holds if the only value is excluded.
		excluded := e.anyOf(x, *m.Except)
		single := roaring.AndNot(excluded.sure, x.postings.Of(postings.Several))
		return bounds{roaring.AndNot(x.present, excluded.maybe), roaring.AndNot(x.present, single)}
	case m.Prefix != nil:
		return e.prefix(x, *m.Prefix)
	case m.Substring != nil:
		return e.someString(x)
	case m.Text == nil && m.TextAny == nil && m.Phrase == nil:
		return e.unknown() // a kind of match that is not handled here yet
	case x.spec.text == nil:
		return e.someString(x)
	}

	q, _ := payload.TextQuery(m, x.spec.text)
	return e.textQuery(x, q)
}

// textQuery returns the bounds of "the tokens of the values satisfy the query".
func (e *evaluation) textQuery(x *fieldIndex, q text.Query) bounds {
	if len(q) == 0 {
		return exactly(e.none)
	}

	all := e.clause(x, q[0])
	for _, c := range q[1:] {
		if all.maybe.IsEmpty() {
			break
		}
		all = and(all, e.clause(x, c))
	}
	return all
}

// clause returns the bounds of "the values have one of the sequences". The index does not know the
// order of tokens, so it is only sure of sequences with a single token.
func (e *evaluation) clause(x *fieldIndex, c text.Clause) bounds {
	var terms []string
	unordered := roaring.New()
	for _, sequence := range c {
		if len(sequence) == 1 {
			terms = append(terms, postings.Token(sequence[0]))
		} else {
			unordered.Or(e.allTokens(x, sequence).maybe)
		}
	}

	sure := x.postings.Of(terms...)
	if unordered.IsEmpty() {
		return exactly(sure)
	}
	unordered.Or(sure)
	return bounds{sure, unordered}
}

// someString returns the bounds of a condition that can only hold for strings.
func (e *evaluation) someString(x *fieldIndex) bounds {
	switch x.spec.Schema.Type {
	case api.FieldKeyword, api.FieldUUID, api.FieldDatetime, api.FieldText:
		return bounds{e.none, x.present}
	}
	return e.other(x)
}

// anyOf returns the bounds of "a value equals one of the scalars".
func (e *evaluation) anyOf(x *fieldIndex, scalars []api.Scalar) bounds {
	var sure, maybe []string
	rest := false // some scalars may be stored under postings.Other
	all := bounds{e.none, e.none}
	for _, s := range scalars {
		switch t := x.spec.Schema.Type; {
		case t == api.FieldKeyword && s.Kind == api.ScalarString,
			t == api.FieldUUID && s.Kind == api.ScalarString:
			term := postings.String(s.String)
			if t == api.FieldUUID {
				term = postings.UUIDOrString(s.String)
			}
			if len(s.String) > postings.StringBytesMax {
				maybe = append(maybe, term) // long strings may share a term
			} else {
				sure = append(sure, term)
			}
		case (t == api.FieldInteger || t == api.FieldFloat) && s.Kind == api.ScalarInt:
			sure = append(sure, postings.Number(api.IntNumber(s.Int), true))
			if t == api.FieldInteger {
				sure = append(sure, postings.Number(api.IntNumber(s.Int), false))
			}
		case t == api.FieldBool && s.Kind == api.ScalarBool:
			sure = append(sure, postings.Bool(s.Bool))
		case t == api.FieldDatetime && s.Kind == api.ScalarString:
			if moment, ok := api.ParseDatetime(s.String); ok {
				// A match condition compares texts, and the same moment can be written in several
				// ways.
				maybe = append(maybe, postings.Time(moment))
			} else {
				rest = true
			}
		case t == api.FieldText && s.Kind == api.ScalarString:
			if tokens := x.spec.text.Tokens(nil, s.String); len(tokens) > 0 {
				all = or(all, bounds{e.none, e.allTokens(x, tokens).maybe})
			} else {
				rest = true
			}
		default:
			rest = true
		}
	}
	if rest {
		maybe = append(maybe, postings.Other)
	}
	if len(sure) > 0 {
		all = or(all, exactly(e.slotsOf(x, sure)))
	}
	if len(maybe) > 0 {
		all = or(all, bounds{e.none, x.postings.Of(maybe...)})
	}
	return all
}

// probedSlotsMax is the number of slots up to which asking a term for each is faster than copying
// all its slots.
const probedSlotsMax = 256

// slotsOf returns the slots that have one of the terms. It may leave out those beyond e.live.
func (e *evaluation) slotsOf(x *fieldIndex, terms []string) *roaring.Bitmap {
	if len(terms) > 1 || e.live.GetCardinality() > probedSlotsMax {
		return x.postings.Of(terms...)
	}

	slots := roaring.New()
	if having, ok := x.postings.Get(terms[0]); ok {
		e.live.Iterate(func(slot uint32) bool {
			if having.Contains(slot) {
				slots.Add(slot)
			}
			return true
		})
	}
	return slots
}

// prefix returns bounds for the slots that have a string which begins with s.
func (e *evaluation) prefix(x *fieldIndex, s string) bounds {
	switch x.spec.Schema.Type {
	case api.FieldKeyword:
		b := e.inRange(x, postings.StringPrefix(s))
		if isLong(s) {
			b.sure = e.none
		}
		return b
	case api.FieldUUID:
		return bounds{e.none, x.ofRanges(postings.StringPrefix(s), postings.UUIDs)}
	}
	return e.someString(x)
}

// allTokens returns exact bounds for the slots whose values together contain all of the tokens. No
// slot matches an empty list.
func (e *evaluation) allTokens(x *fieldIndex, tokens []string) bounds {
	if len(tokens) == 0 {
		return exactly(e.none)
	}
	all := x.postings.Of(postings.Token(tokens[0]))
	for _, token := range tokens[1:] {
		if all.IsEmpty() {
			break
		}
		all.And(x.postings.Of(postings.Token(token)))
	}
	return exactly(all)
}

// places returns bounds for the slots that have a geographic location in one of the condition's
// areas.
func (e *evaluation) places(x *fieldIndex, f *api.FieldCondition) bounds {
	some := exactly(e.none)
	for _, box := range payload.Boxes(f) {
		inside, border := postings.Box(box.West, box.South, box.East, box.North)
		b := exactly(x.ofRanges(inside...))
		if !box.Exact {
			b.sure = e.none
		}
		some = or(some, or(b, bounds{e.none, x.ofRanges(border...)}))
	}
	return some
}
