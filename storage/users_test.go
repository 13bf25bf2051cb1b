package storage_test

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
)

// TestClosedStoreRefusesEveryMethod calls all methods by reflection, so that it covers future ones.
func TestClosedStoreRefusesEveryMethod(t *testing.T) {
	s := open(t, storage.Options{FS: vfs.NewMem()})
	early, adding := s.NewBatch(), s.NewImport(1)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	argument := func(of reflect.Type) reflect.Value {
		for _, v := range []any{t.Context(), "name", []byte("key"), []uint32{1}, 1, int64(1)} {
			if reflect.TypeOf(v).AssignableTo(of) {
				return reflect.ValueOf(v)
			}
		}
		return reflect.Zero(of)
	}
	f := func(receiver func() any, harmless ...string) {
		t.Helper()
		for i := range reflect.TypeOf(receiver()).NumMethod() {
			v := reflect.ValueOf(receiver())
			name, method := v.Type().Method(i).Name, v.Method(i)
			var args []reflect.Value
			for j := range method.Type().NumIn() {
				args = append(args, argument(method.Type().In(j)))
			}
			for _, result := range method.Call(args) {
				if result.Type() != reflect.TypeFor[error]() || slices.Contains(harmless, name) {
					continue
				}
				if err, _ := result.Interface().(error); !errors.Is(err, storage.ErrClosed) || api.KindOf(err) != api.KindClosed {
					t.Errorf("%v.%s: %v", v.Type(), name, err)
				}
			}
		}
	}
	f(func() any { return s })
	f(func() any { return s.NewSnapshot() }, "Close")
	f(func() any { return s.NewBatch() }, "Close")
	f(func() any { return adding }, "Add", "Close")
	early.PutRow(1, []byte("key"), nil)
	if err := early.CommitUnsynced(); !errors.Is(err, storage.ErrClosed) {
		t.Errorf("commit of an earlier batch: %v", err)
	}
}

func TestCloseWaitsForReaders(t *testing.T) {
	key := []byte("key")
	// read must call pause while it keeps the store open.
	f := func(what string, read func(s *storage.Store, pause func()) error) {
		synctest.Test(t, func(t *testing.T) {
			s := open(t, storage.Options{FS: vfs.NewMem()})
			b := s.NewBatch()
			b.PutRow(1, key, key)
			if err := b.CommitUnsynced(); err != nil {
				t.Fatal(err)
			}
			closed := make(chan error, 1)
			err := read(s, func() {
				go func() { closed <- s.Close() }()
				synctest.Wait()
				if _, _, err := s.Row(1, key); len(closed) > 0 || !errors.Is(err, storage.ErrClosed) {
					t.Errorf("during %s: closed %v, a new read: %v", what, len(closed) > 0, err)
				}
			})
			if err := errors.Join(err, <-closed); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		})
	}
	f("a scan", func(s *storage.Store, pause func()) error {
		return s.ScanRows(1, nil, func(_, _ []byte) (bool, error) { pause(); return true, nil })
	})
	f("a snapshot", func(s *storage.Store, pause func()) error {
		snapshot := s.NewSnapshot()
		pause()
		_, _, err := snapshot.Row(1, key)
		return errors.Join(err, snapshot.Close())
	})
}
