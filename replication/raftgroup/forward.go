package raftgroup

import (
	"context"
	"time"
)

// leaderLook is how often WhileLeading checks who leads.
const leaderLook = time.Second

// WhileLeading makes a call to the node that leads a group. While it waits, it regularly uses the
// first of the two functions to check whether a different node leads now. If that is so twice in a
// row, WhileLeading cancels the call, because the old leader may hang with its connections still
// open. The outcome of the call is then unknown. A leader that works, and has only handed over its
// leadership, answers before the call is cancelled.
func WhileLeading(ctx context.Context, another func() bool,
	call func(context.Context) ([]byte, error)) ([]byte, error) {
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	go func() {
		look := time.NewTicker(leaderLook)
		defer look.Stop()
		for others := 0; others < 2; {
			select {
			case <-ctx.Done():
				return
			case <-look.C:
			}
			if another() {
				others++
			} else {
				others = 0
			}
		}
		giveUp()
	}()
	return call(ctx)
}
