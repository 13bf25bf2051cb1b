package worker

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

// Backend is where a worker gets its tasks: a *client.Client, or the result of vectord.DB.Backend.
// It has the same methods as the client.
type Backend interface {
	RegisterAgent(ctx context.Context, id string, config api.AgentConfig) error
	HeartbeatAgent(ctx context.Context, id string, h api.AgentHeartbeat) (api.AgentNews, error)
	RemoveAgent(ctx context.Context, id string) error
	Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error)
	CallTasks(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error)
	Task(ctx context.Context, id api.TaskID) (api.Task, error)
	ScrollTasks(ctx context.Context, s api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error)
	Steps(ctx context.Context, id api.TaskID, l api.StepList) (steps []api.Step, next int, err error)
}

var _ Backend = (*client.Client)(nil)

const (
	requestTimeout = time.Minute
	backoffFirst   = 50 * time.Millisecond
	backoffMax     = 2 * time.Second

	// A call of more than sharedBytesMax gets a request of its own, so that it delays no other task.
	sharedBytesMax = 256 << 10
	batchBytesMax  = 4 << 20
)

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
		if err := backOff(ctx, failures); err != nil {
			return err
		}
	}
}

// backOff waits for a random time that grows with the number of failures.
func backOff(ctx context.Context, failures int) error {
	const doublingsMax = 10
	limit := min(backoffFirst<<min(failures-1, doublingsMax), backoffMax)
	return sleep(ctx, limit/2+rand.N(limit/2))
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// temporary reports whether the same request may succeed later.
func temporary(err error) bool {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.RetryAfter > 0 || e.Code == api.CodeNotLeader || e.Status == http.StatusRequestTimeout ||
			e.Status == http.StatusTooManyRequests ||
			e.Status >= http.StatusInternalServerError && e.Status != http.StatusNotImplemented
	}
	switch api.KindOf(err) {
	case api.KindInternal, // which includes broken connections
		api.KindOverloaded, api.KindNoMemory, api.KindTimeout, api.KindClosed, api.KindNoSpace:
		return !errors.Is(err, ErrClosed)
	}
	return false
}

// leaseLost reports whether err says that the worker no longer holds a task.
func leaseLost(err error) bool {
	code := codeOf(err)
	return code == api.CodeLeaseLost || code == api.CodeTaskTerminal || code == api.CodeTaskNotFound
}

// codeOf returns the code of an error of either kind of backend.
func codeOf(err error) api.Code {
	if code := client.CodeOf(err); code != "" {
		return code
	}
	return api.CodeOf(err)
}

func callAlone(ctx context.Context, backend Backend, call api.TaskCall) (api.CallOutcome, error) {
	outcomes, err := backend.CallTasks(ctx, []api.TaskCall{call})
	if err != nil {
		return api.CallOutcome{}, err
	}
	return outcomes[0], outcomes[0].Err
}

// batcher lets calls of one kind share requests, and so the server's writes to the disk. It has no
// timer: it sends a call at once, or with all others that arrive while a request is in flight.
type batcher struct {
	backend Backend
	queue   chan batchedCall
}

type batchedCall struct {
	call    api.TaskCall
	bytes   int
	outcome chan api.CallOutcome // has room for the one outcome
}

// errBatchRefused is the outcome of all calls of a request that the server has refused as a whole.
var errBatchRefused = errors.New("one of the calls of the request is invalid")

func newBatcher(backend Backend) *batcher { return &batcher{backend, make(chan batchedCall)} }

// call makes a call of about the given size once.
func (b *batcher) call(ctx context.Context, call api.TaskCall, bytes int) (api.CallOutcome, error) {
	if bytes > sharedBytesMax {
		return callAlone(ctx, b.backend, call)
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
			return callAlone(ctx, b.backend, call)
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
	outcomes, err := b.backend.CallTasks(ctx, calls)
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
