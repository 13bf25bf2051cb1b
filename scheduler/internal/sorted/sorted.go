// Package sorted keeps values in the order of their keys.
package sorted

import (
	"iter"
	"slices"
)

// Key sorts by At, and then by Seq.
type Key struct {
	At  int64 // a time; 0 in lists that Seq alone sorts
	Seq uint64
}

func (k Key) before(other Key) bool { return k.At < other.At || k.At == other.At && k.Seq < other.Seq }

// List is a sorted map for keys that mostly come and leave in ascending order, as the tasks of a
// queue do. Adding a last key and deleting the first key take constant amortized time. A
// B-tree would move the entries of two nodes for each such deletion.
//
// The entries are in chunks. Other changes take two binary searches and move a part of one chunk.
// Rarely, they split or join chunks, and so move a part of the list of chunks.
//
// The zero value is empty. A List is not safe for concurrent use.
type List[V any] struct {
	// Invariants: no chunk is empty or longer than chunkMax. Two adjacent chunks have more than
	// chunkMax/2 entries together, so deletions cannot leave a chunk for each entry.
	chunks [][]entry[V]
	count  int
}

type entry[V any] struct {
	value V // comes first, because an empty last field would be padded
	key   Key
}

const chunkMax = 256

// Len returns the number of values.
func (l *List[V]) Len() int { return l.count }

// find returns the position of the first entry whose key is not before k. If there is none, the
// chunk is len(l.chunks).
func (l *List[V]) find(k Key) (chunk, at int) {
	if l.count == 0 || !l.chunks[0][0].key.before(k) {
		return 0, 0
	}
	endsBefore := func(c []entry[V]) bool { return c[len(c)-1].key.before(k) }
	if endsBefore(l.chunks[len(l.chunks)-1]) {
		return len(l.chunks), 0
	}

	// The searches are written out, because calls of a comparison would take most of their time.
	for end := len(l.chunks) - 1; chunk < end; {
		if middle := (chunk + end) / 2; endsBefore(l.chunks[middle]) {
			chunk = middle + 1
		} else {
			end = middle
		}
	}

	entries := l.chunks[chunk]
	for end := len(entries) - 1; at < end; {
		if middle := (at + end) / 2; entries[middle].key.before(k) {
			at = middle + 1
		} else {
			end = middle
		}
	}
	return chunk, at
}

// Set adds a value, or replaces the value with the same key.
func (l *List[V]) Set(k Key, value V) {
	i, at := l.find(k)
	e := entry[V]{value, k}
	switch {
	case i < len(l.chunks) && l.chunks[i][at].key == k:
		l.chunks[i][at] = e
		return
	case i < len(l.chunks):
		c := slices.Insert(l.chunks[i], at, e)
		l.chunks[i] = c
		if len(c) > chunkMax {
			l.chunks = slices.Replace(l.chunks, i, i+1, slices.Clone(c[:chunkMax/2]), slices.Clone(c[chunkMax/2:]))
		}
	case i > 0 && len(l.chunks[i-1]) < chunkMax:
		l.chunks[i-1] = append(l.chunks[i-1], e)
	case i > 0: // the list is long, and a chunk that grows in steps would end up too large
		l.chunks = append(l.chunks, append(make([]entry[V], 0, chunkMax), e))
	default:
		l.chunks = append(l.chunks, []entry[V]{e})
	}
	l.count++
}

// Delete removes the value with the given key, if there is one.
func (l *List[V]) Delete(k Key) {
	i, at := l.find(k)
	if i == len(l.chunks) || l.chunks[i][at].key != k {
		return
	}
	l.count--
	if l.chunks[i] = without(l.chunks[i], at); len(l.chunks[i]) == 0 {
		l.chunks = without(l.chunks, i)
	}
	l.merge(i)
	l.merge(i - 1)
}

// merge joins chunk i and the next chunk, if both exist and are short.
func (l *List[V]) merge(i int) {
	if i >= 0 && i+1 < len(l.chunks) && len(l.chunks[i])+len(l.chunks[i+1]) <= chunkMax/2 {
		l.chunks[i+1] = append(l.chunks[i], l.chunks[i+1]...)
		l.chunks = without(l.chunks, i)
	}
}

// without is slices.Delete for one element, but it moves the shorter side.
func without[T any](s []T, i int) []T {
	if i >= len(s)/2 {
		return slices.Delete(s, i, i+1)
	}
	copy(s[1:], s[:i])
	var zero T
	s[0] = zero
	return s[1:]
}

// From returns the first value whose key is not before k, or the zero value if there is none.
func (l *List[V]) From(k Key) (value V) {
	if i, at := l.find(k); i < len(l.chunks) {
		return l.chunks[i][at].value
	}
	return value
}

// First returns the first value and its key, or zero values if the list is empty.
func (l *List[V]) First() (value V, k Key) {
	if l.count == 0 {
		return value, k
	}
	return l.chunks[0][0].value, l.chunks[0][0].key
}

// Backward yields the values, the last one first. The list must not change meanwhile.
func (l *List[V]) Backward() iter.Seq[V] {
	return func(yield func(V) bool) {
		for _, c := range slices.Backward(l.chunks) {
			for i := len(c) - 1; i >= 0; i-- {
				if !yield(c[i].value) {
					return
				}
			}
		}
	}
}

// Values yields the values in order. The list must not change meanwhile.
func (l *List[V]) Values() iter.Seq[V] {
	return func(yield func(V) bool) {
		for _, c := range l.chunks {
			for i := range c {
				if !yield(c[i].value) {
					return
				}
			}
		}
	}
}

// KeysBefore yields the keys that are before k, the last one first. The list must not change
// meanwhile.
func (l *List[V]) KeysBefore(k Key) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		last, at := l.find(k)
		for i := min(last, len(l.chunks)-1); i >= 0; i-- {
			entries := l.chunks[i]
			if i == last {
				entries = entries[:at]
			}

			for _, e := range slices.Backward(entries) {
				if !yield(e.key) {
					return
				}
			}
		}
	}
}

// Move changes the time of a value from from to to. The time 0 means
// that the value is not in the list.
func (l *List[V]) Move(value V, seq uint64, from, to int64) {
	if from == to {
		return
	}
	if from != 0 {
		l.Delete(Key{from, seq})
	}
	if to != 0 {
		l.Set(Key{to, seq}, value)
	}
}
