package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file has delegated tasks. Such a task is a child whose text chooses its function, and whose
// parent would rather get an error than wait for nobody. A model can act on that error.
//
// So the leader looks for a taker when the child is submitted, and after each hand-back. If there
// is none, the command carries an error, with which the child fails. An agent that is only offline
// counts as a taker, because a crash must not change the result. takers.go covers removed agents.
//
// A delegated task never goes to one of its delegators. That ends circles, and keeps a coordinator,
// whose description fits everything, from getting its own jobs.

const (
	// ancestorsWalkedMax is how many ancestors of a task are searched for a delegated one.
	ancestorsWalkedMax = 64
	// functionsNamedMax is how many functions the error for a task without a taker lists.
	functionsNamedMax = 20
)

func (t *task) delegated() bool { return t.Work != nil && len(t.Work.Delegators) > 0 }

// barredFunctions returns the functions of the task's queue that have delegated it. A person may
// still reassign it to one of them.
func (t *task) barredFunctions() (functions []string) {
	if !t.delegated() || t.new.AgentID != "" {
		return nil
	}

	for _, by := range t.Work.Delegators {
		if by.Queue == t.queue.name && by.Function != "" {
			functions = append(functions, by.Function)
		}
	}
	return functions
}

func (t *task) asDelegator() api.Delegator {
	return api.Delegator{Queue: t.queue.name, Function: cmp.Or(t.new.Type, t.Worked().Function)}
}

// delegatorsOfChild returns the delegators of a task that the given one delegates. The lock must be
// held.
func (s *state) delegatorsOfChild(parent *task, now int64) ([]api.Delegator, error) {
	var earlier []api.Delegator

	// Between two delegations, a function may call others by name.
	ancestor := parent
	for range ancestorsWalkedMax {
		if ancestor.delegated() {
			earlier = slices.Clone(ancestor.Work.Delegators)
			if ancestor != parent {
				earlier = append(earlier, ancestor.asDelegator())
			}
			break
		}
		if ancestor.run() == ancestor.id {
			break
		}

		var err error
		if ancestor, err = s.find(ancestor.Work.Parent, now); err != nil {
			return nil, err
		}
		if ancestor == nil {
			break
		}
	}
	return append(earlier, parent.asDelegator()), nil
}

// screenDelegations completes the steps of a heartbeat that delegate. Each gets its delegators, and
// an error if nobody can take its child. children has an element for each step with a child.
func (s *Scheduler) screenDelegations(ctx context.Context, c *api.TaskCall, steps []api.NewStep,
	children commands.Graph) ([]api.NewStep, error) {
	if !slices.ContainsFunc(steps, func(n api.NewStep) bool { return n.Delegate }) {
		return steps, nil
	}

	s.state.Lock()
	defer s.state.Unlock()

	d, err := s.dispatcher()
	if err != nil {
		return nil, err
	}
	parent := s.state.tasks[c.ID]
	if parent == nil {
		return nil, errLeaseLost(c.ID)
	}
	delegators, err := s.state.delegatorsOfChild(parent, s.now())
	if err != nil {
		return nil, err
	}

	steps = slices.Clone(steps)
	for i := range steps {
		n := &steps[i]
		if n.Task == nil {
			continue
		}
		child := &children[0]
		children = children[1:]
		if !n.Delegate {
			continue
		}

		if len(delegators) > api.MaxDelegators {
			n.Delegators = delegators[len(delegators)-api.MaxDelegators:]
			n.Error = &api.TaskError{Code: api.ErrorDelegatedTooOften,
				Message: fmt.Sprintf("this work was delegated %d times already, which is the limit", api.MaxDelegators)}
			continue
		}

		n.Delegators = delegators
		n.Error, err = d.lackOfTaker(ctx, child.Queue, &child.Tasks[0].New, delegators, nil)
		if err != nil {
			return nil, err
		}
	}
	return steps, nil
}

