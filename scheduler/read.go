package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// Get implements api.Tasks.
func (s tasksAPI) Get(_ context.Context, id api.TaskID) (api.Task, error) {
	s.state.Lock()
	defer s.state.Unlock()
	return s.task(id)
}

func (s *Scheduler) task(id api.TaskID) (api.Task, error) {
	t, err := s.state.find(id, s.now())
	if err != nil {
		return api.Task{}, err
	}
	if t == nil {
		return api.Task{}, errNoTask(id)
	}
	p, err := s.shown(t)
	if err != nil {
		return api.Task{}, err
	}
	if err = s.state.addQuestions(t, &p); err == nil && t.spilled {
		err = s.state.loadSpilled(&p)
	}
	return p, err
}

// shown returns a task as clients see it when they read it.
func (s *Scheduler) shown(t *task) (api.Task, error) {
	whole, err := s.state.whole(t)
	if err != nil {
		return api.Task{}, err
	}

	p := whole.withAttempts()
	if l := s.leads.Load(); l != nil {
		p.WaitingReason = l.dispatcher.explainWait(t)
	}
	return p, nil
}

const (
	// pageLooks and countLooks are how many tasks a listing examines for one page, and how many
	// Count examines.
	pageLooks  = 100_000
	countLooks = 1_000_000
	// If a filter needs the JSON of a task, the task counts as filterLooks additional examined
	// tasks.
	filterLooks = 10
	// A listing takes the ids of tasks from memory in rounds, which grow from roundMin to roundMax
	// tasks. It holds the state's lock while it collects the ids of one round.
	roundMin = 128
	roundMax = 4_096
)

// Scroll implements api.Tasks.
func (s tasksAPI) Scroll(ctx context.Context, c api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error) {
	if err := c.Check(); err != nil {
		return nil, nil, err
	}
	page := reqctx.TaskPage{Tasks: []api.Task{}}
	var spilled []int
	next, err = s.scroll(&c, pageLooks, func(t *task) bool {
		unloaded := 0
		if t.spilled {
			spilled, unloaded = append(spilled, len(page.Tasks)), int(t.size)
		}
		p, err := s.shown(t)
		if err == nil {
			err = s.state.addQuestions(t, &p)
		}
		page.Err = err
		return page.Err == nil && page.Add(ctx, &c, p, unloaded)
	})
	tasks, err = page.Tasks, cmp.Or(err, page.Err)
	for _, i := range spilled {
		if err == nil {
			err = s.state.loadSpilled(&tasks[i])
		}
	}
	return tasks, next, err
}

