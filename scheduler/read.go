package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"maps"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/answers"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
	"github.com/vectord/vectord/scheduler/ready"
	"github.com/vectord/vectord/scheduler/refuse"
	"github.com/vectord/vectord/storage"
)

// spills reports whether a task should not keep its payload and metadata in memory, because they
// are large or because the task waits beyond the queue's max_depth.
func (t *task) spills() bool {
	return t.queue.durable() && (t.queue.waiting > t.queue.config.MaxDepth || len(t.new.Payload)+len(t.new.Metadata) > format.LargeBodyBytes)
}

func (t *task) spill() { t.new.Payload, t.new.Metadata, t.spilled = nil, nil, true }

// spillSoon spills a task, if it should, as soon as readers can see its rows.
func (s *Scheduler) spillSoon(t *task) {
	if t.spills() {
		s.spilling = append(s.spilling, t)
	}
}

// loadPayload reads the payload and metadata that spill has dropped.
func (s *Scheduler) loadPayload(t *vectord.Task) error {
	row, ok, err := s.store.Row(format.TableBody, t.ID[:])
	if err != nil || !ok {
		return err // deleted in the meantime, or only in memory
	}
	n, err := format.DecodeBody(row)
	t.Payload, t.Metadata = n.Payload, n.Metadata
	return err
}

// storedTask returns a task from its rows, or nil if there is none. The Scheduler does not keep the
// returned task in memory.
func (s *Scheduler) storedTask(r storage.Reader, id vectord.TaskID) (*task, error) {
	rows, ok, err := listing.Read(r, id)
	if err != nil || !ok {
		return nil, err
	}
	t := &task{id: id, Item: ready.Item[*task]{Seq: rows.Seq}, Header: rows.Header, new: rows.New, size: rows.Size}
	if t.queue = s.queueByID[rows.Queue]; t.queue == nil {
		t.queue = &queue{config: vectord.DefaultQueueConfig()} // the queue was deleted
	}
	return t, nil
}

// present returns the task from memory if memory has a newer version than the committed rows, or
// else nil.
func (s *Scheduler) present(id vectord.TaskID) *task {
	if t := s.tasks[id]; t != nil {
		return t
	}
	return s.ending[id]
}

// Task implements the server's Scheduler.
func (s *Scheduler) Task(id vectord.TaskID) (vectord.Task, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.task(id)
}

// find returns a task from memory or from its rows, or nil if there is none or it has expired.
func (s *Scheduler) find(id vectord.TaskID) (t *task, err error) {
	if t := s.present(id); t != nil {
		return t, nil
	}
	if t = s.volatile.done[id]; t == nil {
		t, err = s.storedTask(s.store.Reader, id)
	}
	if t == nil || s.expired(t, s.now()) {
		return nil, err
	}
	return t, nil
}

func (s *Scheduler) task(id vectord.TaskID) (vectord.Task, error) {
	t, err := s.find(id)
	if err != nil {
		return vectord.Task{}, err
	}
	if t == nil {
		return vectord.Task{}, refuse.NoTask(id)
	}
	p := t.withAttempts()
	if t.spilled {
		if err := s.loadPayload(&p); err != nil {
			return vectord.Task{}, err
		}
	}
	return p, nil
}

const (
	// pageLooks and countLooks are how many tasks a listing examines for one page, and how many
	// CountTasks examines.
	pageLooks  = 100_000
	countLooks = 1_000_000
	// If a filter needs the JSON of a task, the task counts as filterLooks additional examined
	// tasks.
	filterLooks = 10
)

// scroll calls fn for the selected tasks, the newest first. It stops when fn returns false, or when
// it has examined about as many tasks as the parameter looks says. The result next is the last
// examined task, or nil if there are no further tasks.
func (s *Scheduler) scroll(c *vectord.TaskScroll, looks int, fn func(*task) (more bool)) (next *vectord.TaskID, err error) {
	test := func([]byte) (bool, error) { return true, nil }
	if !c.Filter.Empty() {
		if s.o.Test == nil {
			return nil, vectord.Errorf(vectord.KindUnsupported, "filter: tasks cannot be filtered here")
		}
		if test, err = s.o.Test(c.Filter); err != nil {
			return nil, err
		}
	}
	candidates, rows, err := s.candidates(c, looks)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, rows.Close()) }()
	// look passes one task to fn if it is selected, and reports whether to continue. The
	// scheduler's mu is held for one task at a time, so that the scan does not block others.
	look := func(id vectord.TaskID) (more bool, err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		t, err := s.find(id)
		if t == nil || err != nil || !t.selectedBy(c) {
			return true, err
		}
		if !c.Filter.Empty() {
			looks -= filterLooks
			object, err := s.objectOf(t)
			if err != nil {
				return false, err
			}
			if passes, err := test(object); !passes || err != nil {
				return true, err
			}
		}
		return fn(t), nil
	}
	for id, err := range candidates {
		more := false
		if err == nil {
			more, err = look(id)
		}
		if err != nil {
			return nil, err
		}
		if looks--; !more || looks <= 0 {
			return &id, nil
		}
	}
	return nil, nil
}

