package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/affinity"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
	"github.com/vectord/vectord/scheduler/refuse"
)

var (
	submissions   format.Pool[format.Submission]
	preparedCalls format.Pool[format.Call]
)

// PutQueue implements the server's Scheduler.
func (s *Scheduler) PutQueue(ctx context.Context, name string, config vectord.QueueConfig) error {
	if err := vectord.CheckName("queue", name); err != nil {
		return err
	}
	if err := config.Check(); err != nil {
		return err
	}
	if config.Paused {
		if err := s.follows(ctx, pauseRules); err != nil {
			return err
		}
	}
	if len(config.IndexFields) > 0 {
		if err := cmp.Or(listing.CheckFields(config.IndexFields), s.follows(ctx, termRules)); err != nil {
			return err
		}
	}
	_, err := s.propose(ctx, format.EncodeJSON(format.CommandPutQueue, format.PutQueue{Name: name, Config: config}))
	return err
}

// DeleteQueue implements the server's Scheduler.
func (s *Scheduler) DeleteQueue(ctx context.Context, name string, force bool) error {
	s.mu.Lock()
	live := 0
	if q := s.queues[name]; q != nil {
		live = q.waiting + q.counts[vectord.TaskRunning]
	}
	s.mu.Unlock()
	if live > 0 && !force {
		return refuse.NotEmpty(name, live)
	}
	_, err := s.propose(ctx, format.EncodeJSON(format.CommandDeleteQueue, format.DeleteQueue{Name: name, Force: force}))
	return err
}

// Submit implements the server's Scheduler.
func (s *Scheduler) Submit(ctx context.Context, queue string, tasks []vectord.NewTask) ([]vectord.Submitted, error) {
	if err := vectord.CheckName("queue", queue); err != nil {
		return nil, err
	}
	if len(tasks) < 1 || len(tasks) > vectord.MaxTaskBatch {
		return nil, vectord.Errorf(vectord.KindUnprocessable,
			"tasks: %d of them, must be from 1 to %d", len(tasks), vectord.MaxTaskBatch)
	}
	if _, err := s.lead(); err != nil {
		return nil, err
	}
	if format.Related(tasks) {
		return s.submitRelated(ctx, queue, tasks)
	}
	if out := s.refuseAll(queue, tasks); out != nil {
		return out, nil
	}
	c, refused, err := s.prepare(ctx, queue, tasks)
	if err != nil {
		return nil, err
	}
	defer submissions.Put(c.Tasks)
	var taken []vectord.Submitted
	if len(c.Tasks) > 0 {
		if taken, err = s.submit(ctx, format.CommandSubmit, format.Graph{*c}); err != nil {
			return nil, err
		}
	}
	for i, err := range refused {
		if err != nil {
			taken = slices.Insert(taken, i, vectord.Submitted{Err: err})
		}
	}
	return s.noteTruncated(queue, tasks, taken), nil
}

// noteTruncated sets Truncated in the answers for accepted tasks, and returns the answers.
func (s *Scheduler) noteTruncated(queue string, tasks []vectord.NewTask, out []vectord.Submitted) []vectord.Submitted {
	for i := range out {
		if t := &tasks[i]; t.Text != "" && out[i].Err == nil && s.o.Truncates != nil {
			out[i].Truncated = s.o.Truncates(t.Text, s.sizeIn(cmp.Or(t.OtherQueue, queue)))
		}
	}
	return out
}

// submitRelated submits tasks that refer to each other: all of them or none.
func (s *Scheduler) submitRelated(ctx context.Context, queue string, tasks []vectord.NewTask) ([]vectord.Submitted, error) {
	g, err := s.prepareGraph(ctx, queue, tasks, vectord.TaskPlace)
	if err != nil {
		return nil, err
	}
	kind, rules := format.CommandSubmitAll, uint64(batchRules)
	if len(g) > 1 {
		kind, rules = format.CommandSubmitGraph, graphRules
	}
	if err := s.follows(ctx, rules); err != nil {
		return nil, err
	}
	out, err := s.submit(ctx, kind, g)
	format.AsRequested(g, out)
	if i := slices.IndexFunc(out, func(o vectord.Submitted) bool { return o.Err != nil }); i >= 0 {
		return nil, fmt.Errorf("%w (%s)", out[i].Err, vectord.TaskPlace(i))
	}
	return s.noteTruncated(queue, tasks, out), err
}

