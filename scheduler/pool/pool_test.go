package pool

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// helper returns the definition of a pool with one test helper; change may adjust it. Helpers have
// practically unlimited time to start and to stop, so that none is killed on a slow machine. Tests
// whose helpers hang set shorter limits.
func helper(t testing.TB, mode string, change func(d *Definition)) Definition {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	d := Definition{Name: "p", Command: self, Env: map[string]string{helperVariable: mode, markerVariable: markerOf(t)}, Queues: []string{"q"},
		MinSize: 1, MaxSize: 1, WarmupIntervalMS: 1, StartTimeoutSeconds: MaxSeconds, StopGraceSeconds: MaxSeconds,
		Restart: Restart{WindowSeconds: MaxSeconds, Backoff: api.Backoff{InitialMS: 1, Factor: 1, MaxMS: 1}}}
	if strings.HasPrefix(mode, "mcp") {
		d.Kind = MCP
	}
	if change != nil {
		change(&d)
	}
	return d
}

// open opens a Supervisor and closes it at the end of the test.
func open(t testing.TB, m *memory, o Options, pools ...Definition) *Supervisor {
	t.Helper()
	o.Agents, o.Tasks, o.EndLeases = m, m, m.EndLeases
	o.Pools = pools
	s, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { shut(t, s) })
	return s
}

// shut closes a Supervisor. If the test has failed, its processes may hang, so they are killed at
// once.
func shut(t testing.TB, s *Supervisor) {
	ctx, cancel := context.WithTimeout(context.Background(), testutil.Timeout)
	defer cancel()
	if t.Failed() {
		cancel()
	}
	s.Close(ctx)
}

func readyCount(s *Supervisor) int { return s.Pools()[0].Ready }

