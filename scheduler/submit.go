package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file submits tasks: Scheduler prepares and proposes them, and tx adds them to their queues.

var submissions commands.Pool[commands.Submission]

// Submit implements api.Tasks.
func (s tasksAPI) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	results, err := s.SubmitEach(ctx, queue, tasks)
	if err != nil {
		return nil, err
	}

	// If the queue had room for no task, the submission fails as a whole, so that its sender backs
	// off.
	hadRoom := func(r api.Submitted) bool { return api.CodeOf(r.Err) != api.CodeQueueFull }
	if !slices.ContainsFunc(results, hadRoom) {
		return nil, results[0].Err
	}
	return results, nil
}

// SubmitEach implements backend.Tasks.
func (s tasksAPI) SubmitEach(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if err := api.CheckName("queue", queue); err != nil {
		return nil, err
	}
	if len(tasks) < 1 || len(tasks) > api.MaxTaskBatch {
		return nil, api.Errorf(api.KindUnprocessable,
			"tasks: %d of them, must be from 1 to %d", len(tasks), api.MaxTaskBatch)
	}
	if _, err := s.lead(); err != nil {
		return nil, err
	}
	out, err := s.submitNew(ctx, queue, tasks)
	if err != nil {
		if first := s.firstResults(ctx, queue, tasks); first != nil {
			return first, nil
		}
	}
	return out, err
}

// firstResults returns the results for a request that only repeats earlier submissions, and
// otherwise nil. Such a request needs no model and no disk space, so it succeeds without them.
func (s *Scheduler) firstResults(ctx context.Context, queue string, tasks []api.NewTask) []api.Submitted {
	var out []api.Submitted
	for _, n := range tasks {
		if n.IdempotencyKey == "" || n.Check() != nil {
			return nil
		}
		c := commands.Submission{Key: commands.HashKey(n.IdempotencyKey), Fingerprint: commands.Fingerprint(n), New: n}
		s.state.Lock()
		first, ok := s.state.repeats(cmp.Or(n.OtherQueue, queue), &c, s.now())
		s.state.Unlock()
		if !ok {
			return nil
		}
		out = append(out, first)
	}
	// The earlier submissions may not be durable yet. They are once a later command is.
	if _, err := s.propose(ctx, []byte{byte(commands.CommandTick)}); err != nil {
		return nil
	}
	return s.noteTruncated(queue, tasks, out)
}

// repeats reports whether a task was accepted before under its idempotency key, and returns the
// result that Apply would give it. The lock must be held.
func (s *state) repeats(queue string, c *commands.Submission, now int64) (first api.Submitted, ok bool) {
	q := s.queues[queue]
	if q == nil || c.New.IdempotencyKey == "" {
		return first, false
	}
	earlier, err := (&tx{s: s, now: now}).submitted(q, c)
	if err != nil || earlier == nil {
		return first, false
	}
	return *earlier, earlier.Err == nil
}

