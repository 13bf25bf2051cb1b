package workers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// These tests run the command vectord replay with the programs replay_program_test.go, replay.py
// and replay.mts. Each program has an old and a new form of its functions, and names the real
// server in its code. Most functions charge, ask and then ship.

// replayed has each function, and the verdict about its new code.
var replayed = map[string]string{
	"same":     "goes-on", // it also spawns a child, and does not wait for it
	"parallel": "goes-on", // in two branches
	"running":  "goes-on", // its second step never ends
	"undoing":  "goes-on", // it is cancelled, and has a step that undoes
	"outer":    "partial", // within an outer step, which Go lacks

	"renamed":          "parked",
	"rewritten":        "repeats", // the step has another name and another function
	"declared_renamed": "goes-on",
	"declared_new":     "unreached",
	"moved":            "unreached", // the step has another name, and follows the question
	"new_child":        "goes-on",   // which is declared as new
	"renamed_child":    "repeats",
	"removed":          "unreached", // its first step
	"other_input":      "other-input",
	"other_result":     "parked",
	"raises":           "fails",
	"writes":           "unchecked", // a state, outside of steps
	"gone":             "no-function",
}

const (
	writeKey = "a key that permits everything"
	readKey  = "a key that permits only reading"
)

func TestReplayInGo(t *testing.T) {
	t.Parallel()
	s := newReplayScene(t, startGuardedServer(t), goProgram(t)...)
	delete(s.want, "outer")
	s.checkVerdicts()

	t.Run("report", func(t *testing.T) { s.in(t).checkReport() })
	t.Run("failed task", func(t *testing.T) { newReplayScene(t, startGuardedServer(t), s.program...).checkFailedTask() })
	t.Run("programs that do not do their part", func(t *testing.T) { s.in(t).checkBadPrograms() })
}

func TestLongReplayInPython(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	command := pythonWorker(t)
	command[len(command)-1] = "replay.py"
	dependOn(t, "replay.py")

	for _, processes := range []int{0, 1} {
		t.Run(fmt.Sprint(processes, " processes"), func(t *testing.T) {
			s := newReplayScene(t, startGuardedServer(t), command...)
			s.config.Processes = processes
			s.checkVerdicts()
		})
	}
}

func TestLongReplayInTypeScript(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	command := typeScriptWorker(t)
	command[1] = filepath.Join(filepath.Dir(command[1]), "replay.mjs")
	dependOn(t, "replay.mts")
	newReplayScene(t, startGuardedServer(t), command...).checkVerdicts()
}

// The command asks a node that keeps no replica of the team.
func TestLongReplayInTeamOfCluster(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	first := testutil.Address(t)
	urls := []string{startGuardedServer(t, "--cluster-insecure", "--cluster-listen", first)}
	c, err := client.New(urls[0], client.Options{APIKey: writeKey})
	testutil.Must(t, err)
	testutil.Must(t, c.Do(t.Context(), http.MethodPut, "/teams/shop", []byte(`{"replication_factor": 1}`), nil))
	urls = append(urls, startGuardedServer(t, "--cluster-insecure", "--cluster-listen", testutil.Address(t), "--cluster-join", first))

	s := newReplayScene(t, urls[1]+"/teams/shop", goProgram(t)...)
	delete(s.want, "outer")
	s.checkVerdicts()

	// The queue outside of the team is another one.
	elsewhere := *s
	elsewhere.config.URL = urls[1]
	s.expect(1, `no worker for the queue "teams/shop/orders", only for ["orders"]`,
		slices.Concat([]string{"--start-timeout", "10s", "--", "env", elsewhere.environ()}, s.program)...)
}

