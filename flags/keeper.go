package flags

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"

	"github.com/vectord/vectord"
)

// Store keeps documents on all nodes. package scheduler implements it.
type Store interface {
	// PutReserved writes a document if the stored one has the version w.IfVersion, and otherwise
	// fails with CodeVersionConflict. Only the leader can write.
	PutReserved(ctx context.Context, key string, value []byte, w vectord.StateWrite) (vectord.State, error)
	// Reserved returns a document, or an error with CodeStateNotFound.
	Reserved(key string) (vectord.State, error)
	// Now returns the time of the log, which never goes back.
	Now() vectord.Timestamp
}

// Keeper changes flags and keeps their history. Any goroutine may call its methods. The methods
// that change flags work only on the leader.
type Keeper struct {
	*Set
	store   Store
	ownOnly bool // keep only the server's own flags
	reports reports
}

// NewKeeper returns a keeper of the flags in a set. The store must pass each change to the set's
// method Follow.
func NewKeeper(set *Set, store Store) *Keeper {
	return &Keeper{Set: set, store: store, reports: reports{byFlag: map[string]*queue{}}}
}

// NewOwnKeeper is like NewKeeper, but the keeper refuses all flags except the server's own ones.
func NewOwnKeeper(set *Set, store Store) *Keeper {
	k := NewKeeper(set, store)
	k.ownOnly = true
	return k
}

// Put creates or replaces a flag. The author of the change is the parameter by. If ifRevision is
// not nil, the flag must have this revision; 0 means that the flag must not exist.
func (k *Keeper) Put(ctx context.Context, name string, flag vectord.Flag, by string,
	ifRevision *uint64) (vectord.FlagInfo, error) {
	if err := vectord.CheckFlagName("flag", name); err != nil {
		return vectord.FlagInfo{}, err
	}
	if k.ownOnly && !strings.HasPrefix(name, vectord.OwnFlagPrefix) {
		return vectord.FlagInfo{}, vectord.Errorf(vectord.KindUnsupported,
			"flag: %.80q is not offered by this server, which keeps only its own flags: their names begin with %s", name, vectord.OwnFlagPrefix)
	}
	if err := cmp.Or(definition{&flag}.check(), definition{&flag}.checkOwn(name)); err != nil {
		return vectord.FlagInfo{}, err
	}
	compiled, err := Compile(vectord.FlagInfo{Name: name, Flag: flag})
	if err != nil {
		return vectord.FlagInfo{}, err
	}
	if err := k.checkSeries(compiled); err != nil {
		return vectord.FlagInfo{}, err
	}
	info, err := k.change(ctx, name, ifRevision, func(old *vectord.FlagInfo) (*vectord.FlagInfo, vectord.FlagChange, error) {
		change := vectord.FlagChange{By: by, Action: vectord.FlagPut, Flag: &flag}
		if old == nil && len(k.All()) >= vectord.MaxFlags {
			return nil, change, vectord.Errorf(vectord.KindLimited, "there are %d flags already", vectord.MaxFlags)
		}
		info := &vectord.FlagInfo{Name: name, Flag: flag, StepSince: k.store.Now()}
		if old != nil && flag.Round <= old.Flag.Round {
			return info, change, continueRound(info, old)
		}
		return info, change, nil
	})
	if err != nil {
		return vectord.FlagInfo{}, err
	}
	return *info, nil
}

// continueRound gives a new flag the state of the old one. A rollback stays. If both flags have the
// same rollout, it keeps its step. The time of the step starts again if the guards differ, or if
// the old flag was disabled.
func continueRound(info, old *vectord.FlagInfo) error {
	info.Flag.Round, info.Returned = old.Flag.Round, old.Returned
	if _, ok := info.Flag.Variants[old.Returned]; !ok && old.Returned != "" {
		return vectord.Refuse(vectord.KindUnprocessable, vectord.CodeFlagVariant,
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

// Delete deletes a flag, and reports whether there was one. Its history is kept for 90 days.
func (k *Keeper) Delete(ctx context.Context, name, by string, ifRevision *uint64) (existed bool, err error) {
	if err := vectord.CheckFlagName("flag", name); err != nil {
		return false, err
	}
	_, err = k.change(ctx, name, ifRevision, func(old *vectord.FlagInfo) (*vectord.FlagInfo, vectord.FlagChange, error) {
		if old == nil {
			return nil, vectord.FlagChange{}, errNotFound(name)
		}
		return nil, vectord.FlagChange{By: by, Action: vectord.FlagDeleted}, nil
	})
	if vectord.CodeOf(err) == vectord.CodeFlagNotFound {
		return false, nil
	}
	return err == nil, err
}

// History returns the changes of a flag, the newest first. It also works for a deleted flag.
func (k *Keeper) History(name string) ([]vectord.FlagChange, error) {
	d, _, err := k.read(name)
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
func (k *Keeper) read(name string) (d document, version uint64, err error) {
	state, err := k.store.Reserved(documentKey(name))
	if vectord.CodeOf(err) == vectord.CodeStateNotFound {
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
type edit func(old *vectord.FlagInfo) (*vectord.FlagInfo, vectord.FlagChange, error)

// change applies an edit to a flag. If somebody else changes the flag at the same time, the method
// reads the flag again and repeats the edit.
func (k *Keeper) change(ctx context.Context, name string, ifRevision *uint64, edit edit) (*vectord.FlagInfo, error) {
	for {
		d, version, err := k.read(name)
		if err != nil {
			return nil, err
		}
		if err := matchRevision(name, d.info, ifRevision); err != nil {
			return nil, err
		}
		info, change, err := edit(d.info)
		if err != nil {
			return nil, err
		}
		change.Revision, change.At = d.revision()+1, k.store.Now()
		w := vectord.StateWrite{IfVersion: &version}
		if info == nil {
			w.TTLSeconds = keepDeletedSeconds
		} else {
			info.Revision, info.UpdatedAt = change.Revision, change.At
		}
		content, err := (&document{info, append(d.history, change)}).encode()
		if err != nil {
			return nil, err
		}
		_, err = k.store.PutReserved(ctx, documentKey(name), content, w)
		if vectord.CodeOf(err) != vectord.CodeVersionConflict {
			return info, err
		}
	}
}

// matchRevision returns an error if want is not nil and the flag's revision is not *want.
func matchRevision(name string, info *vectord.FlagInfo, want *uint64) error {
	have := uint64(0)
	if info != nil {
		have = info.Revision
	}
	if want != nil && have != *want {
		return vectord.Refuse(vectord.KindConflict, vectord.CodeVersionConflict,
			"flag %q has revision %d, not %d", name, have, *want)
	}
	return nil
}
