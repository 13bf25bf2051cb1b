package commands

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
)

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
	TableOutbox   = 'i' // log, number → what a completion writes to that log
	TableExample  = 'x' // queue, task → what the queue has learned from the task
	TableJournal  = 'j' // task, kind, number or name → a step, a child or output; see package journal
	TableLetter   = 'l' // the dead letters and the tasks that they hold; see package letters
	TableCause    = 'w' // task → how it ended, while blocked tasks that this has woken wait for their turn
)

// RowVersion is the first byte of binary rows.
const RowVersion = 1

// These replace RowVersion in a header that has a Work.
const (
	workVersion  = 3
	orderVersion = 4 // its LastOrder is not 0
)

// Header is the part of a task that changes. Its times are in milliseconds since the Unix epoch.
type Header struct {
	Status  api.TaskStatus
	Created int64
	Updated int64
	RunAt   int64 // when a scheduled or suspended task is queued, or when the timeout of a running one began again (0: it did not)
	History
}

// History is the part of a Header that stays zero while a task only waits for its first attempt.
type History struct {
	Attempt      int   // number of the current or last attempt
	Series       int   // attempts that count against the limit
	Started      int64 // when the attempt started
	Agent        string
	Lease        api.LeaseID
	LeaseSeconds int
	LeaseExpires int64
	CancelBy     int64 // when a running task is cancelled even if its agent does not stop; 0: cancel was not called
	Preferred    string
	Progress     []byte
	InputRequest []byte
	InputAnswer  []byte
	Result       []byte
	Failure      *api.TaskError // error of the last failed attempt
	Fingerprint  uint64         // hash of the completion, to recognize a repeated one
	// Earlier has the attempts that have ended, the oldest first. It lacks the attempt that is
	// running, and the one with which the task has ended. The other fields describe these.
	Earlier []api.Attempt
	// Releases and Questions count the attempts that Series does not count, since the submission
	// or the last redrive. Invariant: both are 0 if Earlier is empty.
	Releases, Questions int
	// Declined has the agents that have handed the task back since its submission, its last redrive
	// or its last reassignment. Invariant: it is not longer than Releases.
	Declined []Decline
	Work     *Work // nil: all zero
}

// AppendBody appends the encoded body of a task.
func AppendBody(dst []byte, n *api.NewTask) []byte {
	dst = append(dst, RowVersion)
	priority, flags := byte(api.DefaultPriority), byte(0)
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
	dst = binary.AppendBytes(dst, n.Payload)
	if n.Parts != "" {
		dst = binary.AppendBytes(dst, n.Parts)
	}
	return dst
}

// DecodeBody decodes what AppendBody has encoded. The payload and the metadata share memory with b.
func DecodeBody(b []byte) (n api.NewTask, err error) {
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
	n.RunAt, n.DelayMS, n.Deadline = api.Timestamp(r.Int64()), r.Int64(), api.Timestamp(r.Int64())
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
	if len(r.Rest) > 0 {
		n.Parts = r.String()
	}
	if priority > api.MaxPriority || n.RunAt < 0 || n.Deadline < 0 || n.DelayMS < 0 {
		r.Fail(binary.ErrMalformed)
	}
	return n, r.End()
}

// earlierBytesMin is the size of the smallest attempt in a header.
const earlierBytesMin = 6

// AppendHeader appends the encoded header of a task, the id of the task's queue and the task's
// sequence number.
func AppendHeader(dst []byte, queue uint32, seq uint64, h *Header) []byte {
	version := byte(RowVersion)
	if h.Work != nil {
		version = workVersion
		if h.Work.LastOrder != 0 {
			version = orderVersion
		}
	}
	dst = append(dst, version, byte(h.Status))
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
	dst = AppendFailure(dst, h.Failure)
	if h.Work != nil {
		dst = h.Work.append(dst)
	}
	if version == orderVersion {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, h.Work.LastOrder), h.Work.Reordered)
	}
	if len(h.Earlier) == 0 { // most tasks
		return dst
	}
	dst = binary.AppendUvarint(dst, len(h.Earlier))
	for _, a := range h.Earlier {
		dst = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(dst, a.Number), a.StartedAt), a.EndedAt)
		dst = AppendFailure(binary.AppendBytes(binary.AppendBytes(dst, a.AgentID), a.Outcome), a.Error)
	}
	if h.Releases != 0 || h.Questions != 0 {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, h.Releases), h.Questions)
	}
	if len(h.Declined) > 0 {
		dst = binary.AppendUvarint(dst, len(h.Declined))
		for _, d := range h.Declined {
			dst = binary.AppendFixed64(binary.AppendBytes(dst, d.Agent), uint64(d.Trade))
		}
	}
	return dst
}

