package cron

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// memory is a store and a scheduler that exist on all nodes at once.
type memory struct {
	delay       time.Duration // of each submission
	beforeWrite func()        // called once; nil: nothing

	mu        sync.Mutex // guards the fields below
	version   uint64
	documents map[string]api.State
	followers []*Manager
	keys      map[string]api.TaskID
	runs      []string // the planned times of the tasks, in the order of their submission
	running   bool     // no task has ended
	refuse    error
	crash     bool   // the next submission succeeds, but its result is lost
	resign    func() // stops the node that leads
}

// set changes the fields that mu guards.
func (m *memory) set(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

// lead moves the leadership to a node; -1 stands for none.
func (m *memory) lead(node int) {
	if m.resign != nil {
		m.resign()
	}
	if node >= 0 {
		var ctx context.Context
		ctx, m.resign = context.WithCancel(context.Background())
		go m.followers[node].Run(ctx)
	}
}

func newMemory(nodes int) (*memory, []*Manager) {
	m := &memory{documents: map[string]api.State{}, keys: map[string]api.TaskID{}}
	for range nodes {
		k := NewManager(slog.New(slog.DiscardHandler))
		k.Start(m, m, m)
		m.followers = append(m.followers, k)
	}
	return m, m.followers
}

func (m *memory) NodeNow() time.Time { return time.Now() }
func (m *memory) Now() int64         { return time.Now().UnixMilli() }
func (m *memory) Doubtful() bool     { return false }

func (m *memory) match(key string, want *uint64) error {
	if want != nil && *want != m.documents[key].Version {
		return api.Refuse(api.KindConflict, api.CodeVersionConflict, "conflict")
	}
	return nil
}

func (m *memory) PutReserved(_ context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	if before := m.beforeWrite; before != nil {
		m.beforeWrite = nil
		before()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.match(key, w.IfVersion); err != nil {
		return api.State{}, err
	}
	m.version++
	m.documents[key] = api.State{Key: key, Version: m.version, Value: value}
	for _, k := range m.followers {
		k.Follow(key, m.version, value)
	}
	return m.documents[key], nil
}

func (m *memory) DeleteReserved(_ context.Context, key string, ifVersion *uint64) (bool, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.match(key, ifVersion); err != nil {
		return false, err
	}
	_, existed := m.documents[key]
	delete(m.documents, key)
	for _, k := range m.followers {
		k.Follow(key, 0, nil)
	}
	return existed, nil
}

var errLost = errors.New("the answer was lost")

func (m *memory) Submit(ctx context.Context, _ string, tasks []api.NewTask) ([]api.Submitted, error) {
	select {
	case <-time.After(m.delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.refuse != nil {
		return []api.Submitted{{Err: m.refuse}}, nil
	}
	id, again := m.keys[tasks[0].IdempotencyKey]
	if !again {
		id = api.TaskID{byte(len(m.keys) + 1)}
		m.keys[tasks[0].IdempotencyKey] = id
		var at int64
		name := ""
		if _, err := fmt.Sscanf(tasks[0].IdempotencyKey, "schedule %s %d", &name, &at); err != nil {
			return nil, err
		}
		m.runs = append(m.runs, time.UnixMilli(at).UTC().Format("15:04:05"))
	}
	if m.crash {
		m.crash = false
		return nil, errLost
	}
	return []api.Submitted{{TaskID: id}}, nil
}

func (m *memory) Get(_ context.Context, id api.TaskID) (api.Task, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	status := api.TaskCompleted
	if m.running {
		status = api.TaskRunning
	}
	return api.Task{ID: id, Status: status}, nil
}

// TestRuns lets schedules run in virtual time, which begins at midnight.
func TestRuns(t *testing.T) {
	hourly := api.Schedule{Queue: "q", Cron: "0 * * * *"}
	f := func(name string, s api.Schedule, want string, during func(m *memory)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, nodes := newMemory(2)
				m.lead(0)
				defer m.lead(-1)
				if _, err := nodes[0].Put(t.Context(), "s", s, nil); err != nil {
					t.Fatal(err)
				}
				during(m)
				m.mu.Lock()
				defer m.mu.Unlock()
				if got := strings.Join(m.runs, " "); got != want {
					t.Errorf("runs at %s, want %s", got, want)
				}
			})
		})
	}
	f("cron", hourly, "01:00:00 02:00:00", func(*memory) { time.Sleep(2*time.Hour + time.Minute) })
	f("interval", api.Schedule{Queue: "q", EverySeconds: 40}, "00:00:40 00:01:20", func(*memory) { time.Sleep(90 * time.Second) })
	f("paused", api.Schedule{Queue: "q", EverySeconds: 40, Paused: true}, "", func(*memory) { time.Sleep(time.Hour) })
	f("a new leader continues", hourly, "01:00:00 02:00:00", func(m *memory) {
		time.Sleep(90 * time.Minute)
		m.lead(1)
		time.Sleep(time.Hour)
	})
	f("the answer is lost", hourly, "01:00:00 02:00:00", func(m *memory) {
		m.set(func() { m.crash = true })
		time.Sleep(time.Hour + 500*time.Millisecond)
		m.lead(1)
		time.Sleep(time.Hour + time.Minute)
	})
	f("the queue is full for a while", hourly, "01:00:00", func(m *memory) {
		m.set(func() { m.refuse = api.Refuse(api.KindOverloaded, api.CodeQueueFull, "full") })
		time.Sleep(time.Hour + 10*time.Second)
		m.set(func() { m.refuse = nil })
		time.Sleep(10 * time.Second)
	})
	noLeader := func(m *memory) {
		m.lead(-1)
		time.Sleep(3*time.Hour + 30*time.Minute)
		m.lead(0)
		time.Sleep(time.Minute)
	}
	f("missed runs", hourly, "03:00:00", noLeader)
	declared := func(again api.Schedule) func(m *memory) {
		return func(m *memory) {
			m.lead(-1)
			time.Sleep(3*time.Hour + 30*time.Minute)
			if _, err := m.followers[0].Put(t.Context(), "s", again, nil); err != nil {
				t.Error(err)
			}
			m.lead(0)
			time.Sleep(time.Minute)
		}
	}
	renewed, halfHourly, paused := hourly, hourly, hourly
	renewed.Task.Type, halfHourly.Cron, paused.Paused = "new", "*/30 * * * *", true
	f("declared again", hourly, "03:00:00", declared(hourly))
	f("declared again with another task", hourly, "03:00:00", declared(renewed))
	f("declared again with other times", hourly, "", declared(halfHourly))
	f("unpaused", paused, "", declared(hourly))
	f("an interval declared again", api.Schedule{Queue: "q", EverySeconds: 7200}, "02:00:00",
		declared(api.Schedule{Queue: "q", EverySeconds: 7200}))
	all, none := hourly, hourly
	all.Missed, none.Missed = api.MissedAll, api.MissedNone
	f("all missed runs", all, "01:00:00 02:00:00 03:00:00", noLeader)
	f("no missed runs", none, "", noLeader)
	f("a late leader", api.Schedule{Queue: "q", EverySeconds: 10}, "00:00:10 00:00:20 00:00:30", func(m *memory) {
		m.lead(-1)
		time.Sleep(35 * time.Second)
		m.lead(0)
		time.Sleep(2 * time.Second)
	})
	skipping := hourly
	skipping.SkipIfRunning = true
	f("the last task is still running", skipping, "01:00:00 04:00:00", func(m *memory) {
		m.set(func() { m.running = true })
		time.Sleep(3*time.Hour + 30*time.Minute)
		m.set(func() { m.running = false })
		time.Sleep(time.Hour)
	})
}

