package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/replication/transport"
)

const (
	// carrierPackets is how many received packets may wait to be read. Further packets are dropped,
	// which memberlist tolerates.
	carrierPackets = 1024
	// carrierSends is how many packets may be sent at the same time. Further packets are dropped.
	carrierSends = 128
	// packetTimeout is how long it may take to send a packet.
	packetTimeout = time.Second
)

// Carrier carries gossip over the port that package transport opens. So a node needs only one open
// port, and only nodes of the cluster can gossip.
type Carrier struct {
	t       *transport.Transport
	method  byte // of the calls that carry packets
	streams raft.StreamLayer
	names   names
	packets chan *memberlist.Packet
	conns   chan net.Conn
	sending chan struct{}
	stop    context.Context
	cancel  context.CancelFunc
	work    sync.WaitGroup
	// starting keeps WriteTo from adding to work once Shutdown waits for it.
	starting sync.Mutex
}

var _ memberlist.Transport = (*Carrier)(nil)

// nodeAddress is the address that a node advertises.
type nodeAddress string

// Network implements net.Addr.
func (nodeAddress) Network() string { return "vectord" }

func (a nodeAddress) String() string { return string(a) }

// NewCarrier returns a Carrier for Options.Transport. It sends packets by calls of the given
// method, and opens streams in the given group of t. Call NewCarrier before t.Start.
func NewCarrier(t *transport.Transport, group uint32, method byte) (*Carrier, error) {
	streams, err := t.Group(group)
	if err != nil {
		return nil, err
	}
	c := &Carrier{t: t, method: method, streams: streams, packets: make(chan *memberlist.Packet, carrierPackets),
		conns:   make(chan net.Conn),
		sending: make(chan struct{}, carrierSends)}
	c.stop, c.cancel = context.WithCancel(context.Background())
	t.Handle(method, c.receive)
	c.work.Go(c.accept)
	return c, nil
}

// receive handles a call that carries a packet.
func (c *Carrier) receive(_ context.Context, from string, body []byte) ([]byte, error) {
	c.names.learn(from)
	select {
	case c.packets <- &memberlist.Packet{Buf: body, From: nodeAddress(from), Timestamp: time.Now()}:
	default:
	}
	return nil, nil
}

func (c *Carrier) accept() {
	for {
		conn, err := c.streams.Accept()
		if err != nil {
			return
		}
		select {
		case c.conns <- conn:
		case <-c.stop.Done():
			_ = conn.Close() // nobody reads it any more
			return
		}
	}
}

// FinalAdvertiseAddr implements memberlist.Transport.
func (c *Carrier) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	a, err := standIn(c.t.Addr().String())
	if err != nil {
		return nil, 0, fmt.Errorf("the address that other nodes dial: %w", err)
	}
	return a.Addr().AsSlice(), int(a.Port()), nil
}

// WriteTo implements memberlist.Transport. Packets may get lost.
func (c *Carrier) WriteTo(b []byte, address string) (time.Time, error) {
	now := time.Now()
	select {
	case c.sending <- struct{}{}:
	default:
		return now, nil // lost
	}
	c.starting.Lock()
	defer c.starting.Unlock()
	if c.stop.Err() != nil {
		<-c.sending
		return now, c.stop.Err()
	}
	body := append([]byte(nil), b...)
	c.work.Go(func() {
		defer func() { <-c.sending }()
		ctx, cancel := context.WithTimeout(c.stop, packetTimeout)
		defer cancel()
		_, _ = c.t.Call(ctx, c.names.translate(address), c.method, body) // memberlist notices a lost packet by the missing response
	})
	return now, nil
}

// PacketCh implements memberlist.Transport.
func (c *Carrier) PacketCh() <-chan *memberlist.Packet { return c.packets }

// DialTimeout implements memberlist.Transport.
func (c *Carrier) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	return c.streams.Dial(raft.ServerAddress(c.names.translate(address)), timeout)
}

// StreamCh implements memberlist.Transport.
func (c *Carrier) StreamCh() <-chan net.Conn { return c.conns }

// Shutdown implements memberlist.Transport.
func (c *Carrier) Shutdown() error {
	c.starting.Lock()
	c.cancel()
	c.starting.Unlock()
	err := c.streams.Close()
	c.work.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
