package commands

import (
	"crypto/rand"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// This file computes values that are stored in the rows of a task, or that follow from these rows.

// Public sets the fields of p that come from the header. p must have its body already.
func (h *Header) Public(p *api.Task) {
	p.Status, p.CreatedAt, p.UpdatedAt = h.Status, api.Timestamp(h.Created), api.Timestamp(h.Updated)
	p.Attempt, p.Agent, p.Progress, p.CancelRequested = h.Attempt, h.Agent, h.Progress, h.CancelBy != 0
	p.InputRequest, p.InputResponse, p.Result, p.Error = h.InputRequest, h.InputAnswer, h.Result, h.Failure
	if w := h.Work; w != nil {
		p.Function, p.ParentID, p.RunID, p.Steps = w.Function, w.Parent, w.Run, w.Steps
		p.StepsEpoch, p.UnreadMessages, p.Version, p.Parked = w.Epoch, w.Unread, w.Version, w.Parked
		p.Called, p.Delegators = w.ParentStep != 0, w.Delegators
		p.Undoing = w.UndoBy != 0 && !h.Status.Terminal()
	}
	if h.Status == api.TaskRunning {
		p.LeaseID, p.LeaseExpiresAt = h.Lease, api.Timestamp(h.LeaseExpires)
	}
	if h.Status == api.TaskScheduled {
		p.RunAt = api.Timestamp(h.RunAt)
	}
}

// Attempts returns the attempts at the task, the oldest first.
func (h *Header) Attempts() []api.Attempt {
	if last, ok := h.LastAttempt(); ok {
		return append(slices.Clip(h.Earlier), last)
	}
	return h.Earlier
}

// LastAttempt returns the latest attempt if h.Earlier does not contain it. This is the attempt that
// is running, or the one with which the task has ended.
func (h *Header) LastAttempt() (api.Attempt, bool) {
	a := api.Attempt{Number: h.Attempt, AgentID: h.Agent, StartedAt: api.Timestamp(h.Started), Outcome: api.AttemptRunning}
	n := len(h.Earlier)
	if h.Attempt == 0 || n > 0 && h.Earlier[n-1].Number == h.Attempt || !h.Status.Terminal() && h.Status != api.TaskRunning {
		return a, false
	}
	if h.Status.Terminal() {
		a.EndedAt = api.Timestamp(h.Updated)
	}
	switch h.Status {
	case api.TaskCompleted:
		a.Outcome = api.AttemptCompleted
	case api.TaskFailed:
		a.Outcome, a.Error = api.AttemptFailed, h.Failure.Brief()
	case api.TaskCancelled:
		a.Outcome = api.AttemptCancelled
	}
	return a, true
}

// AttemptErrorBytes bounds the message of the error that is kept for an earlier attempt. The last
// error of a task is kept as a whole.
const AttemptErrorBytes = 200

// KeepAttempt adds an attempt to the earlier ones.
func (h *History) KeepAttempt(a api.Attempt) {
	if a.Error = a.Error.Brief(); a.Error != nil && len(a.Error.Message) > AttemptErrorBytes {
		a.Error = &api.TaskError{Code: a.Error.Code, Step: a.Error.Step,
			Message: strings.ToValidUTF8(a.Error.Message[:AttemptErrorBytes], "") + "…"}
	}
	earlier := h.Earlier[max(0, len(h.Earlier)+2-api.MaxAttemptsShown):] // leaves room for this attempt and the next one
	h.Earlier = append(slices.Clip(earlier), a)                          // a new slice, because callers may have the old one
}

// Backoff returns the delay after an attempt, in milliseconds. Its jitter is derived from the
// task's id, so that every replica computes the same delay.
func Backoff(b api.Backoff, id api.TaskID, attempt, series int) int64 {
	return b.Millis(series, xxh3.HashSeed(id[:], uint64(attempt)))
}

// NewTaskIDs returns n ascending ids of version 7 (RFC 9562) for one moment.
func NewTaskIDs(millis int64, n int) []api.TaskID {
	ids := make([]api.TaskID, n)
	random := make([]byte, 10*max(n, 1))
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
