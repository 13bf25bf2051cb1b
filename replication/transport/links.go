package transport

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/internal/service"
)

// The link between two nodes may break while both work, in one direction or in both. If it drops
// packets silently, a call over it looks like a slow handler. So a node probes the others, over
// connections that carry nothing else. Each response says which nodes the other one cannot call.
// That is enough to find a detour, see tunnel.go.

const (
	// ProbeInterval is the time between two probes of a link.
	ProbeInterval = 250 * time.Millisecond
	// probeTimeout is how long a node may take to answer a probe.
	probeTimeout = time.Second
	// reportedAfter is how long a link must stay broken before other nodes are told.
	reportedAfter = 500 * time.Millisecond

	// Some links drop only large packets. So the first probe of a connection and each largeProbeEvery
	// after it have largeProbeBytes, and so have their responses.
	largeProbeEvery = 4
	largeProbeBytes = 2000
)

// Link is what a node knows about its direct link to another one.
type Link struct {
	// Broken says that the latest probe has failed. The other fields are then outdated.
	Broken bool `json:"-"`
	// CannotCall is the result of Transport.CannotCall on the other node.
	CannotCall []string `json:"cannot_call,omitempty"`
	// Detoured has the nodes in CannotCall that the other node reaches through one further node.
	Detoured []string `json:"detoured,omitempty"`
	// Note is from the other node, see Transport.Watch.
	Note []byte `json:"note,omitempty"`
}

// links has the links to the watched nodes.
type links struct {
	mu     sync.Mutex // guards the fields below, and the links
	byNode map[string]*link
	note   func() []byte // nil before the first call of Watch
}

// link is a Link with the state of its probes. A new link counts as working.
type link struct {
	Link
	address string    // a result of At
	reached string    // the IP address and port that have answered last
	changed time.Time // when Broken got its value
	logged  bool      // the log says that the link is broken

	working context.Context // ends when the link breaks
	broke   context.CancelFunc
	stop    context.CancelFunc // ends the probes
}

// Watch sets the other nodes that this one probes, by their IDs and addresses. Calls and streams to
// such a node (see At) take a detour while the direct link is broken. The function note returns
// something short that the others learn with each probe. It must not block.
func (t *Transport) Watch(addresses map[string]string, note func() []byte) {
	l := &t.links
	l.mu.Lock()
	defer l.mu.Unlock()

	l.note = note
	for node, to := range l.byNode {
		if _, stays := addresses[node]; !stays {
			to.stop()
			delete(l.byNode, node)
		}
	}

	for node, address := range addresses {
		if l.byNode[node] == nil {
			l.byNode[node] = t.newLink()
		}
		l.byNode[node].address = At(node, address)
	}
}

// newLink begins to probe a link, once the caller has released links.mu.
func (t *Transport) newLink() *link {
	to := &link{}
	to.working, to.broke = context.WithCancel(context.Background())

	ctx, stop := context.WithCancel(t.ctx)
	to.stop = stop
	t.start(func() {
		for ctx.Err() == nil {
			err := t.probe(ctx, to)
			if address, isNews := t.links.fail(to); isNews && ctx.Err() == nil {
				t.o.Logger.Warn("another node does not answer; calls take a detour if a third node reaches it",
					"node", address, "error", err)
			}
			_ = service.Sleep(ctx, redialMax) // the loop checks ctx
		}
	})
	return to
}

// probe connects to a node and probes it until that fails.
func (t *Transport) probe(ctx context.Context, to *link) error {
	t.links.mu.Lock()
	address := to.address
	t.links.mu.Unlock()

	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	conn, err := t.dialDirectly(dialing, address, hello{kind: kindProbe})
	cancel()
	if err != nil {
		return err
	}

	hangUp := func() { _ = conn.Close() } // the error of the probe is more useful
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()

	for count := 0; ; count++ {
		status, err := askStatus(conn, count%largeProbeEvery == 0)
		if err != nil {
			return err
		}
		if t.links.succeed(to, status, conn.RemoteAddr().String()) {
			t.o.Logger.Info("another node answers again", "node", address)
		}

		if err := service.Sleep(ctx, ProbeInterval); err != nil {
			return err
		}
	}
}

// askStatus sends one probe.
func askStatus(conn net.Conn, large bool) (status Link, err error) {
	if err := conn.SetDeadline(time.Now().Add(probeTimeout)); err != nil {
		return status, err
	}

	var padding []byte
	if large {
		padding = slices.Repeat([]byte{' '}, largeProbeBytes)
	}
	if err := writeShort(conn, padding); err != nil {
		return status, err
	}

	response, err := readShort(conn)
	if err != nil {
		return status, err
	}
	return status, json.Unmarshal(response, &status)
}

