package grpcserver

import (
	"math"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/vectord/vectord/api"
)

// filterOf decodes a filter and checks its limits. It returns nil if the filter is absent or
// selects every point.
func filterOf(in *qdrant.Filter) (*api.Filter, error) {
	f, err := checkedFilter(in)
	if err != nil || f.Empty() {
		return nil, err
	}
	return &f, nil
}

func checkedFilter(in *qdrant.Filter) (api.Filter, error) {
	f, err := plainFilter(in)
	if err == nil {
		err = f.Check()
	}
	return f, err
}

// plainFilter decodes a filter without checking its limits. The recursion is safe, because protobuf
// limits the depth of a message.
func plainFilter(in *qdrant.Filter) (out api.Filter, err error) {
	if out.Must, err = conditionsOf(in.GetMust()); err != nil {
		return out, err
	}
	if out.Should, err = conditionsOf(in.GetShould()); err != nil {
		return out, err
	}
	if out.MustNot, err = conditionsOf(in.GetMustNot()); err != nil {
		return out, err
	}
	if m := in.GetMinShould(); m != nil {
		out.MinShould = &api.MinShould{Count: number(m.GetMinCount())}
		out.MinShould.Conditions, err = conditionsOf(m.GetConditions())
	}
	return out, err
}

func conditionsOf(in []*qdrant.Condition) ([]api.Condition, error) {
	if len(in) == 0 {
		return nil, nil
	}
	out := make([]api.Condition, len(in))
	for i := range in {
		var err error
		if out[i], err = conditionOf(in[i]); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func conditionOf(in *qdrant.Condition) (out api.Condition, err error) {
	switch kind := in.GetConditionOneOf().(type) {
	case *qdrant.Condition_Field:
		out.Field, err = fieldConditionOf(kind.Field)
	case *qdrant.Condition_IsEmpty:
		if out.IsEmpty = kind.IsEmpty.GetKey(); out.IsEmpty == "" {
			err = emptyKey("is_empty")
		}
	case *qdrant.Condition_IsNull:
		if out.IsNull = kind.IsNull.GetKey(); out.IsNull == "" {
			err = emptyKey("is_null")
		}
	case *qdrant.Condition_HasId:
		var ids []api.PointID
		ids, err = idsOf("has_id", kind.HasId.GetHasId())
		out.HasID = &ids
	case *qdrant.Condition_HasVector:
		name := kind.HasVector.GetHasVector()
		out.HasVector = &name
	case *qdrant.Condition_Filter:
		var f api.Filter
		f, err = plainFilter(kind.Filter)
		out.Filter = &f
	case *qdrant.Condition_Nested:
		out.Nested = &api.Nested{Key: kind.Nested.GetKey()}
		if kind.Nested.GetFilter() != nil {
			var f api.Filter
			f, err = plainFilter(kind.Nested.GetFilter())
			out.Nested.Filter = &f
		}
	case *qdrant.Condition_Slice:
		out.Slice = &api.Slice{Total: kind.Slice.GetTotal(), Index: kind.Slice.GetIndex()}
	default:
		err = api.Errorf(api.KindInvalid, "filter: a condition is empty")
	}
	return out, err
}

func emptyKey(of string) error {
	return api.Errorf(api.KindUnprocessable, "filter condition: key of %s is empty", of)
}

func fieldConditionOf(in *qdrant.FieldCondition) (out *api.FieldCondition, err error) {
	out = &api.FieldCondition{Key: in.GetKey(), IsEmpty: in.IsEmpty, IsNull: in.IsNull}
	if in.GetMatch() != nil {
		if out.Match, err = matchOf(in.GetMatch()); err != nil {
			return nil, err
		}
	}
	if r := in.GetRange(); r != nil {
		out.Range, err = boundsOf(r.Gt, r.Gte, r.Lt, r.Lte, numberBound)
	}
	if r := in.GetDatetimeRange(); r != nil && err == nil {
		out.Datetime, err = boundsOf(presence(r.GetGt()), presence(r.GetGte()), presence(r.GetLt()), presence(r.GetLte()),
			timeBound)
	}
	if r := in.GetValuesCount(); r != nil && err == nil {
		out.ValuesCount, err = boundsOf(r.Gt, r.Gte, r.Lt, r.Lte,
			func(n uint64) (api.Count, error) { return api.Count(n), nil })
	}
	if err != nil {
		return nil, err
	}
	if box := in.GetGeoBoundingBox(); box != nil {
		if box.GetTopLeft() == nil || box.GetBottomRight() == nil {
			return nil, missing("geo_bounding_box: a corner")
		}
		out.GeoBox = &api.GeoBox{TopLeft: geoPointOf(box.GetTopLeft()), BottomRight: geoPointOf(box.GetBottomRight())}
	}
	if circle := in.GetGeoRadius(); circle != nil {
		if circle.GetCenter() == nil {
			return nil, missing("geo_radius.center")
		}
		out.GeoRadius = &api.GeoRadius{Center: geoPointOf(circle.GetCenter()), Radius: float64(circle.GetRadius())}
	}
	if polygon := in.GetGeoPolygon(); polygon != nil {
		out.GeoPolygon = &api.GeoPolygon{Exterior: ringOf(polygon.GetExterior())}
		for _, ring := range polygon.GetInteriors() {
			out.GeoPolygon.Interiors = append(out.GeoPolygon.Interiors, ringOf(ring))
		}
	}
	return out, nil
}

func geoPointOf(in *qdrant.GeoPoint) api.GeoPoint {
	return api.GeoPoint{Lon: in.GetLon(), Lat: in.GetLat()}
}

func ringOf(in *qdrant.GeoLineString) api.GeoRing {
	ring := make(api.GeoRing, len(in.GetPoints()))
	for i, p := range in.GetPoints() {
		ring[i] = geoPointOf(p)
	}
	return ring
}

// matchOf decodes a match. The kind of match determines the type of its values.
func matchOf(in *qdrant.Match) (*api.Match, error) {
	text := func(s string) api.Scalar { return api.Scalar{Kind: api.ScalarString, String: s} }
	integer := func(n int64) api.Scalar { return api.Scalar{Kind: api.ScalarInt, Int: n} }
	switch kind := in.GetMatchValue().(type) {
	case *qdrant.Match_Keyword:
		v := text(kind.Keyword)
		return &api.Match{Value: &v}, nil
	case *qdrant.Match_Integer:
		v := integer(kind.Integer)
		return &api.Match{Value: &v}, nil
	case *qdrant.Match_Boolean:
		return &api.Match{Value: &api.Scalar{Kind: api.ScalarBool, Bool: kind.Boolean}}, nil
	case *qdrant.Match_Keywords:
		return &api.Match{Any: scalars(kind.Keywords.GetStrings(), text)}, nil
	case *qdrant.Match_Integers:
		return &api.Match{Any: scalars(kind.Integers.GetIntegers(), integer)}, nil
	case *qdrant.Match_ExceptKeywords:
		return &api.Match{Except: scalars(kind.ExceptKeywords.GetStrings(), text)}, nil
	case *qdrant.Match_ExceptIntegers:
		return &api.Match{Except: scalars(kind.ExceptIntegers.GetIntegers(), integer)}, nil
	case *qdrant.Match_Text:
		return &api.Match{Text: &kind.Text}, nil
	case *qdrant.Match_TextAny:
		return &api.Match{TextAny: &kind.TextAny}, nil
	case *qdrant.Match_Phrase:
		return &api.Match{Phrase: &kind.Phrase}, nil
	case *qdrant.Match_Prefix:
		return &api.Match{Prefix: &kind.Prefix}, nil
	}
	more, err := newer[newerMatch](in)
	if err == nil && more.Substring == nil {
		err = api.Errorf(api.KindInvalid, "match: is empty")
	}
	return &api.Match{Substring: more.Substring}, err
}

func scalars[T any](values []T, of func(T) api.Scalar) *[]api.Scalar {
	out := make([]api.Scalar, len(values))
	for i, v := range values {
		out[i] = of(v)
	}
	return &out
}

// boundsOf decodes the bounds of a range. A bound that is nil stays unset.
func boundsOf[In any, Out interface{ Compare(Out) int }](gt, gte, lt, lte *In,
	of func(In) (Out, error)) (*api.Bounds[Out], error) {
	var b api.Bounds[Out]
	for _, one := range []struct {
		in  *In
		out **Out
	}{{gt, &b.GT}, {gte, &b.GTE}, {lt, &b.LT}, {lte, &b.LTE}} {
		if one.in == nil {
			continue
		}
		bound, err := of(*one.in)
		if err != nil {
			return nil, err
		}
		*one.out = &bound
	}
	return &b, nil
}

func numberBound(x float64) (api.Number, error) {
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return api.Number{}, api.Errorf(api.KindInvalid, "range: a bound of %v, expected a finite number", x)
	}
	return api.FloatNumber(x), nil
}

// presence returns a pointer to t, or nil if t is nil.
func presence(t *timestamppb.Timestamp) **timestamppb.Timestamp {
	if t == nil {
		return nil
	}
	return &t
}

func timeBound(t *timestamppb.Timestamp) (api.Datetime, error) {
	if err := t.CheckValid(); err != nil {
		return 0, api.Errorf(api.KindInvalid, "datetime_range: %v", err)
	}
	return api.Datetime(t.AsTime().UnixMicro()), nil
}

// number converts a count to an int. A value that is too large becomes math.MaxInt32, which is
// above every limit.
func number(n uint64) int { return int(min(n, math.MaxInt32)) }
