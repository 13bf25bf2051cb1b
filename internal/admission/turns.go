package admission

import "context"

// Turns shares the permits of resources among clients, such as tenants. K names a resource. Only
// one request of each client has a permit of a resource or waits for one, and the client's other
// requests wait behind it. So a client with a single request waits for at most one request of each
// other client.
//
// The zero value has one permit for each resource. The methods are safe for concurrent use.
type Turns[K comparable] struct {
	clients Locks[clientOf[K]]
	permits Locks[K]
}

type clientOf[K comparable] struct {
	resource K
	client   string
}

// NewTurns returns Turns with a positive number of permits for each resource.
func NewTurns[K comparable](permits int) *Turns[K] {
	return &Turns[K]{permits: Locks[K]{moreHolders: permits - 1}}
}

// Enter waits for a permit, which the caller returns with leave. If ctx ends while Enter waits, the
// error is its cause.
func (t *Turns[K]) Enter(ctx context.Context, resource K, client string) (leave func(), err error) {
	unlockClient, err := t.clients.Lock(ctx, clientOf[K]{resource, client})
	if err != nil {
		return nil, context.Cause(ctx)
	}

	returnPermit, err := t.permits.Lock(ctx, resource)
	if err != nil {
		unlockClient()
		return nil, context.Cause(ctx)
	}

	return func() {
		returnPermit()
		unlockClient()
	}, nil
}

// Idle reports whether no request has a permit or waits for one.
func (t *Turns[K]) Idle() bool { return t.clients.Len()+t.permits.Len() == 0 }
