package nodes

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Network makes servers on this machine seem far apart, without any privileges. Each server tells
// the others the address of a relay instead of its own.
//
// A relay ends the TCP connections on both of its sides. So it loses no packets, a new connection
// costs no round trip, and no congestion window limits the bytes on the way.
//
// The zero value adds no delay and has no limit. The caller must close it.
type Network struct {
	done sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	link    Link
	free    time.Time // when the link has sent all bytes that it has accepted
	carried int64
	open    []io.Closer // listeners and connections
	closed  bool
}

// Link describes how a Network carries bytes.
type Link struct {
	Delay time.Duration // in each direction
	// BytesPerSecond is shared by all connections and both directions; 0 means no limit.
	BytesPerSecond int64
}

const (
	// pieceBytesMax is how much a connection sends before the other connections get their turn.
	pieceBytesMax = 32 << 10
	// piecesMax is how many pieces may be on the way in one direction of a connection.
	piecesMax = 1024
	// socketBytesMax limits what the kernel accepts ahead of a relay, so that senders feel the rate.
	socketBytesMax = 256 << 10
	// burstMax is how much unused time a link makes up for. Without it, each late wakeup would lower
	// the rate.
	burstMax = 50 * time.Millisecond
	// timerStep is the resolution of Go's timers in an idle process.
	timerStep = time.Millisecond

	pings       = 9
	pingTimeout = time.Minute // for all pings
)

// Shape changes the link, also for the connections that exist.
func (n *Network) Shape(link Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link = link
}

// Carried returns how many bytes the network has carried.
func (n *Network) Carried() int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.carried
}

// Relay returns a new address that leads through the network to the given one.
func (n *Network) Relay(to string) (string, error) {
	return n.listen(func(caller net.Conn) {
		server, err := net.Dial("tcp", to)
		if err != nil {
			_ = caller.Close() // the caller notices, and tries again
			return
		}
		if !n.keep(server) {
			return
		}

		n.done.Go(func() { n.forward(server, caller) })
		n.forward(caller, server)
	})
}

// RoundTrip measures how long a byte takes through a relay and back. Timers and the relay's own
// work make this longer than twice the delay.
func (n *Network) RoundTrip() (time.Duration, error) {
	echo, err := n.listen(func(c net.Conn) {
		_, _ = io.Copy(c, c) // a failure shows as a missing answer
	})
	if err != nil {
		return 0, err
	}

	far, err := n.Relay(echo)
	if err != nil {
		return 0, err
	}

	conn, err := net.Dial("tcp", far)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close() }()

	if err := conn.SetDeadline(time.Now().Add(pingTimeout)); err != nil {
		return 0, err
	}

	took := make([]time.Duration, pings)
	ping := []byte{0}
	for i := range took {
		sent := time.Now()
		if _, err := conn.Write(ping); err != nil {
			return 0, fmt.Errorf("send a ping: %w", err)
		}
		if _, err := conn.Read(ping); err != nil {
			return 0, fmt.Errorf("wait for a ping: %w", err)
		}
		took[i] = time.Since(sent)
	}

	slices.Sort(took)
	return took[pings/2], nil
}

// Close ends all relays and their connections.
func (n *Network) Close() {
	n.mu.Lock()
	n.closed = true
	for _, c := range n.open {
		_ = c.Close() // may be closed already
	}
	n.mu.Unlock()

	n.done.Wait()
}

// listen returns a new address, and calls serve in a goroutine for each connection to it.
func (n *Network) listen(serve func(net.Conn)) (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	if !n.keep(listener) {
		return "", net.ErrClosed
	}

	n.done.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil || !n.keep(conn) {
				return // the network is closed
			}
			n.done.Go(func() { serve(conn) })
		}
	})
	return listener.Addr().String(), nil
}

// keep remembers c for Close. If the network is closed already, it closes c and returns false.
func (n *Network) keep(c io.Closer) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.closed {
		_ = c.Close()
		return false
	}
	n.open = append(n.open, c)
	return true
}

// piece is data on its way.
type piece struct {
	data  []byte
	sent  time.Time
	delay time.Duration
}

// forward copies what it reads, at the link's rate and after its delay. It ends both connections
// when one of them ends.
func (n *Network) forward(to, from net.Conn) {
	way := make(chan piece, piecesMax)
	defer close(way)

	n.done.Go(func() {
		defer func() { _ = to.Close() }()
		for p := range way {
			p.travel()
			if _, err := to.Write(p.data); err != nil {
				_ = from.Close() // ends the loop below
			}
		}
	})

	_ = from.(*net.TCPConn).SetReadBuffer(socketBytesMax) // fails only if Read fails too
	buffer := make([]byte, pieceBytesMax)
	for {
		size, err := from.Read(buffer)
		if size > 0 {
			p := n.send(bytes.Clone(buffer[:size]), time.Now())
			time.Sleep(time.Until(p.sent))
			way <- p
		}
		if err != nil {
			if !errors.Is(err, io.EOF) {
				_ = from.Close()
			}
			return
		}
	}
}

// send reserves the link for data, after everything that the link has accepted before.
func (n *Network) send(data []byte, now time.Time) piece {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.carried += int64(len(data))
	p := piece{data: data, sent: now, delay: n.link.Delay}
	if n.link.BytesPerSecond == 0 {
		return p
	}

	if earliest := now.Add(-burstMax); n.free.Before(earliest) {
		n.free = earliest
	}
	n.free = n.free.Add(time.Duration(len(data)) * time.Second / time.Duration(n.link.BytesPerSecond))
	if n.free.After(now) {
		p.sent = n.free
	}
	return p
}

// travel waits until the piece arrives.
func (p piece) travel() {
	arrival := p.sent.Add(p.delay)
	if p.delay > timerStep {
		time.Sleep(time.Until(arrival))
		return
	}

	// A timer of Go would double such a short delay, so this thread sleeps in the kernel.
	for left := time.Until(arrival); left > 0; left = time.Until(arrival) {
		timeout := unix.NsecToTimeval(left.Nanoseconds())
		_, _ = unix.Select(0, nil, nil, nil, &timeout) // after a signal, the loop sleeps again
	}
}