func TestWorker(t *testing.T) {
	t.Parallel()
	m := newMemory()
	open(t, m, Options{}, helper(t, "worker", nil))
	f := func(payload, wantResult, wantError string) {
		t.Helper()
		task := m.result(t, m.submit(payload))
		switch {
		case wantError == "" && (task.Status != api.TaskCompleted || string(task.Result) != wantResult):
			t.Errorf("%s: %s with %.100s, %v", payload, task.Status, task.Result, task.Error)
		case wantError != "" && (task.Status != api.TaskFailed || task.Attempt != 1 ||
			!strings.Contains(fmt.Sprint(*task.Error), wantError)):
			t.Errorf("%s: %s after %d attempts, %v, want failure with %q", payload, task.Status,
				task.Attempt, task.Error, wantError)
		}
	}
	f(`{"a": [1, "two"]}`, `{"a":[1,"two"]}`, "")
	f(``, `null`, "")
	f(`{"text":"<&>\u2028 \"é"}`, `{"text":"<&>\u2028 \"é"}`, "")
	f(`{"do":"noise"}`, `"after noise"`, "")
	f(`{"do":"error","text":"bad luck"}`, "", "{no_luck bad luck ")
	f(`{"do":"large"}`, "", errorResult)
	f(`{"do":"crash_once"}`, `"second"`, "")
	if m.reasons[0] != "the process ended by exit" || len(m.reasons) != 1 {
		t.Errorf("leases ended because of %q", m.reasons)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.agents["p:1"]; c.Capacity != 1 || c.Transport != "exec" ||
		!slices.Equal(c.Capabilities, []string{"help"}) || c.Labels["pool"] != "p" {
		t.Errorf("registered as %+v", c)
	}
}

// TestEnvironment checks that processes do not inherit the server's environment variables, which
// may contain secrets.
func TestEnvironment(t *testing.T) {
	t.Setenv("VECTORD_API_KEY", "secret")
	m := newMemory()
	s := open(t, m, Options{}, helper(t, "worker", nil))
	var env []string
	json.Unmarshal(m.result(t, m.submit(`{"do":"env"}`)).Result, &env)
	if !slices.Contains(env, "VECTORD_AGENT=p:1") || !slices.Contains(env, "POOL_TEST="+markerOf(t)) ||
		strings.Contains(strings.Join(env, " "), "secret") {
		t.Errorf("environment %q", env)
	}
	if shown := fmt.Sprint(s.Pools()[0].Definition.Env); strings.Contains(shown, markerOf(t)) {
		t.Errorf("the status shows %s", shown)
	}
}

// TestPoison checks that a task that repeatedly kills its process becomes a dead letter, and that
// the pool goes on.
func TestPoison(t *testing.T) {
	t.Parallel()
	for _, do := range []string{"crash", "much_noise", "long_line"} {
		t.Run(do, func(t *testing.T) {
			t.Parallel()
			m := newMemory()
			s := open(t, m, Options{}, helper(t, "worker", func(d *Definition) { d.Restart.Max = 1 }))
			task := m.result(t, m.submit(`{"do":"`+do+`"}`))
			if task.Status != api.TaskFailed || task.Attempt != 3 || task.Error.Code != api.ErrorAgentDied {
				t.Errorf("%s after %d attempts, %v", task.Status, task.Attempt, task.Error)
			}
			m.result(t, m.submit(`1`))
			if p := s.Pools()[0]; p.Failed != "" || p.Restarts != 3 {
				t.Errorf("the pool: %+v", p)
			}
		})
	}
}

func TestRestartBudget(t *testing.T) {
	t.Parallel()
	f := func(mode, want string, startTimeout int) {
		t.Helper()
		s := open(t, newMemory(), Options{}, helper(t, mode,
			func(d *Definition) { d.Restart.Max, d.StartTimeoutSeconds = 2, startTimeout }))
		testutil.Eventually(t, "the pool to fail", func() bool { return s.Pools()[0].Failed != "" })
		p := s.Pools()[0]
		if p.Restarts != 3 || !strings.Contains(p.Failed, want) || p.Starting+p.Ready != 0 || len(s.Warming()) != 1 {
			t.Errorf("%s: %+v", mode, p)
		}
		// The definition lacks the values of its variables.
		if err := s.Put(t.Context(), p.Definition); api.KindOf(err) != api.KindUnsupported {
			t.Errorf("put: %v", err)
		}
	}
	f("crash_at_start", "exit", MaxSeconds)
	f("silent", "start_timeout", 1)
}

// TestRetriesAfterWindow checks that a failed pool starts again after the restart window.
func TestRetriesAfterWindow(t *testing.T) {
	t.Parallel()
	s := open(t, newMemory(), Options{}, helper(t, "crash_at_start",
		func(d *Definition) { d.Restart.Max, d.Restart.WindowSeconds = 1, 1 }))
	testutil.Eventually(t, "a failure", func() bool { return s.Pools()[0].Failed != "" })
	testutil.Eventually(t, "a retry", func() bool { return s.Pools()[0].Restarts > 2 })
}

func TestSize(t *testing.T) {
	t.Parallel()
	m := newMemory()
	s := open(t, m, Options{}, helper(t, "worker",
		func(d *Definition) { d.MinSize, d.MaxSize, d.IdleTimeoutSeconds = 2, 4, 1 }))
	testutil.Eventually(t, "two processes", func() bool {
		p := s.Pools()[0]
		if p.Warming != (p.Ready < 2) {
			t.Fatalf("%d processes are ready, warming: %v", p.Ready, p.Warming)
		}
		return p.Ready == 2
	})
	if w := s.Warming(); len(w) != 0 {
		t.Errorf("%q are warming", w)
	}
	ids := []api.TaskID{m.submit(`{"do":"wait"}`), m.submit(`{"do":"wait"}`)}
	testutil.Eventually(t, "a spare", func() bool { p := s.Pools()[0]; return p.Busy == 2 && p.Ready == 1 })
	ids = append(ids, m.submit(`{"do":"wait"}`), m.submit(`{"do":"wait"}`), m.submit(`{"do":"wait"}`))
	testutil.Eventually(t, "the most", func() bool { return s.Pools()[0].Busy == 4 })
	// The first two processes work longest, so the others are retired.
	for _, last := range []bool{false, true} {
		var cancelled []api.TaskID
		m.change(func() {
			for _, id := range ids {
				if task := m.tasks[id]; last || task.Agent != "p:1" && task.Agent != "p:2" {
					task.CancelRequested = true
					cancelled = append(cancelled, id)
				}
			}
		})
		for _, id := range cancelled {
			m.result(t, id)
		}
	}
	testutil.Eventually(t, "the surplus to go", func() bool { p := s.Pools()[0]; return p.Ready == 2 && p.Stopping+p.Busy == 0 })
	if names := m.names(); !slices.Equal(names, []string{"p:1", "p:2"}) {
		t.Errorf("agents %q", names)
	}
	if err := s.Scale("p", 3, 0); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "a third", func() bool { return readyCount(s) == 3 })
	if err := s.Scale("p", 1, 1); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "one", func() bool { p := s.Pools()[0]; return p.Ready == 1 && p.Stopping == 0 })
}

