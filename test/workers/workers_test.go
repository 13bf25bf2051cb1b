package workers

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

const (
	root            = "../.."
	scenariosAtOnce = 8 // of one library; they mostly wait
	install         = "run tools/test-clients install"
)

// buildDir is the folder for the server's binary. It exists while the tests run.
var buildDir string

func TestMain(m *testing.M) {
	if config := os.Getenv(configVariable); config != "" {
		if err := runWorker(config); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if config := os.Getenv(replayVariable); config != "" {
		if err := runReplayProgram(config); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	var err error
	if buildDir, err = os.MkdirTemp("", "vectord-workers-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(buildDir)
	m.Run()
}

func TestScenariosInGo(t *testing.T) {
	self, err := os.Executable()
	testutil.Must(t, err)
	runScenarios(t, quick, self)
}

func TestLongScenariosInGo(t *testing.T) {
	testutil.Long(t)
	self, err := os.Executable()
	testutil.Must(t, err)
	runScenarios(t, long, self)
}

func TestLongScenariosInPython(t *testing.T) {
	testutil.Long(t)
	runScenarios(t, quick|long, pythonWorker(t)...)
}

func TestLongScenariosInTypeScript(t *testing.T) {
	testutil.Long(t)
	runScenarios(t, quick|long, typeScriptWorker(t)...)
}

// pythonWorker returns the command that starts the worker for Python, or skips the test.
func pythonWorker(t *testing.T) []string {
	python := filepath.Join(root, ".cache/clients-python/bin/python")
	if _, err := os.Stat(python); err != nil {
		t.Skipf("Python's packages are not installed; %s, which needs python3 and python3-venv", install)
	}
	sources := filepath.Join(root, "clients/python/src")
	dependOn(t, sources, "worker.py")
	// With a cache for compiled modules, only the first process has to compile the library.
	args := []string{"PYTHONPATH=" + sources, "PYTHONDONTWRITEBYTECODE=", "PYTHONPYCACHEPREFIX=" + t.TempDir(), python}
	if output, err := exec.Command("env", append(args, "-c", "import vectord")...).CombinedOutput(); err != nil {
		t.Fatalf("import vectord: %v\n%s", err, output)
	}
	return slices.Concat([]string{"env"}, args, []string{"worker.py"})
}

// typeScriptWorker returns the command that starts the worker for TypeScript, or skips the test.
func typeScriptWorker(t *testing.T) []string {
	library := filepath.Join(root, "clients/typescript")
	tsc := filepath.Join(library, "node_modules/.bin/tsc")
	if _, err := os.Stat(tsc); err != nil {
		t.Skipf("TypeScript is not installed; %s, which needs npm", install)
	}
	dependOn(t, filepath.Join(library, "src"), "worker.mts", "tsconfig.json")
	// The library is compiled into a folder of its own, because other tests write its dist.
	out := t.TempDir()
	if output, err := exec.Command(tsc, "--outDir", out).CombinedOutput(); err != nil {
		t.Fatalf("tsc: %v\n%s", err, output)
	}
	testutil.Must(t, os.WriteFile(filepath.Join(out, "package.json"), []byte(`{"type": "module"}`), 0o600))
	return []string{"node", filepath.Join(out, "test/workers/worker.mjs")}
}

// selection is a set of kinds of scenarios.
type selection int

const (
	quick selection = 1 << iota // and random programs
	long
)

// runScenarios runs the selected scenarios with the worker that a command starts.
func runScenarios(t *testing.T, selected selection, command ...string) {
	t.Parallel()
	url, c := startServer(t)
	files, err := filepath.Glob("scenarios/*")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scenarios: %v", err)
	}
	// t.Parallel would run only as many as there are processors.
	var running sync.WaitGroup
	permits := make(chan struct{}, scenariosAtOnce)
	if selected&quick != 0 {
		running.Go(func() {
			t.Run("random-programs", func(t *testing.T) { runRandomPrograms(newScene(t, "random-programs", url, c, command)) })
		})
		running.Go(func() {
			t.Run("random-orders", func(t *testing.T) { runRandomOrders(newScene(t, "random-orders", url, c, command)) })
		})
	}
	for _, file := range files {
		kind := quick
		if strings.HasPrefix(filepath.Base(file), "long-") {
			kind = long
		}
		if selected&kind == 0 {
			continue
		}
		permits <- struct{}{}
		running.Go(func() {
			defer func() { <-permits }()
			t.Run(filepath.Base(file), func(t *testing.T) {
				datadriven.RunTest(t, file, newScene(t, filepath.Base(file), url, c, command).do)
			})
		})
	}
	running.Wait()
}

// buildServer returns the path of the server to test.
var buildServer = sync.OnceValues(func() (string, error) { return testserver.Program(buildDir) })

// startServer starts a server that runs until the end of the test.
func startServer(t *testing.T) (url string, c *client.Client) {
	binary, err := buildServer()
	testutil.Must(t, err)
	address := testutil.Address(t)

	dir := t.TempDir()
	server := start(t, filepath.Join(dir, "server.log"), nil,
		binary, "serve", "--data-dir", filepath.Join(dir, "data"), "--http", address, "--grpc", "", "--tcp", "")
	t.Cleanup(func() {
		server.Kill()
		showAfterFailure(t, filepath.Join(dir, "server.log"))
	})
	url = "http://" + address
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	testutil.Must(t, server.AwaitReady(ctx, url))
	return url, testserver.Client(t, url)
}

// start starts a server or a worker with further variables, and appends its output to the file log.
func start(t *testing.T, log string, env []string, command ...string) *testserver.Process {
	output, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	testutil.Must(t, err)
	defer output.Close()
	p, err := testserver.Launch(output, env, command...)
	testutil.Must(t, err)
	return p
}

func showAfterFailure(t *testing.T, log string) {
	const bytesMax = 8 << 10
	output, _ := os.ReadFile(log)
	if t.Failed() {
		t.Logf("%s:\n%s", filepath.Base(log), output[max(0, len(output)-bytesMax):])
	}
}

// dependOn looks at files that only other processes read. Otherwise go test would return a cached
// result after they have changed.
func dependOn(t *testing.T, paths ...string) {
	for _, path := range paths {
		testutil.Must(t, filepath.WalkDir(path, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Name() == "__pycache__" {
				return fs.SkipDir
			}
			os.Stat(path)
			return err
		}))
	}
}