// Count implements api.Tasks.
func (s tasksAPI) Count(_ context.Context, c api.TaskScroll) (n int, err error) {
	if err := c.Check(); err != nil {
		return 0, err
	}
	if byQueue, err := s.count(&c); !errors.Is(err, taskindex.ErrInexact) {
		for _, counts := range byQueue {
			for status, tasks := range counts {
				if c.SelectsStatus(api.TaskStatus(status)) {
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
		err = api.Errorf(api.KindLimited,
			"too many tasks to count: at most %d are looked at, and a tenth of that with a filter; "+
				"name a queue, and add the field to its index_fields", countLooks)
	}
	return n, err
}

// scroll calls fn for the selected tasks, the newest first. It stops when fn returns false, or when
// it has examined about as many tasks as looks says. next is the last
// examined task, or nil if there are no further tasks.
func (s *Scheduler) scroll(c *api.TaskScroll, looks int, fn func(*task) (more bool)) (next *api.TaskID, err error) {
	c = taskindex.Narrowed(c)
	tenant, onlyTenant := taskindex.TenantOf(c.Filter)
	var filter *payload.Filter // nil: no task's JSON is needed
	if !c.Filter.Empty() && !onlyTenant {
		if filter, err = payload.NewFilter(c.Filter, nil, nil); err != nil {
			return nil, err
		}
	}

	// look passes one task to fn if it is selected, and reports whether to continue. The
	// state's lock is held for one task at a time, so that the scan does not block others.
	look := func(id api.TaskID) (more bool, err error) {
		s.state.Lock()
		defer s.state.Unlock()

		t, err := s.state.find(id, s.now())
		if t == nil || err != nil || !t.selectedBy(c) {
			return true, err
		}
		if tenant != "" && t.new.FairnessKey != tenant {
			return true, nil
		}

		if filter != nil {
			looks -= filterLooks
			object, err := s.objectOf(t)
			if err != nil {
				return false, err
			}
			if passes, err := filter.Matches(payload.View{Payload: object}); !passes || err != nil {
				return true, err
			}
		}
		return fn(t), nil
	}

	err = s.eachCandidate(c, func(id api.TaskID) (bool, error) {
		more, err := look(id)
		if err != nil {
			return false, err
		}

		looks--
		if !more || looks <= 0 {
			next = new(id)
		}
		return next == nil, nil
	})
	return next, err
}

// eachCandidate calls fn for at least the selected tasks, the newest first, until fn returns false.
func (s *Scheduler) eachCandidate(c *api.TaskScroll, fn func(api.TaskID) (more bool, err error)) error {
	before := cmp.Or(c.After, taskindex.Newest)
	for size := roundMin; before != (api.TaskID{}); size = min(2*size, roundMax) {
		found, err := s.state.candidates(c, s.now(), &taskindex.Round{Before: before, Size: size})
		if err != nil {
			return err
		}

		more, err := found.each(fn)
		err = errors.Join(err, found.rows.Close())
		if !more || err != nil {
			return err
		}
		before = found.floor
	}
	return nil
}

// candidates are the tasks of one round of a listing. Tasks that have not ended are all in memory.
// Durable tasks that have ended are in the indexes. Both show the same moment, so a task that ends
// or changes its status during the listing is not missed.
type candidates struct {
	ids   iter.Seq2[api.TaskID, error] // the newest first
	floor api.TaskID                   // lower ids belong to the next round; zero: there is none
	rows  *storage.Snapshot            // of the indexes, which a command may drop at any time
}

// candidates begins a round. It takes the state's lock. The caller closes the snapshot.
func (s *state) candidates(c *api.TaskScroll, now int64, r *taskindex.Round) (candidates, error) {
	s.Lock()
	defer s.Unlock()

	f, err := s.search(c, now)
	if err != nil {
		return candidates{}, err
	}

	f.collectUnfinished(r)
	f.collectEnded(r)
	ids, floor := r.End()

	var lists []taskindex.List
	for _, l := range f.lists() {
		lists = append(lists, l.List)
	}
	rows := s.store.NewSnapshot()
	return candidates{taskindex.Merge(rows.Reader, ids, lists, r.Before), floor, rows}, nil
}

// each calls fn for the tasks of the round, and reports whether fn wants further ones.
func (c candidates) each(fn func(api.TaskID) (more bool, err error)) (more bool, err error) {
	for id, err := range c.ids {
		if err != nil {
			return false, err
		}
		if taskindex.NewestFirst(id, c.floor) > 0 {
			break
		}

		if more, err := fn(id); !more || err != nil {
			return false, err
		}
	}
	return true, nil
}

// objectOf returns a task as JSON, as responses show it but without its vector.
func (s *Scheduler) objectOf(t *task) ([]byte, error) {
	whole, err := s.state.whole(t)
	if err != nil {
		return nil, err
	}

	object := struct {
		api.Task
		AgentID string `json:"agent_id,omitempty"`
	}{Task: whole.withAttempts()}
	object.AgentID, object.Vector = object.Agent, nil
	object.WaitingReason = t.waitingReason()
	if err := s.state.addQuestions(t, &object.Task); err != nil {
		return nil, err
	}
	if t.spilled {
		if err := s.state.loadSpilled(&object.Task); err != nil {
			return nil, err
		}
	}
	return json.Marshal(object)
}

// EndedSince returns the ended durable tasks of a queue, the earliest first. It leaves out tasks
// that ended before the time since, and tasks for which skip returns true. If more
// than limit tasks remain, it returns the first of them, and more is true.
//
// EndedSince reads all ended tasks of the queue. The end of a returned task may not be on disk yet.
// A node that does not lead returns an error.
func (s *Scheduler) EndedSince(ctx context.Context, queue string, since api.Timestamp, limit int,
	skip func(api.EndedTask) bool) (found []api.EndedTask, more bool, err error) {

	if err := s.elected(ctx); err != nil {
		return nil, false, err
	}
	s.state.Lock()
	q := s.state.queues[queue]
	s.state.Unlock()
	if q == nil {
		return nil, false, errNoQueue(queue)
	}
	return taskindex.EndedSince(ctx, s.state.store.Reader, q.id, since, limit, skip)
}

// Decisions implements api.Tasks.
func (s tasksAPI) Decisions(ctx context.Context, id api.TaskID) ([]api.Decision, error) {
	t, err := s.Get(ctx, id)
	if err != nil {
		return nil, err
	}
	decisions := []api.Decision{}
	s.state.Lock()
	for _, d := range s.state.volatile.decisions[id] {
		decisions = append(decisions, *d)
		decisions[len(decisions)-1].Candidates = slices.Clone(d.Candidates)
	}
	s.state.Unlock()
	for attempt := 1; attempt <= t.Attempt; attempt++ {
		row, ok, err := s.state.store.Row(commands.TableDecision, commands.DecisionKey(id, attempt))
		if err == nil && ok {
			var d api.Decision
			err = json.Unmarshal(row, &d)
			decisions = append(decisions, d)
		}
		if err != nil {
			return nil, err
		}
	}
	return decisions, nil
}
