// Package format defines the bytes of the scheduler's commands and rows. Commands and rows are
// stored, so later versions of the program must be able to read them. docs/FORMAT.md describes the
// bytes.
package format

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/crosslog"
)

// Kind is the first byte of a command; the body follows. A kind never changes its meaning, and a
// changed body needs a new kind. Times in commands are milliseconds since the Unix epoch.
type Kind byte

// The kinds of commands.
const (
	CommandSubmit      Kind = 1
	CommandGrant       Kind = 2
	CommandCalls       Kind = 3
	CommandCancel      Kind = 4
	CommandGiveInput   Kind = 5
	CommandRedrive     Kind = 6
	CommandPutQueue    Kind = 7
	CommandDeleteQueue Kind = 8
	CommandPutAgent    Kind = 9
	CommandRemoveAgent Kind = 10
	CommandDrainAgent  Kind = 11
	CommandEndLeases   Kind = 12
	CommandTick        Kind = 13
	CommandElected     Kind = 14
	CommandPurge       Kind = 15
	CommandPutState    Kind = 16
	CommandDeleteState Kind = 17
	CommandDelivered   Kind = 18
	CommandSetRules    Kind = 19
	CommandSubmitAll   Kind = 20 // first kind of rules 2
	CommandChangeTasks Kind = 21
	CommandWriteStates Kind = 22
	CommandIndex       Kind = 23 // first kind of rules 4
	CommandSubmitGraph Kind = 24
)

// completeWithIntents replaces CallComplete in a command if the completion has intents. Older nodes
// do not know this kind, so PrepareWrites returns no intents until all nodes know it.
const completeWithIntents vectord.TaskCallKind = 0x81

// Submission is a task on its way into a queue.
type Submission struct {
	ID          vectord.TaskID
	Key         [16]byte // hash of the idempotency key, zero for none
	Fingerprint uint64   // hash of the task, to notice that a key is reused for another task
	Body        []byte   // encoded form of New; only set when read from a command
	New         vectord.NewTask
}

// Submit is a batch of tasks for one queue. If the queue does not exist, it is created with the
// configuration in Config, which is JSON.
type Submit struct {
	Queue  string
	Config []byte
	Tasks  []Submission

	// These fields are not part of the encoded command.
	Places   []int // index of each task in the client's request; only set in a Graph
	InMemory bool  // whether the queue keeps its tasks in memory only, as far as the proposer knows
}

// Append appends the encoded batch.
func (s *Submit) Append(dst []byte) []byte {
	dst = binary.AppendBytes(binary.AppendBytes(dst, s.Queue), s.Config)
	dst = binary.AppendUvarint(dst, len(s.Tasks))
	payloads := 0
	for i := range s.Tasks {
		payloads += len(s.Tasks[i].New.Payload) + 2*submissionSizeMin
	}
	dst = slices.Grow(dst, payloads) // growing step by step would take five times the memory
	var body []byte
	for i := range s.Tasks {
		t := &s.Tasks[i]
		dst = append(append(dst, t.ID[:]...), t.Key[:]...)
		dst = binary.AppendFixed64(dst, t.Fingerprint)
		body = AppendBody(body[:0], &t.New)
		dst = binary.AppendBytes(dst, body)
	}
	return dst
}

// submissionSizeMin is the least number of bytes that a submission takes in a command.
const submissionSizeMin = 16 + 16 + 8 + 1

// LargeBodyBytes is the size above which the payload of a waiting task is not kept in memory.
const LargeBodyBytes = 16 << 10

// ReadSubmit reads a Submit that shares memory with the command, except for the tasks' bodies.
func ReadSubmit(r *binary.Reader) (s Submit) {
	s.Queue, s.Config = r.String(), r.Bytes()
	s.Tasks = make([]Submission, r.Count(submissionSizeMin))
	total := 0
	for i := range s.Tasks {
		t := &s.Tasks[i]
		t.ID, t.Key, t.Fingerprint, t.Body = r.Bytes16(), r.Bytes16(), r.Fixed64(), r.Bytes()
		if len(t.Body) <= LargeBodyBytes {
			total += len(t.Body)
		}
	}
	own := make([]byte, 0, total) // one allocation for all small bodies, as they live about equally long
	for i := range s.Tasks {
		t := &s.Tasks[i]
		if at := len(own); len(t.Body) <= LargeBodyBytes {
			own = append(own, t.Body...)
			t.Body = own[at:len(own):len(own)]
		} else {
			t.Body = slices.Clone(t.Body)
		}
		var err error
		if t.New, err = DecodeBody(t.Body); err != nil {
			r.Fail(err)
		}
	}
	return s
}

