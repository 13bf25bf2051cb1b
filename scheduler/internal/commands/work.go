package commands

import (
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// Work is the part of a header that only long jobs need. Most tasks have none.
type Work struct {
	Parent, Run  api.TaskID // zero for the first task of a run
	ParentStep   int        // number of the parent's step that waits for the task; 0: it is a follow-up
	RunCancelled bool       // tasks that its completion submits are cancelled at once

	Function   string          // that the last lease has chosen for a task without a type
	Unbound    bool            // the next lease may choose another function
	Delegators []api.Delegator // see api.Task.Delegators; never changed

	// The size of its journal.
	Steps, StepBytes, Children int
	Messages, Unread           int
	Stream, Log                Tail
	Sent                       int // items of output that have come under the current lease
	Epoch                      int // see api.Task.StepsEpoch
	// LastOrder is at least the api.Step.Order of every function step. It is 0 until the task has had
	// a Call that is Placed, and its steps get no order until then.
	LastOrder int64
	// Reordered is the attempt after which an outcome was last taken back. It needs a LastOrder.
	Reordered int

	Wait         Wait
	Asking       []int  // numbers of the steps with open questions; replace the slice to change it
	Forgotten    int    // releases with forget since the last completed function step
	Crashes      int    // attempts in a row whose agents have died without storing a step
	DelayedSince int64  // when the current series of delays began; 0: there is none
	NeedsTurn    string // the step that a rate limit has sent back to the queue, until the next lease
	Begun        bool   // it has a fairness key, and an attempt has ended since its submission or redrive

	Version string   // see api.Task.Version
	Misfits []string // the versions that have parked it since its last step
	Parked  bool     // no agent has got it since then

	Undoable bool   // it has stored a function step or a child
	Stop     string // api.ErrorCancelled or api.ErrorDeadline, once that has happened
	UndoBy   int64  // when it ends although it is still undoing its work; 0: it has not begun with that
	Undone   bool   // it has stored a step while undoing
}

// Wait is what a task waits for after a release with wait_for, or after a rerun. It is zero at all
// other times.
type Wait struct {
	Suspended bool
	Children  int   // for whose end it waits together
	Stopping  int   // children that a rerun has forgotten, and that have not ended
	Alarm     int   // number of the step whose time is over at Header.RunAt; 0: none
	Receiving []int // numbers of the steps that wait for messages
}

// Queues are the names of the queues whose tasks a caller may use. Empty stands for all queues.
type Queues []string

// Has reports whether the caller may use the tasks of a queue.
func (q Queues) Has(name string) bool { return len(q) == 0 || slices.Contains(q, name) }

// HasAll reports whether the caller may use all of the queues.
func (q Queues) HasAll(names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return !q.Has(name) })
}

// Tail describes a list of which only the newest items are kept: those after Dropped, up to Last.
// The first item has the number 1.
type Tail struct {
	Dropped, Last uint64
	Bytes         int
	OldestAt      int64 // no kept item is older
}

// Worked returns a copy of h.Work, or the zero value.
func (h *History) Worked() Work {
	if h.Work == nil {
		return Work{}
	}
	return *h.Work
}

// NeedWork returns h.Work, and creates it if necessary.
func (h *History) NeedWork() *Work {
	if h.Work == nil {
		h.Work = new(Work)
	}
	return h.Work
}

func (w *Work) numbers() [13]*int {
	return [...]*int{&w.ParentStep, &w.Steps, &w.StepBytes, &w.Children, &w.Messages, &w.Unread, &w.Sent, &w.Epoch,
		&w.Wait.Children, &w.Wait.Alarm, &w.Forgotten, &w.Crashes, &w.Wait.Stopping}
}

func (w *Work) flags(delegated *bool) []*bool {
	return []*bool{&w.RunCancelled, &w.Unbound, &w.Wait.Suspended, &w.Begun, &w.Parked, &w.Undoable, &w.Undone, delegated}
}

