package client

import (
	"context"
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/wire"
)

// batcher sends messages of type M in batches, and delivers a response of type R for each message.
// The client's mu guards its fields.
type batcher[M, R any] struct {
	client  *TCP
	waiting []item[M, R]
	bytes   int         // bytes of the waiting messages
	onWay   int         // number of batches without a response
	timer   *time.Timer // runs while messages wait for a batch
	due     bool        // the first waiting message has waited for BatchWait

	send    func(t transport, key string, messages []M, done func([]R, error))
	refusal func(*R) error // why the server has refused a message, or nil
	size    func(*M) int
}

// item is a message that waits to be sent, or for its response.
type item[M, R any] struct {
	message M
	key     string // only messages with equal keys share a batch
	attempt int
	lost    bool // an attempt may have taken effect
	to      sink[R]
	index   int // argument index for the sink's method deliver
	bytes   int // approximate size of the message
}

// sink receives results, from any goroutine. The method deliver must not block.
type sink[R any] interface {
	deliver(index int, result R, err error)
}

func newTaskBatcher(c *TCP) *batcher[wire.NewTask, api.Submitted] {
	return newBatcher(c, &batcher[wire.NewTask, api.Submitted]{
		send:    transport.submit,
		refusal: func(s *api.Submitted) error { return s.Err },
		size:    (*wire.NewTask).Msgsize,
	})
}

func newCallBatcher(c *TCP) *batcher[wire.Call, api.CallOutcome] {
	return newBatcher(c, &batcher[wire.Call, api.CallOutcome]{
		send: func(t transport, key string, calls []wire.Call, done func([]api.CallOutcome, error)) {
			t.call(key == heartbeats, calls, done)
		},
		refusal: func(o *api.CallOutcome) error { return o.Err },
		size:    (*wire.Call).Msgsize,
	})
}

// heartbeats is the item.key of heartbeats, so that they get batches of their own. Other calls have
// the key "".
const heartbeats = "heartbeat"

func newBatcher[M, R any](c *TCP, b *batcher[M, R]) *batcher[M, R] {
	b.client = c
	b.timer = time.AfterFunc(time.Hour, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		b.due = len(b.waiting) > 0
		b.flush()
	})
	b.timer.Stop()
	return b
}

// add appends a message to b.waiting. Before each call of add, the caller must call TCP.take.
func (b *batcher[M, R]) add(i item[M, R]) error {
	b.client.mu.Lock()
	defer b.client.mu.Unlock()
	if b.client.failed != nil {
		return b.client.failed
	}
	if len(b.waiting) == 0 {
		b.timer.Reset(b.client.options.BatchWait)
	}
	i.bytes = b.size(&i.message)
	b.bytes += i.bytes
	b.waiting = append(b.waiting, i)
	b.flush()
	return nil
}

// flush sends batches until none is due. A batch is due when it is full, when its first message has
// waited for BatchWait, or when no other batch is on its way. The client's mu must be held.
func (b *batcher[M, R]) flush() {
	for len(b.waiting) >= b.client.options.BatchSize || b.bytes > tcpBatchBytesMax || len(b.waiting) > 0 && (b.due || b.onWay == 0) {
		select {
		case b.client.frames <- struct{}{}:
		default:
			return // the client calls flush again after the next response
		}
		items := b.take()
		messages := make([]M, len(items))
		for i := range items {
			messages[i] = items[i].message
		}
		key := items[0].key
		b.onWay++
		sendLocked(b.client, true,
			func(t transport, done func([]R, error)) { b.send(t, key, messages, done) },
			func(results []R, lost bool, err error) { b.finish(items, results, lost, err) })
	}
	if len(b.waiting) == 0 {
		b.due = false
		b.timer.Stop()
	}
}

// take removes the next batch from the waiting messages.
func (b *batcher[M, R]) take() []item[M, R] {
	n, bytes := 0, 0
	for n < min(len(b.waiting), b.client.options.BatchSize) && b.waiting[n].key == b.waiting[0].key {
		if n > 0 && bytes+b.waiting[n].bytes > tcpBatchBytesMax {
			break
		}
		bytes += b.waiting[n].bytes
		n++
	}
	items := make([]item[M, R], n)
	copy(items, b.waiting)
	left := copy(b.waiting, b.waiting[n:])
	clear(b.waiting[left:])
	b.waiting, b.bytes = b.waiting[:left], b.bytes-bytes
	if !b.due {
		b.timer.Reset(b.client.options.BatchWait)
	}
	return items
}

// finish is called when a batch has its response, or has failed. It passes the response to each
// message to the message's sink. If the server has refused a message temporarily, the client sends
// this message again. If the server reaches no leader, the client first connects again.
func (b *batcher[M, R]) finish(items []item[M, R], results []R, lost bool, err error) {
	b.client.mu.Lock()
	b.onWay--
	closed := b.client.failed != nil
	b.client.mu.Unlock()
	var again []item[M, R]
	var after time.Duration
	for i := range items {
		itemErr := err
		var result R
		if err == nil {
			if itemErr = b.refusal(&results[i]); itemErr == nil {
				result = results[i]
			}
			b.client.leaveIfCutOff(itemErr)
		}
		items[i].lost = items[i].lost || lost || mayHaveEffect(itemErr)
		temporary := itemErr != nil && StatusOf(itemErr) != 0 && retryable(itemErr)
		if temporary && items[i].attempt+1 < b.client.attempts(itemErr) && !closed {
			items[i].attempt++
			again = append(again, items[i])
			after = max(after, b.client.refused(items[i].attempt, itemErr))
			continue
		}
		b.deliver(&items[i], result, itemErr)
	}
	if len(again) > 0 {
		time.AfterFunc(after, func() { b.sendAgain(again) })
	}
}