// HashKey returns the hash by which an idempotency key is stored. It is never zero.
func HashKey(key string) [16]byte {
	h := xxh3.Hash128([]byte(key))
	b := h.Bytes()
	if b == ([16]byte{}) {
		b[0] = 1
	}
	return b
}

// Grant gives tasks to an agent.
type Grant struct {
	Agent  string
	Leases []Granted
}

// Granted is a task that an agent gets, with its lease.
type Granted struct {
	ID           vectord.TaskID
	LeaseSeconds int
	Decision     []byte // JSON; empty if every agent of the queue could get the task
	// Explained replaces Decision for a task that is only in memory. It is not part of a command.
	Explained *vectord.Decision
}

// Append appends the command.
func (g *Grant) Append(dst []byte) []byte {
	dst = binary.AppendBytes(append(dst, byte(CommandGrant)), g.Agent)
	dst = binary.AppendUvarint(dst, len(g.Leases))
	for i := range g.Leases {
		l := &g.Leases[i]
		dst = binary.AppendUvarint(append(dst, l.ID[:]...), l.LeaseSeconds)
		dst = binary.AppendBytes(dst, l.Decision)
	}
	return dst
}

// ReadGrant reads a Grant that shares memory with the command.
func ReadGrant(r *binary.Reader) (g Grant) {
	g.Agent = r.String()
	g.Leases = make([]Granted, r.Count(18))
	for i := range g.Leases {
		g.Leases[i] = Granted{ID: r.Bytes16(), LeaseSeconds: r.Int(), Decision: r.Bytes()}
	}
	return g
}

// Call is a vectord.TaskCall with its effects in the form in which they are applied.
type Call struct {
	vectord.TaskCall
	Writes  crosslog.EffectWrites // without Memories and Release, which stay with the proposer
	Submits Graph                 // follow-up tasks
}

// AppendCalls appends a command with the calls.
func AppendCalls(dst []byte, calls []Call) []byte {
	dst = append(dst, byte(CommandCalls))
	dst = binary.AppendUvarint(dst, len(calls))
	for i := range calls {
		c := &calls[i]
		kind := c.Kind
		if len(c.Writes.Intents) > 0 {
			kind = completeWithIntents
		}
		dst = append(append(dst, byte(kind)), c.ID[:]...)
		dst = binary.AppendUvarint(dst, c.LeaseID)
		switch c.Kind {
		case vectord.CallComplete:
			dst = binary.AppendBytes(binary.AppendBytes(dst, c.Result), c.Writes.Own)
			dst = c.Submits.Append(dst)
			if len(c.Writes.Intents) > 0 {
				dst = appendIntents(dst, c.Writes.Intents)
			}
		case vectord.CallFail:
			final := byte(0)
			if c.Final {
				final = 1
			}
			dst = binary.AppendUvarint(append(dst, final), c.RetryAfterMS)
			dst = binary.AppendBytes(binary.AppendBytes(dst, c.Error.Code), c.Error.Message)
		case vectord.CallHeartbeat:
			dst = binary.AppendBytes(binary.AppendUvarint(dst, c.Extend), c.Progress)
		case vectord.CallRequestInput:
			dst = binary.AppendBytes(dst, c.Request)
		}
	}
	return dst
}

