package oracle

import (
	"encoding/json"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// subject is what a filter is tested on: a point, or one element of its payload in a nested
// condition.
type subject struct {
	id      api.PointID
	vectors []string // names of the point's vectors
	payload map[string]any
	// collection has the payload indexes. In a nested condition, scope is the prefix of all paths.
	// Otherwise scope is empty.
	collection *collection
	scope      string
}

// index returns the type of the payload index on a path, and its analyzer if the type is text. The
// type is "" if there is no index.
func (s *subject) index(path string) (api.FieldType, *text.Analyzer) {
	steps, err := parsePath(s.scope + path)
	if err != nil {
		return "", nil
	}
	for name, schema := range s.collection.fields {
		if other, err := parsePath(name); err == nil && slices.Equal(steps, other) {
			return schema.Type, s.collection.texts[name]
		}
	}
	return "", nil
}

// matches reports whether a point matches a filter.
func matches(f *api.Filter, s subject) bool {
	if f == nil {
		return true
	}
	held := func(conditions []api.Condition) (n int) {
		for i := range conditions {
			if holds(&conditions[i], s) {
				n++
			}
		}
		return n
	}
	return held(f.Must) == len(f.Must) &&
		(len(f.Should) == 0 || held(f.Should) > 0) &&
		held(f.MustNot) == 0 &&
		(f.MinShould == nil || held(f.MinShould.Conditions) >= f.MinShould.Count)
}

func holds(c *api.Condition, s subject) bool {
	switch {
	case c.Filter != nil:
		return matches(c.Filter, s)
	case c.HasID != nil:
		return slices.Contains(*c.HasID, s.id)
	case c.HasVector != nil:
		return slices.Contains(s.vectors, *c.HasVector)
	case c.Slice != nil:
		return s.id.Hash()%uint64(c.Slice.Total) == uint64(c.Slice.Index)
	case c.Nested != nil:
		return nestedHolds(c.Nested, s)
	case c.IsEmpty != "":
		return isEmpty(lookUp(s.payload, c.IsEmpty))
	case c.IsNull != "":
		return isNull(lookUp(s.payload, c.IsNull))
	}
	field := c.Field
	values := lookUp(s.payload, field.Key)
	of := func(test func(any) bool) bool { return anyElement(values, test) }
	kind, texts := s.index(field.Key)
	return field.Match != nil && texts != nil && matchesText(field.Match, values, texts) ||
		field.Match != nil && (texts == nil || !ofText(field.Match)) && of(func(v any) bool { return matchesValue(field.Match, v, kind) }) ||
		field.Range != nil && of(func(v any) bool { return inRange(field.Range, v) }) ||
		field.Datetime != nil && of(func(v any) bool { return inDates(field.Datetime, v) }) ||
		field.GeoBox != nil && of(func(v any) bool { return inBox(field.GeoBox, v) }) ||
		field.GeoRadius != nil && of(func(v any) bool { return inRadius(field.GeoRadius, v) }) ||
		field.GeoPolygon != nil && of(func(v any) bool { return inPolygon(field.GeoPolygon, v) }) ||
		field.ValuesCount != nil && countFits(field.ValuesCount, values) ||
		field.IsEmpty != nil && isEmpty(values) == *field.IsEmpty ||
		field.IsNull != nil && isNull(values) == *field.IsNull
}

// nestedHolds reports whether any single object in the arrays at n.Key matches the whole filter.
func nestedHolds(n *api.Nested, s subject) bool {
	path, err := parsePath(n.Key)
	if err != nil {
		return false
	}
	if path[len(path)-1].index != all {
		path = append(path, step{index: all})
	}
	return slices.ContainsFunc(valuesAt(s.payload, path), func(v any) bool {
		element, ok := v.(map[string]any)
		return ok && matches(n.Filter,
			subject{s.id, s.vectors, element, s.collection, s.scope + strings.TrimSuffix(n.Key, "[]") + "[]."})
	})
}

// lookUp returns the values at a payload path, or nil if the path is invalid.
func lookUp(payload map[string]any, path string) []any {
	steps, err := parsePath(path)
	if err != nil {
		return nil
	}
	return valuesAt(payload, steps)
}

// anyElement reports whether the function test returns true for at least one value. Arrays are
// tested element by element.
func anyElement(values []any, test func(any) bool) bool {
	return slices.ContainsFunc(values, func(v any) bool {
		if array, ok := v.([]any); ok {
			return slices.ContainsFunc(array, test)
		}
		return test(v)
	})
}

func ofText(m *api.Match) bool { return m.Text != nil || m.TextAny != nil || m.Phrase != nil }

// defaultWords returns the analyzer for paths without a text index.
var defaultWords = sync.OnceValue(func() *text.Analyzer {
	a, err := text.New(text.Params{})
	if err != nil {
		panic(err)
	}
	return a
})

// matchesText reports whether a full-text condition holds for the texts among the values. A phrase
// must be in a single text. Other conditions look for tokens in all texts together.
func matchesText(m *api.Match, values []any, of *text.Analyzer) bool {
	var all []string
	phrase := anyElement(values, func(v any) bool {
		s, ok := v.(string)
		if !ok {
			return false
		}
		here := of.Tokens(nil, s)
		all = append(all, here...)
		return m.Phrase != nil && satisfies(here, of.Phrase(*m.Phrase))
	})

	switch {
	case !ofText(m) || m.Phrase != nil:
		return phrase
	case m.TextAny != nil:
		return satisfies(all, of.AnyWord(*m.TextAny))
	default:
		return satisfies(all, of.AllWords(*m.Text))
	}
}

// satisfies reports whether tokens have a sequence of each clause.
func satisfies(tokens []string, q text.Query) bool {
	occurs := func(s text.Sequence) bool {
		for i := 0; i+len(s) <= len(tokens); i++ {
			if slices.Equal(tokens[i:i+len(s)], s) {
				return true
			}
		}
		return false
	}

	for _, clause := range q {
		if !slices.ContainsFunc(clause, occurs) {
			return false
		}
	}
	return len(q) > 0
}

func matchesValue(m *api.Match, v any, index api.FieldType) bool {
	equal := func(s api.Scalar) bool { return equals(s, v, index) }
	text, isText := v.(string)
	switch {
	case m.Value != nil:
		return equal(*m.Value)
	case m.Any != nil:
		return slices.ContainsFunc(*m.Any, equal)
	case m.Except != nil:
		return v != nil && !slices.ContainsFunc(*m.Except, equal)
	case m.Prefix != nil:
		return isText && strings.HasPrefix(text, *m.Prefix)
	case m.Substring != nil:
		return isText && strings.Contains(text, *m.Substring)
	case ofText(m):
		return isText && matchesText(m, []any{text}, defaultWords())
	}
	return false
}

// equals reports whether a payload value equals a scalar, under the rules of the payload index on
// its path. Without an integer index, only a number written as an integer can equal an integer: 1.0
// is not 1.
func equals(s api.Scalar, v any, index api.FieldType) bool {
	switch s.Kind {
	case api.ScalarString:
		if text, ok := v.(string); ok && index == api.FieldUUID {
			return uuid(text) == uuid(s.String)
		}
		return v == s.String
	case api.ScalarBool:
		return v == s.Bool
	case api.ScalarInt:
		n, ok := v.(json.Number)
		if !ok {
			return false
		}
		if index == api.FieldInteger {
			x, ok := rational(v)
			return ok && x.Cmp(new(big.Rat).SetInt64(s.Int)) == 0
		}
		i, err := strconv.ParseInt(string(n), 10, 64)
		return err == nil && i == s.Int
	}
	return false
}

// uuid returns the canonical form of a UUID, and any other text unchanged.
func uuid(text string) string {
	id, err := api.ParsePointID(text)
	if err != nil || !id.IsUUID() {
		return text
	}
	return id.String()
}

// rational returns the exact value of a payload number if it is written as a 64-bit integer, and
// the nearest float64 otherwise.
func rational(v any) (*big.Rat, bool) {
	text, ok := v.(json.Number)
	if !ok {
		return nil, false
	}
	if n, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		return new(big.Rat).SetInt64(n), true
	}
	x, err := text.Float64()
	if err != nil {
		return nil, false
	}
	return new(big.Rat).SetFloat64(x), true
}

