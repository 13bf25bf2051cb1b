// Package outbox delivers what completed tasks write to other logs.
//
// A completion may write to collections that are in another log than the task. One commit cannot
// change both logs, so these writes become outbox messages: rows that the completion's own commit
// adds. The node that leads the tasks delivers the messages to each log in order, and a later
// command removes the delivered messages.
//
// # Why a message takes effect exactly once
//
// Each target log records the last message that it got from the task's log, in the same commit as
// the writes of that message. It accepts a delivery only if Delivery.After names this message. So a
// delivery that is sent twice takes effect once, even if two nodes believe that they lead.
//
// The sender must know which messages come after the last delivered one. They are delivered in
// order: if the last delivered message is still in the backlog, the sender resumes after it. If
// not, the message was removed, and nothing in the backlog was delivered.
//
// This conclusion is only right on a node that has applied the completion of the last delivered
// message. The node that delivered the message has applied this completion. Any other node learns
// of the message from the response of the target log. Before it draws the conclusion, it proposes a
// command to the task's log and waits until the command is applied. By then, the node has also
// applied every earlier command.
//
// This protocol does not depend on time, on who leads, or on how long a log was unreachable. If the
// task's log was restored from a backup, the last delivered message may belong to a completion that
// the backup lacks. That completion never comes back, so the sender delivers the whole backlog.
//
// # Order among logs
//
// Messages for different logs may write the same points, for example before and after a collection
// was spread. So a message waits until the messages of earlier completions have left the backlogs
// of such logs. The oldest message never waits, so there is no deadlock.
package outbox

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

const (
	// MessagesMax and bytesMax bound the waiting messages. Completions that would exceed them
	// are refused. All replicas must refuse the same completions, so changing the limits needs a
	// new kind of command.
	MessagesMax = 10_000
	bytesMax    = 256 << 20
	// DeliveryBytes is how much one delivery carries. A larger message goes alone.
	DeliveryBytes = 4 << 20
	// deliveryTimeout is how long a completion waits until its messages are delivered, and how long
	// one attempt to deliver may take.
	deliveryTimeout = 10 * time.Second
	// redeliveryBackoff is the delay after a failed attempt.
	redeliveryBackoff = 100 * time.Millisecond
)

// Options configure Open. All fields are needed.
type Options struct {
	// Deliver sends messages to another log. to is the number of that log. See
	// scheduler.Points.
	Deliver func(ctx context.Context, to uint32, d logentry.Delivery) (logentry.Delivered, error)
	// Overlapping returns the logs whose earlier messages must arrive before a message for a log.
	Overlapping func(ctx context.Context, to uint32) ([]uint32, error)
	// Propose proposes a command to the log of the tasks, and waits until it is applied here.
	Propose func(ctx context.Context, command []byte) error
	// Ended counts messages that were delivered, or lost with their collection.
	Ended  func(delivered, lost int)
	Logger *slog.Logger
	Stop   context.Context // ends calls of Await
}

// Outbox holds the messages that are not known to be delivered. Any goroutine may call the methods,
// except those with a batch: they belong to commands, which the log applies one after the other.
type Outbox struct {
	store *storage.Store
	o     Options
	wake  chan struct{} // makes Run look for messages to deliver

	mu        sync.Mutex          // guards the fields below
	backlogs  map[uint32]*backlog // by target log; an empty backlog still remembers the last delivered message
	count     int
	bytes     int                          // bytes of their rows
	newest    uint64                       // number of the last applied message
	committed uint64                       // number of the last message whose row can be read
	open      map[api.TaskID]*openDelivery // tasks with messages that are not delivered
}

// backlog holds the messages that wait for one log.
type backlog struct {
	waiting []waitingMessage   // in the order of their numbers
	last    logentry.MessageID // last message that the log got, as far as this node knows
	busy    bool               // a worker delivers them
}

type waitingMessage struct {
	id      logentry.MessageID
	number  uint64
	bytes   int // bytes of the row
	created int64
	of      *openDelivery
	removed chan struct{} // closed when the message leaves the backlog
}

// openDelivery is a completion with messages that are not delivered yet.
type openDelivery struct {
	task api.TaskID
	left int
	done chan struct{} // closed when none is left
}

// Open loads the messages of a store.
func Open(store *storage.Store, o Options) (*Outbox, error) {
	x := &Outbox{store: store, o: o, wake: make(chan struct{}, 1), backlogs: map[uint32]*backlog{},
		open: map[api.TaskID]*openDelivery{}}
	err := store.ScanRows(commands.TableOutbox, nil, func(key, row []byte) (bool, error) {
		log, number, err := commands.ParseMessageKey(key)
		if err != nil {
			return false, err
		}
		id, task, created, _, err := commands.ReadMessage(row)
		if err != nil {
			return false, fmt.Errorf("message %x: %w", key, err)
		}
		x.add(log, number, task, waitingMessage{id: id, bytes: len(row), created: created})
		return true, nil
	})
	x.committed = x.newest
	return x, err
}

func (x *Outbox) backlog(log uint32) *backlog {
	b := x.backlogs[log]
	if b == nil {
		b = &backlog{}
		x.backlogs[log] = b
	}
	return b
}

