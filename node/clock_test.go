package node

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/scheduler"
)

const (
	oneDay  = 24 * time.Hour
	oneYear = 365 * oneDay
)

// machineClock is the clock of a machine, which a test can set wrong.
type machineClock struct{ ahead atomic.Int64 }

func (m *machineClock) now() time.Time      { return time.Now().Add(time.Duration(m.ahead.Load())) }
func (m *machineClock) set(d time.Duration) { m.ahead.Store(int64(d)) }

func fromNow(d time.Duration) api.Timestamp {
	return api.Timestamp(time.Now().Add(d).UnixMilli())
}

// timed is a single server in virtual time.
type timed struct {
	*Node
	t       *testing.T
	dir     string
	machine machineClock
	output  output
}

func newTimed(t *testing.T) *timed {
	s := &timed{t: t, dir: tempDir(t)}
	s.output.set(t.Output())
	s.restart(0)
	t.Cleanup(func() { s.must(s.Close()) })
	return s
}

func (s *timed) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// restart starts the server with a clock that is ahead by d.
func (s *timed) restart(d time.Duration) {
	s.t.Helper()
	if s.Node != nil {
		s.must(s.Close())
	}
	s.machine.set(d)
	logger := slog.New(slog.NewTextHandler(&s.output, &slog.HandlerOptions{Level: slog.LevelWarn}))
	var err error
	s.Node, err = Open(Config{DataDir: s.dir, Logger: logger, machineClock: s.machine.now})
	s.must(err)
}

// putExpiring writes ten points that have a month to live.
func putExpiring(t *testing.T, db *engine.Coordinator, collection string, config api.CollectionConfig) {
	t.Helper()
	var points []api.Point
	for i := range 10 {
		points = append(points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed([]float32{1, 1}),
			Expires: int64(fromNow(30 * oneDay))})
	}
	err := db.CreateCollection(t.Context(), collection, config)
	if err == nil {
		_, err = db.Write(t.Context(), collection, []api.Operation{{Kind: api.OpUpsert, Points: points}}, api.WriteOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func wantVisible(t *testing.T, db *engine.Coordinator, collection string, want int) {
	t.Helper()
	if got, err := db.Count(t.Context(), collection, api.CountRequest{}); got != want || err != nil {
		t.Errorf("collection %s shows %d points, want %d: %v", collection, got, want, err)
	}
}

func submitTo(t *testing.T, s *scheduler.Scheduler, queue string, task api.NewTask) api.TaskID {
	t.Helper()
	task.Payload = []byte("1")
	submitted, err := s.Tasks().Submit(t.Context(), queue, []api.NewTask{task})
	if err != nil || submitted[0].Err != nil {
		t.Fatal(submitted, err)
	}
	return submitted[0].TaskID
}

func wantStatus(t *testing.T, s *scheduler.Scheduler, what string, id api.TaskID, want api.TaskStatus) {
	t.Helper()
	if task, err := s.Tasks().Get(background, id); task.Status != want || err != nil {
		t.Errorf("%s is %v, want %v: %v", what, task.Status, want, err)
	}
}

// leaseNew submits a task to a queue of its own, and leases it for some seconds.
func leaseNew(t *testing.T, s *scheduler.Scheduler, queue string, seconds int) api.TaskID {
	t.Helper()
	id := submitTo(t, s, queue, api.NewTask{})
	if err := s.Agents().Register(t.Context(), queue, api.AgentConfig{Queues: []string{queue}}); err != nil {
		t.Fatal(err)
	}
	if got, err := s.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: queue, LeaseSeconds: seconds}); len(got) != 1 {
		t.Fatal(got, err)
	}
	return id
}

