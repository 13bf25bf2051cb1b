package ready

import (
	"iter"
	"slices"
	"strings"

	"github.com/vectord/vectord/internal/binary"
)

// buckets group the constrained tasks of a queue by the agents that may get them. So an agent need
// not be offered the tasks that only other agents may get. A task may be in several buckets.
type buckets[T any] [eligibilities]map[string]*bucket[T]

// Bucket identifies a bucket. For ByAgent and ByQueue, Name is the name of the agent or queue. For
// the other kinds, it comes from ForTags.
type Bucket struct {
	Eligibility
	Name string
}

// Eligibility says which agents may get the tasks of a bucket.
type Eligibility uint8

// The kinds of eligibility.
const (
	ByTags        Eligibility = iota // agents that serve the queue and have the bucket's tags
	ByAgent                          // one agent
	ByQueue                          // agents of another queue, to which the tasks' queue falls back
	Uncompared                       // any agent with the bucket's tags; the tasks must be compared with the agents first
	eligibilities                    // number of kinds
)

// ForTags returns the bucket for agents with certain tags. The order of the tags does not matter.
func ForTags(a Eligibility, tags []string) Bucket {
	if len(tags) == 0 {
		return Bucket{Eligibility: a}
	}
	return Bucket{a, string(binary.AppendStrings(nil, slices.Sorted(slices.Values(tags))))}
}

// Agent decides which buckets an agent sees.
type Agent struct {
	ID       string
	Queues   []string // that it serves
	Tags     []string
	Wildcard string // it also has all tags that begin with this; empty: none
	Serves   bool   // whether it serves the queue of the tasks
}

func (a *Agent) has(tags []string) bool {
	for _, tag := range tags {
		if !slices.Contains(a.Tags, tag) && (a.Wildcard == "" || !strings.HasPrefix(tag, a.Wildcard)) {
			return false
		}
	}
	return true
}

type bucket[T any] struct {
	tags  []string // ByTags, Uncompared: tags that an agent must have
	rows  map[*lane[T]]*row[T]
	alone []Bucket // Item.buckets of the tasks that are in no other bucket
}

func (x *buckets[T]) init() {
	for i := range x {
		x[i] = map[string]*bucket[T]{}
	}
}

func (b *bucket[T]) put(it *Item[T]) {
	tasks := b.rows[it.lane]
	if tasks == nil {
		tasks = &row[T]{}
		b.rows[it.lane] = tasks
	}
	tasks.Set(it.Key(), it)
}

// place moves a task to the given buckets.
func (x *buckets[T]) place(it *Item[T], on []Bucket, tags []string) {
	if slices.Equal(on, it.inBuckets()) {
		return
	}
	x.remove(it)
	if len(on) > 1 {
		it.buckets = new(slices.Clone(on))
	}

	for _, k := range on {
		b := x[k.Eligibility][k.Name]
		if b == nil {
			b = &bucket[T]{tags: tags, rows: map[*lane[T]]*row[T]{}, alone: []Bucket{k}}
			x[k.Eligibility][k.Name] = b
		}
		b.put(it)
		if len(on) == 1 {
			it.buckets = &b.alone
		}
	}
}

func (it *Item[T]) inBuckets() []Bucket {
	if it.buckets == nil {
		return nil
	}
	return *it.buckets
}

// remove removes a task from its buckets.
func (x *buckets[T]) remove(it *Item[T]) {
	for _, k := range it.inBuckets() {
		b := x[k.Eligibility][k.Name]
		tasks := b.rows[it.lane]
		tasks.Delete(it.Key())
		if tasks.Len() > 0 {
			continue
		}
		delete(b.rows, it.lane)
		if len(b.rows) == 0 {
			delete(x[k.Eligibility], k.Name)
		}
	}
	it.buckets = nil
}

// suiting yields the buckets with the tasks that an agent may get.
func (x *buckets[T]) suiting(a *Agent) iter.Seq[*bucket[T]] {
	return func(yield func(*bucket[T]) bool) {
		if b := x[ByAgent][a.ID]; b != nil && !yield(b) {
			return
		}
		for _, name := range a.Queues {
			if b := x[ByQueue][name]; b != nil && !yield(b) {
				return
			}
		}
		for _, b := range x[Uncompared] {
			if a.has(b.tags) && !yield(b) {
				return
			}
		}
		if !a.Serves {
			return
		}
		for _, b := range x[ByTags] {
			if a.has(b.tags) && !yield(b) {
				return
			}
		}
	}
}
