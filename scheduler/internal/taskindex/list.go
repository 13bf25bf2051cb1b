// Package taskindex keeps the indexes of tasks, and reads tasks from them, the newest first.
//
// Each ended durable task is in the list for its queue and status, and in one more list for each of
// its terms (see Term). The rows of a list are sorted by the ids of the tasks, which begin with the
// time of submission. Each row contains the time at which the task ended.
//
// The other tasks are in similar lists in memory; see Unfinished.
package taskindex

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

// List names the ended tasks of a queue that have one status and one term.
type List struct {
	Queue  uint32
	Status api.TaskStatus
	Term   Term // zero: all tasks
	// Kept selects the tasks that dead letters keep beyond their time. They have left the other list
	// without a term, and stay in the lists with terms.
	Kept bool
}

// keptBit is set in the status in the keys of a list that is Kept.
const keptBit = 0x80

// Entry is a task in a List.
type Entry struct {
	ID    api.TaskID
	Ended int64 // milliseconds since the Unix epoch
}

// Put adds a task to the list, and to the lists of the same queue and status for its terms. If
// e.Ended is 0, readers take the time from the task's header.
func (l List) Put(b *storage.Batch, e Entry, terms []Term) {
	var row []byte
	if e.Ended != 0 {
		row = binary.AppendUvarint(make([]byte, 0, binary.MaxVarintLen64), uint64(e.Ended))
	}
	b.PutRow(l.table(), l.key(e.ID[:]), row)
	for _, l.Term = range terms {
		b.PutRow(l.table(), l.key(e.ID[:]), row)
	}
}

// Delete is the reverse of Put.
func (l List) Delete(b *storage.Batch, id api.TaskID, terms []Term) {
	b.DeleteRow(l.table(), l.key(id[:]))
	for _, l.Term = range terms {
		b.DeleteRow(l.table(), l.key(id[:]))
	}
}

// Has reports whether a task is in the list.
func (l List) Has(r storage.Reader, id api.TaskID) (bool, error) {
	_, ok, err := r.Row(l.table(), l.key(id[:]))
	return ok, err
}

func (l List) table() byte {
	if l.Term != (Term{}) {
		return commands.TableTerm
	}
	return commands.TableEnded
}

// key returns the key for an id. For no id, it returns what all keys of the list begin with.
func (l List) key(id []byte) []byte {
	key := binary.BigEndian.AppendUint32(make([]byte, 0, 5+len(l.Term)+len(id)), l.Queue)
	status := byte(l.Status)
	if l.Term != (Term{}) {
		key = append(key, l.Term[:]...)
	} else if l.Kept {
		status |= keptBit
	}
	return append(append(key, status), id...)
}

// parseKey is the reverse of key, for a list without a term.
func parseKey(key []byte) (l List, id api.TaskID, err error) {
	prefix := len(l.key(nil))
	if id, err = commands.ParseTaskKey(key[min(prefix, len(key)):]); err != nil {
		return l, id, err
	}

	status := key[prefix-1]
	return List{Queue: commands.QueueOf(key), Status: api.TaskStatus(status &^ keptBit), Kept: status&keptBit != 0}, id, nil
}

// NextUncompleted returns the first failed or cancelled task from a key of commands.TableEnded on,
// and the key at which to continue. That is nil if there is no such task.
func NextUncompleted(r storage.Reader, from []byte) (id api.TaskID, next []byte, err error) {
	for {
		var key []byte
		err := r.ScanRows(commands.TableEnded, from, func(first, _ []byte) (bool, error) {
			key = bytes.Clone(first)
			return false, nil
		})
		if key == nil || err != nil {
			return id, nil, err
		}

		l, id, err := parseKey(key)
		if l.Status != api.TaskCompleted || err != nil {
			return id, append(key, 0), err
		}
		l.Status++
		from = l.key(nil)
	}
}

// Newest is greater than the ids of all tasks.
var Newest = api.TaskID(bytes.Repeat([]byte{0xff}, len(api.TaskID{})))

// NewestFirst compares ids for sorting.
func NewestFirst(a, b api.TaskID) int { return bytes.Compare(b[:], a[:]) }

