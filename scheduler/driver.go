package scheduler

import (
	"context"
	"log/slog"
	"time"

	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

const (
	// driveAtLeast is the longest time between two checks of the timers.
	driveAtLeast = time.Second
	// proposalBackoff is how long the driver waits after the log has refused a command.
	proposalBackoff = 100 * time.Millisecond
)

// driver is the leader's service that gives the state its time: it triggers due events, such as
// expired leases. It also proposes the first command of a leadership.
type driver struct {
	state    *state
	log      Log // for CommandElected
	proposer proposer
	now      func() int64
	logger   *slog.Logger
	elected  chan struct{} // closed once CommandElected is applied
	wake     wakeup        // makes Run check the timers

	// The timers for which Run waits; 0: none. The state's lock guards them.
	due, volatileDue int64
}

// proposer changes the state for the driver.
type proposer interface {
	propose(ctx context.Context, command []byte) (any, error)
	inMemory(apply func(x *tx))
}

// Run proposes CommandElected until the log accepts it. Then it proposes a tick whenever a timer of
// a durable task is due, and fires the other timers itself. It returns when ctx ends.
func (d *driver) Run(ctx context.Context) {
	for ctx.Err() == nil {
		r, err := d.log.Propose(ctx, []byte{byte(commands.CommandElected)})
		if err == nil && r.Err == nil {
			close(d.elected)
			break
		}
		d.sleep(ctx, proposalBackoff)
	}
	for ctx.Err() == nil {
		wait := service.PanicBackoff.First
		service.Do(d.logger, func() { wait = d.step(ctx) })
		if wait == driveAtLeast { // no timer is near, so wake with the other idle loops
			wait = service.UntilSecond()
		}
		if wait > 0 {
			d.sleep(ctx, wait)
		}
	}
}

// step handles due timers, and returns how long to wait before the next step.
func (d *driver) step(ctx context.Context) (wait time.Duration) {
	var now, due, volatileDue int64
	d.state.locked(func() {
		now = d.now()
		_, due = d.state.timers.next()
		_, volatileDue = d.state.volatile.timers.next()
		d.due, d.volatileDue = due, volatileDue
	})
	switch {
	case volatileDue != 0 && volatileDue <= now:
		d.proposer.inMemory(func(x *tx) {
			if err := x.advance(&x.s.volatile.timers); err != nil {
				d.logger.Error("cannot handle the timers of tasks in memory", "error", err)
			}
		})
		return 0
	case due != 0 && due <= now || d.state.behind.Load():
		if _, err := d.proposer.propose(ctx, []byte{byte(commands.CommandTick)}); err != nil {
			return proposalBackoff
		}
		return 0
	}
	wait = driveAtLeast
	for _, at := range [...]int64{due, volatileDue} {
		if at != 0 {
			wait = min(wait, millis(at-now))
		}
	}
	return wait
}

// sleep returns after the given time, after a kick, or when ctx ends.
func (d *driver) sleep(ctx context.Context, wait time.Duration) {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-d.wake:
	case <-ctx.Done():
	}
}

// late reports whether a timer is due before those for which Run waits. The state's lock must be
// held.
func (d *driver) late() bool {
	sooner := func(h *timers, awaited int64) bool {
		_, due := h.next()
		return due != 0 && (awaited == 0 || due < awaited)
	}
	return sooner(&d.state.timers, d.due) || sooner(&d.state.volatile.timers, d.volatileDue)
}