func (w *Work) append(dst []byte) []byte {
	delegated := len(w.Delegators) > 0
	dst = AppendFlags(append(append(dst, w.Parent[:]...), w.Run[:]...), w.flags(&delegated)...)
	if delegated {
		dst = appendDelegators(dst, w.Delegators)
	}
	dst = binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(dst, w.Function), w.Version), w.Stop)
	dst = binary.AppendStrings(binary.AppendBytes(dst, w.NeedsTurn), w.Misfits)
	for _, n := range w.numbers() {
		dst = binary.AppendUvarint(dst, *n)
	}
	for _, list := range [...][]int{w.Asking, w.Wait.Receiving} {
		dst = binary.AppendUvarint(dst, len(list))
		for _, n := range list {
			dst = binary.AppendUvarint(dst, n)
		}
	}
	for _, t := range [...]Tail{w.Stream, w.Log} {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, t.Dropped), t.Last)
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, t.Bytes), t.OldestAt)
	}
	return binary.AppendUvarint(binary.AppendUvarint(dst, w.DelayedSince), w.UndoBy)
}

func readWork(r *binary.Reader) *Work {
	w := &Work{Parent: r.Bytes16(), Run: r.Bytes16()}
	var delegated bool
	ReadFlags(r, w.flags(&delegated)...)
	if delegated {
		w.Delegators = readDelegators(r)
	}
	w.Function, w.Version, w.Stop, w.NeedsTurn = r.String(), r.String(), r.String(), r.String()
	w.Misfits = r.Strings()
	for _, n := range w.numbers() {
		*n = r.Int()
	}
	for _, list := range [...]*[]int{&w.Asking, &w.Wait.Receiving} {
		for range r.Count(1) {
			*list = append(*list, r.Int())
		}
	}
	for _, t := range [...]*Tail{&w.Stream, &w.Log} {
		*t = Tail{r.Uvarint(), r.Uvarint(), r.Int(), r.Int64()}
	}
	w.DelayedSince, w.UndoBy = r.Int64(), r.Int64()
	return w
}

func appendDelegators(dst []byte, delegators []api.Delegator) []byte {
	dst = binary.AppendUvarint(dst, len(delegators))
	for _, by := range delegators {
		dst = binary.AppendBytes(binary.AppendBytes(dst, by.Queue), by.Function)
	}
	return dst
}

func readDelegators(r *binary.Reader) (delegators []api.Delegator) {
	for range r.Count(2) {
		delegators = append(delegators, api.Delegator{Queue: r.String(), Function: r.String()})
	}
	return delegators
}

// AppendDetails appends the details of a question.
func AppendDetails(dst []byte, details api.Details) []byte {
	dst = binary.AppendUvarint(dst, len(details))
	for _, choice := range slices.Sorted(maps.Keys(details)) {
		fields := details[choice]
		dst = binary.AppendUvarint(binary.AppendBytes(dst, choice), len(fields))
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			dst = binary.AppendBytes(binary.AppendBytes(dst, name), fields[name])
		}
	}
	return dst
}

// ReadDetails reads what AppendDetails has encoded.
func ReadDetails(r *binary.Reader) api.Details {
	choices := r.Count(2)
	if choices == 0 {
		return nil
	}

	details := api.Details{}
	for range choices {
		choice, fields := r.String(), map[string]api.DetailType{}
		for range r.Count(2) {
			name := r.String()
			fields[name] = api.DetailType(r.String())
		}
		details[choice] = fields
	}
	return details
}

// AppendFlags appends a byte that has up to eight flags, the first one in its lowest bit.
func AppendFlags(dst []byte, flags ...*bool) []byte {
	bits := byte(0)
	for i, flag := range flags {
		bits |= byteOf(*flag) << i
	}
	return append(dst, bits)
}

