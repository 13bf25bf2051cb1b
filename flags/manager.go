package flags

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/sync/semaphore"

	"github.com/vectord/vectord/api"
)

// Store keeps documents on all nodes. Package scheduler implements it.
type Store interface {
	// PutReserved writes a document if the stored one has the version w.IfVersion, and otherwise
	// fails with CodeVersionConflict. Only the leader can write.
	PutReserved(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error)
	// Reserved returns a document, or an error with CodeStateNotFound.
	Reserved(key string) (api.State, error)
	// Now returns the time of the log, which never goes back.
	Now() api.Timestamp
}

// Manager changes flags and keeps their history. Any goroutine may call its methods. The methods
// that change flags work only on the leader.
type Manager struct {
	*Set
	store   Store
	ownOnly bool // keep only the server's own flags
	reports reports
	// creating is held from the count of the flags until a new one is stored. Only the leader stores
	// them, so two calls cannot both take the last place.
	creating *semaphore.Weighted
}

// NewManager returns a manager of the flags in a set. The store must pass each change to the set's
// method Follow.
func NewManager(set *Set, store Store) *Manager {
	return &Manager{Set: set, store: store, reports: reports{byFlag: map[string]*queue{}},
		creating: semaphore.NewWeighted(1)}
}

// NewOwnManager is like NewManager, but the manager refuses all flags except the server's own ones.
func NewOwnManager(set *Set, store Store) *Manager {
	m := NewManager(set, store)
	m.ownOnly = true
	return m
}

// Put creates or replaces a flag, and records by as the author of the change. If ifRevision is
// not nil, the flag must have this revision; 0 means that the flag must not exist.
func (m *Manager) Put(ctx context.Context, name string, flag api.Flag, by string,
	ifRevision *uint64) (api.FlagInfo, error) {
	if err := api.CheckFlagName("flag", name); err != nil {
		return api.FlagInfo{}, err
	}
	if m.ownOnly && !strings.HasPrefix(name, api.OwnFlagPrefix) {
		return api.FlagInfo{}, api.Errorf(api.KindUnsupported,
			"flag: %.80q is not offered by this server, which keeps only its own flags: their names begin with %s", name, api.OwnFlagPrefix)
	}
	if err := cmp.Or(definition{&flag}.check(), definition{&flag}.checkOwn(name)); err != nil {
		return api.FlagInfo{}, err
	}
	compiled, err := Compile(api.FlagInfo{Name: name, Flag: flag})
	if err != nil {
		return api.FlagInfo{}, err
	}
	if err := m.checkSeries(compiled); err != nil {
		return api.FlagInfo{}, err
	}
	info, err := m.change(ctx, name, ifRevision, func(old *api.FlagInfo) (*api.FlagInfo, api.FlagChange, error) {
		change := api.FlagChange{By: by, Action: api.FlagPut, Flag: &flag}
		info := &api.FlagInfo{Name: name, Flag: flag, StepSince: m.store.Now()}
		if old != nil && flag.Round <= old.Flag.Round {
			return info, change, continueRound(info, old)
		}
		return info, change, nil
	})
	if err != nil {
		return api.FlagInfo{}, err
	}
	return *info, nil
}

// continueRound gives a new flag the state of the old one. A rollback stays. If both flags have the
// same rollout, it keeps its step. The time of the step starts again if the guards differ, or if
// the old flag was disabled.
func continueRound(info, old *api.FlagInfo) error {
	info.Flag.Round, info.Returned = old.Flag.Round, old.Returned
	if _, ok := info.Flag.Variants[old.Returned]; !ok && old.Returned != "" {
		return api.Refuse(api.KindUnprocessable, api.CodeFlagVariant,
			"variants: a guard has given %.80q to all subjects, so it must stay unless round is above %d", old.Returned, old.Flag.Round)
	}
	if reflect.DeepEqual(old.Flag.Rollout, info.Flag.Rollout) {
		info.Step = old.Step
		if !old.Flag.Disabled && slices.Equal(old.Flag.Guards, info.Flag.Guards) {
			info.StepSince = old.StepSince
		}
	}
	return nil
}

