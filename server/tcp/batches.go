package tcpserver

import (
	"context"
	"errors"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/wire"
)

// batch is a frame with several items of type T, each of which gets its own response of type R.
type batch[T, R any] struct {
	frame *frame
	queue string // queue of its tasks
	items []T    // the valid items
	// answers has one element per item in the frame, in order. answers[at[i]] is the response to
	// items[i].
	responses []R
	at        []int
}

// batches says how to process one kind of frame with several items.
type batches[T, R any] struct {
	scope auth.Scope
	// waits says that a frame waits for the memory to decode it. Calls do not, because heartbeats
	// share their lane.
	waits bool
	read  func(f *frame) (*batch[T, R], error)
	hand  func(ctx context.Context, c *conn, queue string, items []T) ([]R, error)
	reply func(responses []R) wire.Marshaler
}

var submitting = &batches[api.NewTask, wire.Submitted]{
	scope: auth.ScopeQueues,
	waits: true,
	read:  readSubmit,
	hand: func(ctx context.Context, c *conn, queue string, tasks []api.NewTask) ([]wire.Submitted, error) {
		results, err := withTasks(ctx, c, func(t backend.Tasks) ([]api.Submitted, error) {
			return t.SubmitEach(ctx, queue, tasks)
		})
		if err != nil {
			return nil, err
		}
		responses := make([]wire.Submitted, len(results))
		for i := range results {
			if denied, ok := errors.AsType[*auth.Denial](results[i].Err); ok {
				results[i].Err = api.Errorf(api.KindDenied, "%s", denied.Text)
			}
			c.server.logInternal(wire.FrameSubmitBatch, results[i].Err)
			responses[i] = wire.SubmittedOf(&results[i])
		}
		return responses, nil
	},
	reply: func(responses []wire.Submitted) wire.Marshaler { return &wire.SubmittedBatch{Results: responses} },
}

var calling = &batches[api.TaskCall, wire.Outcome]{
	scope: auth.ScopeServer, // nothing here checks the collections that completions write
	read:  readCalls,
	hand: func(ctx context.Context, c *conn, _ string, calls []api.TaskCall) ([]wire.Outcome, error) {
		outcomes, err := c.call(ctx, calls)
		if err != nil {
			return nil, err
		}
		responses := make([]wire.Outcome, len(outcomes))
		for i := range outcomes {
			c.server.logInternal(wire.FrameAckBatch, outcomes[i].Err)
			responses[i] = wire.OutcomeOf(&outcomes[i])
		}
		return responses, nil
	},
	reply: func(responses []wire.Outcome) wire.Marshaler { return &wire.OutcomeBatch{Results: responses} },
}

func readSubmit(f *frame) (*batch[api.NewTask, wire.Submitted], error) {
	var m wire.Submit
	if _, err := m.UnmarshalMsg(f.body); err != nil {
		return nil, wire.Malformed(f.Type, err)
	}
	b := newBatch[api.NewTask, wire.Submitted](f, len(m.Tasks))
	b.queue = m.Queue
	for i := range m.Tasks {
		task, err := m.Tasks[i].NewTask()
		if err != nil {
			b.responses[i] = wire.SubmittedOf(&api.Submitted{Err: err})
			continue
		}
		b.add(i, task)
	}
	return b, nil
}

func readCalls(f *frame) (*batch[api.TaskCall, wire.Outcome], error) {
	var m wire.CallBatch
	if _, err := m.UnmarshalMsg(f.body); err != nil {
		return nil, wire.Malformed(f.Type, err)
	}
	b := newBatch[api.TaskCall, wire.Outcome](f, len(m.Calls))
	left := wire.FullBudget()
	for i := range m.Calls {
		call, err := m.Calls[i].TaskCall(&left)
		if err == nil && (call.Kind == api.CallHeartbeat) != (f.Type == wire.FrameHeartbeatBatch) {
			err = api.Errorf(api.KindInvalid, "call: %s has no place in %s", m.Calls[i].Call, f.Type)
		}
		if err != nil {
			b.responses[i] = wire.OutcomeOf(&api.CallOutcome{Err: err})
			continue
		}
		b.add(i, call)
	}
	return b, nil
}

