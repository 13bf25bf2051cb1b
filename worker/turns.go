package worker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
)

const (
	// linger is how long a wait lets other goroutines reach their next step, before it suspends them
	// all.
	linger = 2 * time.Millisecond
	// orderPatience is how long an outcome waits for the steps that began before it, while nothing
	// happens. It is short, because goroutines often take the permits of a semaphore in another order.
	orderPatience = time.Second
	// parkPatience is how long a new step waits for stored steps that it may repeat, while nothing
	// happens.
	parkPatience = 10 * time.Second
)

// turns gives the goroutines of a function their outcomes one at a time, and in each run in the
// same order. So they reach their next steps in the same order, too. The mutex of its task guards
// it.
//
// Each call of Step or of a wait is an operation. Where it must wait, it joins one of the queues
// below, and decide wakes it:
//
//  1. Stored outcomes go first, in their stored order. New ones follow in the order of their
//     reports, which the server stores. Before each outcome, the goroutines come to rest; see
//     restWatcher.
//  2. Operations that are open together form a group. An outcome waits until the function has
//     reached the stored steps of its group that began before it. That keeps the order if a branch
//     is slow.
//  3. A new step begins when no stored outcome waits, because such an outcome may cancel its
//     branch.
//  4. The task is suspended when all open operations are waits that have not ended.
//
// Sequential code has no groups, and passes all queues at once.
type turns struct {
	history

	open     int    // operations that have not returned
	group    *group // of the open operations
	last     string // the outcome with the highest rank that the function has got
	lastRank int

	stored    []*operation // have a stored outcome; sorted by rank
	fresh     []*operation // have reported a try, in the order of these reports
	starting  []*operation // want to begin a step
	suspended []*operation // have a wait that has not ended

	deciding bool // a goroutine runs decide, or an operation has its turn and will start the next one
	spawning int  // calls of Spawn that wait for the server; a replay would go on there at once
	returns  int  // counts the operations that have returned without a turn
	caughtUp bool // the goroutines were at rest after the last stored step that they have reached

	rest       restBudget
	progressAt time.Time   // when something has last happened
	timer      *time.Timer // calls advance at the end of a patience
}

// group stands for operations that were open together.
type group struct {
	name     string // of its first step, or of the stored group that it continues
	isStored bool
	isShared bool // it has had more than one operation
}

// operation is a call of Step or of a wait.
type operation struct {
	t     *task
	name  string
	after string
	past  *pastStep // nil if the step is new
	group *group

	isSpawn    bool // it returns as soon as its child is stored
	isSpawning bool // it counts in turns.spawning

	wake    chan error // gets one value for each wait in a queue
	claim   *claim     // of the step that it wants to begin
	outcome string     // the name of the step whose outcome it waits for
	rank    int        // of that outcome; 0: its report is not stored yet
	hasTurn bool
}

// enter opens an operation. The caller must call leave.
func (t *task) enter(name string) *operation {
	t.mu.Lock()
	defer t.mu.Unlock()
	op := &operation{t: t, name: name, after: t.last, past: t.steps[name]}
	if t.open++; t.open == 1 {
		t.group = &group{name: name}
	} else {
		t.group.isShared = true
	}
	op.group = t.group

	// A stored step cannot change its group, so the new ones join it.
	if op.past != nil && (!op.group.isStored || t.groupOf(op.past) != nil) {
		op.group.name, op.group.isStored = op.storedGroup(), true
	}
	return op
}

// storedGroup returns the name of the group whose stored steps the operation may have to wait for.
func (op *operation) storedGroup() string {
	if op.past == nil {
		return op.group.name
	}
	return cmp.Or(op.past.Beside, op.name)
}

// leave closes an operation. If it has had the turn, its own goroutine passes that on; restWatcher
// says why.
func (op *operation) leave() {
	t := op.t
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open--
	if op.isSpawning {
		t.spawning--
	}
	if op.hasTurn {
		t.deciding = false
	} else {
		t.returns++
	}
	t.progress()
}

