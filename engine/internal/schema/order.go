package schema

import (
	"math"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
)

// OrderedPoint is a point with one of the values by which it is ordered.
type OrderedPoint struct {
	Value api.Number // a time is in microseconds
	ID    api.PointID
}

// Order is a compiled api.OrderBy.
type Order struct {
	By    *api.OrderBy
	Field *payloadindex.Spec
	From  *api.Number // nil: start with the first value
}

// CompileOrder compiles an order by a payload path. The payload index on this path may still be
// under construction.
func (sc *Schema) CompileOrder(by *api.OrderBy) (*Order, error) {
	def, err := sc.Fields.On(by.Key, api.FieldInteger, api.FieldFloat, api.FieldDatetime)
	if err != nil {
		return nil, err
	}
	if def == nil {
		return nil, api.Errorf(api.KindInvalid,
			"No range index for `order_by` key: `%s`. Create one of type integer, float or datetime on this field", by.Key)
	}
	o := &Order{By: by, Field: def}
	if by.StartFrom == nil {
		return o, nil
	}
	times := def.Schema.Type == api.FieldDatetime
	if by.StartFrom.Kind == api.OrderTime && !times {
		return nil, api.Errorf(api.KindInvalid, "start_from: a time, but the index on `%s` is of numbers", by.Key)
	}
	from := NumberOf(by.StartFrom)
	if times { // numbers mean microseconds, as in the values of results
		from = wholeMicros(from, by.Descending)
	}
	o.From = &from
	return o, nil
}

// NumberOf returns the number that stands for a value in comparisons.
func NumberOf(v *api.OrderValue) api.Number {
	if v.Kind == api.OrderFloat {
		return api.FloatNumber(v.Float)
	}
	return api.IntNumber(v.Int)
}

// wholeMicros returns the first whole number that is not before n in the given direction.
func wholeMicros(n api.Number, descending bool) api.Number {
	if _, ok := n.Int64(); ok {
		return n
	}
	x := math.Ceil(n.Float64())
	if descending {
		x = math.Floor(n.Float64())
	}
	// All times are within these bounds.
	return api.FloatNumber(max(min(x, 1<<62), -1<<62))
}

// Compare orders points by their values and then by id.
func (o *Order) Compare(a, b OrderedPoint) int {
	order := a.Value.Compare(b.Value)
	if o.By.Descending {
		order = -order
	}
	if order == 0 {
		order = a.ID.Compare(b.ID)
	}
	return order
}

// CompareRecords compares two records by the values that a shard has set in their field Order, and
// then by id.
func (o *Order) CompareRecords(a, b api.Record) int {
	return o.Compare(OrderedPoint{Value: NumberOf(a.Order), ID: a.ID},
		OrderedPoint{Value: NumberOf(b.Order), ID: b.ID})
}

// ValueOf converts a value to the form that clients get.
func (o *Order) ValueOf(n api.Number) *api.OrderValue {
	i, ok := n.Int64()
	switch {
	case o.Field.Schema.Type == api.FieldDatetime:
		return &api.OrderValue{Kind: api.OrderTime, Int: i}
	case ok:
		return &api.OrderValue{Kind: api.OrderInt, Int: i}
	}
	return &api.OrderValue{Kind: api.OrderFloat, Float: n.Float64()}
}
