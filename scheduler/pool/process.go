package pool

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// Bounds of what a process writes, and names.
const (
	lineBytesMax       = 2 * api.MaxResultBytes // of a message; MCP tools send their result twice
	stderrBytesMax     = 4 << 10                // of a line on stderr; the rest of the line is dropped
	stderrLinesMax     = 50                     // a second; further lines are counted and dropped
	drainWithin        = time.Second            // for reading the rest of the output after the process has ended
	silentWithin       = 5 * time.Second        // until a process that has closed its stdout or stdin must have ended
	processFileMode    = 0o600
	processFolderMode  = 0o700
	bytesPerMegabyte   = 1 << 20
	agentVariable      = "VECTORD_AGENT" // environment variable with the agent's id
	poolVariable       = "VECTORD_POOL"
	leftoverRecordsMax = MaxPools * MaxProcesses
)

// inherited lists the variables that a process inherits from the server. Others may hold secrets.
var inherited = []string{"PATH", "HOME", "LANG", "TZ", "TMPDIR"}

// spawner starts all processes on one OS thread. On Linux, a process started here is killed when
// the thread that started it ends. So no process outlives the server, even if the server is killed.
// For this to work, the thread must live as long as any of the processes.
type spawner struct {
	calls chan func()
}

func newSpawner() *spawner {
	s := &spawner{calls: make(chan func())}
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread() // the thread lives on, but all processes have ended
		for call := range s.calls {
			call()
		}
	}()
	return s
}

func (s *spawner) start(cmd *exec.Cmd, logger *slog.Logger) error {
	result := make(chan error)
	s.calls <- func() { result <- service.Try(logger, cmd.Start) }
	return <-result
}

func (s *spawner) close() { close(s.calls) }

// process is a running program with its process group. The processes that it starts belong to its
// group and are killed with it.
type process struct {
	cmd    *exec.Cmd
	stdin  *os.File
	stdout *os.File
	record string // path of the file that records the process for killLeftovers; empty: there is none

	closeStdin sync.Once
	ended      chan struct{} // closed when the process is gone and reaped, and its group killed

	mu      sync.Mutex
	verdict string // guarded by mu: the first reason for which the server killed it; empty: the server did not
	reaped  bool   // guarded by mu: another process may have its pid
}

// startProcess starts the definition's program for an agent.
func (s *Supervisor) startProcess(d *Definition, agent string) (*process, error) {
	cmd := exec.Command(d.Command, d.Args...)
	cmd.Dir, cmd.SysProcAttr = d.Cwd, attributes()
	cmd.Env = []string{poolVariable + "=" + d.Name, agentVariable + "=" + agent}
	for _, name := range inherited {
		if value, ok := os.LookupEnv(name); ok && d.Env[name] == "" {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
	}
	for name, value := range d.Env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}

	var ends []*os.File // both ends of the pipes for stdin, stdout and stderr: r, w, r, w, r, w
	closeAll := func() {
		for _, f := range ends {
			f.Close()
		}
	}
	for range 3 {
		r, w, err := os.Pipe()
		if err != nil {
			closeAll()
			return nil, err
		}
		ends = append(ends, r, w)
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = ends[0], ends[3], ends[5]
	if err := s.spawner.start(cmd, s.options.Logger); err != nil {
		closeAll()
		return nil, err
	}
	ends[0].Close()
	ends[3].Close()
	ends[5].Close()
	p := &process{cmd: cmd, stdin: ends[1], stdout: ends[2], ended: make(chan struct{})}
	stderr := ends[4]

	var troubles []error
	if d.MemoryLimitMB > 0 {
		if err := limitMemory(cmd.Process.Pid, uint64(d.MemoryLimitMB)*bytesPerMegabyte); err != nil && !errors.Is(err, syscall.ESRCH) {
			troubles = append(troubles, fmt.Errorf("limit the memory: %w", err))
		}
	}
	if s.options.Dir != "" {
		p.record = filepath.Join(s.options.Dir, strconv.Itoa(cmd.Process.Pid))
		start, err := startTime(cmd.Process.Pid)
		if err == nil {
			err = os.WriteFile(p.record, []byte(start+"\n"+agent+"\n"), processFileMode)
		}
		if err != nil {
			troubles = append(troubles, fmt.Errorf("record the process: %w", err))
		}
	}
	logger := s.options.Logger.With("pool", d.Name, "agent", agent)
	logged := make(chan struct{})
	go func() {
		defer close(logged)
		service.Keep(s.ctx, logger, func(context.Context) { logLines(stderr, logger) })
	}()
	go func() {
		p.reapAfter(awaitEnd, logger)
		p.hangUp()
		// A process that has left the group may still hold the pipes open. Do not wait for it.
		deadline := time.Now().Add(drainWithin)
		_ = p.stdout.SetReadDeadline(deadline)
		_ = stderr.SetReadDeadline(deadline)
		<-logged
		stderr.Close()
		close(p.ended)
	}()
	if err := errors.Join(troubles...); err != nil {
		p.kill("start")
		<-p.ended
		p.stdout.Close()
		return nil, err
	}
	return p, nil
}

// hangUp closes stdin, which asks the process to end.
func (p *process) hangUp() {
	p.closeStdin.Do(func() { p.stdin.Close() })
}

// stop closes stdin, then sends SIGTERM, then SIGKILL, and returns when the process has ended.
// Before each signal it waits for the duration grace. Once urgent is closed, it skips the pauses.
func (p *process) stop(grace time.Duration, urgent <-chan struct{}) {
	p.hangUp()
	if p.endsWithin(grace, urgent) {
		return
	}
	p.signal(syscall.SIGTERM)
	if p.endsWithin(grace, urgent) {
		return
	}
	p.kill("")
	<-p.ended
}

func (p *process) endsWithin(grace time.Duration, urgent <-chan struct{}) bool {
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case <-p.ended:
		return true
	case <-timer.C:
	case <-urgent:
	}
	return false
}