func TestRecycledAndReplaced(t *testing.T) {
	t.Parallel()
	m := newMemory()
	d := helper(t, "worker", func(d *Definition) { d.MaxTasksPerProcess = 2 })
	s := open(t, m, Options{}, d)
	for range 5 {
		m.result(t, m.submit(`1`))
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.metrics)
	testutil.Eventually(t, "two to be recycled",
		func() bool { return sample(t, registry, "vectord_pool_ends_total", "recycled") == 2 })

	id := m.submit(`{"do":"wait"}`)
	m.running(t, id)
	d.Capabilities = []string{"new"}
	if err := s.Put(t.Context(), d); err != nil {
		t.Fatal(err)
	}
	m.change(func() { m.tasks[id].CancelRequested = true })
	m.result(t, id)
	m.await(t, "the new definition", func() bool { return slices.Contains(m.agents["p:1"].Capabilities, "new") })
	if p := s.Pools()[0]; p.Restarts != 0 {
		t.Errorf("%d deaths", p.Restarts)
	}
}

// sample returns the value of a metric for a label value, or 0 if there is none.
func sample(t testing.TB, registry prometheus.Gatherer, name, label string) float64 {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if f.GetName() == name && l.GetValue() == label {
					return m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
				}
			}
		}
	}
	return 0
}

func TestCancel(t *testing.T) {
	t.Parallel()
	f := func(do, wantError string, grace int, wantDeaths uint64) {
		t.Helper()
		m := newMemory()
		s := open(t, m, Options{}, helper(t, "worker", func(d *Definition) { d.StopGraceSeconds = grace }))
		id := m.submit(`{"do":"` + do + `"}`)
		m.running(t, id)
		m.change(func() { m.tasks[id].CancelRequested = true })
		if task := m.result(t, id); task.Status != api.TaskCancelled || task.Error.Code != wantError {
			t.Errorf("%s: %s, %v", do, task.Status, task.Error)
		}
		m.result(t, m.submit(`1`))
		if p := s.Pools()[0]; p.Restarts != wantDeaths {
			t.Errorf("%s: %d deaths, want %d", do, p.Restarts, wantDeaths)
		}
	}
	f("wait", errorCancelled, MaxSeconds, 0)
	f("hang", errorCancelled, 1, 1)
}