func TestLongReplayOfManyTasks(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	const tasks = 2*api.MaxTaskBatch + 1
	s := newReplayScene(t, startGuardedServer(t), goProgram(t)...)
	for batch := range slices.Chunk(slices.Repeat([]api.NewTask{{Type: "rewritten"}}, tasks), api.MaxTaskBatch) {
		_, err := s.client.Tasks().Submit(t.Context(), s.config.Queue, batch)
		testutil.Must(t, err)
	}
	old := s.startOldProgram()
	s.awaitQuestions(tasks)
	old.Kill()

	began := time.Now()
	s.expect(0, fmt.Sprintf("replayed %d tasks: %[1]d goes-on\n", tasks))
	t.Logf("the replay of %d tasks took %v", tasks, time.Since(began))
	s.config.New, s.config.Version = true, "2"
	s.expect(1, fmt.Sprintf("  and %d more, which --json lists\n\nreplayed %d tasks: %[2]d repeats\n", tasks-5, tasks))
	if output := s.expect(1, "not safe for at least", "--fail-fast"); strings.Contains(output, fmt.Sprint("replayed ", tasks)) {
		t.Errorf("--fail-fast has replayed all tasks:\n%s", output)
	}
}

// replayScene is a server with a queue, and a program for that queue.
type replayScene struct {
	t       *testing.T
	client  *client.Client
	config  replayConfig
	program []string
	want    map[string]string // see replayed
}

func goProgram(t *testing.T) []string {
	self, err := os.Executable()
	testutil.Must(t, err)
	return []string{self}
}

// startGuardedServer starts a server with keys, and returns its URL.
func startGuardedServer(t *testing.T, flags ...string) string {
	binary, err := buildServer()
	testutil.Must(t, err)
	address, dir := testutil.Address(t), t.TempDir()
	command := []string{binary, "serve", "--data-dir", filepath.Join(dir, "data"), "--http", address, "--grpc", "", "--tcp", "",
		"--api-key", writeKey, "--read-only-api-key", readKey}
	server := start(t, filepath.Join(dir, "server.log"), nil, append(command, flags...)...)
	t.Cleanup(server.Kill)

	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	testutil.Must(t, server.AwaitReady(ctx, "http://"+address))
	return "http://" + address
}

func newReplayScene(t *testing.T, url string, program ...string) *replayScene {
	c, err := client.New(url, client.Options{APIKey: writeKey})
	testutil.Must(t, err)
	s := &replayScene{t: t, client: c, program: program, want: maps.Clone(replayed),
		config: replayConfig{URL: url, Queue: "orders", Version: "1", Effects: filepath.Join(t.TempDir(), "effects")}}

	_, err = c.States().Put(t.Context(), "greeting", []byte(`"hello"`), api.StateWrite{ContentType: "application/json"})
	testutil.Must(t, err)
	return s
}

// in returns a copy of the scene for a subtest.
func (s replayScene) in(t *testing.T) *replayScene {
	s.t = t
	return &s
}

func (s *replayScene) environ() string {
	config, err := json.Marshal(s.config)
	testutil.Must(s.t, err)
	return replayVariable + "=" + string(config)
}

func (s *replayScene) startOldProgram() *testserver.Process {
	log := filepath.Join(s.t.TempDir(), "worker.log")
	p := start(s.t, log, []string{s.environ(), "VECTORD_API_KEY=" + writeKey}, s.program...)
	s.t.Cleanup(func() {
		p.Kill()
		showAfterFailure(s.t, log)
	})
	return p
}

func (s *replayScene) submit(function string) api.TaskID {
	submitted, err := s.client.Tasks().Submit(s.t.Context(), s.config.Queue, []api.NewTask{{Type: function}})
	testutil.Must(s.t, err)
	return submitted[0].TaskID
}

func (s *replayScene) awaitQuestions(tasks int) {
	testutil.Eventually(s.t, "the tasks ask", func() bool {
		n, err := s.client.Tasks().Count(s.t.Context(), api.TaskScroll{Status: []api.TaskStatus{api.TaskInputRequired}})
		return err == nil && n == tasks
	})
}

