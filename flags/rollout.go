package flags

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/vectord/vectord"
)

const (
	// checkInterval is how often the leader checks whether a step or a window has ended.
	checkInterval = time.Second

	// byServer is the author of the server's own changes.
	byServer = "server"
)

// RunOptions configure Keeper.Run.
type RunOptions struct {
	Leading func() bool // reports whether this node leads
	// ToLeader passes a message to Keeper.Measured on the leader. It may be nil if there is only
	// this node.
	ToLeader func(ctx context.Context, message []byte) error
}

// Run moves rollouts to their next steps. If a guard's metric is too high, Run switches the flag
// back to the variant that the guard names. It returns when ctx ends. Only the leader decides; the
// other nodes only send their metrics to the leader. Everything that the leader needs is in the
// store, so another node can continue at any moment.
func (k *Keeper) Run(ctx context.Context, o RunOptions) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	m, said := &meter{metrics: k.metrics}, ""
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		text := ""
		if err := k.checkAll(ctx, m, &o); err != nil && vectord.CodeOf(err) != vectord.CodeNotLeader {
			text = err.Error()
		}
		if text != "" && text != said && ctx.Err() == nil { // an error that lasts is logged once
			k.log.Warn("cannot check the rollouts and guards of flags", "err", text)
		}
		said = text
	}
}

// checkAll checks all flags if this node leads.
func (k *Keeper) checkAll(ctx context.Context, m *meter, o *RunOptions) error {
	var errs []error
	errs = append(errs, k.measure(ctx, m, o))
	for _, flag := range k.All() {
		if !o.Leading() {
			break
		}
		if err := k.check(ctx, &flag.Info); err != nil {
			errs = append(errs, fmt.Errorf("flag %q: %w", flag.Info.Name, err))
		}
	}
	return errors.Join(errs...)
}

// check switches a flag back to the variant that a guard names if the guard's metric was too high.
// Otherwise it begins the next step of the rollout if that step is due.
func (k *Keeper) check(ctx context.Context, info *vectord.FlagInfo) error {
	now, numbers := k.store.Now(), ""
	stepEnds := info.StepEnds()
	if stepEnds != 0 && info.StepSince > now { // the time of the log was repaired
		_, err := k.changeSame(ctx, info, func(info *vectord.FlagInfo) vectord.FlagChange {
			info.StepSince = now
			return vectord.FlagChange{Action: vectord.FlagAdvanced, Reason: "the step begins again, because the time has gone back"}
		})
		return err
	}
	ended := stepEnds != 0 && stepEnds <= now
	if guarded(info) {
		tally, _, err := k.readTally(info)
		if err != nil {
			return err
		}
		if ended {
			ended, numbers = tally.proven(info)
		}
		if guard, reason := tally.verdict(info, now, ended); guard != nil {
			return k.returnTo(ctx, info, guard.ReturnTo, reason)
		}
	}
	if !ended {
		return nil
	}
	next := info.Step + 1
	_, err := k.changeSame(ctx, info, func(info *vectord.FlagInfo) vectord.FlagChange {
		info.Step, info.StepSince = next, now
		return vectord.FlagChange{Action: vectord.FlagAdvanced,
			Reason: fmt.Sprintf("%g percent get %q%s", info.Flag.Rollout.Steps[next].Percent, info.Flag.Rollout.Variant, numbers)}
	})
	return err
}

func (k *Keeper) returnTo(ctx context.Context, info *vectord.FlagInfo, variant, reason string) error {
	changed, err := k.changeSame(ctx, info, func(info *vectord.FlagInfo) vectord.FlagChange {
		info.Returned = variant
		return vectord.FlagChange{Action: vectord.FlagReturned, Reason: reason}
	})
	if changed {
		k.log.Warn("a guard has rolled back a flag", "flag", info.Name, "returned_to", variant, "reason", reason)
	}
	return err
}

// changeSame applies a change by the server to a flag. If the flag was changed since info was read,
// changeSame does nothing, and the next check decides again.
func (k *Keeper) changeSame(ctx context.Context, info *vectord.FlagInfo,
	edit func(*vectord.FlagInfo) vectord.FlagChange) (changed bool, err error) {
	_, err = k.change(ctx, info.Name, &info.Revision, func(old *vectord.FlagInfo) (*vectord.FlagInfo, vectord.FlagChange, error) {
		change := edit(old)
		change.By = byServer
		return old, change, nil
	})
	if vectord.CodeOf(err) == vectord.CodeVersionConflict {
		return false, nil
	}
	return err == nil, err
}
