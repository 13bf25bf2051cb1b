package raftgroup

import (
	"context"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
)

// A request must see all settings that were acknowledged before it began, such as collections and
// quotas. Current makes sure of that, but costs a round trip, and settings rarely change. So a
// request may defer that check. It begins with the settings that its node has, and its first
// proposal carries a condition: the log has no setting after the last entry that the node had
// applied. The leader tests the condition, and the commit proves that it still led.
//
// If the condition fails, the request has had no effect, and begins again after Current.
//
// Leaders mark the entries that have a setting, see Options.IsSetting. The first entry of a term
// and a change of the members count too.

// settingMark is the raft.Log.Extensions of an entry with a setting.
var settingMark = []byte{1}

// codeOutdated marks the refusal of a request whose node lacked a setting.
const codeOutdated api.Code = "settings_outdated"

// ErrOutdated returns the refusal of a request whose node lacked a setting.
func ErrOutdated() error {
	return api.Refuse(api.KindConflict, codeOutdated, "a setting has changed since the request began: send it again")
}

// IsOutdated reports whether err comes from ErrOutdated, perhaps on another node.
func IsOutdated(err error) bool { return api.CodeOf(err) == codeOutdated }

// noteSettings updates lastSetting. It must be called before the entries are acknowledged.
func (g *Group) noteSettings(entries []*raft.Log) {
	for _, entry := range entries {
		if entry.Type != raft.LogCommand || len(entry.Extensions) > 0 {
			g.lastSetting.Store(max(g.lastSetting.Load(), entry.Index))
		}
	}
}

// Try runs a request with a deferred check. The request must pass the context that it gets to
// everything that has an effect. It must call reqctx.CatchUp before it reads anything but settings.
//
// If done is false, the request has had no effect and its result may be outdated. The caller must
// then call Current, and run the request again.
func (g *Group) Try(ctx context.Context, request func(context.Context) error) (done bool, err error) {
	leads := g.Leading() && g.Settled(ctx) == nil

	_, applied, _ := g.machine.positions()
	if applied == 0 || g.lastSetting.Load() > applied || !g.knowsLeader() {
		return false, nil // the check would probably fail
	}

	leads = leads && g.raft.State() == raft.Leader // otherwise applied may count a successor's entries
	c := &DeferredCheck{group: g, asOf: applied, leads: leads, running: make(chan struct{}, 1)}
	return c.finish(ctx, request(reqctx.WithDeferredCheck(ctx, c)))
}

// DeferredCheck is the check of one request. Its methods may be called from any goroutine.
type DeferredCheck struct {
	group   *Group
	asOf    uint64        // Raft's index of the last entry that this node had applied at the beginning
	leads   bool          // this node led then, and had applied all committed entries
	running chan struct{} // has a value while Run runs

	mu       sync.Mutex // guards the fields below
	passed   bool
	failure  error         // Invariant: nil if passed
	doubtful bool          // a guarded call has an unknown outcome
	calls    int           // guarded calls that are under way
	idle     chan struct{} // closed when calls becomes 0
}

// DeferredCheckOf returns the check of a request, or nil if it has none.
func DeferredCheckOf(ctx context.Context) *DeferredCheck {
	c, _ := reqctx.DeferredCheckOf(ctx).(*DeferredCheck)
	return c
}

// A Verdict says what a guarded call has shown.
type Verdict int

// The verdicts.
const (
	Untested Verdict = iota // the call had no effect, and nobody has tested its condition
	Held                    // the condition held
	Refused                 // the call had no effect, because its condition may not hold
	Unknown                 // the call may have had an effect
)

// Guard makes a call that has effects. The call must have none unless the log has no setting after
// the entry asOf, see Unchanged. If asOf is 0, the check has passed and the call needs no
// condition.
func (c *DeferredCheck) Guard(ctx context.Context, call func(asOf uint64) (Verdict, error)) error {
	if c.beginCall() {
		verdict, err := call(c.asOf)
		c.endCall(verdict)
		if verdict != Refused {
			return err
		}
	}

	if err := c.Run(ctx); err != nil {
		return err
	}
	_, err := call(0)
	return err
}

