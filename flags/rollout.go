package flags

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// checkInterval is how often the leader checks whether a step or a window has ended.
	checkInterval = time.Second

	// byServer is the author of the server's own changes.
	byServer = "server"
)

// RunOptions configure Manager.Run.
type RunOptions struct {
	Leading func() bool // reports whether this node leads
	// ToLeader passes a message to Manager.Measured on the leader. It may be nil if there is only
	// this node.
	ToLeader func(ctx context.Context, message []byte) error
}

// Run moves rollouts to their next steps. If a guard's metric is too high, Run switches the flag
// back to the variant that the guard names. It returns when ctx ends. Only the leader decides; the
// other nodes only send their metrics to the leader. Everything that the leader needs is in the
// store, so another node can continue at any moment.
func (m *Manager) Run(ctx context.Context, o RunOptions) {
	mt := &meter{metrics: m.metrics}
	var last service.LastError
	for range service.Ticks(ctx, checkInterval) {
		err := m.checkAll(ctx, mt, &o)
		if api.CodeOf(err) == api.CodeNotLeader {
			err = nil
		}
		if last.Changed(err) && ctx.Err() == nil {
			m.log.Warn("cannot check the rollouts and guards of flags", "err", err)
		}
	}
}

// checkAll checks all flags if this node leads.
func (m *Manager) checkAll(ctx context.Context, mt *meter, o *RunOptions) error {
	var errs []error
	errs = append(errs, m.measure(ctx, mt, o))
	for _, flag := range m.All() {
		if !o.Leading() {
			break
		}
		if err := m.check(ctx, &flag.Info); err != nil {
			errs = append(errs, fmt.Errorf("flag %q: %w", flag.Info.Name, err))
		}
	}
	return errors.Join(errs...)
}

// check switches a flag back to the variant that a guard names if the guard's metric was too high.
// Otherwise it begins the next step of the rollout if that step is due.
func (m *Manager) check(ctx context.Context, info *api.FlagInfo) error {
	now, numbers := m.store.Now(), ""
	stepEnds := info.StepEnds()
	if stepEnds != 0 && info.StepSince > now { // the time of the log was repaired
		_, err := m.changeSame(ctx, info, func(info *api.FlagInfo) api.FlagChange {
			info.StepSince = now
			return api.FlagChange{Action: api.FlagAdvanced, Reason: "the step begins again, because the time has gone back"}
		})
		return err
	}
	ended := stepEnds != 0 && stepEnds <= now
	if guarded(info) {
		tally, _, err := m.readTally(info)
		if err != nil {
			return err
		}
		if ended {
			ended, numbers = tally.proven(info)
		}
		if guard, reason := tally.verdict(info, now, ended); guard != nil {
			return m.returnTo(ctx, info, guard.ReturnTo, reason)
		}
	}
	if !ended {
		return nil
	}
	next := info.Step + 1
	_, err := m.changeSame(ctx, info, func(info *api.FlagInfo) api.FlagChange {
		info.Step, info.StepSince = next, now
		return api.FlagChange{Action: api.FlagAdvanced,
			Reason: fmt.Sprintf("%g percent get %q%s", info.Flag.Rollout.Steps[next].Percent, info.Flag.Rollout.Variant, numbers)}
	})
	return err
}

func (m *Manager) returnTo(ctx context.Context, info *api.FlagInfo, variant, reason string) error {
	changed, err := m.changeSame(ctx, info, func(info *api.FlagInfo) api.FlagChange {
		info.Returned = variant
		return api.FlagChange{Action: api.FlagReturned, Reason: reason}
	})
	if changed {
		m.log.Warn("a guard has rolled back a flag", "flag", info.Name, "returned_to", variant, "reason", reason)
	}
	return err
}

// changeSame applies a change by the server to a flag. If the flag was changed since info was read,
// changeSame does nothing, and the next check decides again.
func (m *Manager) changeSame(ctx context.Context, info *api.FlagInfo,
	edit func(*api.FlagInfo) api.FlagChange) (changed bool, err error) {
	_, err = m.change(ctx, info.Name, &info.Revision, func(old *api.FlagInfo) (*api.FlagInfo, api.FlagChange, error) {
		change := edit(old)
		change.By = byServer
		return old, change, nil
	})
	if api.CodeOf(err) == api.CodeVersionConflict {
		return false, nil
	}
	return err == nil, err
}