func newBatch[T, R any](f *frame, n int) *batch[T, R] {
	return &batch[T, R]{frame: f, items: make([]T, 0, n), responses: make([]R, n), at: make([]int, 0, n)}
}

// add adds item i of the frame to the valid items.
func (b *batch[T, R]) add(i int, item T) {
	b.items, b.at = append(b.items, item), append(b.at, i)
}

// serveBatches serves the frames of a lane. If several frames for the same queue have piled up, it
// passes their items to the scheduler in one call.
func serveBatches[T, R any](c *conn, l lane, kind *batches[T, R]) {
	var together []*batch[T, R]
	for f := range l {
		next := readBatch(c, f, kind)
		for next != nil {
			together = append(together[:0], next)
			next = nil
			var lacking *frame // it must not wait while the frames before it hold memory
			bytes := len(together[0].frame.body)
			for items := len(together[0].items); next == nil && items < api.MaxTaskBatch; {
				f := l.take()
				if f == nil {
					break
				}
				if c.reserveTasks(f) != nil {
					lacking = f
					break
				}

				more := readBatch(c, f, kind)
				if more == nil { // refused
					continue
				}
				bytes += len(more.frame.body)
				if more.queue != together[0].queue || items+len(more.items) > api.MaxTaskBatch || bytes > wire.MaxFrameBytes {
					next = more
					continue
				}
				items += len(more.items)
				together = append(together, more)
			}
			handTogether(c, together, kind)
			if lacking != nil {
				next = readBatch(c, lacking, kind)
			}
		}
	}
}

// take returns the next frame in the lane, or nil if there is none. It does not wait.
func (l lane) take() *frame {
	select {
	case f := <-l:
		return f
	default:
		return nil
	}
}

// reserveTasks reserves memory for the decoded form of a batch, unless the frame has it already. It
// does not wait.
func (c *conn) reserveTasks(f *frame) error {
	if f.mayDecode {
		return nil
	}

	err := c.server.options.Memory.TakeDecoded(len(f.body), wire.TaskBytes(f.body), f.reserve)
	f.mayDecode = err == nil
	return err
}

// readBatch decodes a frame. If the frame is invalid, it answers with an error and returns nil.
func readBatch[T, R any](c *conn, f *frame, kind *batches[T, R]) *batch[T, R] {
	if _, err := c.authorize(auth.Write, kind.scope, ""); err != nil {
		c.finish(f, nil, err)
		return nil
	}
	b, err := guarded(context.Background(), c, f, func(ctx context.Context) (*batch[T, R], error) {
		err := c.reserveTasks(f)
		if kind.waits && api.KindOf(err) == api.KindOverloaded {
			err = c.awaitDecoded(ctx, f, wire.TaskBytes(f.body))
		}
		if err != nil {
			return nil, err
		}
		return kind.read(f)
	})
	if err != nil {
		c.finish(f, nil, err)
		return nil
	}
	c.server.metrics.messages.Add(float64(len(b.responses)))
	return b
}

// handTogether passes the items of several batches for one queue to the scheduler, and answers each
// batch.
func handTogether[T, R any](c *conn, together []*batch[T, R], kind *batches[T, R]) {
	items := together[0].items
	if len(together) > 1 {
		items = make([]T, 0, api.MaxTaskBatch)
		for _, b := range together {
			items = append(items, b.items...)
		}
	}
	var responses []R
	var err error
	if len(items) > 0 {
		responses, err = guarded(context.Background(), c, together[0].frame, func(ctx context.Context) ([]R, error) {
			responses, err := kind.hand(ctx, c, together[0].queue, items)
			if err == nil && len(responses) != len(items) {
				panic(fmt.Sprintf("the scheduler gave %d answers to %d items", len(responses), len(items)))
			}
			return responses, err
		})
	}
	for _, b := range together {
		if err != nil {
			c.finish(b.frame, nil, err)
			continue
		}
		for i, at := range b.at {
			b.responses[at] = responses[i]
		}
		responses = responses[len(b.at):]
		c.finish(b.frame, kind.reply(b.responses), nil)
	}
}
