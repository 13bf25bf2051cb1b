package payload

import (
	"strings"

	"github.com/vectord/vectord/api"
)

// nested compiles {"nested": {"key": "a", "filter": {...}}}. One object in the array at the path
// must pass the filter.
func nested(c *compiler, of *api.Condition) test {
	if of.Nested == nil {
		return nil
	}
	key := strings.TrimSuffix(of.Nested.Key, "[]") + "[]"
	at := c.path(key)
	outside := c.scope
	c.scope += key + "."
	before := c.conditions
	passes := c.filter(of.Nested.Filter)
	conditions := c.conditions - before
	c.scope = outside

	return func(p View, v Value) bool {
		if m := p.work; m != nil { // each condition searches the keys of all elements only once
			whole := m.perCondition
			m.add(conditions * whole)
			m.perCondition = 1
			defer func() { m.perCondition = whole }()
		}

		return at.any(v, func(e Value) bool {
			p.work.add(1)
			return e.isObject() && passes(p, e)
		})
	}
}