// These bytes begin an encoded error.
const (
	noFailure       = 0
	plainFailure    = 1
	detailedFailure = 2
)

func hasDetails(e *api.TaskError) bool { return e.Step != "" || e.Traceback != "" }

// AppendFailure appends an error, which may be nil.
func AppendFailure(dst []byte, e *api.TaskError) []byte {
	switch {
	case e == nil:
		return append(dst, noFailure)
	case !hasDetails(e):
		return binary.AppendBytes(binary.AppendBytes(append(dst, plainFailure), e.Code), e.Message)
	}
	dst = binary.AppendBytes(binary.AppendBytes(append(dst, detailedFailure), e.Code), e.Message)
	return binary.AppendBytes(binary.AppendBytes(dst, e.Step), e.Traceback)
}

// ReadFailure reads what AppendFailure has encoded.
func ReadFailure(r *binary.Reader) *api.TaskError {
	switch r.Byte() {
	case plainFailure:
		return &api.TaskError{Code: r.String(), Message: r.String()}
	case detailedFailure:
		return &api.TaskError{Code: r.String(), Message: r.String(), Step: r.String(), Traceback: r.String()}
	}
	return nil
}

// DecodeHeader decodes what AppendHeader has encoded. The returned header shares memory with b.
func DecodeHeader(b []byte) (queue uint32, seq uint64, h Header, err error) {
	r := binary.Reader{Rest: b}
	version := r.Byte()
	if version != RowVersion && version != workVersion && version != orderVersion {
		return 0, 0, h, fmt.Errorf("task of version %d, this program reads versions %d, %d and %d",
			version, RowVersion, workVersion, orderVersion)
	}
	h.Status = api.TaskStatus(r.Byte())
	queue, seq = r.Uvarint32(), r.Uvarint()
	h.Created, h.Updated, h.RunAt = r.Int64(), r.Int64(), r.Int64()
	h.Attempt, h.Series, h.Started = r.Int(), r.Int(), r.Int64()
	h.Lease, h.LeaseSeconds, h.LeaseExpires = api.LeaseID(r.Uvarint()), r.Int(), r.Int64()
	h.CancelBy, h.Fingerprint = r.Int64(), r.Uvarint()
	h.Agent, h.Preferred = r.String(), r.String()
	h.Progress, h.InputRequest, h.InputAnswer, h.Result = r.Bytes(), r.Bytes(), r.Bytes(), r.Bytes()
	h.Failure = ReadFailure(&r)
	if version != RowVersion {
		h.Work = readWork(&r)
	}
	if version == orderVersion {
		h.Work.LastOrder, h.Work.Reordered = r.Int64(), r.Int()
	}
	if len(r.Rest) > 0 {
		for range r.Count(earlierBytesMin) {
			a := api.Attempt{Number: r.Int(), StartedAt: api.Timestamp(r.Int64()), EndedAt: api.Timestamp(r.Int64()),
				AgentID: r.String(), Outcome: api.AttemptOutcome(r.String())}
			a.Error = ReadFailure(&r)
			h.Earlier = append(h.Earlier, a)
		}
	}
	if len(r.Rest) > 0 && len(h.Earlier) > 0 {
		h.Releases, h.Questions = r.Int(), r.Int()
	}
	if len(r.Rest) > 0 && h.Releases > 0 {
		for range r.Count(declineBytesMin) {
			h.Declined = append(h.Declined, Decline{r.String(), api.TradeID(r.Fixed64())})
		}
	}
	if h.Status < api.TaskScheduled || h.Status > api.TaskCancelled {
		r.Fail(binary.ErrMalformed)
	}
	return queue, seq, h, r.End()
}