// TestBusyLeader has a schedule with a long backlog and many others. Each of these must run
// every minute, although it would take longer to submit their tasks one by one.
func TestBusyLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, nodes := newMemory(1)
		m.delay = 300 * time.Millisecond
		put := func(name string, seconds int, missed api.MissedRuns) {
			s := api.Schedule{Queue: "q", EverySeconds: seconds, Missed: missed}
			if _, err := nodes[0].Put(t.Context(), name, s, nil); err != nil {
				t.Fatal(err)
			}
		}
		put("backlog", 1, api.MissedAll)
		time.Sleep(time.Hour)
		const others = 300
		for i := range others {
			put(fmt.Sprint(i), 60, api.MissedLast)
		}
		go nodes[0].Run(t.Context())
		time.Sleep(3*time.Minute + 30*time.Second)
		m.mu.Lock()
		defer m.mu.Unlock()
		runs := 0
		for key := range m.keys {
			if !strings.HasPrefix(key, "schedule backlog") {
				runs++
			}
		}
		if runs != 3*others {
			t.Errorf("%d runs in 3 minutes, want %d", runs, 3*others)
		}
	})
}

// TestError checks that all nodes say why a schedule submits no tasks.
func TestError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, nodes := newMemory(2)
		go nodes[0].Run(t.Context())
		if _, err := nodes[0].Put(t.Context(), "s", api.Schedule{Queue: "q", EverySeconds: 60}, nil); err != nil {
			t.Fatal(err)
		}
		f := func(refuse error, want string) {
			t.Helper()
			m.set(func() { m.refuse = refuse })
			time.Sleep(65 * time.Second)
			if info, err := nodes[1].Info("s"); err != nil || info.Error != want {
				t.Errorf("got %q, %v, want %q", info.Error, err, want)
			}
		}
		f(errors.New("the state is not there"), "the state is not there")
		f(nil, "")
	})
}

