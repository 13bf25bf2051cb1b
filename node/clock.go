package node

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/storage"
)

// Now returns the time by which tokens expire: the majority's if it is known, otherwise the
// machine's. A manual clock does not count, because workers would lose their tokens by an advance.
func (n *Node) Now() time.Time {
	if n.cluster != nil && n.cluster.Clock().Agreed() {
		return n.cluster.Clock().Now()
	}
	return n.machineClock()
}

// ManualClock returns the clock of a node with Config.ManualClock, and otherwise nil.
func (n *Node) ManualClock() api.ManualClock {
	if n.manualClock == nil {
		return nil
	}
	return n.manualClock
}

// checkManualClock returns an error if the node asks for a manual clock and may not have one. It
// changes no file, so that real data are not even migrated.
func checkManualClock(c *Config) error {
	switch {
	case !c.ManualClock:
		return nil
	case c.Cluster != nil || c.Ledger != nil:
		return api.Errorf(api.KindInvalid, "a member of a cluster or a ledger cannot have a manual clock")
	}
	return storage.Peek(c.FS, c.DataDir, func(rows storage.Reader) error { return replica.CheckClock(rows, true) })
}

// RepairTime takes every log whose time is in the future back to the present. It returns the number
// of these logs.
func (n *Node) RepairTime(ctx context.Context) (logs int, err error) {
	return n.setTime(ctx, cluster.RepairTime)
}

// ConfirmTime ends the hold in every log whose time has jumped. It returns how many there were.
func (n *Node) ConfirmTime(ctx context.Context) (logs int, err error) {
	return n.setTime(ctx, cluster.ConfirmTime)
}

func (n *Node) setTime(ctx context.Context, action cluster.TimeAction) (logs int, err error) {
	switch {
	case n.replica.Ledger != nil:
		return 0, api.Errorf(api.KindInvalid, "the members of a ledger agree on its time, so no member can change it")
	case n.cluster != nil:
		return n.cluster.SetTime(ctx, action)
	}
	changed, err := action.Apply(ctx, n.replica)
	if changed {
		logs++
	}
	return logs, err
}
