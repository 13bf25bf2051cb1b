package main

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"

	"github.com/vectord/vectord/bench/nodes"
)

// benchServer is a server that a benchmark runs in a process of its own. It can be killed and
// started again.
type benchServer struct {
	stderr  io.Writer
	program string
	dir     string
	args    []string
	url     string
	running *exec.Cmd // nil: not running
}

// newBenchServer prepares a server with the given flags. program is the path of the
// vectord program; empty means the running program. The server keeps its data in a new folder. The
// parameter "below" is the parent directory of this folder; empty means the system's temporary
// directory.
func newBenchServer(s *session, program, below string, flags ...string) (*benchServer, error) {
	var err error
	if program == "" {
		if program, err = os.Executable(); err != nil {
			return nil, err
		}
	}
	address, err := nodes.FreeAddress()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(below, "vectord-bench-")
	if err != nil {
		return nil, err
	}
	return &benchServer{stderr: s.Stderr, program: program, dir: dir, url: "http://" + address,
		args: append([]string{"serve", "--data-dir", dir, "--http", address, "--grpc=", "--tcp=", "--log-level", "error"}, flags...)}, nil
}

// Start starts the process.
func (b *benchServer) Start() error { return b.start() }

// StartWithin implements scale.Server.
func (b *benchServer) StartWithin(memoryLimit int64) (process int, err error) {
	var flags []string
	if memoryLimit != 0 {
		flags = []string{"--memory-limit", strconv.FormatInt(memoryLimit, 10)}
	}
	if err := b.start(flags...); err != nil {
		return 0, err
	}
	return b.running.Process.Pid, nil
}

func (b *benchServer) start(flags ...string) error {
	running := exec.Command(b.program, slices.Concat(b.args, flags)...)
	running.Stderr = b.stderr
	if err := running.Start(); err != nil {
		return err
	}
	b.running = running
	return nil
}

// Kill kills the process.
func (b *benchServer) Kill() error {
	killed := b.running
	b.running = nil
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
func (b *benchServer) Stop() error {
	stopped := b.running
	if stopped == nil {
		return nil
	}
	b.running = nil
	return errors.Join(stopped.Process.Signal(os.Interrupt), stopped.Wait())
}

// close stops the server and removes its data.
func (b *benchServer) close() error { return errors.Join(b.Stop(), os.RemoveAll(b.dir)) }
