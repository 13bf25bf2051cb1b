package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/service"
)

// This file sends the events of tasks, and their streams, as server-sent events.

const (
	eventContentType = "text/event-stream"

	// keepAlive is the time without events after which the server sends a comment. The comment
	// tells proxies and the client that the stream is alive, and shows the server when the client
	// is gone.
	keepAlive = 5 * time.Second

	// eventsAhead is how many events of a stream may be queued. If the queue is full, the scheduler
	// waits.
	eventsAhead = 64

	// refusalWithin is how long the server waits for a refusal by the scheduler before it begins to
	// send the stream. A later refusal ends the stream with an event of the type error.
	refusalWithin = 250 * time.Millisecond
)

// eventsAPI serves the routes that stream the events of tasks.
type eventsAPI struct {
	schedulers *schedulers
	streams    *streamLimit
	log        *slog.Logger
}

func (a *eventsAPI) routes() []route {
	streamed := a.schedulers.streamed
	return []route{
		{"GET", "/tasks/{task}/events", permissionRead, scopeQueues, streamed(ofTask(a.taskEvents))},
		{"GET", "/tasks/{task}/stream", permissionRead, scopeQueues, streamed(ofTask(a.taskStream))},
		{"GET", "/tasks/{task}/run/stream", permissionRead, scopeRun, streamed(ofTask(a.runStream))},
		{"GET", "/events", permissionRead, scopeQueues, streamed(a.events)},
	}
}

// of returns the part of the request's scheduler that these routes use.
func (*eventsAPI) of(r *request) api.Tasks { return r.scheduler.Tasks() }

// feed is the source of a response with events. It passes the events with ids larger than after to
// send, until there are no more, ctx ends or send fails.
type feed func(ctx context.Context, after uint64, send func(sentEvent) error) error

// sentEvent is an event on its way to a client.
type sentEvent struct {
	id   uint64
	kind string
	data any
}

// eventsOf returns the events of a queue, of a task, or of all tasks.
func eventsOf(tasks api.Tasks, queue string, task api.TaskID) feed {
	return func(ctx context.Context, after uint64, send func(sentEvent) error) error {
		return tasks.Events(ctx, api.EventSource{Queue: queue, Task: task, After: after}, func(e api.TaskEvent) error {
			return send(sentEvent{e.ID, e.Type, e})
		})
	}
}

// The handlers below look up the task or the queue first, so that a missing one gets the status 404
// even if the scheduler takes longer than refusalWithin.

func (a *eventsAPI) taskEvents(r *request, id api.TaskID) error {
	if _, err := a.of(r).Get(r.ctx, id); err != nil {
		return err
	}
	return a.streamEvents(r, eventsOf(a.of(r), "", id), 0)
}

func (a *eventsAPI) taskStream(r *request, id api.TaskID) error {
	return a.stream(r, id, a.of(r).Stream)
}

func (a *eventsAPI) runStream(r *request, id api.TaskID) error {
	return a.stream(r, id, a.of(r).RunStream)
}

