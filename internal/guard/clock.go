package guard

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
)

// ManualClock returns c behind the Guard.
func (g *Guard) ManualClock(c api.ManualClock) api.ManualClock { return manualClock{g, c} }

type manualClock struct {
	g *Guard
	c api.ManualClock
}

func (m manualClock) Now() time.Time { return m.c.Now() }

func (m manualClock) Advance(ctx context.Context, d time.Duration) (time.Time, error) {
	return call(ctx, m.g, func(ctx context.Context) (time.Time, error) { return m.c.Advance(ctx, d) })
}

func (m manualClock) ContinueCrashTest(ctx context.Context, t api.CrashTest) (api.CrashTestProgress, error) {
	return call(ctx, m.g, func(ctx context.Context) (api.CrashTestProgress, error) { return m.c.ContinueCrashTest(ctx, t) }, &t)
}
