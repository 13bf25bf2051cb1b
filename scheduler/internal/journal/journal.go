// Package journal keeps the rows in which a task records its work: its steps, its children, its
// stream and its log. The task's header counts them (commands.Work), so every read is a lookup by
// key. docs/internals/format.md describes the bytes.
package journal

import (
	"bytes"
	bigendian "encoding/binary"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

// The key of a row is the task's id, one of these kinds, and a number or a name.
const (
	kindStep   = 's' // number → the step without its result
	kindResult = 'r' // number → the step's result
	kindName   = 'n' // name → the step's number
	kindChild  = 't' // number → id
	kindChunk  = 'c' // number → item of the stream
	kindLine   = 'l' // number → item of the log
	kindWriter = 'w' // name of a step → the attempt that has last streamed in it; 0: it has failed since
)

// Rows is a store, a batch or a Memory.
type Rows interface {
	Row(table byte, key []byte) (row []byte, ok bool, err error)
}

// Batch is Rows that can be changed.
type Batch interface {
	Rows
	PutRow(table byte, key, value []byte)
	DeleteRow(table byte, key []byte)
	DropRows(table byte, prefix []byte)
}

// Reader reads the journal of one task. Its results belong to the caller.
type Reader struct {
	Task api.TaskID
	Rows Rows
}

// Writer changes the journal of one task.
type Writer struct {
	Reader
	batch Batch
}

// NewWriter returns a Writer that reads from and writes to b.
func NewWriter(task api.TaskID, b Batch) Writer { return Writer{Reader{task, b}, b} }

func (r Reader) named(kind byte, name string) []byte {
	return append(append(append(make([]byte, 0, len(r.Task)+9+len(name)), r.Task[:]...), kind), name...)
}

func (r Reader) numbered(kind byte, n uint64) []byte {
	return bigendian.BigEndian.AppendUint64(r.named(kind, ""), n)
}

// read decodes a row, and reports whether it exists.
func (r Reader) read(key []byte, decode func(*binary.Reader)) (bool, error) {
	row, ok, err := r.Rows.Row(commands.TableJournal, key)
	if ok && err == nil {
		in := binary.Reader{Rest: row}
		decode(&in)
		err = in.End()
	}
	if err != nil {
		return false, fmt.Errorf("journal of task %s: %w", r.Task, err)
	}
	return ok, nil
}

func (w Writer) put(key, row []byte) { w.batch.PutRow(commands.TableJournal, key, row) }

// Step is a step without its result.
type Step struct {
	api.Step
	AwaitedBy int  // the attempt after which the task is blocked until this child ends; 0: none
	Void      bool // readers do not see it, and the next attempt stores it again
	Erased    bool // its child was deleted, so it has lost its result and its error
}

// The bits of a stored step's flags.
const (
	flagVoid = 1 << iota
	flagErased
)

// Step returns the step with a number, or nil if there is none.
func (r Reader) Step(number int) (*Step, error) {
	s := &Step{Step: api.Step{Number: number}}
	ok, err := r.read(r.numbered(kindStep, uint64(number)), func(in *binary.Reader) {
		s.Name, s.Kind, s.Status = in.String(), api.StepKind(in.String()), api.StepStatus(in.String())
		s.Attempt, s.ResultBytes, s.AwaitedBy = in.Int(), in.Int(), in.Int()
		flags := in.Byte()
		s.Void, s.Erased = flags&flagVoid != 0, flags&flagErased != 0
		s.StartedAt, s.EndedAt, s.Until = api.Timestamp(in.Int64()), api.Timestamp(in.Int64()), api.Timestamp(in.Int64())
		s.Error, s.Question = commands.ReadFailure(in), in.Bytes()
		if s.Kind == api.StepTask {
			s.TaskID = in.Bytes16()
			if len(in.Rest) > 0 { // earlier programs did not store the queue
				s.Queue = in.String()
			}
		}
	})
	if !ok {
		return nil, err
	}
	return s, nil
}

// Named returns the step with a name, or nil if there is none.
func (r Reader) Named(name string) (*Step, error) {
	number := 0
	if ok, err := r.read(r.named(kindName, name), func(in *binary.Reader) { number = in.Int() }); !ok {
		return nil, err
	}
	return r.Step(number)
}

// Result returns the result of a step. ok is false if the result is no longer kept.
func (r Reader) Result(s *Step) (result []byte, ok bool, err error) {
	if s.ResultBytes == 0 {
		return nil, true, nil
	}
	return r.Rows.Row(commands.TableJournal, r.numbered(kindResult, uint64(s.Number)))
}

// Add gives a new step its number. The caller then calls Put.
func (w Writer) Add(work *commands.Work, s *Step) {
	work.Steps++
	s.Number = work.Steps
	w.put(w.named(kindName, s.Name), binary.AppendUvarint(nil, s.Number))
}

// Put writes a step.
func (w Writer) Put(s *Step) {
	row := binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(nil, s.Name), s.Kind), s.Status)
	flags := 0
	if s.Void {
		flags |= flagVoid
	}
	if s.Erased {
		flags |= flagErased
	}
	for _, n := range [...]int64{int64(s.Attempt), int64(s.ResultBytes), int64(s.AwaitedBy), int64(flags),
		int64(s.StartedAt), int64(s.EndedAt), int64(s.Until)} {
		row = binary.AppendUvarint(row, n)
	}
	row = binary.AppendBytes(commands.AppendFailure(row, s.Error), s.Question)
	if s.Kind == api.StepTask {
		row = append(row, s.TaskID[:]...)
		if s.Queue != "" {
			row = binary.AppendBytes(row, s.Queue)
		}
	}
	w.put(w.numbered(kindStep, uint64(s.Number)), row)
}

