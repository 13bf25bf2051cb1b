package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/node"
)

// idle is a service that does nothing until it is shut down. The test defines what Shutdown does.
type idle struct {
	stop     chan struct{}
	shutdown func(context.Context) error
	closed   bool
	serve    error // if set, returned by Serve at once
	listener net.Listener
}

func (i *idle) Serve(l net.Listener) error {
	i.listener = l
	if i.serve != nil {
		return i.serve
	}
	<-i.stop
	return nil
}
func (i *idle) ServeTLS(l net.Listener, _ *tls.Config) error { return i.Serve(l) }
func (i *idle) Shutdown(ctx context.Context) error {
	defer close(i.stop)
	if i.shutdown == nil {
		return nil
	}
	return i.shutdown(ctx)
}
func (i *idle) Close() error { i.closed = true; return nil }

// runIdle runs a daemon with an idle service and cancels it when it is listening. It reports
// whether the watchdog has struck.
func runIdle(t *testing.T, i *idle) (hung bool, err error) {
	t.Helper()
	i.stop = make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := Config{HTTP: "127.0.0.1:0", Node: node.Config{Logger: slog.New(slog.DiscardHandler)}}
	c.open = func(*Config, int) (*opened, error) {
		if i.serve == nil {
			cancel()
		}
		return &opened{Closer: i, servers: map[string]protocolServer{"http": i}}, nil
	}
	var called atomic.Bool
	err = Run(ctx, c, func() { called.Store(true) })
	return called.Load(), err
}

func TestShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		i := &idle{shutdown: func(context.Context) error { return nil }}
		if hung, err := runIdle(t, i); err != nil || hung || !i.closed || time.Since(begin) != 0 {
			t.Errorf("a quick shutdown: %v, hung %t, closed %t after %v", err, hung, i.closed, time.Since(begin))
		}

		begin = time.Now()
		i = &idle{shutdown: func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }}
		if hung, err := runIdle(t, i); err != nil || hung || !i.closed || time.Since(begin) != drainWithin {
			t.Errorf("requests that do not end: %v, hung %t, closed %t after %v", err, hung,
				i.closed, time.Since(begin))
		}

		begin = time.Now()
		i = &idle{shutdown: func(context.Context) error { time.Sleep(time.Minute); return nil }}
		if hung, _ := runIdle(t, i); !hung || time.Since(begin) < StopWithin {
			t.Errorf("a shutdown that hangs: hung %t after %v", hung, time.Since(begin))
		}

		i = &idle{serve: errors.New("no more files")}
		if _, err := runIdle(t, i); err == nil || !strings.Contains(err.Error(), "no more files") || !i.closed {
			t.Errorf("a listener that breaks: %v, closed %t", err, i.closed)
		}
	})
}

func TestRestartKeepsThePort(t *testing.T) {
	const restarts = 5 // another process may take the port during one of them
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var ports []int
	c := Config{HTTP: "127.0.0.1:0", Node: node.Config{Logger: slog.New(slog.DiscardHandler)}}
	c.open = func(_ *Config, port int) (*opened, error) {
		i, reopen := &idle{stop: make(chan struct{})}, make(chan struct{})
		if ports = append(ports, port); len(ports) > restarts {
			cancel()
		} else {
			close(reopen)
		}
		return &opened{Closer: i, reopen: reopen, servers: map[string]protocolServer{"http": i}}, nil
	}
	err := Run(ctx, c, func() {})
	if ports = slices.Compact(ports); err != nil || len(ports) > 2 {
		t.Errorf("the daemon has listened on the ports %v: %v", ports, err)
	}
}
