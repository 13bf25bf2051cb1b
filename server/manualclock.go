package server

import (
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// manualClockAPI serves the routes of a server for tests.
type manualClockAPI struct {
	clock api.ManualClock // nil: the routes refuse
}

func (a *manualClockAPI) routes() []route {
	manual := func(h handler) handler {
		return offeredIf(a.clock != nil, "this server has a real clock: only a start with --manual-clock gives a manual one", h)
	}
	return []route{
		{"GET", "/clock", permissionRead, scopeServer, manual(a.now)},
		{"POST", "/clock/advance", permissionManage, scopeServer, manual(takes(optional(rest.ReadOwn[rest.AdvanceClock]), a.advance))},
		{"POST", "/clock/crash-test", permissionManage, scopeServer, manual(takes(rest.ReadOwn[rest.CrashTest], a.crashTest))},
	}
}

func (a *manualClockAPI) now(r *request) error { return r.reply(clockTime(a.clock.Now()), nil) }

func (a *manualClockAPI) advance(r *request, b rest.AdvanceClock) error {
	ctx, done, err := r.waitLonger(b.Timeout())
	if err != nil {
		return err
	}
	defer done()

	now, err := a.clock.Advance(ctx, time.Duration(b.ByMS)*time.Millisecond)
	return r.reply(clockTime(now), r.orShutdown(err))
}

func (a *manualClockAPI) crashTest(r *request, b rest.CrashTest) error {
	ctx, done, err := r.waitLonger(b.Timeout())
	if err != nil {
		return err
	}
	defer done()

	progress, err := a.clock.ContinueCrashTest(ctx, b.CrashTest)
	return r.reply(progress, r.orShutdown(err))
}

func clockTime(t time.Time) rest.ClockTime { return rest.ClockTime{Now: api.Timestamp(t.UnixMilli())} }
