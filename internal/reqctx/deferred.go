package reqctx

import "context"

// A DeferredCheck makes sure that a node of a cluster had the latest settings when a request began.
// A request with such a check has begun without asking the leader, so all other data may be old.
type DeferredCheck interface {
	// Run makes the check now, unless it has a result. After an error, the request must end.
	Run(ctx context.Context) error
	// Start calls Run in the background.
	Start(ctx context.Context)
	// HasData reports whether all data are as current as the settings.
	HasData() bool
}

type deferredCheckKey struct{}

// WithDeferredCheck returns a context for a request with a deferred check, or with none if c is
// nil.
func WithDeferredCheck(ctx context.Context, c DeferredCheck) context.Context {
	return context.WithValue(ctx, deferredCheckKey{}, c)
}

// DeferredCheckOf returns the check that WithDeferredCheck has stored, or nil.
func DeferredCheckOf(ctx context.Context) DeferredCheck {
	c, _ := ctx.Value(deferredCheckKey{}).(DeferredCheck)
	return c
}

// RunDeferredCheck runs the check of a request, if it has one.
func RunDeferredCheck(ctx context.Context) error {
	if c := DeferredCheckOf(ctx); c != nil {
		return c.Run(ctx)
	}
	return nil
}

// StartDeferredCheck begins the check of a request, if it has one, and does not wait for it.
func StartDeferredCheck(ctx context.Context) {
	if c := DeferredCheckOf(ctx); c != nil {
		c.Start(ctx)
	}
}

// CatchUp returns once this node has the data that a request must see. Code that may run with a
// deferred check calls it before it reads points.
func CatchUp(ctx context.Context) error {
	if c := DeferredCheckOf(ctx); c != nil && !c.HasData() {
		return c.Run(ctx)
	}
	return nil
}