// streamReader is Stream or RunStream of api.Runs.
type streamReader func(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error

func (a *eventsAPI) stream(r *request, id api.TaskID, read streamReader) error {
	after, err := r.params.integer("after", 0, math.MaxInt64, 0)
	if err != nil {
		return err
	}
	if _, err := a.of(r).Get(r.ctx, id); err != nil {
		return err
	}

	chunks := func(ctx context.Context, after uint64, send func(sentEvent) error) error {
		return read(ctx, id, after, func(e api.StreamEvent) error {
			return send(sentEvent{e.ID, string(e.Type), e})
		})
	}
	return a.streamEvents(r, chunks, uint64(after))
}

func (a *eventsAPI) events(r *request) error {
	args := r.http.QueryArgs()
	queue := string(args.Peek("queue"))
	if args.Has("queue") { // an empty name is an error, it must not select the events of all queues
		if err := api.CheckName("queue", queue); err != nil {
			return rest.InQuery(err)
		}
		if _, err := r.scheduler.Queues().Get(r.ctx, queue); err != nil {
			return err
		}
	}
	return a.streamEvents(r, eventsOf(a.of(r), queue, api.TaskID{}), 0)
}

// streamEvents answers with the events that follow the id in the header Last-Event-ID, or without
// that header, the id after.
func (a *eventsAPI) streamEvents(r *request, f feed, after uint64) error {
	if v := r.http.Request.Header.Peek("Last-Event-ID"); len(v) > 0 {
		var err error
		if after, err = strconv.ParseUint(string(v), 10, 64); err != nil {
			return badHeader("Last-Event-ID", v, "the id of an event, a number")
		}
	}
	wait, done, err := r.waitFor(refusalWithin)
	if err != nil {
		return err
	}
	defer done()
	release, err := a.streams.acquire(r.caller.Principal())
	if err != nil {
		return err
	}
	stream := a.newEventStream(r, f, after, release)
	if err := stream.refused(wait); err != nil {
		stream.stop()
		return err
	}
	done()
	r.http.Response.Header.SetContentType(eventContentType)
	sendEvents(r, stream, stream.cancel)
	return nil
}

// sendEvents makes events the body of the response. If the client closes the connection, it calls
// the function gone, which must end the events. The request must not be waiting for anything else.
func sendEvents(r *request, events io.ReadCloser, gone func()) {
	if client, direct := conns.Find[*clientConn](r.http.Conn()); direct {
		events = client.watchDuring(events, watchAfter, r.timeout, gone)
	}
	r.streamed = true
	r.http.Response.SetBodyStream(events, -1)
}

// connected returns a context that ends when the server's node is cut off from its cluster.
func (r *request) connected() context.Context {
	if r.cluster == nil {
		return context.Background()
	}
	return r.cluster.Connected()
}

// atEndOfStreams calls end when the server shuts down or its node is cut off, unless detach is
// called before.
func (r *request) atEndOfStreams(end func()) (detach func()) {
	atShutdown, atCutOff := context.AfterFunc(r.serving, end), context.AfterFunc(r.connected(), end)
	return func() {
		atShutdown()
		atCutOff()
	}
}

// eventStream is the body of a response that streams events. fasthttp reads and closes it. Each
// write to the client may take RequestTimeout.
type eventStream struct {
	log     *slog.Logger
	timeout time.Duration // of each write
	http    *fasthttp.RequestCtx
	release func() // stops counting the stream
	done    func() // releases the scheduler; nil if not needed

	ctx     context.Context
	cancel  context.CancelFunc
	detach  func()                // see request.atEndOfStreams
	unwatch func()                // ends the watch of the token
	denied  atomic.Pointer[error] // why the token has ended
	stopped sync.Once
	sending sync.WaitGroup // the goroutine that fills events
	events  chan sentEvent
	ended   chan error // receives one value when the scheduler sends no more events

	pending []byte // bytes for the next Read
	over    bool   // nothing follows pending
	timer   *time.Timer
}

func (a *eventsAPI) newEventStream(r *request, f feed, after uint64, release func()) *eventStream {
	e := &eventStream{log: a.log, timeout: r.timeout, http: r.http, release: release,
		done:   r.schedulerDone,
		events: make(chan sentEvent, eventsAhead), ended: make(chan error, 1), timer: time.NewTimer(keepAlive)}
	r.schedulerDone = nil // the stream now owns it
	e.ctx, e.cancel = context.WithCancel(context.WithoutCancel(r.serving))
	e.detach = r.atEndOfStreams(e.cancel)
	e.unwatch = r.caller.Watch(func(err error) {
		e.denied.Store(&err)
		e.cancel()
	})
	e.sending.Go(func() {
		send := func(event sentEvent) error {
			select {
			case e.events <- event:
				return nil
			case <-e.ctx.Done():
				return e.ctx.Err()
			}
		}
		e.ended <- service.Try(e.log, func() error { return f(e.ctx, after, send) })
	})
	e.pending = append(e.pending, ": these are the events\n\n"...) // makes fasthttp send the header
	return e
}

// refused returns after the first event, after a refusal by the scheduler, or when the context in
// wait ends. It returns an error only if the scheduler has refused the stream.
func (e *eventStream) refused(wait context.Context) error {
	select {
	case event := <-e.events:
		e.append(event)
	case err := <-e.ended:
		if len(e.events) == 0 {
			e.end(err)
			if e.ctx.Err() != nil { // the server ends its streams, which is no refusal
				return nil
			}
			return err
		}
		e.ended <- err // report it after the events
	case <-wait.Done():
	}
	return nil
}

// Read implements io.Reader.
func (e *eventStream) Read(p []byte) (int, error) {
	for len(e.pending) == 0 {
		if e.over {
			return 0, io.EOF
		}
		e.await()
	}
	if err := e.http.SetWriteDeadline(time.Now().Add(e.timeout)); err != nil {
		return 0, err
	}
	n := copy(p, e.pending)
	e.pending = e.pending[n:]
	return n, nil
}

// await waits for the next event, the end of the stream, or the next keep-alive.
func (e *eventStream) await() {
	e.pending = e.pending[:0]
	e.timer.Reset(keepAlive)
	select {
	case event := <-e.events:
		e.append(event)
	case err := <-e.ended:
		if len(e.events) > 0 { // deliver the remaining events before the end
			e.append(<-e.events)
			e.ended <- err
			return
		}
		e.end(err)
	case <-e.ctx.Done():
		e.end(nil)
	case <-e.timer.C:
		e.pending = append(e.pending, ": nothing new\n\n"...)
	}
}

func (e *eventStream) append(event sentEvent) {
	data, err := json.Marshal(event.data)
	if err != nil {
		e.end(fmt.Errorf("encode event %d: %w", event.id, err))
		return
	}
	e.pending = fmt.Appendf(e.pending, "id: %d\nevent: %s\ndata: %s\n\n", event.id, event.kind, data)
}

// end ends the stream after the bytes in e.pending. It reports err to the client unless the stream
// was stopped, and it reports the end of the client's token.
func (e *eventStream) end(err error) {
	e.over = true
	if denied := e.denied.Load(); denied != nil {
		err = *denied
	} else if err == nil || e.ctx.Err() != nil || errors.Is(err, context.Canceled) {
		return
	}

	refusal := describeError(e.log, err)
	refusal.Effect = "" // a stream changes nothing
	data, err := json.Marshal(refusal)
	if err == nil {
		e.pending = fmt.Appendf(e.pending, "event: error\ndata: %s\n\n", data)
	}
}

func (e *eventStream) stop() {
	e.stopped.Do(func() {
		e.unwatch()
		e.detach()
		e.cancel()
		e.timer.Stop()
		e.release()
		if e.done != nil {
			e.sending.Wait()
			e.done()
		}
	})
}

// Close implements io.Closer.
func (e *eventStream) Close() error {
	e.stop()
	return nil
}