// prepareGraph is like prepare, for tasks that are accepted together or not at all. The function
// place names a task in errors.
func (s *Scheduler) prepareGraph(ctx context.Context, queue string, tasks []vectord.NewTask, place func(int) string) (format.Graph, error) {
	order, err := vectord.ParentsFirst(tasks, place)
	if err != nil {
		return nil, err
	}
	queues, places, sorted := make([]string, len(tasks)), map[string][]int{}, map[string][]vectord.NewTask{}
	for _, i := range order {
		name := cmp.Or(tasks[i].OtherQueue, queue)
		queues[i], places[name], sorted[name] = name, append(places[name], i), append(sorted[name], tasks[i])
	}
	byQueue := map[string]*format.Submit{}
	for _, name := range slices.Sorted(maps.Keys(sorted)) {
		var refused []error
		if byQueue[name], refused, err = s.prepare(ctx, name, sorted[name]); err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(refused, func(err error) bool { return err != nil }); i >= 0 {
			return nil, fmt.Errorf("%w (%s)", refused[i], place(places[name][i]))
		}
	}
	g, across := format.Link(order, queues, byQueue)
	switch {
	case slices.ContainsFunc(g, func(c format.Submit) bool { return c.InMemory != g[0].InMemory }):
		return nil, vectord.Errorf(vectord.KindInvalid, "tasks: their queues differ in durability")
	case across:
		err = s.follows(ctx, graphRules)
	case slices.ContainsFunc(tasks, func(t vectord.NewTask) bool { return len(t.DependsOnRefs) > 0 }):
		err = s.follows(ctx, batchRules)
	}
	return g, err
}

// refuseAll is called before any work is done for the tasks. It returns a refusal for each task if
// the queue is certainly full. Otherwise it returns nil, and Apply decides.
func (s *Scheduler) refuseAll(queue string, tasks []vectord.NewTask) []vectord.Submitted {
	s.mu.Lock()
	q := s.queues[queue]
	most := 0
	if q != nil {
		most = q.config.MaxDepth + q.config.MaxOverflow
	}
	full := q != nil && q.config.DropPolicy == vectord.RejectNew && s.depth(q, false) >= most
	s.mu.Unlock()
	if !full || slices.ContainsFunc(tasks, func(n vectord.NewTask) bool {
		return n.IdempotencyKey != "" || n.RunAt != 0 || n.DelayMS != 0
	}) {
		return nil
	}
	err := refuse.QueueFull(queue, most)
	out := make([]vectord.Submitted, len(tasks))
	for i := range out {
		out[i].Err = err
	}
	return out
}

// submit applies a command that submits tasks.
func (s *Scheduler) submit(ctx context.Context, kind format.Kind, g format.Graph) (_ []vectord.Submitted, err error) {
	var value any
	switch {
	case g[0].InMemory:
		blank := blankTasks(len(g[0].Tasks))
		s.inMemory(func(x *tx) {
			x.blank = blank
			var refusal error
			if kind == format.CommandSubmit {
				value, refusal, err = x.submit(&g[0])
			} else {
				value, refusal, err = x.submitAll(g)
			}
			err = cmp.Or(err, refusal)
		})
	case kind == format.CommandSubmit:
		return proposeEach(ctx, s, g[0].Tasks, func(tasks []format.Submission) []byte {
			return (&format.Submit{Queue: g[0].Queue, Config: g[0].Config, Tasks: tasks}).Append([]byte{byte(kind)})
		}, func(err error) vectord.Submitted { return vectord.Submitted{Err: err} })
	case kind == format.CommandSubmitGraph:
		value, err = s.propose(ctx, g.Append([]byte{byte(kind)}))
	default:
		value, err = s.propose(ctx, g[0].Append([]byte{byte(kind)}))
	}
	if err != nil {
		return nil, err
	}
	return value.([]vectord.Submitted), nil
}