// TestNeighbours: if a process is killed because of one task, its other tasks are retried without
// losing an attempt.
func TestNeighbours(t *testing.T) {
	t.Parallel()
	m := newMemory()
	s := open(t, m, Options{}, helper(t, "worker",
		func(d *Definition) { d.CapacityPerProcess, d.StopGraceSeconds = 2, 1 }))
	neighbour := m.submit(`{"do":"wait"}`)
	m.running(t, neighbour)
	hung := m.submit(`{"do":"hang"}`)
	m.running(t, hung)
	m.change(func() { m.tasks[hung].CancelRequested = true })
	m.result(t, hung)
	m.await(t, "the neighbour's second agent", func() bool {
		return m.tasks[neighbour].Status == api.TaskRunning && m.tasks[neighbour].LeaseID > m.tasks[hung].LeaseID+2
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tasks[neighbour].Attempt != 1 || s.Pools()[0].Restarts != 1 {
		t.Errorf("attempt %d, %d deaths", m.tasks[neighbour].Attempt, s.Pools()[0].Restarts)
	}
}

func TestLeaseLost(t *testing.T) {
	t.Parallel()
	m := newMemory()
	m.leaseTime = time.Millisecond // renewed every extendMin
	open(t, m, Options{}, helper(t, "worker", nil))
	id := m.submit(`{"do":"wait"}`)
	m.running(t, id)
	m.change(func() { m.tasks[id].LeaseID, m.tasks[id].Agent = 1000, "another" })
	m.result(t, m.submit(`1`)) // the process is free again
	m.mu.Lock()
	defer m.mu.Unlock()
	if task := m.tasks[id]; task.Status != api.TaskRunning || task.LeaseID != 1000 {
		t.Errorf("%s, lease %d", task.Status, task.LeaseID)
	}
}

func TestProgressAndLostAnswers(t *testing.T) {
	t.Parallel()
	m := newMemory()
	open(t, m, Options{}, helper(t, "worker", nil))
	id := m.submit(`{"do":"progress"}`)
	m.await(t, "progress", func() bool { return string(m.tasks[id].Progress) == `{"done":0.5}` })
	m.change(func() { m.tasks[id].CancelRequested = true })
	m.result(t, id)
	m.change(func() { m.failCalls = 3 })
	m.result(t, m.submit(`1`))
}

// anAgent waits for a ready agent and returns it.
func anAgent(t *testing.T, s *Supervisor) (found *agent) {
	t.Helper()
	p := s.pools["p"]
	testutil.Eventually(t, "an agent", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, a := range p.agents {
			if a.phase == ready {
				found = a
			}
		}
		return found != nil
	})
	return found
}

// TestDeaf checks that a process that stops reading is detected by a ping, or when a message to it
// cannot be written.
func TestDeaf(t *testing.T) {
	t.Parallel()
	m, registry := newMemory(), prometheus.NewRegistry()
	s := open(t, m, Options{Metrics: registry}, helper(t, "deaf",
		func(d *Definition) { d.StartTimeoutSeconds, d.StopGraceSeconds, d.Restart.Max = 1, 1, 1_000 }))
	first := anAgent(t, s)
	first.ping()
	<-first.conn.gone
	testutil.Eventually(t, "the death", func() bool { return sample(t, registry, "vectord_pool_deaths_total", deathHung) > 0 })
	second := anAgent(t, s)
	second.conn.writing.Lock()
	second.conn.timeout = time.Millisecond
	second.conn.writing.Unlock()
	id := m.submit(`"` + strings.Repeat("x", 1<<20) + `"`)
	testutil.Eventually(t, "the second death", func() bool { return sample(t, registry, "vectord_pool_deaths_total", deathStuck) > 0 })
	m.await(t, "another agent", func() bool { return m.tasks[id].Status == api.TaskRunning && m.tasks[id].LeaseID >= 2 })
	if m.tasks[id].Attempt != 1 { // the first process had not read the whole task
		t.Errorf("attempt %d", m.tasks[id].Attempt)
	}
	anAgent(t, s).process.kill("") // otherwise the cleanup would wait for it
}

// TestForgotten checks that an agent registers again after its registration was lost.
func TestForgotten(t *testing.T) {
	t.Parallel()
	m := newMemory()
	s := open(t, m, Options{}, helper(t, "worker", nil))
	testutil.Eventually(t, "a process", func() bool { return readyCount(s) == 1 })
	m.change(func() { clear(m.agents) })
	m.result(t, m.submit(`1`))
	waits := m.submit(`{"do":"wait"}`) // without a poll, the loss shows in the response to its heartbeat
	m.running(t, waits)
	m.change(func() { clear(m.agents) })
	m.await(t, "the registration", func() bool { return len(m.agents) == 1 })
}

// TestRemove checks that unfinished tasks are released when a pool is removed, even if the process
// has to be killed.
func TestRemove(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"worker", "stubborn"} {
		m := newMemory()
		s := open(t, m, Options{}, helper(t, mode, func(d *Definition) { d.StopGraceSeconds = 1 }))
		waits := m.submit(`{"do":"wait"}`)
		m.running(t, waits)
		if err := s.Remove(t.Context(), "p"); err != nil {
			t.Fatal(err)
		}
		if task := m.tasks[waits]; task.Status != api.TaskQueued || task.Attempt != 0 {
			t.Errorf("%s: %s after %d attempts", mode, task.Status, task.Attempt)
		}
		if len(s.Pools())+len(m.names())+len(m.reasons) > 0 {
			t.Errorf("%s: left: %v, agents %q, ends of leases %q", mode, s.Pools(), m.names(), m.reasons)
		}
		if err := s.Remove(t.Context(), "p"); api.KindOf(err) != api.KindNotFound {
			t.Errorf("removing it again: %v", err)
		}
	}
}

