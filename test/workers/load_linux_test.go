package workers

import (
	"context"
	crand "crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/testutil"
)

const (
	// roundPause is the time between two rounds of a flow. It leaves a small machine some room.
	roundPause = 100 * time.Millisecond
	// paddingBytesMax makes many writes need large packets.
	paddingBytesMax = 4000
	// stepsOfTask is the number of steps that write a note.
	stepsOfTask = 3
	// resultWait is how long one request waits for the end of a task.
	resultWait = 5 * time.Second
)

// columns are the kinds of flows. The last five have tasks: for any worker, or for the named ones.
var columns = []string{"plain", "distributed", "any worker", "go", "python", "typescript", "tcp"}

// load is the clients of a site. All use the one address.
type load struct {
	*site
	flows    []*flow
	running  sync.WaitGroup
	stopping atomic.Bool

	failedCalls  atomic.Int64 // errors that a client has returned after its own retries
	lostAttempts atomic.Int64

	// The test may read these after finish.
	writers   []*writer
	producers []*producer
}

// flow is a client that does one round of work after the other. It repeats each call until the call
// succeeds, so it knows the outcome of all its writes.
type flow struct {
	name    string
	column  string
	excused func(effect) bool // reports whether the flow may stand still during a fault

	mu       sync.Mutex  // guards the fields below
	ends     []time.Time // of all rounds
	began    time.Time   // when the last round that has ended began
	doing    string      // the current call
	lastErr  error       // of this call
	finished bool
}

func startLoad(s *site) *load {
	l := &load{site: s}
	s.t.Cleanup(l.running.Wait)

	for _, tenant := range tenants {
		for _, c := range s.collections {
			l.startWriter(c, tenant)
		}
		l.startProducer("any worker", tenant, stepsQueue, nil)
		l.startProducer("any worker", tenant, stepsQueue, nil)
		l.startProducer("tcp", tenant, tcpQueue, nil)
	}

	// Without tasks of its own, a worker could hang unnoticed.
	for i, w := range s.workers {
		l.startProducer(w.name, tenants[i%len(tenants)], stepsQueue, w)
	}
	for i, a := range s.agents {
		l.startProducer("tcp", tenants[i%len(tenants)], tcpQueue, a)
	}
	return l
}

// run repeats a round until the load finishes. A round returns an error only if the test has ended.
func (l *load) run(f *flow, round func(ctx context.Context, number int) error) {
	l.flows = append(l.flows, f)
	l.running.Go(func() {
		for number := 1; ; number++ {
			began := time.Now()
			if round(l.t.Context(), number) != nil {
				return
			}

			f.mu.Lock()
			last := l.stopping.Load()
			f.began, f.ends, f.finished = began, append(f.ends, time.Now()), last
			f.mu.Unlock()

			if last {
				return
			}
			time.Sleep(roundPause)
		}
	})
}

// insist repeats a call until it succeeds or the test ends. It sets no timeout, because the client
// must notice a dead connection by itself.
func (l *load) insist(ctx context.Context, f *flow, what string, call func() error) error {
	var err error
	for refused := false; ; {
		f.mu.Lock()
		f.doing, f.lastErr = what, err
		f.mu.Unlock()

		err = call()
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}

		l.failedCalls.Add(1)
		if !refused && isRefusal(client.StatusOf(err)) {
			refused = true
			l.t.Errorf("%s: %s: got %v, want success or a temporary error", f.name, what, err)
		}
		if err := service.Sleep(ctx, retryPause); err != nil {
			return err
		}
	}
}

// isRefusal reports whether a status tells a client not to try again.
func isRefusal(status int) bool {
	temporary := []int{0, http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout}
	return !slices.Contains(temporary, status)
}

// finish lets all flows end their rounds.
func (l *load) finish() {
	l.stopping.Store(true)
	l.require("the load to end", func(context.Context) error {
		return l.stuck(func(f *flow) bool { return !f.finished })
	})
}

// ranSince returns an error unless each flow has done a whole round after a time, or is excused.
func (l *load) ranSince(since time.Time, e effect) error {
	return l.stuck(func(f *flow) bool { return !f.began.After(since) && !f.excused(e) })
}

