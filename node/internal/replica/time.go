package replica

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
)

// The leader keeps the log's time near its node's time by commands of the kind KindSetTime. Every
// replica follows these commands, and finds gaps between the entries, in the same way. Package
// clock explains the kinds of time.

const (
	// timeCheckInterval is how often the leader compares the log's time with the node's.
	timeCheckInterval = time.Second
	// firstStampTimeout is how long a new leader waits for its first command about the time.
	firstStampTimeout = 5 * time.Second
)

// setTime is the body of a command about the time. Each action can be repeated without harm.
type setTime struct {
	Action string `json:"action"`
	To     int64  `json:"to,omitempty"`
}

// The actions of setTime.
const (
	timeAdvance = "advance" // go forward to To, unless the log is nearly there
	timeRewind  = "rewind"  // go back to To, unless the log is nearly there
	timeMend    = "mend"    // let more tasks and states follow the last rewind
	timeConfirm = "confirm" // end the hold after a jump
	timeSkip    = "skip"    // move a manual clock forward to To
)

// openClock reads what the store knows about the log's time.
func (r *Replica) openClock(o *Options) error {
	if r.node = o.Clock; r.node == nil {
		r.node = clock.Alone(nil)
	}
	last, state, err := readClock(r.Store.Reader, r.node.IsManual())
	if err != nil {
		return fmt.Errorf("open data directory %q: %w", o.Dir, err)
	}
	r.Clock = clock.NewLog(r.node, last, state)
	return nil
}

// timeOf returns the time of an entry, given its stamp.
func (r *Replica) timeOf(e logentry.Entry) int64 {
	if r.untrusted {
		return e.Time // the members of a ledger agree on it
	}
	last, state := r.Clock.State()
	return max(e.Time+state.Offset, last)
}

// arrive brings the replica to the time of an entry, before its command is applied.
func (r *Replica) arrive(a *engine.Applier, e logentry.Entry) error {
	last, state := r.Clock.State()
	if last != 0 && e.Time-last > clock.GapMax.Milliseconds() {
		return r.jump(a, e, last)
	}
	a.KeepExpired = state.Jump.Holds(e.Time)
	r.Clock.Applied(e.Time, state)
	return nil
}

// jump begins a hold, because the time has jumped to the entry's.
func (r *Replica) jump(a *engine.Applier, e logentry.Entry, from int64) error {
	_, state := r.Clock.State()
	state.Jump = state.Jump.Then(from, e.Time)
	r.logger.Warn("the time has jumped, by a pause or a wrong clock: nothing that has expired is deleted for a while. "+
		"If the clock is wrong, correct it. If it is right, vectord clock confirm ends the wait",
		"from", api.Timestamp(from), "to", api.Timestamp(e.Time), "until", api.Timestamp(state.Jump.Until))
	if r.Scheduler != nil { // first, so that the scheduler never reads the new time without the hold
		r.Scheduler.Jump(a.Batch(), e, state.Jump)
	}
	return r.saveTime(a, e, state)
}

func (r *Replica) saveTime(a *engine.Applier, e logentry.Entry, state clock.State) error {
	a.KeepExpired = state.Jump.Holds(e.Time)
	r.Clock.Applied(e.Time, state)
	return a.SetTime(e.Time, state)
}

// setTime applies a command of the kind KindSetTime. The result says whether the command has ended
// a hold or taken the time back.
func (r *Replica) setTime(a *engine.Applier, e logentry.Entry, body []byte) (changed bool, err error) {
	var c setTime
	if err := json.Unmarshal(body, &c); err != nil {
		return false, err
	}
	_, state := r.Clock.State()
	from, tolerance := e.Time, clock.Tolerance.Milliseconds()
	switch c.Action {
	case timeAdvance:
		if c.To-from <= tolerance {
			return false, nil
		}
		e.Time = c.To
		return false, r.jump(a, e, from)
	case timeRewind:
		if from-c.To <= tolerance {
			return false, nil
		}
		e.Time = c.To
		return true, r.rewind(a, e, from)
	case timeSkip:
		return false, r.skip(a, e, c.To)
	case timeMend:
		if state.Rewound == 0 {
			return false, nil
		}
		if more, err := r.Scheduler.Mend(a.Batch(), e, state.Rewound); more || err != nil {
			return false, err
		}
		state.Rewound = 0
		return false, r.saveTime(a, e, state)
	case timeConfirm:
		held := state.Jump.Holds(e.Time)
		state.Jump = clock.Jump{}
		if r.Scheduler != nil {
			r.Scheduler.Confirm()
		}
		return held, r.saveTime(a, e, state)
	}
	return false, fmt.Errorf("unknown action %q for the time: a newer vectord wrote it", c.Action)
}

