package payload

import (
	"cmp"

	"github.com/vectord/vectord/api"
)

// FilterSize describes how large a filter is.
type FilterSize struct {
	Conditions int // on all levels, including those that only contain another filter
	Tests      int // conditions that contain no other filter
	Depth      int // levels of filters
	Elements   int // values of all lists and points of all polygons
	TextBytes  int // of all texts that conditions split into words
	ListMax    int // values in the longest has_id, any or except
	PolygonMax int // points of the largest polygon
}

// SizeOf measures a filter, which may be nil.
func SizeOf(f *api.Filter) (size FilterSize) {
	size.addFilter(f, 1)
	return size
}

// Bytes estimates the memory of the compiled filter.
func (s FilterSize) Bytes() int {
	const conditionBytes, elementBytes, wordFactor = 256, 64, 96
	return s.Conditions*conditionBytes + s.Elements*elementBytes + s.TextBytes*wordFactor
}

func (s *FilterSize) addFilter(f *api.Filter, depth int) {
	if f == nil {
		return
	}
	s.Depth = max(s.Depth, depth)
	if depth > api.MaxFilterDepth {
		return // the filter is invalid, and may even contain itself
	}
	for _, list := range Lists(f) {
		for i := range list {
			s.addCondition(&list[i], depth)
		}
	}
}

func (s *FilterSize) addCondition(c *api.Condition, depth int) {
	s.Conditions++
	switch {
	case c.Filter != nil:
		s.addFilter(c.Filter, depth+1)
	case c.Nested != nil:
		s.addFilter(c.Nested.Filter, depth+1)
	default:
		s.Tests++
	}
	addList(s, c.HasID)
	if c.Field == nil {
		return
	}
	if m := c.Field.Match; m != nil {
		addList(s, m.Any)
		addList(s, m.Except)
		if text := cmp.Or(m.Text, m.TextAny, m.Phrase); text != nil {
			s.TextBytes += len(*text)
		}
	}
	if p := c.Field.GeoPolygon; p != nil {
		points := len(p.Exterior)
		for _, interior := range p.Interiors {
			points += len(interior)
		}
		s.Elements, s.PolygonMax = s.Elements+points, max(s.PolygonMax, points)
	}
}

func addList[T any](s *FilterSize, list *[]T) {
	if list != nil {
		s.Elements, s.ListMax = s.Elements+len(*list), max(s.ListMax, len(*list))
	}
}

// Lists returns the lists of conditions on the top level of a filter, which may be nil.
func Lists(f *api.Filter) [4][]api.Condition {
	switch {
	case f == nil:
		return [4][]api.Condition{}
	case f.MinShould == nil:
		return [4][]api.Condition{f.Must, f.Should, f.MustNot}
	}
	return [4][]api.Condition{f.Must, f.Should, f.MustNot, f.MinShould.Conditions}
}
