package admission

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// awaitTimeMax limits Await, also if the context has no deadline.
const awaitTimeMax = 5 * time.Minute

// awaitBackoff is the time between two attempts of Await.
var awaitBackoff = service.Backoff{First: 3 * time.Millisecond, Max: 150 * time.Millisecond}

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

	for failures := 1; api.KindOf(err) == api.KindOverloaded; failures++ {
		if service.Sleep(ctx, awaitBackoff.After(failures)) != nil {
			break
		}
		err = take()
	}
	return err
}