// PeekHeader returns the queue and the status of what AppendHeader has encoded.
func PeekHeader(b []byte) (queue uint32, status api.TaskStatus, err error) {
	r := binary.Reader{Rest: b}
	r.Byte()
	status, queue = api.TaskStatus(r.Byte()), r.Uvarint32()
	return queue, status, r.Err
}

// QueueRow is the row of a queue, as JSON.
type QueueRow struct {
	ID     uint32          `json:"id"`
	Name   string          `json:"name"`
	Size   int             `json:"vector_size"`
	Config api.QueueConfig `json:"config"`
	// Unindexed is the key in TableEnded from which on the tasks may be missing in TableTerm; nil:
	// none is missing.
	Unindexed []byte `json:"unindexed,omitempty"`
	// Deleting says that the queue is removed as soon as all of its tasks have failed.
	Deleting bool `json:"deleting,omitempty"`
	// DelayedUntil is the time before which no task is leased, because an agent has asked for that.
	DelayedUntil int64 `json:"delayed_until,omitempty"`
}

// AgentRow is the row of an agent, as JSON.
type AgentRow struct {
	Config          api.AgentConfig `json:"config"`
	FunctionVectors FunctionVectors `json:"function_vectors,omitempty"`
	Made            int             `json:"made,omitempty"` // see PutAgent
	Draining        bool            `json:"draining,omitempty"`
	Number          uint64          `json:"number"`
	Registered      int64           `json:"registered,omitempty"` // when it got its vectors
}

// FunctionVectors has the vectors of those functions of an agent that have texts, by their names.
type FunctionVectors = map[string][][]float32

// SubmittedEarlier is the record of a submission with an idempotency key.
type SubmittedEarlier struct {
	ID          api.TaskID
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

// AppendMessage appends the encoded row of an outbox message.
func AppendMessage(dst []byte, task api.TaskID, created int64, n *logentry.OutboxMessage) []byte {
	dst = binary.AppendUvarint(append(append(dst, n.ID[:]...), task[:]...), created)
	return append(dst, n.Writes...)
}

// ReadMessage decodes what AppendMessage has encoded. writes shares memory with row.
func ReadMessage(row []byte) (id logentry.MessageID, task api.TaskID, created int64, writes []byte, err error) {
	r := binary.Reader{Rest: row}
	id, task, created = r.Bytes16(), r.Bytes16(), r.Int64()
	return id, task, created, r.Rest, r.Err
}

// AppendState appends the encoded row of a shared state. The value is in separate rows. The
// parameter size is the value's number of bytes, and chunks is the number of these rows.
func AppendState(dst []byte, st *api.State, size, chunks int) []byte {
	dst = binary.AppendUvarint(append(dst, RowVersion), st.Version)
	for _, n := range [...]int64{int64(st.UpdatedAt), int64(st.ExpiresAt), int64(size), int64(chunks)} {
		dst = binary.AppendUvarint(dst, n)
	}

	dst = binary.AppendBytes(dst, st.ContentType)
	if st.StateOwner != (api.StateOwner{}) {
		dst = appendOwner(dst, st.StateOwner)
	}
	return dst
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
func DecodeState(key string, row []byte) (st api.State, size, chunks int, err error) {
	r := binary.Reader{Rest: row}
	st.Key = key
	if v := r.Byte(); v != RowVersion {
		return st, 0, 0, fmt.Errorf("%s of version %d, this program reads version %d", DescribeState(key), v, RowVersion)
	}
	st.Version, st.UpdatedAt, st.ExpiresAt = r.Uvarint(), api.Timestamp(r.Int64()), api.Timestamp(r.Int64())
	size, chunks, st.ContentType = r.Int(), r.Int(), r.String()
	if len(r.Rest) > 0 {
		st.StateOwner = readOwner(&r)
	}
	if err := r.End(); err != nil {
		return st, 0, 0, fmt.Errorf("%s: %w", DescribeState(key), err)
	}
	return st, size, chunks, nil
}
