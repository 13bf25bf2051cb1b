package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	// watchInterval is the time between two checks by the method watch.
	watchInterval = 500 * time.Millisecond
	// diskTimeout is how long a leader may wait for its disk. A leader whose disk hangs still
	// sends heartbeats, so no other node would ever take over (hashicorp/raft issue 503). After
	// diskTimeout, the leader hands over leadership as soon as the disk answers again. If the disk
	// hangs for twice diskTimeout, the process ends.
	diskTimeout = 5 * time.Second
)

// watch is the goroutine that checks the disk and the size of the log, and gives votes to members
// that have caught up.
func (g *Group) watch(outgoing *retryTransport) {
	defer g.work.Done()
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	keptUp := map[raft.ServerID]bool{}
	var busy atomic.Bool    // taking a snapshot
	var handing atomic.Bool // handing over leadership
	var after uint64        // size of the log after the last snapshot
	outdated := true        // the newest snapshot may be from a time with one voter
	for {
		select {
		case <-g.closing:
			return
		case <-tick.C:
		}
		g.checkDisk(&handing)
		g.leader.setRoundTrip(outgoing.longestRoundTrip(g.o.Heartbeat))
		g.promote(keptUp)
		if g.logs.catchUps.prune(g.isFollower) {
			after = 0 // the entries that were kept now count towards the next snapshot
		}
		bytes := g.o.Logs.Bytes()
		after = min(after, bytes)
		renew, doubted := false, g.snapshots.doubted.Load()
		if servers, err := g.servers(); outdated && err == nil && len(voters(servers)) > 1 {
			outdated = g.outdatedMembers()
			renew = outdated
		}
		due := bytes-after > g.o.SnapshotLogBytes || renew || doubted
		if due && !g.machine.repeats() && busy.CompareAndSwap(false, true) {
			after = bytes
			g.work.Go(func() {
				defer busy.Store(false)
				if err := g.newSnapshot(doubted); err != nil {
					g.o.Logger.Warn("no snapshot was taken", "err", err)
				}
			})
		}
	}
}

// Checked is a State that can check itself for damage.
type Checked interface {
	Check(ctx context.Context) error
}

// newSnapshot takes a snapshot. If doubted is true, the previous snapshot may be damaged. Then
// newSnapshot also checks the state for damage, because state and snapshot share most files.
func (g *Group) newSnapshot(doubted bool) error {
	if !doubted {
		return g.Snapshot()
	}
	ctx, cancel := context.WithTimeout(context.Background(), g.o.LeaderWait)
	defer cancel()
	if _, err := g.Barrier(ctx); err != nil { // Raft takes no snapshot without a new entry
		return err
	}
	if err := g.Snapshot(); err != nil {
		return err
	}
	g.snapshots.doubted.Store(false)
	if c, ok := g.machine.state.(Checked); ok {
		return c.Check(context.Background())
	}
	return nil
}

func (g *Group) checkDisk(handing *atomic.Bool) {
	g.logs.look()
	waited := g.logs.waited()
	switch {
	case waited > 2*diskTimeout:
		g.fail(fmt.Errorf("the disk has not taken a write of the log for %v", waited))
	case waited > diskTimeout && g.raft.State() == raft.Leader && handing.CompareAndSwap(false, true):
		g.o.Logger.Error("the disk hangs, leadership is handed over when it answers", "waited", waited)
		g.work.Go(func() { // Raft does nothing else while it writes to its log, so this waits for the disk
			defer handing.Store(false)
			g.handOver()
		})
	}
}

// watchedLogs measures how long the disk has been busy with a write. A write that fails is fatal,
// because the content of the disk is then unknown. Trying again is no remedy: fsync reports an
// error only once, so the next fsync may succeed although data is lost.
type watchedLogs struct {
	LogStore
	since     atomic.Int64 // when the write began, in nanoseconds since the Unix epoch; 0: there is none
	seen      int64        // when the write that the last call of look saw began; 0: there was none
	busy      atomic.Int64 // how long this write has lasted, as counted by look, in nanoseconds
	failed    func(error)
	snapshots *snapshotStore
	catchUps  *catchUps
	applied   func() uint64      // returns the index of the last logentry.Entry in the state
	reached   func() uint64      // returns Raft's index of the last entry that was applied or restored
	diverged  func(first uint64) // called when a leader replaces applied entries, from first on
}

// GetLog implements raft.LogStore. The log may lack the last entry of the newest snapshot. GetLog
// then returns an entry without content. hashicorp/raft needs only the entry's term, to check that
// the next entries from a leader continue this log. Without that term, a follower whose log begins
// with the next entry would refuse everything that its leader sends, and the leader would send
// snapshots forever.
//
// The empty entry is never sent to a follower: to send an entry, Raft needs the one before it, and
// the log lacks that one too. Only the entry with index 1 has none before it, and BootstrapWith
// never gives a snapshot that index.
//
// A snapshot that is stored but waits for Options.Reopen does not count. Raft does not know it, and
// would panic when it applies the log from its beginning.
func (w *watchedLogs) GetLog(index uint64, l *raft.Log) error {
	err := w.LogStore.GetLog(index, l)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		w.failed(fmt.Errorf("read entry %d: %w", index, err)) // Raft would panic
	}
	if !errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	newest, ok, snapshotErr := w.snapshots.newest()
	switch {
	case snapshotErr != nil:
		return snapshotErr
	case !ok || newest.Index != index || w.reached() < index:
		return err
	}
	*l = raft.Log{Index: newest.Index, Term: newest.Term, Type: raft.LogNoop}
	return nil
}

// StoreLog implements raft.LogStore.
func (w *watchedLogs) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (w *watchedLogs) StoreLogs(logs []*raft.Log) error {
	w.since.Store(time.Now().UnixNano())
	defer w.since.Store(0)
	err := w.LogStore.StoreLogs(logs)
	if err != nil {
		w.failed(fmt.Errorf("write to it: %w", err))
	}
	return err
}

// look checks whether the disk is still busy with the same write as at the last call. Only the
// method watch calls it. Time is counted in calls and not by the clock: otherwise a disk would seem
// to hang if the machine was suspended during a write.
func (w *watchedLogs) look() {
	since := w.since.Load()
	if since == 0 || since != w.seen {
		w.seen = since
		w.busy.Store(0)
		return
	}
	w.busy.Add(int64(watchInterval))
}

// waited returns how long the disk has been busy with one write, as of the last call of look.
func (w *watchedLogs) waited() time.Duration { return time.Duration(w.busy.Load()) }

// RaftLogger forwards what hashicorp/raft logs to a slog.Logger, at lower levels.
func RaftLogger(to *slog.Logger) hclog.Logger { return logAdapter{hclog.NewNullLogger(), to} }

type logAdapter struct {
	hclog.Logger // for the methods that raft does not call
	to           *slog.Logger
}

func (a logAdapter) Trace(string, ...any) {}

// Debug implements hclog.Logger.
func (a logAdapter) Debug(string, ...any) {}

// Info implements hclog.Logger.
func (a logAdapter) Info(text string, args ...any) { a.log(slog.LevelDebug, text, args) }

// Warn implements hclog.Logger.
func (a logAdapter) Warn(text string, args ...any) { a.log(slog.LevelDebug, text, args) }

// Error implements hclog.Logger. Raft logs an error for each attempt to reach a node that is down.
func (a logAdapter) Error(text string, args ...any) { a.log(slog.LevelInfo, text, args) }

func (a logAdapter) log(level slog.Level, text string, args []any) {
	a.to.Log(context.Background(), level, "raft: "+text, args...)
}
