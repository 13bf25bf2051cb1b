package admission

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// The time between two attempts of Await doubles from awaitBackoffMin to awaitBackoffMax.
	awaitBackoffMin = 2 * time.Millisecond
	awaitBackoffMax = 100 * time.Millisecond

	// awaitTimeMax limits Await, also if the context has no deadline.
	awaitTimeMax = 5 * time.Minute
)

// Await makes a request wait for something that other requests will soon return, such as memory. It
// calls take until the result is no error of KindOverloaded. Such an error must mean that take has
// changed nothing.
//
// The request needs time for its own work too. So Await gives up after half of the time until the
// deadline of ctx, and returns the last refusal.
func Await(ctx context.Context, take func() error) error {
	err := take()
	if api.KindOf(err) != api.KindOverloaded {
		return err
	}

	patience := awaitTimeMax
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	for backoff := awaitBackoffMin; api.KindOf(err) == api.KindOverloaded; backoff = min(2*backoff, awaitBackoffMax) {
		if service.Sleep(ctx, backoff/2+rand.N(backoff)) != nil {
			break
		}
		err = take()
	}
	return err
}
