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
	passes := c.filter(of.Nested.Filter)
	c.scope = outside
	return func(p View, v Value) bool {
		return at.any(v, func(e Value) bool { return e.isObject() && passes(p, e) })
	}
}
