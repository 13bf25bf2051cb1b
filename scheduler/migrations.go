package scheduler

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/examples"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// This file has the scheduler's entries in the list of node/internal/migration. They run while a
// command is applied, so they must be deterministic.

// CheckAge returns logversion.TooOld if a store has a task from before the release candidate that
// this program cannot read. The header of tasks with steps changed while the version of the log
// stayed the same, so CheckAge decodes all headers.
func CheckAge(rows storage.Reader) error {
	return rows.ScanRows(commands.TableHeader, nil, func(key, row []byte) (more bool, err error) {
		if _, _, _, err := commands.DecodeHeader(row); err != nil { // its checksum is right, so it is not damaged
			return false, logversion.TooOld("task %x: %v", key, err)
		}
		return true, nil
	})
}

// CountMadeVectors stores how many vectors of each agent were made of its texts. Commit 7aebcdca
// did not store that number, and embedded the exclusions in the texts too.
func (s *Scheduler) CountMadeVectors(b *storage.Batch) error {
	s.state.Lock()
	defer s.state.Unlock()

	x := &tx{s: s.state, batch: b}
	for _, id := range slices.Sorted(maps.Keys(s.state.agents)) {
		a := s.state.agents[id]
		counted := *a.traits.Load()
		if counted.made > 0 || len(a.config.Texts) == 0 {
			continue
		}

		counted.made = len(slices.Concat(affinity.Phrases(a.config.Texts)...))
		a.traits.Store(&counted)
		if err := x.saveAgent(a); err != nil {
			return err
		}
	}
	return nil
}

// CompleteExamples gives tags and functions to the routing examples of commit 7aebcdca, which
// stored neither. See state.completeExample.
func (s *Scheduler) CompleteExamples(b *storage.Batch) error {
	s.state.Lock()
	defer s.state.Unlock()

	x := &tx{s: s.state, batch: b}
	for _, name := range slices.Sorted(maps.Keys(s.state.queues)) {
		q := s.state.queues[name]
		if !q.durable() { // its examples are no part of the replicated state
			continue
		}

		// The newest come first. Their tasks are still stored, and show which tags are in use.
		for _, e := range slices.Backward(q.examples.Of("").All()) {
			if err := x.completeStoredExample(q, e); err != nil {
				return err
			}
		}
	}
	return nil
}

// completeStoredExample replaces an incomplete example. It removes no other example to make room.
func (x *tx) completeStoredExample(q *queue, old *affinity.Learned) error {
	if !isIncomplete(&old.RoutingExample) {
		return nil
	}
	completed, copies, err := x.s.completeExample(x.rows(), q, old.RoutingExample)
	if err != nil {
		return err
	}

	q.examples.Remove(old.TaskID)
	e := &affinity.Learned{RoutingExample: completed, Vector: old.Vector}
	if !q.examples.HasRoomFor(e) {
		e.Tags = nil
	}
	q.examples.Restore(e)
	if err := x.saveExample(q, e, nil); err != nil {
		return err
	}

	for _, c := range copies {
		e := &affinity.Learned{RoutingExample: c, Vector: old.Vector}
		if !q.examples.HasRoomFor(e) {
			continue
		}
		q.examples.Restore(e)
		if err := x.saveExample(q, e, nil); err != nil {
			return err
		}
	}
	return nil
}

// migrateExported is CompleteExamples for examples from an export. It takes the state's lock.
func (s *Scheduler) migrateExported(queue string, given []api.RoutingExample) (all, copies []api.RoutingExample, err error) {
	s.state.Lock()
	defer s.state.Unlock()

	all = slices.Clone(given)
	q := s.state.queues[queue]
	lacksRoom := func(e api.RoutingExample) bool { return !q.examples.HasRoomFor(&affinity.Learned{RoutingExample: e}) }
	for i := range all {
		if q == nil || !isIncomplete(&all[i]) {
			continue
		}

		var more []api.RoutingExample
		if all[i], more, err = s.state.completeExample(s.state.store.Reader, q, all[i]); err != nil {
			return nil, nil, err
		}
		copies = append(copies, slices.DeleteFunc(more, lacksRoom)...)
	}
	return all, copies, nil
}