// prepare checks tasks, embeds their texts and gives them ids. The returned list has an error at
// the index of each invalid task. The returned command leaves out these tasks.
func (s *Scheduler) prepare(ctx context.Context, queue string, tasks []vectord.NewTask) (*format.Submit, []error, error) {
	c := &format.Submit{Queue: queue, Tasks: submissions.Get(len(tasks))}
	refused := make([]error, len(tasks))
	now := s.now()
	fingerprint := format.Fingerprint
	s.mu.Lock()
	if s.rules < valueRules {
		fingerprint = format.FingerprintOfBytes
	}
	s.mu.Unlock()
	var texts []string
	for i := range tasks {
		n := tasks[i]
		refused[i] = n.Check()
		if refused[i] == nil && n.Text != "" && s.o.Embed == nil {
			refused[i] = vectord.Errorf(vectord.KindInvalid, "text: there is no model that makes a vector of it")
		}
		if refused[i] != nil {
			continue
		}
		t := format.Submission{}
		if n.IdempotencyKey != "" {
			t.Key = format.HashKey(n.IdempotencyKey)
			t.Fingerprint = fingerprint(n)
		}
		if n.DelayMS > 0 {
			n.RunAt, n.DelayMS = vectord.Timestamp(now+n.DelayMS), 0
		}
		if n.Text != "" {
			texts = append(texts, n.Text)
		}
		t.New = n
		c.Tasks = append(c.Tasks, t)
	}
	var vectors [][]float32
	if len(texts) > 0 {
		var err error
		if vectors, err = s.o.Embed(ctx, texts, s.sizeIn(queue), true); err != nil {
			return nil, nil, err
		}
	}
	ids := format.NewTaskIDs(now, len(c.Tasks))
	for i := range c.Tasks {
		t := &c.Tasks[i]
		t.ID = ids[i]
		if t.New.Text != "" {
			t.New.Vector, vectors = vectors[0], vectors[1:]
		}
		if len(t.New.Vector) > 0 {
			t.New.Vector, _ = affinity.Normalize(t.New.Vector) // cannot fail: Check has refused a vector of length 0
		}
	}
	if err := s.prepareQueue(ctx, c, refused); err != nil {
		return nil, nil, err
	}
	return c, refused, nil
}

// prepareQueue sets c.InMemory. It adds the default configuration if the queue does not exist yet.
// If the queue's fallback is "reject", it refuses the tasks that no agent suits.
func (s *Scheduler) prepareQueue(ctx context.Context, c *format.Submit, refused []error) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[c.Queue]
	if q == nil {
		if len(s.queues) >= vectord.MaxQueues {
			return vectord.Errorf(vectord.KindInvalid, "there are %d queues, which is the maximum", len(s.queues))
		}
		c.Config, err = json.Marshal(vectord.DefaultQueueConfig())
		return err
	}
	c.InMemory = !q.durable()
	if q.config.Routing.Fallback != "reject" {
		return nil
	}
	kept, now := c.Tasks[:0], s.now()
	at := 0
	for _, t := range c.Tasks {
		for refused[at] != nil {
			at++
		}
		of := s.registered().byQueue[q.name]
		found := of.Nearest(t.New.Vector, t.New.Tags, t.New.AgentID, 0, now)
		far := len(t.New.Vector) > 0 && !found.Incomparable() && found.Best < q.config.Routing.MinSimilarity
		if len(found.Similars) == 0 || far {
			refused[at] = vectord.Refuse(vectord.KindUnprocessable, vectord.CodeNoEligibleAgent,
				"no agent suits the task: the nearest of %d has similarity %s, %s is wanted",
				len(of.List), formatSimilarity(found.Best), formatSimilarity(q.config.Routing.MinSimilarity))
		} else {
			kept = append(kept, t)
		}
		at++
	}
	clear(c.Tasks[len(kept):])
	c.Tasks = kept
	return nil
}

