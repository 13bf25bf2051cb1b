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
func (l Links) linked(node uint64, among []uint64) (n int) {
	for _, other := range among {
		if l.calls(node, other) && l.calls(other, node) {
			n++
		}
	}
	return n
}

func (l Links) calls(from, to uint64) bool {
	cannotCall, answers := l[from]
	return answers && !slices.Contains(cannotCall, to)
}
