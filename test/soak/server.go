package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vectord/vectord/client"
)

// retryTransport makes the client repeat requests that took too long. A busy machine must not fail
// a run.
type retryTransport struct{ http.Transport }

func newRetryTransport() *retryTransport {
	return &retryTransport{http.Transport{MaxIdleConnsPerHost: connections, MaxConnsPerHost: connections,
		IdleConnTimeout: 20 * time.Second, DisableCompression: true}}
}

// connections is enough for all agents and jobs of a large load.
const connections = 1_000

// RoundTrip implements http.RoundTripper.
func (p *retryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := p.Transport.RoundTrip(r)
	if err == nil && response.StatusCode == http.StatusRequestTimeout {
		response.StatusCode = http.StatusServiceUnavailable // the client tries again
	}
	return response, err
}

// server runs the program again and again with the same data and the same addresses.
type server struct {
	program, dir string
	http, tcp    string // addresses
	memory       int    // limit in MiB
	client       *client.Client
	log          *os.File

	process  *exec.Cmd
	stopping *atomic.Bool  // the method stop has been called for this process
	ended    chan struct{} // closed when the process has ended
	// died is called if the process ends by itself.
	died func(error)
}

// start starts the server and waits until it is ready.
func (s *server) start(ctx context.Context) error {
	process := exec.Command(s.program, "serve", "--data-dir", filepath.Join(s.dir, "data"), "--http", s.http,
		"--tcp", s.tcp, "--grpc", "", "--memory-limit", fmt.Sprintf("%dMiB", s.memory))
	process.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "VECTORD_") })
	process.Stdout, process.Stderr = s.log, s.log
	if err := process.Start(); err != nil {
		return err
	}
	ended, stopping := make(chan struct{}), new(atomic.Bool)
	s.process, s.ended, s.stopping = process, ended, stopping
	go func() {
		if err := process.Wait(); !stopping.Load() {
			s.died(fmt.Errorf("the server has ended by itself: %w", err))
		}
		close(ended)
	}()
	for {
		err := s.client.Ready(ctx)
		if err == nil || ctx.Err() != nil {
			return err
		}
		select {
		case <-ended:
			return errors.New("the server has ended before it was ready")
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// stop sends a signal and waits until the process has ended.
func (s *server) stop(signal syscall.Signal) {
	s.stopping.Store(true)
	_ = s.process.Process.Signal(signal) // an error means that the process has ended already
	<-s.ended
}
