package daemon

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// slowSocket closes like a real one: only the first call waits for the end.
type slowSocket struct {
	net.Listener
	closing, closed atomic.Bool
	began, mayEnd   chan struct{}
}

func (s *slowSocket) Close() error {
	if s.closing.Swap(true) {
		return net.ErrClosed
	}

	close(s.began)
	<-s.mayEnd
	s.closed.Store(true)
	return nil
}

func TestSecondCloseWaitsForTheFirst(t *testing.T) {
	socket := &slowSocket{began: make(chan struct{}), mayEnd: make(chan struct{})}
	l := newListener(socket, "http")

	var others sync.WaitGroup
	defer others.Wait()
	others.Go(func() { _ = l.Close() })
	<-socket.began
	others.Go(func() { close(socket.mayEnd) })

	if err := l.Close(); err != nil || !socket.closed.Load() {
		t.Errorf("Close has returned %v before the socket was closed", err)
	}
}
