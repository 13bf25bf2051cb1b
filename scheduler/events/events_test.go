package events

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord"
)

// TestFollow follows one queue from several events on, and waits for new ones.
func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		l := New(&mu)
		add := func(id uint64, queues ...string) {
			mu.Lock()
			defer mu.Unlock()
			for _, queue := range queues {
				l.Add(vectord.TaskEvent{ID: id, Type: "queued", Queue: queue})
			}
			l.Announce()
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		var all, later []uint64
		follow := func(got *[]uint64, after uint64) {
			ended <- l.Follow(ctx, "q", vectord.TaskID{}, after, func(e vectord.TaskEvent) error {
				*got = append(*got, e.ID)
				return nil
			})
		}
		go follow(&all, 0)
		synctest.Wait()
		add(10, "q", "other", "q")
		go follow(&later, 10)
		synctest.Wait()
		add(20, append(make([]string, 2*atOnce), "q")...)
		synctest.Wait()
		cancel()
		if err := errors.Join(<-ended, <-ended); err != nil {
			t.Error(err)
		}
		if !slices.Equal(all, []uint64{10, 12, 20 + 2*atOnce}) || !slices.Equal(later, all[1:]) {
			t.Errorf("all: %v, later: %v", all, later)
		}
	})
}

// TestDropped checks that nobody misses events silently.
func TestDropped(t *testing.T) {
	l := New(new(sync.Mutex))
	for range kept + 5 {
		l.Add(vectord.TaskEvent{Type: "queued"})
	}
	stop := errors.New("stop")
	f := func(after, first uint64, code vectord.Code) {
		t.Helper()
		var got uint64
		err := l.Follow(t.Context(), "", vectord.TaskID{}, after, func(e vectord.TaskEvent) error {
			got = e.ID
			return stop
		})
		if got != first || vectord.CodeOf(err) != code || code == "" && !errors.Is(err, stop) {
			t.Errorf("after %d: event %d (%v), want %d", after, got, err, first)
		}
	}
	f(4, 0, vectord.CodeEventsCompacted)
	f(5, 6, "")
	f(kept+4, kept+5, "")
	f(kept+6, 0, vectord.CodeEventsCompacted) // an id from another log
}
