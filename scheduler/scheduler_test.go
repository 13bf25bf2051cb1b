package scheduler_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/scheduler/schedulertest"
)

var background = context.Background()

func start(t testing.TB) *scheduler.Scheduler { return schedulertest.Start(t, scheduler.Options{}) }

func wantCode(t testing.TB, err error, want api.Code) {
	t.Helper()
	if api.CodeOf(err) != want {
		t.Errorf("got %v (code %q), want code %q", err, api.CodeOf(err), want)
	}
}

func TestStates(t *testing.T) {
	s := start(t)
	value := make([]byte, 3<<20)
	for i := range value {
		value[i] = byte(i >> 8)
	}
	first, err := s.States().Put(background, "k", value, api.StateWrite{ContentType: "x/y"})
	testutil.Must(t, err)
	zero := uint64(0)
	_, err = s.States().Put(background, "k", value, api.StateWrite{IfVersion: &zero})
	wantCode(t, err, api.CodeVersionConflict)
	st, err := s.States().Get(background, "k")
	if err != nil || string(st.Value) != string(value) || st.ContentType != "x/y" || st.Version != first.Version {
		t.Fatalf("read: %d bytes, %v", len(st.Value), err)
	}
	changed := make(chan api.State)
	go func() {
		st, _, err := s.States().Wait(background, "k", first.Version, testutil.Timeout)
		if err != nil {
			t.Error(err)
		}
		changed <- st
	}()
	_, err = s.States().Put(background, "k", []byte("new"), api.StateWrite{IfVersion: &first.Version, TTLSeconds: 1})
	testutil.Must(t, err)
	if st := <-changed; string(st.Value) != "new" {
		t.Errorf("watched: %q", st.Value)
	}
	schedulertest.Submit(t, s, "q", api.NewTask{StateRefs: []string{"k"}})
	if st, _ := s.States().Get(background, "k"); st.Refs != 1 {
		t.Errorf("references: %+v", st)
	}
	out, err := s.Tasks().Submit(background, "q", []api.NewTask{{StateRefs: []string{"absent"}}})
	testutil.Must(t, err)
	wantCode(t, out[0].Err, api.CodeStateNotFound)
	if existed, err := s.States().Delete(background, "k", nil); !existed || err != nil {
		t.Errorf("deleted: %t, %v", existed, err)
	}
	_, err = s.States().Get(background, "k")
	wantCode(t, err, api.CodeStateNotFound)
}

// TestWriteStates checks that several states change together or not at all.
func TestWriteStates(t *testing.T) {
	s := start(t)
	f := func(want string, changes ...api.StateChange) []api.State {
		t.Helper()
		written, err := s.States().Write(background, changes)
		if got := api.CodeOf(err); got != "" || err == nil {
			if string(got) != want {
				t.Errorf("%v: %v, want %q", changes, err, want)
			}
		} else if want != "invalid" {
			t.Errorf("%v: %v, want %q", changes, err, want)
		}
		return written
	}
	read := func(key string) string {
		st, _ := s.States().Get(background, key)
		return string(st.Value)
	}
	put := func(key, value string, ifVersion ...uint64) api.StateChange {
		c := api.StateChange{Key: key, Value: []byte(value)}
		if len(ifVersion) > 0 {
			c.IfVersion = &ifVersion[0]
		}
		return c
	}
	written := f("", put("a", "1", 0), put("b", "1"))
	if len(written) != 2 || written[0].Key != "a" || written[0].Version >= written[1].Version {
		t.Fatalf("written: %+v", written)
	}
	f(string(api.CodeVersionConflict), put("b", "2"), api.StateChange{Key: "c", Delete: true}, put("a", "2", 0))
	if read("a")+read("b") != "11" {
		t.Errorf("a refused request has changed something: a is %s, b is %s", read("a"), read("b"))
	}
	f("", put("b", "2"), api.StateChange{Key: "a", Delete: true, StateWrite: api.StateWrite{IfVersion: &written[0].Version}})
	if read("a") != "" || read("b") != "2" {
		t.Errorf("a is %q, b is %q", read("a"), read("b"))
	}
	f("invalid", put("b", "3"), put("b", "4"))
	f("invalid", put("b", "3"), put("", "4"))
	f("invalid")
	if read("b") != "2" {
		t.Errorf("b is %q", read("b"))
	}
}

