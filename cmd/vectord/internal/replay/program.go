package replay

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// stopWithin is how long the program may take to end, before it is killed.
const stopWithin = 3 * time.Second

// program is the user's program. It leads a group of processes, so its children end with it.
type program struct {
	cmd   *exec.Cmd
	ended chan struct{}
}

func start(command, environ []string, output io.Writer) (*program, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = environ, output, output
	cmd.SysProcAttr = attributes()
	cmd.WaitDelay = stopWithin // one of its processes may keep the output open
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the program: %w", err)
	}

	p := &program{cmd: cmd, ended: make(chan struct{})}
	go func() {
		defer close(p.ended)
		_ = cmd.Wait() // see state
		p.signal(syscall.SIGKILL)
	}()
	return p, nil
}

// state returns how the program has ended.
func (p *program) state() *os.ProcessState { return p.cmd.ProcessState }

// stop returns when the program has ended.
func (p *program) stop() {
	select {
	case <-p.ended:
		return
	default:
		p.signal(syscall.SIGTERM)
	}

	select {
	case <-p.ended:
	case <-time.After(stopWithin):
		p.signal(syscall.SIGKILL)
		<-p.ended
	}
}

func (p *program) signal(s syscall.Signal) {
	_ = syscall.Kill(-p.cmd.Process.Pid, s) // the group may be empty
}
