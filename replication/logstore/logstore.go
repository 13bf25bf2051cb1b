// Package logstore keeps the logs, terms and votes of a node's Raft groups.
//
// This package is not stable: its API may change in any release.
//
// A Store holds all groups of a node. hashicorp/raft uses a Group as the LogStore and the
// StableStore of one Raft group. There are two kinds of stores. Pebble is one database for all
// groups, in which concurrent appends share one fsync. Bolt is raft-boltdb, with a file for each
// group. Both keep the same rows, and the following holds for both.
//
// Writing. When a method that writes has returned nil, the entries, the term or the vote that it
// wrote survive a power cut. If the power fails during StoreLogs, either all of its entries are
// stored or none.
//
// Gaps. The indexes of a group's entries ascend, but there may be a gap where a snapshot was
// installed. For a store without gaps, which implements raft.MonotonicLogStore, hashicorp/raft
// removes the whole log when it installs a snapshot. A Group deliberately does not implement this
// interface, so that it keeps its entries.
//
// Reading. Every row has a checksum over its key and its content. If the checksum does not match,
// the result is ErrDamaged and never an entry.
//
// Failing. After a failed write or fsync, the state of the disk is unknown: the kernel may drop the
// dirty pages and report success the next time. So the first such error, in any group, calls
// Options.Fatal, which ends the process. Every later call of every group returns the error.
package logstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
)

// Kind says how rows are stored.
type Kind string

// The kinds of stores. Each is also the name of a folder in the store's directory.
const (
	Pebble Kind = "pebble"
	Bolt   Kind = "boltdb"
)

// ErrDamaged means that stored bytes are not what was written.
var ErrDamaged = errors.New("damaged")

// DefaultMemTableBytes is the default of Options.MemTableBytes.
const DefaultMemTableBytes = 16 << 20

// Options configure Open. The zero value works.
type Options struct {
	FS            vfs.FS       // for Pebble; nil: the operating system's, which Bolt always uses
	MemTableBytes int64        // for Pebble: rows kept in memory before they become a table; 0: DefaultMemTableBytes
	Logger        *slog.Logger // nil: slog.Default()
	// Fatal is called once, with the first failed write or fsync. The state of the disk is then
	// unknown. Fatal may be called from any goroutine, and should not return. nil logs the error
	// and exits with status 1.
	Fatal func(error)
}

// Store keeps the Raft groups of one node. Its methods may be called from any goroutine. After
// Close, no method of the Store or of its groups may be called.
type Store struct {
	engine engine
	logger *slog.Logger
	fatal  func(error)
	failed atomic.Pointer[error] // the error that fatal was called with

	mu     lock // guards groups; held before Group.mu
	groups map[uint32]*Group
}

// A lock is a mutex that lets the virtual time of tests pass while a goroutine waits for it. Its
// holder sleeps if it reads a damaged table; see durable.WatchTables.
type lock chan struct{}

func (l lock) Lock()   { l <- struct{}{} }
func (l lock) Unlock() { <-l }

// engine stores the rows of all groups.
type engine interface {
	// open returns the rows of a group. There may be none yet.
	open(group uint32) (table, error)
	// drop removes the rows of a group. Its table must be closed.
	drop(group uint32) error
	// reclaim frees the disk space of the removed rows of a group, which may have been dropped.
	reclaim(ctx context.Context, group uint32) error
	// purge erases the removed rows of all groups from all files.
	purge(ctx context.Context) error
	close() error
}

// table stores the rows of one group: the entries of the log by index, and values by key. Methods
// that write return when the change is durable. A missing row is nil.
type table interface {
	bounds() (first, last uint64, err error) // of the log; 0, 0 if it is empty
	entry(index uint64) ([]byte, error)
	putEntries(rows []row) error
	deleteEntries(first, last uint64) error // both inclusive
	value(key []byte) ([]byte, error)
	putValue(key, value []byte) error
	close() error
}

type row struct {
	index uint64
	value []byte
}

