package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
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

	results, err := s.submitWithinQuotas(ctx, queue, tasks)
	if err != nil {
		if first := s.firstResults(ctx, queue, tasks); first != nil {
			return first, nil
		}
	}
	return results, err
}

// firstResults returns the results for a request that only repeats earlier submissions, and
// otherwise nil. Such a request succeeds without a model, disk space or memory.
func (s *Scheduler) firstResults(ctx context.Context, queue string, tasks []api.NewTask) []api.Submitted {
	var results []api.Submitted
	for i := range tasks {
		s.state.Lock()
		first, ok := s.firstResult(queue, &tasks[i])
		s.state.Unlock()
		if !ok {
			return nil
		}
		results = append(results, first)
	}

	// The earlier submissions may not be durable yet. They are once a later command is.
	if _, err := s.propose(ctx, []byte{byte(commands.CommandTick)}); err != nil {
		return nil
	}
	return s.noteTruncated(queue, tasks, results)
}

// firstResult is state.repeats for a task that is not prepared yet. The lock must be held.
func (s *Scheduler) firstResult(queue string, n *api.NewTask) (first api.Submitted, ok bool) {
	if n.IdempotencyKey == "" || n.Check() != nil {
		return first, false
	}

	c := commands.Submission{Key: commands.HashKey(n.IdempotencyKey), Fingerprint: commands.Fingerprint(*n), New: *n}
	return s.state.repeats(cmp.Or(n.OtherQueue, queue), &c, s.now())
}

// repeats reports whether a task was accepted before under its idempotency key, and returns the
// result that Apply would give it. The lock must be held.
func (s *state) repeats(queue string, c *commands.Submission, now int64) (first api.Submitted, ok bool) {
	q := s.queues[queue]
	if q == nil || c.New.IdempotencyKey == "" {
		return first, false
	}

	reader := &tx{s: s, now: now}
	earlier, err := reader.earlierResult(q, c)
	if err != nil || earlier == nil {
		return first, false
	}
	return *earlier, earlier.Err == nil
}

// submitNew is SubmitEach for a checked request.
func (s *Scheduler) submitNew(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if err := s.admitNew(queue, tasks...); err != nil {
		return nil, err
	}

	if commands.Related(tasks) {
		return s.submitRelated(ctx, queue, tasks)
	}
	if refusals := s.refuseIfFull(queue, tasks); refusals != nil {
		return refusals, nil
	}

	c, refused, err := s.prepare(ctx, queue, tasks)
	if err != nil {
		return nil, err
	}
	defer submissions.Put(c.Tasks)

	var results []api.Submitted
	if len(c.Tasks) > 0 {
		if results, err = s.submit(ctx, commands.CommandSubmit, commands.Graph{*c}); err != nil {
			return nil, err
		}
	}

	return s.noteTruncated(queue, tasks, withRefusals(results, refused)), nil
}

// withRefusals adds the refused tasks to the results of the others. refused has an element for each
// task, which is nil if the task has a result.
func withRefusals(results []api.Submitted, refused []error) []api.Submitted {
	for i, err := range refused {
		if err != nil {
			results = slices.Insert(results, i, api.Submitted{Err: err})
		}
	}
	return results
}

// noteTruncated sets Truncated in the results for accepted tasks, and returns the results.
func (s *Scheduler) noteTruncated(queue string, tasks []api.NewTask, results []api.Submitted) []api.Submitted {
	if s.o.Embedder == nil {
		return results
	}

	for i := range results {
		t := &tasks[i]
		if t.Text != "" && results[i].Err == nil {
			results[i].Truncated = s.truncates(cmp.Or(t.OtherQueue, queue), t.Text)
		}
	}
	return results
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
	results, err := s.submit(ctx, kind, g)
	if err != nil {
		return nil, err
	}

	commands.AsRequested(g, results)
	for i := range results {
		if refusal := results[i].Err; refusal != nil {
			return nil, fmt.Errorf("%w (%s)", refusal, api.TaskPath(i))
		}
	}
	return s.noteTruncated(queue, tasks, results), nil
}

