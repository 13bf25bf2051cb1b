package transfer

import (
	"context"
	"fmt"
	"io"
	"time"

	"golang.org/x/time/rate"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// Attempts lets an import survive a restart of the server: the backoffs between the attempts add
	// up to ten seconds.
	Attempts = 12

	// retryNoteInterval is the shortest time between two notes. A busy server makes many requests
	// retry at once.
	retryNoteInterval = 5 * time.Second
)

// ShowRetries returns a context whose requests write to notes why they are repeated. They do so
// from their own goroutines.
func ShowRetries(ctx context.Context, notes io.Writer) context.Context {
	sometimes, bar := &rate.Sometimes{Interval: retryNoteInterval}, terminal.NewProgress(notes)
	return client.OnRetry(ctx, func(err error) {
		sometimes.Do(func() {
			bar.Clear()
			fmt.Fprintf(notes, "retrying %s\n", terminal.Printable(err.Error()))
		})
	})
}
