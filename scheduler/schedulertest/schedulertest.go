// Package schedulertest runs a real scheduler for tests that need no other part of a node.
package schedulertest

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/replication"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// diskBytes is the capacity of the disk, which is in memory.
const diskBytes = 1 << 40

// Start returns a scheduler that leads, and keeps its rows in memory. It is closed when the test
// ends. Without o.Points, completions cannot write points or memories.
func Start(tb testing.TB, o scheduler.Options) *scheduler.Scheduler {
	tb.Helper()
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}

	store, err := storage.Open(storage.Options{Dir: "data", FS: storagetest.SmallDisk(diskBytes), Logger: o.Logger,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		tb.Fatal(err)
	}
	s, err := scheduler.Open(store, o)
	if err != nil {
		tb.Fatal(errors.Join(err, store.Close()))
	}

	now := func() time.Time { return s.Now().Time() }
	log := replication.NewStandalone(applier{s, store}, 0, 0,
		replication.StandaloneOptions{Now: now, QueueBytes: scheduler.LogQueueBytes})
	s.Start(onlyGroup{log})

	tb.Cleanup(func() {
		s.Interrupt()
		if err := errors.Join(log.Close(), s.Close(), store.Close()); err != nil {
			tb.Errorf("close the scheduler: %v", err)
		}
	})
	return s
}

// onlyGroup is a log that has no commands of an engine.
type onlyGroup struct{ *replication.Standalone }

// Propose implements scheduler.Log.
func (l onlyGroup) Propose(ctx context.Context, command []byte) (logentry.Result, error) {
	return l.Standalone.Propose(ctx, 0, command)
}

type applier struct {
	scheduler *scheduler.Scheduler
	store     *storage.Store
}

// Apply implements replication.Applier.
func (a applier) Apply(entries []logentry.Entry) (results []logentry.Result, durable func() error, err error) {
	dropPoints := func([]byte) (refusal, err error) { return nil, nil }

	b := a.store.NewBatch()
	for _, e := range entries {
		value, refusal, err := a.scheduler.Apply(b, e, e.Command, dropPoints)
		if err != nil {
			return nil, nil, err
		}
		results = append(results, logentry.Result{Index: e.Index, Value: value, Err: refusal})
	}
	if err := b.CommitUnsynced(); err != nil {
		return nil, nil, err
	}

	announce := a.scheduler.Committed()
	return results, func() error {
		announce()
		return nil
	}, nil
}
