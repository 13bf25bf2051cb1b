package worker

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// Database is where a worker gets its tasks: a *client.Client or a *vectord.DB. Stop the worker
// before you close a DB. Otherwise the results of its running functions are lost.
type Database interface {
	Agents() api.Agents
	Tasks() api.Tasks
}

const (
	requestTimeout = time.Minute

	// A call of more than sharedBytesMax gets a request of its own, so that it delays no other task.
	sharedBytesMax = 256 << 10
	batchBytesMax  = 4 << 20
)

var backoff = service.Backoff{First: 50 * time.Millisecond, Max: 2 * time.Second}

// retry calls request until it succeeds, fails for good, or ctx ends.
func (w *Worker) retry(ctx context.Context, request func(context.Context) error) error {
	for failures := 1; ; failures++ {
		limited, cancel := context.WithTimeout(ctx, requestTimeout)
		err := request(limited)
		cancel()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !temporary(err):
			return err
		case failures == 1:
			w.log(slog.LevelWarn, "a request has failed, trying again", "error", err)
		}
		if err := service.Sleep(ctx, backoff.After(failures)); err != nil {
			return err
		}
	}
}

// temporary reports whether the same request may succeed later.
func temporary(err error) bool {
	switch api.KindOf(err) {
	case api.KindInternal, // which includes broken connections
		api.KindOverloaded, api.KindNoMemory, api.KindTimeout, api.KindClosed, api.KindNoSpace:
		return !closed(err)
	}
	return false
}

// closed reports whether err says that the database will never work again.
func closed(err error) bool { return api.CodeOf(err) == api.CodeDatabaseClosed }

// leaseLost reports whether err says that the worker no longer holds a task.
func leaseLost(err error) bool {
	code := api.CodeOf(err)
	return code == api.CodeLeaseLost || code == api.CodeTaskTerminal || code == api.CodeTaskNotFound
}

// batcher lets calls of one kind share requests, and so the server's writes to the disk. It has no
// timer: it sends a call at once, or with all others that arrive while a request is in flight.
type batcher struct {
	tasks api.Tasks
	queue chan batchedCall
}

type batchedCall struct {
	call    api.TaskCall
	bytes   int
	outcome chan api.CallOutcome // has room for the one outcome
}

// errBatchRefused is the outcome of all calls of a request that the server has refused as a whole.
var errBatchRefused = errors.New("one of the calls of the request is invalid")

func newBatcher(tasks api.Tasks) *batcher { return &batcher{tasks, make(chan batchedCall)} }

// call makes a call of about the given size once.
func (b *batcher) call(ctx context.Context, call api.TaskCall, bytes int) (api.CallOutcome, error) {
	if bytes > sharedBytesMax {
		return b.tasks.CallOne(ctx, call)
	}
	c := batchedCall{call, bytes, make(chan api.CallOutcome, 1)}
	select {
	case b.queue <- c:
	case <-ctx.Done():
		return api.CallOutcome{}, ctx.Err()
	}
	select {
	case outcome := <-c.outcome:
		if errors.Is(outcome.Err, errBatchRefused) {
			return b.tasks.CallOne(ctx, call)
		}
		return outcome, outcome.Err
	case <-ctx.Done():
		return api.CallOutcome{}, ctx.Err()
	}
}

// run sends the calls until ctx ends.
func (b *batcher) run(ctx context.Context) {
	for {
		select {
		case first := <-b.queue:
			b.send(ctx, b.collect(first))
		case <-ctx.Done():
			return
		}
	}
}

// collect returns first and the calls that are waiting.
func (b *batcher) collect(first batchedCall) []batchedCall {
	batch := []batchedCall{first}
	for bytes := first.bytes; bytes < batchBytesMax && len(batch) < api.MaxTaskBatch; {
		select {
		case c := <-b.queue:
			batch, bytes = append(batch, c), bytes+c.bytes
		default:
			return batch
		}
	}
	return batch
}

func (b *batcher) send(ctx context.Context, batch []batchedCall) {
	calls := make([]api.TaskCall, len(batch))
	for i := range batch {
		calls[i] = batch[i].call
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	outcomes, err := b.tasks.Call(ctx, calls)
	if err != nil && len(batch) > 1 && !temporary(err) {
		err = errBatchRefused
	}
	for i, c := range batch {
		if err != nil {
			c.outcome <- api.CallOutcome{Err: err}
		} else {
			c.outcome <- outcomes[i]
		}
	}
}