// sendAgain puts messages at the front of b.waiting and sends them.
func (b *batcher[M, R]) sendAgain(items []item[M, R]) {
	b.client.mu.Lock()
	err := b.client.failed
	if err == nil {
		for i := range items {
			b.bytes += items[i].bytes
		}
		b.waiting = append(items, b.waiting...)
		b.due = true
		b.flush()
	}
	b.client.mu.Unlock()
	if err != nil {
		for i := range items {
			var none R
			b.deliver(&items[i], none, err)
		}
	}
}

// takeAll removes all waiting messages. The client's mu must be held.
func (b *batcher[M, R]) takeAll() []item[M, R] {
	items := b.waiting
	b.waiting, b.bytes, b.due = nil, 0, false
	b.timer.Stop()
	return items
}

// deliver passes the response to the message's sink and removes a value from TCP.room. The client's
// mu must not be held.
func (b *batcher[M, R]) deliver(i *item[M, R], result R, err error) {
	<-b.client.room
	i.to.deliver(i.index, result, afterLoss(err, i.lost))
}

// take waits until c.room is not full, and adds a value to it for a new message.
func (c *TCP) take(ctx context.Context) error {
	select {
	case c.room <- struct{}{}:
		return nil
	default:
	}
	select {
	case c.room <- struct{}{}:
		return nil
	case <-ctx.Done():
		return withoutEffect(ctx.Err())
	case <-c.closed:
		return withoutEffect(ErrClosed)
	}
}

// SubmitFunc submits a task to a queue. It does not wait for the response, but calls the function
// done when the response arrives. SubmitFunc blocks only while MaxPending messages have no
// response. The function done must not block, and the task's data must not change before its call.
// A task without an idempotency key gets one.
func (c *TCP) SubmitFunc(ctx context.Context, queue string, task *api.NewTask, done func(api.Submitted, error)) error {
	m, err := c.messageOf(task)
	if err != nil {
		return err
	}
	return c.tasks.enqueue(ctx, item[wire.NewTask, api.Submitted]{message: m, key: queue, to: doneFunc[api.Submitted](done)})
}

// messageOf returns the message for a task, with an idempotency key.
func (c *TCP) messageOf(task *api.NewTask) (wire.NewTask, error) {
	if task.Ref+task.OtherQueue != "" || len(task.DependsOnRefs) > 0 { // the client may send related tasks in different batches
		return wire.NewTask{}, api.Errorf(api.KindUnsupported, "tasks that refer to each other or name another queue must be submitted over HTTP")
	}
	m := wire.NewTaskOf(task)
	if m.IdempotencyKey == "" {
		m.IdempotencyKey = c.newKey()
	}
	return m, nil
}

// enqueue waits for room, and adds a message. After an error, the message is not sent.
func (b *batcher[M, R]) enqueue(ctx context.Context, i item[M, R]) error {
	if err := b.client.take(ctx); err != nil {
		return err
	}
	err := b.add(i)
	if err != nil {
		<-b.client.room
	}
	return err
}

type doneFunc[R any] func(R, error)

func (f doneFunc[R]) deliver(_ int, result R, err error) { f(result, err) }

// Submit submits tasks to a queue and returns the results in the order of the tasks. If a task was
// refused, the Err of its result wraps an *Error. Tasks must not refer to each other. If ctx ends
// or the connection fails, Submit fails with a *Partial[api.Submitted].
func (c *TCP) Submit(ctx context.Context, queue string, tasks ...api.NewTask) (results []api.Submitted, err error) {
	messages := make([]wire.NewTask, len(tasks))
	for i := range tasks {
		if messages[i], err = c.messageOf(&tasks[i]); err != nil {
			return nil, fmt.Errorf("submit to %q: %w", queue, err)
		}
	}

	send := func(ctx context.Context, messages []wire.NewTask) ([]api.Submitted, error) {
		results, err := sendAll(ctx, len(messages), errInSubmitted, func(i int, to sink[api.Submitted]) error {
			return c.tasks.enqueue(ctx, item[wire.NewTask, api.Submitted]{message: messages[i], key: queue, to: to, index: i})
		})
		if err != nil {
			err = fmt.Errorf("submit to %q: %w", queue, err)
		}
		return results, err
	}
	return manyItems[wire.NewTask, api.Submitted]{messages, send, errInSubmitted}.run(ctx)
}

// Call makes calls about leased tasks and returns the outcomes in the order of the calls. If a call
// was refused, the Err of its outcome wraps an *Error. If ctx ends or the connection fails, Call
// fails with a *Partial[api.CallOutcome].
func (c *TCP) Call(ctx context.Context, calls ...api.TaskCall) ([]api.CallOutcome, error) {
	items := make([]item[wire.Call, api.CallOutcome], len(calls))
	for i := range calls {
		m, err := wire.CallOf(&calls[i])
		if err != nil {
			return nil, withoutEffect(fmt.Errorf("call %d: %w", i, err))
		}
		items[i].message = m
		if calls[i].Kind == api.CallHeartbeat {
			items[i].key = heartbeats
		}
	}
	return manyItems[item[wire.Call, api.CallOutcome], api.CallOutcome]{items, c.sendCalls, errInOutcome}.run(ctx)
}

func (c *TCP) sendCalls(ctx context.Context, items []item[wire.Call, api.CallOutcome]) ([]api.CallOutcome, error) {
	outcomes, err := sendAll(ctx, len(items), errInOutcome, func(i int, to sink[api.CallOutcome]) error {
		one := items[i]
		one.to, one.index = to, i
		return c.calls.enqueue(ctx, one)
	})
	if err != nil {
		err = fmt.Errorf("call: %w", err)
	}
	return outcomes, err
}
