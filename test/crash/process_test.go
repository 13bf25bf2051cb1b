package crash

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

const (
	askLimit   = 2 * time.Second // timeout of a request that is repeated until it succeeds
	outputKept = 64 << 10        // bytes of a process's output that are shown when a test fails
)

// buildDir is the folder for server binaries. It exists while the tests run.
var buildDir string

// buildServer returns the path of the server to test.
var buildServer = sync.OnceValues(func() (string, error) { return testserver.Program(buildDir) })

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
	*testserver.Process
	url     string
	started time.Time
	output  *tail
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
	p := &process{url: "http://" + args[slices.Index(args, "--http")+1], started: time.Now(), output: new(tail)}
	var err error
	p.Process, err = testserver.Launch(io.MultiWriter(p.output, log), nil, command...)
	testutil.Must(t, err)
	t.Cleanup(p.Kill)
	return p
}

// waitReady waits until /readyz succeeds and returns the time since the process was started.
func (p *process) waitReady(t *testing.T) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testutil.Timeout)
	defer cancel()
	if err := p.AwaitReady(ctx, p.url); err != nil {
		t.Fatalf("%v\n%s", err, p.output)
	}
	return time.Since(p.started)
}

// waitExit waits until the process ends by itself.
func (p *process) waitExit(t *testing.T) {
	t.Helper()
	defer func() {
		if p.Running() {
			t.Logf("the server runs still, and said:\n%s", p.output)
		}
	}()
	testutil.Receive(t, "a server to end", p.Exited)
}

// terminate asks the process to stop, like a service manager, and returns how long it took. The
// test fails unless the process exits cleanly.
func (p *process) terminate(t *testing.T) time.Duration {
	t.Helper()
	began := time.Now()
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatalf("send SIGTERM: %v\n%s", err, p.output)
	}
	p.waitExit(t)
	if p.Err != nil {
		t.Fatalf("after SIGTERM: %v\n%s", p.Err, p.output)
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
	if code := second.Cmd.ProcessState.ExitCode(); code <= 0 {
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
