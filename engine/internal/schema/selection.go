package schema

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// Selection is a api.Selection with parsed paths.
type Selection struct {
	api.Selection
	Paths payload.Selection
}

// WantsVector reports whether vectors of this name are selected.
func (s *Selection) WantsVector(name string) bool {
	return len(s.VectorNames) == 0 || slices.Contains(s.VectorNames, name)
}

// CompileSelection parses the paths of a selection.
func (sc *Schema) CompileSelection(s api.Selection) (compiled Selection, err error) {
	compiled.Selection = s
	if _, err := sc.NumbersOf(s.VectorNames); err != nil {
		return compiled, err
	}
	if compiled.Paths.Include, err = payload.ParsePaths(s.Include); err != nil {
		return compiled, err
	}
	compiled.Paths.Exclude, err = payload.ParsePaths(s.Exclude)
	return compiled, err
}
