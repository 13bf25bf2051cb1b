package tcpserver_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
	tcpserver "github.com/vectord/vectord/server/tcp"
	"github.com/vectord/vectord/test/oracle"
)

// link copies between two connections. Once it is cut, it swallows all bytes, and hides the end of
// either side from the other.
type link struct{ cut atomic.Bool }

func (l *link) connect(a, b net.Conn) {
	go l.copy(a, b)
	go l.copy(b, a)
}

func (l *link) copy(to, from net.Conn) {
	buffer := make([]byte, 64<<10)
	for {
		n, err := from.Read(buffer)
		if !l.cut.Load() {
			_, _ = to.Write(buffer[:n]) // the other direction notices the end
		}
		if err == nil {
			continue
		}

		if !l.cut.Load() {
			_ = to.Close()
		}
		return
	}
}

// pair is a leader and a follower, in virtual time.
type pair struct {
	atFollower, atLeader *pipes
	tasks                *fake // of the leader
	leader               *tcpserver.Server
	deposed              atomic.Bool
	link                 link
}

// role implements tcpserver.Leaders.
type role struct {
	*pair
	isLeader bool
}

func (r role) Leads(string) bool { return r.isLeader && !r.deposed.Load() }

func (r role) ConnectLeader(context.Context, string) (net.Conn, error) {
	if r.deposed.Load() {
		return nil, errors.New("no leader")
	}

	ours, near := net.Pipe()
	far, theirs := net.Pipe()
	r.link.connect(near, far)
	go r.leader.ServeRelayed(theirs)
	return ours, nil
}

// withPair runs a test with a pair. The leader has the options o, and the follower their keys.
func withPair(t *testing.T, o tcpserver.Options, test func(t *testing.T, p *pair)) {
	synctest.Test(t, func(t *testing.T) {
		p := &pair{atFollower: newPipes(), atLeader: newPipes(), tasks: newFake()}
		o.Leaders, o.Logger = role{p, true}, slog.New(slog.DiscardHandler)
		p.leader = tcpserver.New(p.tasks, oracle.New(), o)

		refusing := newFake()
		refusing.lease = func() ([]api.Task, error) { return nil, api.Refuse(api.KindClosed, api.CodeNotLeader, "no") }
		follower := tcpserver.New(refusing, oracle.New(),
			tcpserver.Options{Keys: o.Keys, Leaders: role{p, false}, Logger: o.Logger})

		go p.leader.Serve(p.atLeader)
		go follower.Serve(p.atFollower)
		test(t, p)
		testutil.Must(t, errors.Join(follower.Shutdown(t.Context()), p.leader.Shutdown(t.Context())))
	})
}

// greet returns a connection after a hello.
func (p *pipes) greet(t *testing.T, hello wire.Hello) raw {
	t.Helper()
	r := p.stranger(t)
	r.send(wire.FrameHello, 0, 1, &hello)
	r.expect(wire.FrameResult, 1)
	return r
}

// expect reads a frame, and returns its body.
func (r raw) expect(kind wire.FrameType, id uint32) []byte {
	r.t.Helper()
	h, body, ok := r.next()
	if !ok || h.Type != kind || h.ID != id {
		r.t.Fatalf("got %s %d with %q, want %s %d", h.Type, h.ID, body, kind, id)
	}
	return body
}

func (r raw) lease(agent string) {
	r.t.Helper()
	r.send(wire.FrameLease, 0, 2, &wire.Lease{AgentID: agent})
	r.expect(wire.FrameLeased, 2)
}

// wantEnded waits for the grace period, and checks whose leases have ended.
func (p *pair) wantEnded(t *testing.T, want ...string) {
	t.Helper()
	time.Sleep(tcpserver.DefaultReconnectGrace)
	synctest.Wait()

	p.tasks.mu.Lock()
	defer p.tasks.mu.Unlock()
	if !slices.Equal(p.tasks.ended, want) {
		t.Errorf("got the end of %q, want %q", p.tasks.ended, want)
	}
}