// Call implements the server's Scheduler.
func (s *Scheduler) Call(ctx context.Context, calls []vectord.TaskCall) ([]vectord.CallOutcome, error) {
	if len(calls) < 1 || len(calls) > vectord.MaxTaskBatch {
		return nil, vectord.Errorf(vectord.KindUnprocessable,
			"calls: %d of them, must be from 1 to %d", len(calls), vectord.MaxTaskBatch)
	}
	if _, err := s.lead(); err != nil {
		return nil, err
	}
	out := make([]vectord.CallOutcome, len(calls))
	var durable, volatile []format.Call
	var places, volatilePlaces []int
	numbered := numbersMax
	for i := range calls {
		if out[i].Err = calls[i].Check(); out[i].Err != nil {
			continue
		}
		c, err := s.prepareCall(ctx, &calls[i])
		followUps := len(c.Writes.Intents) // like follow-up tasks, intents take numbers of the command
		for j := range c.Submits {
			followUps += len(c.Submits[j].Tasks)
		}
		if err == nil && followUps > numbered {
			err = vectord.Errorf(vectord.KindTooLarge,
				"tasks: the completions of one request submit more than %d of them", numbersMax)
			if c.Writes.Release != nil {
				c.Writes.Release()
			}
		}
		if err != nil {
			out[i].Err = err
			continue
		}
		numbered -= followUps
		// Apply the call right away: preparing the next call may wait for the scopes that this call
		// has locked.
		if c.Writes.Release != nil {
			if out[i], err = s.callAlone(ctx, c); err != nil {
				return nil, err
			}
			continue
		}
		if calls[i].LeaseID >= volatileNumbers {
			if volatile == nil {
				volatile, volatilePlaces = preparedCalls.Get(len(calls)-i), make([]int, 0, len(calls)-i)
			}
			volatile, volatilePlaces = append(volatile, c), append(volatilePlaces, i)
		} else {
			if durable == nil {
				durable, places = preparedCalls.Get(len(calls)-i), make([]int, 0, len(calls)-i)
			}
			durable, places = append(durable, c), append(places, i)
		}
	}
	if len(volatile) > 0 {
		var answers []vectord.CallOutcome
		var err error
		s.inMemory(func(x *tx) { answers, err = x.calls(volatile) })
		if err != nil {
			return nil, err
		}
		for i, at := range volatilePlaces {
			out[at] = answers[i]
			format.AsRequested(volatile[i].Submits, out[at].Tasks)
		}
	}
	if len(durable) > 0 {
		answers, err := proposeEach(ctx, s, durable, func(calls []format.Call) []byte { return format.AppendCalls(nil, calls) },
			func(err error) vectord.CallOutcome { return vectord.CallOutcome{Err: err} })
		if err != nil {
			return nil, err
		}
		for i, at := range places {
			out[at] = answers[i]
			format.AsRequested(durable[i].Submits, out[at].Tasks)
		}
	}
	preparedCalls.Put(volatile)
	preparedCalls.Put(durable)
	s.outbox.Await(ctx, calls, out)
	return out, nil
}

// callAlone applies a call with memories. Their scopes stay locked until the outcome is known, even
// if the client stops waiting.
func (s *Scheduler) callAlone(ctx context.Context, c format.Call) (vectord.CallOutcome, error) {
	type outcome struct {
		value any
		err   error
	}
	known := make(chan outcome, 1)
	s.calls.Go(func() {
		defer c.Writes.Release()
		value, err := s.propose(context.WithoutCancel(ctx), format.AppendCalls(nil, []format.Call{c}))
		known <- outcome{value, err}
	})
	select {
	case o := <-known:
		if o.err != nil {
			return vectord.CallOutcome{}, o.err
		}
		answer := o.value.([]vectord.CallOutcome)[0]
		format.AsRequested(c.Submits, answer.Tasks)
		if answer.Err == nil && !answer.Repeated {
			answer.Memories = c.Writes.Memories
		}
		return answer, nil
	case <-ctx.Done():
		return vectord.CallOutcome{}, vectord.Errorf(vectord.KindTimeout,
			"the outcome is unknown, the call may still take effect: %v", ctx.Err())
	}
}

// prepareCall converts the effects of a completion to the form in which they are applied. If the
// task is completed already, because the client repeats the call, the effects are left out: they
// would be decided anew, and perhaps refused, although the first call has stored them.
func (s *Scheduler) prepareCall(ctx context.Context, c *vectord.TaskCall) (format.Call, error) {
	plain := format.Call{TaskCall: *c}
	if c.Kind != vectord.CallComplete || c.Effects.Empty() || s.completed(c) {
		return plain, nil
	}
	p, err := s.prepareEffects(ctx, c)
	if err != nil && s.completed(c) { // by a call that was on its way
		return plain, nil
	}
	return p, err
}

// completed reports whether a task was completed under the lease of the call.
func (s *Scheduler) completed(c *vectord.TaskCall) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, err := s.find(c.ID)
	return err == nil && t != nil && t.Status == vectord.TaskCompleted && t.Lease == c.LeaseID
}