// Open opens the store of the given kind in a directory, or creates it if there is none. If the
// directory has a store of the other kind, the error is of api.KindConflict: a new, empty store
// would forget for whom the node has voted.
func Open(kind Kind, dir string, o Options) (*Store, error) {
	s := &Store{logger: o.Logger, fatal: o.Fatal, mu: make(lock, 1), groups: make(map[uint32]*Group)}
	if s.logger == nil {
		s.logger = slog.Default()
	}
	if s.fatal == nil {
		s.fatal = func(err error) {
			s.logger.Error("stopping: the store of Raft logs has failed", "err", err)
			os.Exit(1)
		}
	}
	open, other := s.openPebble, Bolt
	switch kind {
	case Pebble:
	case Bolt:
		open, other, o.FS = s.openBolt, Pebble, nil
	default:
		return nil, api.Errorf(api.KindInvalid, "store of Raft logs: kind %q is neither %q nor %q",
			kind, Pebble, Bolt)
	}
	if o.FS == nil {
		o.FS = vfs.Default
	}
	o.FS = durable.WatchSyncs(o.FS, s.fail)
	if _, err := o.FS.Stat(o.FS.PathJoin(dir, string(other))); err == nil {
		return nil, api.Errorf(api.KindConflict, "store of Raft logs in %q is of kind %q, not %q",
			dir, other, kind)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open store of Raft logs in %q: %w", dir, err)
	}
	path := o.FS.PathJoin(dir, string(kind))
	err := durable.MakeDir(o.FS, path)
	if err == nil {
		s.engine, err = open(path, o)
	}
	if err != nil {
		return nil, fmt.Errorf("open store of Raft logs in %q: %w", dir, err)
	}
	return s, nil
}

// Group returns the group with the given ID. Later calls return the same Group. It fails with
// ErrDamaged if the first or the last entry of the group's log cannot be read. In that case, call
// DeleteGroup and let the replica join again.
func (s *Store) Group(id uint32) (*Group, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.failure(); err != nil {
		return nil, err
	}
	if g := s.groups[id]; g != nil {
		return g, nil
	}
	rows, err := s.engine.open(id)
	if err != nil {
		return nil, fmt.Errorf("open Raft group %d: %w", id, err)
	}
	g := &Group{store: s, id: id, table: rows}
	if err := g.load(); err != nil {
		return nil, errors.Join(fmt.Errorf("open Raft group %d: %w", id, err), rows.close())
	}
	s.groups[id] = g
	return g, nil
}

// DeleteGroup removes a group with its log, term and vote. After DeleteGroup, the Group refuses all
// writes, so shut down the group's Raft before the call.
func (s *Store) DeleteGroup(id uint32) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.failure(); err != nil {
		return err
	}
	if g := s.groups[id]; g != nil {
		if err := g.close(); err != nil {
			return s.settle(err)
		}
		delete(s.groups, id)
	}
	return s.settle(s.engine.drop(id))
}

// Reclaim frees the disk space of the entries that were removed from a group's log, or of a group
// that was deleted.
func (s *Store) Reclaim(ctx context.Context, id uint32) error {
	if err := s.failure(); err != nil {
		return err
	}
	return s.engine.reclaim(ctx, id)
}

// Purge makes sure that no file contains an entry that was removed before the call.
func (s *Store) Purge(ctx context.Context) error {
	if err := s.failure(); err != nil {
		return err
	}
	return s.engine.purge(ctx)
}

// Close closes the store and releases its directory.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, g := range s.groups {
		errs = append(errs, g.close())
	}
	if err := errors.Join(append(errs, s.engine.close())...); err != nil {
		return fmt.Errorf("close store of Raft logs: %w", err)
	}
	return nil
}

// settle handles the result of a write. If this or any other write has failed, the whole store has
// failed, and settle returns the error.
func (s *Store) settle(err error) error {
	if err != nil {
		s.fail(err)
	}
	return s.failure()
}

// fail stores the first fatal error and passes it to Options.Fatal.
func (s *Store) fail(err error) {
	if s.failed.CompareAndSwap(nil, &err) {
		s.fatal(err)
	}
}

// failure returns the error that was given to the method fail, or nil. The result is always nil if
// Options.Fatal ends the process, as it should.
func (s *Store) failure() error {
	if err := s.failed.Load(); err != nil {
		return fmt.Errorf("store of Raft logs has failed: %w", *err)
	}
	return nil
}
