package ready

import (
	"iter"
	"slices"

	"github.com/vectord/vectord/internal/binary"
)

// shelves group the constrained tasks of a queue by the agents that may get them. So an agent need
// not be offered the tasks that only other agents may get. A task may be on several shelves.
type shelves[T any] [audiences]map[string]*shelf[T]

// Shelf identifies a shelf. For ByAgent and ByQueue, Name is the name of the agent or queue. For
// the other audiences, it comes from ForTags.
type Shelf struct {
	Audience
	Name string
}

// Audience says which agents may get the tasks of a shelf.
type Audience uint8

// The audiences.
const (
	ByTags     Audience = iota // agents that serve the queue and have the shelf's tags
	ByAgent                    // one agent
	ByQueue                    // agents of another queue, to which the tasks' queue falls back
	Uncompared                 // any agent with the shelf's tags; the tasks must be compared with the agents first
	audiences                  // number of audiences
)

// ForTags returns the shelf for agents with certain tags. The order of the tags does not matter.
func ForTags(a Audience, tags []string) Shelf {
	if len(tags) == 0 {
		return Shelf{Audience: a}
	}
	return Shelf{a, string(binary.AppendStrings(nil, slices.Sorted(slices.Values(tags))))}
}

// Agent decides which shelves an agent sees.
type Agent struct {
	ID     string
	Queues []string // that it serves
	Tags   []string
	Serves bool // whether it serves the queue of the tasks
}

func (a *Agent) has(tags []string) bool {
	for _, tag := range tags {
		if !slices.Contains(a.Tags, tag) {
			return false
		}
	}
	return true
}

type shelf[T any] struct {
	tags []string // ByTags, Uncompared: tags that an agent must have
	rows map[*lane[T]]*row[T]
}

func (x *shelves[T]) init() {
	for i := range x {
		x[i] = map[string]*shelf[T]{}
	}
}

func (sh *shelf[T]) put(it *Item[T]) {
	tasks := sh.rows[it.lane]
	if tasks == nil {
		tasks = &row[T]{}
		sh.rows[it.lane] = tasks
	}
	tasks.Set(it.Key(), it)
}

// place moves a task to the given shelves.
func (x *shelves[T]) place(it *Item[T], on []Shelf, tags []string) {
	if slices.Equal(on, it.shelves) {
		return
	}
	x.takeOff(it)
	it.shelves = slices.Clone(on)
	for _, k := range on {
		sh := x[k.Audience][k.Name]
		if sh == nil {
			sh = &shelf[T]{tags: tags, rows: map[*lane[T]]*row[T]{}}
			x[k.Audience][k.Name] = sh
		}
		sh.put(it)
	}
}

// takeOff removes a task from its shelves.
func (x *shelves[T]) takeOff(it *Item[T]) {
	for _, k := range it.shelves {
		sh := x[k.Audience][k.Name]
		tasks := sh.rows[it.lane]
		if tasks.Delete(it.Key()); tasks.Len() > 0 {
			continue
		}
		if delete(sh.rows, it.lane); len(sh.rows) == 0 {
			delete(x[k.Audience], k.Name)
		}
	}
	it.shelves = nil
}

// suiting yields the shelves with the tasks that an agent may get.
func (x *shelves[T]) suiting(a *Agent) iter.Seq[*shelf[T]] {
	return func(yield func(*shelf[T]) bool) {
		if sh := x[ByAgent][a.ID]; sh != nil && !yield(sh) {
			return
		}
		for _, name := range a.Queues {
			if sh := x[ByQueue][name]; sh != nil && !yield(sh) {
				return
			}
		}
		for _, sh := range x[Uncompared] {
			if a.has(sh.tags) && !yield(sh) {
				return
			}
		}
		if !a.Serves {
			return
		}
		for _, sh := range x[ByTags] {
			if a.has(sh.tags) && !yield(sh) {
				return
			}
		}
	}
}