// TestLeaseBytes checks that the total size of the tasks in one response is limited.
func TestLeaseBytes(t *testing.T) {
	s := start(t)
	schedulertest.Register(t, s, "a", api.AgentConfig{Capacity: 100})
	payload := json.RawMessage(`"` + strings.Repeat("x", 1<<20-2) + `"`)
	for range 4 {
		out, err := s.Tasks().Submit(background, "q", slices.Repeat([]api.NewTask{{Payload: payload}}, 6))
		testutil.Must(t, err)
		testutil.Must(t, out[5].Err)
	}
	first, second := schedulertest.Lease(t, s, "a", 100, 0), schedulertest.Lease(t, s, "a", 100, 0)
	if len(first) != 16 || len(second) != 8 {
		t.Errorf("leases of %d and %d tasks", len(first), len(second))
	}
}

// TestStateShared checks that agents share one buffer for the same state. The buffer must be freed
// when the last task that refers to the state has ended and the state has expired.
func TestStateShared(t *testing.T) {
	s := start(t)
	const agents, size = 60, 1 << 20
	_, err := s.States().Put(background, "context", bytes.Repeat([]byte("c"), size), api.StateWrite{TTLSeconds: 3600})
	testutil.Must(t, err)
	for i := range agents {
		schedulertest.Register(t, s, fmt.Sprint("a", i), api.AgentConfig{})
		schedulertest.Submit(t, s, "q", api.NewTask{StateRefs: []string{"context"}})
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	values := make([][]byte, agents)
	held := make([]api.Task, agents)
	for i := range agents {
		held[i] = schedulertest.Lease(t, s, fmt.Sprint("a", i), 1, 0)[0]
		st, err := s.States().Get(background, held[i].StateRefs[0])
		testutil.Must(t, err)
		values[i] = st.Value
		if st.Refs != agents || len(st.Value) != size || &st.Value[0] != &values[0][0] {
			t.Fatalf("agent %d: %d references, %d bytes, its own copy: %t", i, st.Refs, len(st.Value),
				&st.Value[0] != &values[0][0])
		}
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); grown > 4*size {
		t.Errorf("%d agents that share %d bytes took %d", agents, size, grown)
	}
	clear(values)
	for i := range held {
		schedulertest.Complete(t, s, held[i], `1`)
	}
	st, err := s.States().Get(background, "context")
	testutil.Must(t, err)
	if st.Refs != 0 {
		t.Errorf("%d references after the last task", st.Refs)
	}
}

// TestResultIsTheEnd checks that a reader who asks for a task while it ends always gets the final
// result. This is delicate because the task leaves memory before its row has the result.
func TestResultIsTheEnd(t *testing.T) {
	s := start(t)
	schedulertest.Register(t, s, "a", api.AgentConfig{})
	for range 300 {
		id := schedulertest.Submit(t, s, "q", api.NewTask{}).TaskID
		task := schedulertest.Lease(t, s, "a", 1, 0)[0]
		completed := make(chan struct{})
		go func() {
			defer close(completed)
			schedulertest.Complete(t, s, task, `1`)
		}()
		for status := api.TaskRunning; !status.Terminal(); {
			now, err := s.Tasks().Get(background, id)
			testutil.Must(t, err)
			if result, err := s.Tasks().Result(background, id, testutil.Timeout); err != nil || !result.Status.Terminal() {
				t.Fatalf("%s, %v", result.Status, err)
			}
			status = now.Status
		}
		if now, err := s.Tasks().Get(background, id); err != nil || !now.Status.Terminal() {
			t.Fatalf("%s, %v", now.Status, err)
		}
		<-completed
	}
}
