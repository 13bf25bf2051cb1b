package scheduler

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// These are the settings of the queue in the model test.
const (
	modelDepth       = 12 // MaxDepth and MaxOverflow together
	modelLease       = 10 // seconds
	modelAttempts    = 3
	modelGrace       = 5      // seconds
	modelWindow      = 30_000 // milliseconds
	modelBackoff     = 1_000
	modelBackoffMost = 3_000
)

// modelTask is the model's view of a task.
type modelTask struct {
	id       api.TaskID
	number   int // position among the submitted tasks
	priority int
	status   api.TaskStatus
	attempt  int
	series   int
	crashes  int // in a row
	agent    string
	lease    api.LeaseID
	expires  int64
	started  int64
	start    int64 // requested start time
	runAt    int64 // end of the wait, while the task is scheduled
	deadline int64
	timeout  int64 // milliseconds
	renewed  int64 // when the timeout began again
	cancelBy int64
	parents  []*modelTask
	open     []*modelTask // parents that it waits for
	stubborn bool         // runs even if its dependencies fail
	result   string
}

func (m *modelTask) due() int64 {
	due := m.deadline
	sooner := func(at int64) {
		if at != 0 && (due == 0 || at < due) {
			due = at
		}
	}
	switch m.status {
	case api.TaskScheduled:
		sooner(m.runAt)
	case api.TaskRunning:
		sooner(m.expires)
		sooner(m.cancelBy)
		if m.timeout > 0 {
			sooner(max(m.started, m.renewed) + m.timeout)
		}
	}
	return due
}

type modelKey struct {
	task    *modelTask
	payload string
}

// schedulerModel applies the same operations to a scheduler and to a simple list of tasks.
type schedulerModel struct {
	*harness
	evicts    bool
	tasks     []*modelTask // in the order of submission
	keys      map[string]modelKey
	capacity  map[string]int
	lastLease api.LeaseID
	stale     []modelTask // copies of running tasks, whose leases may have ended since
}

// waiting counts the scheduled tasks if delayed is set, or else all other waiting tasks.
func (m *schedulerModel) waiting(delayed bool) (n int) {
	for _, t := range m.tasks {
		if t.status != api.TaskRunning && !t.status.Terminal() && (t.status == api.TaskScheduled) == delayed {
			n++
		}
	}
	return n
}

func (m *schedulerModel) set(t *modelTask, status api.TaskStatus) {
	if t.status == api.TaskRunning {
		t.expires, t.cancelBy = 0, 0
	}
	t.status = status
	if status != api.TaskScheduled {
		t.runAt = 0
	}
}

func (m *schedulerModel) end(t *modelTask, status api.TaskStatus) {
	if status == api.TaskFailed && t.cancelBy != 0 {
		status = api.TaskCancelled
	}
	m.set(t, status)
	for _, child := range m.tasks {
		i := slices.Index(child.open, t)
		switch {
		case child.status != api.TaskBlocked || i < 0:
		case status != api.TaskCompleted && !child.stubborn:
			m.end(child, api.TaskFailed)
		default:
			child.open = slices.Delete(child.open, i, i+1)
			m.unblock(child)
		}
	}
}

// begin makes a new or redriven task wait for its unfinished parents, its time or an agent.
func (m *schedulerModel) begin(t *modelTask) {
	t.open = slices.DeleteFunc(slices.Clone(t.parents), func(p *modelTask) bool { return p.status.Terminal() })
	m.unblock(t)
}

func (m *schedulerModel) unblock(t *modelTask) {
	switch {
	case len(t.open) > 0:
		m.set(t, api.TaskBlocked)
	case t.start > m.now:
		m.set(t, api.TaskScheduled)
		t.runAt = t.start
	default:
		m.set(t, api.TaskQueued)
	}
}

