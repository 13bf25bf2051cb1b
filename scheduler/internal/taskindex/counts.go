package taskindex

import (
	"errors"
	"maps"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
)

const (
	// sumsMax is how many lists of a queue have a counter. If there are that many, those with fewer
	// than sumWorthKeeping tasks lose their counter, because such lists are read quickly.
	sumsMax         = 256
	sumWorthKeeping = 1_000
)

// Counts keeps the numbers of the ended tasks of one queue by term and status. It is only in
// memory, and influences no row. The zero value is empty. It is not safe for concurrent use.
//
// Ended tasks may have millions of different terms, so a list gets a counter only when a reader
// counts its rows.
type Counts struct {
	ended map[counted]*sum
}

type counted struct {
	term   Term
	status api.TaskStatus
}

// sum is the counter of a list. Once it is known, the list has base+change tasks.
type sum struct {
	base, change int
	known        bool
}

// Add adds n to the numbers of a terminal status, for a type and for results of FieldTerms.
func (c *Counts) Add(n int, status api.TaskStatus, kind string, terms []Term) {
	if len(c.ended) == 0 {
		return
	}
	if kind != "" {
		c.add(n, counted{termOf("type", kindText, kind), status})
	}
	for _, term := range terms {
		c.add(n, counted{term, status})
	}
}

func (c *Counts) add(n int, key counted) {
	if s := c.ended[key]; s != nil {
		s.change += n
	}
}

// Ended returns how many tasks a list has, including expired ones, if it has a counter.
func (c *Counts) Ended(l List) (n int, known bool) {
	if s := c.ended[counted{l.Term, l.Status}]; s != nil && s.known {
		return s.base + s.change, true
	}
	return 0, false
}

// Follow begins to give a list a counter. The caller takes a snapshot that has all changes that Add
// has got so far. It later passes the number of the list's rows in this snapshot to the function
// learn, which is a change of c. The result is nil if there is no room for the counter.
func (c *Counts) Follow(l List) (learn func(rows int)) {
	key := counted{l.Term, l.Status}
	s := c.ended[key]
	if s == nil {
		if c.ended == nil {
			c.ended = map[counted]*sum{}
		}
		if len(c.ended) == sumsMax {
			maps.DeleteFunc(c.ended, func(_ counted, s *sum) bool { return !s.known || s.base+s.change < sumWorthKeeping })
		}
		if len(c.ended) == sumsMax {
			return nil
		}
		s = new(sum)
		c.ended[key] = s
	}
	before := s.change
	return func(rows int) { s.base, s.known = rows-before, true }
}

// ForgetEnded drops the counters of all lists.
func (c *Counts) ForgetEnded() { c.ended = nil }

// ErrInexact says that counters and indexes cannot answer a count, so tasks must be examined.
var ErrInexact = errors.New("the count needs more than the indexes")

// Part is a list that a search reads.
type Part struct {
	List
	Plan      Plan
	ExpiredBy int64 // only tasks that have ended by then can have expired
	Counted   bool  // a counter includes all tasks of the list
}

// Count returns what to add to a count for the list, and how many rows it has read. If p.Counted is
// set, it only reads the oldest rows, and subtracts the tasks that are gone. It ignores the tasks
// in skip.
func (p *Part) Count(r storage.Reader, skip map[api.TaskID]bool, gone func(Entry) (bool, error)) (change, rows int, err error) {
	before := Newest
	if p.Counted {
		before = SubmittedBy(p.ExpiredBy)
	}
	err = p.Scan(r, before, func(e Entry) (bool, error) {
		rows++
		if p.Term != p.Plan.Term {
			return false, ErrInexact
		}
		if skip[e.ID] {
			return true, nil
		}

		isGone, err := gone(e)
		if p.Counted && isGone {
			change--
		} else if !p.Counted && !isGone {
			change++
		}
		return true, err
	})
	return change, rows, err
}