func TestFollowerRelaysTasks(t *testing.T) {
	withPair(t, tcpserver.Options{}, func(t *testing.T, p *pair) {
		r := p.atFollower.connect(t)
		r.send(wire.FrameLease, 0, 7, &wire.Lease{AgentID: "a", WaitMS: 30_000})
		time.Sleep(25 * time.Second) // the pings keep the relay open

		r.send(wire.FrameSubmitBatch, wire.FlagNoReply, 8, &wire.Submit{Queue: "q", Tasks: make([]wire.NewTask, 1)})
		var leased wire.LeasedBatch
		testutil.Must(t, testutil.ErrOf(leased.UnmarshalMsg(r.expect(wire.FrameLeased, 7))))
		if len(leased.Tasks) != 1 {
			t.Errorf("got %d tasks, want 1", len(leased.Tasks))
		}

		for id := range uint32(200) { // more than there are credits
			r.send(wire.FrameHeartbeatBatch, 0, id, &wire.CallBatch{})
			r.expect(wire.FrameResult, id)
		}

		p.wantEnded(t)
		r.Close()
		p.wantEnded(t, "a agent_died")
	})
}

// TestRelayLosesItsLeader checks that the client is sent away soon, and that it keeps its leases.
func TestRelayLosesItsLeader(t *testing.T) {
	f := func(name string, fault func(*pair), within time.Duration) {
		t.Helper()
		withPair(t, tcpserver.Options{}, func(t *testing.T, p *pair) {
			r := p.atFollower.connect(t)
			r.lease("a")
			r.send(wire.FrameLease, 0, 3, &wire.Lease{AgentID: "a", WaitMS: 30_000})
			synctest.Wait()

			began := time.Now()
			fault(p)
			r.expect(wire.FrameGoaway, 0)
			_, _ = io.Copy(io.Discard, r)
			if took := time.Since(began); took > within {
				t.Errorf("%s: the connection has ended after %v, want at most %v", name, took, within)
			}

			time.Sleep(time.Hour)
			p.wantEnded(t)
		})
	}

	f("deposed", func(p *pair) { p.deposed.Store(true) }, time.Second)
	f("vanished", func(p *pair) { p.link.cut.Store(true) }, 4*time.Second)
	f("stopped", func(p *pair) { _ = p.leader.Shutdown(context.Background()) }, 0)
}

func TestFollowerWithoutLeader(t *testing.T) {
	withPair(t, tcpserver.Options{}, func(t *testing.T, p *pair) {
		r := p.atFollower.connect(t)
		defer r.Close()
		for _, fault := range []*atomic.Bool{&p.deposed, &p.link.cut} {
			fault.Store(true)
			r.send(wire.FrameLease, 0, 2, &wire.Lease{AgentID: "a"})
			r.refusal(2, 503)
			fault.Store(false)
			time.Sleep(time.Minute)
		}

		r.lease("a")
	})
}

// TestHelloResumesAgents moves a client from the leader to another node, where it does not poll.
func TestHelloResumesAgents(t *testing.T) {
	withPair(t, tcpserver.Options{}, func(t *testing.T, p *pair) {
		r := p.atLeader.connect(t)
		r.lease("a")
		r.lease("b")
		r.Close()

		r = p.atFollower.greet(t, wire.Hello{Agents: []string{"a"}})
		p.wantEnded(t, "b agent_died")
		r.Close()
		p.wantEnded(t, "b agent_died", "a agent_died")
	})
}

var testKeys = auth.Keys{APIKey: "secret", JWTRBAC: true}

// tenantToken returns a token that may only submit to the queue q.
func tenantToken(t *testing.T, tenant string) string {
	t.Helper()
	claims := &token.Claims{Tenant: tenant, Queues: []token.Queue{{Name: "q", Access: token.QueueSubmit}}}
	text, err := token.Sign(testKeys.APIKey, claims)
	testutil.Must(t, err)
	return text
}

