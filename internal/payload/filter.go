package payload

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// Filter is a compiled api.Filter. Its result depends only on the View of a point, so it is the
// same on every replica. Any number of goroutines may use it at the same time. A nil Filter matches
// everything.
type Filter struct {
	root         test
	conditions   int
	needsPayload bool // false if it tests only the id and the names of the vectors
	needsVectors bool
}

// View is the part of a point that a filter can test.
type View struct {
	ID      api.PointID
	Payload []byte   // accepted by Check
	Vectors []uint16 // numbers of the vector names that the point has

	work *meter
}

// Rules say how filters compare the values at a path. The payload index on the path decides this.
// The zero value is for paths without an index.
type Rules struct {
	Text  *text.Analyzer // splits texts into tokens; nil unless the index has type text, see matchTokens
	UUIDs bool           // all spellings of a UUID are equal
	Whole bool           // 1.0 equals the integer 1
}

// NewFilter compiles a filter. It returns nil if f is empty.
//
// The function rules returns the Rules for a path. If this function is nil, all paths have the zero
// Rules. For a condition inside a nested one, the function's argument is the full path, such as
// a[].b for the path b under the key a[]. The numbers of the vectors come from vectors, by name.
func NewFilter(f *api.Filter, rules func(path string) Rules, vectors map[string]uint16) (*Filter, error) {
	if f.Empty() {
		return nil, nil
	}
	if err := f.Check(); err != nil { // some filters did not come through ParseFilter
		return nil, err
	}
	if rules == nil {
		rules = func(string) Rules { return Rules{} }
	}
	c := compiler{rules: rules, vectors: vectors}
	root := c.filter(f)
	if c.err != nil {
		return nil, c.err
	}
	return &Filter{root, c.conditions, c.needsPayload, c.needsVectors}, nil
}

// Matches reports whether a point passes the filter. Its error is ErrTooMuchWork, or says that the
// payload is damaged.
func (f *Filter) Matches(p View) (bool, error) {
	if f == nil {
		return true, nil
	}
	if f.conditions*len(p.Payload) > workMax { // otherwise the limit is out of reach
		p.work = newMeter(len(p.Payload))
	}
	return f.matches(p)
}

// Measure is like Matches, and also returns its work, in tests of a condition on a small payload.
func (f *Filter) Measure(p View) (holds bool, work int, err error) {
	if f == nil {
		return true, 0, nil
	}

	p.work = newMeter(len(p.Payload))
	holds, err = f.matches(p)
	return holds, p.work.units, err
}

func (f *Filter) matches(p View) (bool, error) {
	var root Value
	if f.needsPayload {
		d, err := Parse(p.Payload)
		if err != nil {
			return false, err
		}
		defer d.Close()
		root = d.Root
	}

	holds := f.root(p, root)
	if p.work.exceeded() {
		return false, ErrTooMuchWork
	}
	return holds, nil
}

// MatchesParsed reports whether a point passes the filter. The last parameter is the root of the
// point's parsed payload.
func (f *Filter) MatchesParsed(p View, root Value) bool { return f == nil || f.root(p, root) }

// NeedsVectors reports whether the filter tests View.Vectors.
func (f *Filter) NeedsVectors() bool { return f != nil && f.needsVectors }

// test is one node of a compiled filter. v is the payload, or the array element that a nested
// condition tests. v is the zero Value if no test of the filter reads the payload. The view is
// passed by value, because a pointer would cost an allocation for each call of Matches.
type test func(p View, v Value) bool

// compiler turns conditions into tests.
type compiler struct {
	rules   func(path string) Rules
	vectors map[string]uint16
	scope   string // the path prefix for conditions inside nested conditions, such as "a[].b[]."

	conditions                 int
	needsPayload, needsVectors bool
	err                        error // the first error; if it is set, the compiled tests must not be used
}

// condition compiles a condition. Each kind of condition has its own file with a function that
// returns nil for all other kinds. The table cannot be a package variable, because the functions
// filter and nested call this method, and Go does not allow such an initialization cycle.
func (c *compiler) condition(of *api.Condition) test {
	for _, compile := range [...]func(*compiler, *api.Condition) test{
		filter,
		nested,
		fieldCondition,
		hasID,
		hasVector,
		isEmpty,
		isNull,
		slice,
	} {
		if t := compile(c, of); t != nil {
			return t
		}
	}
	panic(fmt.Sprintf("payload: unknown kind of condition: %+v", *of))
}

// path parses the path of a condition that tests the payload.
func (c *compiler) path(text string) Path {
	c.needsPayload = true
	at, err := ParsePath(text)
	if c.err == nil {
		c.err = err
	}
	return at
}

func filter(c *compiler, of *api.Condition) test {
	if of.Filter == nil {
		return nil
	}
	return c.filter(of.Filter)
}

func (c *compiler) filter(f *api.Filter) test {
	all := c.list(f.Must)
	if len(f.Should) > 0 {
		all = append(all, c.anyOf(f.Should))
	}
	if len(f.MustNot) > 0 {
		excluded := c.anyOf(f.MustNot)
		all = append(all, func(p View, v Value) bool { return !excluded(p, v) })
	}
	if f.MinShould != nil {
		all = append(all, atLeast(f.MinShould.Count, c.list(f.MinShould.Conditions)))
	}
	if len(all) == 1 {
		return all[0]
	}
	return func(p View, v Value) bool {
		for _, t := range all {
			if !p.work.next() || !t(p, v) {
				return false
			}
		}
		return true
	}
}

func (c *compiler) list(conditions []api.Condition) []test {
	c.conditions += len(conditions)
	tests := make([]test, len(conditions))
	for i := range conditions {
		tests[i] = c.condition(&conditions[i])
	}
	return tests
}

func atLeast(n int, tests []test) test {
	if n == 1 && len(tests) == 1 {
		return tests[0]
	}
	return func(p View, v Value) bool {
		held := 0
		for _, t := range tests {
			if !p.work.next() {
				return false
			}
			if t(p, v) {
				held++
				if held == n {
					return true
				}
			}
		}
		return false
	}
}