// SubmittedBy returns an id that is greater than the id of any task submitted up to a time.
// That includes all tasks that have ended by then.
func SubmittedBy(millis int64) (id api.TaskID) {
	binary.BigEndian.PutUint64(id[:], uint64(max(millis+1, 0))<<16)
	return id
}

// Scan calls fn for the tasks whose ids are lower than before, the newest first,
// until fn returns false.
func (l List) Scan(r storage.Reader, before api.TaskID, fn func(Entry) (more bool, err error)) error {
	prefix := l.key(nil)
	return r.ScanRowsBack(l.table(), prefix, l.key(before[:]), func(key, row []byte) (bool, error) {
		id, err := commands.ParseTaskKey(key[len(prefix):])
		if err != nil {
			return false, err
		}
		if len(row) > 0 {
			ended, _ := binary.Uvarint(row)
			return fn(Entry{id, int64(ended)})
		}
		if row, _, err = r.Row(commands.TableHeader, key[len(prefix):]); err != nil || len(row) == 0 {
			return true, err // it was deleted meanwhile
		}
		queue, _, h, err := commands.DecodeHeader(row)
		if err != nil || queue != l.Queue || h.Status != l.Status {
			return true, err
		}
		return fn(Entry{id, h.Updated})
	})
}

// Merge reads a list in pieces, which grow from pieceMin to pieceMax tasks. So it can merge the
// lists of thousands of queues without keeping an iterator for each.
const (
	pieceMin = 16
	pieceMax = 1_024
)

// cursor is a position in a list.
type cursor struct {
	list   List
	ids    []api.TaskID // read, but not yielded yet
	before api.TaskID   // the lowest id that was read
	piece  int          // how many tasks to read next; 0: there are no more
}

func (c *cursor) fill(r storage.Reader) error {
	if len(c.ids) > 0 || c.piece == 0 {
		return nil
	}
	err := c.list.Scan(r, c.before, func(e Entry) (bool, error) {
		c.ids, c.before = append(c.ids, e.ID), e.ID
		return len(c.ids) < c.piece, nil
	})
	if len(c.ids) < c.piece {
		c.piece = 0
	}
	c.piece = min(2*c.piece, pieceMax)
	return err
}

// Merge yields the tasks in ids, and those in the lists whose ids are lower than
// before. It yields each task once, the newest first. The ids must be sorted in this order.
func Merge(r storage.Reader, ids []api.TaskID, lists []List, before api.TaskID) iter.Seq2[api.TaskID, error] {
	return func(yield func(api.TaskID, error) bool) {
		var cursors []*cursor // sorted by their first ids, the newest last
		insert := func(c *cursor) error {
			err := c.fill(r)
			if len(c.ids) > 0 {
				at, _ := slices.BinarySearchFunc(cursors, c, func(a, b *cursor) int { return bytes.Compare(a.ids[0][:], b.ids[0][:]) })
				cursors = slices.Insert(cursors, at, c)
			}
			return err
		}
		err := insert(&cursor{ids: ids})
		for i := 0; i < len(lists) && err == nil; i++ {
			err = insert(&cursor{list: lists[i], before: before, piece: pieceMin})
		}
		for last := (api.TaskID{}); len(cursors) > 0 && err == nil; {
			c := cursors[len(cursors)-1]
			if c.ids[0] != last && !yield(c.ids[0], nil) {
				return
			}
			last, c.ids, cursors = c.ids[0], c.ids[1:], cursors[:len(cursors)-1]
			err = insert(c)
		}
		if err != nil {
			yield(api.TaskID{}, err)
		}
	}
}

// IndexBatch is how many tasks one call of IndexSome reads. The log waits meanwhile.
const IndexBatch = 250

// ForgetTerms removes the lists of a queue that have terms. It returns the key at which IndexSome
// begins to build them again.
func ForgetTerms(b *storage.Batch, queue uint32) (from []byte) {
	b.DropRows(commands.TableTerm, commands.QueueKey(queue))
	return commands.QueueKey(queue)
}

