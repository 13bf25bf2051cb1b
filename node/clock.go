package node

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/node/internal/cluster"
)

// Now returns the time by which tokens expire: the majority's if it is known, otherwise the
// machine's.
func (n *Node) Now() time.Time {
	if n.cluster != nil && n.cluster.Clock().Agreed() {
		return n.cluster.Clock().Now()
	}
	return n.machineClock()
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