func (s *Scheduler) prepareEffects(ctx context.Context, c *vectord.TaskCall) (p format.Call, err error) {
	p.TaskCall = *c
	if len(c.Effects.Points) > 0 || c.Effects.Memories != nil {
		if s.o.Points == nil {
			return p, vectord.Errorf(vectord.KindUnsupported,
				"completions cannot write points or memories here, as there are no collections")
		}
		if c.LeaseID >= volatileNumbers {
			return p, vectord.Errorf(vectord.KindInvalid,
				"points cannot come with the completion of a task that is in memory only")
		}
	}
	tasks, place := c.Effects.FollowUps()
	if p.Submits, err = s.prepareGraph(ctx, "", tasks, place); err != nil {
		return p, err
	}
	if len(c.Effects.Points) > 0 || c.Effects.Memories != nil { // last, because it may lock memory scopes
		p.Writes, err = s.o.Points.PrepareWrites(ctx, s.sourced(&c.Effects, c.ID))
	}
	return p, err
}

// sourced fills in missing fields of the memories in e. A memory without a source gets the task as
// its source. A memory without an author gets the task's agent as its author.
func (s *Scheduler) sourced(e *vectord.Effects, id vectord.TaskID) *vectord.Effects {
	if e.Memories == nil {
		return e
	}
	agent := ""
	if t, err := s.Task(id); err == nil { // otherwise the completion is refused later
		agent = t.Agent
	}
	return e.From(id, agent)
}

// change applies a command about one task and returns the task. A task that is only in memory is
// changed without the log.
func (s *Scheduler) change(ctx context.Context, id vectord.TaskID, command []byte) (vectord.Task, error) {
	if _, err := s.lead(); err != nil {
		return vectord.Task{}, err
	}
	s.mu.Lock()
	t := s.tasks[id]
	if t == nil {
		t = s.volatile.done[id]
	}
	inMemory := t != nil && !t.queue.durable()
	s.mu.Unlock()
	var err error
	if inMemory {
		s.inMemory(func(x *tx) {
			var refusal error
			if _, refusal, err = x.apply(format.Kind(command[0]), command[1:]); err == nil {
				err = refusal
			}
		})
	} else {
		_, err = s.propose(ctx, command)
	}
	if err != nil {
		return vectord.Task{}, err
	}
	return s.Task(id)
}

// Cancel implements the server's Scheduler.
func (s *Scheduler) Cancel(ctx context.Context, id vectord.TaskID) (vectord.Task, error) {
	return s.change(ctx, id, format.EncodeJSON(format.CommandCancel, format.TaskCommand{ID: id}))
}

// GiveInput implements the server's Scheduler.
func (s *Scheduler) GiveInput(ctx context.Context, id vectord.TaskID, attempt int, response []byte) (vectord.Task, error) {
	if len(response) > vectord.MaxMetadataBytes {
		return vectord.Task{}, vectord.Errorf(vectord.KindUnprocessable,
			"response: %d bytes, at most %d are accepted", len(response), vectord.MaxMetadataBytes)
	}
	if !json.Valid(response) {
		return vectord.Task{}, vectord.Errorf(vectord.KindInvalid, "response: is not valid JSON")
	}
	if attempt < 0 {
		return vectord.Task{}, vectord.Errorf(vectord.KindUnprocessable, "attempt: %d is negative", attempt)
	}
	c := format.GiveInput{ID: id, Response: response, Attempt: attempt}
	var refusal error
	s.mu.Lock()
	if s.rules < repeatRules { // older replicas would ignore the attempt, so only this node checks it
		if t := s.tasks[id]; t != nil && t.asksAnother(attempt) {
			refusal = refuse.QuestionReplaced(id, attempt, t.Attempt)
		}
		c.Attempt = 0
	}
	s.mu.Unlock()
	if refusal != nil {
		return vectord.Task{}, refusal
	}
	return s.change(ctx, id, format.EncodeJSON(format.CommandGiveInput, c))
}

