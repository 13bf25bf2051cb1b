package netns

import (
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/vectord/vectord/test/testserver"
)

// Host is a network namespace. Its methods may be called from any goroutine.
type Host struct {
	IP string

	thread int         // lives in the namespace, and starts all its processes
	calls  chan func() // for the thread
}

// newHost makes a namespace without links, which lasts until the end of this process.
func newHost(ip string) (*Host, error) {
	h := &Host{IP: ip, calls: make(chan func())}
	entered := make(chan error)
	go func() {
		runtime.LockOSThread() // for good, so that no other goroutine runs in the namespace
		h.thread = unix.Gettid()
		err := unix.Unshare(unix.CLONE_NEWNET)
		entered <- err
		if err != nil {
			return
		}

		for call := range h.calls {
			call()
		}
	}()

	if err := <-entered; err != nil {
		return nil, fmt.Errorf("make a network namespace: %w", err)
	}
	return h, nil
}

// inside calls fn in the namespace.
func (h *Host) inside(fn func() error) error {
	result := make(chan error)
	h.calls <- func() { result <- fn() }
	return <-result
}

// Launch starts a command on the host. The command is killed when this process ends.
func (h *Host) Launch(cmd *exec.Cmd) (p *testserver.Process, err error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err = h.inside(func() error {
		p, err = testserver.LaunchCmd(cmd)
		return err
	})
	return p, err
}

// ip runs commands of the program ip on the host.
func (h *Host) ip(commands ...string) error {
	return h.inside(func() error { return ip(commands...) })
}

func ip(commands ...string) error { return run(commands, "ip", "-batch", "-") }

// run gives some lines to a program.
func run(lines []string, program string, args ...string) error {
	input := strings.Join(lines, "\n") + "\n"
	cmd := exec.Command(Find(program), args...)
	cmd.Stdin = strings.NewReader(input)

	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s; its input was:\n%s", program, err, output, input)
	}
	return nil
}

// Find returns the path of a program for administrators, or "" if it is not installed.
func Find(program string) string {
	for _, name := range []string{program, "/usr/sbin/" + program, "/sbin/" + program} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}
