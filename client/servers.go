package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
)

const (
	// hopBackoff is the longest backoff before a request goes to the next server.
	hopBackoff = 20 * time.Millisecond
	// hangsAfter is how long a request waits before the client checks whether the server is alive.
	// It is also the pause between two such checks. A server that hangs or is cut off leaves its
	// connections open, so the request would never fail.
	hangsAfter = 2 * time.Second
	// lifeSignWithin is how long the server may take to answer the check.
	lifeSignWithin = 2 * time.Second
)

// errHangs is the error of requests to a server that has stopped, or whose host has vanished.
var errHangs = errors.New("the server has shown no sign of life for seconds")

// servers are the servers of one cluster. Any of them may be used.
type servers struct {
	list    []*node
	current atomic.Uint32 // list[current] is the server in use
}

func (s *servers) at() uint32 { return s.current.Load() }

// leave switches to the next server. The parameter is the index of the server that failed. If
// several requests fail at the same server, only the first one switches.
func (s *servers) leave(at uint32) { s.current.CompareAndSwap(at, (at+1)%uint32(len(s.list))) }

// next chooses the server for the next attempt, and returns the backoff before it. attempt is the
// number of failed attempts so far, and "at" is the index of the server that failed last. The
// backoff is short until all servers have failed, and then grows. After a 503, the method ignores
// the backoff that the server asked for. That backoff allows for a restart of the server, but the
// cluster may have a new leader much sooner.
func (s *servers) next(at uint32, attempt int, err error) time.Duration {
	n := len(s.list)
	if n == 1 || api.CodeOf(err) == api.CodeQueueFull { // all servers have the same queue
		return retryDelay(attempt, err)
	}
	s.leave(at)
	switch {
	case attempt%n != 0:
		return rand.N(hopBackoff)
	case StatusOf(err) == http.StatusServiceUnavailable:
		return backoff.After(attempt / n)
	}
	return retryDelay(attempt/n, err)
}

// node is a server of the cluster.
type node struct {
	base string // scheme, host and path prefix without a trailing slash

	mu    sync.Mutex // guards asked
	asked *lifeSign  // check that has no response yet, or nil
}

// lifeSign is a check whether a server is alive.
type lifeSign struct {
	answered chan struct{}
	err      error // valid once answered is closed
}

// lives returns nil if the server answers at all. Requests that wait for the same server share one
// check.
func (c *Client) lives(ctx context.Context, s *node) error {
	s.mu.Lock()
	sign := s.asked
	if sign == nil {
		sign = &lifeSign{answered: make(chan struct{})}
		s.asked = sign
		go c.askLife(s, sign)
	}
	s.mu.Unlock()
	select {
	case <-sign.answered:
		return sign.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (c *Client) askLife(s *node, sign *lifeSign) {
	ctx, cancel := context.WithTimeout(context.Background(), lifeSignWithin)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.base+"/livez", nil)
	if err == nil {
		var resp *http.Response
		if resp, err = c.asking.Do(req); err == nil {
			_ = resp.Body.Close() // any response is enough
		}
	}
	s.mu.Lock()
	s.asked = nil
	s.mu.Unlock()
	sign.err = err
	close(sign.answered)
}
