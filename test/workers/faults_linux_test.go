package workers

import (
	"fmt"
	"math/rand/v2"
	"regexp"

	"github.com/vectord/vectord/test/netns"
)

// fault is a way to break the network. Each leaves a majority of the nodes connected.
type fault struct {
	name     string
	nodesMin int
	cause    func(cast) (effect, error)
}

var faults = []fault{
	{"the leader accepts no connections", 3, func(c cast) (effect, error) { return c.deafen(c.leader) }},
	{"a follower accepts no connections", 3, func(c cast) (effect, error) { return c.deafen(c.follower) }},
	{"a link is cut", 3, cast.cutLink},
	{"a link is cut in one direction", 3, cast.cutDirection},
	{"all nodes reach only one", 5, cast.leaveStar},
	{"a firewall forgets all connections", 3, cast.forget},
	{"large packets to a follower are dropped", 3, cast.dropLarge},
	{"packets are lost", 3, cast.losePackets},
	{"packets are delayed", 3, cast.delayPackets},
	{"the leader's host vanishes", 3, func(c cast) (effect, error) { return c.vanishNode(c.leader) }},
	{"a follower's host vanishes", 3, func(c cast) (effect, error) { return c.vanishNode(c.follower) }},
	{"a worker's host vanishes", 3, func(c cast) (effect, error) { return c.vanishWorker(c.pick(c.workers)) }},
	{"a TCP agent's host vanishes", 3, func(c cast) (effect, error) { return c.vanishWorker(c.pick(c.agents)) }},
}

// effect says what a fault has hit, and what the test may expect while it lasts. The zero value
// excuses no failure.
type effect struct {
	details   string
	mayFail   []*machine // nodes and workers that need not serve
	diagnosis diagnosis
	killed    *machine // to be started again
}

var (
	brokenLink = diagnosis{problem: true, says: regexp.MustCompile(`Node \d+ cannot call node \d+`)}
	absentNode = diagnosis{problem: true, says: regexp.MustCompile(`does not report its state`)}
)

// cast has the machines that a fault can choose from.
type cast struct {
	*site
	random           *rand.Rand
	leader, follower *machine
}

// cast gives the fault its own generator, so that its choices do not affect later faults.
func (s *site) cast(random *rand.Rand) cast {
	c := cast{site: s, random: rand.New(rand.NewPCG(random.Uint64(), 0)), leader: s.leader()}
	c.follower = c.pick(without(s.nodes, c.leader))
	return c
}

func (c cast) pick(from []*machine) *machine { return from[c.random.IntN(len(from))] }

func (c cast) toss() bool { return c.random.IntN(2) == 0 }

// deafen closes the cluster port of a node. The connections that the node makes still work.
func (c cast) deafen(n *machine) (effect, error) {
	e := effect{details: n.name, mayFail: []*machine{n}, diagnosis: brokenLink}
	return e, c.network.Drop(netns.To(n.Host) + "tcp dport " + clusterPort)
}

// link returns two nodes in random order. Mostly, one is the leader.
func (c cast) link() (a, b *machine) {
	a, b = c.follower, c.leader
	if c.toss() {
		b = c.pick(without(c.nodes, a))
	}
	if c.toss() {
		return b, a
	}
	return a, b
}

func (c cast) cutLink() (effect, error) {
	a, b := c.link()
	e := effect{details: a.name + " and " + b.name, diagnosis: brokenLink}
	return e, c.network.Drop(between(a, b), between(b, a))
}

// cutDirection drops all packets from one node to another, or only cuts the connections that the
// first one makes.
func (c cast) cutDirection() (effect, error) {
	a, b := c.link()
	what, match := "packets", between(a, b)
	if c.toss() {
		what, match = "calls", match+"tcp dport "+clusterPort
	}

	details := fmt.Sprintf("%s from %s to %s", what, a.name, b.name)
	return effect{details: details, diagnosis: brokenLink}, c.network.Drop(match)
}

func between(from, to *machine) string { return netns.From(from.Host) + netns.To(to.Host) }

func among(machines []*machine) string {
	return netns.From(hostsOf(machines)...) + netns.To(hostsOf(machines)...)
}

// leaveStar leaves only the links of one follower, which must then become the leader.
func (c cast) leaveStar() (effect, error) {
	e := effect{details: c.follower.name, diagnosis: brokenLink}
	return e, c.network.Drop(among(without(c.nodes, c.follower)))
}

func (c cast) forget() (effect, error) {
	return effect{details: "also those of clients and workers", diagnosis: healthy}, c.network.Forget()
}

// dropLarge is a link whose MTU is too small, and which does not say so.
func (c cast) dropLarge() (effect, error) {
	const packetBytesMax = 1200
	n := c.follower

	match := netns.From(hostsOf(c.nodes)...) + netns.To(n.Host) + fmt.Sprint("meta length > ", packetBytesMax)
	return effect{details: n.name, mayFail: []*machine{n}, diagnosis: brokenLink}, c.network.Drop(match)
}

// losePackets hits all hosts. The doctor may or may not notice.
func (c cast) losePackets() (effect, error) {
	const percentMax = 5
	percent := 1 + c.random.IntN(percentMax)
	return effect{details: fmt.Sprint(percent, " %")}, c.network.Drop(fmt.Sprint("numgen random mod 100 < ", percent))
}

func (c cast) delayPackets() (effect, error) {
	const delayMillisMin, delayMillisMax = 10, 50
	delay := millis(delayMillisMin + c.random.IntN(delayMillisMax-delayMillisMin+1))

	e := effect{details: fmt.Sprintf("the nodes are %v apart", 2*delay), diagnosis: healthy}
	return e, c.network.Delay(among(c.nodes), delay)
}

func (c cast) vanishNode(n *machine) (effect, error) {
	e, err := c.vanish(n)
	e.diagnosis = absentNode
	return e, err
}

func (c cast) vanishWorker(w *machine) (effect, error) {
	e, err := c.vanish(w)
	e.diagnosis = healthy
	return e, err
}

// vanish cuts a host off. Its process either dies unheard, or goes on and comes back with its old
// beliefs.
func (c cast) vanish(m *machine) (effect, error) {
	e := effect{details: m.name + " loses its link", mayFail: []*machine{m}}
	err := c.network.Drop(netns.From(m.Host), netns.To(m.Host))

	if c.toss() {
		m.kill()
		e.details, e.killed = m.name+" dies", m
	}
	return e, err
}