// TestCloseInAHurry checks that Close kills the processes when its context ends, without waiting
// for the grace period.
func TestCloseInAHurry(t *testing.T) {
	t.Parallel()
	m := newMemory()
	s := open(t, m, Options{}, helper(t, "stubborn", nil))
	id := m.submit(`{"do":"wait"}`)
	m.running(t, id)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	s.Close(ctx)
	if task := m.tasks[id]; task.Status != api.TaskQueued || task.Attempt != 0 || len(m.names()) > 0 {
		t.Errorf("%s after %d attempts, agents %q", task.Status, task.Attempt, m.names())
	}
	if err := s.Put(t.Context(), helper(t, "stubborn", nil)); api.KindOf(err) != api.KindClosed {
		t.Errorf("put after close: %v", err)
	}
}

func TestMCP(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"mcp_stateless", "mcp_sessions", "mcp_strict"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			m := newMemory()
			s := open(t, m, Options{ToolText: true},
				helper(t, mode, func(d *Definition) { d.ToolMap = map[string]string{"loud": "shout", "luck": "fail", "x": "unknown"} }))
			f := func(kind, payload string, want api.TaskStatus, text string, attempts int) {
				t.Helper()
				task := m.result(t, m.submitTask(api.NewTask{Type: kind, Payload: json.RawMessage(payload)}))
				if said := fmt.Sprintf("%s %v", task.Result, task.Error); task.Status != want ||
					task.Attempt != attempts || !strings.Contains(said, text) {
					t.Errorf("%s %s: %s after %d attempts, %s", kind, payload, task.Status, task.Attempt, said)
				}
			}
			f("loud", `{"text":"hello"}`, api.TaskCompleted,
				`{"content":[{"type":"text","text":"HELLO"}],"structuredContent":{"loud":"HELLO"}}`, 1)
			f("loud", ``, api.TaskCompleted, `"loud":""`, 1)
			f("loud", `null`, api.TaskCompleted, `"loud":""`, 1)
			f("luck", `{}`, api.TaskFailed, "tool_error out of luck", 3)
			f("x", `{}`, api.TaskFailed, "unknown tool", 1)
			f("quiet", `{}`, api.TaskFailed, `no tool is for tasks of type "quiet"`, 1)
			f("loud", `[1]`, api.TaskFailed, "an object", 1)
			m.mu.Lock()
			c := m.agents["p:1"]
			m.mu.Unlock()
			if p := s.Pools()[0]; p.Restarts != 0 || c.Transport != "mcp_stdio" ||
				!slices.Equal(c.Texts, []string{"shout: Makes text loud.", "fail: Fails."}) {
				t.Errorf("%d deaths, registered as %+v", p.Restarts, c)
			}
		})
	}
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	m, registry := newMemory(), prometheus.NewRegistry()
	s := open(t, m, Options{Metrics: registry}, helper(t, "worker", nil))
	testutil.Eventually(t, "a process", func() bool { return readyCount(s) == 1 })
	m.result(t, m.submit(`1`))
	testutil.Eventually(t, "the process to be free again", func() bool { return readyCount(s) == 1 })
	m.result(t, m.submit(`{"do":"crash_once"}`))
	f := func(name, label string, want float64) {
		t.Helper()
		testutil.Eventually(t, fmt.Sprintf("%s %s to be %v", name, label, want),
			func() bool { return sample(t, registry, name, label) == want })
	}
	f("vectord_pool_processes", "ready", 1)
	f("vectord_pool_processes", "busy", 0)
	f("vectord_pool_starts_total", "p", 2)
	f("vectord_pool_deaths_total", "exit", 1)
	f("vectord_pool_assign_seconds", "p", 3)
	f("vectord_pool_tasks_total", "true", 2)
	f("vectord_pool_tasks_total", "false", 0)
	if err := s.Remove(t.Context(), "p"); err != nil {
		t.Fatal(err)
	}
	f("vectord_pool_starts_total", "p", 0)
}

