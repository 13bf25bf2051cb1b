// Package commands defines the bytes of the scheduler's commands and rows. Commands and rows are
// stored, so later versions of the program must be able to read them. docs/internals/format.md
// describes the bytes.
package commands

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
)

// Kind is the first byte of a command; the body follows. After a release, a kind never changes its
// meaning, and a changed body needs a new kind. Times in commands are milliseconds since the Unix
// epoch.
type Kind byte

// The kinds of commands.
const (
	CommandSubmit          Kind = 1
	CommandGrant           Kind = 2
	CommandCalls           Kind = 3
	CommandCancel          Kind = 4
	CommandGiveInput       Kind = 5
	CommandRedrive         Kind = 6
	CommandPutQueue        Kind = 7
	CommandDeleteQueue     Kind = 8
	CommandPutAgent        Kind = 9
	CommandRemoveAgent     Kind = 10
	CommandDrainAgent      Kind = 11
	CommandEndLeases       Kind = 12
	CommandTick            Kind = 13
	CommandElected         Kind = 14
	CommandPurge           Kind = 15
	CommandPutState        Kind = 16
	CommandDeleteState     Kind = 17
	CommandDelivered       Kind = 18
	CommandSubmitAll       Kind = 20
	CommandChangeTasks     Kind = 21
	CommandWriteStates     Kind = 22
	CommandIndex           Kind = 23
	CommandSubmitGraph     Kind = 24
	CommandReassign        Kind = 25
	CommandForgetExamples  Kind = 26
	CommandGrantFunctions  Kind = 27
	CommandCancelRun       Kind = 28
	CommandSend            Kind = 29
	CommandRerun           Kind = 30
	CommandSubmitWriting   Kind = 31
	CommandRestore         Kind = 32
	CommandRestoreExamples Kind = 33
	CommandFailUntaken     Kind = 34
	CommandPlacedCalls     Kind = 35
	CommandBoundLetters    Kind = 36
	CommandAdoptLetters    Kind = 37
)

// Version returns the version that has introduced the kind, see package logversion.
func (k Kind) Version() byte {
	if k >= CommandPlacedCalls {
		return logversion.Second
	}
	return logversion.First
}

// completeWithOutbox replaces CallComplete in a command if the completion has outbox messages.
const completeWithOutbox api.TaskCallKind = 0x81

// handBack replaces CallRelease in a command if the call has NotForMe.
const handBack api.TaskCallKind = 0x83

// Submission is a task on its way into a queue.
type Submission struct {
	ID          api.TaskID
	Key         [16]byte // hash of the idempotency key, zero for none
	Fingerprint uint64   // hash of the task, to notice that a key is reused for another task
	Body        []byte   // encoded form of New; only set when read from a command
	New         api.NewTask
	Work        *Work // of a child; not part of the encoded command
}

// HasKey reports whether the task has an idempotency key.
func (s *Submission) HasKey() bool { return s.Key != [16]byte{} }

