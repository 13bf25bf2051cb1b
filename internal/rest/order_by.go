package rest

import (
	"strconv"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// orderByForm returns points in the order of a payload value.
type orderByForm struct {
	OrderBy *orderByJSON `json:"order_by"`
}

func (f *orderByForm) read(q *api.Query) error {
	q.OrderBy = f.OrderBy.orderBy()
	return nil
}

func (f *orderByForm) write(q *api.Query) (bool, error) {
	if q.OrderBy == nil {
		return false, nil
	}
	f.OrderBy = &orderByJSON{*q.OrderBy}
	return true, nil
}

// orderByJSON is a payload path, or an object with the path, a direction and a start value.
type orderByJSON struct{ api.OrderBy }

type orderByObject struct {
	Key       *string         `json:"key"`
	Direction *string         `json:"direction,omitempty"`
	StartFrom *orderValueJSON `json:"start_from,omitempty"`
}

func (o *orderByJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*o = orderByJSON{}
	if d.PeekKind() == '"' {
		return jsonv2.UnmarshalDecode(d, &o.Key)
	}
	var object orderByObject
	if err := jsonv2.UnmarshalDecode(d, &object); err != nil {
		return err
	}
	if object.Key == nil {
		return missing("key")
	}
	o.Key = *object.Key
	if object.Direction != nil {
		switch *object.Direction {
		case "asc":
		case "desc":
			o.Descending = true
		default:
			return api.Errorf(api.KindInvalid, "direction: expected asc or desc, got %s",
				api.Excerpt(*object.Direction))
		}
	}
	if object.StartFrom != nil {
		o.StartFrom = &object.StartFrom.OrderValue
	}
	return nil
}

func (o orderByJSON) MarshalJSON() ([]byte, error) {
	direction := "asc"
	if o.Descending {
		direction = "desc"
	}
	object := orderByObject{Key: &o.Key, Direction: &direction}
	if o.StartFrom != nil {
		object.StartFrom = &orderValueJSON{*o.StartFrom}
	}
	return Marshal(object)
}

// orderBy returns the order, or nil if o is nil.
func (o *orderByJSON) orderBy() *api.OrderBy {
	if o == nil {
		return nil
	}
	return &o.OrderBy
}

// orderValueJSON is a number, or a string with a date and time.
type orderValueJSON struct{ api.OrderValue }

func (v *orderValueJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*v = orderValueJSON{}
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	switch raw.Kind() {
	case '0':
		var n api.Number
		if err := n.UnmarshalJSON(raw); err != nil {
			return err
		}
		var ok bool
		if v.Int, ok = n.Int64(); !ok {
			v.Kind, v.Float = api.OrderFloat, n.Float64()
		}
		return nil
	case '"':
		var moment api.Datetime
		err := moment.UnmarshalJSON(raw)
		v.Kind, v.Int = api.OrderTime, int64(moment)
		return err
	}
	return api.Errorf(api.KindInvalid, "expected a number or a date and time, got %s", api.Excerpt(raw))
}

func (v orderValueJSON) MarshalJSON() ([]byte, error) {
	if v.Kind == api.OrderTime {
		return api.Datetime(v.Int).MarshalJSON()
	}
	return appendOrderValue(nil, &v.OrderValue), nil
}

// appendOrderValue appends the number by which a point was ordered. A time is in microseconds.
func appendOrderValue(dst []byte, v *api.OrderValue) []byte {
	if v.Kind == api.OrderFloat {
		return jsontext.AppendFloat(dst, v.Float, 64)
	}
	return strconv.AppendInt(dst, v.Int, 10)
}
