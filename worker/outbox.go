package worker

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
)

const (
	heartbeatBytesMax = 1 << 20 // a heartbeat that has reached this size takes no further item
	itemBytes         = 256     // what a step or an item of output needs besides its content
	backlogMax        = 4       // unsent heartbeats of a task; beyond them chunks wait and log lines are dropped
)

// outbox sends the steps, the output and the progress of one task, in order and with one heartbeat
// in flight. Items that arrive meanwhile share the next one. After an error it sends nothing more,
// so the stream has no gaps.
type outbox struct {
	// send stores a heartbeat of about the given size.
	send func(call api.TaskCall, bytes int) (api.CallOutcome, error)

	mu      sync.Mutex   // guards the fields below
	backlog []*heartbeat // not sent yet
	last    *heartbeat   // the newest heartbeat, sent or not
	sending bool         // a goroutine runs drain
	offset  int          // items of output so far
	dropped int          // log lines that were dropped and not mentioned yet
	err     error        // why nothing more is taken
}

type heartbeat struct {
	call     api.TaskCall
	bytes    int
	children int

	done    chan struct{} // closed once outcome and err are set
	outcome api.CallOutcome
	err     error
}

// storedStep is what the server says about a step that it has stored.
type storedStep struct {
	child   api.TaskID
	retryIn time.Duration // until the next try of a function; 0: there is none
}

// sentStep is a step on its way to the server.
type sentStep struct {
	heartbeat *heartbeat
	name      string
	child     int // its index among the children of the heartbeat; -1: it is none
}

// add adds a step of about the given size.
func (o *outbox) add(step api.NewStep, bytes int) sentStep {
	o.mu.Lock()
	defer o.mu.Unlock()
	h := o.open(bytes)
	h.call.Steps = append(h.call.Steps, step)
	sent := sentStep{h, step.Name, -1}
	if step.Task != nil {
		sent.child = h.children
		h.children++
	}
	return sent
}

// await returns once the step is durable.
func (s sentStep) await() (stored storedStep, err error) {
	h := s.heartbeat
	<-h.done
	if h.err == nil && s.child >= 0 {
		stored.child = h.outcome.Tasks[s.child]
	}
	stored.retryIn = time.Duration(h.outcome.RetryInMS[s.name]) * time.Millisecond
	return stored, h.err
}

// addChunk waits until the backlog has room, and adds a chunk.
func (o *outbox) addChunk(ctx context.Context, chunk api.Output) error {
	o.mu.Lock()
	for o.err == nil && len(o.backlog) > backlogMax {
		oldest := o.backlog[0]
		o.mu.Unlock()
		select {
		case <-oldest.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		o.mu.Lock()
	}
	defer o.mu.Unlock()
	o.addOutput(chunk)
	return o.err
}

// addLog adds a log line, or drops it if the backlog is full.
func (o *outbox) addLog(line api.Output) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.backlog) > backlogMax {
		o.dropped++
		return
	}
	o.noteDropped()
	o.addOutput(line)
}

func (o *outbox) setProgress(value json.RawMessage) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil {
		return o.err
	}
	if len(o.backlog) == 0 {
		o.open(0)
	}
	o.last.bytes += len(value) - len(o.last.call.Progress)
	o.last.call.Progress = value
	return nil
}

// flush waits until everything is sent or has failed, and closes the outbox.
func (o *outbox) flush() {
	o.mu.Lock()
	o.noteDropped()
	last := o.last
	o.mu.Unlock()
	if last != nil {
		<-last.done
	}
	o.close(errEnded)
}

// close makes all that is not in flight fail with err.
func (o *outbox) close(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.err = cmp.Or(o.err, err)
}

// noteDropped adds a log line about dropped lines. The caller holds o.mu.
func (o *outbox) noteDropped() {
	if o.dropped > 0 {
		o.addOutput(api.Output{Level: "warning", Log: fmt.Sprintf("%d lines were dropped: they came too fast", o.dropped)})
		o.dropped = 0
	}
}

// addOutput adds a chunk or a log line. The caller holds o.mu.
func (o *outbox) addOutput(item api.Output) {
	if o.err == nil {
		h := o.open(len(item.Chunk) + len(item.Log))
		h.call.Output = append(h.call.Output, item)
		o.offset++
	}
}

// open returns the heartbeat that takes an item of the given size. The caller holds o.mu.
func (o *outbox) open(bytes int) *heartbeat {
	h := o.last
	if len(o.backlog) == 0 || h.bytes >= heartbeatBytesMax || len(h.call.Steps)+len(h.call.Output) >= api.MaxTaskBatch {
		h = &heartbeat{call: api.TaskCall{OutputOffset: o.offset}, done: make(chan struct{})}
		o.backlog, o.last = append(o.backlog, h), h
	}
	h.bytes += itemBytes + bytes
	if !o.sending {
		o.sending = true
		go o.drain()
	}
	return h
}

// drain sends heartbeats until the backlog is empty.
func (o *outbox) drain() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.backlog) > 0 {
		h := o.backlog[0]
		o.backlog[0], o.backlog = nil, o.backlog[1:]
		if h.err = o.err; h.err == nil {
			o.mu.Unlock()
			h.outcome, h.err = o.send(h.call, h.bytes)
			o.mu.Lock()
			o.err = cmp.Or(o.err, h.err)
		}
		close(h.done)
	}
	o.sending = false
}