// wantWorking checks that new tasks follow a clock that is ahead by d.
func wantWorking(t *testing.T, s *scheduler.Scheduler, d time.Duration) {
	t.Helper()
	soon := submitTo(t, s, "new", api.NewTask{RunAt: fromNow(d + 2*time.Second)})
	later := submitTo(t, s, "new", api.NewTask{RunAt: fromNow(d + oneDay)})
	urgent := submitTo(t, s, "new", api.NewTask{Deadline: fromNow(d + oneDay)})
	late := submitTo(t, s, "new", api.NewTask{Deadline: fromNow(d + 3*time.Second)})
	leased := leaseNew(t, s, "lease"+strings.ReplaceAll(soon.String(), "-", ""), 1)
	time.Sleep(8 * time.Second)
	wantStatus(t, s, "a new task for two seconds later", soon, api.TaskQueued)
	wantStatus(t, s, "a new task for tomorrow", later, api.TaskScheduled)
	wantStatus(t, s, "a new task with a deadline tomorrow", urgent, api.TaskQueued)
	wantStatus(t, s, "a new task that is late", late, api.TaskFailed)
	wantStatus(t, s, "a task whose lease is over", leased, api.TaskQueued)
}

func putTicker(t *testing.T, n *Node, name string) {
	t.Helper()
	s := api.Schedule{Queue: "tick", EverySeconds: 2, Task: api.NewTask{Payload: []byte("1")}}
	if _, err := n.Schedules().Put(t.Context(), name, s, nil); err != nil {
		t.Fatal(err)
	}
}

// wantTicking checks that a schedule has just run by a clock that is ahead by d.
func wantTicking(t *testing.T, n *Node, name string, d time.Duration) {
	t.Helper()
	info, err := n.Schedules().Info(name)
	if err != nil || info.LastRun == nil || info.LastRun.At < fromNow(d-5*time.Second) || info.NextRun > fromNow(d+5*time.Second) {
		t.Errorf("schedule %s: last run %+v, next run %v, and now is %v: %v", name, info.LastRun, info.NextRun, fromNow(d), err)
	}
}

// perishable are things that a jump of a year would end.
type perishable struct{ later, urgent, running, ended api.TaskID }

func (s *timed) putPerishable() (p perishable) {
	t, tasks := s.t, s.Scheduler()
	putExpiring(t, s.Engine(), "c", api.DefaultCollectionConfig(2, api.Dot))
	_, err := tasks.States().Put(t.Context(), "state", []byte("1"), api.StateWrite{TTLSeconds: 86_400})
	s.must(err)
	putTicker(t, s.Node, "s")
	p.later = submitTo(t, tasks, "q", api.NewTask{RunAt: fromNow(oneDay)})
	p.urgent = submitTo(t, tasks, "q", api.NewTask{Deadline: fromNow(oneDay)})
	p.ended = submitTo(t, tasks, "q", api.NewTask{Deadline: fromNow(time.Second)})
	p.running = leaseNew(t, tasks, "work", 600)
	time.Sleep(2 * time.Second)
	return p
}

// TestClockComesBack sets the clock of a single server wrong for a moment.
func TestClockComesBack(t *testing.T) {
	f := func(name string, wrong time.Duration, set func(*timed, time.Duration)) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				s := newTimed(t)
				p := s.putPerishable()
				set(s, wrong)
				time.Sleep(25 * time.Second) // all sweeps have run
				if !strings.Contains(s.output.String(), "If the clock is wrong") {
					t.Error("the server has not warned")
				}
				set(s, 0)
				time.Sleep(2 * time.Second)

				wantVisible(t, s.Engine(), "c", 10)
				_, err := s.Scheduler().States().Get(t.Context(), "state")
				s.must(err)
				wantStatus(t, s.Scheduler(), "the task for tomorrow", p.later, api.TaskScheduled)
				wantStatus(t, s.Scheduler(), "the task with a deadline", p.urgent, api.TaskQueued)
				wantStatus(t, s.Scheduler(), "the running task", p.running, api.TaskRunning)
				wantStatus(t, s.Scheduler(), "the ended task", p.ended, api.TaskFailed)
				wantWorking(t, s.Scheduler(), 0)
				wantTicking(t, s.Node, "s", 0)
			})
		})
	}
	running := func(s *timed, d time.Duration) { s.machine.set(d) }
	f("ahead at a start", oneYear, (*timed).restart)
	f("ahead while running", oneYear, running)
	f("behind at a start", -oneYear, (*timed).restart)
	f("behind while running", -oneYear, running)
}

