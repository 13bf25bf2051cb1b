package taskindex

import (
	"encoding/binary"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/sorted"
)

// Unfinished has the lists of one queue for the tasks that have not ended. As on disk, each task is
// in the list for its status, and in one more list for each of its terms. The lists are only in
// memory, and influence no row.
//
// The zero value is empty. It is not safe for concurrent use.
type Unfinished struct {
	byStatus [api.TaskCompleted]idList
	byTerm   map[counted]*idList // without empty lists
}

// idList keeps ids as keys, so the garbage collector need not read it.
type idList = sorted.List[struct{}]

const (
	// EntryBytes is the memory that a task takes in one list of Unfinished.
	EntryBytes = 16
	// ListBytes is about the memory that a list takes besides its entries.
	ListBytes = 128
)

// Labels are the properties of an unfinished task by which it is listed. Any of them may be empty.
type Labels struct {
	Type   string
	Tenant string // the fairness key
	Agent  string
	Tags   []string
	Fields []Term // the result of FieldTerms
}

// appendTerms appends the terms of the labels. Only a repeated tag gives a term twice.
func (l *Labels) appendTerms(terms []Term) []Term {
	terms = append(terms, l.Fields...)
	if l.Type != "" {
		terms = append(terms, termOf("type", kindText, l.Type))
	}
	if l.Agent != "" {
		terms = append(terms, termOf("agent_id", kindText, l.Agent))
	}
	for _, tag := range l.Tags {
		terms = append(terms, termOf("tags", kindText, tag))
	}
	if l.Tenant == "" {
		return terms
	}

	tenant := termOf(api.FairnessKeyField, kindText, l.Tenant)
	if slices.Contains(l.Fields, tenant) { // the queue indexes the field
		return terms
	}
	return append(terms, tenant)
}

// usualTerms is how many terms fit into a buffer on the stack.
const usualTerms = 8

// Add lists a task.
func (u *Unfinished) Add(id api.TaskID, status api.TaskStatus, l *Labels) {
	key := keyOf(id)
	u.byStatus[status].Set(key, struct{}{})

	var buffer [usualTerms]Term
	for _, term := range l.appendTerms(buffer[:0]) {
		list := u.byTerm[counted{term, status}]
		if list == nil {
			list = u.newList(counted{term, status})
		}
		list.Set(key, struct{}{})
	}
}

func (u *Unfinished) newList(name counted) *idList {
	if u.byTerm == nil {
		u.byTerm = map[counted]*idList{}
	}

	list := new(idList)
	u.byTerm[name] = list
	return list
}

// Remove is the reverse of Add.
func (u *Unfinished) Remove(id api.TaskID, status api.TaskStatus, l *Labels) {
	key := keyOf(id)
	u.byStatus[status].Delete(key)

	var buffer [usualTerms]Term
	for _, term := range l.appendTerms(buffer[:0]) {
		list := u.byTerm[counted{term, status}]
		if list == nil {
			continue
		}

		list.Delete(key)
		if list.Len() == 0 {
			delete(u.byTerm, counted{term, status})
		}
	}
}

// Count returns how many tasks have the plan's term, by status. exact is false if further tasks
// with a selected status must be tested.
func (u *Unfinished) Count(p Plan, selected func(api.TaskStatus) bool) (n [api.TaskCancelled + 1]int, exact bool) {
	for status := api.TaskScheduled; !status.Terminal(); status++ {
		n[status] = u.list(p.Term, status).Len()
		if u.list(p.Many, status).Len() > 0 && selected(status) {
			return n, false
		}
	}
	return n, true
}

var noIDs idList

// list returns the list for a term, which the caller must not change.
func (u *Unfinished) list(term Term, status api.TaskStatus) *idList {
	if list := u.byTerm[counted{term, status}]; list != nil {
		return list
	}
	return &noIDs
}

// Collect offers at least those tasks of a status that have the labels and suit the plan. It reads
// the shortest list that has all of them.
func (u *Unfinished) Collect(r *Round, status api.TaskStatus, wanted Labels, p Plan) {
	shortest := &u.byStatus[status]

	var buffer [usualTerms]Term
	for _, term := range wanted.appendTerms(buffer[:0]) {
		if list := u.list(term, status); list.Len() < shortest.Len() {
			shortest = list
		}
	}

	if byField := p.Many != (Term{}); byField {
		some, many := u.list(p.Term, status), u.list(p.Many, status)
		if some.Len()+many.Len() < shortest.Len() {
			r.offerList(many)
			shortest = some
		}
	}
	r.offerList(shortest)
}

// keyOf returns a key that sorts like the id.
func keyOf(id api.TaskID) sorted.Key {
	const sign = 1 << 63
	return sorted.Key{At: int64(binary.BigEndian.Uint64(id[:]) ^ sign), Seq: binary.BigEndian.Uint64(id[8:])}
}

func idOf(key sorted.Key) (id api.TaskID) {
	const sign = 1 << 63
	binary.BigEndian.PutUint64(id[:], uint64(key.At)^sign)
	binary.BigEndian.PutUint64(id[8:], key.Seq)
	return id
}

// Round collects the newest ids below a bound from several sources in memory. A listing needs
// several rounds if its page is not full after the first.
type Round struct {
	Before api.TaskID
	Size   int // the round keeps at least so many ids, and fewer than twice as many

	ids   []api.TaskID
	floor api.TaskID // lower ids were dropped; zero: none was
}

// Offer adds an id if it belongs to the round. It returns false if the id is too old.
func (r *Round) Offer(id api.TaskID) bool {
	if NewestFirst(id, r.floor) > 0 {
		return false
	}
	if NewestFirst(id, r.Before) <= 0 {
		return true
	}

	r.ids = append(r.ids, id)
	if len(r.ids) == 2*r.Size {
		slices.SortFunc(r.ids, NewestFirst)
		r.ids = r.ids[:r.Size]
		r.floor = r.ids[r.Size-1]
	}
	return true
}

func (r *Round) offerList(list *idList) {
	for key := range list.KeysBefore(keyOf(r.Before)) {
		if !r.Offer(idOf(key)) {
			return
		}
	}
}

// End returns the ids, the newest first. They include all offered ids down to floor, where the next
// round must continue. floor is zero if there are no older ids.
func (r *Round) End() (ids []api.TaskID, floor api.TaskID) {
	slices.SortFunc(r.ids, NewestFirst)
	return r.ids, r.floor
}
