package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/test/testserver"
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
func (t *retryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.Transport.RoundTrip(r)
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

	process  *testserver.Process
	stopping *atomic.Bool // the method stop has been called for this process
	// died is called if the process ends by itself.
	died func(error)
}

// start starts the server and waits until it is ready.
func (s *server) start(ctx context.Context) error {
	process, err := testserver.Launch(s.log, nil, s.program, "serve", "--data-dir", filepath.Join(s.dir, "data"),
		"--http", s.http, "--tcp", s.tcp, "--grpc", "", "--memory-limit", fmt.Sprintf("%dMiB", s.memory))
	if err != nil {
		return err
	}
	stopping := new(atomic.Bool)
	s.process, s.stopping = process, stopping
	go func() {
		<-process.Exited
		if !stopping.Load() {
			s.died(fmt.Errorf("the server has ended by itself: %w", process.Err))
		}
	}()
	return process.AwaitReady(ctx, "http://"+s.http)
}

// stop sends a signal and waits until the process has ended.
func (s *server) stop(signal syscall.Signal) {
	s.stopping.Store(true)
	s.process.Stop(signal)
}
