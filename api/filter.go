package api

// Filter selects points. A point must meet all conditions of Must, at least one of Should if there
// are any, none of MustNot, and at least MinShould.Count of MinShould.Conditions. A nil or empty
// filter selects every point.
//
// The HTTP API and the commands in the log use the same JSON form. Unknown conditions are an error,
// because ignoring them would return wrong points.
type Filter struct {
	Must      []Condition
	Should    []Condition
	MustNot   []Condition
	MinShould *MinShould
}

// MinShould requires at least Count of Conditions to hold.
type MinShould struct {
	Conditions []Condition
	Count      int
}

// Condition is one test of a point. Exactly one field is set.
type Condition struct {
	Filter    *Filter    // a nested filter
	HasID     *[]PointID // the point's id is one of these
	HasVector *string    // the point has a vector of this name
	IsEmpty   string     // the value at this payload path is missing, null or an empty array
	IsNull    string     // the value at this payload path is null or an array with a null
	Nested    *Nested
	Slice     *Slice
	Field     *FieldCondition
}

// A conditionKind is a condition whose JSON is an object with a single key, such as {"slice":
// {"total": 2, "index": 0}}. To add one, copy filter_slice.go, add a field to Condition, and a line
// to conditionKinds.
type conditionKind struct {
	key     string
	ofPoint bool // it tests the point and not its payload, so Nested cannot contain it
	// read reads the value of the key in f. It refuses null. If null counted as an absent key, the
	// condition would be {}, which selects every point.
	read func(c *Condition, f fields) error
	// value returns the value to write, and whether c is of this kind.
	value func(c *Condition) (any, bool)
	check func(c *Condition) error // returns an error if the value is invalid; nil: every value is valid
}

var conditionKinds = []conditionKind{hasIDCondition, hasVectorCondition, isEmptyCondition, isNullCondition,
	nestedCondition, sliceCondition}

// Empty reports whether the filter selects every point.
func (f *Filter) Empty() bool {
	return f == nil || len(f.Must) == 0 && len(f.Should) == 0 && len(f.MustNot) == 0 && f.MinShould == nil
}

// filterBrackets is how deep brackets may nest in the JSON of a filter. Each nested condition takes
// four of them. The other eight are for a polygon in the innermost condition.
const filterBrackets = 4*MaxFilterDepth + 8

// Check returns an error if the filter exceeds a limit or contradicts itself. ParseFilter has
// already called it for the filters that it returns.
func (f *Filter) Check() error {
	conditions := 0
	return f.check(1, false, &conditions)
}

func (f *Filter) check(depth int, nested bool, conditions *int) error {
	if f == nil {
		return nil
	}
	if depth > MaxFilterDepth {
		return Errorf(KindInvalid, "filter: nested deeper than %d filters", MaxFilterDepth)
	}
	lists := [][]Condition{f.Must, f.Should, f.MustNot}
	if f.MinShould != nil {
		if f.MinShould.Count < 1 {
			return Errorf(KindUnprocessable,
				"filter.min_should.min_count: value %d invalid, must be 1 or larger", f.MinShould.Count)
		}
		lists = append(lists, f.MinShould.Conditions)
	}
	for _, list := range lists {
		*conditions += len(list)
		if *conditions > MaxFilterConditions {
			return Errorf(KindInvalid, "filter: more than %d conditions", MaxFilterConditions)
		}
		for i := range list {
			if err := list[i].check(depth, nested, conditions); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Condition) check(depth int, nested bool, conditions *int) error {
	switch {
	case c.Filter != nil:
		return c.Filter.check(depth+1, nested, conditions)
	case c.Nested != nil:
		return c.Nested.check(depth, conditions)
	case c.Field != nil:
		return c.Field.check()
	}
	for i := range conditionKinds {
		kind := &conditionKinds[i]
		if _, ok := kind.value(c); !ok {
			continue
		}
		if nested && kind.ofPoint {
			return Errorf(KindInvalid,
				"filter.nested: has_id, has_vector and slice test the point, not its payload; put them beside nested")
		}
		if kind.check == nil {
			return nil
		}
		return kind.check(c)
	}
	return Errorf(KindInvalid, "filter: a condition is empty")
}

// Leaves returns the conditions of the filter and of its inner filters, without these filters. A
// nested condition is one leaf. The results point into f.
func (f *Filter) Leaves() (leaves []*Condition) {
	lists := [][]Condition{f.Must, f.Should, f.MustNot}
	if f.MinShould != nil {
		lists = append(lists, f.MinShould.Conditions)
	}

	for _, list := range lists {
		for i := range list {
			if c := &list[i]; c.Filter != nil {
				leaves = append(leaves, c.Filter.Leaves()...)
			} else {
				leaves = append(leaves, c)
			}
		}
	}
	return leaves
}

// FieldIs returns a new filter that matches if a field has a text as its value.
func FieldIs(key, text string) *Filter { return &Filter{Must: []Condition{Equals(key, text)}} }

// IsTrue returns the condition that a field is true.
func IsTrue(key string) Condition {
	return Condition{Field: &FieldCondition{Key: key, Match: &Match{Value: &Scalar{Kind: ScalarBool, Bool: true}}}}
}

// Equals returns the condition that a field has a text as its value.
func Equals(key, text string) Condition {
	return Condition{Field: &FieldCondition{Key: key, Match: &Match{Value: &Scalar{Kind: ScalarString, String: text}}}}
}
