package transfer

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// PollInterval is how often an import asks whether the server has finished its work.
	PollInterval = 100 * time.Millisecond

	// BlockedWaitMax is how long an import waits while that work is blocked. The server may free
	// memory or retry in that time, but it may also need an operator.
	BlockedWaitMax = time.Minute

	// pendingPollInterval is how often AfterPendingWrites asks whether the writes have ended.
	pendingPollInterval = 200 * time.Millisecond
)

// AfterPendingWrites returns the info of a collection once the writes by filter that are pending
// now have ended. An earlier export would have only a part of them.
func AfterPendingWrites(ctx context.Context, stderr io.Writer, read func() (api.CollectionInfo, error)) (api.CollectionInfo, error) {
	info, err := read()
	awaited := info.PendingWrites
	if len(awaited) > 0 {
		fmt.Fprintf(stderr, "waiting for %s by filter; pending_writes in the collection's info shows the progress\n",
			terminal.Counted(len(awaited), "write"))
	}
	isAwaited := func(w api.PendingWrite) bool {
		return slices.ContainsFunc(awaited, func(a api.PendingWrite) bool {
			return a.OperationID == w.OperationID && a.AcceptedAt == w.AcceptedAt
		})
	}
	for err == nil && slices.ContainsFunc(info.PendingWrites, isAwaited) {
		if service.Sleep(ctx, pendingPollInterval) != nil {
			return info, ctx.Err()
		}
		info, err = read()
	}
	return info, err
}
