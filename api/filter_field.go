package api

import (
	"cmp"
	"encoding/json"
)

// FieldCondition tests the values at a payload path. If several tests are set, it is enough that
// one of them holds. If the value is an array, it is enough that one element matches.
type FieldCondition struct {
	Key   string
	Match *Match
	// Range and Datetime are both called "range" in JSON, so at most one of them is set. Datetime
	// tests strings that ParseDatetime can parse.
	Range    *Range
	Datetime *DatetimeRange
	// GeoBox, GeoRadius and GeoPolygon test objects with "lon" and "lat".
	GeoBox      *GeoBox
	GeoRadius   *GeoRadius
	GeoPolygon  *GeoPolygon
	ValuesCount *CountRange // tests the number of values at the path; a missing value counts 0
	IsEmpty     *bool
	IsNull      *bool
}

func (c *FieldCondition) check() error {
	if c.Key == "" {
		return Errorf(KindUnprocessable, "filter condition: key is empty")
	}
	if c.Match == nil && c.Range == nil && c.Datetime == nil && c.GeoBox == nil && c.GeoRadius == nil && c.GeoPolygon == nil &&
		c.ValuesCount == nil && c.IsEmpty == nil && c.IsNull == nil {
		return Errorf(KindUnprocessable,
			"At least one field condition must be specified: %q has none of match, range, geo_bounding_box, "+
				"geo_radius, geo_polygon, values_count, is_empty, is_null", c.Key)
	}
	if c.Range != nil && c.Datetime != nil {
		return Errorf(KindInvalid, "filter condition on %q: a range has either numbers or dates, not both", c.Key)
	}
	if c.Match != nil {
		if err := c.Match.check(); err != nil {
			return err
		}
	}
	if c.GeoBox != nil {
		if err := c.GeoBox.check(); err != nil {
			return err
		}
	}
	if c.GeoRadius != nil {
		if err := c.GeoRadius.check(); err != nil {
			return err
		}
	}
	if c.GeoPolygon != nil {
		return c.GeoPolygon.check()
	}
	return nil
}

var fieldKeys = []string{"key",
	"match", "range", "geo_bounding_box", "geo_radius", "geo_polygon", "values_count", "is_empty", "is_null"}

func (c *FieldCondition) decode(f fields) error {
	const what = "filter condition"
	*c = FieldCondition{}
	if err := cmp.Or(
		f.only(what, fieldKeys...),
		required(f, what, "key", "a payload path", &c.Key),
		decode(f, "match", "an object", &c.Match),
		decode(f, "geo_bounding_box", "an object", &c.GeoBox),
		decode(f, "geo_radius", "an object", &c.GeoRadius),
		decode(f, "geo_polygon", "an object", &c.GeoPolygon),
		decode(f, "values_count", "an object", &c.ValuesCount),
		decode(f, "is_empty", "true or false", &c.IsEmpty),
		decode(f, "is_null", "true or false", &c.IsNull),
	); err != nil || !f.has("range") {
		return err
	}
	ofDates, err := hasStringBound(f["range"])
	switch {
	case err != nil:
		return err
	case ofDates:
		return decode(f, "range", "dates", &c.Datetime)
	default:
		return decode(f, "range", "numbers", &c.Range)
	}
}

// MarshalJSON implements json.Marshaler.
func (c *FieldCondition) MarshalJSON() ([]byte, error) {
	var bounds any
	switch {
	case c.Range != nil:
		bounds = c.Range
	case c.Datetime != nil:
		bounds = c.Datetime
	}
	return json.Marshal(struct {
		Key         string      `json:"key"`
		Match       *Match      `json:"match,omitempty"`
		Range       any         `json:"range,omitempty"`
		GeoBox      *GeoBox     `json:"geo_bounding_box,omitempty"`
		GeoRadius   *GeoRadius  `json:"geo_radius,omitempty"`
		GeoPolygon  *GeoPolygon `json:"geo_polygon,omitempty"`
		ValuesCount *CountRange `json:"values_count,omitempty"`
		IsEmpty     *bool       `json:"is_empty,omitempty"`
		IsNull      *bool       `json:"is_null,omitempty"`
	}{c.Key, c.Match, bounds, c.GeoBox, c.GeoRadius, c.GeoPolygon, c.ValuesCount, c.IsEmpty, c.IsNull})
}
