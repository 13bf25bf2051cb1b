package local

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vectord/vectord/internal/service"
)

// The owner locks ownerByte of the lock file. One in the background also locks backgroundByte.
const ownerByte, backgroundByte = 0, 1

const (
	nobody = -1
	// An owner in the background ends after idleTimeout without a request. If it is outdated, it ends
	// after outdatedTimeout.
	idleTimeout, outdatedTimeout = 10 * time.Minute, time.Second
	stopWithin                   = 30 * time.Second
)

// ErrOwned says that another process owns a directory.
var ErrOwned = errors.New("the data directory is in use by another server")

func (d Dir) openLock() (*os.File, error) {
	if err := os.MkdirAll(d.file(""), 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(d.file("lock"), os.O_RDWR|os.O_CREATE, 0o600)
}

// holder returns the process that has locked a byte, or nobody. The owner must not call it, because
// closing a file releases all locks that a process has on it.
func (d Dir) holder(at int64) (pid int, err error) {
	f, err := d.openLock()
	if err != nil {
		return 0, err
	}
	defer f.Close()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: at, Len: 1}
	if err := syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock); err != nil {
		return 0, fmt.Errorf("test the lock on %s: %w", f.Name(), err)
	}
	if lock.Type == syscall.F_UNLCK {
		return nobody, nil
	}
	return max(int(lock.Pid), 0), nil // 0: it is in another container
}

// Stop ends the owner in the background, and waits for that. It reports whether there was one.
func (d Dir) Stop(ctx context.Context) (stopped bool, err error) {
	if !d.Shared() {
		return false, nil
	}
	pid, err := d.holder(backgroundByte)
	if err != nil || pid == nobody {
		return false, err
	}
	if pid == 0 {
		return false, fmt.Errorf("%s: %w, which runs in another container", d, ErrOwned)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
		return false, fmt.Errorf("stop process %d: %w", pid, err)
	}
	ctx, cancel := context.WithTimeout(ctx, stopWithin)
	defer cancel()
	for {
		if now, err := d.holder(backgroundByte); now != pid {
			return true, err
		}
		if err := service.Sleep(ctx, pollInterval); err != nil {
			return false, fmt.Errorf("wait for process %d to stop: %w", pid, err)
		}
	}
}

// Owner is the process that serves a directory.
type Owner struct {
	dir      Dir
	lock     *os.File
	files    map[string]fs.FileInfo // as they were at the start; nil: missing
	accepted atomic.Int64           // time of the last connection, in Unix nanoseconds
	open     atomic.Int64           // connections
}

// Own makes this process the owner, or returns ErrOwned. A process in the foreground takes over
// from one in the background. The caller must close the result, after the data directory.
func (d Dir) Own(ctx context.Context, background bool) (*Owner, error) {
	lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: ownerByte, Len: 1}
	if background {
		lock.Len++
	}
	for stopped := true; ; {
		f, err := d.openLock()
		if err != nil {
			return nil, err
		}
		if err = syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &lock); err == nil {
			o := &Owner{dir: d, lock: f, files: map[string]fs.FileInfo{}}
			program, _ := os.Executable() // then it is never outdated
			o.watch(program, d.Config(), d.file("lock"))
			return o, nil
		}
		f.Close()
		switch {
		case !errors.Is(err, syscall.EAGAIN) && !errors.Is(err, syscall.EACCES):
			return nil, fmt.Errorf("lock %s: %w", f.Name(), err)
		case background || !stopped:
			return nil, fmt.Errorf("%s: %w", d, ErrOwned)
		}
		if stopped, err = d.Stop(ctx); err != nil {
			return nil, err
		}
	}
}

func (o *Owner) watch(paths ...string) {
	for _, path := range paths {
		o.files[path], _ = os.Stat(path)
	}
}

// Listen returns the listener for the clients.
func (o *Owner) Listen() (_ net.Listener, err error) {
	if err := os.Remove(o.dir.file("socket")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var socket *net.UnixListener
	err = o.dir.withSocket(func(path string) (err error) {
		socket, err = net.ListenUnix("unix", &net.UnixAddr{Name: path})
		return err
	})
	if err != nil {
		return nil, err
	}
	socket.SetUnlinkOnClose(false) // its path may be gone
	o.watch(o.dir.file("socket"))
	o.accepted.Store(time.Now().UnixNano())
	return &listener{socket, o}, nil
}

// Unneeded reports whether an owner in the background should end. An owner that is busy with work
// of its own ends only if it is outdated: its program or its settings have changed, or its files
// are gone. Do not call it concurrently with Listen.
func (o *Owner) Unneeded(busy bool) bool {
	idle := time.Since(time.Unix(0, o.accepted.Load()))
	return o.open.Load() == 0 && (idle > idleTimeout && !busy || idle > outdatedTimeout && o.outdated())
}

func (o *Owner) outdated() bool {
	for path, before := range o.files {
		now, _ := os.Stat(path)
		if (now == nil) != (before == nil) || now != nil && !(os.SameFile(now, before) && now.ModTime().Equal(before.ModTime())) {
			return true
		}
	}
	return false
}

// Close lets another process become the owner.
func (o *Owner) Close() error {
	if socket := o.files[o.dir.file("socket")]; socket != nil {
		if now, err := os.Stat(o.dir.file("socket")); err == nil && os.SameFile(now, socket) {
			_ = os.Remove(o.dir.file("socket")) // the next owner removes it, too
		}
	}
	return o.lock.Close()
}

// listener tells its owner about connections.
type listener struct {
	net.Listener
	owner *Owner
}

func (l *listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.owner.open.Add(1)
	l.owner.accepted.Store(time.Now().UnixNano())
	return &conn{accepted, sync.OnceFunc(func() { l.owner.open.Add(-1) })}, nil
}

type conn struct {
	net.Conn
	closed func()
}

func (c *conn) Close() error {
	c.closed()
	return c.Conn.Close()
}