// ReadCalls reads calls that share memory with the command.
func ReadCalls(r *binary.Reader) []Call {
	calls := make([]Call, r.Count(18))
	for i := range calls {
		c := &calls[i]
		c.Kind, c.ID, c.LeaseID = vectord.TaskCallKind(r.Byte()), r.Bytes16(), vectord.LeaseID(r.Uvarint())
		switch c.Kind {
		case vectord.CallComplete, completeWithIntents:
			c.Result, c.Writes.Own = r.Bytes(), r.Bytes()
			c.Submits = ReadGraph(r)
			if c.Kind == completeWithIntents {
				c.Kind, c.Writes.Intents = vectord.CallComplete, readIntents(r)
			}
		case vectord.CallFail:
			c.Final, c.RetryAfterMS = r.Byte() == 1, r.Int64()
			c.Error = vectord.TaskError{Code: r.String(), Message: r.String()}
		case vectord.CallHeartbeat:
			c.Extend, c.Progress = r.Int(), r.Bytes()
		case vectord.CallRequestInput:
			c.Request = r.Bytes()
		case vectord.CallRelease:
		default:
			r.Fail(fmt.Errorf("call of unknown kind %d", c.Kind))
		}
		if r.Err != nil {
			return nil
		}
	}
	return calls
}

func appendIntents(dst []byte, all []crosslog.Intent) []byte {
	dst = binary.AppendUvarint(dst, len(all))
	for i := range all {
		dst = binary.AppendUvarint(append(dst, all[i].ID[:]...), all[i].To)
		dst = binary.AppendBytes(dst, all[i].Writes)
	}
	return dst
}

func readIntents(r *binary.Reader) []crosslog.Intent {
	all := make([]crosslog.Intent, r.Count(18))
	for i := range all {
		all[i] = crosslog.Intent{ID: r.Bytes16(), To: r.Uvarint32(), Writes: r.Bytes()}
	}
	return all
}

// PutState writes a shared state.
type PutState struct {
	Key, ContentType string
	TTLMillis        int64   // 0: forever
	IfVersion        *uint64 // version that the state must have; nil: any
	Value            []byte
}

// Append returns the command.
func (p *PutState) Append() []byte {
	return p.append(append(make([]byte, 0, p.size()), byte(CommandPutState)))
}

// size returns the maximum size of the encoded write.
func (p *PutState) size() int { return len(p.Value) + len(p.Key) + len(p.ContentType) + 50 }

func (p *PutState) append(b []byte) []byte {
	b = binary.AppendBytes(binary.AppendBytes(b, p.Key), p.ContentType)
	b = binary.AppendUvarint(b, p.TTLMillis)
	if p.IfVersion != nil {
		b = binary.AppendUvarint(append(b, 1), *p.IfVersion)
	} else {
		b = append(b, 0)
	}
	return binary.AppendBytes(b, p.Value)
}

// ReadPutState reads a PutState that shares memory with the command.
func ReadPutState(r *binary.Reader) *PutState {
	p := &PutState{Key: r.String(), ContentType: r.String(), TTLMillis: r.Int64()}
	if r.Byte() == 1 {
		p.IfVersion = new(r.Uvarint())
	}
	p.Value = r.Bytes()
	return p
}

// StateChange writes a state, or deletes it.
type StateChange struct {
	Delete bool
	PutState
}

// AppendWriteStates returns the command that makes all of the changes or none.
func AppendWriteStates(changes []StateChange) []byte {
	size := 10
	for i := range changes {
		size += changes[i].size() + 1
	}
	b := binary.AppendUvarint(append(make([]byte, 0, size), byte(CommandWriteStates)), len(changes))
	for i := range changes {
		if changes[i].Delete {
			b = append(b, 1)
		} else {
			b = append(b, 0)
		}
		b = changes[i].append(b)
	}
	return b
}

// ReadWriteStates reads changes that share memory with the command.
func ReadWriteStates(r *binary.Reader) []StateChange {
	changes := make([]StateChange, r.Count(6))
	for i := range changes {
		changes[i] = StateChange{Delete: r.Byte() == 1, PutState: *ReadPutState(r)}
	}
	return changes
}

// Rare commands are encoded as JSON.