// serveProbes answers probes until the connection ends.
func (t *Transport) serveProbes(conn net.Conn) error {
	for {
		if err := conn.SetDeadline(time.Now().Add(stallTimeout)); err != nil {
			return err
		}
		padding, err := readShort(conn)
		if err != nil {
			return err
		}

		response, err := json.Marshal(t.ownStatus())
		if err != nil {
			return err
		}
		if err := writeShort(conn, append(response, padding...)); err != nil {
			return err
		}
	}
}

// ownStatus returns the response to a probe.
func (t *Transport) ownStatus() Link {
	status := Link{CannotCall: t.CannotCall(), Note: t.links.ownNote()}
	for _, node := range status.CannotCall {
		if r := t.links.routeTo(node); r.via != "" && !r.long {
			status.Detoured = append(status.Detoured, node)
		}
	}
	return status
}

// writeShort writes a message of less than 64 KiB, after its length (2 bytes, big-endian).
func writeShort(w io.Writer, message []byte) error {
	_, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(message))), message...))
	return err
}

// readShort reads a message of writeShort, and nothing beyond it.
func readShort(r io.Reader) ([]byte, error) {
	var length [2]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}

	message := make([]byte, binary.BigEndian.Uint16(length[:]))
	_, err := io.ReadFull(r, message)
	return message, err
}

func (l *links) ownNote() []byte {
	l.mu.Lock()
	note := l.note
	l.mu.Unlock()

	if note == nil {
		return nil
	}
	return note()
}

// succeed notes the response to a probe. It reports whether the log should say that.
func (l *links) succeed(to *link, status Link, reached string) (isNews bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if to.Broken {
		to.working, to.broke = context.WithCancel(context.Background())
		to.changed = time.Now()
	}
	to.Link, to.reached = status, reached

	isNews, to.logged = to.logged, false
	return isNews
}

// fail notes that a probe has failed. It reports whether the log should say that.
func (l *links) fail(to *link) (address string, isNews bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !to.Broken {
		to.broke()
		to.Broken, to.changed = true, time.Now()
	}

	isNews = to.reported() && !to.logged
	to.logged = to.reported()
	return to.address, isNews
}

// reported reports whether the link has been broken for more than a moment.
func (k *link) reported() bool { return k.Broken && time.Since(k.changed) >= reportedAfter }

// allReported reports whether there are several links, and all are reported as broken. The fault is
// then at this node.
func (l *links) allReported() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, to := range l.byNode {
		if !to.reported() {
			return false
		}
	}
	return len(l.byNode) > 1
}

// Links returns the direct links to the watched nodes, by their IDs.
func (t *Transport) Links() map[string]Link {
	t.links.mu.Lock()
	defer t.links.mu.Unlock()

	all := make(map[string]Link, len(t.links.byNode))
	for node, to := range t.links.byNode {
		all[node] = to.Link
	}
	return all
}

// CannotCall returns the sorted IDs of the watched nodes whose direct link has been broken for more
// than a moment.
func (t *Transport) CannotCall() (nodes []string) {
	t.links.mu.Lock()
	defer t.links.mu.Unlock()

	for node, to := range t.links.byNode {
		if to.reported() {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Reaches returns a context that ends when the first link of the present way to a node breaks. If
// no way is known to work, it has ended. A node that is not watched counts as reachable.
func (t *Transport) Reaches(node string) context.Context { return t.links.routeTo(node).working }

// route is a way to another node.
type route struct {
	via     string          // the address of the third node of a detour; empty: the way is direct
	long    bool            // the third node needs a detour too
	working context.Context // see Transport.Reaches
	lost    bool            // the direct link is reported as broken, and there is no detour
	since   time.Time       // when the direct link broke or came back
}

func (l *links) routeTo(node string) route {
	l.mu.Lock()
	defer l.mu.Unlock()

	direct := l.byNode[node]
	if direct == nil {
		return route{working: context.Background()}
	}

	best := route{working: direct.working, lost: direct.reported(), since: direct.changed}
	if !direct.Broken {
		return best
	}

	for _, id := range slices.Sorted(maps.Keys(l.byNode)) {
		third := l.byNode[id]
		if third.reached == "" || third.Broken {
			continue
		}

		detour := route{via: third.address, working: third.working, since: direct.changed}
		if detour.long = slices.Contains(third.CannotCall, node); !detour.long {
			return detour
		}
		if best.via == "" && slices.Contains(third.Detoured, node) {
			best = detour
		}
	}
	return best
}
