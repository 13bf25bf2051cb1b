package crash

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

const (
	askLimit   = 2 * time.Second // timeout of a request that is repeated until it succeeds
	outputKept = 64 << 10        // bytes of a process's output that are shown when a test fails
)

// buildDir is the folder for server binaries. It exists while the tests run.
var buildDir string

// buildServer returns the path of the server to test. It builds the server from this tree once,
// unless TEST_SERVER names an existing binary.
var buildServer = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("TEST_SERVER"); path != "" {
		return path, nil
	}
	return build("vectord")
})

// build builds the server with the given build tags.
func build(name string, tags ...string) (string, error) {
	path := filepath.Join(buildDir, name)
	build := exec.Command("go", "build", "-tags", strings.Join(tags, ","), "-o", path,
		"github.com/vectord/vectord/cmd/vectord")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // like make build
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the server: %w\n%s", err, out)
	}
	return path, nil
}

func TestMain(m *testing.M) {
	if id := os.Getenv(agentVariable); id != "" {
		enough, _ := strconv.Atoi(os.Getenv(agentEndVariable))
		runAgent(id, os.Getenv(agentURLVariable), os.Getenv(agentLogVariable), enough)
		return
	}
	var err error
	if buildDir, err = os.MkdirTemp("", "vectord-crash-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	os.RemoveAll(buildDir)
	os.Exit(code)
}

// process is one running server.
type process struct {
	cmd     *exec.Cmd
	url     string
	started time.Time
	output  *tail
	exited  chan struct{} // closed when the process has ended
	waitErr error         // valid once exited is closed
}

// start starts a server on dataDir without waiting until it is ready. The process is killed at the
// end of the test.
func start(t *testing.T, dataDir string) *process {
	t.Helper()
	return startAt(t, dataDir, testutil.Address(t))
}

// startAt is like start, but the server listens on the given address.
func startAt(t *testing.T, dataDir, address string) *process {
	t.Helper()
	binary, err := buildServer()
	if err != nil {
		t.Fatal(err)
	}
	return startProcess(t, io.Discard, []string{binary}, "serve", "--data-dir", dataDir, "--http", address)
}

// startProcess starts a server. The parameter server is the binary, optionally preceded by a
// command that runs it. The arguments in args must include --http. The server's output also goes to
// log.
func startProcess(t *testing.T, log io.Writer, server []string, args ...string) *process {
	t.Helper()
	command := slices.Concat(server, args, []string{"--log-format", "json"})
	for _, listener := range []string{"--grpc", "--tcp"} {
		if !slices.Contains(args, listener) {
			command = append(command, listener, "")
		}
	}
	p := &process{
		cmd:     exec.Command(command[0], command[1:]...),
		url:     "http://" + args[slices.Index(args, "--http")+1],
		started: time.Now(),
		output:  new(tail),
		exited:  make(chan struct{}),
	}
	p.cmd.Env = serverEnv()
	p.cmd.Stdout = io.MultiWriter(p.output, log)
	p.cmd.Stderr = p.cmd.Stdout
	if err := p.cmd.Start(); err != nil {
		t.Fatalf("start the server: %v", err)
	}
	go func() {
		p.waitErr = p.cmd.Wait()
		close(p.exited)
	}()
	t.Cleanup(p.kill)
	return p
}

// serverEnv returns the environment without VECTORD_ variables, which a developer may have set.
func serverEnv() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "VECTORD_") })
}

// waitReady waits until /readyz succeeds and returns the time since the process was started.
func (p *process) waitReady(t *testing.T) time.Duration {
	t.Helper()
	client := http.Client{Timeout: askLimit, Transport: &http.Transport{DisableKeepAlives: true}}
	testutil.Eventually(t, "a server to be ready", func() bool {
		if !p.running() {
			t.Fatalf("the server ended before it was ready: %v\n%s", p.waitErr, p.output)
		}
		response, err := client.Get(p.url + "/readyz")
		if err != nil {
			return false
		}
		response.Body.Close()
		return response.StatusCode == http.StatusOK
	})
	return time.Since(p.started)
}

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// waitExit waits until the process ends by itself.
func (p *process) waitExit(t *testing.T) {
	t.Helper()
	defer func() {
		if p.running() {
			t.Logf("the server runs still, and said:\n%s", p.output)
		}
	}()
	testutil.Receive(t, "a server to end", p.exited)
}

// kill kills the process with SIGKILL and waits until it is gone. It may be called repeatedly.
func (p *process) kill() {
	p.cmd.Process.Kill() // an error means that the process is already gone
	<-p.exited
}

// terminate asks the process to stop, like a service manager, and returns how long it took. The
// test fails unless the process exits cleanly.
func (p *process) terminate(t *testing.T) time.Duration {
	t.Helper()
	began := time.Now()
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatalf("send SIGTERM: %v\n%s", err, p.output)
	}
	p.waitExit(t)
	if p.waitErr != nil {
		t.Fatalf("after SIGTERM: %v\n%s", p.waitErr, p.output)
	}
	return time.Since(began)
}

// tail keeps the end of everything written to it. It is safe for concurrent use.
type tail struct {
	mu   sync.Mutex // guards kept
	kept []byte
}

func (w *tail) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.kept = append(w.kept, p...)
	if over := len(w.kept) - outputKept; over > 0 {
		w.kept = bytes.Clone(w.kept[over:])
	}
	return len(p), nil
}

func (w *tail) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return string(w.kept)
}

// TestSecondProcess checks that only one process can use a data directory. A second one must exit
// with a clear message and must not disturb the first.
func TestSecondProcess(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := start(t, dir)
	first.waitReady(t)

	second := start(t, dir)
	second.waitExit(t)
	if code := second.cmd.ProcessState.ExitCode(); code <= 0 {
		t.Errorf("the second process ended with exit code %d, want a positive one\n%s", code, second.output)
	}
	for _, part := range []string{dir, "in use"} {
		if !strings.Contains(second.output.String(), part) {
			t.Errorf("the second process does not say %q:\n%s", part, second.output)
		}
	}
	first.waitReady(t)
	first.terminate(t)
}
