package testserver

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Program returns the path of the vectord to test. It builds one from this tree into dir, unless
// TEST_SERVER names an existing one.
func Program(dir string) (string, error) {
	if path := os.Getenv("TEST_SERVER"); path != "" {
		return path, nil
	}
	return Build(filepath.Join(dir, "vectord"))
}

// Build builds vectord from this tree with some build tags, and returns path.
func Build(path string, tags ...string) (string, error) {
	build := exec.Command("go", "build", "-tags", strings.Join(tags, ","), "-o", path, "github.com/vectord/vectord/cmd/vectord")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // like make build
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the server: %w\n%s", err, out)
	}
	return path, nil
}

// Env returns the environment without the VECTORD_ variables that a developer may have set.
func Env() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "VECTORD_") })
}

// Process is a server, or another program that a test has started.
type Process struct {
	Cmd    *exec.Cmd
	Exited chan struct{} // closed when the process has ended
	Err    error         // of its end; valid once Exited is closed
}

// Launch starts a command with the variables of Env and further ones. Its standard output and error
// go to output. The caller must stop the process.
func Launch(output io.Writer, env []string, command ...string) (*Process, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(Env(), env...), output, output
	return LaunchCmd(cmd)
}

// LaunchCmd is Launch for a command that the caller has prepared.
func LaunchCmd(cmd *exec.Cmd) (*Process, error) {
	p := &Process{Cmd: cmd, Exited: make(chan struct{})}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	go func() {
		p.Err = p.Cmd.Wait()
		close(p.Exited)
	}()
	return p, nil
}

// Running reports whether the process has not ended yet.
func (p *Process) Running() bool {
	select {
	case <-p.Exited:
		return false
	default:
		return true
	}
}

// Stop sends a signal, and waits until the process has ended. It may be called again.
func (p *Process) Stop(signal os.Signal) {
	_ = p.Cmd.Process.Signal(signal) // an error means that the process has ended already
	<-p.Exited
}

// Kill is Stop with SIGKILL.
func (p *Process) Kill() { p.Stop(os.Kill) }

// AwaitReady asks the server at a URL every readyPoll, and gives each request readyTimeout.
const (
	readyPoll    = 10 * time.Millisecond
	readyTimeout = 2 * time.Second
)

// AwaitReady waits until the process serves requests at a URL. It returns an error if the process
// or ctx ends first.
func (p *Process) AwaitReady(ctx context.Context, url string) error {
	asking := http.Client{Timeout: readyTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	for {
		if response, err := asking.Get(url + "/readyz"); err == nil {
			_ = response.Body.Close() // only the status counts
			if response.StatusCode == http.StatusOK && p.Running() {
				return nil
			}
		}
		select {
		case <-p.Exited:
			return fmt.Errorf("the server has ended before it was ready: %w", p.Err)
		case <-ctx.Done():
			return fmt.Errorf("the server is not ready: %w", context.Cause(ctx))
		case <-time.After(readyPoll):
		}
	}
}