// place returns the fields with which the step of an operation is stored. The caller holds t.mu.
func (op *operation) place(c *claim) api.StepPlace {
	place := api.StepPlace{After: op.after, Signature: string(c.signature)}
	if op.past != nil {
		place.After, place.Beside = op.past.After, op.past.Beside
	}
	if place.Beside == "" && op.group.isShared && op.group.name != op.name {
		place.Beside = op.group.name
	}
	return place
}

// awaitStart waits until the operation may begin a step, or until ctx is cancelled. The caller
// holds t.mu.
func (op *operation) awaitStart(ctx context.Context, c *claim) error {
	t := op.t
	op.claim = c
	isBehind := len(t.stored) > 0 || !t.caughtUp && t.ended.firstUnreached() != nil
	if !isBehind && t.suspect(op) == nil {
		return nil
	}

	t.starting = append(t.starting, op)
	return op.wait(ctx, func() error {
		if c.undo || !errors.Is(ctx.Err(), context.Canceled) {
			return nil
		}
		return t.refusalOf(ctx, c)
	})
}

// awaitStored waits for the turn of a stored outcome. A function step returns its outcome whatever
// has happened to ctx, as it did in the first run.
func (op *operation) awaitStored(ctx context.Context, step *api.Step) error {
	t := op.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if op.outcome != "" { // the winner of a race shares the turn of that race
		return nil
	}
	op.outcome, op.rank = step.Name, t.steps[step.Name].rank
	earlier := t.ended.firstUnreached()
	isNext := earlier == nil || earlier.rank > op.rank
	if isNext && op.isAlone() && !t.isEarly(op.past) {
		t.handOut(op)
		return nil
	}

	at, _ := slices.BinarySearchFunc(t.stored, op.rank, func(other *operation, rank int) int { return other.rank - rank })
	t.stored = slices.Insert(t.stored, at, op)
	return op.wait(ctx, func() error {
		if step.Kind == api.StepFunction {
			return nil
		}
		return siblingFailure(ctx)
	})
}

// awaitFresh waits for the turn of an outcome that the operation has just stored.
func (op *operation) awaitFresh(ctx context.Context) error {
	t := op.t
	t.mu.Lock()
	defer t.mu.Unlock()
	op.outcome, op.rank = op.name, rankOfNew
	if op.isAlone() {
		t.dequeue(op)
		t.handOut(op)
		return nil
	}
	return op.wait(ctx, func() error { return nil })
}

// isAlone reports whether an operation belongs to sequential code. The caller holds t.mu.
func (op *operation) isAlone() bool {
	return !op.group.isShared && op.t.groups[op.storedGroup()] == nil
}

// suspend makes the task wait for steps. It first lets the other goroutines of the function go on
// until they wait, too. If one of them fails meanwhile and cancels ctx, the task does not wait.
func (op *operation) suspend(ctx context.Context, names ...string) error {
	t := op.t
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range names {
		t.waitFor[name]++
	}
	t.replays = 0
	if op.hasTurn { // it has won a race, but a rerun has forgotten the winner's outcome
		t.deciding, op.hasTurn = false, false
	}

	t.suspended = append(t.suspended, op)
	err := op.wait(ctx, func() error {
		if failure := siblingFailure(ctx); failure != nil && !t.isSuspended {
			return failure
		}
		t.isSuspended = true
		return ErrSuspended
	})
	if !t.isSuspended {
		for _, name := range names {
			if t.waitFor[name]--; t.waitFor[name] == 0 {
				delete(t.waitFor, name)
			}
		}
	}
	return err
}

// siblingFailure returns the cause of ctx if that is the error of a step or of a child.
func siblingFailure(ctx context.Context) error {
	cause := context.Cause(ctx)
	if _, failed := errors.AsType[stepOutcome](cause); failed {
		return cause
	}
	return nil
}

