package replica

import (
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/storage"
)

// A log has either a manual clock or a real one, from its first entry on. With a manual clock, a
// request could expire real data. With a real clock, the data of a test would be in the future.

// CheckClock returns an error if a clock of the other kind has written the rows.
func CheckClock(rows storage.Reader, manual bool) error {
	_, _, err := readClock(rows, manual)
	return err
}

// readClock returns the time of the last entry, or 0 if there is none, and the state of the clock.
func readClock(rows storage.Reader, manual bool) (lastMillis int64, state clock.State, err error) {
	last, err := rows.LastApplied()
	if err != nil {
		return 0, state, err
	}
	if err := engine.ReadTime(rows, &state); err != nil {
		return 0, state, fmt.Errorf("read the time of the log: %w", err)
	}

	switch {
	case manual && !state.Manual && last.Time != 0:
		err = api.Errorf(api.KindConflict, "a real clock has written these data, so they cannot get a manual one: use an empty directory")
	case !manual && state.Manual:
		err = api.Errorf(api.KindConflict, "a test has written these data with a manual clock, so they open only with one (--manual-clock)")
	}
	return last.Time, state, err
}

// SkipTo moves a manual clock forward to a time. No hold follows, because the time is not in doubt.
func (r *Replica) SkipTo(ctx context.Context, millis int64) error {
	if !r.node.IsManual() {
		return api.Errorf(api.KindUnsupported, "the clock is not manual")
	}
	_, err := r.DB.ProposeTime(ctx, setTime{timeSkip, millis})
	return err
}

// skip applies the action timeSkip.
func (r *Replica) skip(a *engine.Applier, e logentry.Entry, to int64) error {
	from := e.Time
	e.Time = max(from, to)
	return r.Scheduler.Skip(a.Batch(), e, from, func() error { return r.saveTime(a, e, clock.State{Manual: true}) })
}
