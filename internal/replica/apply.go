package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/crosslog"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/storage"
)

// Apply applies entries of the log in order, in one atomic commit. It passes commands for tasks to
// the scheduler, and all other commands to the DB. It implements replication.Applier.
func (r *Replica) Apply(entries []vectord.Entry) (results []vectord.Result, durable func() error, err error) {
	a := r.DB.Begin()
	results = make([]vectord.Result, len(entries))
	for i, e := range entries {
		results[i].Index = e.Index
		if !a.Next(e) {
			continue
		}
		value, refusal, err := r.apply(a, e)
		if err == nil {
			err = a.Done(refusal)
		}
		if err != nil {
			return nil, nil, errors.Join(fmt.Errorf("apply entry %d of group %d: %w", e.Index, e.Group, err), a.Close())
		}
		results[i].Value, results[i].Err = value, refusal
	}
	if durable, err = a.Commit(); err != nil {
		return nil, nil, err
	}
	if r.Tasks != nil {
		durable = announced(durable, r.Tasks.Committed())
	}
	return results, durable, nil
}

func (r *Replica) apply(a *engine.Applier, e vectord.Entry) (value any, refusal, err error) {
	command, ok := bytes.CutPrefix(e.Command, tasksHead)
	switch {
	case !ok, r.untrusted: // the DB refuses commands for tasks
		return a.Apply()
	case r.Tasks == nil:
		return nil, nil, errors.New("got a command for tasks, but this replica keeps none")
	}
	return r.Tasks.Apply(a.Batch(), e, command, a.Write)
}

// announced returns a function that waits until a commit is durable and then calls the function
// tell.
func announced(durable func() error, tell func()) func() error {
	return func() error {
		err := durable()
		if err == nil {
			tell()
		}
		return err
	}
}

// tasksHead contains the first two bytes of every command for the scheduler: a version and a kind.
// Commands for the DB begin with a version and a kind, too, but never with this kind.
var tasksHead = []byte{1, 15}

// tasksLog proposes the scheduler's commands to the log that the scheduler and the DB share.
type tasksLog struct{ r *Replica }

// Propose implements scheduler.Log.
func (l tasksLog) Propose(ctx context.Context, command []byte) (vectord.Result, error) {
	if format.Grows(command) {
		if err := l.r.DB.AdmitDisk(); err != nil {
			return vectord.Result{}, err
		}
	}
	return l.r.Log.Propose(ctx, engine.OtherGroup, slices.Concat(tasksHead, command))
}

// ownPoints writes the points of completed tasks to the collections of the same replica.
type ownPoints struct{ r *Replica }

// PrepareWrites implements scheduler.Points.
func (p ownPoints) PrepareWrites(ctx context.Context, e *vectord.Effects) (crosslog.EffectWrites, error) {
	return p.r.DB.PrepareWrites(ctx, e, false)
}

// Deliver implements scheduler.Points.
func (p ownPoints) Deliver(ctx context.Context, to uint32, d crosslog.Delivery) (crosslog.Delivered, error) {
	d.From = crosslog.ClusterLog
	return p.r.DB.Deliver(ctx, to, d)
}

// LastApplied implements group.State.
func (r *Replica) LastApplied() (index uint64, timeMillis int64, err error) {
	return r.DB.LastApplied()
}

// Checkpoint implements group.State. Only the goroutine that calls Apply may call it.
func (r *Replica) Checkpoint(dir string) error { return r.Store.Checkpoint(dir) }

// Trail implements group.Tracked.
func (r *Replica) Trail() (index uint64, t vectord.Trail, err error) { return r.Store.Trail() }

// Check implements group.Checked. It reads the whole store to find damage. If any other read finds
// a damaged table, the channel that Reopen returns is closed.
func (r *Replica) Check(ctx context.Context) error {
	report, err := r.Store.Verify(ctx, nil)
	if err == nil && report.ProblemCount > 0 {
		err = fmt.Errorf("%w: %s", storage.ErrDamaged, report.Problems[0])
	}
	return err
}
