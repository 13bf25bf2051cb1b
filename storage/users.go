package storage

import (
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// ErrClosed is returned by all methods of a Store once Close was called, and by its batches and new
// snapshots.
var ErrClosed = api.Errorf(api.KindClosed, "the store is closed")

// users counts the running calls and the open snapshots of a Store, so that it closes after the
// last of them. Pebble panics if it is used during or after its Close. And no caller can rule that
// out: a request may still be reading when its node stops, or when its shard moves away.
//
// Each method of a Store, a Reader or a Batch enters before it uses the database or the directory.
// TestClosedStoreRefusesEveryMethod finds a method that does not. A nil *users admits everybody.
type users struct {
	count atomic.Int64  // includes closingBit
	none  chan struct{} // gets a value when the last user leaves a closing store
}

const closingBit = 1 << 62

func newUsers() *users { return &users{none: make(chan struct{}, 1)} }

// enter returns ErrClosed, or keeps the store open until leave is called. It never waits, so a user
// may enter again.
func (u *users) enter() error {
	if u != nil && u.count.Add(1) >= closingBit {
		u.leave()
		return ErrClosed
	}
	return nil
}

func (u *users) leave() {
	if u != nil && u.count.Add(-1) == closingBit {
		select {
		case u.none <- struct{}{}:
		default:
		}
	}
}

// close refuses further users and waits for the present ones. A second call returns ErrClosed.
func (u *users) close() error {
	switch count := u.count.Or(closingBit); {
	case count >= closingBit:
		return ErrClosed
	case count > 0:
		<-u.none
	}
	return nil
}