// screenHandBack returns the error with which a hand-back ends a delegated task, or the zero value.
func (s *Scheduler) screenHandBack(ctx context.Context, c *api.TaskCall) (api.TaskError, error) {
	s.state.Lock()
	defer s.state.Unlock()

	t := s.state.tasks[c.ID]
	if t == nil || !t.delegated() || t.Lease != c.LeaseID {
		return api.TaskError{}, nil
	}
	d, err := s.dispatcher()
	if err != nil {
		return api.TaskError{}, err
	}

	n := t.asRouted()
	n.AgentID = "" // see handBack
	declined := append(slices.Clip(t.Declined), s.state.declineOf(t))

	lack, err := d.lackOfTaker(ctx, t.queue.name, &n, t.Work.Delegators, declined)
	if lack == nil {
		return api.TaskError{}, err
	}
	return *lack, nil
}

// asRouted returns the submission of a task, with the vector and the parts that route it now.
func (t *task) asRouted() api.NewTask {
	n := t.submission()
	reading := t.reading()
	n.Vector, n.Parts = reading.Vector, reading.Parts
	return n
}

// lackOfTaker returns an error for the parent if no registered agent may get a delegated task, and
// otherwise nil. The state's lock must be held, and is released during the comparison.
func (d *dispatcher) lackOfTaker(ctx context.Context, queue string, n *api.NewTask, delegators []api.Delegator,
	declined []commands.Decline) (*api.TaskError, error) {
	q := d.state.queues[queue]
	if q == nil {
		return &api.TaskError{Code: api.ErrorNoEligibleAgent, Message: "nobody fits this job: its queue has no agents"}, nil
	}
	if err := d.awaitAgents(ctx, q); err != nil {
		return nil, err
	}

	t := newTask(api.TaskID{}, q, n)
	t.Work, t.Declined = &commands.Work{Delegators: delegators}, declined
	query := d.query(t, d.now())
	query.request.WithAbsent = true

	registered := query.of
	fits := d.fitsAnybody(t, query)
	if !fits && !d.closed {
		query.of = d.withDeparted(registered, t)
		fits = query.of != nil && d.fitsAnybody(t, query)
	}

	if d.closed {
		return nil, errNotLeader()
	}
	if fits || d.fallbackTakes(t) {
		return nil, nil
	}
	return &api.TaskError{Code: api.ErrorNoEligibleAgent, Message: describeLack(t, registered)}, nil
}

// fitsAnybody runs a query for a task that is not in the state. It releases the lock meanwhile.
func (d *dispatcher) fitsAnybody(t *task, query query) bool {
	d.state.Unlock()
	t.comparison = query.run().comparison
	d.state.Lock()

	_, far := t.threshold()
	return !far && len(t.Similars) > 0
}

// fallbackTakes reports whether the fallback of a task's queue has an agent that may get the task.
func (d *dispatcher) fallbackTakes(t *task) bool {
	if t.queue.waitsIfFar() {
		return false
	}

	for _, a := range d.state.agents {
		suits := a.missing(t.new.Tags) == "" && t.fallsBackTo(a, a.serves(t.queue.name))
		if suits && t.offer(a).Description != nil {
			return true
		}
	}
	return false
}

// describeLack tells a model which jobs it could delegate instead.
func describeLack(t *task, agents *roster) string {
	need := t.need()
	var functions []string
	for a := range agentsIn(agents) {
		for _, of := range a.descriptions() {
			if of.Function != "" && of.Takes(need) {
				functions = append(functions, of.Function)
			}
		}
	}
	slices.Sort(functions)
	functions = slices.Compact(functions)

	message := "nobody fits this job"
	if len(t.Declined) > 0 {
		message = "all agents that fit this job have handed it back"
	}
	if len(t.new.Tags) > 0 {
		message += " (only agents with the tags " + strings.Join(t.new.Tags, ", ") + " count)"
	}
	if len(functions) == 0 {
		return message
	}

	message += ". There are functions for: " + strings.Join(functions[:min(len(functions), functionsNamedMax)], ", ")
	if more := len(functions) - functionsNamedMax; more > 0 {
		message += fmt.Sprintf(" and %d more", more)
	}
	return message
}