// kill kills the process and its group. verdict is the reason. It is empty if the
// process had to end anyway.
func (p *process) kill(verdict string) {
	p.mu.Lock()
	if p.verdict == "" {
		p.verdict = verdict
	}
	p.mu.Unlock()
	p.signal(syscall.SIGKILL)
}

// signal sends a signal to the process and its group.
func (p *process) signal(s syscall.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.reaped {
		signalGroup(p.cmd.Process.Pid, s)
	}
}

// reapAfter reaps the process when wait has seen its end. A panic kills the process, because nobody
// would notice its end any more.
func (p *process) reapAfter(wait func(*exec.Cmd), logger *slog.Logger) {
	if !service.Do(logger, func() { wait(p.cmd) }) {
		p.kill(deathPanic)
	}
	if !service.Do(logger, p.reap) {
		p.kill(deathPanic)
	}
}

// reap kills the rest of the ended process's group, removes the record and releases the pid, in
// this order.
func (p *process) reap() {
	p.mu.Lock()
	defer p.mu.Unlock()
	signalGroup(p.cmd.Process.Pid, syscall.SIGKILL)
	if p.record != "" {
		os.Remove(p.record)
	}
	_ = p.cmd.Wait() // the result is in cmd.ProcessState
	p.reaped = true
}

// signalGroup ignores errors, because the group may be gone.
func signalGroup(group int, s syscall.Signal) {
	_ = syscall.Kill(-group, s)
}

// fate returns the reason for the end of a process that has ended.
func (p *process) fate() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.verdict != "" {
		return p.verdict
	}
	if status, ok := p.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return deathSignal
	}
	return deathExit
}

// logLines logs the lines of r until it ends, at most stderrLinesMax a second.
func logLines(r io.Reader, logger *slog.Logger) {
	in := bufio.NewReaderSize(r, stderrBytesMax)
	var second time.Time
	lines, dropped := 0, 0
	for {
		line, more, err := in.ReadLine() // a longer line comes in several pieces
		if err != nil {
			return
		}
		text := strings.ToValidUTF8(string(line), "�")
		for more && err == nil {
			_, more, err = in.ReadLine()
		}
		if now := time.Now(); now.Sub(second) >= time.Second {
			if dropped > 0 {
				logger.Warn("the agent wrote too much on stderr", "lines_dropped", dropped)
			}
			second, lines, dropped = now, 0, 0
		}
		if lines++; lines > stderrLinesMax {
			dropped++
			continue
		}
		logger.Info("agent", "stderr", text)
	}
}

// killLeftovers kills the processes that a killed server has left running, and what they have
// started. dir has a record of each process. A process with the recorded pid is only killed if it
// also has the recorded start time.
func killLeftovers(dir string, logger *slog.Logger) error {
	if err := os.MkdirAll(dir, processFolderMode); err != nil {
		return fmt.Errorf("pools: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("pools: %w", err)
	}
	for i, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid <= 1 || i >= leftoverRecordsMax {
			continue
		}
		path := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("pools: %w", err)
		}
		start, agent, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
		if now, err := startTime(pid); err == nil && now == start {
			signalGroup(pid, syscall.SIGKILL)
			logger.Warn("killed a process that an earlier server left running", "agent", agent, "pid", pid)
		} else if n := killMembers(pid, agent); n > 0 {
			logger.Warn("killed processes that an agent of an earlier server left running", "agent", agent, "processes", n)
		}
		os.Remove(path)
	}
	return nil
}
