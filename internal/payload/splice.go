package payload

import (
	"bytes"
	"encoding/json"
	"slices"
)

// mergeParsed and removeParsed parse a whole payload, which takes gigabytes if it has millions of
// values. And a path with [] repeats the given keys for each element, without a bound. So SetKeys
// and DeleteKeys edit the text of such payloads instead.

// SetKeys returns a payload after copying all keys of another JSON object into it. The path leads
// to the objects in the payload that get these keys. SetKeys creates missing objects and arrays
// along the path. A null value removes its key. Both objects must be valid JSON. ok is false if the
// result would have more than most bytes.
func SetKeys(object, given []byte, at Path, most int) (result []byte, ok bool, err error) {
	if root, from := textOf(object), textOf(given); isWide(root) || isWide(from) || at.Repeats() {
		s := newSplicer(from, len(root), most)
		s.merge(at, root)
		return s.out, len(s.out) <= most, nil
	}
	result, err = mergeParsed(object, given, at)
	return result, len(result) <= most, err
}

// DeleteKeys returns a valid payload without the values that the paths lead to. It does not remove
// single array elements, because a client that repeats the request would then remove another one.
func DeleteKeys(object []byte, paths []Path) ([]byte, error) {
	if root := textOf(object); isWide(root) {
		return appendWithout(make([]byte, 0, len(root)), root, []*pathTree{treeOf(paths)}), nil
	}
	return removeParsed(object, paths)
}

// Repeats reports whether the path may lead to several values.
func (p Path) Repeats() bool {
	return slices.ContainsFunc(p, func(s segment) bool { return s.kind == eachSegment })
}

// textOf returns a payload without the white space around it.
func textOf(object []byte) []byte {
	if len(object) == 0 {
		return emptyObject
	}
	return bytes.TrimSpace(object)
}

// appendKey begins a child of an open object or array. In an array, key is nil.
func appendKey(dst, key []byte) []byte {
	if last := dst[len(dst)-1]; last != '{' && last != '[' {
		dst = append(dst, ',')
	}
	if key != nil {
		dst = append(append(dst, key...), ':')
	}
	return dst
}

// splicer writes the result of SetKeys.
type splicer struct {
	out     []byte
	most    int
	members []member // the given keys
	added   []int    // positions of the members that are not null
	byName  map[string]int
	objects int // how many objects have got the members
}

type member struct {
	key, text []byte
	seenIn    int // the value of splicer.objects when an object last had this key
}

func (m *member) null() bool { return m.text[0] == 'n' }

func newSplicer(given []byte, size, most int) *splicer {
	s := &splicer{out: make([]byte, 0, size+len(given)), most: most, byName: map[string]int{}}
	for key, text := range (Value{wide: &given}).children {
		if i, twice := s.byName[string(nameOf(key))]; twice {
			s.members[i].text = text
			continue
		}
		s.byName[string(nameOf(key))] = len(s.members)
		s.members = append(s.members, member{key: key, text: text})
	}
	for i := range s.members {
		if !s.members[i].null() {
			s.added = append(s.added, i)
		}
	}
	return s
}

// merge writes a value, with the members in each object that the path leads to. Like Path.merge, it
// replaces a value that is missing or has the wrong type.
func (s *splicer) merge(p Path, text []byte) {
	brackets := emptyObject
	if len(p) > 0 && p[0].kind != keySegment {
		brackets = []byte("[]")
	}
	if len(text) == 0 || text[0] != brackets[0] {
		text = brackets
	}
	s.out = append(s.out, brackets[0])
	if len(p) == 0 {
		s.mergeObject(text)
	} else {
		s.descend(p, text)
	}
	s.out = append(s.out, brackets[1])
}

// descend writes the children of a value that the path passes through.
func (s *splicer) descend(p Path, text []byte) {
	i, found := 0, false
	for key, child := range (Value{wide: &text}).children {
		if len(s.out) > s.most {
			return
		}
		s.out = appendKey(s.out, key)
		if p[0].leadsTo(key, i) && (key == nil || !found) {
			found = true
			s.merge(p[1:], child)
		} else {
			s.out = append(s.out, child...)
		}
		i++
	}
	if !found && p[0].kind == keySegment {
		key, _ := json.Marshal(p[0].key) // a string never fails
		s.out = appendKey(s.out, key)
		s.merge(p[1:], nil)
	}
}

// mergeObject writes the children of an object that gets the members.
func (s *splicer) mergeObject(text []byte) {
	s.objects++
	for key, child := range (Value{wide: &text}).children {
		if i, ok := s.byName[string(nameOf(key))]; ok && s.members[i].seenIn != s.objects {
			m := &s.members[i]
			m.seenIn, child = s.objects, m.text
			if m.null() {
				continue
			}
		}
		s.out = append(appendKey(s.out, key), child...)
	}
	for _, i := range s.added {
		if m := &s.members[i]; m.seenIn != s.objects {
			s.out = append(appendKey(s.out, m.key), m.text...)
		}
	}
}

// pathTree has several paths, so that one pass over a payload serves them all.
type pathTree struct {
	next map[segment]*pathTree
	ends bool // a path ends here
}

func treeOf(paths []Path) *pathTree {
	root := &pathTree{}
	for _, p := range paths {
		t := root
		for _, s := range p {
			if t.next == nil {
				t.next = map[segment]*pathTree{}
			}
			if t.next[s] == nil {
				t.next[s] = &pathTree{}
			}
			t = t.next[s]
		}
		t.ends = t.ends || p[len(p)-1].kind != indexSegment // single elements stay, see DeleteKeys
	}
	return root
}

// appendWithout appends a value without the parts that the paths in the trees lead to.
func appendWithout(dst, text []byte, trees []*pathTree) []byte {
	if len(trees) == 0 || text[0] != '{' && text[0] != '[' {
		return append(dst, text...)
	}
	dst = append(dst, text[0])
	i := 0
	var below []*pathTree
	follow := func(s segment) {
		for _, t := range trees {
			if next := t.next[s]; next != nil {
				below = append(below, next)
			}
		}
	}
	for key, child := range (Value{wide: &text}).children {
		below = below[:0]
		if key != nil {
			follow(segment{kind: keySegment, key: string(nameOf(key))})
		} else {
			follow(segment{kind: eachSegment})
			follow(segment{kind: indexSegment, index: i})
		}
		if !slices.ContainsFunc(below, func(t *pathTree) bool { return t.ends }) {
			dst = appendWithout(appendKey(dst, key), child, below)
		}
		i++
	}
	return append(dst, text[len(text)-1])
}
