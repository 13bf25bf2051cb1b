package payload

import "github.com/valyala/fastjson"

// Selection says which parts of payloads a client wants. The zero value selects everything.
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
	selected := d.appendSelected(nil, d.Root, paths, include)
	if len(selected) == 0 {
		return emptyObject, nil
	}
	return Valid(selected), nil
}

// appendSelected appends the parts of v that the paths lead to, or all other parts unless include
// is true. It appends nothing if nothing is included. No path may be empty.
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
	if kept := included(&d.arena, v.json, paths); kept != nil {
		return kept.MarshalTo(dst)
	}
	return dst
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
			case include || p[0].kind != indexSegment: // like Remove, do not exclude single elements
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
	if include && len(dst) == start+1 {
		return dst[:start]
	}
	return append(dst, all[len(all)-1])
}

// included returns the part of v that the paths lead to, with the same nesting as v. It returns nil
// if the paths lead to nothing.
func included(a *fastjson.Arena, v *fastjson.Value, paths []Path) *fastjson.Value {
	for _, p := range paths {
		if len(p) == 0 {
			return v
		}
	}
	switch v.Type() {
	case fastjson.TypeObject:
		var kept *fastjson.Value
		v.GetObject().Visit(func(key []byte, child *fastjson.Value) {
			var tails []Path
			for _, p := range paths {
				if p[0].kind == keySegment && p[0].key == string(key) {
					tails = append(tails, p[1:])
				}
			}
			if len(tails) == 0 {
				return
			}
			if part := included(a, child, tails); part != nil {
				if kept == nil {
					kept = a.NewObject()
				}
				kept.Set(string(key), part)
			}
		})
		return kept
	case fastjson.TypeArray:
		var kept *fastjson.Value
		n := 0
		for i, child := range v.GetArray() {
			var tails []Path
			for _, p := range paths {
				if p[0].kind == eachSegment || p[0].kind == indexSegment && p[0].index == i {
					tails = append(tails, p[1:])
				}
			}
			if len(tails) == 0 {
				continue
			}
			if part := included(a, child, tails); part != nil {
				if kept == nil {
					kept = a.NewArray()
				}
				kept.SetArrayItem(n, part)
				n++
			}
		}
		return kept
	}
	return nil
}
