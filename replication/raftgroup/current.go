package raftgroup

import (
	"slices"

	"github.com/hashicorp/raft"
)

// A follower can prove without the leader that it has applied every acknowledged entry. Each such
// entry is in the logs of a majority of the voters. So if the logs of a majority all end at or
// before the last entry that the follower has applied, no later entry has been acknowledged. The
// follower belongs to that majority itself, so in a group of three it needs to ask only one peer (a
// quorum read). See Charapko, Ailijiang and Demirbas: Linearizable Quorum Reads in Paxos, 2019.
//
// The proof needs no clock, and it holds while members change. The follower has applied its whole
// log, so its list of voters is committed. The first entry after these is committed by a majority
// of the same voters, or of a list that differs in one voter. Either majority shares a voter with
// the majority that answers.
//
// A node that has forgotten entries would break the proof. So two nodes rely on each other's logs
// only if they may also vote for each other; see the method meet.

// Claim says that a replica has applied its whole log. The replica has everything that was
// acknowledged before the claim was made, if enough peers confirm afterwards that their logs
// are no longer (see LogEnd).
type Claim struct {
	Index  uint64   // of Raft: the last entry that the replica has applied
	Peers  []string // IDs of the other voters that may confirm the claim; the leader comes first
	Needed int      // how many peers must confirm the claim
}

// Claim returns this replica's claim. It returns false if the replica has no vote, or has not
// applied its whole log.
func (g *Group) Claim() (Claim, bool) {
	_, applied, _ := g.machine.positions()
	voters, end := g.votersAndEnd()
	if end == 0 || end > applied {
		return Claim{}, false
	}
	return g.claimAmong(voters, applied), true
}

func (g *Group) claimAmong(voters []raft.Server, applied uint64) Claim {
	c := Claim{Index: applied, Peers: make([]string, 0, len(voters)-1), Needed: len(voters) / 2}
	leader, _ := g.Leader()
	for _, s := range voters {
		switch id := string(s.ID); {
		case !g.hasMet(id):
		case id == leader:
			c.Peers = slices.Insert(c.Peers, 0, id)
		default:
			c.Peers = append(c.Peers, id)
		}
	}
	return c
}

// LogEnd returns Raft's index of the last entry in this node's log, for the Claim of the member
// with the given ID. It returns 0 if this node may not confirm claims of that member.
func (g *Group) LogEnd(member string) uint64 {
	if !g.hasMet(member) {
		return 0
	}
	_, end := g.votersAndEnd()
	return end
}

// votersAndEnd returns the voters, and the index of the last entry in this node's log or snapshot.
// The index is 0 if this node has no vote.
func (g *Group) votersAndEnd() (voters []raft.Server, end uint64) {
	// Raft stores an entry, then uses the members in it, and then raises its own last index. So read
	// the members first, and ask the store too. The members are then no newer than the result.
	servers, err := g.servers()
	if err != nil || !g.votesAmong(servers) {
		return nil, 0
	}
	stored, err := g.o.Logs.LastIndex()
	if err != nil {
		return nil, 0
	}
	voters = slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
	return voters, max(stored, g.raft.LastIndex())
}
