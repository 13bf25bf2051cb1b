package scheduler

import (
	"fmt"
	"unsafe"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// This file keeps a task small that waits again after an attempt. An outage of a provider can make
// a whole backlog fail, and the server cannot refuse tasks that it has accepted.
//
// When a waiting task spills, its history becomes brief: it keeps what timers, lists and
// dispatching need. The times, errors and sizes, in which all tasks differ, are only in the
// header's row. Tasks with equal brief histories share one. They share it apart from their details,
// so that ten tenants and ten agents cost twenty objects and not a hundred.
//
// A command calls tx.load before it changes a history, or reads a field that a brief one lacks.
// Readers call state.whole, which leaves the task as it is.

// These are estimates of memory in bytes. TestFootprint compares them with the heap.
const (
	// historyBytes is the size of a history, as the allocator rounds it.
	historyBytes = 352
	// attemptBytes is for an earlier attempt with its error.
	attemptBytes = 160 + commands.AttemptErrorBytes
	// retryBytes is for the further entries of a task that has had an attempt: in its last agent's
	// list, and in the buckets of the ready queue.
	retryBytes = taskindex.EntryBytes + 96
)

// history has the attempts of a task and their traces.
type history struct {
	commands.History
	shown    uint64   // the last item of its stream that is durable
	failedBy []string // agents whose attempts have failed since the last start or redrive

	// Invariant: the header's row of a task with a brief history is committed.
	brief  bool
	avoids []string // the result of task.avoided, while the history is brief

	sharers int // 0: it belongs to one task
	counted int // the bytes that footprint counts for it
}

// bytes returns the memory of a history.
func (h *history) bytes() int {
	bytes := historyBytes + len(h.Progress) + len(h.InputRequest) + len(h.InputAnswer)
	bytes += len(h.Earlier)*attemptBytes + (len(h.Declined)+len(h.failedBy))*2*stringBytes
	if e := h.Failure; e != nil {
		bytes += len(e.Code) + len(e.Message) + len(e.Step) + len(e.Traceback)
	}
	if h.Work != nil {
		bytes += int(unsafe.Sizeof(*h.Work)) + linkBytes
		for _, by := range h.Work.Delegators {
			bytes += 2*stringBytes + len(by.Queue) + len(by.Function)
		}
	}
	return bytes
}

// bytesPerTask returns the memory that each task with this history takes because of it.
func (h *history) bytesPerTask() int {
	if h.Attempt == 0 {
		return 0
	}
	return retryBytes
}

// chargeHistory replaces the bytes that are counted for a history.
func (s *state) chargeHistory(h *history, bytes int) {
	s.footprint.bytes += int64(bytes - h.counted)
	h.counted = bytes
}

// spillHistory makes the history of a waiting task brief, and shares it if possible.
func (s *state) spillHistory(t *task) {
	streaming := t.Work != nil && t.shown != t.Work.Stream.Last // showStreams will change the history
	if t.sharers > 0 || t.Status == api.TaskRunning || streaming {
		return
	}

	if t.Attempt > 0 && !t.brief {
		s.chargeHistory(t.history, 0)
		t.history = t.briefHistory()
	}

	// The history of a child names its parent, so hardly another task has the same.
	if isChild := t.run() != t.id; !isChild {
		s.shareHistory(t)
	}
}

// briefHistory returns the fields of a waiting task's history that stay in memory.
func (t *task) briefHistory() *history {
	h := &history{brief: true}
	h.Attempt, h.Series = t.Attempt, t.Series
	h.Agent, h.Preferred, h.Declined = t.Agent, t.Preferred, t.Declined

	// With all of their agents, few tasks would have the same history.
	if n := len(t.failedBy); n > 0 {
		h.failedBy = []string{t.failedBy[n-1]}
	}
	if len(t.new.Vector) > 0 {
		h.avoids = t.avoided()
	}

	if t.Work != nil {
		w := *t.Work
		w.StepBytes, w.Messages, w.Unread, w.Sent, w.Epoch, w.Forgotten = 0, 0, 0, 0, 0, 0
		w.Stream, w.Log, w.DelayedSince = commands.Tail{}, commands.Tail{}, 0
		h.Work = &w
	}
	return h
}

// shareHistory replaces the history of a task by an equal shared one. If there is none, it offers
// the task's history to later tasks.
func (s *state) shareHistory(t *task) {
	f := &s.footprint
	s.chargeHistory(t.history, 0)

	f.key = t.appendHistoryKey(f.key[:0])
	found := f.histories[string(f.key)]
	if found == nil {
		found = t.history
		f.histories[string(f.key)] = found
		s.chargeHistory(found, found.bytes()+linkBytes+len(f.key))
	}

	found.sharers++
	t.history = found
	f.bytes += int64(found.bytesPerTask())
}

func (h *history) appendHistoryKey(key []byte) []byte {
	key = binary.AppendStrings(key, h.failedBy)
	key = binary.AppendStrings(key, h.avoids)

	key = binary.AppendUvarint(key, len(h.Declined)) // a header without earlier attempts lacks them
	for _, d := range h.Declined {
		key = binary.AppendBytes(key, d.Agent)
		key = binary.AppendFixed64(key, uint64(d.Trade))
	}
	return commands.AppendHeader(key, 0, 0, &commands.Header{History: h.History})
}

// load gives a task its own, whole history, so that the command may change it. After the next
// commit, the task spills again. If the row cannot be read, the command ends with tx.loadErr.
func (x *tx) load(t *task) {
	if t.brief || t.sharers > 0 {
		x.loadHistory(t)
	}
}

func (x *tx) loadHistory(t *task) {
	s, was := x.s, t.history

	own, err := s.copyHistory(t)
	if err != nil {
		x.loadErr = err
	}
	s.releaseHistory(was)

	t.history = own
	s.measure(t)
	s.footprint.spilling = append(s.footprint.spilling, t)
}

// releaseHistory stops counting a history for one of its tasks.
func (s *state) releaseHistory(h *history) {
	if h.sharers == 0 {
		s.chargeHistory(h, 0)
		return
	}

	f := &s.footprint
	f.bytes -= int64(h.bytesPerTask())
	h.sharers--

	if h.sharers == 0 {
		f.key = h.appendHistoryKey(f.key[:0])
		delete(f.histories, string(f.key))
		s.chargeHistory(h, 0)
	}
}

// copyHistory returns the whole history of a task. With an error, it returns the fields that are in
// memory. It reads the committed rows and not a command's batch, because the read must not count
// against the command's budget: other replicas may have the history in memory.
func (s *state) copyHistory(t *task) (*history, error) {
	h := &history{History: t.History, shown: t.shown, failedBy: t.failedBy}
	if t.Work != nil {
		h.Work = new(*t.Work)
	}
	if !t.brief {
		return h, nil
	}

	header, err := s.storedHeader(s.store.Reader, t.id)
	if err != nil {
		return h, fmt.Errorf("read the header of task %s: %w", t.id, err)
	}
	if header == nil {
		return h, fmt.Errorf("task %s has no header", t.id)
	}

	h.History, h.shown = header.History, header.Worked().Stream.Last
	return h, nil
}

// whole returns a task with its whole history. The result may be a copy, so it is only for reading,
// and the dispatcher must not get it.
func (s *state) whole(t *task) (*task, error) {
	if !t.brief {
		return t, nil
	}

	h, err := s.copyHistory(t)
	if err != nil {
		return nil, err
	}

	whole := *t
	whole.history = h
	return &whole, nil
}

// findWhole is like find, but returns the result of whole.
func (s *state) findWhole(id api.TaskID, now int64) (*task, error) {
	t, err := s.find(id, now)
	if t == nil {
		return nil, err
	}
	return s.whole(t)
}
