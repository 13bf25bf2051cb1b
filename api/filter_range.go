package api

import "cmp"

// Bounds limit a value x: GT < x, GTE <= x, x < LT, x <= LTE. Bounds that are nil do not count.
type Bounds[T interface{ Compare(T) int }] struct {
	GT  *T `json:"gt,omitempty"`
	GTE *T `json:"gte,omitempty"`
	LT  *T `json:"lt,omitempty"`
	LTE *T `json:"lte,omitempty"`
}

type (
	// Range limits a number.
	Range = Bounds[Number]
	// DatetimeRange limits a time.
	DatetimeRange = Bounds[Datetime]
	// CountRange limits the number of values at a path.
	CountRange = Bounds[Count]
)

// Count is a number of values.
type Count uint64

// Compare returns -1, 0 or 1 if n is less than, equal to or greater than other.
func (n Count) Compare(other Count) int { return cmp.Compare(n, other) }

// Contains reports whether x is within the bounds.
func (b *Bounds[T]) Contains(x T) bool {
	return (b.GT == nil || x.Compare(*b.GT) > 0) && (b.GTE == nil || x.Compare(*b.GTE) >= 0) &&
		(b.LT == nil || x.Compare(*b.LT) < 0) && (b.LTE == nil || x.Compare(*b.LTE) <= 0)
}

var boundKeys = []string{"gt", "gte", "lt", "lte"}

// hasStringBound reports whether one of the bounds is a string.
func hasStringBound(b []byte) (bool, error) {
	f, err := object(b, "range", boundKeys...)
	if err != nil {
		return false, err
	}
	for _, bound := range f {
		if bound[0] == '"' {
			return true, nil
		}
	}
	return false, nil
}

// UnmarshalJSON accepts an object with up to four bounds. A null bound is ignored.
func (b *Bounds[T]) UnmarshalJSON(text []byte) error {
	f, err := object(text, "range", boundKeys...)
	if err != nil {
		return err
	}
	*b = Bounds[T]{}
	for _, bound := range []struct {
		key string
		dst **T
	}{{"gt", &b.GT}, {"gte", &b.GTE}, {"lt", &b.LT}, {"lte", &b.LTE}} {
		if err := decode(f, bound.key,
			"a bound of the same type as the others, and with values_count an unsigned integer", bound.dst); err != nil {
			return err
		}
	}
	return nil
}