// stuck returns an error that describes the flows that are late. isLate may read guarded fields.
func (l *load) stuck(isLate func(*flow) bool) error {
	var stuck []error
	for _, f := range l.flows {
		f.mu.Lock()
		if isLate(f) {
			stuck = append(stuck, fmt.Errorf("%s is stuck at %q; last error: %v", f.name, f.doing, f.lastErr))
		}
		f.mu.Unlock()
	}
	return errors.Join(stuck...)
}

// resetCounts begins a row of the table, and returns the time.
func (l *load) resetCounts() time.Time {
	l.failedCalls.Store(0)
	l.lostAttempts.Store(0)
	return time.Now()
}

// pauses returns the longest pause in each column since a time. It leaves out the excused flows.
func (l *load) pauses(since time.Time, e effect) map[string]time.Duration {
	longest := map[string]time.Duration{}
	for _, f := range l.flows {
		if !f.excused(e) {
			pause := f.longestPause(since).Round(100 * time.Millisecond)
			longest[f.column] = max(longest[f.column], pause)
		}
	}
	return longest
}

// longestPause returns the longest time between since and now in which no round has ended.
func (f *flow) longestPause(since time.Time) (longest time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()

	previous := since
	for _, end := range f.ends {
		if end.After(since) {
			longest, previous = max(longest, end.Sub(previous)), end
		}
	}
	return max(longest, time.Since(previous))
}

// writer is the only client that writes a tenant's part of a collection. Each round adds a point,
// and writes the number of the round into the register, which is another point. So a write that
// takes effect again after a later one sets the register back.
type writer struct {
	part        string // collection:tenant
	distributed bool
	register    api.PointID
	points      []api.PointID // that were acknowledged; the index is the round minus 1
}

// stamp is the payload of a point.
type stamp struct {
	Round   int    `json:"round"`
	Padding string `json:"padding,omitempty"`
}

func (l *load) startWriter(c collection, tenant string) {
	w := &writer{part: c.name + ":" + tenant, distributed: c.copies > 0, register: randomID()}
	l.writers = append(l.writers, w)

	f := &flow{name: w.part, column: "plain", excused: func(effect) bool { return false }}
	if w.distributed {
		f.column = "distributed"
	}

	// The reader has its own connection, which mostly leads to another node.
	writing, reading := l.client(), l.client()
	l.run(f, func(ctx context.Context, round int) error {
		id, vector := randomID(), api.Unnamed([]float32{1, 2})
		payload := asJSON(stamp{round, strings.Repeat("x", rand.IntN(paddingBytesMax))})
		write := api.Upsert(api.Point{ID: id, Vectors: vector, Payload: payload},
			api.Point{ID: w.register, Vectors: vector, Payload: payload})

		err := l.insist(ctx, f, "write", func() error {
			return testutil.ErrOf(writing.Points().Write(ctx, w.part, write, api.WriteOptions{IdempotencyKey: id.String()}))
		})
		if err != nil {
			return err
		}
		w.points = append(w.points, id)

		return l.readBack(ctx, f, reading, w)
	})
}

// readBack checks that a read sees the writer's latest round.
//
// By default, the replaced leader of a shard may answer reads for another half second. So every
// second read of a distributed collection is linearizable, and only these must not be stale.
func (l *load) readBack(ctx context.Context, f *flow, c *client.Client, w *writer) error {
	round := len(w.points)
	path, mayBeStale := "/collections/"+w.part+"/points", w.distributed
	if w.distributed && round%2 == 0 {
		path, mayBeStale = path+"?consistency=linearizable", false
	}

	var found []struct{ Payload stamp }
	request := asJSON(map[string]any{"ids": []api.PointID{w.points[round-1], w.register}, "with_payload": []string{"round"}})
	if err := l.insist(ctx, f, "read", func() error { return c.Do(ctx, http.MethodPost, path, request, &found) }); err != nil {
		return err
	}

	if len(found) == 2 && found[0].Payload.Round == round && found[1].Payload.Round == round {
		return nil
	}
	report := l.t.Errorf
	if mayBeStale {
		report = l.logf
	}
	report("stale read of %s: got the rounds %v, want %d twice", path, found, round)
	return nil
}

