package payload

import (
	"bytes"
	"sync"

	"github.com/valyala/fastjson"

	"github.com/vectord/vectord/api"
)

// Document is a parsed payload.
type Document struct {
	Root Value // an object, unless Parse was given another JSON value

	parser fastjson.Parser
	arena  fastjson.Arena // memory for values that an edit adds
}

// documents are reused, because parsing needs much memory for a short time.
var documents = sync.Pool{New: func() any { return new(Document) }}

var emptyObject = []byte("{}")

// Parse parses a payload. An empty payload counts as an empty object. The payload must not change
// while the document is in use. If the payload has very many values, Parse does not check its
// syntax, and invalid parts count as missing.
func Parse(object []byte) (*Document, error) {
	if text := bytes.TrimSpace(object); isWide(text) && api.JSONDepth(text) < fastjson.MaxDepth {
		return &Document{Root: childOf(text)}, nil
	}
	return parseAll(object)
}

// parseAll is like Parse, but no value of the document is wide, so all of them can be edited.
func parseAll(object []byte) (*Document, error) {
	if len(object) == 0 {
		object = emptyObject
	}
	d := documents.Get().(*Document)
	root, err := d.parser.ParseBytes(object)
	if err != nil {
		documents.Put(d)
		return nil, err
	}
	d.Root = Value{json: root}
	return d, nil
}

// Close releases the document's memory, so that later documents can reuse it. The document's values
// and their texts must not be used any more. Without a call of Close, they stay valid.
func (d *Document) Close() {
	if d.Root.wide == nil {
		documents.Put(d)
	}
}

// Value is a JSON value in a Document. The zero Value stands for a missing value. Only one
// goroutine may use the values of a document.
type Value struct {
	json *fastjson.Value // nil if the value is missing or wide
	wide *[]byte         // the text of a wide value, see wide.go
}

// is reports whether the value is parsed and has the type.
func (v Value) is(t fastjson.Type) bool { return v.json != nil && v.json.Type() == t }

// Type returns the name of the value's JSON type, for error messages.
func (v Value) Type() string {
	switch {
	case v.IsArray():
		return "array"
	case v.isObject():
		return "object"
	case v.json == nil:
		return "nothing"
	}
	return v.json.Type().String()
}

// IsNull reports whether the value is null.
func (v Value) IsNull() bool { return v.is(fastjson.TypeNull) }

// IsArray reports whether the value is an array.
func (v Value) IsArray() bool {
	return v.is(fastjson.TypeArray) || v.wide != nil && (*v.wide)[0] == '['
}

func (v Value) isObject() bool {
	return v.is(fastjson.TypeObject) || v.wide != nil && (*v.wide)[0] == '{'
}

// Get returns the value under a key, or under a list of keys of nested objects.
func (v Value) Get(keys ...string) Value {
	for _, key := range keys {
		v = v.child(segment{kind: keySegment, key: key})
	}
	return v
}

// child returns the value under a key or an index.
func (v Value) child(s segment) Value {
	if v.wide != nil {
		return v.wideChild(s)
	}
	if s.kind == keySegment {
		if object := v.json.GetObject(); object != nil {
			return Value{json: object.Get(s.key)}
		}
	} else if array := v.json.GetArray(); s.index < len(array) {
		return Value{json: array[s.index]}
	}
	return Value{}
}

// anyOfArray reports whether the value is an array, and the given function returns true for one of
// its elements.
func (v Value) anyOfArray(holds func(Value) bool) bool {
	if v.wide != nil && v.IsArray() {
		for _, text := range v.children {
			if holds(childOf(text)) {
				return true
			}
		}
	}
	for _, e := range v.json.GetArray() {
		if holds(Value{json: e}) {
			return true
		}
	}
	return false
}

// Bool returns the value if it is true or false.
func (v Value) Bool() (b, ok bool) {
	b = v.is(fastjson.TypeTrue)
	return b, b || v.is(fastjson.TypeFalse)
}

// Text returns the text of a string.
func (v Value) Text() (text []byte, ok bool) {
	if !v.is(fastjson.TypeString) {
		return nil, false
	}
	return v.json.GetStringBytes(), true
}

// Int returns a number that is written as an integer, such as 1 but not 1.0, and fits an int64.
func (v Value) Int() (n int64, ok bool) {
	if !v.is(fastjson.TypeNumber) {
		return 0, false
	}
	n, err := v.json.Int64()
	return n, err == nil
}

// Number returns the value if it is a number. It parses the digits again, because the last bit of
// the JSON parser's own floats is sometimes wrong.
func (v Value) Number() (n api.Number, ok bool) {
	if !v.is(fastjson.TypeNumber) {
		return n, false
	}
	digits := digitBuffers.Get().(*[]byte)
	defer digitBuffers.Put(digits)
	*digits = v.json.MarshalTo((*digits)[:0])
	return api.ParseNumber(*digits)
}

var digitBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Time returns the time that a string describes.
func (v Value) Time() (moment api.Datetime, ok bool) {
	text, ok := v.Text()
	if !ok {
		return 0, false
	}
	return api.ParseDatetime(text)
}

// Place returns the place that an object {"lon", "lat"} describes. ok is false for coordinates out
// of range.
func (v Value) Place() (place api.GeoPoint, ok bool) {
	if !v.isObject() {
		return place, false
	}
	lon, ok1 := v.Get("lon").Number()
	lat, ok2 := v.Get("lat").Number()
	place = api.GeoPoint{Lon: lon.Float64(), Lat: lat.Float64()}
	return place, ok1 && ok2 && place.Valid()
}