// prepare lets the old code begin two tasks of each function. One still waits, and the other is
// queued with its answer. The function "running" has only one task.
func (s *replayScene) prepare() {
	t, tasks := s.t, s.client.Tasks()
	second := map[string]api.TaskID{}
	for function := range s.want {
		if function != "running" {
			s.submit(function)
			second[function] = s.submit(function)
		}
	}
	old := s.startOldProgram()
	s.awaitQuestions(2 * len(second))

	running := s.submit("running")
	testutil.Eventually(t, "the step that hangs is stored", func() bool {
		task, err := tasks.Get(t.Context(), running)
		return err == nil && task.Steps == 2
	})
	old.Kill()

	for function, id := range second {
		if function == "undoing" {
			testutil.Must(t, testutil.ErrOf(tasks.Cancel(t.Context(), id)))
		} else {
			testutil.Must(t, testutil.ErrOf(tasks.GiveInput(t.Context(), id, api.Answer{Response: []byte("true")})))
		}
	}
	s.submit("same") // it has no steps
}

// world returns all that a replay must not change.
func (s *replayScene) world() string {
	ctx := s.t.Context()
	effects, err := os.ReadFile(s.config.Effects)
	testutil.Must(s.t, err)
	state, err := s.client.States().Get(ctx, "greeting")
	testutil.Must(s.t, err)
	queue, err := s.client.Queues().Get(ctx, s.config.Queue)
	testutil.Must(s.t, err)
	tasks, _, err := s.client.Tasks().Scroll(ctx, api.TaskScroll{Limit: api.MaxTaskBatch})
	testutil.Must(s.t, err)

	world := fmt.Sprintf("effects: %q\nstate: %d\nattempts: %d\n", effects, state.Version, queue.Config.MaxAttempts)
	for _, task := range tasks {
		if task.Status != api.TaskRunning && task.Type != "running" { // the server may notice the worker's end
			world += fmt.Sprintln(task.ID, task.Type, task.Status, task.Attempt, task.Steps, task.Parked)
		}
	}
	return world
}

// replay runs the command.
func (s *replayScene) replay(key string, args ...string) (code int, stdout, stderr string) {
	binary, err := buildServer()
	testutil.Must(s.t, err)
	if !slices.Contains(args, "--") {
		args = slices.Concat(args, []string{"--"}, s.program)
	}
	cmd := exec.Command(binary, append([]string{"replay", "--queue", s.config.Queue}, args...)...)
	cmd.Env = append(testserver.Env(), s.environ(), "VECTORD_URL="+s.config.URL, "VECTORD_API_KEY="+key, "VECTORD_VERSION=7")

	var out, errs strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errs
	testutil.Must(s.t, cmd.Start())
	_ = cmd.Wait() // the exit code says it
	return cmd.ProcessState.ExitCode(), out.String(), errs.String()
}

// expect runs the command, and checks its exit code and a part of its output.
func (s *replayScene) expect(wantCode int, want string, args ...string) (output string) {
	s.t.Helper()
	code, stdout, stderr := s.replay(readKey, args...)
	if code != wantCode || !strings.Contains(stdout+stderr, want) {
		s.t.Errorf("replay %q: exit code %d, want %d and %q in the output:\n%s%s", args, code, wantCode, want, stdout, stderr)
	}
	return stdout + stderr
}

// checkVerdicts replays the old code, the same code as another version, and the new code.
func (s *replayScene) checkVerdicts() {
	s.prepare()
	before := s.world()

	unchanged := map[string]string{}
	for function := range s.want {
		unchanged[function] = either(function == "outer", "partial", "goes-on")
	}
	s.expectVerdicts(readKey, 0, unchanged)
	s.config.Version = "2"
	s.expectVerdicts(readKey, 0, unchanged)
	s.config.New = true
	s.expectVerdicts(writeKey, 1, s.want) // with this key, only the command keeps writes away

	if after := s.world(); after != before {
		s.t.Errorf("the replays have had effects; before:\n%s\nafter:\n%s", before, after)
	}
}