// lockedBuffer is a buffer that several loggers may write to.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func TestStderrIsLogged(t *testing.T) {
	t.Parallel()
	var log lockedBuffer
	open(t, newMemory(), Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, helper(t, "worker", nil))
	testutil.Eventually(t, "the line", func() bool { return strings.Contains(log.String(), `pool=p agent=p:1 stderr="worker p:1"`) })
}

func TestLogLines(t *testing.T) {
	var log bytes.Buffer
	text := strings.Repeat("x", 3*stderrBytesMax) + "\nshort\n" + strings.Repeat("many\n", 10*stderrLinesMax)
	synctest.Test(t, func(*testing.T) { // in virtual time, everything is written within one second
		logLines(strings.NewReader(text), slog.New(slog.NewTextHandler(&log, nil)))
	})
	if n := strings.Count(log.String(), "\n"); n > 2*stderrLinesMax || log.Len() > 2*stderrBytesMax+100*n ||
		!strings.Contains(log.String(), "stderr=short") {
		t.Errorf("%d lines, %d bytes", n, log.Len())
	}
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	m := newMemory()
	own := helper(t, "worker", nil)
	s := open(t, m, Options{AllowExec: []string{"/bin/sh"}, AllowEnv: []string{"LEVEL"}}, own)
	f := func(kind api.Kind, text string, change func(d *Definition)) {
		t.Helper()
		d := helper(t, "worker", change)
		before := fmt.Sprint(s.Pools())
		if err := s.Put(t.Context(), d); err == nil || api.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
			t.Errorf("error %v, want %v with %q", err, kind, text)
		}
		// The status may change while the pool is warming up.
		if after := fmt.Sprint(s.Pools()); before != after && !strings.Contains(before, "true") {
			t.Errorf("something has changed: %s, %s", before, after)
		}
	}
	testutil.Eventually(t, "a process", func() bool { return readyCount(s) == 1 })
	invalid, unsupported := api.KindInvalid, api.KindUnsupported
	f(unsupported, "has not allowed it to start /bin/ls", func(d *Definition) { d.Command = "/bin/ls" })
	f(unsupported, "has not allowed", func(d *Definition) { d.Args = []string{"other"} })
	f(unsupported, "the variable LD_PRELOAD", func(d *Definition) {
		d.Command, d.Env = "/bin/sh", map[string]string{"LEVEL": "1", "LD_PRELOAD": "x"}
	})
	f(invalid, `"" is not the name of a pool`, func(d *Definition) { d.Name = "" })
	f(invalid, "is not the name of a pool", func(d *Definition) { d.Name = "a/b" })
	f(invalid, "kind", func(d *Definition) { d.Kind = "magic" })
	f(invalid, "absolute", func(d *Definition) { d.Command = "sh" })
	f(invalid, "absolute", func(d *Definition) { d.Command = "/bin/../bin/sh" })
	f(invalid, "no such file", func(d *Definition) { d.Command = "/no/program" })
	f(invalid, "not a program", func(d *Definition) { d.Command = "/etc/passwd" })
	f(invalid, "cwd", func(d *Definition) { d.Cwd = "here" })
	f(invalid, "variable", func(d *Definition) { d.Env = map[string]string{"A=B": ""} })
	f(invalid, "argument", func(d *Definition) { d.Args = []string{"a\x00"} })
	f(invalid, "min_size is -1", func(d *Definition) { d.MinSize = -1 })
	f(invalid, "max_size is 2, expected 3 to 1000", func(d *Definition) { d.MinSize, d.MaxSize = 3, 2 })
	f(invalid, "queues", func(d *Definition) { d.Queues = nil })
	f(invalid, "not a name", func(d *Definition) { d.Queues = []string{""} })
	f(invalid, "vectors[0]", func(d *Definition) { d.Vectors = [][]float32{{}} })
	f(invalid, "backoff", func(d *Definition) { d.Restart.Backoff.Factor = 0.5 })
	f(invalid, "tool_map", func(d *Definition) { d.ToolMap = map[string]string{"a": "b"} })
	if err := s.Scale("p", 5, 2); api.KindOf(err) != invalid {
		t.Errorf("scale: %v", err)
	}
	if err := s.Scale("no", 1, 2); api.KindOf(err) != api.KindNotFound {
		t.Errorf("scale: %v", err)
	}
	if _, err := New(Options{Agents: m, Tasks: m, EndLeases: m.EndLeases, Pools: []Definition{own, own}}); api.KindOf(err) != invalid {
		t.Errorf("two pools of a name: %v", err)
	}
	own.Queues = []string{"r"} // a program that the operator configured may be put again
	if err := s.Put(t.Context(), own); err != nil {
		t.Error(err)
	}
	allowed := Definition{Name: "sh", Command: "/bin/sh", Env: map[string]string{"LEVEL": "1"},
		Queues: []string{"q"}, MaxSize: 1}
	if err := s.Put(t.Context(), allowed); err != nil {
		t.Error(err)
	}
}

