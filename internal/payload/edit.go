package payload

import (
	"strconv"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/valyala/fastjson"

	"github.com/vectord/vectord/api"
)

// Check returns an error unless a payload is empty or a JSON object that Parse accepts. The first
// parameter describes the payload in error messages.
func Check(what string, object []byte) error {
	if len(object) > api.MaxPayloadBytes {
		return api.Errorf(api.KindTooLarge, "%s: %d bytes, at most %d are accepted",
			what, len(object), api.MaxPayloadBytes)
	}
	return CheckAnySize(what, object)
}

// lenientJSON accepts what encoding/json accepts.
var lenientJSON = jsonv2.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))

// CheckAnySize is Check without the limit on size. A stored payload can exceed that limit, because
// DeleteKeys writes some characters with longer escape sequences, and is never refused.
func CheckAnySize(what string, object []byte) error {
	if len(object) == 0 {
		return nil
	}
	if depth := api.JSONDepth(object); depth > api.MaxPayloadDepth {
		return api.Errorf(api.KindUnprocessable, "%s: nested %d deep, at most %d are accepted",
			what, depth, api.MaxPayloadDepth)
	}

	// Parse also accepts some invalid JSON, but clients could not read it.
	if !jsontext.Value(object).IsValid(lenientJSON) {
		return api.Errorf(api.KindInvalid, "%s: not valid JSON", what)
	}

	d, err := Parse(object)
	if err != nil {
		return api.Errorf(api.KindInvalid, "%s: %v", what, err)
	}
	defer d.Close()
	if !d.Root.isObject() {
		return api.Errorf(api.KindInvalid, "%s: expected an object, got %s", what, d.Root.Type())
	}
	return nil
}

// mergeParsed does the work of SetKeys on the parsed payload. fastjson writes escape sequences of
// Go, so the result needs a correction.
func mergeParsed(object, given []byte, at Path) ([]byte, error) {
	d, err := parseAll(object)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	from, err := parseAll(given)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	d.arena.Reset()
	at.merge(&d.arena, d.Root.json, from.Root.json)
	return correctEscapes(d.Root.json.MarshalTo(nil)), nil
}

// removeParsed does the work of DeleteKeys on the parsed payload.
func removeParsed(object []byte, paths []Path) ([]byte, error) {
	d, err := parseAll(object)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	for _, at := range paths {
		at.remove(d.Root)
	}
	return correctEscapes(d.Root.json.MarshalTo(nil)), nil
}

func (p Path) remove(v Value) {
	last := p[len(p)-1]
	p[:len(p)-1].any(v, func(parent Value) bool {
		switch {
		case last.kind == keySegment && parent.isObject():
			parent.json.GetObject().Del(last.key)
		case last.kind == eachSegment && parent.IsArray():
			for i := len(parent.json.GetArray()) - 1; i >= 0; i-- {
				parent.json.Del(strconv.Itoa(i))
			}
		}
		return false
	})
}

// merge copies all keys of its last argument into each object in v that the path leads to. It
// creates missing objects and arrays along the path, and replaces values of the wrong type. It does
// not create array elements.
func (p Path) merge(a *fastjson.Arena, v, from *fastjson.Value) {
	if len(p) == 0 {
		mergeObject(v, from)
		return
	}
	next := func(child *fastjson.Value) *fastjson.Value {
		wantArray := len(p) > 1 && p[1].kind != keySegment
		switch {
		case child != nil && wantArray == (child.Type() == fastjson.TypeArray) &&
			wantArray == (child.Type() != fastjson.TypeObject):
			return child
		case wantArray:
			return a.NewArray()
		default:
			return a.NewObject()
		}
	}
	switch s := p[0]; s.kind {
	case keySegment:
		object := v.GetObject()
		if object == nil {
			return
		}
		child := next(object.Get(s.key))
		object.Set(s.key, child)
		p[1:].merge(a, child, from)
	case indexSegment, eachSegment:
		array := v.GetArray()
		for i, element := range array {
			if s.kind == eachSegment || i == s.index {
				child := next(element)
				array[i] = child
				p[1:].merge(a, child, from)
			}
		}
	}
}

// mergeObject copies all keys of its last argument into the object v. A null value removes the key
// from v.
func mergeObject(v, from *fastjson.Value) {
	object := v.GetObject()
	if object == nil {
		return
	}
	from.GetObject().Visit(func(key []byte, value *fastjson.Value) {
		if value.Type() == fastjson.TypeNull {
			object.Del(string(key))
			return
		}
		object.Set(string(key), value)
	})
}

// Require returns a checked payload that has only one text at the path, perhaps in an array. If it
// has no value there, Require adds the text. ok is false if it has another value, or one that
// stands in the way. A payload with a repeated key is an error, because readers disagree on which
// of the values counts.
func (p Path) Require(object []byte, text string) (result []byte, ok bool, err error) {
	if len(p) == 0 || p.HasIndex() || p.Repeats() {
		return nil, false, api.Errorf(api.KindInvalid, "no value can be written at %s, because it leads into an array", p)
	}
	if len(object) > 0 && !jsontext.Value(object).IsValid(jsontext.AllowInvalidUTF8(true)) {
		return nil, false, api.Errorf(api.KindInvalid, "payload: an object has a key twice")
	}
	d, err := Parse(object)
	if err != nil {
		return nil, false, err
	}
	defer d.Close()
	for v, rest := d.Root, p; v != (Value{}) && !v.IsNull(); v, rest = v.child(rest[0]), rest[1:] {
		if len(rest) == 0 {
			matches := func(v Value) bool {
				has, _ := v.Text()
				return string(has) == text
			}
			elements := 0
			other := func(v Value) bool {
				elements++
				return !matches(v)
			}
			return object, matches(v) || v.IsArray() && !v.anyOfArray(other) && elements == 1, nil
		}
		if !v.isObject() {
			return nil, false, nil
		}
	}
	given, err := jsonv2.Marshal(map[string]string{p[len(p)-1].key: text})
	if err != nil {
		return nil, false, err
	}
	if result, ok, err = SetKeys(object, given, p[:len(p)-1], api.MaxPayloadBytes); err == nil && !ok {
		err = api.Errorf(api.KindTooLarge, "payload: too large with %s, at most %d bytes are accepted", p, api.MaxPayloadBytes)
	}
	return result, ok, err
}