// prepareGraph is like prepare, for tasks that are accepted together or not at all.
// describe names a task in errors.
func (s *Scheduler) prepareGraph(ctx context.Context, queue string, tasks []api.NewTask, describe func(int) string) (commands.Graph, error) {
	order, err := api.ParentsFirst(tasks, describe)
	if err != nil {
		return nil, err
	}

	// Group the tasks by their queues, with parents first.
	queueOf := make([]string, len(tasks))
	groups := map[string][]api.NewTask{}
	indexes := map[string][]int{} // of each group's tasks in the request
	for _, i := range order {
		name := cmp.Or(tasks[i].OtherQueue, queue)
		queueOf[i] = name
		groups[name] = append(groups[name], tasks[i])
		indexes[name] = append(indexes[name], i)
	}

	prepared := map[string]*commands.Submit{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		c, refused, err := s.prepare(ctx, name, groups[name])
		if err != nil {
			return nil, err
		}
		for i, refusal := range refused {
			if refusal != nil {
				return nil, fmt.Errorf("%w (%s)", refusal, describe(indexes[name][i]))
			}
		}
		prepared[name] = c
	}

	g := commands.Link(order, queueOf, prepared)
	if slices.ContainsFunc(g, func(c commands.Submit) bool { return c.InMemory != g[0].InMemory }) {
		return nil, api.Errorf(api.KindInvalid, "tasks: their queues differ in durability")
	}
	return g, nil
}

// refuseIfFull is called before any work is done for the tasks. It returns a refusal for each task
// if the queue certainly has no room for any. Otherwise it returns nil, and Apply decides.
func (s *Scheduler) refuseIfFull(queue string, tasks []api.NewTask) []api.Submitted {
	s.state.Lock()
	defer s.state.Unlock()

	q := s.state.queues[queue]
	if q == nil || q.config.DropPolicy != api.RejectNew {
		return nil
	}

	for i := range tasks {
		n := &tasks[i]
		needsRoom := n.IdempotencyKey == "" && n.RunAt == 0 && n.DelayMS == 0 // it is no repetition, and is due
		if !needsRoom || q.takes(n.FairnessKey, 1, false) {
			return nil
		}
	}

	refusals := make([]api.Submitted, len(tasks))
	for i := range tasks {
		refusals[i].Err = q.errFull(tasks[i].FairnessKey, 0, false)
	}
	return refusals
}

// submit applies a command that submits tasks.
func (s *Scheduler) submit(ctx context.Context, kind commands.Kind, g commands.Graph) ([]api.Submitted, error) {
	first := &g[0]
	if first.InMemory {
		return s.submitInMemory(ctx, kind, g)
	}

	// Unrelated tasks may take several commands.
	if kind == commands.CommandSubmit {
		encode := func(tasks []commands.Submission) []byte {
			c := commands.Submit{Queue: first.Queue, Config: first.Config, Tasks: tasks}
			return c.Append([]byte{byte(kind)})
		}
		failed := func(err error) api.Submitted { return api.Submitted{Err: err} }
		return proposeEach(ctx, s, first.Tasks, encode, failed)
	}

	command := []byte{byte(kind)}
	if kind == commands.CommandSubmitGraph {
		command = g.Append(command)
	} else {
		command = first.Append(command)
	}
	value, err := s.propose(ctx, command)
	if err != nil {
		return nil, err
	}
	return value.([]api.Submitted), nil
}

// submitInMemory is submit for queues that keep their tasks without the log.
func (s *Scheduler) submitInMemory(ctx context.Context, kind commands.Kind, g commands.Graph) ([]api.Submitted, error) {
	blank := blankTasks(len(g[0].Tasks))

	var value any
	var refusal, err error
	s.inMemory(func(x *tx) {
		x.blank = blank
		if kind == commands.CommandSubmit {
			value, refusal, err = x.submit(&g[0])
		} else {
			value, refusal, err = x.submitAll(g)
		}
	})
	if err := cmp.Or(err, refusal); err != nil {
		return nil, err
	}

	noteResult(ctx, value)
	return value.([]api.Submitted), nil
}