func TestDefaults(t *testing.T) {
	d := Definition{}.withDefaults()
	if d.MinSize != 5 || d.MaxSize != 100 || d.WarmupIntervalMS != 1000 || d.IdleTimeoutSeconds != 30 || d.MaxTasksPerProcess != 0 || d.CapacityPerProcess != 1 ||
		d.StartTimeoutSeconds != 10 || d.StopGraceSeconds != 5 || d.Restart.Max != 5 ||
		d.Restart.WindowSeconds != 60 || d.Kind != Worker {
		t.Errorf("%+v", d)
	}
	if d := (Definition{MaxSize: 2}).withDefaults(); d.MinSize != 2 {
		t.Errorf("min_size %d with max_size 2", d.MinSize)
	}
}

func TestReadFile(t *testing.T) {
	f := func(text, want string) {
		t.Helper()
		path := filepath.Join(t.TempDir(), "pools.json")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		pools, err := ReadFile(path)
		if got := fmt.Sprint(len(pools), err); !strings.Contains(got, want) {
			t.Errorf("%.80s: %s, want %q in it", text, got, want)
		}
	}
	f(`{"pools":[{"name":"a","command":"/bin/a","queues":["q"],"restart":{"max":3}},{"name":"b"}]}`, "2 <nil>")
	f(`{"pools":[{"titel":"a"}]}`, `unknown field "titel"`)
	f(`{"pools":[]} {}`, "something follows")
	f(`[]`, "cannot unmarshal")
	f(strings.Repeat(" ", definitionsBytes+1), "longer than")
	if _, err := ReadFile("/no/such/file"); err == nil {
		t.Error("an absent file")
	}
}

func FuzzDefinitions(f *testing.F) {
	f.Add([]byte(`{"pools":[{"name":"a","command":"/bin/sh","queues":["q"],"min_size":1,"vectors":[[1]]}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		definitions, err := decodeDefinitions(text)
		if err != nil {
			return
		}
		for _, d := range definitions {
			d = d.withDefaults()
			if d.check() == nil && (d.MinSize < 1 || d.MaxSize < d.MinSize || d.Command == "") {
				t.Fatalf("accepted %+v", d)
			}
		}
	})
}