// isIncomplete reports whether an example has none of the fields that came after commit 7aebcdca.
func isIncomplete(e *api.RoutingExample) bool {
	return e.TradeID != 0 && len(e.Census) == 0 && len(e.Tags) == 0 && e.Function == ""
}

// completeExample returns an incomplete example with the tags of its task, and with the present id
// of its trade. If the task is gone, its tags are unknown. The example then stays without tags, and
// has a copy for each scope in which it may have been learned.
func (s *state) completeExample(rows storage.Reader, q *queue,
	e api.RoutingExample) (completed api.RoutingExample, copies []api.RoutingExample, err error) {
	present := s.descriptionsWith(q, nil)
	e.TradeID, e.Function = presentTrade(present, e.TradeID, e.Description)
	e.NotFor = slices.Clone(e.NotFor)
	for i, trade := range e.NotFor {
		e.NotFor[i], _ = presentTrade(present, trade, "")
	}

	_, isStored, err := rows.Row(commands.TableHeader, e.TaskID[:])
	if err != nil {
		return e, nil, err
	}
	if isStored {
		task, err := taskindex.Body(rows, e.TaskID)
		e.Tags = examples.ScopeOf(task.Tags).Tags()
		return e, nil, err
	}

	for _, scope := range scopesOf(q, s.ownersOf(q, &e)) {
		c := e
		c.Tags = scope.Tags()
		// The first half of an id has the task's time, which tells the model of the vector.
		binary.BigEndian.PutUint64(c.TaskID[8:], xxh3.HashString(string(e.TaskID[:])+string(scope)))
		copies = append(copies, c)
	}
	return e, copies, nil
}

// presentTrade returns the trade that had the given id before the name of a function became a part
// of it. If its texts have changed, the summary may still identify it. Unless exactly one function
// fits, the id stays as it is.
func presentTrade(all []*affinity.Description, former api.TradeID, summary string) (trade api.TradeID, function string) {
	byID, bySummary := map[api.TradeID]string{}, map[api.TradeID]string{}
	for _, d := range all {
		switch name := d.OwnFunction(); {
		case d.Trade == former:
			return former, name
		case name != "" && d.Trade == affinity.FunctionTrade(name, former):
			byID[d.Trade] = name
		case summary != "" && d.Summary == summary:
			bySummary[d.Trade] = name
		}
	}

	fitting := byID
	if len(fitting) == 0 {
		fitting = bySummary
	}
	for trade, function := range fitting {
		if len(fitting) == 1 && function != "" {
			return trade, function
		}
	}
	return former, ""
}

// ownersOf returns the agent that got the task of an example or, if that is gone, all agents of its
// trade. These do not count for a tenant's example, because they may belong to another tenant.
func (s *state) ownersOf(q *queue, e *api.RoutingExample) (owners []*agent) {
	if a := s.agents[e.AgentID]; a != nil {
		return []*agent{a}
	}
	if e.FairnessKey != "" {
		return nil
	}

	hasTrade := func(d *affinity.Description) bool { return d.Trade == e.TradeID }
	for _, a := range s.agents {
		if a.serves(q.name) && slices.ContainsFunc(a.descriptions(), hasTrade) {
			owners = append(owners, a)
		}
	}
	return owners
}

// scopesOf returns scopes with tags that all of some agents serve, in ascending order: each of
// their capabilities, all of them together, and the scopes in which the queue has learned.
func scopesOf(q *queue, owners []*agent) []examples.Scope {
	if len(owners) == 0 {
		return nil
	}
	isUnserved := func(tags ...string) bool {
		return slices.ContainsFunc(owners, func(a *agent) bool { return a.missing(tags) != "" })
	}

	var shared []string
	scopes := slices.Collect(q.examples.Scopes())
	for _, a := range owners {
		for _, tag := range a.config.Capabilities {
			if !isUnserved(tag) {
				shared, scopes = append(shared, tag), append(scopes, examples.Scope(tag))
			}
		}
	}
	scopes = append(scopes, examples.ScopeOf(shared))

	scopes = slices.DeleteFunc(scopes, func(scope examples.Scope) bool {
		tags := scope.Tags()
		return len(tags) == 0 || len(tags) > api.MaxTaskTags || isUnserved(tags...)
	})
	slices.Sort(scopes)
	return slices.Compact(scopes)
}
