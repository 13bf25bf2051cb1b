package importer

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// endWaitMax is how long Erase waits for the workers to end the tenant's cancelled tasks.
	endWaitMax        = time.Minute
	erasePollInterval = 200 * time.Millisecond
)

// Erase deletes the tenant's schedules, tasks, points and shard keys, and then purges. They go in
// this order, because each may create the next. After an error, the same call continues.
//
// Unfinished tasks are cancelled, so they undo their work. If moved is true, they go on at another
// server, and undo nothing.
func (t *Tenant) Erase(ctx context.Context, moved bool, stdout, stderr io.Writer) error {
	s, err := t.begin(ctx, stdout, stderr)
	if err != nil {
		return err
	}
	if _, err := s.parts(io.Discard); err != nil { // refuse unclear owners before anything changes
		return err
	}
	if err := s.eraseAllTasks(moved); err != nil {
		return err
	}
	parts, err := s.parts(stderr) // the tasks may have created collections and shard keys until now
	if err != nil {
		return err
	}
	for _, p := range parts {
		if err := s.erasePart(p); err != nil {
			return fmt.Errorf("collection %q: %w", p.collection, err)
		}
	}
	fmt.Fprintln(stderr, "purging; after the deletion of a shard key or a spreading, that may take a minute")
	if err := s.server.Purge(s.Ctx); err != nil {
		return fmt.Errorf("the data are deleted, but still in the files: %w", err)
	}
	if s.kept != nil {
		return fmt.Errorf("all else is erased, but %w; then repeat the command", s.kept)
	}
	if !s.found {
		fmt.Fprintf(stdout, "the server has no data of tenant %q: either they were erased before, or the name is wrong\n", t.Name)
		return nil
	}
	fmt.Fprintf(stdout, "all nodes have erased tenant %q; older backups and snapshots still have its data\n", t.Name)
	return nil
}

// Describe prints how many points, tasks, schedules and examples the tenant has, and changes
// nothing.
func (t *Tenant) Describe(ctx context.Context, stdout, stderr io.Writer) error {
	s, err := t.begin(ctx, stdout, stderr)
	if err != nil {
		return err
	}
	parts, err := s.parts(stderr)
	if err != nil {
		return err
	}
	var points, tasks, schedules, examples int
	for _, p := range parts {
		n, err := s.count(p)
		if err != nil {
			return fmt.Errorf("collection %q: %w", p.collection, err)
		}
		points += n
		if n > 0 {
			fmt.Fprintf(stdout, "collection %q: %s\n", p.collection, terminal.Counted(n, "point"))
		}
	}
	schedulers, err := s.schedulers()
	if err != nil {
		return err
	}
	for _, server := range schedulers {
		filter, err := s.ownTasks(server.Tasks())
		if err != nil {
			return err
		}
		n, err := server.Tasks().Count(s.Ctx, api.TaskScroll{Filter: filter})
		if err != nil {
			return err
		}
		own, err := s.ownSchedules(server)
		if err != nil {
			return err
		}
		learned, err := s.countExamples(server)
		if err != nil {
			return err
		}
		tasks, schedules, examples = tasks+n, schedules+len(own), examples+learned
	}
	_, err = fmt.Fprintf(stdout, "tenant %q has %s, %s, %s and %s\n", t.Name, terminal.Counted(points, "point"),
		terminal.Counted(tasks, "task"), terminal.Counted(schedules, "schedule"), countedExamples(examples))
	return err
}

func (s *tenantSession) deleted(what string) {
	s.found = true
	fmt.Fprintln(s.Stdout, what, "deleted")
}

func (s *tenantSession) eraseSchedules(server *client.Client) error {
	schedules, err := s.ownSchedules(server)
	for i := 0; i < len(schedules) && err == nil; i++ {
		one := &schedules[i]
		if _, err = server.DeleteSchedule(s.Ctx, one.Name, &one.Version); err == nil {
			s.deleted(fmt.Sprintf("schedule %q", one.Name))
		}
	}
	return err
}