// CommandTermsMax is how many terms one command may write for the tasks that it ends. They take
// about a megabyte. All replicas must have the same value.
const CommandTermsMax = 20_000

// IndexSome adds ended tasks of a queue to the lists for their terms. It begins at a key of
// commands.TableEnded, and returns the key at which to continue, or nil if it is done. It stops
// early if exhausted returns true, but not before the first task.
func IndexSome(b *storage.Batch, from []byte, fields []string, exhausted func() bool) (next []byte, err error) {
	var keys [][]byte
	queue := commands.QueueOf(from)
	err = b.ScanRows(commands.TableEnded, from, func(key, _ []byte) (bool, error) {
		if commands.QueueOf(key) != queue {
			return false, nil
		}
		keys = append(keys, bytes.Clone(key))
		return len(keys) <= IndexBatch, nil
	})
	if err != nil {
		return nil, err
	}
	for i, key := range keys {
		if i == IndexBatch || i > 0 && exhausted() {
			return key, nil
		}
		l, id, err := parseKey(key)
		if err == nil {
			err = index(b, id, l.Kept, fields)
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, nil
}

func index(b *storage.Batch, id api.TaskID, kept bool, fields []string) error {
	row, ok, err := b.Row(commands.TableHeader, id[:])
	if err != nil || !ok {
		return err
	}
	queue, _, h, err := commands.DecodeHeader(row)
	if err != nil {
		return err
	}
	n, err := Body(b.Reader, id)
	if err == nil {
		List{Queue: queue, Status: h.Status, Kept: kept}.Put(b, Entry{id, h.Updated}, WithType(FieldTerms(fields, &n), n.Type))
	}
	return err
}

// Rows are the decoded header and body of a task.
type Rows struct {
	Queue  uint32
	Seq    uint64
	Header commands.Header
	New    api.NewTask
	Size   int // bytes of the body
}

// Read returns the rows of a task, and whether it has them.
func Read(r storage.Reader, id api.TaskID) (t Rows, ok bool, err error) {
	row, ok, err := r.Row(commands.TableHeader, id[:])
	if err != nil || !ok {
		return t, false, err
	}
	if t.Queue, t.Seq, t.Header, err = commands.DecodeHeader(row); err != nil {
		return t, false, fmt.Errorf("task %s: %w", id, err)
	}
	if row, ok, err = r.Row(commands.TableBody, id[:]); err != nil || !ok {
		return t, false, err
	}
	if t.New, err = commands.DecodeBody(row); err != nil {
		return t, false, fmt.Errorf("task %s: %w", id, err)
	}
	t.Size = len(row)
	return t, true, nil
}

// Body returns a task as it was submitted, or the zero value if the task has no such row.
func Body(r storage.Reader, id api.TaskID) (n api.NewTask, err error) {
	row, ok, err := r.Row(commands.TableBody, id[:])
	if err != nil || !ok {
		return n, err
	}
	return commands.DecodeBody(row)
}

// EndedSince returns the earliest tasks of a queue that ended from a time on, and for which the
// function skip returns false. The result more reports whether there are more than limit.
func EndedSince(ctx context.Context, r storage.Reader, queue uint32, since api.Timestamp, limit int,
	skip func(api.EndedTask) bool) (found []api.EndedTask, more bool, err error) {

	keepEarliest := func() {
		slices.SortFunc(found, func(a, b api.EndedTask) int {
			return cmp.Or(cmp.Compare(a.At, b.At), bytes.Compare(a.ID[:], b.ID[:]))
		})
		if len(found) > limit {
			found, more = found[:limit], true
		}
	}
	for status := api.TaskCompleted; status <= api.TaskCancelled; status++ {
		err := List{Queue: queue, Status: status}.Scan(r, Newest, func(e Entry) (bool, error) {
			if t := (api.EndedTask{ID: e.ID, At: api.Timestamp(e.Ended)}); t.At >= since && !skip(t) {
				if found = append(found, t); len(found) > 2*limit {
					keepEarliest()
				}
			}
			return true, ctx.Err()
		})
		if err != nil {
			return nil, false, err
		}
	}
	keepEarliest()
	return found, more, nil
}