// TestPutDuringRun replaces a schedule at the moment when a run is noted. The schedule must
// remember the run, because SkipIfRunning needs its task.
func TestPutDuringRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, nodes := newMemory(1)
		k := nodes[0]
		s := api.Schedule{Queue: "q", EverySeconds: 60}
		if _, err := k.Put(t.Context(), "s", s, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		m.beforeWrite = func() { k.check(t.Context(), k.get("s")) }
		if info, err := k.Put(t.Context(), "s", s, nil); err != nil || info.LastRun == nil {
			t.Errorf("got %+v, %v", info, err)
		}
	})
}

// TestLastPlace creates two schedules at once while there is room for one.
func TestLastPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, nodes := newMemory(1)
		k := nodes[0]
		for i := range api.MaxSchedules - 1 {
			k.all[fmt.Sprint(i)] = &schedule{}
		}

		s := api.Schedule{Queue: "q", EverySeconds: 60}
		second := make(chan error)
		m.beforeWrite = func() {
			go func() {
				_, err := k.Put(t.Context(), "second", s, nil)
				second <- err
			}()
			synctest.Wait()
		}
		if _, err := k.Put(t.Context(), "first", s, nil); err != nil {
			t.Error(err)
		}
		if err := <-second; api.KindOf(err) != api.KindLimited {
			t.Errorf("got %v for the second schedule, want an error of KindLimited", err)
		}
	})
}

func TestPutReplacesUnreadableSchedule(t *testing.T) {
	m, nodes := newMemory(1)
	if _, err := m.PutReserved(t.Context(), keyPrefix+"s", []byte("{"), api.StateWrite{}); err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[0].Put(t.Context(), "s", api.Schedule{Queue: "q", EverySeconds: 60}, nil); err != nil {
		t.Error(err)
	}
}

func TestInfo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newMemory(1)
		k := nodes[0]
		none := uint64(0)
		s := api.Schedule{Queue: "q", Cron: "30 2 * * *", TimeZone: "Europe/Berlin"}
		first, err := k.Put(t.Context(), "s", s, &none)
		if err != nil || first.NextRun.String() != "2000-01-01T01:30:00.000Z" {
			t.Fatalf("next run at %s, %v", first.NextRun, err)
		}
		if _, err := k.Put(t.Context(), "s", s, &none); api.CodeOf(err) != api.CodeVersionConflict {
			t.Errorf("created it twice: %v", err)
		}
		if infos := k.Infos(); len(infos) != 1 || infos[0].Version != first.Version {
			t.Errorf("got %+v", infos)
		}
		if existed, err := k.Delete(t.Context(), "s", nil); !existed || err != nil {
			t.Errorf("delete: %t, %v", existed, err)
		}
		if _, err := k.Info("s"); api.CodeOf(err) != api.CodeScheduleNotFound {
			t.Errorf("got %v", err)
		}
	})
}