func (m *schedulerModel) fail(t *modelTask, final bool, pause int64) {
	switch {
	case final || t.series >= modelAttempts:
		m.end(t, api.TaskFailed)
		return
	case t.cancelBy != 0:
		m.end(t, api.TaskCancelled)
		return
	}
	t.crashes++
	if pause != 0 { // only crashes have no backoff
		t.crashes = 0
	}
	if pause < 0 {
		pause = int64(min(modelBackoff<<(t.series-1), modelBackoffMost))
	}
	if pause == 0 {
		m.set(t, api.TaskQueued)
		return
	}
	m.set(t, api.TaskScheduled)
	t.runAt = m.now + pause
}

func (m *schedulerModel) expire(t *modelTask) {
	due := func(at int64) bool { return at != 0 && at <= m.now }
	switch {
	case due(t.deadline):
		m.end(t, api.TaskFailed)
	case t.status == api.TaskScheduled:
		m.set(t, api.TaskQueued)
	case due(t.cancelBy):
		m.end(t, api.TaskCancelled)
	case due(t.expires):
		m.fail(t, false, 0)
	default:
		m.fail(t, false, -1)
	}
}

// passTime advances the clock of the scheduler and of the model.
func (m *schedulerModel) passTime(t *rapid.T) {
	m.pass(rapid.SampledFrom([]int64{1, 500, 1_000, 3_000, 5_000, 10_000, 31_000}).Draw(t, "ms"))
	for {
		var next *modelTask
		for _, c := range m.tasks {
			if due := c.due(); !c.status.Terminal() && due != 0 && due <= m.now && (next == nil || due < next.due()) {
				next = c
			}
		}
		if next == nil {
			return
		}
		m.expire(next)
	}
}

func (m *schedulerModel) submitOne(t *rapid.T) {
	n := api.NewTask{Payload: json.RawMessage(rapid.SampledFrom([]string{"1", "2"}).Draw(t, "payload"))}
	c := &modelTask{number: len(m.tasks), status: api.TaskBlocked}
	if rapid.Bool().Draw(t, "plain") {
		n.IdempotencyKey = rapid.SampledFrom([]string{"", "k", "l"}).Draw(t, "key")
	} else {
		c.priority = rapid.IntRange(0, 2).Draw(t, "priority")
		if c.timeout = rapid.SampledFrom([]int64{0, 0, 2, 20}).Draw(t, "timeout"); c.timeout > 0 {
			n.TimeoutSeconds = int(c.timeout)
			c.timeout *= 1_000
		}
		if delay := rapid.SampledFrom([]int64{0, 0, 700, 4_000}).Draw(t, "delay"); delay > 0 {
			n.DelayMS, c.start = delay, m.now+delay
		}
		if deadline := rapid.SampledFrom([]int64{0, 0, 5_000, 20_000}).Draw(t, "deadline"); deadline > 0 {
			c.deadline = m.now + deadline
			n.Deadline = api.Timestamp(c.deadline)
		}
		for range rapid.IntRange(0, 2).Draw(t, "parents") {
			if p := m.any(t); p != nil && !slices.Contains(c.parents, p) {
				c.parents, n.DependsOn = append(c.parents, p), append(n.DependsOn, p.id)
			}
		}
		c.stubborn = rapid.Bool().Draw(t, "stubborn")
		n.RunOnDependencyFailure = c.stubborn
	}
	n.Priority = &c.priority
	out := m.submit("q", n)
	if k, ok := m.keys[n.IdempotencyKey]; ok { // no task expires in this test
		if k.payload != string(n.Payload) {
			if api.CodeOf(out.Err) != api.CodeKeyReused {
				t.Fatalf("a key was used for another task: %+v", out)
			}
		} else if out.Err != nil || !out.Deduplicated || out.TaskID != k.task.id || out.Status != k.task.status {
			t.Fatalf("submitted again: %+v, want task %s", out, k.task.id)
		}
		return
	}
	delayed := c.start > m.now && len(c.parents) == 0
	if m.waiting(delayed) >= modelDepth {
		var victim *modelTask
		for p := 0; m.evicts && !delayed && p < c.priority && victim == nil; p++ {
			for _, v := range m.tasks {
				if v.priority == p && v.status == api.TaskQueued {
					victim = v
				}
			}
		}
		if victim == nil {
			if api.CodeOf(out.Err) != api.CodeQueueFull {
				t.Fatalf("submitted to a full queue: %+v", out)
			}
			return
		}
		m.end(victim, api.TaskFailed)
	}
	if out.Err != nil || out.Deduplicated {
		t.Fatalf("submitted: %+v", out)
	}
	c.id = out.TaskID
	m.tasks = append(m.tasks, c)
	if n.IdempotencyKey != "" {
		m.keys[n.IdempotencyKey] = modelKey{c, string(n.Payload)}
	}
	if !c.stubborn && slices.ContainsFunc(c.parents, func(p *modelTask) bool {
		return p.status.Terminal() && p.status != api.TaskCompleted
	}) {
		m.end(c, api.TaskFailed)
	} else {
		m.begin(c)
	}
	if out.Status != c.status {
		t.Fatalf("submitted: %s, want %s", out.Status, c.status)
	}
}