// TestDeletesDuringHold deletes points that only a wrong clock has made expire. They must not come
// back with the others.
func TestDeletesDuringHold(t *testing.T) {
	virtual(t, func(t *testing.T) {
		s := newTimed(t)
		putExpiring(t, s.Engine(), "c", api.DefaultCollectionConfig(2, api.Dot))
		s.restart(oneYear)
		some, err := api.ParseFilter([]byte(`{"must":[{"has_id":[2,3,4]}]}`))
		s.must(err)
		mustWrite(t, s.Engine(), "c", api.Operation{Kind: api.OpDelete, IDs: idRange(0, 2)})
		mustWrite(t, s.Engine(), "c", api.Operation{Kind: api.OpDelete, Filter: some})
		s.restart(0)
		time.Sleep(2 * time.Second)
		wantVisible(t, s.Engine(), "c", 5)
	})
}

// TestRealPause starts a server after three months.
func TestRealPause(t *testing.T) {
	const pause = 90 * oneDay
	f := func(name string, endHold func(*timed)) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				s := newTimed(t)
				p := s.putPerishable()
				s.restart(pause)
				wantVisible(t, s.Engine(), "c", 0)
				wantWorking(t, s.Scheduler(), pause)
				wantTicking(t, s.Node, "s", pause)
				s.restart(pause) // the hold is stored
				wantStatus(t, s.Scheduler(), "the task that is due", p.later, api.TaskQueued)
				wantStatus(t, s.Scheduler(), "the late task", p.urgent, api.TaskScheduled)

				endHold(s)
				time.Sleep(12 * time.Second)
				wantStatus(t, s.Scheduler(), "the late task", p.urgent, api.TaskFailed)
				s.restart(0) // shows what is gone for good
				wantVisible(t, s.Engine(), "c", 0)
			})
		})
	}
	f("confirmed", func(s *timed) {
		if logs, err := s.ConfirmTime(s.t.Context()); logs != 1 || err != nil {
			s.t.Errorf("confirmed %d logs: %v", logs, err)
		}
	})
	f("an hour later", func(s *timed) {
		s.restart(pause + clock.HoldMax - 15*time.Second)
	})
}

// TestRepairTime repairs a server that has worked with a wrong clock from its first start.
func TestRepairTime(t *testing.T) {
	virtual(t, func(t *testing.T) {
		s := newTimed(t)
		s.restart(oneYear)
		_, err := s.ConfirmTime(t.Context())
		s.must(err)
		putTicker(t, s.Node, "s")
		delayed := submitTo(t, s.Scheduler(), "q", api.NewTask{DelayMS: 20_000})
		early := submitTo(t, s.Scheduler(), "q", api.NewTask{RunAt: fromNow(oneDay)})
		running := leaseNew(t, s.Scheduler(), "work", 15)
		_, err = s.Scheduler().States().Put(t.Context(), "state", []byte("1"), api.StateWrite{TTLSeconds: 20})
		s.must(err)
		time.Sleep(3 * time.Second)
		s.restart(0)
		for _, want := range []int{1, 0} {
			if logs, err := s.RepairTime(t.Context()); logs != want || err != nil {
				t.Errorf("repaired %d logs, want %d: %v", logs, want, err)
			}
		}
		s.restart(0) // the repair is stored
		wantWorking(t, s.Scheduler(), 0)
		wantTicking(t, s.Node, "s", 0)
		wantStatus(t, s.Scheduler(), "the delayed task", delayed, api.TaskScheduled)
		wantStatus(t, s.Scheduler(), "the running task", running, api.TaskRunning)
		time.Sleep(15 * time.Second)
		wantStatus(t, s.Scheduler(), "the delayed task", delayed, api.TaskQueued)
		wantStatus(t, s.Scheduler(), "the task for tomorrow", early, api.TaskScheduled)
		wantStatus(t, s.Scheduler(), "the task whose lease is over", running, api.TaskQueued)
		if _, err := s.Scheduler().States().Get(t.Context(), "state"); api.KindOf(err) != api.KindNotFound {
			t.Errorf("the state has not expired: %v", err)
		}
	})
}

// TestLongIdleIsNoJump checks that a log without requests still gets entries.
func TestLongIdleIsNoJump(t *testing.T) {
	testutil.Long(t)
	virtual(t, func(t *testing.T) {
		s := newTimed(t)
		time.Sleep(clock.GapMax + time.Minute)
		s.restart(0)
		if hold := s.replica.Clock.Hold(); hold != 0 {
			t.Errorf("a hold of %v", hold)
		}
	})
}

