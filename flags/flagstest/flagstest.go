// Package flagstest keeps flags in memory, for tests.
package flagstest

import (
	"context"
	"log/slog"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags"
)

// Store implements flags.Store in memory. Tests set its time.
type Store struct {
	set *flags.Set

	mu      sync.Mutex // guards the fields below
	now     func() api.Timestamp
	version uint64
	states  map[string]api.State
	before  func()
}

// New returns a manager without flags, and its store. The store's time is a second after the epoch.
func New() (*flags.Manager, *Store) { return NewWith(flags.NewSet(slog.New(slog.DiscardHandler), nil)) }

// NewWith is like New for a given set.
func NewWith(set *flags.Set) (*flags.Manager, *Store) {
	store := &Store{set: set, states: map[string]api.State{}}
	store.SetTime(1000)
	return flags.NewManager(set, store), store
}

// SetTime sets the time.
func (s *Store) SetTime(now api.Timestamp) { s.SetClock(func() api.Timestamp { return now }) }

// SetClock makes the store take the time from a function.
func (s *Store) SetClock(now func() api.Timestamp) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = now
}

// BeforeWrite makes the store call f once, before its next write.
func (s *Store) BeforeWrite(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before = f
}

// Now implements flags.Store.
func (s *Store) Now() api.Timestamp {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now()
}

// Reserved implements flags.Store.
func (s *Store) Reserved(key string) (api.State, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state, ok := s.states[key]
	if !ok {
		return state, api.Refuse(api.KindNotFound, api.CodeStateNotFound, "there is no state %q", key)
	}
	return state, nil
}

// PutReserved implements flags.Store. It ignores the time to live.
func (s *Store) PutReserved(_ context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	s.mu.Lock()
	before := s.before
	s.before = nil
	s.mu.Unlock()
	if before != nil {
		before()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if have := s.states[key].Version; have != *w.IfVersion {
		return api.State{}, api.Refuse(api.KindConflict, api.CodeVersionConflict,
			"state %q has version %d, not %d", key, have, *w.IfVersion)
	}
	s.version++
	s.states[key] = api.State{Key: key, Value: value, Version: s.version}
	s.set.Follow(key, s.version, value)
	return s.states[key], nil
}