func (s *replayScene) expectVerdicts(key string, wantCode int, want map[string]string) {
	s.t.Helper()
	code, stdout, stderr := s.replay(key, "--json", "--show-output")
	count := 0
	for line := range strings.Lines(stdout) {
		var finding struct{ Function, Verdict string }
		testutil.Must(s.t, json.Unmarshal([]byte(line), &finding))
		if finding.Verdict != want[finding.Function] {
			s.t.Errorf("version %s: want %s, got %s", s.config.Version, want[finding.Function], line)
		}
		count++
	}
	if wantCount := 2*len(want) - 1; code != wantCode || count != wantCount {
		s.t.Errorf("exit code %d and %d tasks, want %d and %d:\n%s", code, count, wantCode, wantCount, stderr)
	}
}

func (s *replayScene) checkReport() {
	output := s.expect(1, "way\n", "--type", "raises")
	if strings.Contains(output, "\x1b") || !strings.Contains(output, "not safe for 2 of 2 tasks") {
		s.t.Errorf("want a summary, and no control code: %q", output)
	}
	s.expect(0, "replayed 2 tasks: 2 fails\n", "--type", "raises", "--allow", "fails")
	s.expect(1, `stops at "approval" without the finished steps ["charge"]`, "--type", "moved")
	s.expect(0, "replayed 2 tasks: 2 unreached\n", "--type", "declared_new", "--allow", "unreached")
	s.expect(1, "has not got the program's write PUT /states/greeting\n", "--type", "writes", "--allow", "fails")
	s.expect(0, "no unfinished tasks with steps\n", "--where", "payload.user=7", "--", "false")
	s.expect(2, "--allow", "--allow", "everything")

	s.config.Queue = "ordres"
	s.expect(1, `"ordres"`)
}

// checkFailedTask replays the function "declined", which only the Go program has. It charges, and
// then fails in a step. The new code has rewritten the charge.
func (s *replayScene) checkFailedTask() {
	id := s.submit("declined")
	old := s.startOldProgram()
	testutil.Eventually(s.t, "the task fails", func() bool {
		task, err := s.client.Tasks().Get(s.t.Context(), id)
		return err == nil && task.Status == api.TaskFailed
	})
	old.Kill()
	before := s.world()

	s.expect(0, "replayed 1 task: 1 goes-on\n") // with the stored error, it would be fails-later
	s.config.New, s.config.Version = true, "2"
	s.expect(1, `"payment" would begin, but the stored "charge" is not reached`)
	s.expect(0, "no unfinished tasks with steps\n", "--skip-failed")

	if after := s.world(); after != before {
		s.t.Errorf("the replays have had effects; before:\n%s\nafter:\n%s", before, after)
	}
}

func (s *replayScene) checkBadPrograms() {
	s.expect(1, "start the program", "--", filepath.Join(s.t.TempDir(), "absent"))
	s.expect(1, "oops\n\nvectord: the program has ended before the replay: exit status 3", "--", "sh", "-c", "echo oops; exit 3")

	// It stands for a library that knows only VECTORD_URL.
	s.expect(1, "too old", slices.Concat([]string{"--", "sh", "-c", asOldLibrary}, s.program)...)

	// The command stops all processes of a program that starts no worker.
	file := filepath.Join(s.t.TempDir(), "pid")
	s.expect(1, "started no worker within 1s", "--start-timeout", "1s", "--", "sh", "-c", `sleep 600 & echo $! >"$0"; wait`, file)
	if text, err := os.ReadFile(file); err == nil { // a slow machine may not have got so far
		pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		testutil.Eventually(s.t, "the program's child ends", func() bool { return pid == 0 || hasEnded(pid) })
	}

	// This program has lost the variable, as in a container, and brings its own key.
	stray := []string{"--", "env", "VECTORD_REPLAY_URL=", "VECTORD_API_KEY=" + writeKey}
	s.expect(1, `"orders-2" has just come to the real server`, slices.Concat(stray, s.program)...)
}

// asOldLibrary is a script that starts a program whose clients get the URL in VECTORD_URL.
const asOldLibrary = `VECTORD_REPLAY_URL="$VECTORD_URL" "$0"; sleep 600`

// hasEnded reports whether a process is gone, or waits only for a parent that collects it.
func hasEnded(pid int) bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // macOS lacks it
	return strings.Contains(string(stat), ") Z ") || errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}
