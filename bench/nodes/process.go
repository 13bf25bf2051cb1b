package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"time"

	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/service"
)

// Process is a server that a benchmark runs in a process of its own. It can be killed and
// started again.
type Process struct {
	URL string // of its HTTP API
	Dir string // its data directory

	stderr  io.Writer
	environ []string
	program string
	args    []string
	running *exec.Cmd // nil: not running
}

// NewProcess prepares a server with the given flags. program is the path of vectord; empty means
// the running program. The server keeps its data in a new folder in below; empty means the system's
// temporary directory. environ is its environment, as in exec.Cmd. The caller must close the
// result.
func NewProcess(stderr io.Writer, environ []string, program, below string, flags ...string) (*Process, error) {
	var err error
	if program == "" {
		if program, err = os.Executable(); err != nil {
			return nil, err
		}
	}

	return NewPeerProcess(stderr, environ, program, below, func(dir, address string) []string {
		return append([]string{"serve", "--data-dir", dir, "--http", address, "--grpc=", "--tcp=", "--log-level", "error"}, flags...)
	})
}

// NewPeerProcess is like NewProcess, for any server. args returns the program's arguments for a
// data directory and for the address (host:port) of its HTTP API.
func NewPeerProcess(stderr io.Writer, environ []string, program, below string,
	args func(dir, address string) []string) (*Process, error) {
	address, err := FreeAddress()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(below, "vectord-bench-")
	if err != nil {
		return nil, err
	}
	return &Process{stderr: stderr, environ: environ, program: program, Dir: dir, URL: "http://" + address,
		args: args(dir, address)}, nil
}

// Start starts the process.
func (p *Process) Start() error { return p.start() }

// StartWithin implements scale.Server.
func (p *Process) StartWithin(memoryLimit int64) (process int, err error) {
	var flags []string
	if memoryLimit != 0 {
		flags = []string{"--memory-limit", strconv.FormatInt(memoryLimit, 10)}
	}
	if err := p.start(flags...); err != nil {
		return 0, err
	}
	return p.running.Process.Pid, nil
}

func (p *Process) start(flags ...string) error {
	running := exec.Command(p.program, slices.Concat(p.args, flags)...)
	running.Env, running.Stderr = p.environ, p.stderr
	if err := running.Start(); err != nil {
		return err
	}
	p.running = running
	return nil
}

// Kill kills the process, if it runs.
func (p *Process) Kill() error {
	killed := p.running
	if killed == nil {
		return nil
	}
	p.running = nil
	if err := killed.Process.Kill(); err != nil {
		return err
	}
	var ended *exec.ExitError // what Wait returns for a killed process
	if err := killed.Wait(); !errors.As(err, &ended) {
		return err
	}
	return nil
}

// Stop shuts the server down, if it runs.
func (p *Process) Stop() error {
	stopped := p.running
	if stopped == nil {
		return nil
	}
	p.running = nil
	return errors.Join(stopped.Process.Signal(os.Interrupt), stopped.Wait())
}

// Command runs the server's program as its client, with the given arguments. It returns the
// processor time that the command has used.
func (p *Process) Command(ctx context.Context, args ...string) (time.Duration, error) {
	command := exec.CommandContext(ctx, p.program, append(slices.Clip(args), "--url", p.URL)...)
	command.Env = p.environ

	output, err := command.CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("vectord %s: %w\n%s", args[0], err, output)
	}
	return command.ProcessState.UserTime() + command.ProcessState.SystemTime(), nil
}

// Close stops the server and removes its data.
func (p *Process) Close() error { return errors.Join(p.Stop(), os.RemoveAll(p.Dir)) }

// Footprint starts the server, and runs the benchmark with it.
func (p *Process) Footprint(ctx context.Context, b *bench.Footprint, progress func(string)) (bench.FootprintReport, error) {
	if err := p.Start(); err != nil {
		return bench.FootprintReport{}, err
	}
	b.URL, b.Process = p.URL, p.running.Process.Pid
	return Footprint(ctx, b, progress)
}

// startTimeout limits how long Footprint waits for a server.
const startTimeout = 30 * time.Second

// Footprint waits until the server at b.URL is ready, and runs the benchmark.
func Footprint(ctx context.Context, b *bench.Footprint, progress func(string)) (report bench.FootprintReport, err error) {
	if b.Client, err = client.New(b.URL, client.Options{Attempts: bench.Attempts}); err != nil {
		return report, err
	}
	ready, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for b.Client.Ready(ready) != nil {
		if service.Sleep(ready, 10*time.Millisecond) != nil {
			return report, fmt.Errorf("%s: no answer within %v", b.URL, startTimeout)
		}
	}
	return b.Run(ctx, progress)
}
