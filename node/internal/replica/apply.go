package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/storage"
)

// Apply applies entries of the log in order. It passes commands for tasks to the scheduler, and all
// other commands to the DB. It implements replication.Applier.
//
// Entries share a commit until they have read and written too much (see engine.Applier.Full). The
// log cannot know that, because a small command may change large rows.
func (r *Replica) Apply(entries []logentry.Entry) (results []logentry.Result, durable func() error, err error) {
	results = make([]logentry.Result, 0, len(entries))
	var announcements []func()
	for {
		if results, durable, err = r.commit(entries[len(results):], results); err != nil {
			return nil, nil, err
		}
		if r.Scheduler != nil {
			announcements = append(announcements, r.Scheduler.Committed())
		}
		if len(results) == len(entries) {
			return results, announced(durable, announcements), nil
		}
		if err := durable(); err != nil { // it frees the memory of the commit
			return nil, nil, err
		}
	}
}

// commit applies as many entries as fit in one commit, and appends their results.
func (r *Replica) commit(entries []logentry.Entry, results []logentry.Result) (_ []logentry.Result, durable func() error, err error) {
	a := r.DB.Begin()
	for _, e := range entries {
		result := logentry.Result{Index: e.Index}
		e.Time = r.timeOf(e)
		if a.Next(e) {
			if result.Value, result.Err, err = r.apply(a, e); err == nil {
				err = a.Done(result.Err)
			}
			if err != nil {
				return nil, nil, errors.Join(fmt.Errorf("apply entry %d of group %d: %w", e.Index, e.Group, err), a.Close())
			}
		}
		results = append(results, result)
		if a.Full() {
			break
		}
	}
	durable, err = a.Commit()
	return results, durable, err
}

func (r *Replica) apply(a *engine.Applier, e logentry.Entry) (value any, refusal, err error) {
	if r.untrusted { // the DB refuses commands for tasks and for the time
		return a.Apply()
	}
	if err := r.arrive(a, e); err != nil {
		return nil, nil, err
	}
	if body, ok := engine.TimeCommand(e.Command); ok {
		value, err = r.setTime(a, e, body)
		return value, nil, err
	}
	switch {
	case len(e.Command) < 2 || e.Command[1] != tasksKind:
		return a.Apply()
	case r.Scheduler == nil:
		return nil, nil, errors.New("got a command for tasks, but this replica keeps none")
	}
	return r.Scheduler.Apply(a.Batch(), e, e.Command[2:], a.Write)
}

// announced returns a function that waits until a commit is durable and then makes the
// announcements.
func announced(durable func() error, announcements []func()) func() error {
	return func() error {
		if err := durable(); err != nil {
			return err
		}
		for _, announce := range announcements {
			announce()
		}
		return nil
	}
}

// Every command in the log begins with a version and a kind. tasksKind is the kind of all commands
// for the scheduler.
const tasksKind = 15

// IsSetting implements raftgroup.Options.IsSetting. The settings are the catalog, and the reserved
// states, among them quotas and flags.
func IsSetting(group uint32, command []byte) bool {
	if len(command) > 2 && command[1] == tasksKind {
		return scheduler.ChangesReserved(command[2:])
	}
	return engine.MayChangeCatalog(group, command)
}

// tasksLog proposes the scheduler's commands to the log that the scheduler and the DB share.
type tasksLog struct{ r *Replica }

// Propose implements scheduler.Log.
func (l tasksLog) Propose(ctx context.Context, command []byte) (logentry.Result, error) {
	if scheduler.Grows(command) {
		if err := l.r.DB.AdmitDisk(); err != nil {
			return logentry.Result{}, err
		}
	}
	return l.r.DB.Propose(ctx, engine.OtherGroup, slices.Concat([]byte{scheduler.VersionOf(command), tasksKind}, command))
}

// ownPoints writes the points of completed tasks to the collections of the same replica.
type ownPoints struct{ r *Replica }

// PrepareWrites implements scheduler.Points.
func (p ownPoints) PrepareWrites(ctx context.Context, e *api.Effects) (logentry.EffectWrites, error) {
	// The node that has created a collection may apply that command sooner than the leader.
	if g := p.r.Group; g != nil {
		if err := g.Settled(ctx); err != nil {
			return logentry.EffectWrites{}, err
		}
	}
	return p.r.Coordinator.PrepareWrites(ctx, e, false)
}

// Deliver implements scheduler.Points.
func (p ownPoints) Deliver(ctx context.Context, to uint32, d logentry.Delivery) (logentry.Delivered, error) {
	d.From = logentry.ClusterLog
	return p.r.Coordinator.Deliver(ctx, to, d)
}

// Overlapping implements scheduler.Points.
func (p ownPoints) Overlapping(ctx context.Context, to uint32) ([]uint32, error) {
	return p.r.Coordinator.Overlapping(ctx, to)
}

// LastApplied implements raftgroup.State. The time is the entry's stamp, see clock.State.Offset.
func (r *Replica) LastApplied() (index uint64, timeMillis int64, err error) {
	index, timeMillis, err = r.DB.LastApplied()
	_, state := r.Clock.State()
	return index, timeMillis - state.Offset, err
}

// Checkpoint implements raftgroup.State. Only the goroutine that calls Apply may call it.
func (r *Replica) Checkpoint(dir string) error { return r.Store.Checkpoint(dir) }

// LogHash implements raftgroup.Tracked.
func (r *Replica) LogHash() (index uint64, t logentry.LogHash, err error) { return r.Store.LogHash() }

// Check implements raftgroup.Checked. It reads the whole store to find damage. If any other read
// finds a damaged table, the channel that Reopen returns is closed.
func (r *Replica) Check(ctx context.Context) error {
	report, err := r.Store.Verify(ctx, nil)
	if err == nil && report.ProblemCount > 0 {
		err = fmt.Errorf("%w: %s", storage.ErrDamaged, report.Problems[0])
	}
	return err
}
