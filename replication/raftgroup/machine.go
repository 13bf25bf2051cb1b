package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
)

// machine passes committed entries from Raft to the state. Raft calls its exported methods from one
// goroutine.
type machine struct {
	g       *Group
	state   State
	time    int64 // of the last logentry.Entry
	term    uint64
	logHash logentry.LogHash // up to the last logentry.Entry
	asked   atomic.Bool      // Reopen was called for a snapshot

	mu      sync.Mutex
	index   uint64                  // of the last logentry.Entry in the state
	last    uint64                  // Raft's index of the last entry that was applied here, with or without effect
	changed chan struct{}           // closed and replaced when one of the two indexes above rises
	recent  [logHashesKept]position // by index modulo logHashesKept
}

var _ raft.BatchingFSM = (*machine)(nil)

// applied is the result of an operation that this process proposed.
type applied struct {
	number uint64
	result logentry.Result
}

func newMachine(g *Group, state State, index uint64, time int64, last uint64) *machine {
	return &machine{g: g, state: state, index: index, time: time, last: last, changed: make(chan struct{})}
}

// Apply implements raft.FSM.
func (m *machine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. It passes all entries to the state at once. The returned
// values are empty, because proposals.resolve delivers the results.
func (m *machine) ApplyBatch(logs []*raft.Log) []any {
	m.g.commits.publish(logs[len(logs)-1])

	if m.g.failure() == nil && !m.asked.Load() && !m.g.diverged.Load() {
		if err := m.apply(logs); err != nil {
			m.g.fail(err)
		}
	}
	return make([]any, len(logs))
}

func (m *machine) apply(logs []*raft.Log) error {
	began := time.Now()
	var entries []logentry.Entry
	var mine []applied
	waiting := map[int]int{} // index in entries -> index in mine
	var tracked []position
	index := m.index
	for _, l := range logs {
		m.term = max(m.term, l.Term)
		if l.Type != raft.LogCommand || l.Index < m.index>>operationBits {
			continue
		}
		e, err := decodeEntry(l.Data)
		if err != nil {
			return fmt.Errorf("entry %d: %w", l.Index, err)
		}
		if e.term != l.Term {
			continue // proposed in an earlier term: it has no effect, and its origins propose its operations again
		}
		// A state may commit in the middle of an entry, and lose the rest in a crash. Its log hash
		// then already includes the entry.
		logHash, begun := m.logHash, l.Index == m.index>>operationBits
		if !begun && slices.ContainsFunc(e.ops, func(op operation) bool { return len(op.command) > 0 }) {
			logHash = m.track(l)
			tracked = append(tracked, position{l.Index, logHash})
		}
		for i, op := range e.ops {
			at := l.Index<<operationBits | uint64(i)
			if at <= m.index {
				continue
			}
			if op.origin == m.g.origin {
				mine = append(mine, applied{number: op.number, result: logentry.Result{Index: at}})
				if len(op.command) > 0 {
					waiting[len(entries)] = len(mine) - 1
				}
			}
			if len(op.command) > 0 {
				m.time = max(m.time, e.time)
				entries = append(entries,
					logentry.Entry{Group: op.group, Index: at, Time: m.time, Command: op.command, LogHash: logHash})
				index = at
			}
		}
	}
	if len(entries) > 0 {
		results, err := m.commit(entries)
		if err != nil {
			return err
		}
		for i, of := range waiting {
			mine[of].result = results[i]
		}
	}
	m.advance(index, logs[len(logs)-1].Index, tracked...)
	m.g.proposals.resolve(mine, m.term, began)
	return nil
}

func (m *machine) commit(entries []logentry.Entry) ([]logentry.Result, error) {
	results, durable, err := m.state.Apply(entries)
	first, last := entries[0].Index, entries[len(entries)-1].Index
	switch {
	case err != nil:
		return nil, fmt.Errorf("apply entries %d to %d: %w", first, last, err)
	case len(results) != len(entries):
		return nil, fmt.Errorf("apply entries %d to %d: got %d results", first, last, len(results))
	}
	// The Raft logs of a majority have the entries on disk, so the function durable need not wait
	// for an fsync.
	if err := durable(); err != nil {
		return nil, fmt.Errorf("make entries %d to %d durable: %w", first, last, err)
	}
	return results, nil
}

func (m *machine) advance(index, last uint64, tracked ...position) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range tracked {
		m.recent[p.index%logHashesKept] = p
	}
	m.index, m.last = max(m.index, index), max(m.last, last)
	close(m.changed)
	m.changed = make(chan struct{})
}

// positions returns the index of the last logentry.Entry in the state, Raft's index of the last
// applied entry, and a channel that is closed when either rises.
func (m *machine) positions() (index, last uint64, changed <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index, m.last, m.changed
}

// wait blocks until the function done returns true for the current positions.
func (m *machine) wait(ctx context.Context, done func(index, last uint64) bool) error {
	for {
		index, last, changed := m.positions()
		if done(index, last) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return api.Errorf(api.KindTimeout,
				"this node has applied the log only up to %d, which is not far enough: %v", index, ctx.Err())
		case <-m.g.closing:
			return api.Errorf(api.KindClosed, "the server is shutting down")
		}
	}
}