// rewind takes the log back to the time of the entry.
func (r *Replica) rewind(a *engine.Applier, e logentry.Entry, from int64) error {
	r.logger.Warn("the time of the log goes back", "from", api.Timestamp(from), "to", api.Timestamp(e.Time))
	_, state := r.Clock.State()
	state.Offset -= from - e.Time
	state.Jump = state.Jump.Back(e.Time)
	if r.Scheduler != nil {
		state.Rewound += from - e.Time
	}
	err := r.saveTime(a, e, state) // first, so that the scheduler does not read the old time again
	if r.Scheduler != nil {
		r.Scheduler.Rewind(a.Batch(), e, from, state.Jump)
	}
	return err
}

// takeTime lets this node's clock stamp the entries.
func (r *Replica) takeTime() {
	r.node.Await(r.stop)
	r.Clock.Lead(true)
}

// beginTime corrects the log's time before a new leader acts on it.
func (r *Replica) beginTime() {
	ctx, cancel := context.WithTimeout(r.stop, firstStampTimeout)
	defer cancel()
	_ = r.correctTime(ctx) // keepTime tries again
}

// keepTime is the leader's service that corrects the log's time.
func (r *Replica) keepTime(term context.Context) {
	warned := false
	for range service.Ticks(term, timeCheckInterval) {
		if r.correctTime(term) != nil {
			continue
		}
		ahead := r.ahead()
		if ahead > clock.Tolerance && !warned {
			r.logger.Warn("the time of the log is in the future, so delays and deadlines end too early. "+
				"If the clock is wrong, correct it. If it is right, run vectord clock repair", "ahead", ahead.Round(time.Second))
		}
		warned = ahead > clock.Tolerance
	}
}

// ahead returns how far the log's time is in the future, or 0 if the node does not know the time.
func (r *Replica) ahead() time.Duration {
	if !r.node.Agreed() {
		return 0
	}
	return max(r.Clock.Ahead(), 0)
}

// correctTime proposes what the log's time needs now, if anything.
func (r *Replica) correctTime(ctx context.Context) (err error) {
	last, state := r.Clock.State()
	node, log := r.node.Now().UnixMilli(), r.Clock.Now()
	switch {
	case r.node.Agreed() && state.Jump.Undone(node, log):
		_, err = r.proposeTime(ctx, timeRewind)
	case node-log > clock.Tolerance.Milliseconds(), last != 0 && log-last > clock.Heartbeat.Milliseconds():
		_, err = r.proposeTime(ctx, timeAdvance)
	}
	if err != nil {
		return err
	}
	return r.mend(ctx)
}

// mend returns when all tasks and states have followed the last rewind.
func (r *Replica) mend(ctx context.Context) error {
	for {
		if _, state := r.Clock.State(); state.Rewound == 0 {
			return nil
		}
		if _, err := r.proposeTime(ctx, timeMend); err != nil {
			return err
		}
	}
}

func (r *Replica) proposeTime(ctx context.Context, action string) (changed bool, err error) {
	value, err := r.DB.ProposeTime(ctx, setTime{action, r.node.Now().UnixMilli()})
	return value == true, err
}

// RepairTime takes the log back to the node's time if the log is in the future, and reports whether
// it has done so. This node need not lead.
func (r *Replica) RepairTime(ctx context.Context) (changed bool, err error) {
	if !r.node.Agreed() {
		return false, api.Errorf(api.KindClosed, "this node does not know the time, because no majority has answered it")
	}
	if r.ahead() > clock.Tolerance {
		if changed, err = r.proposeTime(ctx, timeRewind); err != nil {
			return false, err
		}
	}
	return changed, r.mend(ctx)
}

// ConfirmTime ends the hold after a jump, and reports whether there was one. This node need not
// lead.
func (r *Replica) ConfirmTime(ctx context.Context) (changed bool, err error) {
	if r.Clock.Hold() == 0 {
		return false, nil
	}
	return r.proposeTime(ctx, timeConfirm)
}

func (r *Replica) measureTime(metrics prometheus.Registerer) {
	metrics.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "vectord_log_time_ahead_seconds",
			Help: "How far the time of the log is in the future."},
			func() float64 { return r.ahead().Seconds() }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "vectord_log_time_hold_seconds",
			Help: "How much longer the log keeps expired data, because its time has jumped."},
			func() float64 { return r.Clock.Hold().Seconds() }))
}