// beginCall counts a guarded call, unless the check has a result.
func (c *DeferredCheck) beginCall() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.passed || c.failure != nil {
		return false
	}
	if c.calls == 0 {
		c.idle = make(chan struct{})
	}
	c.calls++
	return true
}

func (c *DeferredCheck) endCall(v Verdict) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.passed = c.passed || v == Held
	c.doubtful = c.doubtful || v == Unknown
	c.calls--
	if c.calls == 0 {
		close(c.idle)
	}
}

// HasData implements reqctx.DeferredCheck. A leader has everything, unless it was replaced. The
// first entry of its successor then fails the check.
func (c *DeferredCheck) HasData() bool { return c.leads }

// Start implements reqctx.DeferredCheck.
func (c *DeferredCheck) Start(ctx context.Context) {
	go func() { _ = c.Run(ctx) }() // the next call of Run has the result
}

// Run implements reqctx.DeferredCheck.
func (c *DeferredCheck) Run(ctx context.Context) error {
	select {
	case c.running <- struct{}{}:
		defer func() { <-c.running }()
	case <-ctx.Done():
		return errCheckTimeout(ctx)
	}
	if decided, err := c.result(); decided {
		return err
	}

	err := c.group.Current(ctx)
	if err == nil && c.group.lastSetting.Load() > c.asOf {
		err = ErrOutdated()
	}

	// A guarded call may still succeed, and show that the setting came after the request began.
	for idle := c.decide(err); idle != nil; idle = c.decide(err) {
		select {
		case <-idle:
		case <-ctx.Done():
			return errCheckTimeout(ctx)
		}
	}
	_, err = c.result()
	return err
}

func errCheckTimeout(ctx context.Context) error {
	return api.Errorf(api.KindTimeout, "no leader has confirmed the settings of this node in time: %v", ctx.Err())
}

// decide stores the result of the check. If that must wait for guarded calls, it returns a channel
// that their end closes.
func (c *DeferredCheck) decide(err error) (idle <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.passed || err == nil:
		c.passed = true
	case c.calls > 0:
		return c.idle
	case c.doubtful:
		c.failure = effect.Unknown(api.KindTimeout, err)
	default:
		c.failure = err
	}
	return nil
}

func (c *DeferredCheck) result() (decided bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.passed || c.failure != nil, c.failure
}

func (c *DeferredCheck) mayHaveEffect() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.passed || c.doubtful || c.calls > 0
}

// finish returns the results of Try for a request that has returned err.
func (c *DeferredCheck) finish(ctx context.Context, err error) (done bool, _ error) {
	// Overload is no answer that could be outdated, and a second attempt would add to it.
	if api.KindOf(err) == api.KindOverloaded || err != nil && c.mayHaveEffect() {
		return true, err
	}

	failure := c.Run(ctx)
	switch {
	case failure == nil:
		return true, err
	case c.mayHaveEffect() || ctx.Err() != nil:
		return true, failure
	}
	return false, nil
}

// MajorityWith reports whether this node and another member are a majority. If so, each committed
// setting is in the log of one of them, as in the proof in current.go.
func (c *DeferredCheck) MajorityWith(member string) bool {
	voters, end := c.group.votersAndEnd()
	if end == 0 || c.group.lastSetting.Load() > c.asOf { // then the voters may have changed too
		return false
	}

	claim := c.group.claimAmong(voters, c.asOf)
	return claim.Needed == 1 && slices.Contains(claim.Peers, member)
}

// Unchanged tests the condition of a call that another node has guarded. It returns nil if no
// setting after the entry asOf was acknowledged before the call began, and otherwise ErrOutdated.
// partner is the ID of that node if MajorityWith holds there for this node, and otherwise empty.
// With a partner, Unchanged asks nobody.
func (g *Group) Unchanged(ctx context.Context, asOf uint64, partner string) error {
	if g.lastSetting.Load() > asOf {
		return ErrOutdated()
	}
	if partner != "" && g.LogEnd(partner) != 0 {
		return nil
	}

	if g.Current(ctx) != nil || g.lastSetting.Load() > asOf {
		return ErrOutdated()
	}
	return nil
}
