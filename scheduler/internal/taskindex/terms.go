package taskindex

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// Term is the hash of a field of a task and a value of this field. It has so many bits that a task
// with the term certainly has the value. Terms are stored, see docs/internals/format.md.
type Term [16]byte

// valuesMax is how many different values of one field of a task get terms. A field with more values
// gets only the term for "many", and readers must test such tasks.
const valuesMax = 32

// The kinds of values.
const (
	kindText    = "s"
	kindInteger = "i"
	kindBool    = "b"
	kindMany    = "*"
)

func termOf(field, kind, value string) Term {
	return xxh3.HashString128(field + "\x00" + kind + value).Bytes()
}

// WithType adds the term for a task's type to a copy of the terms, if the task has a type.
func WithType(terms []Term, kind string) []Term {
	if kind == "" {
		return terms
	}
	return append(slices.Clip(terms), termOf("type", kindText, kind))
}

// CheckFields returns an error unless all fields are paths as in a filter.
func CheckFields(fields []string) error {
	for i, field := range fields {
		if _, err := payload.ParsePath(field); err != nil {
			return api.Errorf(api.KindUnprocessable, "index_fields[%d]: %v", i, err)
		}
	}
	return nil
}

// FieldTerms returns a term for each value of the fields that a match condition can name.
func FieldTerms(fields []string, n *api.NewTask) (terms []Term) {
	if len(fields) == 0 {
		return nil
	}
	d, err := payload.Parse(fmt.Appendf(nil, `{"payload":%s,"metadata":%s}`, orNull(n.Payload), orNull(n.Metadata)))
	if err != nil {
		return nil // such a task passes no filter either
	}
	defer d.Close()
	for i, field := range fields {
		if slices.Contains(fields[:i], field) {
			continue // Counts would count the task twice
		}
		if field == api.FairnessKeyField && n.FairnessKey != "" {
			terms = append(terms, termOf(field, kindText, n.FairnessKey))
			continue
		}
		path, _ := payload.ParsePath(field) // CheckFields has accepted it
		var own []Term
		path.Each(d.Root, func(v payload.Value, _ bool) {
			if term, ok := termOfValue(field, v); ok && len(own) <= valuesMax && !slices.Contains(own, term) {
				own = append(own, term)
			}
		})
		if len(own) > valuesMax {
			own = []Term{termOf(field, kindMany, "")}
		}
		terms = append(terms, own...)
	}
	return terms
}

func orNull(value []byte) []byte {
	if len(value) == 0 {
		return []byte("null")
	}
	return value
}

func termOfValue(field string, v payload.Value) (Term, bool) {
	if text, ok := v.Text(); ok {
		return termOf(field, kindText, string(text)), true
	}
	if b, ok := v.Bool(); ok {
		return termOf(field, kindBool, strconv.FormatBool(b)), true
	}
	n, ok := v.Int()
	return termOf(field, kindInteger, strconv.FormatInt(n, 10)), ok
}

func termOfScalar(field string, s *api.Scalar) Term {
	switch s.Kind {
	case api.ScalarString:
		return termOf(field, kindText, s.String)
	case api.ScalarBool:
		return termOf(field, kindBool, strconv.FormatBool(s.Bool))
	}
	return termOf(field, kindInteger, strconv.FormatInt(s.Int, 10))
}

// Plan says how to find the selected tasks of one queue.
type Plan struct {
	// Each selected task has Term or Many. If Term is zero, all tasks must be examined.
	Term Term
	Many Term // zero unless Term belongs to a field; tasks with Many must be tested
	// Exact says that all tasks with Term and a selected status are selected.
	Exact bool
}

// NewPlan returns the plan for a queue that indexes the fields. If indexed is false,
// the lists for its terms are incomplete.
func NewPlan(c *api.TaskScroll, fields []string, indexed bool) Plan {
	plain := c.Agent == "" && len(c.Tags) == 0 && c.After == api.TaskID{}
	if f := c.Filter; indexed && !f.Empty() {
		for _, must := range f.Must {
			if key, value := equality(must); value != nil && slices.Contains(fields, key) {
				return Plan{termOfScalar(key, value), termOf(key, kindMany, ""), plain && hasOneCondition(f) && c.Type == ""}
			}
		}
	}
	if indexed && c.Type != "" {
		return Plan{Term: termOf("type", kindText, c.Type), Exact: plain && c.Filter.Empty()}
	}
	return Plan{Exact: plain && c.Filter.Empty() && c.Type == ""}
}

// equality returns the value that a condition demands of a field, or nil for other conditions.
func equality(c api.Condition) (key string, value *api.Scalar) {
	m := c.Field
	if m == nil || m.Match == nil {
		return "", nil
	}
	if *m != (api.FieldCondition{Key: m.Key, Match: m.Match}) { // further tests would be alternatives
		return "", nil
	}
	return m.Key, m.Match.Value
}

func hasOneCondition(f *api.Filter) bool {
	return len(f.Must) == 1 && len(f.Should)+len(f.MustNot) == 0 && f.MinShould == nil
}

// TenantOf returns the fairness key that a filter demands, or "" if it demands none. alone is true
// if the filter tests nothing else.
func TenantOf(f *api.Filter) (tenant string, alone bool) {
	if f.Empty() {
		return "", false
	}

	for _, must := range f.Must {
		key, value := equality(must)
		if key == api.FairnessKeyField && value != nil && value.Kind == api.ScalarString && value.String != "" {
			return value.String, hasOneCondition(f)
		}
	}
	return "", false
}

// Narrowed returns a copy of a selection that names the type, the tags and the agent that its
// filter demands, so that their lists can be used. It selects the same tasks.
func Narrowed(c *api.TaskScroll) *api.TaskScroll {
	if c.Filter.Empty() {
		return c
	}

	narrowed := *c
	for _, must := range c.Filter.Must {
		key, value := equality(must)
		if value == nil || value.Kind != api.ScalarString {
			continue
		}

		switch key {
		case "type":
			narrowed.Type = cmp.Or(narrowed.Type, value.String)
		case "agent_id":
			narrowed.Agent = cmp.Or(narrowed.Agent, value.String)
		case "tags":
			narrowed.Tags = append(slices.Clip(narrowed.Tags), value.String)
		}
	}
	return &narrowed
}

// Admits reports whether a task with these results of FieldTerms may be selected.
func (p Plan) Admits(terms []Term) bool {
	return p.Many == Term{} || slices.Contains(terms, p.Term) || slices.Contains(terms, p.Many)
}

// Lists returns the parts of a list without a term that contain its selected tasks.
func (p Plan) Lists(all List) []List {
	some, many := all, all
	some.Term, many.Term = p.Term, p.Many
	if p.Many == (Term{}) {
		return []List{some}
	}
	return []List{many, some}
}