func TestRefusedSchedules(t *testing.T) {
	_, nodes := newMemory(1)
	f := func(want string, change func(s *api.Schedule)) {
		t.Helper()
		s := api.Schedule{Queue: "q", Cron: "* * * * *"}
		change(&s)
		if _, err := nodes[0].Put(t.Context(), "s", s, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	f("queue", func(s *api.Schedule) { s.Queue = "" })
	f("exactly one", func(s *api.Schedule) { s.EverySeconds = 5 })
	f("exactly one", func(s *api.Schedule) { s.Cron = "" })
	f("every_seconds", func(s *api.Schedule) { s.Cron, s.EverySeconds = "", -1 })
	f("time_zone: has no effect", func(s *api.Schedule) { s.Cron, s.EverySeconds, s.TimeZone = "", 60, "Asia/Tokyo" })
	f("time_zone", func(s *api.Schedule) { s.Cron, s.EverySeconds, s.TimeZone = "", 86_400, "Mars" })
	f("has 6 fields, expected 5", func(s *api.Schedule) { s.Cron = "0 0 12 * * *" })
	f("time_zone", func(s *api.Schedule) { s.TimeZone = "Mars" })
	f("missed", func(s *api.Schedule) { s.Missed = "some" })
	f("task.run_at", func(s *api.Schedule) { s.Task.RunAt = 5 })
	f("task.priority", func(s *api.Schedule) { s.Task.Priority = new(int); *s.Task.Priority = 10 })
}

// TestManyMissedRuns must not count all seconds of a year.
func TestManyMissedRuns(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	s, err := load("s", 1, []byte(`{"schedule":{"queue":"q","every_seconds":1},"after":"2026-01-01T00:00:00Z"}`))
	if err != nil {
		t.Fatal(err)
	}
	now := start.AddDate(1, 0, 0).Add(time.Millisecond)
	if got := s.due(now); !got.Equal(now.Truncate(time.Second)) {
		t.Errorf("got %s", got)
	}
	if !slices.Equal([]time.Time{s.next}, []time.Time{start.Add(time.Second)}) {
		t.Errorf("next is %s", s.next)
	}
}

// TestStartAndZone computes the first runs of schedules that begin in the future. Berlin's clocks
// skip from 02:00 to 03:00 on 29 March 2026.
func TestStartAndZone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := newMemory(1)
		k := nodes[0]
		start := api.Timestamp(time.Date(2026, 3, 28, 1, 30, 0, 0, time.UTC).UnixMilli())
		f := func(s api.Schedule, want ...string) {
			t.Helper()
			s.Queue, s.Start = "q", start
			info, err := k.Put(t.Context(), "s", s, nil)
			if err != nil || (info.TimeZoneData == "") != (s.TimeZone == "") {
				t.Fatalf("%+v, %v", info, err)
			}
			at := info.NextRun.Time()
			for _, want := range want {
				if got := at.UTC().Format("06-01-02 15:04"); got != want {
					t.Errorf("%+v: a run at %s, want %s", s, got, want)
				}
				at = k.get("s").times.Next(at)
			}
		}
		f(api.Schedule{Cron: "30 1 * * *"}, "26-03-28 01:30", "26-03-29 01:30")
		f(api.Schedule{EverySeconds: 86_400, TimeZone: "Europe/Berlin"}, "26-03-28 01:30", "26-03-29 01:00", "26-03-30 00:30")

		k.get("s").next = start.Time().Add(time.Hour) // as if by outdated rules
		k.followZones("newer")
		if info, err := k.Info("s"); err != nil || info.NextRun != start || info.TimeZoneData != "newer" {
			t.Errorf("with new time zone data: %+v, %v", info, err)
		}
	})
}

// TestMovedRunIsNotRepeated loads a daily schedule whose time zone now puts the last run an hour
// later, as new time zone data can.
func TestMovedRunIsNotRepeated(t *testing.T) {
	at := func(month time.Month, day int) api.Timestamp {
		return api.Timestamp(time.Date(2026, month, day, 7, 0, 0, 0, time.UTC).UnixMilli())
	}
	s := schedule{document: document{After: at(12, 1), Last: &api.ScheduleRun{At: at(12, 1)},
		Schedule: api.Schedule{EverySeconds: 86_400, Start: at(7, 1), TimeZone: "Europe/Berlin"}}}

	err := s.plan()
	if got := s.next.UTC().Format("01-02 15:04"); err != nil || got != "12-02 08:00" {
		t.Errorf("the next run is at %s, want 12-02 08:00: %v", got, err)
	}
}