// candidates yields at least the selected tasks, the newest first. Tasks that have not ended are
// all in memory. Durable tasks that have ended are in the indexes. These are read from a snapshot,
// because a command may drop them at any time. The caller closes the snapshot.
func (s *Scheduler) candidates(c *vectord.TaskScroll, looks int) (iter.Seq2[vectord.TaskID, error], *storage.Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, err := s.search(c)
	if err != nil {
		return nil, nil, err
	}
	var lists []listing.List
	for _, l := range f.lists() {
		lists = append(lists, l.List)
	}
	before, rows := cmp.Or(c.After, listing.Newest), s.store.NewSnapshot()
	return listing.Merge(rows.Reader, s.inMemoryBefore(f, before, looks), lists, before), rows, nil
}

// EndedSince returns the ended durable tasks of a queue, the earliest first. It leaves out tasks
// that ended before the time since, and tasks for which the function skip returns true. If more
// than limit tasks remain, it returns the first of them, and the result more is true.
//
// EndedSince reads all ended tasks of the queue. The end of a returned task may not be on disk yet.
// A node that does not lead returns an error.
func (s *Scheduler) EndedSince(ctx context.Context, queue string, since vectord.Timestamp, limit int,
	skip func(vectord.EndedTask) bool) (found []vectord.EndedTask, more bool, err error) {

	if err := s.follows(ctx, indexRules); err != nil {
		return nil, false, err
	}
	s.mu.Lock()
	q := s.queues[queue]
	s.mu.Unlock()
	if q == nil {
		return nil, false, refuse.NoQueue(queue)
	}
	return listing.EndedSince(ctx, s.store.Reader, q.id, since, limit, skip)
}

// inMemoryBefore returns the selected tasks in memory whose ids are lower than the parameter
// before, the newest first. If there are many, it leaves out the oldest of them, so that the result
// has fewer than 2*limit tasks.
func (s *Scheduler) inMemoryBefore(c *search, before vectord.TaskID, limit int) (ids []vectord.TaskID) {
	add := func(tasks iter.Seq[*task]) {
		for t := range tasks {
			if listing.NewestFirst(before, t.id) < 0 && c.admits(t) {
				ids = listing.KeepNewest(ids, t.id, limit)
			}
		}
	}
	if a := s.agents[c.Agent]; a != nil && slices.Equal(c.Status, []vectord.TaskStatus{vectord.TaskRunning}) {
		add(maps.Values(a.held))
	} else {
		if c.Status == nil || slices.ContainsFunc(c.Status, func(s vectord.TaskStatus) bool { return !s.Terminal() }) {
			add(maps.Values(s.tasks))
		}
		add(maps.Values(s.ending))
		add(maps.Values(s.volatile.done))
	}
	slices.SortFunc(ids, listing.NewestFirst)
	return ids
}

// objectOf returns a task as JSON, as answers show it but without its vector.
func (s *Scheduler) objectOf(t *task) ([]byte, error) {
	object := struct {
		vectord.Task
		AgentID string `json:"agent_id,omitempty"`
	}{Task: t.withAttempts()}
	object.AgentID, object.Vector = object.Agent, nil
	if t.spilled {
		if err := s.loadPayload(&object.Task); err != nil {
			return nil, err
		}
	}
	return json.Marshal(object)
}

// ScrollTasks implements the server's Scheduler.
func (s *Scheduler) ScrollTasks(ctx context.Context, c vectord.TaskScroll) (tasks []vectord.Task, next *vectord.TaskID, err error) {
	if err := c.Check(); err != nil {
		return nil, nil, err
	}
	page := answers.Page{Tasks: []vectord.Task{}}
	var spilled []int
	next, err = s.scroll(&c, pageLooks, func(t *task) bool {
		unloaded := 0
		if t.spilled {
			spilled, unloaded = append(spilled, len(page.Tasks)), t.size
		}
		return page.Add(ctx, &c, t.withAttempts(), unloaded)
	})
	tasks, err = page.Tasks, cmp.Or(err, page.Err)
	for _, i := range spilled {
		if err == nil {
			err = s.loadPayload(&tasks[i])
		}
	}
	return tasks, next, err
}

