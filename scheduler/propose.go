package scheduler

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// propose sends a command to the log and returns the result of applying it. It first waits until
// CommandElected has extended the leases. Any other command would end these leases, because it
// advances the time beyond their expiry.
//
// If the command leaves a backlog, propose waits for that too, so that the client finds all
// consequences of its request. If ctx ends first, the driver finishes the backlog.
func (s *Scheduler) propose(ctx context.Context, command []byte) (any, error) {
	if err := s.elected(ctx); err != nil {
		return nil, err
	}
	for {
		r, err := s.log.Propose(ctx, command)
		if err != nil {
			effect.Note(ctx, err)
			return nil, err
		}
		if r.Err == nil {
			noteResult(ctx, r.Value)
		}

		err = s.awaitBacklog(ctx)
		if _, again := r.Value.(postponed); !again {
			return r.Value, r.Err
		}
		if err != nil {
			return nil, err
		}
	}
}

// noteResult notes the effect of a command that was not refused. It has none if it was postponed,
// or if all of its items were refused.
func noteResult(ctx context.Context, value any) {
	hadEffect := true
	switch value := value.(type) {
	case postponed:
		hadEffect = false
	case []api.Submitted:
		hadEffect = slices.ContainsFunc(value, func(r api.Submitted) bool { return r.TaskID != api.TaskID{} })
	case []api.CallOutcome:
		hadEffect = slices.ContainsFunc(value, func(o api.CallOutcome) bool { return o.Err == nil })
	}

	if hadEffect {
		effect.Note(ctx, nil)
	}
}

// awaitBacklog proposes ticks until there is no backlog. One caller does so at a time.
func (s *Scheduler) awaitBacklog(ctx context.Context) error {
	if !s.state.behind.Load() {
		return nil
	}
	select {
	case s.ticking <- struct{}{}:
		defer func() { <-s.ticking }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for s.state.behind.Load() {
		if err := s.elected(ctx); err != nil {
			return err
		}
		if _, err := s.log.Propose(ctx, []byte{byte(commands.CommandTick)}); err != nil {
			return err
		}
	}
	return nil
}

// proposeEach proposes commands until each item has a result. A command handles at least its first
// item. Once one has taken effect, the others follow even if ctx ends, and an error of the log
// becomes the result of the remaining items.
func proposeEach[T, R any](ctx context.Context, s *Scheduler, items []T, encode func([]T) []byte, failed func(error) R) ([]R, error) {
	value, err := s.propose(ctx, encode(items))
	if err != nil {
		return nil, err
	}
	results := value.([]R)
	for len(results) < len(items) {
		rest := items[len(results):]
		if value, err = s.propose(context.WithoutCancel(ctx), encode(rest)); err != nil {
			return append(results, slices.Repeat([]R{failed(err)}, len(rest))...), nil
		}
		results = append(results, value.([]R)...)
	}
	return results, nil
}

// change applies a command about one task and returns the task. A task that is only in memory is
// changed without the log.
func (s *Scheduler) change(ctx context.Context, id api.TaskID, command []byte) (api.Task, error) {
	if _, err := s.lead(); err != nil {
		return api.Task{}, err
	}
	s.state.Lock()
	t := s.state.tasks[id]
	if t == nil {
		t = s.state.volatile.done[id]
	}
	inMemory := t != nil && !t.queue.durable()
	s.state.Unlock()
	var err error
	if inMemory {
		s.inMemory(func(x *tx) {
			var refusal error
			if _, refusal, err = x.apply(commands.Kind(command[0]), command[1:]); err == nil {
				err = refusal
			}
		})
		effect.Note(ctx, err)
	} else {
		_, err = s.propose(ctx, command)
	}
	if err != nil {
		return api.Task{}, err
	}
	return s.Tasks().Get(ctx, id)
}

// inMemory applies a change to tasks that are only in memory.
func (s *Scheduler) inMemory(apply func(x *tx)) {
	s.state.Lock()
	defer s.unlockAndWake()
	s.announce(s.state.applyInMemory(s.now(), apply))
}
