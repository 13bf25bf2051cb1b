package payload

import (
	"iter"

	"github.com/vectord/vectord/api"
)

// Programs name thousands of things in one filter, such as all changed files of a repository: a
// should with one branch for each file, which compares the parts of its path. Testing every branch
// would make each point as slow as the whole list is long. So a long list becomes a lookup. Each
// branch is filed under one equality that it requires, and a point is tested only against the
// branches under its own values.

// lookupBranchesMin is the length from which a list of branches becomes a lookup.
const lookupBranchesMin = 16

// Equality is a condition that holds if a value at the path Key equals Value.
type Equality struct {
	Key   string
	Value api.Scalar
}

// EqualityOf returns a condition as an Equality. ok is false for any other kind of condition.
func EqualityOf(c *api.Condition) (_ Equality, ok bool) {
	f := c.Field
	if f == nil || f.Match == nil || f.Match.Value == nil {
		return Equality{}, false
	}

	onlyMatches := *f == api.FieldCondition{Key: f.Key, Match: f.Match}
	return Equality{f.Key, *f.Match.Value}, onlyMatches
}

// required yields equalities without which a condition cannot hold.
func required(c *api.Condition) iter.Seq[Equality] {
	return func(yield func(Equality) bool) {
		if e, ok := EqualityOf(c); ok {
			yield(e)
			return
		}
		if c.Filter == nil {
			return
		}

		for i := range c.Filter.Must {
			if e, ok := EqualityOf(&c.Filter.Must[i]); ok && !yield(e) {
				return
			}
		}
	}
}

// anyOf compiles "at least one of the branches holds".
func (c *compiler) anyOf(branches []api.Condition) test {
	tests := c.list(branches)
	if len(branches) < lookupBranchesMin {
		return atLeast(1, tests)
	}

	filed, others := c.file(branches, tests)
	return atLeast(1, append(c.lookups(filed), others...))
}

// shelf has the branches that are filed under one equality.
type shelf struct {
	Equality
	branches []test
}

// file files the test of each branch under the equality that the fewest other branches require too.
// The tests of branches without an equality are the second result. Both results are in the order of
// the branches, so that all replicas do the same work.
func (c *compiler) file(branches []api.Condition, tests []test) (filed []*shelf, others []test) {
	demand := map[Equality]int{}
	for i := range branches {
		for e := range required(&branches[i]) {
			demand[e]++
		}
	}

	shelves := map[Equality]*shelf{}
	for i := range branches {
		rarest, ok := rarestOf(&branches[i], demand)
		if !ok {
			others = append(others, tests[i])
			continue
		}

		normal := Equality{rarest.Key, c.rules(c.scope + rarest.Key).normal(rarest.Value)}
		if shelves[normal] == nil {
			shelves[normal] = &shelf{Equality: rarest}
			filed = append(filed, shelves[normal])
		}
		shelves[normal].branches = append(shelves[normal].branches, tests[i])
	}
	return filed, others
}

// rarestOf returns the equality of a branch that has the least demand. ok is false if it has none.
func rarestOf(branch *api.Condition, demand map[Equality]int) (rarest Equality, ok bool) {
	for e := range required(branch) {
		if !ok || demand[e] < demand[rarest] {
			rarest, ok = e, true
		}
	}
	return rarest, ok
}

// lookups returns one test for each path of the shelves.
func (c *compiler) lookups(filed []*shelf) (tests []test) {
	byKey := map[string]*scalarMap[*shelf]{}
	for _, s := range filed {
		if byKey[s.Key] == nil {
			byKey[s.Key] = &scalarMap[*shelf]{rules: c.rules(c.scope + s.Key)}
			tests = append(tests, lookup(c.path(s.Key), byKey[s.Key]))
		}
		byKey[s.Key].put(s.Value, s)
	}
	return tests
}

// lookup returns a test that passes if a branch holds that is filed under a value at the path.
func lookup(at Path, shelves *scalarMap[*shelf]) test {
	return func(p View, v Value) bool {
		tried := map[*shelf]bool{} // an array may repeat a value
		return at.anyElement(v, func(e Value) bool {
			p.work.add(1)
			s, ok := shelves.get(e)
			if !ok || tried[s] {
				return false
			}
			tried[s] = true

			for _, holds := range s.branches {
				if p.work.next() && holds(p, v) {
					return true
				}
			}
			return false
		})
	}
}