type (
	// PutQueue creates or changes a queue.
	PutQueue struct {
		Name   string              `json:"name"`
		Config vectord.QueueConfig `json:"config"`
	}
	// DeleteQueue removes a queue. Without Force, it does not remove a queue with tasks that have
	// not ended.
	DeleteQueue struct {
		Name  string `json:"name"`
		Force bool   `json:"force"`
	}
	// PutAgent registers an agent.
	PutAgent struct {
		ID     string              `json:"id"`
		Config vectord.AgentConfig `json:"config"`
		Queue  vectord.QueueConfig `json:"queue"` // configuration of the queues that do not exist yet
	}
	// AgentCommand removes an agent, drains it or ends its leases, depending on its kind.
	AgentCommand struct {
		ID     string `json:"id"`
		Drain  bool   `json:"drain,omitempty"`
		Reason string `json:"reason,omitempty"`
	}
	// Redrive queues failed tasks again.
	Redrive struct {
		Queue string           `json:"queue"`
		IDs   []vectord.TaskID `json:"ids"`
	}
	// ChangeTasks cancels, updates or deletes the tasks in IDs that have one of the statuses.
	ChangeTasks struct {
		Action   vectord.TaskAction   `json:"action"`
		IDs      []vectord.TaskID     `json:"ids"`
		Status   []vectord.TaskStatus `json:"status"`
		Priority *int                 `json:"priority,omitempty"`
		RunAt    int64                `json:"run_at,omitempty"`
		Edits
	}
	// GiveInput answers the question of a task.
	GiveInput struct {
		ID       vectord.TaskID  `json:"id"`
		Response json.RawMessage `json:"response"`
		Attempt  int             `json:"attempt,omitempty"` // that has asked; 0: any. From rules 5 on
	}
	// TaskCommand is about one task.
	TaskCommand struct {
		ID vectord.TaskID `json:"id"`
	}
	// Index adds further ended tasks of a queue to the index by terms.
	Index struct {
		Queue string `json:"queue"`
	}
	// Purge removes expired tasks, idempotency keys, states and agents.
	Purge struct {
		Tasks  []vectord.TaskID `json:"tasks,omitempty"`
		Keys   [][]byte         `json:"keys,omitempty"`   // idempotency keys that have expired
		States []string         `json:"states,omitempty"` // keys of states that have expired
		Agents []string         `json:"agents,omitempty"` // from rules 4 on
	}
	// Delivered removes the delivered intents for the log with the number To. Through is the number
	// of the last of these intents.
	Delivered struct {
		To      uint32 `json:"to"`
		Through uint64 `json:"through"`
	}
	// SetRules activates the rules of a version.
	SetRules struct {
		Version uint64 `json:"version"`
	}
	// DeleteState removes a shared state.
	DeleteState struct {
		Key       string  `json:"key"`
		IfVersion *uint64 `json:"if_version,omitempty"`
	}
)

// EncodeJSON returns a command whose body is JSON.
func EncodeJSON(kind Kind, body any) []byte {
	b, err := json.Marshal(body)
	if err != nil {
		panic(fmt.Sprintf("scheduler: command of kind %d: %v", kind, err)) // cannot happen: all bodies are our own types
	}
	return append([]byte{byte(kind)}, b...)
}

// DecodeJSON decodes the body of a command that EncodeJSON has returned.
func DecodeJSON[T any](b []byte) (v T, err error) {
	err = json.Unmarshal(b, &v)
	return v, err
}

// The tables of the store, each with the key and the content of its rows.
const (
	TableBody     = 'b' // task → the task as it was submitted
	TableHeader   = 'h' // task → the part of it that changes
	TableEnded    = 'e' // queue, status, task → when it ended; an index of the terminal tasks
	TableTerm     = 't' // queue, term, status, task → when it ended; an index by type and by fields
	TableKey      = 'k' // queue, hash of an idempotency key → the task submitted under the key
	TableQueue    = 'q' // number → queue
	TableAgent    = 'a' // id → agent
	TableDecision = 'd' // task, attempt → the routing decision
	TableState    = 's' // key → shared state without its value
	TableValue    = 'v' // key, number → a piece of a shared state's value
	TableCounter  = 'n' // name of a counter → the last number given out
	TableIntent   = 'i' // log, number → what a completion writes to that log
	TableCause    = 'w' // task → how it ended, while blocked tasks that this has woken wait for their turn
)

// RowVersion is the first byte of binary rows.
const RowVersion = 1

