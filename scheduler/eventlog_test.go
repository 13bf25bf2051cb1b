package scheduler

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
)

// TestFollowersGetTheirEvents follows one queue from several events on, and waits for new ones.
func TestFollowersGetTheirEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		l := newEventLog(&mu)
		add := func(id uint64, queues ...string) {
			mu.Lock()
			defer mu.Unlock()
			for _, queue := range queues {
				l.add(api.TaskEvent{ID: id, Type: "queued", Queue: queue})
			}
			l.announce()
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		var all, later []uint64
		follow := func(got *[]uint64, after uint64) {
			ended <- l.follow(ctx, api.EventSource{Queue: "q", After: after}, nil, func(e api.TaskEvent) error {
				*got = append(*got, e.ID)
				return nil
			})
		}
		go follow(&all, 0)
		synctest.Wait()
		add(10, "q", "other", "q")
		go follow(&later, 10)
		synctest.Wait()
		add(20, append(make([]string, 2*eventsAtOnce), "q")...)
		synctest.Wait()
		cancel()
		if err := errors.Join(<-ended, <-ended); err != nil {
			t.Error(err)
		}
		if !slices.Equal(all, []uint64{10, 12, 20 + 2*eventsAtOnce}) || !slices.Equal(later, all[1:]) {
			t.Errorf("all: %v, later: %v", all, later)
		}
	})
}

// TestDroppedEventsAreReported checks that nobody misses events silently.
func TestDroppedEventsAreReported(t *testing.T) {
	l := newEventLog(new(sync.Mutex))
	for range eventsKept + 5 {
		l.add(api.TaskEvent{Type: "queued"})
	}
	stop := errors.New("stop")
	f := func(after, first uint64, code api.Code) {
		t.Helper()
		var got uint64
		err := l.follow(t.Context(), api.EventSource{After: after}, nil, func(e api.TaskEvent) error {
			got = e.ID
			return stop
		})
		if got != first || api.CodeOf(err) != code || code == "" && !errors.Is(err, stop) {
			t.Errorf("after %d: event %d (%v), want %d", after, got, err, first)
		}
	}
	f(4, 0, api.CodeEventsCompacted)
	f(5, 6, "")
	f(eventsKept+4, eventsKept+5, "")
	f(eventsKept+6, 0, api.CodeEventsCompacted) // an id from another log
}