// Redrive implements the server's Scheduler. If ids is nil, it redrives all failed tasks. If ids is
// an empty list, it redrives none.
func (s *Scheduler) Redrive(ctx context.Context, queue string, ids []vectord.TaskID) (n int, err error) {
	if len(ids) > vectord.MaxTaskBatch {
		return 0, vectord.Errorf(vectord.KindUnprocessable,
			"task_ids: %d of them, at most %d are accepted", len(ids), vectord.MaxTaskBatch)
	}
	if ids == nil {
		return s.redriveSelected(ctx, &vectord.TaskScroll{Queue: queue, Status: []vectord.TaskStatus{vectord.TaskFailed}})
	}
	var tasks []ordinalTask
	for _, id := range ids {
		s.mu.Lock()
		t, err := s.find(id)
		if t != nil { // it may have expired
			tasks = append(tasks, ordinalTask{id, t.Seq})
		}
		s.mu.Unlock()
		if err != nil {
			return 0, err
		}
	}
	return s.redriveAll(ctx, queue, tasks)
}

// ordinalTask is a task with its place in the order of submission.
type ordinalTask struct {
	id  vectord.TaskID
	seq uint64
}

// redriveSelected redrives the selected tasks of one queue.
func (s *Scheduler) redriveSelected(ctx context.Context, c *vectord.TaskScroll) (int, error) {
	var tasks []ordinalTask
	_, err := s.scroll(c, math.MaxInt, func(t *task) bool {
		tasks = append(tasks, ordinalTask{t.id, t.Seq})
		return true
	})
	if err != nil {
		return 0, err
	}
	return s.redriveAll(ctx, c.Queue, tasks)
}

// redriveAll redrives tasks until the queue is full, even if ctx ends. It skips tasks that were
// deleted or redriven since the caller listed them.
func (s *Scheduler) redriveAll(ctx context.Context, queue string, tasks []ordinalTask) (n int, err error) {
	slices.SortFunc(tasks, func(a, b ordinalTask) int { return cmp.Compare(a.seq, b.seq) }) // dependencies first
	for some := range slices.Chunk(tasks, vectord.MaxTaskBatch) {
		var r redriven
		for _, t := range some {
			r.rest = append(r.rest, t.id)
		}
		for len(r.rest) > 0 {
			r, err = s.redrive(context.WithoutCancel(ctx), queue, r.rest)
			// Agents may have made room since. But the tasks that are left come first, because later
			// ones may depend on them.
			if n += r.tasks; err != nil || r.full {
				return n, err
			}
		}
	}
	return n, nil
}

func (s *Scheduler) redrive(ctx context.Context, queue string, ids []vectord.TaskID) (r redriven, err error) {
	if _, err := s.lead(); err != nil {
		return r, err
	}
	s.mu.Lock()
	q := s.queues[queue]
	durable := q != nil && q.durable()
	s.mu.Unlock()
	if q == nil {
		return r, refuse.NoQueue(queue)
	}
	var value any
	if durable {
		value, err = s.propose(ctx, format.EncodeJSON(format.CommandRedrive, format.Redrive{Queue: queue, IDs: ids}))
	} else {
		s.inMemory(func(x *tx) { value, _, err = x.redrive(format.Redrive{Queue: queue, IDs: ids}) })
	}
	r, _ = value.(redriven)
	return r, err
}

// RegisterAgent implements the server's Scheduler.
func (s *Scheduler) RegisterAgent(ctx context.Context, id string, config vectord.AgentConfig) (err error) {
	if err := vectord.CheckName("agent_id", id); err != nil {
		return err
	}
	if err := config.Check(); err != nil {
		return err
	}
	config.Capacity = cmp.Or(config.Capacity, 1)
	config.LeaseTTLSeconds = cmp.Or(config.LeaseTTLSeconds, defaultLeaseTTL)
	config.Transport = cmp.Or(config.Transport, "pull")
	size := cmp.Or(affinity.SizeOf(config.Vectors), s.sizeIn(config.Queues...))
	if config.Vectors, err = affinity.VectorsOf(ctx, &config, size, s.o.Embed); err != nil {
		return err
	}
	_, err = s.propose(ctx, format.EncodeJSON(format.CommandPutAgent, format.PutAgent{ID: id, Config: config, Queue: vectord.DefaultQueueConfig()}))
	return err
}

// sizeIn returns the vector size of the first of the queues whose vector size is known, or 0.
func (s *Scheduler) sizeIn(queues ...string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range queues {
		if q := s.queues[name]; q != nil && q.size > 0 {
			return q.size
		}
	}
	return 0
}