// Admit refuses the messages of a completion if too many wait already.
func (x *Outbox) Admit(more []logentry.OutboxMessage) error {
	if len(more) == 0 {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	bytes := 0
	for i := range more {
		bytes += len(more[i].Writes)
	}
	if x.count+len(more) <= MessagesMax && x.bytes+bytes <= bytesMax {
		return nil
	}
	return &api.Error{Kind: api.KindOverloaded, RetryAfter: time.Second,
		Text: fmt.Sprintf("%d writes of completed tasks (%d bytes) already wait for their shards, so no more are accepted", x.count, x.bytes)}
}

// add adds a message that has a row.
func (x *Outbox) add(log uint32, number uint64, task api.TaskID, w waitingMessage) {
	of := x.open[task]
	if of == nil {
		of = &openDelivery{task: task, done: make(chan struct{})}
		x.open[task] = of
	}
	of.left++
	w.of, w.number, w.removed = of, number, make(chan struct{})
	b := x.backlog(log)
	b.waiting = append(b.waiting, w)
	x.count++
	x.bytes += w.bytes
	x.newest = max(x.newest, number)
}

// Size returns the number of waiting messages, their bytes, and for how many milliseconds the
// oldest has been waiting.
func (x *Outbox) Size(now int64) (count, bytes int, age int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	first := now
	for _, b := range x.backlogs {
		if len(b.waiting) > 0 {
			first = min(first, b.waiting[0].created)
		}
	}
	return x.count, x.bytes, now - first
}

// Add writes the messages of a completion to rows. Each call of number must return a
// greater number than the call before.
func (x *Outbox) Add(b *storage.Batch, task api.TaskID, all []logentry.OutboxMessage, now int64, number func() uint64) {
	if len(all) == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := range all {
		n, number := &all[i], number()
		row := commands.AppendMessage(nil, task, now, n)
		b.PutRow(commands.TableOutbox, commands.MessageKey(n.To, number), row)
		x.add(n.To, number, task, waitingMessage{id: n.ID, bytes: len(row), created: now})
	}
}

// Remove applies a command that removes delivered messages.
func (x *Outbox) Remove(batch *storage.Batch, d commands.Delivered) {
	x.mu.Lock()
	defer x.mu.Unlock()
	b := x.backlog(d.To)
	gone := 0
	for ; gone < len(b.waiting) && b.waiting[gone].number <= d.Through; gone++ {
		w := &b.waiting[gone]
		batch.DeleteRow(commands.TableOutbox, commands.MessageKey(d.To, w.number))
		x.count--
		x.bytes -= w.bytes
		close(w.removed)
		if w.of.left--; w.of.left == 0 {
			delete(x.open, w.of.task)
			close(w.of.done)
		}
	}
	b.waiting = b.waiting[gone:]
}

// Committed must be called when the rows of all added messages can be read.
func (x *Outbox) Committed() {
	x.mu.Lock()
	added := x.newest > x.committed
	x.committed = x.newest
	x.mu.Unlock()
	if added {
		x.wakeUp()
	}
}

// Run delivers messages until ctx is done. Only the leader may call it.
func (x *Outbox) Run(ctx context.Context) {
	var workers sync.WaitGroup // one for each log that messages wait for
	defer workers.Wait()
	for {
		x.mu.Lock()
		for log, b := range x.backlogs {
			if !b.busy && x.ready(b) > 0 {
				b.busy = true
				workers.Go(func() { x.workOff(ctx, log) })
			}
		}
		x.mu.Unlock()
		select {
		case <-x.wake:
		case <-ctx.Done():
			return
		}
	}
}

// ready returns how many messages of a backlog have rows that can be read.
func (x *Outbox) ready(b *backlog) int {
	i := len(b.waiting)
	for i > 0 && b.waiting[i-1].number > x.committed {
		i--
	}
	return i
}

// wakeUp wakes Run.
func (x *Outbox) wakeUp() {
	select {
	case x.wake <- struct{}{}:
	default:
	}
}

// workOff delivers the messages for a log until none is left or ctx is done.
func (x *Outbox) workOff(ctx context.Context, log uint32) {
	defer func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.backlogs[log].busy = false
		x.wakeUp() // there may be new messages
	}()
	failing := false
	for {
		more := false
		err := service.Try(x.o.Logger, func() (err error) {
			more, err = x.Deliver(ctx, log)
			return err
		})
		if ctx.Err() != nil || err == nil && !more {
			return
		}
		if err == nil {
			failing = false
			continue
		}
		if !failing {
			failing = true
			x.o.Logger.Warn("writes of completed tasks could not be delivered yet and are retried",
				"shard", log, "error", err)
		}
		_ = service.Sleep(ctx, redeliveryBackoff)
	}
}