// End writes a step that has completed with a result, or has failed if failure is not nil.
func (w Writer) End(s *Step, now int64, result []byte, failure *api.TaskError) {
	s.Status, s.EndedAt, s.ResultBytes, s.Error, s.AwaitedBy = api.StepCompleted, api.Timestamp(now), len(result), failure, 0
	if failure != nil {
		s.Status = api.StepFailed
	}
	if len(result) > 0 {
		w.put(w.numbered(kindResult, uint64(s.Number)), result)
	}
	w.Put(s)
}

// Erase removes the result and the error of a step.
func (w Writer) Erase(s *Step) {
	s.Erased, s.ResultBytes, s.Error = true, 0, nil
	w.batch.DeleteRow(commands.TableJournal, w.numbered(kindResult, uint64(s.Number)))
	w.Put(s)
}

// ForgetSteps removes all steps.
func (w Writer) ForgetSteps(work *commands.Work) {
	for _, kind := range [...]byte{kindStep, kindResult, kindName} {
		w.batch.DropRows(commands.TableJournal, w.named(kind, ""))
	}
	work.Steps, work.StepBytes, work.Asking, work.Waits = 0, 0, 0, 0
}

// AddChild adds a task to the list of children.
func (w Writer) AddChild(work *commands.Work, child api.TaskID) {
	work.Children++
	w.put(w.numbered(kindChild, uint64(work.Children)), child[:])
}

// Child returns the child with a number from 1 on, or zero if there is none.
func (r Reader) Child(number int) (id api.TaskID, err error) {
	_, err = r.read(r.numbered(kindChild, uint64(number)), func(in *binary.Reader) { id = in.Bytes16() })
	return id, err
}

// deletedSinglyMax is how many rows Delete removes one by one. A deleted range makes all reads a
// little slower until it is compacted.
const deletedSinglyMax = 1_000

// Delete removes the journal of a durable task.
func Delete(b *storage.Batch, task api.TaskID) error {
	var keys [][]byte
	err := b.ScanRows(commands.TableJournal, task[:], func(key, _ []byte) (bool, error) {
		if !bytes.HasPrefix(key, task[:]) {
			return false, nil
		}
		keys = append(keys, bytes.Clone(key))
		return len(keys) <= deletedSinglyMax, nil
	})
	if len(keys) > deletedSinglyMax {
		b.DropRows(commands.TableJournal, task[:])
		return err
	}
	for _, key := range keys {
		b.DeleteRow(commands.TableJournal, key)
	}
	return err
}