// any returns one of the latest tasks, or nil if there is none.
func (m *schedulerModel) any(t *rapid.T) *modelTask {
	if len(m.tasks) == 0 {
		return nil
	}
	return m.tasks[max(0, len(m.tasks)-1-rapid.IntRange(0, 11).Draw(t, "task"))]
}

func (m *schedulerModel) held(agent string) (n int) {
	for _, t := range m.tasks {
		if t.status == api.TaskRunning && t.agent == agent {
			n++
		}
	}
	return n
}

func (m *schedulerModel) leaseSome(t *rapid.T) {
	agent := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "agent")
	want := rapid.IntRange(1, 4).Draw(t, "tasks")
	var queued []*modelTask
	for _, c := range m.tasks {
		if c.status == api.TaskQueued {
			queued = append(queued, c)
		}
	}
	slices.SortStableFunc(queued, func(a, b *modelTask) int { return cmp.Compare(b.priority, a.priority) })
	guarded := slices.ContainsFunc(m.tasks, func(c *modelTask) bool {
		return c.status == api.TaskRunning && c.agent == agent && (c.crashes > 1 || c.crashes == 1 && c.series == modelAttempts)
	})
	queued = slices.DeleteFunc(queued, func(c *modelTask) (skipped bool) {
		last := c.series+1 >= modelAttempts
		suspect := c.crashes > 1 || c.crashes == 1 && last
		skipped, guarded = guarded && (suspect || last), guarded || suspect
		return skipped
	})
	queued = queued[:min(len(queued), want, m.capacity[agent]-m.held(agent))]

	m.s.state.queues["q"].streaks = newStreaks() // the model knows no failing agents; see outliers_test.go
	got := m.lease(agent, want)
	for i := 1; i < len(queued) && len(got) < len(queued) && m.bounds != defaultBounds; i++ { // the budget ends a grant early
		got = append(got, m.lease(agent, want-len(got))...)
	}
	if len(got) != len(queued) {
		t.Fatalf("agent %s leased %d tasks, want %d", agent, len(got), len(queued))
	}
	for i, c := range queued {
		if got[i].ID != c.id {
			t.Fatalf("lease %d is of task %s, want %s, the submission %d", i, got[i].ID, c.id, c.number)
		}
		if got[i].LeaseID <= m.lastLease {
			t.Fatalf("lease %s after %s", got[i].LeaseID, m.lastLease)
		}
		m.lastLease = got[i].LeaseID
		c.status, c.agent, c.lease, c.started, c.expires = api.TaskRunning, agent, got[i].LeaseID, m.now, m.now+modelLease*1_000
		c.attempt++
		c.series++
		m.stale = append(m.stale, *c)
	}
}