// wait blocks an operation that is in a queue until decide wakes it. When ctx ends, it calls
// cancelled, and stops waiting if that returns an error. The caller holds t.mu, and so does
// cancelled.
func (op *operation) wait(ctx context.Context, cancelled func() error) error {
	t := op.t
	if op.wake == nil {
		op.wake = make(chan error, 1)
	}
	t.progress()

	for callerDone, taskDone := ctx.Done(), t.ctx.Done(); ; {
		if callerDone != nil && ctx.Err() != nil && len(op.wake) == 0 {
			callerDone = nil
			if err := cancelled(); err != nil {
				t.dequeue(op)
				return err
			}
		}

		t.mu.Unlock()
		select {
		case err := <-op.wake:
			t.mu.Lock()
			return err
		case <-callerDone:
			t.mu.Lock()
		case <-taskDone:
			taskDone = nil
			t.mu.Lock()
			t.advance()
		}
	}
}

// dequeue takes an operation out of the queue that it is in. The caller holds t.mu.
func (t *task) dequeue(op *operation) {
	for _, queue := range [...]*[]*operation{&t.fresh, &t.stored, &t.starting, &t.suspended} {
		if at := slices.Index(*queue, op); at >= 0 {
			*queue = slices.Delete(*queue, at, at+1)
			return
		}
	}
}

// progress notes that something has happened. The caller holds t.mu.
func (t *task) progress() {
	t.progressAt = time.Now()
	t.advance()
}

// advance calls decide once the goroutines are at rest. The caller holds t.mu.
func (t *task) advance() {
	hasFresh := len(t.fresh) > 0 && t.fresh[0].rank != 0
	if t.deciding || !hasFresh && len(t.stored)+len(t.starting)+len(t.suspended) == 0 {
		return
	}

	t.deciding = true
	returns := t.returns
	go func() {
		t.rest.await()
		t.mu.Lock()
		defer t.mu.Unlock()
		t.deciding = false
		if t.returns != returns { // a goroutine has gone on meanwhile
			t.advance()
			return
		}
		t.decide()
	}()
}

// decide wakes the operations that may go on. The caller holds t.mu.
func (t *task) decide() {
	if t.hasEnded || t.misfit != nil {
		t.refuseAll()
		return
	}
	if len(t.stored) == 0 || t.isStopping() {
		t.startSteps()
	}
	if t.isStopping() {
		t.suspendAll()
	}

	switch {
	case t.spawning > 0:
	case len(t.stored) > 0:
		t.offerTurn(&t.stored)
	case len(t.fresh) > 0 && t.fresh[0].rank != 0:
		t.offerTurn(&t.fresh)
	case len(t.starting)+len(t.suspended) < t.open: // a step runs
	case len(t.starting) > 0:
		t.parkForSuspect()
	case len(t.suspended) > 0:
		t.suspendAtRest()
	}
}

// isStopping reports whether waiting for unreached steps is pointless, because no step will begin.
func (t *task) isStopping() bool { return t.isSuspended || t.ctx.Err() != nil }

// offerTurn wakes the first operation of a queue, unless it waits for a step of its group.
func (t *task) offerTurn(queue *[]*operation) {
	op := (*queue)[0]
	if !t.isStopping() && !t.awaitGroup(op, op.rank) {
		return
	}

	*queue = (*queue)[1:]
	t.handOut(op)
	t.deciding, op.hasTurn = true, true
	op.wake <- nil
}

// awaitGroup reports whether an outcome need not wait for the steps of its group any more.
func (t *task) awaitGroup(op *operation, rank int) bool {
	group := op.storedGroup()
	isEarly, isMissing := t.isEarly(op.past), t.missing(group, rank) != nil
	if !isEarly && !isMissing {
		return true
	}
	if !t.isStuckFor(t.w.orderPatience) {
		return false
	}

	t.hasStrayed = t.hasStrayed || isEarly
	if isMissing {
		t.dissolve(group, rank)
	}
	return true
}

