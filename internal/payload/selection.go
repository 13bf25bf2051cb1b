package payload

import (
	"github.com/valyala/fastjson"
)

// Selection says which parts of payloads a client wants. The zero value selects everything.
//
// As in Qdrant, Include also keeps the values on the way of a path that leads nowhere, but not
// their other contents. So "a[].b" keeps all elements of a in their places, also those without b.
type Selection struct {
	Include []Path // only the values that these paths lead to; empty: all
	Exclude []Path // if Include is empty: everything except the values that these paths lead to
}

// Of returns the selected parts of a payload. If everything is selected, the result shares the
// memory of the payload.
func (s *Selection) Of(object []byte) ([]byte, error) {
	if len(object) == 0 {
		return emptyObject, nil
	}
	include, paths := true, s.Include
	if len(paths) == 0 {
		include, paths = false, s.Exclude
	}
	if len(paths) == 0 {
		return object, nil
	}
	d, err := Parse(object)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return correctEscapes(d.appendSelected(nil, d.Root, paths, include)), nil
}

// appendSelected appends the parts of v that the paths lead to, or all other parts unless include
// is true. No path may be empty.
func (d *Document) appendSelected(dst []byte, v Value, paths []Path, include bool) []byte {
	switch {
	case v.wide != nil:
		return d.appendSelectedWide(dst, v, paths, include)
	case v.json == nil:
		return dst
	case !include:
		for _, at := range paths {
			at.remove(v)
		}
		return v.json.MarshalTo(dst)
	}
	d.arena.Reset()
	return included(&d.arena, v.json, paths).MarshalTo(dst)
}

// appendSelectedWide is appendSelected for a wide value.
func (d *Document) appendSelectedWide(dst []byte, v Value, paths []Path, include bool) []byte {
	all, start, i := *v.wide, len(dst), 0
	dst = append(dst, all[0])
	for key, text := range v.children {
		var tails []Path
		named := false // a path ends at this child
		for _, p := range paths {
			switch {
			case !p[0].leadsTo(key, i):
			case len(p) > 1:
				tails = append(tails, p[1:])
			case include || p[0].kind != indexSegment: // like removeParsed, do not exclude single elements
				named = true
			}
		}
		i++
		before := len(dst)
		if before > start+1 {
			dst = append(dst, ',')
		}
		if key != nil {
			dst = append(append(dst, key...), ':')
		}
		empty := len(dst)
		if !named && len(tails) > 0 {
			dst = d.appendSelected(dst, childOf(text), tails, include)
		} else if named == include {
			dst = append(dst, text...)
		}
		if len(dst) == empty {
			dst = dst[:before]
		}
	}
	return append(dst, all[len(all)-1])
}

// included returns the part of v that the paths lead to or through, with the same nesting as v.
func included(a *fastjson.Arena, v *fastjson.Value, paths []Path) *fastjson.Value {
	for _, p := range paths {
		if len(p) == 0 {
			return v
		}
	}
	switch v.Type() {
	case fastjson.TypeObject:
		kept := a.NewObject()
		v.GetObject().Visit(func(key []byte, child *fastjson.Value) {
			var tails []Path
			for _, p := range paths {
				if p[0].kind == keySegment && p[0].key == string(key) {
					tails = append(tails, p[1:])
				}
			}
			if len(tails) > 0 {
				kept.Set(string(key), included(a, child, tails))
			}
		})
		return kept
	case fastjson.TypeArray:
		kept, n := a.NewArray(), 0
		for i, child := range v.GetArray() {
			var tails []Path
			for _, p := range paths {
				if p[0].kind == eachSegment || p[0].kind == indexSegment && p[0].index == i {
					tails = append(tails, p[1:])
				}
			}
			if len(tails) > 0 {
				kept.SetArrayItem(n, included(a, child, tails))
				n++
			}
		}
		return kept
	}
	return v
}