// Deliver takes one step for a log: it removes delivered messages, or delivers more. Deliver
// returns true if there may be messages left.
func (x *Outbox) Deliver(ctx context.Context, log uint32) (more bool, err error) {
	x.mu.Lock()
	b := x.backlog(log)
	last, waiting := b.last, b.waiting[:x.ready(b)]
	x.mu.Unlock()
	if len(waiting) == 0 {
		return false, nil
	}
	if i := slices.IndexFunc(waiting, func(w waitingMessage) bool { return w.id == last }); i >= 0 {
		err := x.o.Propose(ctx, commands.EncodeJSON(commands.CommandDelivered, commands.Delivered{To: log, Through: waiting[i].number}))
		return true, err
	}
	due, err := x.awaitTurn(ctx, log, waiting)
	if err != nil || due == 0 {
		return true, err
	}
	d, err := x.delivery(log, last, waiting, due)
	if err != nil || len(d.Messages) == 0 { // they were removed meanwhile
		return true, err
	}
	attempt, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	response, err := x.o.Deliver(attempt, log, d)
	if err != nil {
		return true, err
	}
	if response.Last != d.Messages[len(d.Messages)-1].ID {
		// Another node has delivered messages, or this node did before a restart. Once this node has
		// applied the tick, it knows these messages, and can deliver the messages that follow them.
		if err := x.o.Propose(ctx, []byte{byte(commands.CommandTick)}); err != nil {
			return true, err
		}
	} else {
		x.o.Ended(len(d.Messages)-response.Lost, response.Lost)
		if response.Lost > 0 {
			x.o.Logger.Warn("writes of completed tasks are lost because their collection was deleted",
				"shard", log, "completions", response.Lost)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	b.last = response.Last
	return true, nil
}

// awaitTurn returns how many of the messages that wait for a log overtake no message for an
// overlapping log. If there are none, it waits until a message in their way is removed, and
// returns 0.
func (x *Outbox) awaitTurn(ctx context.Context, log uint32, waiting []waitingMessage) (due int, err error) {
	attempt, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	others, err := x.o.Overlapping(attempt, log)
	if err != nil {
		return 0, err
	}
	oldest := x.oldest(others)
	for due < len(waiting) && (waiting[due].number < oldest.number || waiting[due].of == oldest.of) {
		due++
	}
	if due > 0 {
		return due, nil
	}
	select {
	case <-oldest.removed:
		return 0, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// oldest returns the first message that waits for any of some logs. If there is none, the result
// has the highest possible number.
func (x *Outbox) oldest(logs []uint32) waitingMessage {
	x.mu.Lock()
	defer x.mu.Unlock()
	oldest := waitingMessage{number: math.MaxUint64}
	for _, log := range logs {
		if b := x.backlogs[log]; b != nil && len(b.waiting) > 0 && b.waiting[0].number < oldest.number {
			oldest = b.waiting[0]
		}
	}
	return oldest
}

// delivery reads the first messages that wait for a log: as many as one delivery carries, and at
// most due.
func (x *Outbox) delivery(log uint32, last logentry.MessageID, waiting []waitingMessage, due int) (logentry.Delivery, error) {
	d := logentry.Delivery{After: last}
	bytes := 0
	for _, w := range waiting[:due] {
		if bytes += w.bytes; len(d.Messages) > 0 && bytes > DeliveryBytes {
			break
		}
		row, ok, err := x.store.Row(commands.TableOutbox, commands.MessageKey(log, w.number))
		if err != nil || !ok {
			return logentry.Delivery{}, err
		}
		_, _, _, writes, err := commands.ReadMessage(row)
		if err != nil {
			return logentry.Delivery{}, err
		}
		d.Messages = append(d.Messages, logentry.OutboxMessage{ID: w.id, Writes: writes})
	}
	later := waiting[len(d.Messages):]
	d.Later = func(id logentry.MessageID) bool {
		return slices.ContainsFunc(later, func(w waitingMessage) bool { return w.id == id })
	}
	return d, nil
}

// Await waits until the messages of completions are delivered. It sets PointsPending for the
// completions whose messages are not delivered in time.
func (x *Outbox) Await(ctx context.Context, calls []api.TaskCall, out []api.CallOutcome) {
	open := map[int]*openDelivery{}
	x.mu.Lock()
	if len(x.open) > 0 {
		for i := range calls {
			if of := x.open[calls[i].ID]; of != nil && calls[i].Kind == api.CallComplete && out[i].Err == nil {
				open[i] = of
			}
		}
	}
	x.mu.Unlock()
	if len(open) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	for i, of := range open {
		select {
		case <-of.done:
		case <-ctx.Done():
		case <-x.o.Stop.Done():
		}
		select {
		case <-of.done:
		default:
			out[i].PointsPending = true
		}
	}
}

// AwaitLog waits until the messages that wait for a log now are delivered, for at most
// deliveryTimeout.
func (x *Outbox) AwaitLog(ctx context.Context, log uint32) error {
	var removed chan struct{}
	x.mu.Lock()
	if b := x.backlogs[log]; b != nil && len(b.waiting) > 0 {
		removed = b.waiting[len(b.waiting)-1].removed
	}
	x.mu.Unlock()
	if removed == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	select {
	case <-removed:
		return nil
	case <-ctx.Done():
	case <-x.o.Stop.Done():
	}
	return api.Refuse(api.KindClosed, api.CodeShardUnavailable,
		"the memories of completed tasks have not reached their shards yet, and the request depends on them")
}