// Header is the part of a task that changes. Its times are in milliseconds since the Unix epoch.
type Header struct {
	Status       vectord.TaskStatus
	Created      int64
	Updated      int64
	RunAt        int64 // when a scheduled task is queued, or when the timeout of a running one began again (0: it did not)
	Attempt      int   // number of the current or last attempt
	Series       int   // attempts that count against the limit
	Started      int64 // when the attempt started
	Agent        string
	Lease        vectord.LeaseID
	LeaseSeconds int
	LeaseExpires int64
	CancelBy     int64 // when a running task is cancelled even if its agent does not stop; 0: cancel was not called
	Preferred    string
	Progress     []byte
	InputRequest []byte
	InputAnswer  []byte
	Result       []byte
	Failure      *vectord.TaskError // error of the last failed attempt
	Fingerprint  uint64             // hash of the completion, to recognize a repeated one
	// Earlier has the attempts that have ended, the oldest first. It lacks the attempt that is
	// running, and the one with which the task has ended. The other fields describe these.
	Earlier []vectord.Attempt
	// Releases and Questions count the attempts that Series does not count, since the submission
	// or the last redrive. Invariant: both are 0 if Earlier is empty.
	Releases, Questions int
}

// DefaultPriority is the priority of tasks that do not set one.
const DefaultPriority = 4

// AppendBody appends the encoded body of a task.
func AppendBody(dst []byte, n *vectord.NewTask) []byte {
	dst = append(dst, RowVersion)
	priority, flags := byte(DefaultPriority), byte(0)
	if n.Priority != nil {
		priority, flags = byte(*n.Priority), flags|1
	}
	if n.RunOnDependencyFailure {
		flags |= 2
	}
	dst = append(dst, flags, priority)
	dst = binary.AppendFloat64(dst, n.FairnessWeight)
	dst = binary.AppendUvarint(dst, n.RunAt)
	dst = binary.AppendUvarint(dst, n.DelayMS)
	dst = binary.AppendUvarint(dst, n.Deadline)
	dst = binary.AppendUvarint(dst, n.TimeoutSeconds)
	dst = binary.AppendUvarint(dst, n.MaxAttempts)
	for _, s := range [...]string{n.Type, n.AgentID, n.FairnessKey, n.IdempotencyKey, n.TraceParent, n.Text} {
		dst = binary.AppendBytes(dst, s)
	}
	dst = binary.AppendStrings(dst, n.Tags)
	dst = binary.AppendStrings(dst, n.StateRefs)
	dst = binary.AppendUvarint(dst, len(n.DependsOn))
	for _, id := range n.DependsOn {
		dst = append(dst, id[:]...)
	}
	dst = binary.AppendFloat32s(dst, n.Vector)
	dst = binary.AppendBytes(dst, n.Metadata)
	return binary.AppendBytes(dst, n.Payload)
}

// DecodeBody decodes what AppendBody has encoded. The payload and the metadata share memory with b.
func DecodeBody(b []byte) (n vectord.NewTask, err error) {
	r := binary.Reader{Rest: b}
	if v := r.Byte(); v != RowVersion {
		return n, fmt.Errorf("task of version %d, this program reads version %d", v, RowVersion)
	}
	flags, priority := r.Byte(), int(r.Byte())
	if flags&1 != 0 {
		n.Priority = &priority
	}
	n.RunOnDependencyFailure = flags&2 != 0
	n.FairnessWeight = r.Float64()
	n.RunAt, n.DelayMS, n.Deadline = vectord.Timestamp(r.Int64()), r.Int64(), vectord.Timestamp(r.Int64())
	n.TimeoutSeconds, n.MaxAttempts = r.Int(), r.Int()
	for _, s := range [...]*string{&n.Type, &n.AgentID, &n.FairnessKey, &n.IdempotencyKey, &n.TraceParent, &n.Text} {
		*s = r.String()
	}
	n.Tags, n.StateRefs = r.Strings(), r.Strings()
	for range r.Count(16) {
		n.DependsOn = append(n.DependsOn, r.Bytes16())
	}
	n.Vector = r.Float32s()
	n.Metadata, n.Payload = json.RawMessage(r.Bytes()), json.RawMessage(r.Bytes())
	if priority > vectord.MaxPriority || n.RunAt < 0 || n.Deadline < 0 || n.DelayMS < 0 {
		r.Fail(binary.ErrMalformed)
	}
	return n, r.End()
}

// earlierBytesMin is the size of the smallest attempt in a header.
const earlierBytesMin = 6

