// Package journal keeps the rows in which a task records its work: its steps, its children, its
// messages, its stream and its log. The task's header counts them (commands.Work), so every read is
// a lookup by key. docs/internals/format.md describes the bytes.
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
	kindStep      = 's' // number → the step without its result
	kindResult    = 'r' // number → the step's result
	kindInput     = 'i' // number → the step's input or question
	kindName      = 'n' // name → the step's number
	kindChild     = 't' // number → id
	kindChunk     = 'c' // number → item of the stream
	kindLine      = 'l' // number → item of the log
	kindWriter    = 'w' // name of a step → the attempt whose chunks of this step are in the stream
	kindRetracted = 'x' // name of a step → the last item of the stream when the step took its chunks back

	kindTopic   = 'p' // topic → how many messages were sent and received
	kindMessage = 'm' // topic, 0, number → message
	kindKey     = 'k' // idempotency key of a message → nothing

	kindRun     = 'u' // the length of the run's stream, in the journal of its first task
	kindRunItem = 'v' // number → the task and the number of an item of the run's stream
)

// Rows is a store, a batch or a Memory.
type Rows interface {
	Row(table byte, key []byte) (row []byte, ok bool, err error)
	ScanRows(table byte, from []byte, fn func(key, row []byte) (more bool, err error)) error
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

// Step is a step without its result, its input and its question.
type Step struct {
	api.Step
	AwaitedBy int // the attempt after which the task waits for this child and others together; 0: none
	InRace    int // number of the last race that has waited for the step; 0: none
	Delays    int // Failures that have used no retry
	Message   int // its number within its topic, if the step has received one

	Admitted bool // the rate limit lets its next try begin at Until
	Void     bool // readers do not see it, and the next attempt stores another step with its name
	Erased   bool // its child was deleted, so it has lost its result and its error
}

func (s *Step) numbers() [9]*int {
	return [...]*int{&s.Attempt, &s.InputBytes, &s.ResultBytes, &s.Failures, &s.AwaitedBy, &s.InRace, &s.Delays, &s.Message, &s.HandledBy}
}

func (s *Step) flags(nested, placed *bool) []*bool {
	return []*bool{&s.Void, &s.Erased, &s.Admitted, nested, placed}
}

// isPlaced reports whether the step has any of the fields that the first release did not store.
func (s *Step) isPlaced() bool {
	return s.StepPlace != api.StepPlace{} || s.Version != "" || s.Order != 0
}

// Step returns the step with a number, or nil if there is none.
func (r Reader) Step(number int) (*Step, error) {
	s := &Step{Step: api.Step{Number: number}}
	ok, err := r.read(r.numbered(kindStep, uint64(number)), func(in *binary.Reader) {
		s.Name, s.Kind, s.Status, s.Type = in.String(), api.StepKind(in.String()), api.StepStatus(in.String()), in.String()
		var nested, placed bool
		commands.ReadFlags(in, s.flags(&nested, &placed)...)
		if nested {
			s.Within = in.String()
		}
		if placed {
			s.StepPlace, s.Version, s.Order = commands.ReadPlace(in), in.String(), in.Int64()
		}
		for _, n := range s.numbers() {
			*n = in.Int()
		}
		s.StartedAt, s.EndedAt, s.Until = api.Timestamp(in.Int64()), api.Timestamp(in.Int64()), api.Timestamp(in.Int64())
		s.Error = commands.ReadFailure(in)
		switch s.Kind {
		case api.StepTask:
			s.TaskID, s.Queue = in.Bytes16(), in.String()
			if len(in.Rest) > 0 {
				s.FairnessKey = in.String()
			}
		case api.StepQuestion, api.StepMessage:
			s.AnsweredBy, s.Topic, s.Choices = in.String(), in.String(), in.Strings()
			if len(in.Rest) > 0 {
				s.Audience, s.ClaimedBy = api.Audience(in.String()), in.String()
			}
			if len(in.Rest) > 0 {
				s.Details = commands.ReadDetails(in)
			}
		case api.StepRace:
			s.Race = in.Strings()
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

// Input returns the input of a function step, or the question of a question step.
func (r Reader) Input(s *Step) (input []byte, err error) {
	if s.InputBytes > 0 {
		input, _, err = r.Rows.Row(commands.TableJournal, r.numbered(kindInput, uint64(s.Number)))
	}
	return input, err
}

// Add gives a new step its number, and stores its input or question. The caller then calls Put.
func (w Writer) Add(work *commands.Work, s *Step, input []byte) {
	work.Steps++
	work.StepBytes += len(input)
	s.Number, s.InputBytes = work.Steps, len(input)
	w.put(w.named(kindName, s.Name), binary.AppendUvarint(nil, s.Number))
	if len(input) > 0 {
		w.put(w.numbered(kindInput, uint64(s.Number)), input)
	}
}

// Put writes a step.
func (w Writer) Put(s *Step) {
	row := binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(nil, s.Name), s.Kind), s.Status)
	nested, placed := s.Within != "", s.isPlaced()
	row = commands.AppendFlags(binary.AppendBytes(row, s.Type), s.flags(&nested, &placed)...)
	if nested {
		row = binary.AppendBytes(row, s.Within)
	}
	if placed {
		row = binary.AppendUvarint(binary.AppendBytes(commands.AppendPlace(row, &s.StepPlace), s.Version), s.Order)
	}
	for _, n := range s.numbers() {
		row = binary.AppendUvarint(row, *n)
	}
	row = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(row, s.StartedAt), s.EndedAt), s.Until)
	row = commands.AppendFailure(row, s.Error)
	switch s.Kind {
	case api.StepTask:
		row = binary.AppendBytes(append(row, s.TaskID[:]...), s.Queue)
		if s.FairnessKey != "" {
			row = binary.AppendBytes(row, s.FairnessKey)
		}
	case api.StepQuestion, api.StepMessage:
		row = binary.AppendStrings(binary.AppendBytes(binary.AppendBytes(row, s.AnsweredBy), s.Topic), s.Choices)
		if s.Audience != "" || s.ClaimedBy != "" || len(s.Details) > 0 {
			row = binary.AppendBytes(binary.AppendBytes(row, s.Audience), s.ClaimedBy)
		}
		if len(s.Details) > 0 {
			row = commands.AppendDetails(row, s.Details)
		}
	case api.StepRace:
		row = binary.AppendStrings(row, s.Race)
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

// Void hides a step, so that its name is free again.
func (w Writer) Void(work *commands.Work, s *Step) {
	s.Void = true
	work.Epoch++
	w.Put(s)
}

// Remove removes a step. The caller must also remove all later ones, and lower work.Steps.
func (w Writer) Remove(work *commands.Work, s *Step) {
	for _, kind := range [...]byte{kindStep, kindResult, kindInput} {
		w.batch.DeleteRow(commands.TableJournal, w.numbered(kind, uint64(s.Number)))
	}
	w.batch.DeleteRow(commands.TableJournal, w.named(kindName, s.Name))
	work.StepBytes -= s.InputBytes
	if s.Kind == api.StepFunction || s.Kind == api.StepQuestion {
		work.StepBytes -= s.ResultBytes
	}
	work.StepBytes = max(work.StepBytes, 0)
}

// ForgetSteps removes all steps.
func (w Writer) ForgetSteps(work *commands.Work) {
	for _, kind := range [...]byte{kindStep, kindResult, kindInput, kindName} {
		w.batch.DropRows(commands.TableJournal, w.named(kind, ""))
	}
	work.Steps, work.StepBytes, work.Asking = 0, 0, nil
	work.Epoch++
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