// CountTasks implements the server's Scheduler.
func (s *Scheduler) CountTasks(c vectord.TaskScroll) (n int, err error) {
	if err := c.Check(); err != nil {
		return 0, err
	}
	if byQueue, err := s.count(&c); !errors.Is(err, listing.ErrInexact) {
		for _, counts := range byQueue {
			for status, tasks := range counts {
				if c.SelectsStatus(vectord.TaskStatus(status)) {
					n += tasks
				}
			}
		}
		return n, err
	}
	next, err := s.scroll(&c, countLooks, func(*task) bool {
		n++
		return true
	})
	if err == nil && next != nil {
		err = vectord.Errorf(vectord.KindLimited,
			"too many tasks to count: at most %d are looked at, and a tenth of that with a filter; "+
				"name a queue, and add the field to its index_fields", countLooks)
	}
	return n, err
}

// Decisions implements the server's Scheduler.
func (s *Scheduler) Decisions(id vectord.TaskID) ([]vectord.Decision, error) {
	t, err := s.Task(id)
	if err != nil {
		return nil, err
	}
	decisions := []vectord.Decision{}
	s.mu.Lock()
	for _, d := range s.volatile.decisions[id] {
		decisions = append(decisions, *d)
		decisions[len(decisions)-1].Candidates = slices.Clone(d.Candidates)
	}
	s.mu.Unlock()
	for attempt := 1; attempt <= t.Attempt; attempt++ {
		row, ok, err := s.store.Row(format.TableDecision, format.DecisionKey(id, attempt))
		if err == nil && ok {
			var d vectord.Decision
			err = json.Unmarshal(row, &d)
			decisions = append(decisions, d)
		}
		if err != nil {
			return nil, err
		}
	}
	return decisions, nil
}

// Queue implements the server's Scheduler.
func (s *Scheduler) Queue(name string) (vectord.QueueInfo, error) {
	byQueue, err := s.count(&vectord.TaskScroll{Queue: name})
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.queues[name]; q != nil && err == nil {
		return s.queueInfo(q, byQueue[q]), nil
	}
	return vectord.QueueInfo{}, cmp.Or(err, refuse.NoQueue(name))
}

// queueInfo describes a queue. If the parameter kept is nil, the counts include expired tasks.
func (s *Scheduler) queueInfo(q *queue, kept *counts) vectord.QueueInfo {
	info := vectord.QueueInfo{Name: q.name, Config: q.config, Counts: map[vectord.TaskStatus]int{}}
	info.Config.Routing.VectorSize = q.size
	for status := vectord.TaskScheduled; status <= vectord.TaskCancelled; status++ {
		info.Counts[status] = cmp.Or(kept, &q.counts)[status]
	}
	now := s.now()
	for _, a := range s.registered().byQueue[q.name].List {
		if a.status(now) == vectord.AgentActive {
			info.Agents++
		}
	}
	info.OldestMS = q.oldestMillis(now)
	return info
}

// oldestMillis returns how long the oldest ready task has waited for an agent, or 0 if there is
// none.
func (q *queue) oldestMillis(now int64) (waited int64) {
	if since, ok := q.ready.Oldest(); ok {
		waited = max(now-since, 0)
	}
	return waited
}

// Queues implements the server's Scheduler.
func (s *Scheduler) Queues() []vectord.QueueInfo {
	byQueue, err := s.count(&vectord.TaskScroll{})
	if err != nil {
		s.o.Logger.Warn("cannot leave expired tasks out of the counts of queues", "error", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]vectord.QueueInfo, 0, len(s.queues))
	for _, q := range s.queues {
		list = append(list, s.queueInfo(q, byQueue[q]))
	}
	slices.SortFunc(list, func(a, b vectord.QueueInfo) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// Agent implements the server's Scheduler.
func (s *Scheduler) Agent(id string) (vectord.Agent, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.agents[id]
	if a == nil {
		return vectord.Agent{}, refuse.NoAgent(id)
	}
	return s.publicAgent(a), nil
}

func (s *Scheduler) publicAgent(a *agent) vectord.Agent {
	reference := 0.0
	for q := range s.queuesOf(a) {
		reference = max(reference, q.reference())
	}
	return vectord.Agent{
		ID:          a.id,
		AgentConfig: a.config,
		Status:      a.status(s.now()),
		InFlight:    int(a.inFlight.Load()),
		Load:        a.load(reference),
		Completed:   a.meter.Completed.Load(),
		Failed:      a.meter.Failed.Load(),
		LastSeen:    vectord.Timestamp(a.lastSeen.Load())}
}

// Agents implements the server's Scheduler.
func (s *Scheduler) Agents() []vectord.Agent {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]vectord.Agent, 0, len(s.agents))
	for _, a := range s.agents {
		list = append(list, s.publicAgent(a))
	}
	slices.SortFunc(list, func(a, b vectord.Agent) int { return cmp.Compare(a.ID, b.ID) })
	return list
}
