package format

import (
	"crypto/rand"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord"
)

// This file computes values that are stored in the rows of a task, or that follow from these rows.

// Public sets the fields of p that come from the header. p must have its body already.
func (h *Header) Public(p *vectord.Task) {
	p.Status, p.CreatedAt, p.UpdatedAt = h.Status, vectord.Timestamp(h.Created), vectord.Timestamp(h.Updated)
	p.Attempt, p.Agent, p.Progress, p.CancelRequested = h.Attempt, h.Agent, h.Progress, h.CancelBy != 0
	p.InputRequest, p.InputResponse, p.Result, p.Error = h.InputRequest, h.InputAnswer, h.Result, h.Failure
	if h.Status == vectord.TaskRunning {
		p.LeaseID, p.LeaseExpiresAt = h.Lease, vectord.Timestamp(h.LeaseExpires)
	}
	if h.Status == vectord.TaskScheduled {
		p.RunAt = vectord.Timestamp(h.RunAt)
	}
}

// Attempts returns the attempts at the task, the oldest first.
func (h *Header) Attempts() []vectord.Attempt {
	if last, ok := h.LastAttempt(); ok {
		return append(slices.Clip(h.Earlier), last)
	}
	return h.Earlier
}

// LastAttempt returns the latest attempt if h.Earlier does not contain it. This is the attempt that
// is running, or the one with which the task has ended.
func (h *Header) LastAttempt() (vectord.Attempt, bool) {
	a := vectord.Attempt{Number: h.Attempt, AgentID: h.Agent, StartedAt: vectord.Timestamp(h.Started), Outcome: vectord.AttemptRunning}
	n := len(h.Earlier)
	if h.Attempt == 0 || n > 0 && h.Earlier[n-1].Number == h.Attempt || !h.Status.Terminal() && h.Status != vectord.TaskRunning {
		return a, false
	}
	if h.Status.Terminal() {
		a.EndedAt = vectord.Timestamp(h.Updated)
	}
	switch h.Status {
	case vectord.TaskCompleted:
		a.Outcome = vectord.AttemptCompleted
	case vectord.TaskFailed:
		a.Outcome, a.Error = vectord.AttemptFailed, h.Failure
	case vectord.TaskCancelled:
		a.Outcome = vectord.AttemptCancelled
	}
	return a, true
}

// AttemptErrorBytes bounds the message of the error that is kept for an earlier attempt. The last
// error of a task is kept as a whole.
const AttemptErrorBytes = 200

// KeepAttempt adds an attempt to the earlier ones.
func (h *Header) KeepAttempt(a vectord.Attempt) {
	if a.Error != nil && len(a.Error.Message) > AttemptErrorBytes {
		a.Error = &vectord.TaskError{Code: a.Error.Code, Message: strings.ToValidUTF8(a.Error.Message[:AttemptErrorBytes], "") + "…"}
	}
	earlier := h.Earlier[max(0, len(h.Earlier)+2-vectord.MaxAttemptsShown):] // leaves room for this attempt and the next one
	h.Earlier = append(slices.Clip(earlier), a)                              // a new slice, because callers may have the old one
}

// Backoff returns the pause after an attempt, in milliseconds. Its jitter is derived from the
// task's id, so that every replica computes the same pause.
func Backoff(b vectord.Backoff, id vectord.TaskID, attempt, series int) int64 {
	pause := float64(b.InitialMS)
	for i := 1; i < series && pause < float64(b.MaxMS); i++ {
		pause *= b.Factor
	}
	pause = min(pause, float64(b.MaxMS))
	seed := xxh3.HashSeed(id[:], uint64(attempt))
	// The hash's 53 high bits, scaled to -1 to 1. The explicit conversion prevents a fused
	// multiply-subtract instruction, which would round differently.
	pause *= 1 + float64(b.Jitter*(float64(seed>>11)/(1<<52)-1))
	return int64(pause)
}

// NewTaskIDs returns n ascending ids of version 7 (RFC 9562) for one moment.
func NewTaskIDs(millis int64, n int) []vectord.TaskID {
	ids := make([]vectord.TaskID, n)
	random := make([]byte, 10*n)
	rand.Read(random)                                  // never fails
	counter := binary.BigEndian.Uint16(random) & 0x3ff // in the lower quarter of its 12 bits, to leave room for n more
	for i := range ids {
		id := ids[i][:]
		c := counter + uint16(i)
		binary.BigEndian.PutUint64(id, uint64(millis+int64(c>>12))<<16|0x7000|uint64(c&0xfff))
		copy(id[8:], random[10*i:])
		id[8] = id[8]&0x3f | 0x80
	}
	return ids
}