// TestRelayHasTheRightsOfItsClient also checks that a hello cannot end the leases of others.
func TestRelayHasTheRightsOfItsClient(t *testing.T) {
	withPair(t, tcpserver.Options{Keys: testKeys}, func(t *testing.T, p *pair) {
		for _, node := range []*pipes{p.atFollower, p.atLeader} {
			r := node.greet(t, wire.Hello{APIKey: tenantToken(t, "acme"), Agents: []string{"victim"}})
			r.send(wire.FrameLease, 0, 2, &wire.Lease{AgentID: "a"})
			r.refusal(2, 403)
			r.send(wire.FrameAckBatch, 0, 3, &wire.CallBatch{})
			r.refusal(3, 403)
			r.Close()
		}
		p.wantEnded(t)
	})
}

func TestRelaysCountInShares(t *testing.T) {
	o := tcpserver.Options{Keys: testKeys, MaxConnections: 8, Memory: quota.NewMemory(10_000)}
	withPair(t, o, func(t *testing.T, p *pair) {
		submit := func(key string, bytes int) raw {
			r := p.atFollower.greet(t, wire.Hello{APIKey: key})
			t.Cleanup(func() { r.Close() })
			r.send(wire.FrameSubmitBatch, 0, 2, &wire.Submit{Queue: strings.Repeat("q", bytes)})
			return r
		}
		loud := tenantToken(t, "loud")

		first := submit(loud, 8_000) // beyond its share of the memory
		first.refusal(2, 413)
		for range 5 {
			submit(loud, 1).expect(wire.FrameResult, 2)
		}
		submit(loud, 1).refusal(2, 429) // beyond its share of the connections

		first.Close()
		synctest.Wait()
		submit(loud, 1).expect(wire.FrameResult, 2)
		submit(tenantToken(t, "quiet"), 1).expect(wire.FrameResult, 2)
	})
}

// balancer returns an address that passes its connections to the servers in turn, and the links of
// these connections.
func balancer(t *testing.T, servers ...string) (string, <-chan *link) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.Must(t, err)
	t.Cleanup(func() { _ = ln.Close() })

	links := make(chan *link, 100)
	go func() {
		for turn := 0; ; turn++ {
			front, err := ln.Accept()
			if err != nil {
				return
			}
			back, err := net.Dial("tcp", servers[turn%len(servers)])
			if err != nil {
				_ = front.Close()
				continue
			}

			context.AfterFunc(t.Context(), func() { _, _ = front.Close(), back.Close() })
			l := &link{}
			links <- l
			l.connect(front, back)
		}
	}()
	return ln.Addr().String(), links
}

// TestClientAtOneAddress meets a stopped, a cut off and a vanishing node in turn.
func TestClientAtOneAddress(t *testing.T) {
	t.Parallel()
	refusing, first, second := newFake(), newFake(), newFake()
	refusing.lease = func() ([]api.Task, error) { return nil, api.Refuse(api.KindClosed, api.CodeNotLeader, "no") }
	cutOff, _ := start(t, refusing, tcpserver.Options{})
	vanishing, _ := start(t, first, tcpserver.Options{})
	intact, _ := start(t, second, tcpserver.Options{ReconnectGrace: time.Millisecond})
	address, links := balancer(t, testutil.Address(t), cutOff, vanishing, intact)

	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	c := dial(t, address, client.TCPOptions{})
	testutil.Must(t, testutil.ErrOf(c.Lease(ctx, api.LeaseRequest{AgentID: "a"})))

	<-links
	(<-links).cut.Store(true)
	submitted, err := c.Submit(ctx, "q", api.NewTask{})
	testutil.Must(t, err)
	testutil.Must(t, submitted[0].Err)

	c.Close()
	testutil.Eventually(t, "the last node knows the agent from the hello", func() bool {
		second.mu.Lock()
		defer second.mu.Unlock()
		return len(second.tasks) == 1 && len(second.ended) == 1
	})
}