func inRange(r *api.Range, v any) bool {
	x, ok := rational(v)
	if !ok {
		return false
	}
	// compare compares x with the bound. If the bound is nil, it returns fallback.
	compare := func(bound *api.Number, fallback int) int {
		if bound == nil {
			return fallback
		}
		b := new(big.Rat)
		if n, ok := bound.Int64(); ok {
			b.SetInt64(n)
		} else {
			b.SetFloat64(bound.Float64())
		}
		return x.Cmp(b)
	}
	return compare(r.GT, 1) > 0 && compare(r.GTE, 1) >= 0 && compare(r.LT, -1) < 0 && compare(r.LTE, -1) <= 0
}

var dateForm = regexp.MustCompile(`^ *(\d{4}- *\d\d?- *\d\d?)(?:[Tt ] *(\d\d?: *\d\d?)(?:: *(\d\d?)(?:[.,](\d+))?)?` +
	`(?: *(?:[Zz]|UTC|utc|GMT|([+-]\d\d)(?::?(\d\d))?(?: [-+A-Z0-9]+(?: m=.*)?)?))?)?$`)

// moment parses a time, with microsecond precision.
func moment(v any) (time.Time, bool) {
	s, _ := v.(string)
	parts := dateForm.FindStringSubmatch(s)
	if parts == nil {
		return time.Time{}, false
	}
	clock := parts[2]
	if clock == "" {
		clock = "00:00"
	}
	seconds := parts[3]
	if seconds == "" {
		seconds = "00"
	}
	hours, minutes := parts[5], parts[6]
	if hours == "" {
		hours = "+00"
	}
	if minutes == "" {
		minutes = "00"
	}
	if hours[1:] > "23" || minutes > "59" {
		return time.Time{}, false
	}
	t, err := time.Parse("2006-1-2_15:4:5_-07:00",
		strings.ReplaceAll(parts[1]+"_"+clock+":"+seconds+"_"+hours+":"+minutes, " ", ""))
	if err != nil || t.UTC().Year() < 0 || t.UTC().Year() > 9999 {
		return time.Time{}, false
	}
	micros, err := strconv.Atoi((parts[4] + "000000")[:6])
	return t.Add(time.Duration(micros) * time.Microsecond), err == nil
}

