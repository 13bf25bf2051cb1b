// Package letters keeps the rows that say which tasks are dead letters, what they hold back from
// expiring, and how many bytes they take. It keeps nothing in memory. docs/internals/format.md
// describes the bytes.
package letters

import (
	"bytes"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// The first byte of a key is one of these kinds.
const (
	kindLetter  = 'd' // task → Letter
	kindHold    = 'h' // task → Hold
	kindState   = 's' // key of a state → how many letters refer to it
	kindRun     = 'r' // run, task → nothing
	kindAge     = 'o' // account, time of the end, task → the letter's bytes
	kindAccount = 'a' // account → its bytes
	kindRank    = 'f' // queue, bytes, tenant → nothing
	kindUsage   = 'q' // queue → Usage
	kindCursor  = 'c' // → the key of commands.TableEnded from which on tasks may lack their Letter
)

// Letter is the record of a dead letter.
type Letter struct {
	ID      api.TaskID
	Account Account
	Ended   int64
	Bytes   int64
	Undoes  bool         // it has yet to undo its work, whatever its parent does
	Run     api.TaskID   // zero for the first task of a run
	Needs   []api.TaskID // the other tasks that it holds, each once
	States  []string     // to which it refers
}

// Hold says that dead letters keep a task from expiring. A letter also holds itself. The task may
// be unfinished, or may have been deleted.
type Hold struct {
	Holders int // 0: the task is not held
	// Required says that the holders must not run again without the task. It is false if an operator
	// has deleted a failed task to let them go on.
	Required bool
	Payer    Account // of the latest holder
	Shelf    Shelf
}

// Shelf describes a held task that is past its time. It has moved to the list of kept tasks, so
// that sweeps and counts no longer read it.
type Shelf struct {
	Queue  uint32
	Status api.TaskStatus // 0: the task is not shelved
	Ended  int64
	Bytes  int64 // charged to Hold.Payer
}

// Get returns the record of a dead letter, or nil if the task is none.
func Get(r storage.Reader, id api.TaskID) (*Letter, error) {
	l := &Letter{ID: id}
	ok, err := read(r, keyOf(kindLetter, id[:]), func(in *binary.Reader) {
		l.Account, l.Ended, l.Bytes = readAccount(in), in.Int64(), in.Int64()
		commands.ReadFlags(in, &l.Undoes)
		l.Run, l.States = in.Bytes16(), in.Strings()
		for range in.Count(len(id)) {
			l.Needs = append(l.Needs, in.Bytes16())
		}
	})
	if !ok {
		return nil, err
	}
	return l, nil
}

func (l *Letter) row() []byte {
	row := binary.AppendUvarint(binary.AppendUvarint(l.Account.append(nil), l.Ended), l.Bytes)
	row = append(commands.AppendFlags(row, &l.Undoes), l.Run[:]...)
	row = binary.AppendUvarint(binary.AppendStrings(row, l.States), len(l.Needs))
	for _, id := range l.Needs {
		row = append(row, id[:]...)
	}
	return row
}

// Held returns the letter and the tasks that it needs.
func (l *Letter) Held() []api.TaskID { return append([]api.TaskID{l.ID}, l.Needs...) }

// Add stores a new letter. With required, its needs become Required.
func Add(b *storage.Batch, l *Letter, required bool) error {
	b.PutRow(commands.TableLetter, keyOf(kindLetter, l.ID[:]), l.row())
	b.PutRow(commands.TableLetter, l.ageKey(), binary.AppendUvarint(nil, l.Bytes))
	if l.Run != (api.TaskID{}) {
		b.PutRow(commands.TableLetter, keyOf(kindRun, l.Run[:], l.ID[:]), nil)
	}

	for _, id := range l.Held() {
		h, err := HoldOf(b.Reader, id)
		if err != nil {
			return err
		}
		h.Holders++
		h.Required = h.Required || required && id != l.ID
		if h.Shelf.Status == 0 {
			h.Payer = l.Account
		}
		h.put(b, id)
	}

	if err := countStates(b, l.States, 1); err != nil {
		return err
	}
	return charge(b, l.Account, l.Bytes)
}

// Remove is the reverse of Add. It returns the queue of each task that has left its shelf.
func Remove(b *storage.Batch, l *Letter) (unshelvedIn []uint32, err error) {
	b.DeleteRow(commands.TableLetter, keyOf(kindLetter, l.ID[:]))
	b.DeleteRow(commands.TableLetter, l.ageKey())
	if l.Run != (api.TaskID{}) {
		b.DeleteRow(commands.TableLetter, keyOf(kindRun, l.Run[:], l.ID[:]))
	}

	for _, id := range l.Held() {
		h, err := HoldOf(b.Reader, id)
		if err != nil {
			return nil, err
		}
		h.Holders--

		// If others hold the letter, it is shelved again at their expense.
		if h.Shelf.Status != 0 && (h.Holders == 0 || id == l.ID) {
			unshelvedIn = append(unshelvedIn, h.Shelf.Queue)
			if err := h.unshelve(b, id); err != nil {
				return nil, err
			}
		}
		h.put(b, id)
	}

	if err := countStates(b, l.States, -1); err != nil {
		return nil, err
	}
	return unshelvedIn, charge(b, l.Account, -l.Bytes)
}

// HoldOf returns the hold on a task, which is zero if there is none.
func HoldOf(r storage.Reader, id api.TaskID) (h Hold, err error) {
	_, err = read(r, keyOf(kindHold, id[:]), func(in *binary.Reader) {
		h.Holders = in.Int()
		commands.ReadFlags(in, &h.Required)
		h.Payer = readAccount(in)
		h.Shelf = Shelf{in.Uvarint32(), api.TaskStatus(in.Byte()), in.Int64(), in.Int64()}
	})
	return h, err
}

func (h *Hold) put(b *storage.Batch, id api.TaskID) {
	if h.Holders <= 0 {
		b.DeleteRow(commands.TableLetter, keyOf(kindHold, id[:]))
		return
	}

	row := h.Payer.append(commands.AppendFlags(binary.AppendUvarint(nil, h.Holders), &h.Required))
	row = append(binary.AppendUvarint(row, h.Shelf.Queue), byte(h.Shelf.Status))
	row = binary.AppendUvarint(binary.AppendUvarint(row, h.Shelf.Ended), h.Shelf.Bytes)
	b.PutRow(commands.TableLetter, keyOf(kindHold, id[:]), row)
}

// Shelve moves a held task to the list of kept tasks, unless it is there already.
func (h *Hold) Shelve(b *storage.Batch, id api.TaskID, s Shelf) error {
	if h.Shelf.Status != 0 {
		return nil
	}

	h.Shelf = s
	h.put(b, id)
	taskindex.List{Queue: s.Queue, Status: s.Status}.Delete(b, id, nil)
	taskindex.List{Queue: s.Queue, Status: s.Status, Kept: true}.Put(b, taskindex.Entry{ID: id, Ended: s.Ended}, nil)
	return charge(b, h.Payer, s.Bytes)
}

func (h *Hold) unshelve(b *storage.Batch, id api.TaskID) error {
	s := h.Shelf
	h.Shelf = Shelf{}
	taskindex.List{Queue: s.Queue, Status: s.Status, Kept: true}.Delete(b, id, nil)
	taskindex.List{Queue: s.Queue, Status: s.Status}.Put(b, taskindex.Entry{ID: id, Ended: s.Ended}, nil)
	return charge(b, h.Payer, -s.Bytes)
}

// Leave prepares a task that is no letter for its deletion or its next attempt: it returns from its
// shelf to its ordinary list. If letters hold it, they require it as the parameter says.
func Leave(b *storage.Batch, id api.TaskID, required bool) error {
	h, err := HoldOf(b.Reader, id)
	if err != nil || h.Holders == 0 {
		return err
	}

	if h.Shelf.Status != 0 {
		if err := h.unshelve(b, id); err != nil {
			return err
		}
	}
	h.Required = required
	h.put(b, id)
	return nil
}

// OfRun returns up to limit dead letters of a run, without its first task.
func OfRun(r storage.Reader, run api.TaskID, limit int) (ids []api.TaskID, err error) {
	err = scan(r, keyOf(kindRun, run[:]), func(rest []byte, _ *binary.Reader) (bool, error) {
		id, err := commands.ParseTaskKey(rest)
		ids = append(ids, id)
		return len(ids) < limit, err
	})
	return ids, err
}

func countStates(b *storage.Batch, keys []string, change int64) error {
	for _, key := range keys {
		if _, _, err := add(b, keyOf(kindState, []byte(key)), change); err != nil {
			return err
		}
	}
	return nil
}

// EachState calls fn for each state to which letters refer, with their number.
func EachState(r storage.Reader, fn func(key string, letters int)) error {
	return scan(r, keyOf(kindState), func(key []byte, row *binary.Reader) (bool, error) {
		fn(string(key), row.Int())
		return true, row.End()
	})
}

// Cursor returns the key of commands.TableEnded from which on dead letters may lack their records,
// or nil if all have them.
func Cursor(r storage.Reader) (from []byte, err error) {
	from, _, err = r.Row(commands.TableLetter, keyOf(kindCursor))
	return from, err
}

// SetCursor stores the result of Cursor.
func SetCursor(b *storage.Batch, from []byte) {
	if from == nil {
		b.DeleteRow(commands.TableLetter, keyOf(kindCursor))
		return
	}
	b.PutRow(commands.TableLetter, keyOf(kindCursor), from)
}

func keyOf(kind byte, parts ...[]byte) []byte {
	key := append(make([]byte, 0, 48), kind)
	for _, part := range parts {
		key = append(key, part...)
	}
	return key
}

// read decodes a row, and reports whether it exists.
func read(r storage.Reader, key []byte, decode func(*binary.Reader)) (bool, error) {
	row, ok, err := r.Row(commands.TableLetter, key)
	if ok && err == nil {
		in := binary.Reader{Rest: row}
		decode(&in)
		err = in.End()
	}
	if err != nil {
		return false, fmt.Errorf("row %x of the dead letters: %w", key, err)
	}
	return ok, nil
}

// scan calls fn for the rows with a prefix, and passes the rest of their keys.
func scan(r storage.Reader, prefix []byte, fn func(rest []byte, row *binary.Reader) (more bool, err error)) error {
	return r.ScanRows(commands.TableLetter, prefix, func(key, row []byte) (bool, error) {
		rest, ok := bytes.CutPrefix(key, prefix)
		if !ok {
			return false, nil
		}
		return fn(rest, &binary.Reader{Rest: row})
	})
}

// add changes a row that is one number. The number 0 has no row.
func add(b *storage.Batch, key []byte, change int64) (before, after int64, err error) {
	if _, err := read(b.Reader, key, func(in *binary.Reader) { before = in.Int64() }); err != nil {
		return 0, 0, err
	}

	after = max(before+change, 0)
	if after == 0 {
		b.DeleteRow(commands.TableLetter, key)
	} else {
		b.PutRow(commands.TableLetter, key, binary.AppendUvarint(nil, after))
	}
	return before, after, nil
}
