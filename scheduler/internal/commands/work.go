package commands

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// Work is the part of a header that only long jobs need. Most tasks have none.
type Work struct {
	Parent, Run  api.TaskID // zero for the first task of a run
	ParentStep   int        // number of the parent's step that waits for the task; 0: it is a follow-up
	RunCancelled bool       // tasks that its completion submits are cancelled at once

	Function string // that the last lease has chosen for a task without a type
	Unbound  bool   // the next lease may choose another function

	// The size of its journal.
	Steps, StepBytes, Children int
	Stream, Log                Tail
	Sent                       int // items of output that have come under the current lease

	Asking       int   // number of the step with its last question
	Awaiting     int   // children for which it is blocked
	Waits        int   // releases with wait_for, since the submission or the last redrive
	Crashes      int   // attempts in a row whose agents have died without storing a step
	BegunAt      int64 // the latest start of a step that has not failed
	BegunBy      int   // the last attempt that has stored such a step
	DelayedSince int64 // when the current series of delays began; 0: there is none
}

// Queues are the names of the queues whose tasks a caller may use. Empty stands for all queues.
type Queues []string

// Has reports whether the caller may use the tasks of a queue.
func (q Queues) Has(name string) bool { return len(q) == 0 || slices.Contains(q, name) }

// Tail describes a list of which only the newest items are kept: those after Dropped, up to Last.
// The first item has the number 1.
type Tail struct {
	Dropped, Last uint64
	Bytes         int
	OldestAt      int64 // no kept item is older
}

// Worked returns a copy of h.Work, or the zero value.
func (h *Header) Worked() Work {
	if h.Work == nil {
		return Work{}
	}
	return *h.Work
}

// NeedWork returns h.Work, and creates it if necessary.
func (h *Header) NeedWork() *Work {
	if h.Work == nil {
		h.Work = new(Work)
	}
	return h.Work
}

func (w *Work) numbers() [10]*int {
	return [...]*int{&w.ParentStep, &w.Steps, &w.StepBytes, &w.Children, &w.Sent, &w.Asking, &w.Awaiting, &w.Waits, &w.Crashes,
		&w.BegunBy}
}

func (w *Work) append(dst []byte) []byte {
	dst = append(append(dst, w.Parent[:]...), w.Run[:]...)
	dst = binary.AppendBytes(append(dst, byteOf(w.RunCancelled), byteOf(w.Unbound)), w.Function)
	for _, n := range w.numbers() {
		dst = binary.AppendUvarint(dst, *n)
	}
	for _, t := range [...]Tail{w.Stream, w.Log} {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, t.Dropped), t.Last)
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, t.Bytes), t.OldestAt)
	}
	return binary.AppendUvarint(binary.AppendUvarint(dst, w.BegunAt), w.DelayedSince)
}

func readWork(r *binary.Reader) *Work {
	w := &Work{Parent: r.Bytes16(), Run: r.Bytes16(), RunCancelled: r.Byte() == 1, Unbound: r.Byte() == 1, Function: r.String()}
	for _, n := range w.numbers() {
		*n = r.Int()
	}
	for _, t := range [...]*Tail{&w.Stream, &w.Log} {
		*t = Tail{r.Uvarint(), r.Uvarint(), r.Int(), r.Int64()}
	}
	w.BegunAt, w.DelayedSince = r.Int64(), r.Int64()
	return w
}

func byteOf(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// detailed precedes a call in a command if the call has fields that most calls lack. These
// fields follow the call.
const detailed api.TaskCallKind = 0x84

// Detailed reports whether a call has such fields.
func Detailed(c *api.TaskCall) bool {
	switch c.Kind {
	case api.CallFail:
		return hasDetails(&c.Error)
	case api.CallRelease:
		return len(c.WaitFor) > 0 || c.DelayMS != 0
	case api.CallHeartbeat:
		return len(c.Steps)+len(c.Output) > 0
	case api.CallRequestInput:
		return c.Step != ""
	}
	return false
}

func (c *Call) appendDetails(dst []byte) []byte {
	switch c.Kind {
	case api.CallFail:
		return AppendFailure(dst, &c.Error)
	case api.CallRelease:
		dst = binary.AppendUvarint(binary.AppendStrings(dst, c.WaitFor), c.DelayMS)
		return AppendFailure(append(dst, byteOf(c.WholeQueue)), &c.Error)
	case api.CallRequestInput:
		return binary.AppendBytes(dst, c.Step)
	}
	dst = binary.AppendUvarint(dst, len(c.Steps))
	for i := range c.Steps {
		s := &c.Steps[i]
		dst = AppendFailure(binary.AppendBytes(binary.AppendBytes(dst, s.Name), s.Result), s.Error)
		dst = append(binary.AppendUvarint(binary.AppendUvarint(dst, s.DurationMS), s.SleepMS), byteOf(s.Task != nil))
	}
	dst = binary.AppendUvarint(binary.AppendUvarint(c.Submits.Append(dst), c.OutputOffset), len(c.Output))
	for i := range c.Output {
		o := &c.Output[i]
		dst = binary.AppendBytes(binary.AppendBytes(dst, o.Chunk), o.Log)
		dst = binary.AppendBytes(binary.AppendBytes(dst, o.Level), o.Step)
	}
	return dst
}

func (c *Call) readDetails(r *binary.Reader) {
	readError := func() {
		if e := ReadFailure(r); e != nil {
			c.Error = *e
		}
	}
	switch c.Kind {
	case api.CallFail:
		readError()
	case api.CallRelease:
		c.WaitFor, c.DelayMS, c.WholeQueue = r.Strings(), r.Int64(), r.Byte() == 1
		readError()
	case api.CallRequestInput:
		c.Step = r.String()
	case api.CallHeartbeat:
		c.readReport(r)
	default:
		r.Fail(binary.ErrMalformed)
	}
}

func (c *Call) readReport(r *binary.Reader) {
	var children []*api.NewStep
	c.Steps = make([]api.NewStep, r.Count(6))
	for i := range c.Steps {
		c.Steps[i] = api.NewStep{Name: r.String(), Result: r.Bytes(), Error: ReadFailure(r), DurationMS: r.Int64(), SleepMS: r.Int64()}
		if r.Byte() == 1 {
			children = append(children, &c.Steps[i])
		}
	}
	c.Submits = ReadGraph(r)
	for i, step := range children {
		if len(c.Submits) != len(children) || len(c.Submits[i].Tasks) != 1 {
			r.Fail(binary.ErrMalformed)
			return
		}
		step.Task = &c.Submits[i].Tasks[0].New
	}
	c.OutputOffset = r.Int()
	c.Output = make([]api.Output, r.Count(4))
	for i := range c.Output {
		c.Output[i] = api.Output{Chunk: r.Bytes(), Log: r.String(), Level: r.String(), Step: r.String()}
	}
}