// handOut notes that the function gets the outcome of an operation.
func (t *task) handOut(op *operation) {
	if op.rank >= t.lastRank {
		t.last, t.lastRank = op.outcome, op.rank
	}
	// The goroutines have had their chance to reach the earlier outcomes.
	for op.rank != rankOfNew && len(t.ended) > 0 && t.ended[0].rank <= op.rank {
		t.ended = t.ended[1:]
	}
}

// startSteps wakes the operations whose steps repeat no stored one.
func (t *task) startSteps() {
	t.caughtUp = true
	t.starting = slices.DeleteFunc(t.starting, func(op *operation) bool {
		if !t.isStopping() && t.suspect(op) != nil {
			return false
		}
		op.wake <- nil // begin refuses the step if the task is stopping
		return true
	})
}

// suspect returns the stored step that keeps an operation from beginning a new one, or nil.
func (t *task) suspect(op *operation) *pastStep {
	if op.past != nil || op.claim.signature == "" || t.info.Undoing { // a last run leaves the usual way
		return nil
	}
	if twin := t.twin(op.claim); twin != nil {
		return twin
	}
	return t.doubt(op.claim)
}

// parkForSuspect parks the task once the function will not reach the step that a new one waits for.
func (t *task) parkForSuspect() {
	op := t.starting[0]
	twin := t.twin(op.claim)
	patience := t.w.parkPatience
	if twin != nil && (twin.reached || twin.Version != t.version && t.ranAlone(twin)) {
		patience = linger
	}
	if !t.isStuckFor(patience) {
		return
	}

	switch {
	case twin != nil && twin.reached:
		_ = t.park(op.name, "the new step %q has the input with which the step %q has finished, and that one now gets "+
			"another input. Name each step after its input, not after its position. If it must run, give it the option New: true",
			op.name, twin.Name)
	case twin != nil:
		_ = t.park(op.name, "the new step %[1]q looks like the finished step %[2]q, which this run has not reached. "+
			"If it was renamed, give it the option RenamedFrom: %[2]q. If it is another step, give it the option New: true",
			op.name, twin.Name)
	default:
		missed := t.doubt(op.claim)
		_ = t.park(missed.Name, "this run has not reached the finished step %q, although the code has the same version, so "+
			"the step %q does not begin. Put whatever differs from run to run into a step", missed.Name, op.name)
	}
	t.refuseAll()
}

// suspendAtRest suspends the task once no slow branch is known or seen to go on.
func (t *task) suspendAtRest() {
	for _, op := range t.suspended {
		if !t.awaitGroup(op, rankOfNew) {
			return
		}
	}
	if t.isStuckFor(linger) {
		t.suspendAll()
	}
}

func (t *task) suspendAll() {
	for _, op := range t.suspended {
		t.isSuspended = true
		op.wake <- ErrSuspended
	}
	t.suspended = nil
}

// refuseAll wakes all operations with an error, because the task is parked or its function has
// ended.
func (t *task) refuseAll() {
	err := errEnded
	if t.misfit != nil {
		err = ErrSuspended
	}
	refuse := func(op *operation) bool {
		op.wake <- err
		return true
	}
	t.stored = slices.DeleteFunc(t.stored, refuse)
	t.starting = slices.DeleteFunc(t.starting, refuse)
	t.fresh = slices.DeleteFunc(t.fresh, func(op *operation) bool { return op.rank != 0 && refuse(op) })
	t.suspendAll()
}

// isStuckFor reports whether no step has run and nothing has happened for a time. If not, it
// arranges another call of decide.
func (t *task) isStuckFor(patience time.Duration) bool {
	if t.busy > 0 { // idle calls progress
		return false
	}
	left := patience - time.Since(t.progressAt)
	if left <= 0 {
		return true
	}

	if t.timer != nil {
		t.timer.Stop()
	}
	t.timer = time.AfterFunc(left, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.advance()
	})
	return false
}