// callSome makes a call with a lease that is valid or was valid once.
func (m *schedulerModel) callSome(t *rapid.T) {
	if len(m.stale) == 0 {
		return
	}
	lease := m.stale[max(0, len(m.stale)-1-rapid.IntRange(0, 5).Draw(t, "lease"))]
	c := m.tasks[lease.number]
	call := api.TaskCall{ID: c.id, LeaseID: lease.lease,
		Kind: rapid.SampledFrom([]api.TaskCallKind{api.CallComplete, api.CallComplete, api.CallFail, api.CallRelease, api.CallHeartbeat, api.CallRequestInput}).Draw(t, "kind")}
	holds := c.status == api.TaskRunning && c.lease == lease.lease
	want := api.CodeLeaseLost
	switch {
	case holds:
		want = ""
	case c.status.Terminal() && c.lease == lease.lease:
		want = api.CodeTaskTerminal
	}
	switch call.Kind {
	case api.CallComplete:
		call.Result = json.RawMessage(rapid.SampledFrom([]string{"1", "2"}).Draw(t, "result"))
		if c.status == api.TaskCompleted && c.lease == lease.lease && c.result == string(call.Result) {
			want = ""
		}
		if holds {
			c.result = string(call.Result)
			m.end(c, api.TaskCompleted)
		}
	case api.CallFail:
		call.Error.Code, call.Final = "x", rapid.IntRange(0, 4).Draw(t, "final") == 0
		call.RetryAfterMS = rapid.SampledFrom([]int64{0, 2_000}).Draw(t, "pause")
		if holds {
			m.fail(c, call.Final, cmp.Or(call.RetryAfterMS, -1))
		}
	case api.CallRelease, api.CallRequestInput:
		if holds {
			c.series--
			if call.Kind == api.CallRequestInput && c.cancelBy == 0 {
				c.crashes = 0
			}
			switch {
			case c.cancelBy != 0:
				m.end(c, api.TaskCancelled)
			case call.Kind == api.CallRelease:
				m.set(c, api.TaskQueued)
			default:
				m.set(c, api.TaskInputRequired)
			}
		}
	case api.CallHeartbeat:
		call.Extend = rapid.SampledFrom([]int{0, 1, 20}).Draw(t, "extend")
		if holds {
			c.expires = m.now + int64(cmp.Or(call.Extend, modelLease))*1_000
		}
	}
	if out := m.call(call); api.CodeOf(out.Err) != want || want == "" && out.Status != c.status {
		t.Fatalf("call %d of task %s, which is %s: %+v, want code %q", call.Kind, c.id, c.status, out, want)
	}
}

func (m *schedulerModel) cancelSome(t *rapid.T) {
	c := m.any(t)
	if c == nil {
		return
	}
	want := api.Code("")
	switch {
	case c.status == api.TaskRunning:
		if c.cancelBy == 0 {
			c.cancelBy = m.now + modelGrace*1_000
		}
	case !c.status.Terminal():
		m.end(c, api.TaskCancelled)
	case c.status != api.TaskCancelled:
		want = api.CodeTaskTerminal
	}
	if _, err := m.s.Tasks().Cancel(background, c.id); api.CodeOf(err) != want {
		t.Fatalf("cancel task %s: %v, want code %q", c.id, err, want)
	}
}

func (m *schedulerModel) giveSome(t *rapid.T) {
	c := m.any(t)
	if c == nil {
		return
	}
	asked := c.status == api.TaskInputRequired
	if asked {
		m.set(c, api.TaskQueued)
	}
	if _, err := m.s.Tasks().GiveInput(background, c.id, api.Answer{Response: []byte(`1`)}); (err == nil) != asked {
		t.Fatalf("give input to task %s, which asked: %t: %v", c.id, asked, err)
	}
}