// eachLog calls fn for all replicas of the nodes.
func eachLog(nodes []*clusterNode, fn func(*replica.Replica)) {
	for _, n := range running(nodes) {
		fn(n.replica)
		n.cluster.Shards().EachOpen(fn)
	}
}

func wantRightTime(t *testing.T, nodes []*clusterNode) {
	t.Helper()
	eachLog(nodes, func(r *replica.Replica) {
		last, _ := r.Clock.State()
		if off := time.Until(time.UnixMilli(r.Clock.Now())); off.Abs() > clock.Tolerance || last > int64(fromNow(clock.Tolerance)) {
			t.Errorf("a log is off by %v, and its last entry is of %v", off, api.Timestamp(last))
		}
	})
}

// newTimedCluster returns three nodes with shards and a team of one, two and three copies.
func newTimedCluster(t *testing.T) []*clusterNode {
	nodes := newTestCluster(t, 3)
	first := nodes[0].get()
	putExpiring(t, first.Engine(), "all", api.DefaultCollectionConfig(2, api.Dot))
	putExpiring(t, first.Engine(), "one", placedConfig(3, 1))
	putExpiring(t, first.Engine(), "two", placedConfig(1, 2))
	teams, _ := first.Teams()
	if err := teams.Create(t.Context(), "team", 1); err != nil {
		t.Fatal(err)
	}
	putTicker(t, leaderOf(t, nodes).get(), "s")
	return nodes
}

// TestOneWrongClock lets a node with a wrong clock lead, after a start and while it runs.
func TestOneWrongClock(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTimedCluster(t)
		wrong := nodes[0]
		for i, d := range []time.Duration{oneYear, -oneYear} {
			if i == 0 {
				wrong.shut()
				wrong.machine.set(d)
				wrong.start()
			} else {
				wrong.machine.set(d)
				nodes[2].shut() // the two others disagree
			}
			testutil.Eventually(t, "the wrong node leads", func() bool {
				m := wrong.get().Membership()
				return m.Leading() || m.TransferLeadership(t.Context(), m.Self()) == nil && m.Leading()
			})
			wantWorking(t, wrong.get().Scheduler(), 0)
			wantTicking(t, wrong.get(), "s", 0)
			wantRightTime(t, nodes)
			wantVisible(t, wrong.get().Engine(), "all", 10)
			if i == 0 {
				wantVisible(t, wrong.get().Engine(), "one", 10)
				wantVisible(t, wrong.get().Engine(), "two", 10)
			}
			if offset := wrong.get().cluster.Clock().Offset(); (offset - d).Abs() > time.Second {
				t.Errorf("the node reports an offset of %v, want %v", offset, d)
			}
		}
	})
}

// TestLongRepairTimeOfCluster sets all clocks wrong, confirms that, and then repairs all logs
// through one node.
func TestLongRepairTimeOfCluster(t *testing.T) {
	testutil.Long(t)
	virtual(t, func(t *testing.T) {
		const logs = 6
		nodes := newTimedCluster(t)
		time.Sleep(3 * time.Second) // the team has a leader
		setAll := func(d time.Duration) {
			for _, n := range nodes {
				n.machine.set(d)
			}
			time.Sleep(5 * time.Second)
		}
		setAll(7 * oneDay)
		if got, err := nodes[1].get().ConfirmTime(t.Context()); got != logs || err != nil {
			t.Errorf("confirmed %d logs, want %d: %v", got, logs, err)
		}
		setAll(0)
		nodes[2].shut()
		if _, err := nodes[1].get().RepairTime(t.Context()); err == nil {
			t.Error("the repair has not noticed that a node is missing")
		}
		nodes[2].start()
		testutil.Eventually(t, "the repair", func() bool {
			_, err := nodes[1].get().RepairTime(t.Context())
			return err == nil
		})
		leader := leaderOf(t, nodes).get()
		wantWorking(t, leader.Scheduler(), 0)
		wantTicking(t, leader, "s", 0)
		wantRightTime(t, nodes)
	})
}