// prepare checks tasks, embeds their texts and gives them ids. The returned list has an error at
// the index of each invalid task. The returned command leaves out these tasks.
func (s *Scheduler) prepare(ctx context.Context, queue string, tasks []api.NewTask) (*commands.Submit, []error, error) {
	c := &commands.Submit{Queue: queue, Tasks: submissions.Get(len(tasks))}
	refused := make([]error, len(tasks))
	now := s.now()
	for i := range tasks {
		refused[i] = s.checkNew(&tasks[i])
		if refused[i] == nil {
			c.Tasks = append(c.Tasks, newSubmission(&tasks[i], now))
		}
	}

	var withText []*api.NewTask
	for i := range c.Tasks {
		if n := &c.Tasks[i].New; n.Text != "" {
			withText = append(withText, n)
		} else if len(n.Vector) > 0 {
			n.Vector, _ = affinity.Normalize(n.Vector) // cannot fail: Check has refused a vector of length 0
		}
	}
	if len(withText) > 0 {
		if err := s.read(reqctx.WithTenant(ctx, withText[0].FairnessKey), queue, withText); err != nil {
			return nil, nil, err
		}
		now = s.now() // the time in an id tells which model has made the vector
	}

	for i, id := range commands.NewTaskIDs(now, len(c.Tasks)) {
		c.Tasks[i].ID = id
	}

	if err := s.prepareQueue(ctx, c, refused); err != nil {
		return nil, nil, err
	}
	return c, refused, nil
}

// checkNew refuses a task that no queue of this scheduler could take.
func (s *Scheduler) checkNew(n *api.NewTask) error {
	if err := n.Check(); err != nil {
		return err
	}
	if n.Text != "" && s.o.Embedder == nil {
		return api.Errorf(api.KindInvalid, "text: there is no model that makes a vector of it")
	}
	return nil
}

// newSubmission returns the submission of a valid task, still without its id and its vector.
func newSubmission(n *api.NewTask, now int64) commands.Submission {
	c := commands.Submission{New: *n}
	if n.IdempotencyKey != "" {
		c.Key = commands.HashKey(n.IdempotencyKey)
		c.Fingerprint = commands.Fingerprint(*n)
	}

	if n.DelayMS > 0 {
		c.New.RunAt = api.Timestamp(now + n.DelayMS)
		c.New.DelayMS = 0
	}
	return c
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
	total := 0
	for i := range g {
		total += len(g[i].Tasks)
	}
	results := make([]api.Submitted, total)

	earlier := newChecked()
	first := 0 // the index in results of the first task of g[i]
	for i := range g {
		config, refusal, err := x.configFor(&g[i])
		if refusal != nil || err != nil {
			return nil, refusal, err
		}

		at, refusal, err := x.checkTasks(&g[i], config, false, earlier)
		if err != nil {
			return nil, nil, err
		}
		if refusal != nil {
			results[first+at].Err = refusal
			return results, nil, nil
		}
		first += len(g[i].Tasks)
	}

	results = results[:0]
	for i := range g {
		submitted, refusal, err := x.submitChecked(&g[i])
		if refusal != nil || err != nil {
			return nil, refusal, err
		}
		results = append(results, submitted...)
	}
	return results, nil, nil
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
	earlier, err := x.earlierResult(q, c)
	if err != nil {
		return api.Submitted{}, err
	}
	if earlier != nil {
		return *earlier, nil
	}

	// Check everything before anything changes.
	victim, refusal := x.admit(q, c, 0, followUp)
	if refusal != nil {
		return api.Submitted{Err: refusal}, nil
	}
	open, failure, refusal, err := x.dependencies(q, &c.New)
	if refusal != nil || err != nil {
		return api.Submitted{Err: refusal}, err
	}
	if refusal := x.s.shared.Check(c.New.StateRefs, x.now); refusal != nil {
		return api.Submitted{Err: refusal}, nil
	}

	if victim != nil {
		evicted := &api.TaskError{Code: api.ErrorEvicted, Message: "made room for a task with a higher priority"}
		if err := x.end(victim, api.TaskFailed, evicted); err != nil {
			return api.Submitted{}, err
		}
		// The evicted task may be a dependency of the new one.
		if open, failure, _, err = x.dependencies(q, &c.New); err != nil {
			return api.Submitted{}, err
		}
	}

	if err := x.sizeQueue(q, len(c.New.Vector)); err != nil {
		return api.Submitted{}, err
	}
	t := x.addTask(q, c)
	if failure == nil {
		x.begin(t, open)
	} else {
		x.set(t, api.TaskBlocked)
		if err := x.end(t, api.TaskFailed, failure); err != nil {
			return api.Submitted{}, err
		}
	}

	result := api.Submitted{TaskID: t.id, Status: t.Status, Admission: api.AdmissionOK, Position: q.waiting(),
		Durable: q.durable()}
	if !q.roomFor(t.Status == api.TaskScheduled).fits(tenantOf(q.name, c.New.FairnessKey), 0, q.config.MaxDepth) {
		result.Admission = api.AdmissionBackpressure
		result.RetryAfterMS = retryAfterMillis
	}
	return result, nil
}

