package engine

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// The number of pending writes is limited, because every later write tests their filters. A write
// that finds no room waits for it. The tenants of a collection take turns, and only the write whose
// turn it is proposes its command. So thousands of waiting writes do not fill the log with
// refusals.

const (
	// pendingMax and pendingBytesMax bound the pending writes of all collections of a DB, which
	// stay in memory.
	pendingMax      = 256
	pendingBytesMax = 64 << 20

	// roomBackoff is how long a write waits if another one has taken the room that it saw.
	roomBackoff = 50 * time.Millisecond
)

// hasRoom reports whether a collection may have another pending write of so many bytes.
func hasRoom(all []pendingWrite, collection uint32, bytes int) bool {
	own := 0
	for i := range all {
		bytes += all[i].bytes
		if all[i].collection == collection {
			own++
		}
	}

	fitsInMemory := len(all) == 0 || bytes <= pendingBytesMax
	return own < api.MaxPendingWrites && len(all) < pendingMax && fitsInMemory
}

// errNoRoom returns the refusal of a command for which hasRoom is false.
func errNoRoom() error {
	return &api.Error{Kind: api.KindOverloaded, RetryAfter: pendingBackoff,
		Text: "too many writes by filter continue in the background"}
}

// errNoRoomInTime returns the error for a request that has ended while it waited for room. Other
// shards may have accepted their parts of the request, so it must not look like a refusal.
func errNoRoomInTime() error {
	return api.Errorf(api.KindTimeout,
		"the write by filter has waited in vain for earlier ones to end: repeat it with a longer timeout")
}

// whenThereIsRoom calls propose when a collection has room for another pending write, and again
// while propose returns an error of KindOverloaded. It gives up when ctx ends.
func (db *DB) whenThereIsRoom(ctx context.Context, collection uint32, propose func() error) error {
	leave, err := db.pending.turns.Enter(ctx, collection, reqctx.Tenant(ctx))
	if err != nil {
		return errNoRoomInTime()
	}
	defer leave()

	for {
		if err := db.awaitRoom(ctx, collection); err != nil {
			return err
		}
		if err := propose(); api.KindOf(err) != api.KindOverloaded {
			return err
		}
		if service.Sleep(ctx, roomBackoff) != nil {
			return errNoRoomInTime()
		}
	}
}

// awaitRoom waits until the committed writes leave room for one of a collection.
func (db *DB) awaitRoom(ctx context.Context, collection uint32) error {
	for {
		changed := db.pending.changes.next()
		if hasRoom(db.pending.committed(), collection, 0) {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return errNoRoomInTime()
		case <-db.stop.Done():
			return api.Errorf(api.KindClosed, "the server is shutting down")
		}
	}
}
