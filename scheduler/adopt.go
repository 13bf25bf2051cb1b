package scheduler

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/letters"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// This file finds the dead letters that have no records, after an upgrade from the first release
// or a salvage. There may be too many for one command, so no task expires until it is done.

// AdoptDeadLetters is the migration that keeps the stored dead letters from expiring. If there are
// many, the sweeper continues it.
func (s *Scheduler) AdoptDeadLetters(b *storage.Batch) error {
	s.state.Lock()
	defer s.state.Unlock()

	x := &tx{s: s.state, batch: b}
	x.budget(0)
	return x.adoptFrom(commands.QueueKey(0))
}

// completeAdoption proposes commands until all dead letters have their records.
func (s *sweeper) completeAdoption(ctx context.Context) error {
	for {
		adopting := false
		s.state.locked(func() { adopting = s.state.adopting && s.state.keepsUnsettled() })
		if !adopting {
			return nil
		}
		if _, err := s.propose(ctx, []byte{byte(commands.CommandAdoptLetters)}); err != nil {
			return err
		}
	}
}

// adoptMore continues at the stored cursor.
func (x *tx) adoptMore() error {
	from, err := letters.Cursor(x.batch.Reader)
	if from == nil || err != nil {
		return err
	}
	return x.adoptFrom(from)
}

// adoptFrom examines the failed and cancelled tasks from a key of commands.TableEnded on, until the
// budget is used up.
func (x *tx) adoptFrom(from []byte) error {
	for first := true; from != nil && (first || !x.exhausted()); first = false {
		id, next, err := taskindex.NextUncompleted(x.batch.Reader, from)
		if err == nil && next != nil {
			err = x.adoptLetter(id)
		}
		if err != nil {
			return err
		}
		from = next
	}

	letters.SetCursor(x.batch, from)
	x.s.adopting = from != nil
	return nil
}

func (x *tx) adoptLetter(id api.TaskID) error {
	if known, err := letters.Get(x.batch.Reader, id); known != nil || err != nil {
		return err
	}

	t, err := x.s.storedTask(x.batch.Reader, id)
	if t == nil || !t.redrivable() || !x.s.mayKeep(t.queue) {
		return err
	}
	return x.noteEnd(t, true)
}

// loadLetters reads the little that memory has of the dead letters.
func (s *state) loadLetters() error {
	from, err := letters.Cursor(s.store.Reader)
	if err != nil {
		return err
	}
	s.adopting = from != nil

	return letters.EachState(s.store.Reader, func(key string, n int) { s.shared.Retain([]string{key}, n) })
}