// Snapshot implements raft.FSM.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	if err := m.g.failure(); err != nil {
		return nil, err
	}
	if m.asked.Load() || m.g.diverged.Load() {
		return nil, errReopen // the state lacks entries that Raft has passed to it, or has entries that are in no log
	}
	if m.repeats() {
		return nil, errRepeats
	}
	c := &checkpoint{store: m.g.snapshots, dir: m.g.snapshots.temporary()}
	c.applied, _, _ = m.positions()
	if err := m.state.Checkpoint(c.dir); err != nil {
		return nil, errors.Join(fmt.Errorf("checkpoint: %w", err), c.store.fs.RemoveAll(c.dir))
	}
	return c, nil
}

// repeats reports whether Raft still has to pass entries that the state already contains. This is
// the case for a moment after a start. A snapshot that is taken then would contain entries after
// its index, and a node that gets it would miss these entries in its log.
func (m *machine) repeats() bool {
	index, last, _ := m.positions()
	return last < index>>operationBits
}

var errRepeats = errors.New("the node has just started, and its log has not caught up with its state")

// checkpoint is a copy of the state. The copy is about to become a snapshot.
type checkpoint struct {
	store   *snapshotStore
	dir     string
	applied uint64
	adopted bool
}

// Persist implements raft.FSMSnapshot.
func (c *checkpoint) Persist(sink raft.SnapshotSink) error {
	err := sink.(*snapshotSink).adopt(c.dir, c.applied)
	c.adopted = err == nil
	return err
}

// Release implements raft.FSMSnapshot.
func (c *checkpoint) Release() {
	if !c.adopted {
		_ = c.store.fs.RemoveAll(c.dir) // after an error, the next start removes it
	}
}

// errReopen tells Raft that this node must start again from the snapshot that it got.
var errReopen = errors.New("the node opens its state again from the snapshot")

// Restore implements raft.FSM. The snapshot is already durable. If the state already contains the
// whole snapshot, and the log can continue after the snapshot's last entry, Restore keeps the
// state. Otherwise, Restore returns an error to Raft and calls Options.Reopen, because state and
// log are made to match when the group is opened.
func (m *machine) Restore(r io.ReadCloser) error {
	applied, _, err := readStreamHeader(r)
	if err != nil {
		return err
	}
	newest, _, err := m.g.snapshots.newest()
	if err != nil {
		return err
	}
	fits, err := logFits(m.g.o.Logs, newest)
	if err != nil {
		return err
	}
	index, _, _ := m.positions()
	if applied <= index && fits && !m.g.diverged.Load() {
		m.advance(index, newest.Index)
		return nil
	}
	if !m.asked.Swap(true) {
		m.g.o.Logger.Info("got a snapshot: this node starts again from it", "applied", applied, "index", newest.Index)
		go m.g.o.Reopen()
	}
	return errReopen
}

// Pending returns the folder of the checkpoint that must replace the state before the group is
// opened. index is the index of the last entry in the state. ok is false if the state may stay. The
// caller must not change the folder. It may copy the files or make hard links to them.
func Pending(o Options, index uint64) (dir string, ok bool, err error) {
	o = o.withDefaults()
	s, err := openSnapshots(o.FS, o.SnapshotDir)
	if err != nil {
		return "", false, err
	}
	if err := checkMembers(o, s); err != nil {
		return "", false, err
	}
	if replace, err := pendingReplacement(o.Logs, s); err != nil || replace {
		newest, ok, newestErr := s.newest() // the leader's snapshot, if it has arrived
		return s.path(newest.ID, stateDir), ok && err == nil, errors.Join(err, newestErr)
	}
	if newest, ok, err := pendingDivergence(o, s, index); err != nil || ok {
		return s.path(newest.ID, stateDir), ok, err
	}
	newest, ok, err := s.newest()
	if err != nil || !ok || newest.Applied <= index {
		return "", false, err
	}
	return s.path(newest.ID, stateDir), true, nil
}

// ErrNoSnapshot is the error of Newest if the node has no snapshot.
var ErrNoSnapshot = errors.New("this node has no snapshot")

// Newest returns the folder of this node's newest checkpoint, and the index of the last entry in
// it. If the checkpoint is damaged, it returns an error with ErrDamaged.
func Newest(o Options) (dir string, index uint64, err error) {
	o = o.withDefaults()
	s, err := openSnapshots(o.FS, o.SnapshotDir)
	if err != nil {
		return "", 0, err
	}
	newest, ok, err := s.newest()
	if err == nil && !ok {
		err = ErrNoSnapshot
	}
	if err == nil {
		err = s.check(newest.ID)
	}
	return s.path(newest.ID, stateDir), newest.Applied, err
}