// eraseAllTasks deletes the tenant's schedules and tasks in all teams, and the tasks that find
// facts in its conversations.
func (s *tenantSession) eraseAllTasks(moved bool) error {
	schedulers, err := s.schedulers()
	if err != nil {
		return err
	}
	total := 0
	for _, team := range slices.Sorted(maps.Keys(schedulers)) {
		if err := s.eraseSchedules(schedulers[team]); err != nil {
			return err
		}
		deleted, err := s.eraseUntilGone(schedulers[team].Tasks(), moved)
		if err != nil {
			return err
		}
		total += deleted
		n, err := s.eraseResults(schedulers[team].Tasks(), api.TaskCompleted, api.TaskFailed, api.TaskCancelled)
		if err != nil {
			return err
		}
		if n > 0 {
			s.deleted("results in " + terminal.Counted(n, "task") + " of others")
		}
		if err := s.eraseExamples(schedulers[team]); err != nil {
			return err
		}
	}
	if total > 0 {
		s.deleted(terminal.Counted(total, "task"))
	}
	return nil
}

// eraseUntilGone repeats eraseTasks until no task is left, except ended children that the
// unfinished runs of others need. It does not wait for those, and sets s.kept instead.
func (s *tenantSession) eraseUntilGone(tasks api.Tasks, moved bool) (total int, _ error) {
	for end, first := time.Now().Add(endWaitMax), true; ; first = false {
		deleted, left, err := s.eraseTasks(tasks, moved)
		total += deleted
		if err != nil {
			return total, err
		}
		if left.count == left.endedChildren {
			_, err := s.eraseResults(tasks, api.TaskScheduled, api.TaskBlocked, api.TaskQueued, api.TaskRunning, api.TaskInputRequired)
			if api.KindOf(err) == api.KindConflict {
				s.kept = err
				return total, nil
			}
			if err != nil || left.count == 0 {
				return total, err
			}
		}
		waiting := fmt.Sprintf("%s, such as %s", terminal.Counted(left.count, "cancelled task"), left.example)
		if first {
			fmt.Fprintf(s.Stderr, "waiting for the end of %s; only a running worker can undo their work\n", waiting)
		}
		if time.Now().After(end) || service.Sleep(s.Ctx, erasePollInterval) != nil {
			return total, fmt.Errorf("the tenant still has its points, and %s: start their workers so that they can undo their work, "+
				"or add --moved to skip that", waiting)
		}
	}
}

// eraseResults erases what the tasks of others with some statuses have got from the tenant's tasks.
func (s *tenantSession) eraseResults(tasks api.Tasks, statuses ...api.TaskStatus) (int, error) {
	return tasks.Change(s.Ctx, api.TaskChange{Select: api.TaskScroll{Status: statuses}, AllQueues: true, Action: api.EraseResults, ResultsOf: s.Name})
}

// leftTasks describes the tasks that eraseTasks could not delete yet.
type leftTasks struct {
	count, endedChildren int
	example              api.TaskID
}

// ownTasks returns the filter for the tenant's tasks, and for the tasks that learn from its
// conversations. These may name a collection that no longer exists.
func (s *tenantSession) ownTasks(tasks api.Tasks) (*api.Filter, error) {
	own, learning := &api.Filter{Should: api.TenantTasks(s.Name).Must}, api.FieldIs("queue", api.LearningQueue)
	seen := map[string]bool{}
	return own, s.eachTask(tasks, learning, func(t *api.Task) error {
		var job struct{ Collection string }
		_ = json.Unmarshal(t.Payload, &job) // a client may have submitted anything
		if _, tenant, _ := api.SplitTenant(job.Collection); tenant == s.Name && !seen[job.Collection] {
			seen[job.Collection] = true
			both := slices.Concat(learning.Must, api.FieldIs("payload.collection", job.Collection).Must)
			own.Should = append(own.Should, api.Condition{Filter: &api.Filter{Must: both}})
		}
		return nil
	})
}

