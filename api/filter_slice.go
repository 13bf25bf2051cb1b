package api

// Slice holds for the points whose PointID.Hash modulo Total is Index. So the slices 0 to Total-1
// divide all points among them.
type Slice struct {
	Total uint32 `json:"total"` // at least 1
	Index uint32 `json:"index"` // below Total
}

var sliceCondition = conditionKind{
	key:     "slice",
	ofPoint: true,
	read:    func(c *Condition, f fields) error { return required(f, inCondition, "slice", "an object", &c.Slice) },
	value:   func(c *Condition) (any, bool) { return c.Slice, c.Slice != nil },
	check: func(c *Condition) error {
		if c.Slice.Total < 1 {
			return Errorf(KindInvalid, "filter.slice.total: value 0 invalid, must be 1 or larger")
		}
		if c.Slice.Index >= c.Slice.Total {
			return Errorf(KindUnprocessable,
				"filter.slice.index: value %d invalid, must be below total, which is %d", c.Slice.Index, c.Slice.Total)
		}
		return nil
	},
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *Slice) UnmarshalJSON(b []byte) error {
	const number = "an unsigned 32-bit integer"
	return readMembers(b, "slice", member{"total", number, &s.Total}, member{"index", number, &s.Index})
}