func (m *schedulerModel) redriveSome(t *rapid.T) {
	c := m.any(t)
	if c == nil {
		return
	}
	want := 0
	doomed := !c.stubborn && slices.ContainsFunc(c.parents, func(p *modelTask) bool { return p.status > api.TaskCompleted })
	if c.status == api.TaskFailed && m.waiting(false) < modelDepth && !doomed {
		want = 1
		c.series, c.deadline, c.cancelBy = 0, 0, 0
		m.begin(c)
		for _, child := range m.tasks {
			if child.status == api.TaskBlocked && child != c && slices.Contains(child.parents, c) {
				child.open = append(child.open, c)
			}
		}
	}
	if n, err := m.s.Tasks().Redrive(background, "q", []api.TaskID{c.id}); n != want || err != nil {
		t.Fatalf("redrive task %s: %d, %v, want %d", c.id, n, err, want)
	}
}

func (m *schedulerModel) agentDies(t *rapid.T) {
	agent := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "agent")
	m.must(m.s.EndLeases(background, agent, "died"))
	for _, c := range m.tasks {
		if c.status == api.TaskRunning && c.agent == agent {
			m.fail(c, false, 0)
		}
	}
}

func (m *schedulerModel) restart(t *rapid.T) {
	before := m.state()
	m.reopen()
	if after := m.state(); after != before {
		t.Fatalf("before the restart:\n%s\nafter it:\n%s", before, after)
	}
	if rapid.Bool().Draw(t, "elected") {
		m.command([]byte{byte(commands.CommandElected)})
		for _, c := range m.tasks {
			if c.status == api.TaskRunning {
				c.expires, c.renewed = max(c.expires, m.now+modelLease*1_000), m.now
			}
		}
	}
}

// check compares all tasks and the queue's counters with the model.
func (m *schedulerModel) check(t *rapid.T) {
	var counts [api.TaskCancelled + 1]int
	for _, c := range m.tasks {
		got, err := m.s.Tasks().Get(background, c.id)
		if err != nil {
			t.Fatalf("task %s: %v", c.id, err)
		}
		if got.Status != c.status || got.Attempt != c.attempt || int64(got.LeaseExpiresAt) != c.expires ||
			got.CancelRequested != (c.cancelBy != 0) {
			t.Fatalf("task %s, the submission %d: %+v, want %+v", c.id, c.number, got, *c)
		}
		if c.status == api.TaskRunning && (got.LeaseID != c.lease || got.Agent != c.agent) {
			t.Fatalf("task %s is held by %s under %s, want %s under %s", c.id, got.Agent, got.LeaseID, c.agent, c.lease)
		}
		counts[c.status]++
	}
	q := m.s.state.queues["q"]
	if q.counts != counts {
		t.Fatalf("tasks by status: %v, want %v", q.counts, counts)
	}
	if q.waiting() != m.waiting(false)+m.waiting(true) || q.ready.Len() != counts[api.TaskQueued] || q.reserved != 0 {
		t.Fatalf("%d wait, %d are ready, %d reserved; want %d and %d", q.waiting(), q.ready.Len(), q.reserved,
			m.waiting(false)+m.waiting(true), counts[api.TaskQueued])
	}
	for id, a := range m.s.state.agents {
		if len(a.held) != m.held(id) || int(a.inFlight.Load()) != len(a.held) || a.heldDurable != len(a.held) ||
			a.reserved != 0 || len(a.held) > a.config.Capacity {
			t.Fatalf("agent %s holds %d (%d counted, %d durable, %d reserved), want %d", id, len(a.held),
				a.inFlight.Load(), a.heldDurable, a.reserved, m.held(id))
		}
	}
}

