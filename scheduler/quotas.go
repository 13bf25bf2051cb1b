package scheduler

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file limits the waiting tasks of a tenant in all queues. The leader checks the quota before
// it proposes tasks, because the log of a team does not know it. As with a full queue, there is
// always room for tasks that come back, for children and for follow-up tasks.

// TenantUsage returns the waiting tasks and the states of each tenant that has any.
func (s *Scheduler) TenantUsage() map[string]api.TenantUsage {
	usage := map[string]api.TenantUsage{}
	for tenant, states := range s.state.shared.CountByTenant() {
		usage[tenant] = api.TenantUsage{States: int64(states)}
	}

	s.state.Lock()
	defer s.state.Unlock()
	for _, q := range s.state.queues {
		if q.name == api.LearningQueue { // its keys are hashes
			continue
		}
		for _, r := range [...]*room{&q.due, &q.delayed} {
			for tenant, tasks := range r.named {
				usage[tenant] = usage[tenant].Plus(api.TenantUsage{WaitingTasks: int64(tasks)})
			}
		}
	}
	return usage
}

// quotaLeft returns how many more tasks of a tenant may wait, and its quota. The lock must be held.
func (s *Scheduler) quotaLeft(tenant string) (left, quota int64, limited bool) {
	limit := s.o.Quotas.Of(tenant).WaitingTasks
	if limit == nil {
		return 0, 0, false
	}

	waiting := s.submitting[tenant]
	for _, q := range s.state.queues {
		waiting += int64(q.due.of(tenant) + q.delayed.of(tenant))
	}
	return max(*limit-waiting, 0), *limit, true
}

// submitWithinQuotas is submitNew for the tasks for which their tenants have room. It refuses the
// others.
func (s *Scheduler) submitWithinQuotas(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	limited := func(n api.NewTask) bool { return s.o.Quotas.Of(n.FairnessKey).WaitingTasks != nil }
	if !slices.ContainsFunc(tasks, limited) {
		return s.submitNew(ctx, queue, tasks)
	}

	refused, release := s.reserveQuotas(queue, tasks)
	defer release()

	var admitted []api.NewTask
	for i, refusal := range refused {
		if refusal == nil {
			admitted = append(admitted, tasks[i])
		} else if commands.Related(tasks) {
			return nil, refusal
		}
	}

	var results []api.Submitted
	if len(admitted) > 0 {
		var err error
		if results, err = s.submitNew(ctx, queue, admitted); err != nil {
			return nil, err
		}
	}
	return withRefusals(results, refused), nil
}

// reserveQuotas counts tasks as waiting until release is called. The returned list has an error at
// the index of each task that exceeds its tenant's quota.
func (s *Scheduler) reserveQuotas(queue string, tasks []api.NewTask) (refused []error, release func()) {
	s.state.Lock()
	defer s.state.Unlock()

	type share struct {
		left, quota, taken int64
		limited            bool
	}
	shares := map[string]*share{}
	refused = make([]error, len(tasks))
	for i := range tasks {
		tenant := tasks[i].FairnessKey
		own := shares[tenant]
		if own == nil {
			own = &share{}
			own.left, own.quota, own.limited = s.quotaLeft(tenant)
			shares[tenant] = own
		}

		switch {
		case !own.limited || s.isRepeated(queue, &tasks[i]):
		case own.taken < own.left:
			own.taken++
			s.submitting[tenant]++
		default:
			refused[i] = errQuotaReached(tenant, own.quota)
		}
	}

	return refused, func() {
		s.state.Lock()
		defer s.state.Unlock()
		for tenant, own := range shares {
			if s.submitting[tenant] -= own.taken; s.submitting[tenant] == 0 {
				delete(s.submitting, tenant)
			}
		}
	}
}

// isRepeated reports whether a task was accepted before, and so needs no room. The lock must be
// held.
func (s *Scheduler) isRepeated(queue string, n *api.NewTask) bool {
	_, repeated := s.firstResult(queue, n)
	return repeated
}