// AppendHeader appends the encoded header of a task, the id of the task's queue and the task's
// sequence number.
func AppendHeader(dst []byte, queue uint32, seq uint64, h *Header) []byte {
	dst = append(dst, RowVersion, byte(h.Status))
	dst = binary.AppendUvarint(dst, queue)
	dst = binary.AppendUvarint(dst, seq)
	for _, n := range [...]int64{h.Created, h.Updated, h.RunAt, int64(h.Attempt), int64(h.Series), h.Started, int64(h.Lease),
		int64(h.LeaseSeconds), h.LeaseExpires, h.CancelBy, int64(h.Fingerprint)} {
		dst = binary.AppendUvarint(dst, n)
	}
	dst = binary.AppendBytes(binary.AppendBytes(dst, h.Agent), h.Preferred)
	for _, b := range [...][]byte{h.Progress, h.InputRequest, h.InputAnswer, h.Result} {
		dst = binary.AppendBytes(dst, b)
	}
	dst = appendFailure(dst, h.Failure)
	if len(h.Earlier) == 0 { // most tasks, whose rows stay as they were before there was this field
		return dst
	}
	dst = binary.AppendUvarint(dst, len(h.Earlier))
	for _, a := range h.Earlier {
		dst = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(dst, a.Number), a.StartedAt), a.EndedAt)
		dst = appendFailure(binary.AppendBytes(binary.AppendBytes(dst, a.AgentID), a.Outcome), a.Error)
	}
	if h.Releases != 0 || h.Questions != 0 {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, h.Releases), h.Questions)
	}
	return dst
}

func appendFailure(dst []byte, e *vectord.TaskError) []byte {
	if e == nil {
		return append(dst, 0)
	}
	return binary.AppendBytes(binary.AppendBytes(append(dst, 1), e.Code), e.Message)
}

func readFailure(r *binary.Reader) *vectord.TaskError {
	if r.Byte() != 1 {
		return nil
	}
	return &vectord.TaskError{Code: r.String(), Message: r.String()}
}

// DecodeHeader decodes what AppendHeader has encoded. The returned header shares memory with b.
func DecodeHeader(b []byte) (queue uint32, seq uint64, h Header, err error) {
	r := binary.Reader{Rest: b}
	if v := r.Byte(); v != RowVersion {
		return 0, 0, h, fmt.Errorf("task of version %d, this program reads version %d", v, RowVersion)
	}
	h.Status = vectord.TaskStatus(r.Byte())
	queue, seq = r.Uvarint32(), r.Uvarint()
	h.Created, h.Updated, h.RunAt = r.Int64(), r.Int64(), r.Int64()
	h.Attempt, h.Series, h.Started = r.Int(), r.Int(), r.Int64()
	h.Lease, h.LeaseSeconds, h.LeaseExpires = vectord.LeaseID(r.Uvarint()), r.Int(), r.Int64()
	h.CancelBy, h.Fingerprint = r.Int64(), r.Uvarint()
	h.Agent, h.Preferred = r.String(), r.String()
	h.Progress, h.InputRequest, h.InputAnswer, h.Result = r.Bytes(), r.Bytes(), r.Bytes(), r.Bytes()
	h.Failure = readFailure(&r)
	if len(r.Rest) > 0 {
		for range r.Count(earlierBytesMin) {
			a := vectord.Attempt{Number: r.Int(), StartedAt: vectord.Timestamp(r.Int64()), EndedAt: vectord.Timestamp(r.Int64()),
				AgentID: r.String(), Outcome: vectord.AttemptOutcome(r.String())}
			a.Error = readFailure(&r)
			h.Earlier = append(h.Earlier, a)
		}
	}
	if len(r.Rest) > 0 && len(h.Earlier) > 0 {
		h.Releases, h.Questions = r.Int(), r.Int()
	}
	if h.Status < vectord.TaskScheduled || h.Status > vectord.TaskCancelled {
		r.Fail(binary.ErrMalformed)
	}
	return queue, seq, h, r.End()
}

// PeekHeader returns the queue and the status of what AppendHeader has encoded.
func PeekHeader(b []byte) (queue uint32, status vectord.TaskStatus, err error) {
	r := binary.Reader{Rest: b}
	r.Byte()
	status, queue = vectord.TaskStatus(r.Byte()), r.Uvarint32()
	return queue, status, r.Err
}

