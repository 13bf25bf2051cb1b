package payload

import (
	"bytes"

	"github.com/valyala/fastjson"
)

// A parsed value takes up to 500 bytes, although its text may have only two. So an array or object
// with very many values is not parsed as a whole. Such a wide value keeps its text, and each visit
// parses one child after the other. That is slower, but needs little memory.

// parsedValuesMax is roughly the number of values from which a value is wide. Only tests change it.
var parsedValuesMax = 16_384

// isWide reports whether a text is a wide value. No white space may surround the text. isWide also
// counts commas and brackets in strings, which is faster than skipping them.
func isWide(text []byte) bool {
	if len(text) < 2*parsedValuesMax {
		return false
	}
	first, last := text[0], text[len(text)-1]
	return (first == '[' && last == ']' || first == '{' && last == '}') &&
		bytes.Count(text, []byte{','})+bytes.Count(text, []byte{'['})+bytes.Count(text, []byte{'{'}) >= parsedValuesMax
}

// childOf returns the child of a wide value that has the given text, or the zero Value if the text
// is invalid. The child has its own memory, which the garbage collector frees.
func childOf(text []byte) Value {
	if isWide(text) {
		wide := text // only this copy escapes to the heap
		return Value{wide: &wide}
	}
	parsed, _ := fastjson.ParseBytes(text)
	return Value{json: parsed}
}

// children calls yield with the text of each child of a wide value, until yield returns false. In
// an object, key is the text of the child's key, with its quotes. In an array, key is nil.
func (v Value) children(yield func(key, text []byte) bool) {
	all := *v.wide
	for rest := bytes.TrimSpace(all[1 : len(all)-1]); len(rest) > 0; {
		var key, text []byte
		text, rest = cutOutside(rest, ',')
		if all[0] == '{' {
			key, text = cutOutside(text, ':')
		}
		if !yield(key, text) {
			return
		}
	}
}

// cutOutside cuts a text at the first separator outside of strings, arrays and objects. It removes
// the white space around both parts.
func cutOutside(text []byte, separator byte) (before, after []byte) {
	depth, inString := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case inString && c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			depth++
		case c == ']' || c == '}':
			depth--
		case c == separator && depth == 0:
			return bytes.TrimSpace(text[:i]), bytes.TrimSpace(text[i+1:])
		}
	}
	return bytes.TrimSpace(text), nil
}

// nameOf returns the name in the text of a key.
func nameOf(key []byte) []byte {
	if len(key) >= 2 && bytes.IndexByte(key, '\\') < 0 {
		return key[1 : len(key)-1]
	}
	name, _ := childOf(key).Text()
	return name
}

// wideChild returns the first child of a wide value that a segment leads to.
func (v Value) wideChild(s segment) Value {
	i := 0
	for key, text := range v.children {
		if s.leadsTo(key, i) {
			return childOf(text)
		}
		i++
	}
	return Value{}
}

// leadsTo reports whether a segment leads to the i-th child of a wide value, which has the given
// key.
func (s segment) leadsTo(key []byte, i int) bool {
	if key != nil {
		return s.kind == keySegment && s.key == string(nameOf(key))
	}
	return s.kind == eachSegment || s.kind == indexSegment && s.index == i
}