// RemoveAgent implements the server's Scheduler.
func (s *Scheduler) RemoveAgent(ctx context.Context, id string) error {
	if err := s.endVolatile(id, "the agent was removed"); err != nil {
		return err
	}
	_, err := s.propose(ctx, format.EncodeJSON(format.CommandRemoveAgent, format.AgentCommand{ID: id}))
	return err
}

// EndLeases ends all leases of an agent that has died. The agent's current attempts count as
// failed.
func (s *Scheduler) EndLeases(ctx context.Context, id, reason string) error {
	if err := s.endVolatile(id, reason); err != nil {
		return err
	}
	_, err := s.propose(ctx, format.EncodeJSON(format.CommandEndLeases, format.AgentCommand{ID: id, Reason: reason}))
	return err
}

func (s *Scheduler) endVolatile(id, reason string) (err error) {
	if _, err := s.lead(); err != nil {
		return err
	}
	s.inMemory(func(x *tx) {
		if a := s.agents[id]; a != nil {
			_, err = x.endLeasesOf(a, reason)
		}
	})
	return err
}

// HeartbeatAgent implements the server's Scheduler.
func (s *Scheduler) HeartbeatAgent(id string, h vectord.AgentHeartbeat) (vectord.AgentNews, error) {
	if _, err := s.lead(); err != nil {
		return vectord.AgentNews{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.agents[id]
	if a == nil {
		return vectord.AgentNews{}, refuse.NoAgent(id)
	}
	now := s.now()
	back := a.status(now) == vectord.AgentOffline
	a.seen(now)
	if h.LatencyMS > 0 {
		a.meter.Observe(h.LatencyMS)
	}
	if back {
		for q := range s.queuesOf(a) {
			s.rethink(q)
		}
		s.kick()
	}
	news := vectord.AgentNews{Status: a.status(now), CancelRequested: []vectord.TaskID{}}
	for _, t := range a.held {
		if t.CancelBy != 0 {
			news.CancelRequested = append(news.CancelRequested, t.id)
		}
	}
	slices.SortFunc(news.CancelRequested, func(a, b vectord.TaskID) int { return slices.Compare(a[:], b[:]) })
	return news, nil
}

// DrainAgent implements the server's Scheduler.
func (s *Scheduler) DrainAgent(ctx context.Context, id string, drain bool) error {
	_, err := s.propose(ctx, format.EncodeJSON(format.CommandDrainAgent, format.AgentCommand{ID: id, Drain: drain}))
	return err
}

// Route implements the server's Scheduler.
func (s *Scheduler) Route(ctx context.Context, r vectord.RouteRequest) (vectord.Decision, error) {
	if err := r.Check(); err != nil {
		return vectord.Decision{}, err
	}
	began := time.Now()
	n := vectord.NewTask{Vector: r.Vector, Tags: r.Tags, AgentID: r.AgentID}
	if r.Text != "" {
		if s.o.Embed == nil {
			return vectord.Decision{}, vectord.Errorf(vectord.KindInvalid, "text: there is no model that makes a vector of it")
		}
		vectors, err := s.o.Embed(ctx, []string{r.Text}, s.sizeIn(r.Queue), true)
		if err != nil {
			return vectord.Decision{}, err
		}
		n.Vector = vectors[0]
	}
	if len(n.Vector) > 0 {
		var ok bool
		if n.Vector, ok = affinity.Normalize(n.Vector); !ok {
			return vectord.Decision{}, vectord.Errorf(vectord.KindUnprocessable, "vector: has no direction")
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[r.Queue]
	if q == nil {
		return vectord.Decision{}, refuse.NoQueue(r.Queue)
	}
	now := s.now()
	t := &task{queue: q, new: n}
	of := s.registered().byQueue[q.name]
	t.route(of.Nearest(n.Vector, n.Tags, n.AgentID, 0, now), now)
	var chosen similar
	for _, a := range of.List {
		if a.free() <= 0 || a.status(now) != vectord.AgentActive {
			continue
		}
		if near, ok := s.may(t, a, now); ok && (chosen.Agent == nil || q.better(similar{Agent: a, Similarity: near}, chosen)) {
			chosen = similar{Agent: a, Similarity: near}
		}
	}
	return *s.explain(t, chosen.Agent, began, cmp.Or(r.Limit, candidatesMax)), nil
}