// ReadFlags reads what AppendFlags has encoded.
func ReadFlags(r *binary.Reader, flags ...*bool) {
	bits := r.Byte()
	for i, flag := range flags {
		*flag = bits>>i&1 == 1
	}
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
		return len(c.WaitFor) > 0 || c.DelayMS != 0 || c.Park || c.Error.Code != ""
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
		dst = binary.AppendUvarint(binary.AppendStrings(binary.AppendStrings(dst, c.WaitFor), c.Forget), c.DelayMS)
		return AppendFailure(AppendFlags(dst, &c.WholeQueue, &c.Park), &c.Error)
	case api.CallRequestInput:
		return binary.AppendBytes(dst, c.Step)
	}
	dst = binary.AppendUvarint(dst, len(c.Steps))
	for i := range c.Steps {
		dst = appendStep(dst, &c.Steps[i])
	}
	dst = binary.AppendUvarint(binary.AppendUvarint(c.Submits.Append(dst), c.OutputOffset), len(c.Output))
	for i := range c.Output {
		o := &c.Output[i]
		dst = binary.AppendBytes(binary.AppendBytes(dst, o.Chunk), o.Log)
		dst = binary.AppendBytes(binary.AppendBytes(dst, o.Level), o.Step)
		dst = binary.AppendBytes(binary.AppendBytes(dst, o.Type), o.Source)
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
		c.WaitFor, c.Forget, c.DelayMS = r.Strings(), r.Strings(), r.Int64()
		ReadFlags(r, &c.WholeQueue, &c.Park)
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
		if isChild := readStep(r, &c.Steps[i]); isChild {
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
		c.Output[i] = api.Output{Chunk: r.Bytes(), Log: r.String(), Level: r.String(), Step: r.String(),
			Type: api.StreamEventType(r.String()), Source: r.String()}
	}
}

func stepMillis(s *api.NewStep) [6]*int64 {
	return [...]*int64{&s.DurationMS, &s.BackoffMS, &s.MaxBackoffMS, &s.DelayMS, &s.SleepMS, &s.TimeoutMS}
}

// appendStep appends a step without its child.
func appendStep(dst []byte, s *api.NewStep) []byte {
	dst = AppendFlags(dst, new(s.Task != nil), new(s.MaxRetries != nil), &s.Running, &s.WholeQueue,
		new(s.Audience == api.ForStaff), new(s.Audience == api.ForCustomer), &s.Delegate, new(len(s.Details) > 0))
	dst = binary.AppendBytes(dst, s.Within)
	dst = binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(dst, s.Name), s.Topic), s.Type)
	dst = binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(dst, s.Input), s.Result), s.Question)
	dst = binary.AppendStrings(binary.AppendStrings(binary.AppendStrings(dst, s.Handles), s.Race), s.Choices)
	dst = binary.AppendUvarint(AppendFailure(dst, s.Error), s.Failures)
	for _, n := range stepMillis(s) {
		dst = binary.AppendUvarint(dst, *n)
	}
	if s.MaxRetries != nil {
		dst = binary.AppendUvarint(dst, *s.MaxRetries)
	}
	if s.Delegate {
		dst = appendDelegators(dst, s.Delegators)
	}
	if len(s.Details) > 0 {
		dst = AppendDetails(dst, s.Details)
	}
	return dst
}

func readStep(r *binary.Reader, s *api.NewStep) (isChild bool) {
	var hasMaxRetries, forStaff, forCustomer, hasDetails bool
	ReadFlags(r, &isChild, &hasMaxRetries, &s.Running, &s.WholeQueue, &forStaff, &forCustomer, &s.Delegate, &hasDetails)
	if forStaff {
		s.Audience = api.ForStaff
	} else if forCustomer {
		s.Audience = api.ForCustomer
	}

	s.Within, s.Name, s.Topic, s.Type = r.String(), r.String(), r.String(), r.String()
	s.Input, s.Result, s.Question = r.Bytes(), r.Bytes(), r.Bytes()
	s.Handles, s.Race, s.Choices = r.Strings(), r.Strings(), r.Strings()
	s.Error, s.Failures = ReadFailure(r), r.Int()
	for _, n := range stepMillis(s) {
		*n = r.Int64()
	}
	if hasMaxRetries {
		s.MaxRetries = new(r.Int())
	}
	if s.Delegate {
		s.Delegators = readDelegators(r)
	}
	if hasDetails {
		s.Details = ReadDetails(r)
	}
	return isChild
}
