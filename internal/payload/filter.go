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
	needsPayload bool // false if it tests only the id and the names of the vectors
	needsVectors bool
}

// View is the part of a point that a filter can test.
type View struct {
	ID      api.PointID
	Payload []byte   // accepted by Check
	Vectors []uint16 // numbers of the vector names that the point has
	// Tested, if not nil, grows by about the number of conditions that a filter tests. That number is
	// the same on every replica.
	Tested *int
}

// count adds to p.Tested.
func (p *View) count(conditions int) {
	if p.Tested != nil {
		*p.Tested += conditions
	}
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
	return &Filter{root, c.needsPayload, c.needsVectors}, nil
}

// Matches reports whether a point passes the filter.
func (f *Filter) Matches(p View) (bool, error) {
	if f == nil {
		return true, nil
	}
	if !f.needsPayload {
		return f.root(p, Value{}), nil
	}
	d, err := Parse(p.Payload)
	if err != nil {
		return false, err
	}
	defer d.Close()
	return f.root(p, d.Root), nil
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
		p.count(len(all))
		for _, t := range all {
			if !t(p, v) {
				return false
			}
		}
		return true
	}
}

func (c *compiler) list(conditions []api.Condition) []test {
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
		p.count(len(tests))
		held := 0
		for _, t := range tests {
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