// Submit is a batch of tasks for one queue. If the queue does not exist, it is created with the
// configuration in Config, which is JSON.
type Submit struct {
	Queue  string
	Config []byte
	Tasks  []Submission

	// These fields are not part of the encoded command.
	Indexes  []int // index of each task in the client's request; only set in a Graph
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

// ReadSubmit reads a Submit that shares memory with the command, except for the tasks' bodies. Each
// body has its own memory, so that a task that stays does not keep the bodies of the others.
func ReadSubmit(r *binary.Reader) (s Submit) {
	s.Queue, s.Config = r.String(), r.Bytes()
	s.Tasks = make([]Submission, r.Count(submissionSizeMin))
	for i := range s.Tasks {
		t := &s.Tasks[i]
		t.ID, t.Key, t.Fingerprint, t.Body = r.Bytes16(), r.Bytes16(), r.Fixed64(), slices.Clone(r.Bytes())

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
	ID           api.TaskID
	LeaseSeconds int
	Decision     []byte // JSON; empty if every agent of the queue could get the task
	Function     string // of the agent, for a task without a type; only in CommandGrantFunctions
	// Explained replaces Decision for a task that is only in memory. It is not part of a command.
	Explained *api.Decision
}

// Append appends the command.
func (g *Grant) Append(dst []byte) []byte {
	kind := CommandGrant
	if slices.ContainsFunc(g.Leases, func(l Granted) bool { return l.Function != "" }) {
		kind = CommandGrantFunctions
	}
	dst = binary.AppendBytes(append(dst, byte(kind)), g.Agent)
	dst = binary.AppendUvarint(dst, len(g.Leases))
	for i := range g.Leases {
		l := &g.Leases[i]
		dst = binary.AppendUvarint(append(dst, l.ID[:]...), l.LeaseSeconds)
		dst = binary.AppendBytes(dst, l.Decision)
	}
	for i := 0; i < len(g.Leases) && kind == CommandGrantFunctions; i++ {
		dst = binary.AppendBytes(dst, g.Leases[i].Function)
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

// ReadFunctions reads the rest of a CommandGrantFunctions, after ReadGrant.
func (g *Grant) ReadFunctions(r *binary.Reader) {
	for i := range g.Leases {
		g.Leases[i].Function = r.String()
	}
}

// Call is a api.TaskCall with its effects in the form in which they are applied.
type Call struct {
	api.TaskCall
	Writes  logentry.EffectWrites // without Memories and Release, which stay with the proposer
	Submits Graph                 // follow-up tasks; for a heartbeat, one Submit for each child among its steps
	// Placed says that the steps of a heartbeat are stored with their places, and that the task
	// numbers its outcomes from now on. That needs logversion.Second.
	Placed bool
}

// AppendCalls appends a command with the calls.
func AppendCalls(dst []byte, calls []Call) []byte {
	if slices.ContainsFunc(calls, func(c Call) bool { return c.Placed }) {
		return appendPlaces(appendCalls(append(dst, byte(CommandPlacedCalls)), calls), calls)
	}
	return appendCalls(append(dst, byte(CommandCalls)), calls)
}

func appendCalls(dst []byte, calls []Call) []byte {
	dst = binary.AppendUvarint(dst, len(calls))
	for i := range calls {
		c := &calls[i]
		kind := c.Kind
		if len(c.Writes.Outbox) > 0 {
			kind = completeWithOutbox
		} else if kind == api.CallRelease && c.NotForMe {
			kind = handBack
		}
		if Detailed(&c.TaskCall) {
			dst = append(dst, byte(detailed))
		}
		dst = append(append(dst, byte(kind)), c.ID[:]...)
		dst = binary.AppendUvarint(dst, c.LeaseID)
		switch c.Kind {
		case api.CallComplete:
			dst = binary.AppendBytes(binary.AppendBytes(dst, c.Result), c.Writes.Own)
			dst = c.Submits.Append(dst)
			if len(c.Writes.Outbox) > 0 {
				dst = appendOutbox(dst, c.Writes.Outbox)
			}
		case api.CallFail:
			dst = binary.AppendUvarint(append(dst, byteOf(c.Final)), c.RetryAfterMS)
			dst = binary.AppendBytes(binary.AppendBytes(dst, c.Error.Code), c.Error.Message)
		case api.CallHeartbeat:
			dst = binary.AppendBytes(binary.AppendUvarint(dst, c.Extend), c.Progress)
		case api.CallRequestInput:
			dst = binary.AppendBytes(dst, c.Request)
		}
		if Detailed(&c.TaskCall) {
			dst = c.appendDetails(dst)
		}
	}
	return dst
}

// ReadCalls reads calls that share memory with the command.
func ReadCalls(r *binary.Reader) []Call {
	calls := make([]Call, r.Count(18))
	for i := range calls {
		c := &calls[i]
		c.Kind = api.TaskCallKind(r.Byte())
		hasDetails := c.Kind == detailed
		if hasDetails {
			c.Kind = api.TaskCallKind(r.Byte())
		}
		c.ID, c.LeaseID = r.Bytes16(), api.LeaseID(r.Uvarint())
		switch c.Kind {
		case api.CallComplete, completeWithOutbox:
			c.Result, c.Writes.Own = r.Bytes(), r.Bytes()
			c.Submits = ReadGraph(r)
			if c.Kind == completeWithOutbox {
				c.Kind, c.Writes.Outbox = api.CallComplete, readOutbox(r)
			}
		case api.CallFail:
			c.Final, c.RetryAfterMS = r.Byte() == 1, r.Int64()
			c.Error = api.TaskError{Code: r.String(), Message: r.String()}
		case api.CallHeartbeat:
			c.Extend, c.Progress = r.Int(), r.Bytes()
		case api.CallRequestInput:
			c.Request = r.Bytes()
		case handBack:
			c.Kind, c.NotForMe = api.CallRelease, true
		case api.CallRelease:
		default:
			r.Fail(fmt.Errorf("call of unknown kind %d", c.Kind))
		}
		if hasDetails {
			c.readDetails(r)
		}
		if r.Err != nil {
			return nil
		}
	}
	return calls
}

// SubmitWriting submits one task, and makes writes in the same commit.
type SubmitWriting struct {
	Submit Submit
	Writes logentry.EffectWrites // as in Call
}

// Encode returns the command.
func (c *SubmitWriting) Encode() []byte {
	return appendOutbox(binary.AppendBytes(c.Submit.Append([]byte{byte(CommandSubmitWriting)}), c.Writes.Own), c.Writes.Outbox)
}

// ReadSubmitWriting reads what Encode has written after the kind.
func ReadSubmitWriting(r *binary.Reader) SubmitWriting {
	c := SubmitWriting{ReadSubmit(r), logentry.EffectWrites{Own: r.Bytes(), Outbox: readOutbox(r)}}
	if len(c.Submit.Tasks) != 1 {
		r.Fail(binary.ErrMalformed)
	}
	return c
}

func appendOutbox(dst []byte, all []logentry.OutboxMessage) []byte {
	dst = binary.AppendUvarint(dst, len(all))
	for i := range all {
		dst = binary.AppendUvarint(append(dst, all[i].ID[:]...), all[i].To)
		dst = binary.AppendBytes(dst, all[i].Writes)
	}
	return dst
}

func readOutbox(r *binary.Reader) []logentry.OutboxMessage {
	all := make([]logentry.OutboxMessage, r.Count(18))
	for i := range all {
		all[i] = logentry.OutboxMessage{ID: r.Bytes16(), To: r.Uvarint32(), Writes: r.Bytes()}
	}
	return all
}

// PutState writes a shared state.
type PutState struct {
	Key, ContentType string
	TTLMillis        int64   // 0: forever
	IfVersion        *uint64 // version that the state must have; nil: any
	Owner            api.StateOwner
	KeptMillis       int64 // stands in for the life of an owner that is only in memory; 0: it is durable
	Value            []byte
}

// Append returns the command.
func (p *PutState) Append() []byte {
	return p.append(append(make([]byte, 0, p.size()), byte(CommandPutState)))
}

// size returns the maximum size of the encoded write.
func (p *PutState) size() int {
	return len(p.Value) + len(p.Key) + len(p.ContentType) + len(p.Owner.Tenant) + 80
}

func (p *PutState) append(b []byte) []byte {
	b = binary.AppendBytes(binary.AppendBytes(b, p.Key), p.ContentType)
	b = binary.AppendUvarint(b, p.TTLMillis)

	owned := p.Owner != api.StateOwner{}
	b = AppendFlags(b, new(p.IfVersion != nil), &owned)
	if p.IfVersion != nil {
		b = binary.AppendUvarint(b, *p.IfVersion)
	}
	if owned {
		b = binary.AppendUvarint(appendOwner(b, p.Owner), p.KeptMillis)
	}
	return binary.AppendBytes(b, p.Value)
}

// ReadPutState reads a PutState that shares memory with the command.
func ReadPutState(r *binary.Reader) *PutState {
	p := &PutState{Key: r.String(), ContentType: r.String(), TTLMillis: r.Int64()}

	var hasVersion, owned bool
	ReadFlags(r, &hasVersion, &owned)
	if hasVersion {
		p.IfVersion = new(r.Uvarint())
	}
	if owned {
		p.Owner = readOwner(r)
		p.KeptMillis = r.Int64()
	}

	p.Value = r.Bytes()
	return p
}

func appendOwner(dst []byte, o api.StateOwner) []byte {
	return binary.AppendBytes(append(dst, o.TaskID[:]...), o.Tenant)
}

func readOwner(r *binary.Reader) api.StateOwner {
	return api.StateOwner{TaskID: r.Bytes16(), Tenant: r.String()}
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
		Name  string         `json:"name"`
		Patch api.QueuePatch `json:"patch"`
	}
	// DeleteQueue removes a queue. Without Force, it does not remove a queue with tasks that have
	// not ended.
	DeleteQueue struct {
		Name  string `json:"name"`
		Force bool   `json:"force"`
	}
	// PutAgent registers an agent.
	PutAgent struct {
		ID              string          `json:"id"`
		Config          api.AgentConfig `json:"config"`
		FunctionVectors FunctionVectors `json:"function_vectors,omitempty"`
		Made            int             `json:"made,omitempty"` // how many vectors in Config come from its texts; 0: unknown
		Queue           api.QueueConfig `json:"queue"`          // configuration of the queues that do not exist yet
		Only            Queues          `json:"only,omitempty"` // an agent that also serves other queues is not replaced
	}
	// AgentCommand removes an agent, drains it or ends its leases, depending on its kind.
	AgentCommand struct {
		ID     string `json:"id"`
		Drain  bool   `json:"drain,omitempty"`
		Reason string `json:"reason,omitempty"`
		Only   Queues `json:"only,omitempty"` // an agent that also serves other queues seems not to exist
	}
	// Redrive queues failed tasks again.
	Redrive struct {
		Queue    string       `json:"queue"`
		IDs      []api.TaskID `json:"ids"`
		Children bool         `json:"children,omitempty"` // they get in even if the queue is full
		Only     Queues       `json:"only,omitempty"`     // in which failed children may be submitted anew
	}
	// ChangeTasks cancels, updates or deletes the tasks in IDs that have one of the statuses.
	ChangeTasks struct {
		Action    api.TaskAction   `json:"action"`
		IDs       []api.TaskID     `json:"ids"`
		Status    []api.TaskStatus `json:"status"`
		Priority  *int             `json:"priority,omitempty"`
		RunAt     int64            `json:"run_at,omitempty"`
		Only      Queues           `json:"only,omitempty"` // the queues in which it may cancel children
		ResultsOf string           `json:"results_of,omitempty"`
		Edits
	}
	// GiveInput answers the question of a task.
	GiveInput struct {
		ID api.TaskID `json:"id"`
		api.Answer
	}
	// Send gives a message to a task.
	Send struct {
		ID api.TaskID `json:"id"`
		api.TaskMessage
	}
	// Rerun queues a task again, without a step and the later ones.
	Rerun struct {
		TaskCommand
		api.Rerun
	}
	// TaskCommand is about one task, and about others of its run.
	TaskCommand struct {
		ID   api.TaskID `json:"id"`
		Only Queues     `json:"only,omitempty"`
	}
	// Index adds further ended tasks of a queue to the index by terms.
	Index struct {
		Queue string `json:"queue"`
	}
	// Purge removes expired tasks, idempotency keys, states and agents.
	Purge struct {
		Tasks  []api.TaskID `json:"tasks,omitempty"`
		Keys   [][]byte     `json:"keys,omitempty"`   // idempotency keys that have expired
		States []string     `json:"states,omitempty"` // keys of states that have expired
		Agents []string     `json:"agents,omitempty"`
	}
	// BoundLetters stores or ends the warning about the dead letters of a queue, and drops some.
	BoundLetters struct {
		Queue uint32       `json:"queue"`
		Warn  bool         `json:"warn,omitempty"`
		Drop  []api.TaskID `json:"drop,omitempty"`
	}
	// Delivered removes the delivered outbox messages for the log with the number To. Through is
	// the number of the last of these outbox messages.
	Delivered struct {
		To      uint32 `json:"to"`
		Through uint64 `json:"through"`
	}
	// DeleteState removes a shared state.
	DeleteState struct {
		Key       string  `json:"key"`
		IfVersion *uint64 `json:"if_version,omitempty"`
	}
)

// EncodeJSON returns a command whose body is JSON.
func EncodeJSON(kind Kind, body any) []byte {
	command := bytes.NewBuffer([]byte{byte(kind)})
	encoder := json.NewEncoder(command)
	encoder.SetEscapeHTML(false) // the values of clients keep their size
	if err := encoder.Encode(body); err != nil {
		panic(fmt.Sprintf("scheduler: command of kind %d: %v", kind, err)) // cannot happen: all bodies are our own types
	}
	return bytes.TrimSuffix(command.Bytes(), []byte("\n"))
}

// DecodeJSON decodes the body of a command that EncodeJSON has returned.
func DecodeJSON[T any](b []byte) (v T, err error) {
	err = json.Unmarshal(b, &v)
	return v, err
}
