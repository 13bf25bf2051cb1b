package payload

import (
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
)

// Path is a parsed payload path: a.b goes into an object, a[].b into every element of an array, and
// a[0].b into one element. A key that contains dots or brackets is written in double quotes. The
// empty path leads to the payload itself.
type Path []segment

type segment struct {
	kind  segmentKind
	key   string // with keySegment
	index int    // with indexSegment
}

type segmentKind uint8

const (
	keySegment segmentKind = iota
	indexSegment
	eachSegment
)

// pathSegmentsMax bounds the depth of a path. No payload is deeper.
const pathSegmentsMax = api.MaxPayloadDepth

// ParsePath parses the text of a path, which must not be empty.
func ParsePath(s string) (Path, error) {
	bad := func(why string) (Path, error) {
		return nil, api.Errorf(api.KindInvalid, "payload path %q: %s", s, why)
	}
	var p Path
	rest := s
	for first := true; first || rest != ""; first = false {
		if !first {
			if rest[0] != '.' {
				return bad("expected a dot before " + strconv.Quote(rest))
			}
			rest = rest[1:]
		}
		var key string
		if strings.HasPrefix(rest, `"`) {
			end := strings.IndexByte(rest[1:], '"')
			if end < 0 {
				return bad("a quote is not closed")
			}
			key, rest = rest[1:1+end], rest[end+2:]
		} else {
			end := strings.IndexAny(rest, `.[]"`)
			if end < 0 {
				end = len(rest)
			}
			key, rest = rest[:end], rest[end:]
		}
		if key == "" {
			return bad("a key is empty")
		}
		p = append(p, segment{kind: keySegment, key: key})
		for strings.HasPrefix(rest, "[") {
			end := strings.IndexByte(rest, ']')
			if end < 0 {
				return bad("a bracket is not closed")
			}
			inside := rest[1:end]
			rest = rest[end+1:]
			if inside == "" {
				p = append(p, segment{kind: eachSegment})
				continue
			}
			n, err := strconv.ParseUint(inside, 10, 31)
			if err != nil {
				return bad("[" + inside + "] is not an array index")
			}
			p = append(p, segment{kind: indexSegment, index: int(n)})
		}
		if len(p) > pathSegmentsMax {
			return bad("more than " + strconv.Itoa(pathSegmentsMax) + " segments")
		}
	}
	return p, nil
}

// ParsePaths parses several paths.
func ParsePaths(texts []string) ([]Path, error) {
	paths := make([]Path, len(texts))
	for i, text := range texts {
		var err error
		if paths[i], err = ParsePath(text); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// String returns the path in its normal form, with every key in quotes.
func (p Path) String() string {
	var b strings.Builder
	for i, s := range p {
		switch s.kind {
		case keySegment:
			if i > 0 {
				b.WriteByte('.')
			}
			b.WriteString(`"` + s.key + `"`)
		case indexSegment:
			b.WriteString("[" + strconv.Itoa(s.index) + "]")
		case eachSegment:
			b.WriteString("[]")
		}
	}
	return b.String()
}

// Stem returns the beginning of the path, up to the first array that it goes into.
func (p Path) Stem() Path {
	for i, s := range p {
		if s.kind != keySegment {
			return p[:i:i]
		}
	}
	return p
}

// Is reports whether the path consists of these keys.
func (p Path) Is(keys ...string) bool {
	return slices.EqualFunc(p, keys, func(s segment, key string) bool { return s.kind == keySegment && s.key == key })
}

// HasIndex reports whether the path goes into a single element of an array.
func (p Path) HasIndex() bool {
	return slices.ContainsFunc(p, func(s segment) bool { return s.kind == indexSegment })
}

// Each calls fn for each value in v that the path leads to. If such a value is an array, Each calls
// fn for the elements of the array instead, with inArray set.
func (p Path) Each(v Value, fn func(e Value, inArray bool)) {
	p.any(v, func(found Value) bool {
		if !found.IsArray() {
			fn(found, false)
			return false
		}
		return found.anyOfArray(func(e Value) bool { fn(e, true); return false })
	})
}

// anyElement reports whether the given function returns true for a value in v that the path leads
// to, or for an element of an array there.
func (p Path) anyElement(v Value, holds func(Value) bool) bool {
	return p.any(v, func(found Value) bool {
		if !found.IsArray() {
			return holds(found)
		}
		return found.anyOfArray(holds)
	})
}

// The method any reports whether the given function returns true for a value in v that the path
// leads to. It stops at the first such value. It takes a callback and is not an iterator, because
// loops over an iterator allocated memory for every point of a scan.
func (p Path) any(v Value, holds func(Value) bool) bool {
	for i, s := range p {
		if s.kind == eachSegment {
			return v.anyOfArray(func(e Value) bool { return p[i+1:].any(e, holds) })
		}
		if v = v.child(s); v == (Value{}) {
			return false
		}
	}
	return holds(v)
}
