// Package local lets any number of processes share a data directory, without a server that somebody
// has to start.
//
// One process owns the directory, and the others are its clients over a Unix socket. A client that
// finds no owner starts one in the background, which ends when it is idle. No window of an
// assistant owns the data, so its host may kill it at any time.
//
// The owner holds a lock on a file. The kernel releases it when the process ends, and tells who has
// it, so there is no state that a crash could leave behind.
package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/vectord/vectord/internal/service"
)

// URL is the base URL for the requests of Dir.Client.
const URL = "http://localhost"

const (
	// startWithin is below the minute after which hosts give up on a tool.
	startWithin  = 50 * time.Second
	pollInterval = 10 * time.Millisecond
	logBytesMax  = 1 << 20 // a start empties a larger log
	// socketPathBytesMax is macOS's limit. Linux has 107.
	socketPathBytesMax = 103
)

// Dir is the absolute path of a data directory.
type Dir string

// Find returns the directory at a path, or the user's own if the path is empty. That depends only
// on HOME, because Codex hides other variables from a server, but not from a hook.
func Find(path string) (Dir, error) {
	if path == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("find the data directory: %w", err)
		}
		path = filepath.Join(home, ".vectord")
	}
	path, err := filepath.Abs(path)
	return Dir(path), err
}

// file returns the path of a file in the folder that only the user can open.
func (d Dir) file(name string) string { return filepath.Join(string(d), "local", name) }

// Config returns the path of the owner's settings, which need not exist.
func (d Dir) Config() string { return filepath.Join(string(d), "config.yaml") }

// Shared reports whether the directory has ever had a client.
func (d Dir) Shared() bool {
	_, err := os.Stat(d.file("lock"))
	return err == nil
}

// Client returns a client for URL. If there is no owner, it starts this program with serve
// --background and the given environment.
func (d Dir) Client(environ []string) *http.Client {
	starting := make(chan struct{}, 1) // so that concurrent requests start one process
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		if conn, err := d.connect(ctx); err == nil {
			return conn, nil
		}
		ctx, cancel := context.WithTimeout(ctx, startWithin)
		defer cancel()
		starting <- struct{}{}
		defer func() { <-starting }()
		return d.connectOrStart(ctx, environ)
	}
	// With a connection for each request, none is sent to an owner that has just ended.
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true, DisableCompression: true}}
}

func (d Dir) connect(ctx context.Context) (conn net.Conn, err error) {
	err = d.withSocket(func(path string) (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "unix", path)
		return err
	})
	return conn, err
}

// withSocket calls use with a path of the socket that is short enough.
func (d Dir) withSocket(use func(path string) error) error {
	if path := d.file("socket"); len(path) <= socketPathBytesMax {
		return use(path)
	}
	temporary, err := os.MkdirTemp("/tmp", "vectord-") // TMPDIR may be long, too
	if err != nil {
		return err
	}
	defer os.RemoveAll(temporary)
	link := filepath.Join(temporary, "local")
	if err := os.Symlink(d.file(""), link); err != nil {
		return err
	}
	return use(filepath.Join(link, "socket"))
}

func (d Dir) connectOrStart(ctx context.Context, environ []string) (net.Conn, error) {
	var started *attempt
	for {
		conn, err := d.connect(ctx)
		if err == nil {
			return conn, nil
		}
		switch pid, err := d.holder(ownerByte); {
		case err != nil:
			return nil, err
		case pid != nobody: // it starts or stops
		case started == nil:
			if started, err = d.start(environ); err != nil {
				return nil, fmt.Errorf("start a server for %s: %w", d, err)
			}
		case started.hasEnded():
			return nil, fmt.Errorf("the server for %s did not start: %s", d, started.reason())
		}
		if service.Sleep(ctx, pollInterval) != nil {
			return nil, fmt.Errorf("the server for %s is still starting, see %s", d, d.file("log"))
		}
	}
}

// attempt is a process that tries to become the owner.
type attempt struct {
	ended  <-chan struct{}
	log    string
	offset int64 // of its first line in the log
}

func (d Dir) start(environ []string) (a *attempt, err error) {
	a = &attempt{log: d.file("log")}
	log, err := os.OpenFile(a.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	if a.offset, err = log.Seek(0, io.SeekEnd); a.offset > logBytesMax {
		a.offset, err = 0, log.Truncate(0)
	}
	if err != nil {
		return nil, err
	}
	a.ended, err = Detach(&exec.Cmd{Args: []string{"serve", "--background", "--data-dir", string(d)}, Dir: string(d), Env: environ, Stderr: log})
	return a, err
}

func (a *attempt) hasEnded() bool {
	select {
	case <-a.ended:
		return true
	default:
		return false
	}
}

// reason returns the error with which the process has ended.
func (a *attempt) reason() string {
	text, _ := os.ReadFile(a.log) // then the reason is unknown
	text = text[min(int(a.offset), len(text)):]
	for line := range bytes.Lines(text) {
		if reason, ok := strings.CutPrefix(string(line), "vectord: "); ok {
			return strings.TrimSpace(reason)
		}
	}
	return "see " + a.log
}

// Detach starts this program with cmd.Args, so that it outlives the caller. The standard streams of
// cmd must be files or nil. The channel is closed when the program has ended.
//
// Hosts kill the process group of a server, and OpenCode also kills all its descendants. So the
// program gets a session of its own, and a shell as its parent that exits at once.
func Detach(cmd *exec.Cmd) (ended <-chan struct{}, err error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	watched, held, err := os.Pipe() // nothing is written to it
	if err != nil {
		return nil, err
	}
	// A shell gives its background jobs no standard input, unless they name one.
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", `exec 4<&0; "$@" <&4 4<&- &`, "sh", program}, cmd.Args...)
	cmd.ExtraFiles, cmd.SysProcAttr = []*os.File{held}, &syscall.SysProcAttr{Setsid: true}
	err = errors.Join(cmd.Run(), held.Close())
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		defer watched.Close()
		_, _ = io.Copy(io.Discard, watched) // an error is an end, too
	}()
	return closed, err
}
