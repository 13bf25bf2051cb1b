package admission

import "slices"

// lines holds waiting work in one line for each tenant. The lines take turns. Work without a tenant
// has a line like any other. The zero value is empty.
type lines[T comparable] struct {
	turns  []*line[T] // the next one first; none is empty
	length int        // of all lines
}

type line[T comparable] struct {
	tenant string
	items  []T
}

// find returns the index of a tenant's line in turns, or -1.
func (l *lines[T]) find(tenant string) int {
	return slices.IndexFunc(l.turns, func(one *line[T]) bool { return one.tenant == tenant })
}

// of returns the line of a tenant. It is valid until the lines change.
func (l *lines[T]) of(tenant string) []T {
	if at := l.find(tenant); at >= 0 {
		return l.turns[at].items
	}
	return nil
}

// others returns how many other tenants have a line.
func (l *lines[T]) others(tenant string) int {
	if l.find(tenant) >= 0 {
		return len(l.turns) - 1
	}
	return len(l.turns)
}

// hasShare reports whether a tenant's line has at least its equal share of a number of items. A
// tenant that has no rivals always has.
func (l *lines[T]) hasShare(tenant string, items int) bool {
	others := l.others(tenant)
	return others == 0 || len(l.of(tenant))*(others+1) >= items
}

// insert adds an item at a position of a tenant's line. A new line has the last turn.
func (l *lines[T]) insert(tenant string, position int, item T) {
	at := l.find(tenant)
	if at < 0 {
		at = len(l.turns)
		l.turns = append(l.turns, &line[T]{tenant: tenant})
	}

	own := l.turns[at]
	own.items = slices.Insert(own.items, position, item)
	l.length++
}

// remove removes an item from a tenant's line, if it is there.
func (l *lines[T]) remove(tenant string, item T) {
	position := slices.Index(l.of(tenant), item)
	if position < 0 {
		return
	}

	at := l.find(tenant)
	own := l.turns[at]
	own.items = slices.Delete(own.items, position, position+1)
	l.length--
	if len(own.items) == 0 {
		l.turns = slices.Delete(l.turns, at, at+1)
	}
}

// next returns the first item of the line whose turn it is, and gives that line the last turn. The
// item stays in its line. There must be one.
func (l *lines[T]) next() T {
	first := l.turns[0]
	copy(l.turns, l.turns[1:])
	l.turns[len(l.turns)-1] = first
	return first.items[0]
}