// randomID returns a UUID of version 4, which the new points of tenants need.
func randomID() api.PointID {
	var id [16]byte
	crand.Read(id[:])
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return api.UUIDID(id)
}

// producer submits a task in each round, and waits for its end.
type producer struct {
	queue string
	tasks []submitted // that were acknowledged
}

type submitted struct {
	name   string
	id     api.TaskID
	result json.RawMessage // as the producer has seen it
}

// startProducer starts a flow whose tasks only one worker may get, or any if that is nil.
func (l *load) startProducer(column, tenant, queue string, only *machine) {
	p := &producer{queue: queue}
	l.producers = append(l.producers, p)
	prefix := fmt.Sprintf("p%d-", len(l.producers))

	f := &flow{name: fmt.Sprintf("producer %d (%s)", len(l.producers), column), column: column,
		excused: func(e effect) bool { return slices.Contains(e.mayFail, only) }}

	c := l.client()
	submit := c.Tasks().Submit
	if queue == tcpQueue {
		submit = l.submitOverTCP()
	}

	l.run(f, func(ctx context.Context, round int) error {
		name := fmt.Sprint(prefix, round)
		task := api.NewTask{Type: "run", Payload: payloadOf(queue, name), FairnessKey: tenant, IdempotencyKey: name}
		if only != nil {
			task.AgentID = only.name
		}

		var id api.TaskID
		err := l.insist(ctx, f, "submit "+name, func() error {
			outcomes, err := submit(ctx, queue, []api.NewTask{task})
			if err != nil {
				return err
			}
			id = outcomes[0].TaskID
			return outcomes[0].Err
		})
		if err != nil {
			return err
		}

		ended, err := l.awaitEnd(ctx, f, c, id)
		if err != nil {
			return err
		}
		p.tasks = append(p.tasks, submitted{name, id, ended.Result})
		return nil
	})
}

// awaitEnd returns a task when it has ended, and counts its failed attempts.
func (l *load) awaitEnd(ctx context.Context, f *flow, c *client.Client, id api.TaskID) (task api.Task, err error) {
	for !task.Status.Terminal() {
		err := l.insist(ctx, f, fmt.Sprint("wait for the task ", id), func() error {
			if _, err := c.Tasks().Result(ctx, id, resultWait); err != nil {
				return err
			}
			task, err = c.Tasks().Get(ctx, id)
			return err
		})
		if err != nil {
			return task, err
		}
	}

	for _, attempt := range task.Attempts {
		if attempt.Outcome == api.AttemptFailed {
			l.lostAttempts.Add(1)
			l.logf("%s has lost its attempt of %v at the task %v: %s", attempt.AgentID, attempt.StartedAt, id, asJSON(attempt.Error))
		}
	}
	return task, nil
}

func (l *load) submitOverTCP() func(context.Context, string, []api.NewTask) ([]api.Submitted, error) {
	tcp, err := client.DialTCP(l.t.Context(), l.front+":"+tcpPort, client.TCPOptions{APIKey: secret})
	testutil.Must(l.t, err)
	l.t.Cleanup(func() { tcp.Close() })

	return func(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
		return tcp.Submit(ctx, queue, tasks...)
	}
}

// payloadOf returns the payload of a task. Each step of its script writes a note with the task's
// name, the step's index and the attempt, and returns the attempt. The task returns the results of
// its steps. Its completion submits a follow-up task.
func payloadOf(queue, name string) json.RawMessage {
	if queue == tcpQueue {
		return asJSON(name)
	}

	attempt := []any{"attempt"}
	steps := []any{"list"}
	for i := range stepsOfTask {
		note := []any{"note", []any{"list", name, i, attempt}}
		step := []any{"step", fmt.Sprint("step ", i), note, []any{"pause", workMillis}, attempt}
		if i == stepsOfTask-1 {
			// After a sleep, the task gets a new lease, often from a worker in another language.
			step = []any{"do", []any{"sleep", "nap", workMillis}, []any{"submit", followUpPrefix + name}, step}
		}
		steps = append(steps, step)
	}
	return asJSON(steps)
}