// Delete deletes a flag, and reports whether there was one. Its history is kept for 90 days, or
// until a purge.
func (m *Manager) Delete(ctx context.Context, name, by string, ifRevision *uint64) (existed bool, err error) {
	if err := api.CheckFlagName("flag", name); err != nil {
		return false, err
	}
	_, err = m.change(ctx, name, ifRevision, func(old *api.FlagInfo) (*api.FlagInfo, api.FlagChange, error) {
		if old == nil {
			return nil, api.FlagChange{}, errNotFound(name)
		}
		return nil, api.FlagChange{By: by, Action: api.FlagDeleted}, nil
	})
	if api.CodeOf(err) == api.CodeFlagNotFound {
		return false, nil
	}
	return err == nil, err
}

// History returns the changes of a flag, the newest first. It also works for a deleted flag.
func (m *Manager) History(name string) ([]api.FlagChange, error) {
	d, _, err := m.read(name)
	if err != nil {
		return nil, err
	}
	if len(d.history) == 0 {
		return nil, errNotFound(name)
	}
	slices.Reverse(d.history)
	return d.history, nil
}

// read returns the document of a flag and its version. If there is no document, the version is 0.
func (m *Manager) read(name string) (d document, version uint64, err error) {
	state, err := m.store.Reserved(documentKey(name))
	if api.CodeOf(err) == api.CodeStateNotFound {
		return d, 0, nil
	}
	if err != nil {
		return d, 0, err
	}
	d, err = decodeDocument(name, state.Value)
	return d, state.Version, err
}

// An edit gets the current flag, and returns the new flag and an entry for the history. nil stands
// for a flag that does not exist.
type edit func(old *api.FlagInfo) (*api.FlagInfo, api.FlagChange, error)

// change applies an edit to a flag. If somebody else changes the flag at the same time, the method
// reads the flag again and repeats the edit.
func (m *Manager) change(ctx context.Context, name string, ifRevision *uint64, edit edit) (*api.FlagInfo, error) {
	for {
		d, version, err := m.read(name)
		if err != nil {
			return nil, err
		}
		if err := matchRevision(name, d.info, ifRevision); err != nil {
			return nil, err
		}

		isNew := d.info == nil
		info, change, err := edit(d.info)
		if err != nil {
			return nil, err
		}
		change.Revision = d.revision() + 1
		change.At = m.store.Now()

		w := api.StateWrite{IfVersion: &version}
		if info == nil {
			w.TTLSeconds = keepDeletedSeconds
		} else {
			info.Revision = change.Revision
			info.UpdatedAt = change.At
		}
		content, err := (&document{info, append(d.history, change)}).encode()
		if err != nil {
			return nil, err
		}

		if isNew {
			err = m.create(ctx, name, content, w)
		} else {
			_, err = m.store.PutReserved(ctx, documentKey(name), content, w)
		}
		if api.CodeOf(err) != api.CodeVersionConflict {
			return info, err
		}
	}
}

// create stores the document of a new flag, unless there are too many flags.
func (m *Manager) create(ctx context.Context, name string, content []byte, w api.StateWrite) error {
	if err := m.creating.Acquire(ctx, 1); err != nil {
		return err
	}
	defer m.creating.Release(1)

	if m.Get(name) == nil && m.count() >= api.MaxFlags {
		return api.Errorf(api.KindLimited, "there are %d flags already", api.MaxFlags)
	}
	_, err := m.store.PutReserved(ctx, documentKey(name), content, w)
	return err
}

// matchRevision returns an error if want is not nil and the flag's revision is not *want.
func matchRevision(name string, info *api.FlagInfo, want *uint64) error {
	have := uint64(0)
	if info != nil {
		have = info.Revision
	}
	if want != nil && have != *want {
		return api.Refuse(api.KindConflict, api.CodeVersionConflict,
			"flag %q has revision %d, not %d", name, have, *want)
	}
	return nil
}