// addTask stores an accepted submission as a task that has no status yet.
func (x *tx) addTask(q *queue, c *commands.Submission) *task {
	t := x.newTask()
	t.id = c.ID
	t.queue = q
	t.size = int32(max(len(c.Body), len(c.New.Payload))) // tasks in memory have no Body
	t.Seq = x.number()
	t.Created = x.now
	t.setSubmission(&c.New)
	t.Work = c.Work

	x.s.tasks[t.id] = t
	x.s.refer(t)
	x.storeKey(q, c)
	if x.batch != nil {
		x.batch.PutRow(commands.TableBody, t.id[:], c.Body)
		x.s.spillSoon(t)
	}

	x.s.metrics.accepted()
	x.event(t, "submitted")
	return t
}

// earlierResult returns the result for a task whose idempotency key was used before. It returns nil
// for a new key.
func (x *tx) earlierResult(q *queue, c *commands.Submission) (*api.Submitted, error) {
	if !c.HasKey() {
		return nil, nil
	}
	earlier, ok, err := x.lookUpKey(q, c.Key)
	if err != nil || !ok {
		return nil, err
	}

	if !commands.SameTask(earlier.Fingerprint, c.Fingerprint) {
		return &api.Submitted{Err: api.Refuse(api.KindUnprocessable, api.CodeKeyReused,
			"idempotency key %.80q was used for another task before: a changed task needs a new key", c.New.IdempotencyKey)}, nil
	}

	result := api.Submitted{TaskID: earlier.ID, Admission: api.AdmissionOK, Deduplicated: true, Durable: q.durable()}
	if t := x.s.tasks[earlier.ID]; t != nil {
		result.Status = t.Status
		return &result, nil
	}
	result.Status, err = x.outcome(earlier.ID)
	return &result, err
}

// storeKey records the idempotency key of a submission, if it has one.
func (x *tx) storeKey(q *queue, c *commands.Submission) {
	if !c.HasKey() {
		return
	}

	e := commands.SubmittedEarlier{ID: c.ID, Fingerprint: c.Fingerprint, Time: x.now}
	if x.batch == nil {
		x.s.volatile.keys[volatileKey{q, c.Key}] = e
		return
	}
	x.batch.PutRow(commands.TableKey, commands.SubmissionKey(q.id, c.Key), commands.AppendSubmitted(nil, e))
}

// lookUpKey returns the earlier submission with the same key, if that submission is within the
// queue's idempotency window or its task is not terminal yet.
func (x *tx) lookUpKey(q *queue, key [16]byte) (e commands.SubmittedEarlier, ok bool, err error) {
	e, ok, err = x.readKey(q, key)
	if err != nil || !ok {
		return e, false, err
	}

	inWindow := x.now-e.Time <= int64(q.config.IdempotencyWindowSeconds)*1000
	unfinished := x.s.tasks[e.ID] != nil && e.ID != x.ending
	return e, inWindow || unfinished, nil
}

// readKey returns what storeKey has recorded, however old it is.
func (x *tx) readKey(q *queue, key [16]byte) (e commands.SubmittedEarlier, ok bool, err error) {
	if !q.durable() {
		e, ok = x.s.volatile.keys[volatileKey{q, key}]
		return e, ok, nil
	}

	row, ok, err := x.rows().Row(commands.TableKey, commands.SubmissionKey(q.id, key))
	if err != nil || !ok {
		return e, false, err
	}
	e, err = commands.DecodeSubmitted(row)
	return e, err == nil, err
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
	if followUp || q.takes(c.New.FairnessKey, pending+1, delayed) {
		return nil, nil
	}

	if q.config.DropPolicy == api.EvictLowest && pending == 0 && !delayed {
		if victim := q.victimFor(&c.New); victim != nil {
			return victim, nil
		}
	}
	return nil, q.errFull(c.New.FairnessKey, pending, delayed)
}

// dependencies returns the tasks that a new task must wait for. If one of them has already failed
// in a way that makes the new task fail at once, the second result is the new task's error.
func (x *tx) dependencies(q *queue, n *api.NewTask) (open []api.TaskID, failure *api.TaskError, refusal, err error) {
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

		failsTask := status != api.TaskCompleted && !n.RunOnDependencyFailure
		if failsTask && failure == nil {
			failure = dependencyFailed(parent, status)
		}
	}
	return open, failure, nil, nil
}

