package gossip

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/vectord/vectord/internal/service"
)

const (
	rejoinMax     = 3       // addresses of missing nodes that are tried at each reconciliation
	resolvedMax   = 8       // addresses that are tried for one name
	replyBytesMax = 1 << 20 // a response stops growing here; the next reconciliation brings the rest
)

// reconcileLoop does two things every reconcileInterval. It compares this node's records with those
// of one random member, and it tries to reach members that are gone. memberlist's own push-pull is
// not enough. In clusters of more than 32 nodes it compares too rarely, because it lengthens its
// interval, and it never tries members that are gone.
func (g *Gossip) reconcileLoop() {
	timer := time.NewTimer(rand.N(reconcileInterval)) // nodes that start together should not reconcile together
	defer timer.Stop()
	for {
		select {
		case <-g.ctx.Done():
			return
		case <-timer.C:
			timer.Reset(reconcileInterval)
		}
		g.forgetOld(time.Now())
		if to := g.anyone(); to != nil {
			g.metrics.sent.WithLabelValues(wayDigest).Inc()
			if err := g.list.SendReliable(to, g.digest()); err != nil {
				g.metrics.lost.WithLabelValues(lostSend).Inc()
			}
		}
		g.rejoin()
	}
}

// anyone returns a random other live node, or nil.
func (g *Gossip) anyone() *memberlist.Node {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.live) == 0 {
		return nil
	}
	return g.live[rand.IntN(len(g.live))]
}

// digest returns a message with the versions of all members' records.
func (g *Gossip) digest() []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	digest := make([]digestEntry, 0, len(g.members))
	for id := range g.members {
		if it := g.store[id]; it != nil {
			digest = append(digest, digestEntry{id, it.version})
		}
	}
	return appendDigestItem(appendHeader(nil, g.id, flagBulk), digest)
}

// respond returns the response to a message that asks for something, or nil if no response is
// needed. The response to a digest contains the records of which the sender has no version or an
// older one. It also asks for the records of which the sender has a newer version. Together, that
// is the whole difference between the two nodes.
func (g *Gossip) respond(m message) []byte {
	head := appendHeader(nil, g.id, flagBulk)
	reply := slices.Clip(head)
	if m.asks {
		told := make(map[string]struct{}, len(m.digest))
		for _, e := range m.digest {
			told[e.origin] = struct{}{}
			if len(reply) > replyBytesMax {
				continue
			}
			var mine Version
			if it := g.store[e.origin]; it != nil {
				mine = it.version
			}
			newer := mine.Compare(e.version)
			if newer > 0 && g.members[e.origin] != nil { // non-members are not passed on, or they would never disappear
				reply = g.store.appendItem(reply, e.origin)
			} else if newer < 0 {
				reply = appendWantItem(reply, e.origin)
			}
		}
		for id := range g.members {
			if _, ok := told[id]; !ok && len(reply) <= replyBytesMax {
				reply = g.store.appendItem(reply, id)
			}
		}
	}
	for _, id := range m.wants {
		if g.members[id] != nil && len(reply) <= replyBytesMax {
			reply = g.store.appendItem(reply, id)
		}
	}
	if len(reply) == len(head) {
		return nil
	}
	return reply
}

// rejoin tries to reach nodes that are missing from the cluster: dead members, non-members and
// seeds. This heals partitions that have lasted so long that each side takes the other for dead, or
// has forgotten it.
func (g *Gossip) rejoin() {
	var attempts service.WaitGroup
	for _, address := range g.missing(rejoinMax) {
		attempts.Go(func() { g.join(address) })
	}
	attempts.Wait()
}

// missing returns at most n addresses. It chooses them at random from the addresses of dead members
// and non-members, and from the seeds at which no live member is.
func (g *Gossip) missing(n int) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	here := map[string]bool{g.self.Addresses.Gossip: true}
	var missing []string
	for _, m := range g.members {
		if m.live {
			here[m.node.Address()] = true
		} else {
			missing = append(missing, m.node.Address())
		}
	}
	for id := range g.nonMembers { // memberlist has not heard that they joined, or they have died since
		if address := g.store[id].record.Addresses.Gossip; address != "" {
			missing = append(missing, address)
		}
	}
	for _, seed := range g.seeds {
		if !here[seed] {
			missing = append(missing, seed)
		}
	}
	slices.Sort(missing)
	missing = slices.Compact(missing)
	rand.Shuffle(len(missing), func(i, j int) { missing[i], missing[j] = missing[j], missing[i] })
	return missing[:min(n, len(missing))]
}

// joinLoop tries the seeds until this node has found another node.
func (g *Gossip) joinLoop() {
	backoff := service.Backoff{First: joinDelayMin, Max: joinDelayMax}
	for failures := 1; ; failures++ {
		missing := g.missing(SeedsMax)
		if slices.ContainsFunc(missing, g.join) || len(missing) == 0 || g.nodes() > 1 {
			return
		}
		if service.Sleep(g.ctx, backoff.After(failures)) != nil {
			return
		}
	}
}

// join exchanges full states with the node at an address, and reports whether this node now knows
// another live node.
func (g *Gossip) join(address string) bool {
	ctx, cancel := context.WithTimeout(g.ctx, streamTimeout)
	defer cancel()
	host, port, err := net.SplitHostPort(address)
	var ips []string
	if err == nil {
		ips, err = net.DefaultResolver.LookupHost(ctx, host)
	}
	for _, ip := range ips[:min(len(ips), resolvedMax)] {
		if _, err = g.list.Join([]string{net.JoinHostPort(ip, port)}); err == nil && g.nodes() > 1 {
			return true
		}
	}
	if err != nil {
		g.logger.Debug("no answer", "address", address, "error", err)
	}
	return false
}