// QueueRow is the row of a queue, as JSON.
type QueueRow struct {
	ID     uint32              `json:"id"`
	Name   string              `json:"name"`
	Size   int                 `json:"vector_size"`
	Config vectord.QueueConfig `json:"config"`
	// Unindexed is the key in TableEnded from which on the tasks may be missing in TableTerm; nil:
	// none is missing.
	Unindexed []byte `json:"unindexed,omitempty"`
	// Deleting says that the queue is removed as soon as all of its tasks have failed.
	Deleting bool `json:"deleting,omitempty"`
}

// AgentRow is the row of an agent, as JSON.
type AgentRow struct {
	Config   vectord.AgentConfig `json:"config"`
	Draining bool                `json:"draining,omitempty"`
	Number   uint64              `json:"number"`
}

// SubmittedEarlier is the record of a submission with an idempotency key.
type SubmittedEarlier struct {
	ID          vectord.TaskID
	Fingerprint uint64
	Time        int64
}

// AppendSubmitted appends the encoded row of an idempotency key.
func AppendSubmitted(dst []byte, e SubmittedEarlier) []byte {
	return binary.AppendFixed64(binary.AppendFixed64(append(dst, e.ID[:]...), e.Fingerprint), uint64(e.Time))
}

// DecodeSubmitted decodes what AppendSubmitted has encoded.
func DecodeSubmitted(row []byte) (e SubmittedEarlier, err error) {
	r := binary.Reader{Rest: row}
	e = SubmittedEarlier{r.Bytes16(), r.Fixed64(), int64(r.Fixed64())}
	return e, r.End()
}

// AppendIntent appends the encoded row of an intent.
func AppendIntent(dst []byte, task vectord.TaskID, created int64, n *crosslog.Intent) []byte {
	dst = binary.AppendUvarint(append(append(dst, n.ID[:]...), task[:]...), created)
	return append(dst, n.Writes...)
}

// ReadIntent decodes what AppendIntent has encoded. The result writes shares memory with row.
func ReadIntent(row []byte) (id crosslog.IntentID, task vectord.TaskID, created int64, writes []byte, err error) {
	r := binary.Reader{Rest: row}
	id, task, created = r.Bytes16(), r.Bytes16(), r.Int64()
	return id, task, created, r.Rest, r.Err
}

// AppendState appends the encoded row of a shared state. The value is in separate rows. The
// parameter size is the value's number of bytes, and chunks is the number of these rows.
func AppendState(dst []byte, st *vectord.State, size, chunks int) []byte {
	dst = binary.AppendUvarint(append(dst, RowVersion), st.Version)
	for _, n := range [...]int64{int64(st.UpdatedAt), int64(st.ExpiresAt), int64(size), int64(chunks)} {
		dst = binary.AppendUvarint(dst, n)
	}
	return binary.AppendBytes(dst, st.ContentType)
}

// reservedPrefix begins the keys of the states that the server keeps for itself.
const reservedPrefix = "\x00"

// DescribeState names a state in a message. The key of a reserved state, such as "\x00flag/x", says
// what it is.
func DescribeState(key string) string {
	if reserved, ok := strings.CutPrefix(key, reservedPrefix); ok {
		kind, name, _ := strings.Cut(reserved, "/")
		return fmt.Sprintf("%s %q", kind, name)
	}
	return fmt.Sprintf("state %q", key)
}

// DecodeState decodes what AppendState has encoded.
func DecodeState(key string, row []byte) (st vectord.State, size, chunks int, err error) {
	r := binary.Reader{Rest: row}
	st.Key = key
	if v := r.Byte(); v != RowVersion {
		return st, 0, 0, fmt.Errorf("%s of version %d, this program reads version %d", DescribeState(key), v, RowVersion)
	}
	st.Version, st.UpdatedAt, st.ExpiresAt = r.Uvarint(), vectord.Timestamp(r.Int64()), vectord.Timestamp(r.Int64())
	size, chunks, st.ContentType = r.Int(), r.Int(), r.String()
	if err := r.End(); err != nil {
		return st, 0, 0, fmt.Errorf("%s: %w", DescribeState(key), err)
	}
	return st, size, chunks, nil
}
