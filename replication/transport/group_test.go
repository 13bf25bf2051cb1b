package transport

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// mustGroup opens a group.
func mustGroup(t testing.TB, n *Transport, id uint32) Streams {
	t.Helper()
	g, err := n.Group(id)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// TestGroup: a stream reaches its own group and carries bytes in both directions, and a closed
// group can be opened again.
func TestGroup(t *testing.T) {
	p := newPair(t, Options{})
	address := raft.ServerAddress(p.address())
	from, to, other := mustGroup(t, p.caller, 7), mustGroup(t, p.server, 7), mustGroup(t, p.server, 8)
	if _, err := p.server.Group(7); api.KindOf(err) != api.KindExists {
		t.Errorf("a group that is open: %v", err)
	}
	if to.Addr().String() != p.address() {
		t.Errorf("the group's address is %s", to.Addr())
	}
	exchange := func(from, to raft.StreamLayer) (here, there net.Conn) {
		t.Helper()
		here, err := from.Dial(address, 0)
		if err != nil {
			t.Fatal(err)
		}
		there, err = to.Accept()
		if err != nil {
			t.Fatal(err)
		}
		for _, pair := range [][2]net.Conn{{here, there}, {there, here}} {
			sent, got := pattern(100_000), make([]byte, 100_000)
			go pair[0].Write(sent)
			if _, err := io.ReadFull(pair[1], got); err != nil || string(got) != string(sent) {
				t.Fatalf("stream: %v", err)
			}
		}
		return here, there
	}
	here, there := exchange(from, to)
	here.Close()
	if _, err := there.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("read after the other side has closed: %v", err)
	}
	here, there = exchange(from, to)
	if err := to.Close(); err != nil {
		t.Fatal(err)
	}
	for _, conn := range []net.Conn{here, there} {
		conn.SetDeadline(time.Now().Add(testutil.Timeout))
		if n, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, errTimeout(err)) {
			t.Errorf("read of a stream of a closed group: %d, %v", n, err)
		}
	}
	if _, err := to.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("accept in a closed group: %v", err)
	}
	if _, err := to.Dial(address, 0); err == nil {
		t.Error("dial from a closed group")
	}
	start := time.Now()
	if _, err := from.Dial(address, 0); api.KindOf(err) != api.KindNotFound {
		t.Errorf("dial to a closed group: %v", err)
	}
	if took := time.Since(start); took > 5*time.Second {
		t.Errorf("it took %s to be refused", took)
	}
	to.Close() // closing twice has no effect
	to = mustGroup(t, p.server, 7)
	exchange(from, to)
	select {
	case <-other.accepted:
		t.Error("another group has got a stream")
	default:
	}
}

// errTimeout returns err if it is a timeout, and another error otherwise.
func errTimeout(err error) error {
	if n, ok := err.(net.Error); ok && n.Timeout() {
		return err
	}
	return errors.New("another error")
}

// TestAcceptIsBounded: a group that does not accept its streams gets only a limited number of them.
func TestAcceptIsBounded(t *testing.T) {
	p := newPair(t, Options{})
	from, to := mustGroup(t, p.caller, 1), mustGroup(t, p.server, 1)
	dial := func() error {
		_, err := from.Dial(raft.ServerAddress(p.address()), 0)
		return err
	}
	for range acceptMax {
		if err := dial(); err != nil {
			t.Fatal(err)
		}
	}
	if err := dial(); api.KindOf(err) != api.KindOverloaded {
		t.Errorf("one too many: %v", err)
	}
	if _, err := to.Accept(); err != nil {
		t.Fatal(err)
	}
	if err := dial(); err != nil {
		t.Errorf("after an accept: %v", err)
	}
	if n := p.server.inbound.Load(); n != acceptMax+1 {
		t.Errorf("%d connections are counted", n)
	}
	to.Close()
	// The caller may have its response before the server has finished handing over the last
	// connection.
	testutil.Eventually(t, "no connection to be counted after Close", func() bool { return p.server.inbound.Load() == 0 })
}

// TestGroupsComeAndGo opens and closes groups while others dial them. Afterwards no stream or
// connection may be left.
func TestGroupsComeAndGo(t *testing.T) {
	p := newPair(t, Options{})
	from := mustGroup(t, p.caller, 1)
	stop := make(chan struct{})
	var dialling sync.WaitGroup
	for range 4 {
		dialling.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				conn, err := from.Dial(raft.ServerAddress(p.address()), testutil.Timeout)
				if err == nil {
					conn.Write([]byte("x"))
					conn.Close()
				} else if k := api.KindOf(err); k != api.KindNotFound && k != api.KindOverloaded {
					t.Errorf("dial: %v", err)
				}
			}
		})
	}
	for range 100 {
		to := mustGroup(t, p.server, 1)
		if conn, err := to.Accept(); err == nil {
			go to.Close()
			io.Copy(io.Discard, conn)
		}
		to.Close()
	}
	close(stop)
	dialling.Wait()
	from.Close()
	testutil.Eventually(t, "no connections are counted", func() bool { return p.server.inbound.Load() == 0 })
}

// counter is a raft.FSM that counts the commands applied to it.
type counter struct {
	mu      sync.Mutex
	applied int
}

func (c *counter) Apply(*raft.Log) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.applied++
	return c.applied
}

func (c *counter) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.applied
}

func (c *counter) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("no snapshots here") }
func (c *counter) Restore(io.ReadCloser) error         { return errors.New("no snapshots here") }

// member is one node's part in a Raft group. Its store survives a restart of the Raft instance.
type member struct {
	raft  *raft.Raft
	store *raft.InmemStore
	fsm   *counter
}