// checked is what checkTasks knows about the earlier tasks of a command.
type checked struct {
	ids    map[api.TaskID]api.TaskID // the ids that they will have
	queues map[string]*checkedQueue
}

// checkedQueue is what checkTasks knows about the earlier tasks for one queue.
type checkedQueue struct {
	size    int // of their vectors
	keys    map[[16]byte]*commands.Submission
	pending map[bool]int // how many of them will be delayed, and how many not
}

func newChecked() checked {
	return checked{map[api.TaskID]api.TaskID{}, map[string]*checkedQueue{}}
}

func (c checked) queue(name string) *checkedQueue {
	if c.queues[name] == nil {
		c.queues[name] = &checkedQueue{keys: map[[16]byte]*commands.Submission{}, pending: map[bool]int{}}
	}
	return c.queues[name]
}

// checkTasks checks tasks that will be submitted together, before any of them takes effect. The
// result at is the index of the refused task.
func (x *tx) checkTasks(c *commands.Submit, config api.QueueConfig, followUps bool, before checked) (at int, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		q = &queue{name: c.Queue, config: config}
	}

	for at := range c.Tasks {
		if x.exceeds(x.s.bounds.together) {
			return at, api.Errorf(api.KindTooLarge, "tasks: looking up their dependencies reads more than %d bytes: "+
				"submit fewer tasks together", x.s.bounds.together), nil
		}
		t := &c.Tasks[at]

		repeated, refusal, err := x.checkKey(q, t, before)
		if refusal != nil || err != nil {
			return at, refusal, err
		}
		if repeated {
			continue
		}

		if refusal := x.checkRoom(q, t, followUps, before.queue(q.name)); refusal != nil {
			return at, refusal, nil
		}
		if _, _, refusal, err := x.dependencies(q, t.Outside(before.ids)); refusal != nil || err != nil {
			return at, refusal, err
		}
		if refusal := x.s.shared.Check(t.New.StateRefs, x.now); refusal != nil {
			return at, refusal, nil
		}
	}
	return 0, nil, nil
}

// checkKey checks the idempotency key of a task, and notes the id that the task will have. repeated
// is true if an earlier command has submitted the task. Later tasks that depend on it then depend
// on the task of that command instead.
func (x *tx) checkKey(q *queue, t *commands.Submission, before checked) (repeated bool, refusal, err error) {
	keys := before.queue(q.name).keys
	twin := keys[t.Key] // an earlier task of this command with the same key
	if twin != nil && !commands.SameTask(twin.Fingerprint, t.Fingerprint) {
		return false, api.Refuse(api.KindUnprocessable, api.CodeKeyReused,
			"tasks: idempotency key %.80q is used for two tasks", t.New.IdempotencyKey), nil
	}
	if t.HasKey() {
		keys[t.Key] = t
	}

	earlier, err := x.earlierResult(q, t)
	switch {
	case err != nil:
		return false, nil, err
	case earlier != nil && earlier.Err != nil:
		return false, earlier.Err, nil
	case earlier != nil:
		before.ids[t.ID] = earlier.TaskID
	case twin != nil:
		before.ids[t.ID] = before.ids[twin.ID]
	default:
		before.ids[t.ID] = t.ID
	}
	return earlier != nil, nil, nil
}

// checkRoom refuses a task unless its queue can take it after the earlier tasks of the command.
func (x *tx) checkRoom(q *queue, t *commands.Submission, followUp bool, before *checkedQueue) (refusal error) {
	if n := len(t.New.Vector); n > 0 {
		if before.size != 0 && n != before.size {
			return api.Refuse(api.KindInvalid, api.CodeDimensionMismatch,
				"tasks: vectors of %d and of %d components for queue %q", before.size, n, q.name)
		}
		before.size = n
	}

	pending := 0
	if !followUp { // which needs no room
		delayed := x.delayed(&t.New)
		pending = before.pending[delayed]
		before.pending[delayed]++
	}

	victim, refusal := x.admit(q, t, pending, followUp)
	if victim != nil { // tasks that come together evict none
		return q.errFull(t.New.FairnessKey, 0, false)
	}
	return refusal
}
