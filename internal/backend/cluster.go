package backend

import "context"

// Consistency lets a request on a node of a cluster see all writes that were acknowledged before
// it.
type Consistency interface {
	// Current returns when this node has applied these writes. It fails with CodeNotLeader if no
	// leader confirms that.
	Current(ctx context.Context) error
	// Try runs a request with a reqctx.DeferredCheck instead of Current, which may save a round trip.
	// If done is false, the request has had no effect, and must run again after Current.
	Try(ctx context.Context, request func(context.Context) error) (done bool, err error)
}

// RunCurrent runs a request that writes or searches points, so that it sees all acknowledged
// writes. It may call the request twice. c is nil on a server that is in no cluster.
func RunCurrent(ctx context.Context, c Consistency, request func(context.Context) error) error {
	if c == nil {
		return request(ctx)
	}
	if done, err := c.Try(ctx, request); done {
		return err
	}

	if err := c.Current(ctx); err != nil {
		return err
	}
	return request(ctx)
}