// eraseTasks cancels the tenant's tasks, and deletes the ended ones. A run goes as a whole
// if its first task is the tenant's. Other runs may have the tasks of many tenants.
func (s *tenantSession) eraseTasks(tasks api.Tasks, moved bool) (deleted int, left leftTasks, err error) {
	own, err := s.ownTasks(tasks)
	if err != nil {
		return 0, left, err
	}
	change := func(action api.TaskAction, f *api.Filter, withRun bool) (int, error) {
		return tasks.Change(s.Ctx, api.TaskChange{Select: api.TaskScroll{Filter: f}, AllQueues: true, Action: action, WithRun: withRun})
	}
	stop := api.CancelTasks
	if moved {
		stop = api.AbandonTasks
	}
	first := &api.Filter{Must: []api.Condition{{Filter: own}, {IsEmpty: "run_id"}}}
	for _, f := range []*api.Filter{first, own} { // a parent must not react to the end of its child
		if _, err := change(stop, f, false); err != nil {
			return 0, left, err
		}
	}
	if left, err = s.reviewStopped(tasks, own); err != nil || left.count > 0 {
		return 0, left, err
	}
	deleted, err = change(api.DeleteTasks, first, true)
	switch {
	case api.KindOf(err) == api.KindConflict: // a run has an unfinished task, perhaps with another fairness key
		err = s.eachTask(tasks, first, func(t *api.Task) (err error) {
			if !moved {
				_, err = tasks.CancelRun(s.Ctx, t.ID)
			} else if run, _ := tasks.Run(s.Ctx, t.ID, 0); run.Unfinished > 0 { // the next round repeats a failed read
				_, err = change(stop, api.FieldIs("run_id", t.ID.String()), false)
			}
			return err
		})
	case err == nil:
		var children int
		children, err = change(api.DeleteTasks, &api.Filter{Must: first.Must[:1], MustNot: first.Must[1:]}, false)
		deleted += children
	}
	if err != nil {
		return deleted, left, err
	}
	err = s.eachTask(tasks, own, func(t *api.Task) error { // a count is refused among many tasks
		left.count, left.example = left.count+1, t.ID
		if t.Status.Terminal() && t.ParentID != (api.TaskID{}) {
			left.endedChildren++
		}
		return nil
	})
	return deleted, left, err
}

// reviewStopped returns the tenant's tasks that have not ended yet. It warns once of each that has
// ended without undoing its work, because nothing will show that after the erasure.
func (s *tenantSession) reviewStopped(tasks api.Tasks, own *api.Filter) (left leftTasks, err error) {
	stopped := &api.Filter{Must: []api.Condition{{Filter: own}}, MustNot: api.FieldIs("status", api.TaskCompleted.String()).Must}
	err = s.eachTask(tasks, stopped, func(t *api.Task) error {
		switch {
		case !t.Status.Terminal():
			left.count, left.example = left.count+1, t.ID
		case t.Error != nil && t.Error.Code == api.ErrorNotUndone && !s.warned[t.ID]:
			s.warned[t.ID] = true
			fmt.Fprintf(s.Stderr, "warning: task %s of queue %q: %s\n", t.ID, t.Queue, terminal.Printable(t.Error.Message))
		}
		return nil
	})
	return left, err
}

// erasePart deletes the tenant's shard key, and its points in all other keys.
func (s *tenantSession) erasePart(p tenantPart) error {
	if p.own != nil {
		if err := s.server.Collections().DeleteShardKey(s.Ctx, p.collection, *p.own); err != nil {
			return err
		}
		s.deleted(fmt.Sprintf("shard key %s of collection %q", p.own, p.collection))
		p.keys, p.own = slices.DeleteFunc(p.keys, func(k api.ShardKey) bool { return k == *p.own }), nil
	}
	return s.deletePoints(p)
}

// deletePoints deletes the tenant's points in all keys.
func (s *tenantSession) deletePoints(p tenantPart) error {
	n, err := s.count(p)
	if err != nil || n == 0 {
		return err
	}
	everything := &api.Filter{MustNot: []api.Condition{{HasID: &[]api.PointID{}}}}
	ops := api.DeleteMatching(cmp.Or(p.filter, everything))
	if p.filter == nil {
		ops[0].ShardKeys = onlyKey(*p.own)
	} else if len(p.keys) > 0 {
		ops[0].ShardKeys = &api.ShardSelector{Keys: p.keys}
	}
	if err := s.awaitWrite(p.collection, ops); err != nil {
		return err
	}
	s.deleted(fmt.Sprintf("%s of collection %q", terminal.Counted(n, "point"), p.collection))
	return nil
}

// awaitWrite makes a write by filter, and waits for its end even if that outlasts the request.
func (s *tenantSession) awaitWrite(collection string, ops []api.Operation) error {
	_, err := s.server.Points().Write(s.Ctx, collection, ops, api.WriteOptions{})
	if api.CodeOf(err) == api.CodeWritePending {
		_, err = afterPendingWrites(s.Ctx, s.Stderr, func() (api.CollectionInfo, error) { return s.server.Collections().Info(s.Ctx, collection) })
	}
	return err
}
