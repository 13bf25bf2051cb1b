package tenant

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// endWaitMax is how long Erase waits for the workers to end the tenant's cancelled tasks.
	endWaitMax = time.Minute
	// othersWaitMax is how long it waits for the tasks with other fairness keys in the tenant's runs.
	othersWaitMax = 10 * time.Second

	erasePollInterval = 200 * time.Millisecond
)

// Erase deletes the tenant's schedules, tasks, states, points, shard keys and quota, and then
// purges. They go in this order, because each may create the next. After an error, the same call
// continues.
//
// Unfinished tasks are cancelled, so they undo their work. If moved is true, they go on at another
// server, and undo nothing.
func (t *Data) Erase(ctx context.Context, moved bool, stdout, stderr io.Writer) error {
	s, err := t.begin(ctx, stdout, stderr)
	if err != nil {
		return err
	}
	s.knownParts, err = s.parts(io.Discard) // refuses unclear owners before anything changes
	if err != nil {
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
	if err := s.eraseQuota(); err != nil {
		return err
	}

	fmt.Fprintln(stderr, "purging; after the deletion of a shard key or a spreading, that may take a minute")
	if err := s.server.Purge(s.Ctx); err != nil {
		return fmt.Errorf("the data are deleted, but still in the files: %w", err)
	}
	if !s.found {
		fmt.Fprintf(stdout, "the server has no data of tenant %q: either they were erased before, or the name is wrong\n", t.Name)
		return nil
	}
	fmt.Fprintf(stdout, "all nodes have erased tenant %q; older backups and snapshots still have its data\n", t.Name)
	return nil
}

// Preview prints what Erase would delete and cancel, and changes nothing.
func (t *Data) Preview(ctx context.Context, stdout, stderr io.Writer) error {
	s, err := t.begin(ctx, stdout, stderr)
	if err != nil {
		return err
	}
	parts, err := s.parts(stderr)
	if err != nil {
		return err
	}

	s.knownParts = parts

	var sum holdings
	for _, p := range parts {
		n, err := s.count(p)
		if err != nil {
			return fmt.Errorf("collection %q: %w", p.collection, err)
		}

		sum.points += n
		if p.own != nil {
			fmt.Fprintf(stdout, "collection %q: %s, and the shard key %s\n", p.collection, terminal.Counted(n, "point"), p.own)
		} else if n > 0 {
			fmt.Fprintf(stdout, "collection %q: %s\n", p.collection, terminal.Counted(n, "point"))
		}
	}

	schedulers, err := s.schedulers()
	if err != nil {
		return err
	}
	for _, server := range schedulers {
		if err := s.countHoldings(server, &sum); err != nil {
			return err
		}
	}

	if sum.unfinished > 0 {
		fmt.Fprintf(stdout, "%s would be cancelled\n", terminal.Counted(sum.unfinished, "unfinished task"))
	}
	_, err = fmt.Fprintf(stdout, "tenant %q has %s, %s, %s, %s and %s\n", t.Name, terminal.Counted(sum.points, "point"),
		terminal.Counted(sum.tasks, "task"), terminal.Counted(sum.states, "state"), terminal.Counted(sum.schedules, "schedule"),
		countedExamples(sum.examples))
	return err
}

// holdings counts what a tenant has.
type holdings struct{ points, tasks, unfinished, states, schedules, examples int }

// countHoldings adds what the tenant has in a team.
func (s *session) countHoldings(server *client.Client, sum *holdings) error {
	own, err := s.ownTasks(server.Tasks())
	if err != nil {
		return err
	}
	err = s.eachTask(server.Tasks(), own, func(t *api.Task) error { // a count is refused among many tasks
		sum.tasks++
		if !t.Status.Terminal() {
			sum.unfinished++
		}
		return nil
	})
	if err != nil {
		return err
	}

	states, err := s.countStates(server)
	if err != nil {
		return err
	}
	sum.states += states

	schedules, err := s.ownSchedules(server)
	if err != nil {
		return err
	}
	examples, err := s.countExamples(server)
	sum.schedules += len(schedules)
	sum.examples += examples
	return err
}

// countStates returns the number of the tenant's states in a team.
func (s *session) countStates(server *client.Client) (n int, err error) {
	err = s.eachStatePage(server, func(page []api.State) error {
		n += len(page)
		return nil
	})
	return n, err
}

// eraseQuota removes the tenant's own quota, which has its name.
func (s *session) eraseQuota() error {
	info, err := s.server.Tenant(s.Ctx, s.Name)
	if err != nil || info.OwnQuota == (api.Quota{}) {
		return err
	}
	if err := s.server.SetQuota(s.Ctx, s.Name, api.Quota{}); err != nil {
		return err
	}
	s.deleted("quota")
	return nil
}

func (s *session) deleted(what string) {
	s.found = true
	fmt.Fprintln(s.Stdout, what, "deleted")
}

func (s *session) eraseSchedules(server *client.Client) error {
	schedules, err := s.ownSchedules(server)
	for i := 0; i < len(schedules) && err == nil; i++ {
		one := &schedules[i]
		if _, err = server.DeleteSchedule(s.Ctx, one.Name, &one.Version); err == nil {
			s.deleted(fmt.Sprintf("schedule %q", one.Name))
		}
	}
	return err
}

// eraseAllTasks deletes the tenant's schedules, tasks, states and examples in all teams, and the
// tasks that find facts in its conversations.
func (s *session) eraseAllTasks(moved bool) error {
	schedulers, err := s.schedulers()
	if err != nil {
		return err
	}

	tasks, states := 0, 0
	for _, team := range slices.Sorted(maps.Keys(schedulers)) {
		server := schedulers[team]
		if err := s.eraseSchedules(server); err != nil {
			return err
		}

		statesBefore, err := s.countStates(server) // some go with their tasks
		if err != nil {
			return err
		}

		n, err := s.eraseUntilGone(server.Tasks(), moved)
		if err != nil {
			return err
		}
		tasks += n

		if n, err = s.eraseStates(server); err != nil {
			return err
		}
		states += max(statesBefore, n)

		if err := s.eraseExamples(server); err != nil {
			return err
		}
	}

	if tasks > 0 {
		s.deleted(terminal.Counted(tasks, "task"))
	}
	if states > 0 {
		s.deleted(terminal.Counted(states, "state"))
	}
	return nil
}

// eraseUntilGone repeats eraseTasks until no task is left.
func (s *session) eraseUntilGone(tasks api.Tasks, moved bool) (total int, _ error) {
	began := time.Now()
	for first := true; ; first = false {
		deleted, left, err := s.eraseTasks(tasks, moved, time.Since(began) < othersWaitMax)
		total += deleted
		if err != nil || left.count == 0 {
			return total, err
		}

		waiting := fmt.Sprintf("%s, such as %s", terminal.Counted(left.count, "cancelled task"), left.example)
		if first {
			fmt.Fprintf(s.Stderr, "waiting for the end of %s; only a running worker can undo their work\n", waiting)
		}
		if time.Since(began) > endWaitMax || service.Sleep(s.Ctx, erasePollInterval) != nil {
			return total, fmt.Errorf("the tenant still has its points, and %s: start their workers so that they can undo their work, "+
				"or add --moved to skip that", waiting)
		}
	}
}

// eraseResults erases what the tasks of others have got from the tenant's tasks.
func (s *session) eraseResults(tasks api.Tasks) error {
	erase := func(statuses ...api.TaskStatus) (int, error) {
		return tasks.Change(s.Ctx, api.TaskChange{Select: api.TaskScroll{Status: statuses}, AllQueues: true, Action: api.EraseResults,
			ResultsOf: s.Name})
	}

	// A task that ends in between is in the second group.
	unfinished, err := erase(api.TaskScheduled, api.TaskBlocked, api.TaskQueued, api.TaskRunning, api.TaskInputRequired)
	if err != nil {
		return err
	}
	ended, err := erase(api.TaskCompleted, api.TaskFailed, api.TaskCancelled)
	if err != nil {
		return err
	}

	if unfinished+ended > 0 {
		s.deleted("results in " + terminal.Counted(unfinished+ended, "task") + " of others")
	}
	if unfinished > 0 {
		fmt.Fprintf(s.Stderr, "warning: that includes %s: one that needs such a result again fails, and names the step for a rerun\n",
			terminal.Counted(unfinished, "unfinished task"))
	}
	return nil
}

// leftTasks describes the tasks that eraseTasks could not delete yet.
type leftTasks struct {
	count   int
	example api.TaskID
}

// ownTasks returns the filter for the tenant's tasks, and for the tasks that learn from its
// conversations. These may name a collection that no longer exists.
func (s *session) ownTasks(tasks api.Tasks) (*api.Filter, error) {
	own, learning := &api.Filter{Should: api.TenantTasks(s.Name).Must}, api.FieldIs("queue", api.LearningQueue)
	seen := map[string]bool{}
	return own, s.eachTask(tasks, learning, func(t *api.Task) error {
		var job struct{ Collection string }
		_ = json.Unmarshal(t.Payload, &job) // a client may have submitted anything
		if seen[job.Collection] {
			return nil
		}
		seen[job.Collection] = true

		if conditions := s.ownConversations(job.Collection); conditions != nil {
			own.Should = append(own.Should, api.Condition{Filter: &api.Filter{Must: slices.Concat(learning.Must, conditions)}})
		}
		return nil
	})
}

// ownConversations returns the conditions for the tasks that learn from the tenant's conversations
// under the name of a collection. It returns none if this name cannot have any.
func (s *session) ownConversations(collection string) []api.Condition {
	named := api.FieldIs("payload.collection", collection).Must
	if _, tenant, ofTenant := api.SplitTenant(collection); ofTenant {
		if tenant != s.Name {
			return nil
		}
		return named
	}

	// Under the plain name, a conversation is the tenant's if the tenant field is a part of its scope.
	for _, p := range s.knownParts {
		if p.collection == collection && strings.HasPrefix(p.field, "scope.") {
			return slices.Concat(named, api.FieldIs("payload."+p.field, s.Name).Must)
		}
	}
	return nil
}

// eraseTasks cancels the tenant's tasks, and deletes them if all have ended. A run goes as a whole
// if its first task is the tenant's. Other runs may have the tasks of many tenants.
//
// If patient is false, it leaves the unfinished tasks of others in the tenant's runs behind.
func (s *session) eraseTasks(tasks api.Tasks, moved, patient bool) (deleted int, left leftTasks, err error) {
	own, err := s.ownTasks(tasks)
	if err != nil {
		return 0, left, err
	}
	e := taskErasure{session: s, tasks: tasks, stop: api.CancelTasks}
	if moved {
		e.stop = api.AbandonTasks
	}

	first := &api.Filter{Must: []api.Condition{{Filter: own}, {IsEmpty: "run_id"}}}
	for _, f := range []*api.Filter{first, own} { // a parent must not react to the end of its child
		if _, err := e.change(e.stop, f, false); err != nil {
			return 0, left, err
		}
	}
	if left, err = s.reviewStopped(tasks, own); err != nil || left.count > 0 {
		return 0, left, err
	}

	deleted, err = e.change(api.DeleteTasks, first, true)
	if api.KindOf(err) == api.KindConflict { // a run has an unfinished task with another fairness key
		var more int
		more, err = e.stopRuns(first, patient)
		deleted += more
		if err == nil && patient {
			left, err = s.leftOf(tasks, own)
			return deleted, left, err
		}
	}
	if err != nil {
		return deleted, left, err
	}

	if err := s.eraseResults(tasks); err != nil { // or the unfinished parents would keep their children
		return deleted, left, err
	}
	rest, err := e.change(api.DeleteTasks, own, false)
	if err != nil {
		return deleted + rest, left, err
	}
	left, err = s.leftOf(tasks, own)
	return deleted + rest, left, err
}

// taskErasure is a call of eraseTasks.
type taskErasure struct {
	*session
	tasks api.Tasks
	stop  api.TaskAction
}

func (e taskErasure) change(action api.TaskAction, f *api.Filter, withRun bool) (int, error) {
	return e.tasks.Change(e.Ctx, api.TaskChange{Select: api.TaskScroll{Filter: f}, AllQueues: true, Action: action, WithRun: withRun})
}

// stopRuns stops the runs that begin with the matching tasks. Unless patient is true, it also
// deletes their ended tasks, and warns of the others.
func (e taskErasure) stopRuns(first *api.Filter, patient bool) (deleted int, err error) {
	err = e.eachTask(e.tasks, first, func(t *api.Task) error {
		run, err := e.tasks.Run(e.Ctx, t.ID, 0)
		if err != nil || len(run.Tasks) == 1 && run.Unfinished == 0 {
			return err
		}

		ofRun := api.FieldIs("run_id", t.ID.String())
		if run.Unfinished > 0 {
			if _, err := e.change(e.stop, ofRun, false); err != nil {
				return err
			}
		}
		if patient {
			return nil
		}

		if run.Unfinished > 0 {
			fmt.Fprintf(e.Stderr, "warning: run %s leaves %s of others, with the payloads that the tenant's tasks gave them: "+
				"delete them when they have ended\n", t.ID, terminal.Counted(run.Unfinished, "cancelled task"))
		}
		n, err := e.change(api.DeleteTasks, ofRun, false)
		deleted += n
		return err
	})
	return deleted, err
}

// leftOf counts the tasks that match a filter.
func (s *session) leftOf(tasks api.Tasks, f *api.Filter) (left leftTasks, err error) {
	err = s.eachTask(tasks, f, func(t *api.Task) error { // a count is refused among many tasks
		left.count, left.example = left.count+1, t.ID
		return nil
	})
	return left, err
}

// reviewStopped returns the tenant's tasks that have not ended yet. It warns once of each that has
// ended without undoing its work, because nothing will show that after the erasure.
func (s *session) reviewStopped(tasks api.Tasks, own *api.Filter) (left leftTasks, err error) {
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
func (s *session) erasePart(p part) error {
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
func (s *session) deletePoints(p part) error {
	n, err := s.count(p)
	if err != nil || n == 0 {
		return err
	}
	everything := &api.Filter{MustNot: []api.Condition{{HasID: &[]api.PointID{}}}}
	ops := api.DeleteMatching(cmp.Or(p.filter, everything))
	if p.filter == nil {
		ops[0].ShardKeys = transfer.OnlyKey(*p.own)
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
func (s *session) awaitWrite(collection string, ops []api.Operation) error {
	_, err := s.server.Points().Write(s.Ctx, collection, ops, api.WriteOptions{})
	if api.CodeOf(err) == api.CodeWritePending {
		_, err = transfer.AfterPendingWrites(s.Ctx, s.Stderr, func() (api.CollectionInfo, error) { return s.server.Collections().Info(s.Ctx, collection) })
	}
	return err
}