// submitNew is Submit for a checked request.
func (s *Scheduler) submitNew(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if commands.Related(tasks) {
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
	var taken []api.Submitted
	if len(c.Tasks) > 0 {
		if taken, err = s.submit(ctx, commands.CommandSubmit, commands.Graph{*c}); err != nil {
			return nil, err
		}
	}
	for i, err := range refused {
		if err != nil {
			taken = slices.Insert(taken, i, api.Submitted{Err: err})
		}
	}
	return s.noteTruncated(queue, tasks, taken), nil
}

// noteTruncated sets Truncated in the results for accepted tasks, and returns the results.
func (s *Scheduler) noteTruncated(queue string, tasks []api.NewTask, out []api.Submitted) []api.Submitted {
	for i := range out {
		if t := &tasks[i]; t.Text != "" && out[i].Err == nil && s.o.Embedder != nil {
			out[i].Truncated = s.o.Embedder.Truncates(t.Text, s.sizeIn(cmp.Or(t.OtherQueue, queue)))
		}
	}
	return out
}

// submitRelated submits tasks that refer to each other: all of them or none.
func (s *Scheduler) submitRelated(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	g, err := s.prepareGraph(ctx, queue, tasks, api.TaskPath)
	if err != nil {
		return nil, err
	}
	kind := commands.CommandSubmitAll
	if len(g) > 1 {
		kind = commands.CommandSubmitGraph
	}
	out, err := s.submit(ctx, kind, g)
	commands.AsRequested(g, out)
	if i := slices.IndexFunc(out, func(o api.Submitted) bool { return o.Err != nil }); i >= 0 {
		return nil, fmt.Errorf("%w (%s)", out[i].Err, api.TaskPath(i))
	}
	return s.noteTruncated(queue, tasks, out), err
}

// prepareGraph is like prepare, for tasks that are accepted together or not at all.
// describe names a task in errors.
func (s *Scheduler) prepareGraph(ctx context.Context, queue string, tasks []api.NewTask, describe func(int) string) (commands.Graph, error) {
	order, err := api.ParentsFirst(tasks, describe)
	if err != nil {
		return nil, err
	}
	queues, indexes, sorted := make([]string, len(tasks)), map[string][]int{}, map[string][]api.NewTask{}
	for _, i := range order {
		name := cmp.Or(tasks[i].OtherQueue, queue)
		queues[i], indexes[name], sorted[name] = name, append(indexes[name], i), append(sorted[name], tasks[i])
	}
	byQueue := map[string]*commands.Submit{}
	for _, name := range slices.Sorted(maps.Keys(sorted)) {
		var refused []error
		if byQueue[name], refused, err = s.prepare(ctx, name, sorted[name]); err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(refused, func(err error) bool { return err != nil }); i >= 0 {
			return nil, fmt.Errorf("%w (%s)", refused[i], describe(indexes[name][i]))
		}
	}
	g := commands.Link(order, queues, byQueue)
	if slices.ContainsFunc(g, func(c commands.Submit) bool { return c.InMemory != g[0].InMemory }) {
		return nil, api.Errorf(api.KindInvalid, "tasks: their queues differ in durability")
	}
	return g, nil
}

// refuseAll is called before any work is done for the tasks. It returns a refusal for each task if
// the queue is certainly full. Otherwise it returns nil, and Apply decides.
func (s *Scheduler) refuseAll(queue string, tasks []api.NewTask) []api.Submitted {
	s.state.Lock()
	q := s.state.queues[queue]
	most := 0
	if q != nil {
		most = q.config.MaxDepth + q.config.MaxOverflow
	}
	full := q != nil && q.config.DropPolicy == api.RejectNew && q.depth(false) >= most
	s.state.Unlock()
	if !full || slices.ContainsFunc(tasks, func(n api.NewTask) bool {
		return n.IdempotencyKey != "" || n.RunAt != 0 || n.DelayMS != 0
	}) {
		return nil
	}
	err := errQueueFull(queue, most)
	out := make([]api.Submitted, len(tasks))
	for i := range out {
		out[i].Err = err
	}
	return out
}

// submit applies a command that submits tasks.
func (s *Scheduler) submit(ctx context.Context, kind commands.Kind, g commands.Graph) (_ []api.Submitted, err error) {
	var value any
	switch {
	case g[0].InMemory:
		blank := blankTasks(len(g[0].Tasks))
		s.inMemory(func(x *tx) {
			x.blank = blank
			var refusal error
			if kind == commands.CommandSubmit {
				value, refusal, err = x.submit(&g[0])
			} else {
				value, refusal, err = x.submitAll(g)
			}
			err = cmp.Or(err, refusal)
		})
	case kind == commands.CommandSubmit:
		return proposeEach(ctx, s, g[0].Tasks, func(tasks []commands.Submission) []byte {
			return (&commands.Submit{Queue: g[0].Queue, Config: g[0].Config, Tasks: tasks}).Append([]byte{byte(kind)})
		}, func(err error) api.Submitted { return api.Submitted{Err: err} })
	case kind == commands.CommandSubmitGraph:
		value, err = s.propose(ctx, g.Append([]byte{byte(kind)}))
	default:
		value, err = s.propose(ctx, g[0].Append([]byte{byte(kind)}))
	}
	if err != nil {
		return nil, err
	}
	return value.([]api.Submitted), nil
}

// prepare checks tasks, embeds their texts and gives them ids. The returned list has an error at
// the index of each invalid task. The returned command leaves out these tasks.
func (s *Scheduler) prepare(ctx context.Context, queue string, tasks []api.NewTask) (*commands.Submit, []error, error) {
	c := &commands.Submit{Queue: queue, Tasks: submissions.Get(len(tasks))}
	refused := make([]error, len(tasks))
	now := s.now()
	var texts []string
	for i := range tasks {
		n := tasks[i]
		refused[i] = n.Check()
		if refused[i] == nil && n.Text != "" && s.o.Embedder == nil {
			refused[i] = api.Errorf(api.KindInvalid, "text: there is no model that makes a vector of it")
		}
		if refused[i] != nil {
			continue
		}
		t := commands.Submission{}
		if n.IdempotencyKey != "" {
			t.Key = commands.HashKey(n.IdempotencyKey)
			t.Fingerprint = commands.Fingerprint(n)
		}
		if n.DelayMS > 0 {
			n.RunAt, n.DelayMS = api.Timestamp(now+n.DelayMS), 0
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
		if vectors, err = s.embed(ctx, texts, s.sizeIn(queue), true); err != nil {
			return nil, nil, err
		}
		now = s.now() // the time in an id tells which model has made the vector
	}
	ids := commands.NewTaskIDs(now, len(c.Tasks))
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
func (s *Scheduler) prepareQueue(ctx context.Context, c *commands.Submit, refused []error) (err error) {
	s.state.Lock()
	defer s.state.Unlock()
	q := s.state.queues[c.Queue]
	if q == nil {
		if len(s.state.queues) >= api.MaxQueues {
			return api.Errorf(api.KindInvalid, "there are %d queues, which is the maximum", len(s.state.queues))
		}
		c.Config, err = json.Marshal(api.DefaultQueueConfig())
		return err
	}
	c.InMemory = !q.durable()
	d, err := s.dispatcher()
	if err != nil {
		return err
	}
	return d.screen(ctx, q, c, refused)
}

// submit adds tasks to a queue. A refused task does not affect the others. If the budget is used
// up, the last tasks get no result.
func (x *tx) submit(c *commands.Submit) (value any, refusal, err error) {
	q, refusal, err := x.queueFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	out := make([]api.Submitted, len(c.Tasks))
	for i := range c.Tasks {
		if i > 0 && x.exhausted() {
			return out[:i], nil, nil
		}
		if out[i], err = x.submitOne(q, &c.Tasks[i], false); err != nil {
			return nil, nil, err
		}
	}
	return out, nil, nil
}

// submitAll adds all of the tasks to their queues, or none if one of them is refused. In that case,
// only the refused task has a result. Tasks can depend on earlier tasks of the same command.
func (x *tx) submitAll(g commands.Graph) (value any, refusal, err error) {
	var out []api.Submitted
	earlier, refused := newChecked(), false
	for i := range g {
		config, refusal, err := x.configFor(&g[i])
		if refusal != nil || err != nil {
			return nil, refusal, err
		}
		results := make([]api.Submitted, len(g[i].Tasks))
		if !refused {
			at, refusal, err := x.checkTasks(&g[i], config, false, earlier)
			if err != nil {
				return nil, nil, err
			}
			if refused = refusal != nil; refused {
				results[at].Err = refusal
			}
		}
		out = append(out, results...)
	}
	for i, at := 0, 0; i < len(g) && !refused; i++ {
		results, refusal, err := x.submitChecked(&g[i])
		if refusal != nil || err != nil {
			return nil, refusal, err
		}
		at += copy(out[at:], results)
	}
	return out, nil, nil
}

// submitChecked adds tasks that checkTasks has accepted. If a task is refused nevertheless, which
// is a bug, submitChecked logs that and goes on. An error would stop every replica, again and
// again.
func (x *tx) submitChecked(c *commands.Submit) (out []api.Submitted, refusal, err error) {
	q, refusal, err := x.queueFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	out = make([]api.Submitted, len(c.Tasks))
	for i := range c.Tasks {
		if out[i], err = x.submitOne(q, &c.Tasks[i], true); err != nil {
			return nil, nil, err
		}
		if out[i].Err != nil {
			x.s.logger.Error("a task was checked, and refused", "queue", c.Queue, "task", c.Tasks[i].ID, "error", out[i].Err)
			refusal = out[i].Err
		}
	}
	return out, refusal, nil
}

// queueFor returns the queue that tasks are for, and creates it if it does not exist.
func (x *tx) queueFor(c *commands.Submit) (q *queue, refusal, err error) {
	config, refusal, err := x.configFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	if q := x.s.queues[c.Queue]; q != nil {
		return q, nil, nil
	}
	q, err = x.newQueue(c.Queue, config)
	return q, nil, err
}

// configFor returns the configuration of the queue that tasks are for. If the queue does not exist,
// it returns the configuration with which the queue would be created. It refuses the tasks if the
// queue was deleted or replaced since the command was proposed.
func (x *tx) configFor(c *commands.Submit) (config api.QueueConfig, refusal, err error) {
	if q := x.s.queues[c.Queue]; q != nil {
		config = q.config
	} else if len(c.Config) == 0 {
		return config, errNoQueue(c.Queue), nil
	} else if err := json.Unmarshal(c.Config, &config); err != nil {
		return config, nil, err
	}
	if durable := config.Durability != api.InMemory; durable != (x.batch != nil) {
		return config, api.Errorf(api.KindConflict,
			"the durability of queue %q has changed to %q meanwhile", c.Queue, config.Durability), nil
	}
	return config, nil, nil
}

// submitOne adds one task, or returns the refusal in Submitted.Err. A follow-up task is accepted
// even if the queue is full.
func (x *tx) submitOne(q *queue, c *commands.Submission, followUp bool) (api.Submitted, error) {
	if earlier, err := x.submitted(q, c); err != nil {
		return api.Submitted{}, err
	} else if earlier != nil {
		return *earlier, nil
	}
	victim, refusal := x.admit(q, c, 0, followUp)
	if refusal != nil {
		return api.Submitted{Err: refusal}, nil
	}
	open, failed, refusal, err := x.dependencies(q, &c.New)
	if refusal != nil || err != nil {
		return api.Submitted{Err: refusal}, err
	}
	if refusal := x.s.shared.Check(c.New.StateRefs, x.now); refusal != nil {
		return api.Submitted{Err: refusal}, nil
	}
	if victim != nil {
		if err := x.end(victim, api.TaskFailed, &api.TaskError{Code: api.ErrorEvicted,
			Message: "made room for a task with a higher priority"}); err != nil {
			return api.Submitted{}, err
		}
		if open, failed, _, err = x.dependencies(q, &c.New); err != nil { // the evicted task may be a dependency of the new one
			return api.Submitted{}, err
		}
	}
	if err := x.sizeQueue(q, len(c.New.Vector)); err != nil {
		return api.Submitted{}, err
	}
	t := x.newTask()
	t.id, t.queue, t.size = c.ID, q, max(len(c.Body), len(c.New.Payload)) // tasks in memory have no Body
	t.Seq, t.Created = x.number(), x.now
	t.new, t.Work = c.New, c.Work
	x.s.tasks[t.id] = t
	x.s.refer(t)
	x.remember(q, c)
	if x.batch != nil {
		x.batch.PutRow(commands.TableBody, t.id[:], c.Body)
		x.s.spillSoon(t)
	}
	x.s.metrics.accepted()
	x.event(t, "submitted")
	if failed != nil {
		x.set(t, api.TaskBlocked)
		err = x.end(t, api.TaskFailed, failed)
	} else {
		x.begin(t, open)
	}
	out := api.Submitted{TaskID: t.id, Status: t.Status, Admission: api.AdmissionOK, Position: q.waiting,
		Durable: q.durable()}
	if q.depth(t.Status == api.TaskScheduled) > q.config.MaxDepth {
		out.Admission, out.RetryAfterMS = api.AdmissionBackpressure, retryAfterMillis
	}
	return out, err
}

// submitted returns the result for a task whose idempotency key was used before. It returns nil for
// a new key.
func (x *tx) submitted(q *queue, c *commands.Submission) (*api.Submitted, error) {
	if c.Key == ([16]byte{}) {
		return nil, nil
	}
	earlier, ok, err := x.lookUp(q, c.Key)
	if err != nil || !ok {
		return nil, err
	}
	if !commands.SameTask(earlier.Fingerprint, c.Fingerprint) {
		return &api.Submitted{Err: api.Refuse(api.KindUnprocessable, api.CodeKeyReused,
			"idempotency key %.80q was used for another task before: a changed task needs a new key", c.New.IdempotencyKey)}, nil
	}
	out := api.Submitted{TaskID: earlier.ID, Admission: api.AdmissionOK, Deduplicated: true, Durable: q.durable()}
	if t := x.s.tasks[earlier.ID]; t != nil {
		out.Status = t.Status
		return &out, nil
	}
	out.Status, err = x.outcome(earlier.ID)
	return &out, err
}

func (x *tx) remember(q *queue, c *commands.Submission) {
	if c.Key == ([16]byte{}) {
		return
	}
	e := commands.SubmittedEarlier{ID: c.ID, Fingerprint: c.Fingerprint, Time: x.now}
	if x.batch == nil {
		x.s.volatile.keys[volatileKey{q, c.Key}] = e
		return
	}
	x.batch.PutRow(commands.TableKey, commands.SubmissionKey(q.id, c.Key), commands.AppendSubmitted(nil, e))
}

// lookUp returns the earlier submission with the same key, if that submission is within the queue's
// idempotency window or its task is not terminal yet.
func (x *tx) lookUp(q *queue, key [16]byte) (e commands.SubmittedEarlier, ok bool, err error) {
	if !q.durable() {
		e, ok = x.s.volatile.keys[volatileKey{q, key}]
	} else {
		row, found, err := x.rows().Row(commands.TableKey, commands.SubmissionKey(q.id, key))
		if err != nil || !found {
			return e, false, err
		}
		if e, err = commands.DecodeSubmitted(row); err != nil {
			return e, false, err
		}
		ok = true
	}
	if ok && x.now-e.Time > int64(q.config.IdempotencyWindowSeconds)*1000 && (x.s.tasks[e.ID] == nil || e.ID == x.ending) {
		ok = false
	}
	return e, ok, nil
}

// delayed reports whether a new task will first wait for its run_at.
func (x *tx) delayed(n *api.NewTask) bool { return int64(n.RunAt) > x.now && len(n.DependsOn) == 0 }

// admit refuses a task that the queue cannot take. If victim is not nil, the caller must
// evict it to make room. pending is the number of tasks of the same command that will
// be submitted before this one.
func (x *tx) admit(q *queue, c *commands.Submission, pending int, followUp bool) (victim *task, refusal error) {
	if n := len(c.New.Vector); n > 0 && q.size > 0 && n != q.size {
		return nil, api.Refuse(api.KindInvalid, api.CodeDimensionMismatch,
			"vector of %d components, those of queue %q have %d", n, q.name, q.size)
	}
	delayed := x.delayed(&c.New)
	waiting := q.depth(delayed) + pending
	if waiting < q.config.MaxDepth+q.config.MaxOverflow || followUp {
		return nil, nil
	}
	if q.config.DropPolicy == api.EvictLowest && pending == 0 && !delayed {
		newcomer := task{new: c.New}
		for p := range newcomer.priority() {
			if youngest := q.queued[p].Last(); youngest != nil {
				return youngest, nil
			}
		}
	}
	return nil, errQueueFull(q.name, waiting)
}

// dependencies returns the tasks that a new task must wait for. If one of them has already failed
// in a way that makes the new task fail at once, the second result is the new task's error.
func (x *tx) dependencies(q *queue, n *api.NewTask) (open []api.TaskID, failed *api.TaskError, refusal, err error) {
	for _, parent := range n.DependsOn {
		if p := x.s.tasks[parent]; p != nil {
			if q.durable() && !p.queue.durable() {
				return nil, nil, api.Errorf(api.KindInvalid, "depends_on: task %s is in memory only", parent), nil
			}
			open = append(open, parent)
			continue
		}
		status, err := x.outcome(parent)
		if err != nil {
			return nil, nil, nil, err
		}
		if status == 0 {
			return nil, nil, api.Refuse(api.KindNotFound, api.CodeTaskNotFound,
				"depends_on: there is no task %s", parent), nil
		}
		if status != api.TaskCompleted && !n.RunOnDependencyFailure && failed == nil {
			failed = dependencyFailed(parent, status)
		}
	}
	return open, failed, nil, nil
}

// checked is what checkTasks knows about the earlier tasks of a command.
type checked struct {
	ids    map[api.TaskID]api.TaskID // the ids that they will have
	queues map[string]*checkedQueue
}

type checkedQueue struct {
	size int // of their vectors
	keys map[[16]byte]*commands.Submission
	room map[bool]int // how many of them will be delayed, and how many not
}

func newChecked() checked {
	return checked{map[api.TaskID]api.TaskID{}, map[string]*checkedQueue{}}
}

// checkTasks checks tasks that will be submitted together, before any of them takes effect. The
// result at is the index of the refused task. A task of the command may repeat an earlier
// submission. Later tasks that depend on it then depend on the task of that submission instead.
func (x *tx) checkTasks(c *commands.Submit, config api.QueueConfig, followUps bool, before checked) (at int, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		q = &queue{name: c.Queue, config: config}
	}
	own := cmp.Or(before.queues[c.Queue], &checkedQueue{keys: map[[16]byte]*commands.Submission{}, room: map[bool]int{}})
	before.queues[c.Queue] = own
	keys, ids, room := own.keys, before.ids, own.room
	for at := range c.Tasks {
		if x.exceeds(x.s.bounds.together) {
			return at, api.Errorf(api.KindTooLarge, "tasks: looking up their dependencies reads more than %d bytes: "+
				"submit fewer tasks together", x.s.bounds.together), nil
		}
		t := &c.Tasks[at]
		first := keys[t.Key]
		if first != nil && !commands.SameTask(first.Fingerprint, t.Fingerprint) {
			return at, api.Refuse(api.KindUnprocessable, api.CodeKeyReused,
				"tasks: idempotency key %.80q is used for two tasks", t.New.IdempotencyKey), nil
		}
		if t.Key != ([16]byte{}) {
			keys[t.Key] = t
		}
		if earlier, err := x.submitted(q, t); err != nil {
			return at, nil, err
		} else if earlier != nil {
			if earlier.Err != nil {
				return at, earlier.Err, nil
			}
			ids[t.ID] = earlier.TaskID
			continue
		}
		ids[t.ID] = t.ID
		if first != nil {
			ids[t.ID] = ids[first.ID]
		}
		if n := len(t.New.Vector); n > 0 {
			if own.size != 0 && n != own.size {
				return at, api.Refuse(api.KindInvalid, api.CodeDimensionMismatch,
					"tasks: vectors of %d and of %d components for queue %q", own.size, n, q.name), nil
			}
			own.size = n
		}
		pending := at
		if !followUps {
			delayed := x.delayed(&t.New)
			pending = room[delayed]
			room[delayed]++
		}
		victim, refusal := x.admit(q, t, pending, followUps)
		if victim != nil && !followUps {
			refusal = errQueueFull(q.name, q.waiting)
		}
		if refusal != nil {
			return at, refusal, nil
		}
		if _, _, refusal, err := x.dependencies(q, t.Outside(ids)); refusal != nil || err != nil {
			return at, refusal, err
		}
		if refusal := x.s.shared.Check(t.New.StateRefs, x.now); refusal != nil {
			return at, refusal, nil
		}
	}
	return 0, nil, nil
}
