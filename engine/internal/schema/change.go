package schema

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/payload"
)

// Change describes vectors that are being embedded again, see engine/modelchange.go.
type Change struct {
	From, To *vectorindex.Spec // To is hidden, and will replace From
	Field    payload.Path      // has the text of a point
}

// newChange returns the change that the configuration of a shape describes, or nil.
func newChange(s *Shape) (c *Change, err error) {
	for i, from := range s.Specs {
		if i > 0 && from.Number == s.Specs[i-1].Number {
			return nil, fmt.Errorf("two vector names have the number %d", from.Number)
		}
		next := s.Config.Params.Vectors[from.Name].Next
		if next == nil {
			continue
		}
		if c != nil {
			return nil, errors.New("the models of two vector names change at once")
		}
		to := slices.IndexFunc(s.Specs, func(to *vectorindex.Spec) bool { return to.Hidden })
		c = &Change{From: from, To: s.Specs[to]}
		if c.Field, err = payload.ParsePath(next.TextField); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// TextAt returns the text that a payload has at a path. It returns "" unless there is exactly one
// value, which is a string.
func TextAt(object []byte, at payload.Path) (text string) {
	parsed, err := payload.Parse(object)
	if err != nil {
		return ""
	}
	defer parsed.Close()
	values := 0
	at.Each(parsed.Root, func(v payload.Value, _ bool) {
		s, _ := v.Text()
		text, values = string(s), values+1
	})
	if values != 1 {
		return ""
	}
	return text
}