// state describes everything that the scheduler knows and that a restart must not change.
func (h *harness) state() string {
	s := h.s
	var b strings.Builder
	shared, err := s.States().List(background, api.StateList{Limit: api.MaxTaskBatch})
	h.must(err)
	fmt.Fprintln(&b, "numbers", s.state.nextQueue, s.state.nextAgent, "states", shared)
	names := func(tasks []*task) (ids []string) {
		for _, t := range tasks {
			ids = append(ids, t.id.String())
		}
		return ids
	}
	for _, t := range s.state.ordered(func(t *task) bool { return t.queue.durable() }) {
		submitted := t.submission()
		submitted.Payload, submitted.Metadata, submitted.IdempotencyKey = nil, nil, "" // may be in the row only
		body := commands.AppendBody(nil, &submitted)
		whole, err := s.state.whole(t)
		if err != nil {
			return err.Error()
		}
		fmt.Fprintf(&b, "task %s seq %d header %x body %x open %d due %d timer %t dependents %v\n", t.id, t.Seq,
			commands.AppendHeader(nil, t.queue.id, t.Seq, whole.header()), body, t.openDependencies, t.due(s.state.timers.jump), t.timer != 0,
			names(slices.DeleteFunc(slices.Clone(s.state.dependents[t.id]),
				func(c *task) bool { return c.Status != api.TaskBlocked })))
	}
	for _, name := range slices.Sorted(maps.Keys(s.state.queues)) {
		q := s.state.queues[name]
		fmt.Fprintf(&b, "queue %s %d %+v size %d waiting %d counts %v\n", name, q.id, q.config, q.size, q.waiting(), q.counts)
		for p := range q.queued {
			fmt.Fprintln(&b, "  queued", p, names(slices.Collect(q.queued[p].Values())))
			for t := range q.queued[p].Values() {
				if t.Queued() {
					fmt.Fprintln(&b, "  ready", p, t.new.FairnessKey, t.id, t.Since)
				}
			}
		}
		for _, key := range slices.Sorted(maps.Keys(q.limits.leases)) {
			fmt.Fprintln(&b, "  key", key, q.limits.leases[key])
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.state.agents)) {
		a := s.state.agents[id]
		held := slices.Collect(maps.Values(a.held))
		sortTasks(held)
		fmt.Fprintf(&b, "agent %s %d %+v draining %t holds %v\n", id, a.number, a.config, a.draining.Load(), names(held))
	}
	return b.String()
}

// TestModel applies random operations to a scheduler and to a simple model, and compares every task
// after every step. At the end it replays the log into an empty store, which must get the same
// rows, and restarts the scheduler, which must then know the same as before. Most runs have a tiny
// budget, so that commands are split and postponed. Use -rapid.checks=N for a longer run, and
// -rapid.seed=S to repeat one.
func TestModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &schedulerModel{harness: newHarness(t), evicts: rapid.Bool().Draw(t, "evicts"),
			keys: map[string]modelKey{}, capacity: map[string]int{"a": 2, "b": 3}}
		defer func() { m.close() }()
		if rapid.Bool().Draw(t, "spills") {
			m.memoryLimit, m.s.state.wholeBytes = noMemory, 0
		}
		m.limit(rapid.SampledFrom([]int{defaultBounds.command, 1, 400}).Draw(t, "budget"))
		m.queue("q", func(c *api.QueueConfig) {
			c.MaxDepth, c.MaxOverflow, c.AgingSeconds, c.LeaseSeconds, c.MaxAttempts, c.CancelGraceSeconds = modelDepth/2, modelDepth/2, 0, modelLease, modelAttempts, modelGrace
			c.Backoff = api.Backoff{InitialMS: modelBackoff, Factor: 2, MaxMS: modelBackoffMost}
			c.IdempotencyWindowSeconds = modelWindow / 1_000
			c.Routing.AffinityWaitMS = 0
			if m.evicts {
				c.DropPolicy = api.EvictLowest
			}
		})
		m.agent("a", 2, "q")
		m.agent("b", 3, "q")
		t.Repeat(map[string]func(*rapid.T){
			"":            m.check,
			"submit":      m.submitOne,
			"submit more": m.submitOne,
			"submit most": m.submitOne,
			"lease":       m.leaseSome,
			"lease more":  m.leaseSome,
			"call":        m.callSome,
			"call more":   m.callSome,
			"cancel":      m.cancelSome,
			"give input":  m.giveSome,
			"redrive":     m.redriveSome,
			"agent dies":  m.agentDies,
			"time passes": m.passTime,
			"restart":     m.restart,
		})
		m.restart(t)
		other := m.replay()
		defer other.close()
		sameRows(t, m.rows(), other.rows())
	})
}