func inDates(r *api.DatetimeRange, v any) bool {
	t, ok := moment(v)
	if !ok {
		return false
	}
	compare := func(bound *api.Datetime, fallback int) int {
		if bound == nil {
			return fallback
		}
		return t.Compare(time.UnixMicro(int64(*bound)))
	}
	return compare(r.GT, 1) > 0 && compare(r.GTE, 1) >= 0 && compare(r.LT, -1) < 0 && compare(r.LTE, -1) <= 0
}

// place returns the coordinates of an object with "lon" and "lat".
func place(v any) (lon, lat float64, ok bool) {
	object, _ := v.(map[string]any)
	number := func(key string, limit float64) float64 {
		n, isNumber := object[key].(json.Number)
		x, err := n.Float64()
		ok = ok && isNumber && err == nil && math.Abs(x) <= limit
		return x
	}
	ok = true
	lon, lat = number("lon", 180), number("lat", 90)
	return lon, lat, ok
}

func inBox(b *api.GeoBox, v any) bool {
	lon, lat, ok := place(v)
	if !ok || lat <= b.BottomRight.Lat || lat >= b.TopLeft.Lat {
		return false
	}
	width := b.BottomRight.Lon - b.TopLeft.Lon
	east := lon - b.TopLeft.Lon // degrees east of the left border
	if width < 0 {
		// The box crosses the 180th meridian.
		return east > 0 || lon < b.BottomRight.Lon
	}
	return east > 0 && east < width
}

func inRadius(r *api.GeoRadius, v any) bool {
	lon, lat, ok := place(v)
	return ok && metres(lon, lat, r.Center.Lon, r.Center.Lat) < r.Radius
}

// metres returns the distance on the earth's surface, computed from the straight line through the
// earth.
func metres(lonA, latA, lonB, latB float64) float64 {
	direction := func(lon, lat float64) [3]float64 {
		lon, lat = lon*math.Pi/180, lat*math.Pi/180
		return [3]float64{math.Cos(lat) * math.Cos(lon), math.Cos(lat) * math.Sin(lon), math.Sin(lat)}
	}
	a, b := direction(lonA, latA), direction(lonB, latB)
	chord := math.Hypot(math.Hypot(a[0]-b[0], a[1]-b[1]), a[2]-b[2])
	return 2 * 6_371_008.8 * math.Asin(min(chord/2, 1))
}

// inPolygon reports whether a point is inside a polygon. It counts the edges north of the point,
// using exact fractions. If the number is odd, the point is inside.
func inPolygon(polygon *api.GeoPolygon, v any) bool {
	lon, lat, ok := place(v)
	if !ok {
		return false
	}
	rat := func(x float64) *big.Rat { return new(big.Rat).SetFloat64(x) }
	within := func(ring api.GeoRing) (inside, border bool) {
		for i := 1; i < len(ring); i++ {
			a, b := ring[i-1], ring[i]
			if a.Lon > b.Lon {
				a, b = b, a
			}
			if a.Lon == b.Lon {
				border = border || lon == a.Lon && lat >= min(a.Lat, b.Lat) && lat <= max(a.Lat, b.Lat)
				continue
			}
			if lon < a.Lon || lon > b.Lon {
				continue
			}
			share := new(big.Rat).Quo(rat(0).Sub(rat(lon), rat(a.Lon)), rat(0).Sub(rat(b.Lon), rat(a.Lon)))
			edge := rat(0).Add(rat(a.Lat), share.Mul(share, rat(0).Sub(rat(b.Lat), rat(a.Lat))))
			switch edge.Cmp(rat(lat)) {
			case 0:
				border = true
			case 1:
				inside = inside != (lon < b.Lon)
			}
		}
		return inside && !border, border
	}
	if inside, _ := within(polygon.Exterior); !inside {
		return false
	}
	return !slices.ContainsFunc(polygon.Interiors, func(ring api.GeoRing) bool {
		inside, border := within(ring)
		return inside || border
	})
}

// countFits reports whether the number of values is in the range. An array counts as the number of
// its elements, a scalar as 1, and null or no value as 0.
func countFits(r *api.CountRange, values []any) bool {
	if len(values) == 0 {
		return r.Contains(0)
	}
	return slices.ContainsFunc(values, func(v any) bool {
		switch v := v.(type) {
		case nil:
			return r.Contains(0)
		case []any:
			return r.Contains(api.Count(len(v)))
		}
		return r.Contains(1)
	})
}

func isEmpty(values []any) bool {
	return !slices.ContainsFunc(values, func(v any) bool {
		array, ok := v.([]any)
		return v != nil && (!ok || len(array) > 0)
	})
}

func isNull(values []any) bool {
	return slices.ContainsFunc(values, func(v any) bool {
		array, ok := v.([]any)
		return v == nil || ok && slices.Contains(array, nil)
	})
}
