package payload

import (
	"slices"

	"github.com/vectord/vectord/api"
)

// hasVector compiles {"has_vector": "name"}. If the collection has no vectors of that name, no
// point matches.
func hasVector(c *compiler, of *api.Condition) test {
	if of.HasVector == nil {
		return nil
	}
	c.needsVectors = true
	number, known := c.vectors[*of.HasVector]
	return func(p View, _ Value) bool { return known && slices.Contains(p.Vectors, number) }
}