// start creates the Raft instance on the node's group.
func (m *member) start(t testing.TB, n *Transport, id uint32) {
	t.Helper()
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(n.Addr().String())
	c.Logger = hclog.NewNullLogger()
	m.fsm = &counter{}
	var err error
	m.raft, err = raft.NewRaft(c, m.fsm, m.store, m.store, raft.NewInmemSnapshotStore(),
		NewRaftTransport(mustGroup(t, n, id), c.Logger))
	if err != nil {
		t.Fatal(err)
	}
}

// TestRaft runs three groups of three nodes over one port per node. It restarts a member of one
// group and then removes a node.
func TestRaft(t *testing.T) {
	const nodes, groups = 3, 3
	var transports [nodes]*Transport
	for i := range transports {
		transports[i] = echoes(listen(t, Options{Security: Security{Secret: secret},
			Registerer: prometheus.NewRegistry()}))
	}
	var servers []raft.Server
	for _, n := range transports {
		servers = append(servers, raft.Server{ID: raft.ServerID(n.Addr().String()),
			Address: raft.ServerAddress(n.Addr().String())})
	}
	var members [groups][nodes]*member
	for g := range members {
		for i, n := range transports {
			m := &member{store: raft.NewInmemStore()}
			m.start(t, n, uint32(g))
			defer func() { m.raft.Shutdown().Error() }()
			members[g][i] = m
		}
		if err := members[g][0].raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error(); err != nil {
			t.Fatal(err)
		}
	}
	// propose commits a command in a group through its current leader.
	propose := func(g int) *member {
		t.Helper()
		var leader *member
		testutil.Eventually(t, fmt.Sprintf("group %d commits", g), func() bool {
			for _, m := range members[g] {
				if m.raft.State() == raft.Leader && m.raft.Apply([]byte("x"), testutil.Timeout).Error() == nil {
					leader = m
					return true
				}
			}
			return false
		})
		return leader
	}
	applied := func(g, n int) {
		t.Helper()
		for _, m := range members[g] {
			if m.raft.State() == raft.Shutdown {
				continue
			}
			testutil.Eventually(t, fmt.Sprintf("group %d has applied %d", g, n), func() bool { return m.fsm.count() >= n })
		}
	}
	const commands = 50
	for g := range groups {
		for range commands {
			propose(g)
		}
		applied(g, commands)
	}

	// The leader of group 1 stops, the others continue, and it returns under the same group number.
	leader := propose(1)
	if err := leader.raft.Shutdown().Error(); err != nil {
		t.Fatal(err)
	}
	propose(1)
	propose(0)
	propose(2)
	for i, m := range members[1] {
		if m == leader {
			m.start(t, transports[i], 1)
		}
	}
	propose(1)
	applied(1, commands+3)
	applied(0, commands+1)

	// One node goes away with all of its groups.
	for g := range groups {
		members[g][2].raft.Shutdown().Error()
	}
	transports[2].Close()
	for g := range groups {
		propose(g)
		applied(g, commands+2)
	}
	if _, err := transports[0].Call(t.Context(), transports[1].Addr().String(), methodEcho, nil); err != nil {
		t.Errorf("a call beside the groups: %v", err)
	}
	gathered, err := transports[0].o.Registerer.(*prometheus.Registry).Gather()
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, family := range gathered {
		names = append(names, family.GetName())
		if family.GetName() == "vectord_transport_connections" {
			if n := family.GetMetric()[1].GetGauge().GetValue(); n < groups {
				t.Errorf("%v streams of Raft are open", n)
			}
		}
	}
	for _, name := range []string{"bytes_total", "call_seconds", "calls_total", "connections", "handled_total", "handlers"} {
		if !slices.Contains(names, "vectord_transport_"+name) {
			t.Errorf("no metric %s in %q", name, names)
		}
	}
}

// TestAnotherNodeAtTheAddress: if a node has taken over the address of another, it must refuse
// calls and streams for that other node.
func TestAnotherNodeAtTheAddress(t *testing.T) {
	s := files(t)
	caller := echoes(listen(t, Options{Security: s, Node: "1"}))
	server := echoes(listen(t, Options{Security: s, Node: "2"}))
	caller.Start()
	server.Start()
	address := server.Addr().String()
	for _, to := range []string{address, At("2", address)} {
		if _, err := caller.Call(t.Context(), to, methodEcho, nil); err != nil {
			t.Errorf("call to %s: %v", to, err)
		}
	}
	if _, err := caller.Call(t.Context(), At("3", address), methodEcho, nil); !errors.Is(err, ErrUnreachable) ||
		api.KindOf(err) != api.KindConflict {
		t.Errorf("node 2 answered for node 3: %v", err)
	}
	mustGroup(t, server, 1)
	log := NewRaftTransport(mustGroup(t, caller, 1), hclog.NewNullLogger())
	defer log.Close()
	if _, err := log.AppendEntriesPipeline("3", raft.ServerAddress(address)); api.KindOf(err) != api.KindConflict {
		t.Errorf("node 2 is sent the log as node 3: %v", err)
	}
	p, err := log.AppendEntriesPipeline("2", raft.ServerAddress(address))
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

func TestNodeDoesNotDialItselfForAnother(t *testing.T) {
	var dialler faulty
	node := echoes(listen(t, Options{Security: files(t), Node: "2", Dial: dialler.dial}))
	node.Start()
	_, err := node.Call(t.Context(), At("1", node.Addr().String()), methodEcho, nil)
	if !errors.Is(err, ErrUnreachable) || api.KindOf(err) != api.KindConflict || dialler.count() != 0 {
		t.Errorf("a call for node 1 made %d connections: %v", dialler.count(), err)
	}
	if _, err := node.Call(t.Context(), At("2", node.Addr().String()), methodEcho, nil); err != nil {
		t.Errorf("a call for the node itself: %v", err)
	}
}
