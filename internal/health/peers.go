package health

import (
	"errors"
	"fmt"

	"github.com/vectord/vectord/api"
)

// Peers are the nodes of a cluster as one of them sees them.
type Peers []api.Peer

// Leader returns the leader, or nil if there is none.
func (m Peers) Leader() *api.Peer {
	for i := range m {
		if m[i].Leader && m[i].Alive {
			return &m[i]
		}
	}
	return nil
}

// Find returns the node with this id, or nil.
func (m Peers) Find(id uint64) *api.Peer {
	for i := range m {
		if m[i].ID == id {
			return &m[i]
		}
	}
	return nil
}

// Voters returns the number of voters, and how many of them are alive.
func (m Peers) Voters() (all, alive int) {
	for _, p := range m {
		if p.Voter {
			all++
			if p.Alive {
				alive++
			}
		}
	}
	return all, alive
}

// Newest returns the highest log position that any node has applied, usually the leader's.
func (m Peers) Newest() (position uint64) {
	for _, p := range m {
		position = max(position, p.Applied)
	}
	return position
}

// Err returns the reason why the cluster accepts no writes, or nil.
func (m Peers) Err() error {
	if all, alive := m.Voters(); alive < Majority(all) {
		return fmt.Errorf("%d of %d voters answer, which is no majority: nothing can be written until %d answer",
			alive, all, Majority(all))
	}
	if m.Leader() == nil {
		return errors.New("the cluster has no leader")
	}
	return nil
}

// LedgerMembers are the members of a ledger as one of them sees them.
type LedgerMembers []api.LedgerMember

// Err returns an error if too few members answer to agree on a write.
func (m LedgerMembers) Err() error {
	alive := 0
	for _, member := range m {
		if member.Alive {
			alive++
		}
	}
	if quorum := len(m) - (len(m)-1)/3; alive < quorum {
		return fmt.Errorf("it hears from %d of %d members, itself included, but %d are needed", alive, len(m), quorum)
	}
	return nil
}
