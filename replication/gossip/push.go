package gossip

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/vectord/vectord/internal/service"
)

const (
	// budgetBytesPerSecond limits how much a node pushes. News beyond the limit waits. If a node
	// publishes a newer record while its last one waits, only the newer one is sent. So under load,
	// news arrives later, but the traffic does not grow.
	//
	// All nodes push what one node publishes. So a cluster can publish budgetBytesPerSecond /
	// (fanout * size of a record) records a second without delay: 27 records of 300 bytes with 100
	// nodes. Repairs add at most 3 packets every 200 ms.
	budgetBytesPerSecond = 64 << 10
	budgetBytesBurst     = 64 << 10 // the largest message is smaller

	bundleDelay = 5 * time.Millisecond // pause after sending news; what arrives during the pause is sent together
	fanoutMax   = 12

	// packetOverhead is what memberlist adds to a message in a packet: kind, checksum, encryption
	// and the label's header.
	packetOverhead = 1 + checksumBytes + 29 + 2
	checksumBytes  = 5

	streamQueueMax = 32 // messages that wait for a stream, each hardly longer than replyBytesMax
	streamWorkers  = 4
)

// fanout returns how many nodes a node sends news to at once: ceil(log2 nodes) + 1, at most
// fanoutMax.
func fanout(nodes int) int {
	return min(bits.Len(uint(max(nodes, 1)-1))+1, fanoutMax)
}

// pending holds the news to push: the nodes whose records are new.
type pending struct {
	from  map[string]string // node -> the node that sent its record, or "" for this node's own
	order []string          // the same nodes, in order of arrival
}

// push queues a node's record, so that pushLoop soon sends it to other nodes. The record is not
// sent back to the node that it came from. The caller holds mu.
func (g *Gossip) push(origin, from string) {
	if g.pending.from == nil {
		g.pending.from = map[string]string{}
	}
	if _, ok := g.pending.from[origin]; !ok {
		g.pending.order = append(g.pending.order, origin)
	}
	g.pending.from[origin] = from
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

// outgoing is an encoded item that is about to be sent.
type outgoing struct {
	origin string
	from   string
	body   []byte // encoded
}

// takeBatch takes as many pending items as fit in one packet, or a single item that is larger than
// a packet.
func (g *Gossip) takeBatch() []outgoing {
	g.mu.Lock()
	defer g.mu.Unlock()
	var batch []outgoing
	room := g.payloadMax - len(appendHeader(nil, g.id, 0))
	for len(g.pending.order) > 0 {
		origin := g.pending.order[0]
		body := g.store.appendItem(nil, origin)
		if len(batch) > 0 && len(body) > room {
			break
		}
		if body != nil { // the store still has the record
			room -= len(body)
			batch = append(batch, outgoing{origin: origin, from: g.pending.from[origin], body: body})
		}
		delete(g.pending.from, origin)
		g.pending.order = g.pending.order[1:]
	}
	return batch
}

// pushLoop sends pending news. The first news after a pause is sent at once. Whatever follows
// within bundleDelay is sent together.
func (g *Gossip) pushLoop() {
	var last time.Time
	for {
		select {
		case <-g.ctx.Done():
			return
		case <-g.wake:
		}
		if wait := time.Until(last.Add(bundleDelay)); wait > 0 {
			if service.Sleep(g.ctx, wait) != nil {
				return
			}
		}
		last = time.Now()
		for batch := g.takeBatch(); len(batch) > 0; batch = g.takeBatch() {
			if !g.send(batch) {
				return
			}
		}
	}
}

// send sends a batch to a few members, and then adds its items to memberlist's gossip. It returns
// false if the Gossip is closed.
func (g *Gossip) send(batch []outgoing) bool {
	for _, to := range g.targets(g.fanout(g.nodes())) {
		message := appendHeader(make([]byte, 0, g.payloadMax), g.id, 0)
		items := 0
		for _, out := range batch {
			if to.Name != out.origin && to.Name != out.from {
				message = append(message, out.body...)
				items++
			}
		}
		if items == 0 {
			continue
		}
		if err := g.budget.WaitN(g.ctx, len(message)); err != nil {
			return false
		}
		g.metrics.sent.WithLabelValues(wayPush).Add(float64(items))
		if len(message) > g.payloadMax {
			g.stream(streamJob{to: to, message: message})
		} else if err := g.list.SendBestEffort(to, message); err != nil {
			g.metrics.lost.WithLabelValues(lostSend).Inc()
		}
	}
	for _, out := range batch {
		g.repair(out)
	}
	return true
}

// repair adds an item to memberlist's gossip, if it fits there.
func (g *Gossip) repair(out outgoing) {
	message := append(appendHeader(nil, g.id, 0), out.body...)
	if len(message) <= g.payloadMax-repairOverhead {
		g.repairs.add(out.origin, message)
	}
}

// nodes returns how many nodes are live, including this one.
func (g *Gossip) nodes() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.live) + 1
}

// targets returns n nodes to push to, or all other nodes if there are fewer. The first of them is
// the next node after this one in the order of IDs, and the others are random. Random nodes alone
// are not enough: if each node sends to 8 random nodes of 100, one record in 40 does not reach
// every node, even if no packet is lost. The next node by ID closes this gap: the IDs form a ring,
// along which a record reaches every node.
func (g *Gossip) targets(n int) []*memberlist.Node {
	g.mu.Lock()
	others, next := slices.Clone(g.live), g.next
	g.mu.Unlock()
	n = min(n, len(others))
	for i := range n {
		j := next
		if i > 0 {
			j = i + rand.IntN(len(others)-i)
		}
		others[i], others[j] = others[j], others[i]
	}
	return others[:n]
}

// streamJob is a message that is too large for a packet, or that must not get lost.
type streamJob struct {
	to      *memberlist.Node
	message []byte
}

// stream queues a message that another goroutine sends over a stream. It does not block. If the
// queue is full, it drops the message, and reconciliation makes up for that.
func (g *Gossip) stream(job streamJob) {
	select {
	case g.streams <- job:
	default:
		g.metrics.lost.WithLabelValues(lostQueue).Inc()
	}
}

func (g *Gossip) streamLoop() {
	for {
		select {
		case <-g.ctx.Done():
			return
		case job := <-g.streams:
			if err := g.list.SendReliable(job.to, job.message); err != nil {
				g.metrics.lost.WithLabelValues(lostSend).Inc()
			}
		}
	}
}
