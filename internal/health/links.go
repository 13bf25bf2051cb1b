package health

import "slices"

// Links has, for each node that answers, the nodes that it cannot call.
type Links map[uint64][]uint64

// AnyBrokenTo reports whether some node cannot call the given one.
func (l Links) AnyBrokenTo(node uint64) bool {
	for _, cannotCall := range l {
		if slices.Contains(cannotCall, node) {
			return true
		}
	}
	return false
}

// BetterLeader returns a voter to which a leader should hand over, or 0 if it should stay.
func (l Links) BetterLeader(leader uint64, voters []uint64) uint64 {
	if l.CanLead(leader, voters) {
		return 0
	}
	for _, node := range voters {
		if l.CanLead(node, voters) {
			return node
		}
	}
	return 0
}

// CanLead reports whether a node and a majority of voters can call each other.
func (l Links) CanLead(node uint64, voters []uint64) bool {
	return l.linked(node, voters) >= Majority(len(voters))
}

// linked counts the nodes among some that can call a node and be called by it, itself included.
//
// Another node may have no report because only the asking node cannot call it. If this node calls
// it, the way back probably works too.
func (l Links) linked(node uint64, among []uint64) (n int) {
	cannotCall, answers := l[node]
	if !answers {
		return 0
	}

	for _, other := range among {
		if !slices.Contains(cannotCall, other) && !slices.Contains(l[other], node) {
			n++
		}
	}
	return n
}

// BrokenLinksOf counts the nodes that a node cannot call directly, although they answer.
func (c *Cluster) BrokenLinksOf(node uint64) (n int) {
	own := c.Node(node)
	if own == nil {
		return 0
	}

	for _, id := range own.CannotCall {
		if other := c.Node(id); other != nil && other.State.Answers() {
			n++
		}
	}
	return n
}