// Recover makes this node the only member of its group. The node keeps all entries of its log,
// committed or not. Use Recover only for a group that has lost its majority for good. Entries that
// only the lost nodes had are gone, and if these nodes come back, they must join again without
// data. Call Recover before Open, with the state that Open will get.
func Recover(state State, o Options) error {
	o = o.withDefaults()
	index, lastTime, err := state.LastApplied()
	if err != nil {
		return err
	}
	g := &Group{o: o}
	g.proposals.init()
	if g.snapshots, err = openSnapshots(o.FS, o.SnapshotDir); err != nil {
		return err
	}
	newest, _, err := g.snapshots.newest()
	if err != nil {
		return err
	}
	replace, err := o.Logs.GetUint64(keyReplace)
	if err != nil {
		return err
	}
	if replace != 0 && newest.Index == 0 && index > 0 {
		// The node has removed its log and its snapshots, but the leader's snapshot has not come. So
		// the state is all that is left.
		if err = begin(state, o, []Member{{ID: o.ID, Address: o.Address}}); err == nil {
			err = o.Logs.SetUint64(keyReplace, 0)
		}
	} else {
		err = g.recover(state, newest, index, lastTime)
	}
	if err == nil {
		err = o.Logs.SetUint64(keyForgotten, 0) // no other node has more
	}
	if err != nil {
		return fmt.Errorf("recover the group: %w", err)
	}
	return nil
}

// recover applies the whole log to the state, and makes this node the only member.
func (g *Group) recover(state State, newest snapshotMeta, index uint64, lastTime int64) error {
	logs := g.o.Logs
	if err := prepareLog(logs, newest); err != nil {
		return err
	}
	g.machine = newMachine(g, state, index, lastTime, max(index>>operationBits, newest.Index))
	if err := g.machine.loadLogHash(); err != nil {
		return err
	}
	configuration := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(g.o.ID),
		Address: raft.ServerAddress(g.o.Address)}}}
	err := raft.RecoverCluster(g.raftConfig(), g.machine, logs, logs, g.snapshots, nil, configuration)
	if err == nil {
		err = g.failure()
	}
	return err
}

// Known reports whether the node has been part of a group.
func Known(o Options) (bool, error) {
	o = o.withDefaults()
	if forgotten, err := o.Logs.GetUint64(keyForgotten); err != nil || forgotten != 0 {
		return true, err
	}
	s, err := openSnapshots(o.FS, o.SnapshotDir)
	if err != nil {
		return false, err
	}
	return raft.HasExistingState(o.Logs, o.Logs, s)
}

// Bootstrap starts a group with this node as its only member. The group begins with the given
// state, which need not be empty. Bootstrap does nothing if the node has been part of a group
// before. Call it before Open.
func Bootstrap(state State, o Options) error {
	return BootstrapWith(state, o, []Member{{ID: o.ID, Address: o.Address}})
}

// BootstrapWith does the same as Bootstrap, but for a group with several members, which all have a
// vote from the start. Call it on each of them, with the same members in the same order, and a
// state in which nothing has been applied. Never call it again for a member that has lost its data:
// the member would vote a second time.
func BootstrapWith(state State, o Options, members []Member) error {
	if known, err := Known(o); err != nil || known {
		return err
	}
	return begin(state, o.withDefaults(), members)
}

// BootstrapForgotten does the same as BootstrapWith, for a member that may have been in the group
// before and lost all its data. The member has no vote until it has caught up. If the group is new
// after all, it can still elect its first leader when all members answer.
func BootstrapForgotten(state State, o Options, members []Member) error {
	if known, err := Known(o); err != nil || known {
		return err
	}
	if err := Forget(o.Logs); err != nil { // first, so that a crash cannot leave the member with a vote
		return err
	}
	return begin(state, o.withDefaults(), members)
}

// begin writes the first snapshot of a group.
func begin(state State, o Options, members []Member) error {
	s, err := openSnapshots(o.FS, o.SnapshotDir)
	if err != nil {
		return err
	}
	index, _, err := state.LastApplied()
	if err != nil {
		return err
	}
	// The first snapshot contains the state as it is, so that members that join later get it. The
	// snapshot's index is high enough that all later entries have higher indexes than the entries
	// that the state has applied. The snapshot's index is never 1: see watchedLogs.GetLog.
	first := index>>operationBits + 2
	if len(members) > 1 && index > 0 {
		return fmt.Errorf("start a group of %d members: the state must be empty, and already has entries up to %d",
			len(members), index)
	}
	configuration := raft.Configuration{}
	for _, m := range members {
		configuration.Servers = append(configuration.Servers,
			raft.Server{ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.Address)})
	}
	sink, err := s.create(snapshotMeta{Version: raft.SnapshotVersionMax, Index: first, Term: 1,
		Configuration: raft.EncodeConfiguration(configuration), ConfigurationIndex: first})
	if err != nil {
		return err
	}
	dir := s.temporary()
	if err := state.Checkpoint(dir); err != nil {
		return errors.Join(fmt.Errorf("checkpoint: %w", err), sink.Cancel())
	}
	if err := sink.adopt(dir, index); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
