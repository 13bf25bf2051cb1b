package scheduler_test

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// writeAll gives all keys the same value, in one write.
func writeAll(states api.States, keys []string, value []byte) error {
	changes := make([]api.StateChange, len(keys))
	for i, key := range keys {
		changes[i] = api.StateChange{Key: key, Value: value}
	}
	_, err := states.Write(background, changes)
	return err
}

// TestReadShowsOneMoment writes all states again whenever the reader has got one of them.
func TestReadShowsOneMoment(t *testing.T) {
	states := start(t).States()
	keys := []string{"a", "b", "c"}
	testutil.Must(t, writeAll(states, keys, []byte("old")))

	writing := reqctx.WithResponseBudget(background, func(int) error { return writeAll(states, keys, []byte("new")) })
	found, err := states.Read(writing, keys)
	testutil.Must(t, err)

	if len(found) != len(keys) {
		t.Fatalf("got %d states, want %d", len(found), len(keys))
	}
	for _, st := range found {
		if string(st.Value) != "old" {
			t.Errorf("state %s is %q, want the old value", st.Key, st.Value)
		}
	}
}

// TestReadsUnderWrites checks that no read shows half of a write, or older states than a listing
// has shown before.
func TestReadsUnderWrites(t *testing.T) {
	const rounds = 1_000
	states := start(t).States()
	var keys []string
	for i := range 20 {
		keys = append(keys, fmt.Sprint("k", i))
	}
	testutil.Must(t, writeAll(states, keys, []byte("0")))

	var writer sync.WaitGroup
	defer writer.Wait()
	reading, stop := context.WithCancel(background)
	defer stop()
	writer.Go(func() {
		for n := 1; reading.Err() == nil; n++ {
			if err := writeAll(states, keys, []byte(strconv.Itoa(n))); err != nil {
				t.Error(err)
				return
			}
		}
	})

	for range rounds {
		listed, err := states.List(background, api.StateList{Limit: 1})
		testutil.Must(t, err)
		found, _, err := states.ReadPage(background, keys)
		testutil.Must(t, err)

		if found[0].Version < listed[0].Version {
			t.Fatalf("got version %d after version %d", found[0].Version, listed[0].Version)
		}
		for _, st := range found {
			if !bytes.Equal(st.Value, found[0].Value) {
				t.Fatalf("one page has the writes %s and %s", found[0].Value, st.Value)
			}
		}
	}
}
