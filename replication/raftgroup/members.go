package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
)

// Member is a node of a group.
type Member struct {
	ID      string
	Address string
	Voter   bool // false: it follows the log, but does not count for a majority yet
	Leader  bool
}

// Status describes a group as this node sees it.
type Status struct {
	Term    uint64
	Leading bool   // this node leads and takes operations
	Applied uint64 // Raft's index
}

// Status returns the group's current status.
func (g *Group) Status() Status {
	index, last, _ := g.machine.positions()
	return Status{Term: g.raft.CurrentTerm(), Leading: g.Leading(), Applied: max(last, index>>operationBits)}
}

// Leading reports whether this node leads and is ready for the requests that need the leader. A new
// leader takes operations at once, but is ready only when Options.Lead has returned.
func (g *Group) Leading() bool { return g.leader.leading() != 0 && g.leads.Load() }

// Leader returns the leader's ID and address, or empty strings if the leader is unknown.
func (g *Group) Leader() (id, address string) {
	a, i := g.raft.LeaderWithID()
	return string(i), string(a)
}

// HadLeader reports whether this node has followed a leader since its start, has voted for one, or
// has ended a term as one.
func (g *Group) HadLeader() bool { return !g.raft.LastContact().IsZero() }

// Members returns the members according to this node's log.
func (g *Group) Members() ([]Member, error) {
	servers, err := g.servers()
	if err != nil {
		return nil, err
	}
	_, leader := g.raft.LeaderWithID()
	members := make([]Member, len(servers))
	for i, s := range servers {
		members[i] = Member{ID: string(s.ID), Address: string(s.Address), Voter: s.Suffrage == raft.Voter,
			Leader: s.ID == leader}
	}
	return members, nil
}

// Votes reports whether this node has a vote, as far as it knows. A new node gets its vote when it
// has caught up with the log. A node that has lost a part of its log has no vote until it has that
// part again.
func (g *Group) Votes() bool {
	servers, err := g.servers()
	return err == nil && g.votesAmong(servers)
}

func (g *Group) votesAmong(servers []raft.Server) bool {
	return !g.forgotten.Load() && slices.ContainsFunc(servers, func(s raft.Server) bool {
		return s.ID == raft.ServerID(g.o.ID) && s.Suffrage == raft.Voter
	})
}

func (g *Group) servers() ([]raft.Server, error) {
	f := g.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, fmt.Errorf("members of the group: %w", err)
	}
	return f.Configuration().Servers, nil
}

// isMember reports whether this node's own log lists it as a member. If it cannot read the list of
// members, it returns true.
//
// A node whose own log does not list it refuses to vote (see interceptVote), so the leader must not
// make that node a voter yet. Otherwise, the leader could fail before the node has received the
// entry that makes it a voter. To be elected again, the old leader would need the node's vote, and
// would never get it. A node's own log does not list it if the node has installed a snapshot from
// before it joined.
func (g *Group) isMember() bool {
	servers, err := g.servers()
	return err != nil || slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == raft.ServerID(g.o.ID) })
}

// membershipWait bounds how long a change of members may take to be committed.
const membershipWait = 10 * time.Second

// Add makes a node a member, or updates a member's address. A new member follows the log and gets a
// vote once it has caught up, so an empty node never counts for a majority. If the list has another
// member with this address, that member gets an unknown address until the caller adds its new one.
// So members can exchange their addresses. Only the leader can add members; other nodes return an
// error with CodeNotLeader.
func (g *Group) Add(id, address string) error {
	if id == "" || address == "" {
		return api.Errorf(api.KindInvalid, "a member has an id and an address, got %q and %q", id, address)
	}
	servers, err := g.servers()
	if err != nil {
		return err
	}
	for _, s := range servers {
		if string(s.ID) != id && string(s.Address) == address {
			unknown := raft.ServerAddress(s.ID + ".invalid:0")                                     // the domain .invalid never exists
			if err := g.change(g.raft.AddNonvoter(s.ID, unknown, 0, membershipWait)); err != nil { // does not take its vote
				return err
			}
		}
	}
	for _, s := range servers {
		switch {
		case string(s.ID) == id && string(s.Address) == address:
			return g.mustLead()
		case string(s.ID) == id && s.Suffrage == raft.Voter:
			return g.change(g.raft.AddVoter(s.ID, raft.ServerAddress(address), 0, membershipWait))
		}
	}
	return g.change(g.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(address), 0, membershipWait))
}

// Remove ends a node's membership. It refuses unless a majority of the remaining voters answers.
// Only the leader can remove members, and it cannot remove itself: it hands over leadership and
// returns an error with CodeNotLeader, so that the caller asks the next leader.
//
// If a leader removed itself and then failed, the entry that removes it could exist only in its own
// log. hashicorp/raft does not let a node become a candidate if its own log does not list it as a
// member. In a group with two voters, neither of them could then ever be elected.
func (g *Group) Remove(ctx context.Context, id string) error {
	servers, err := g.servers()
	if err != nil {
		return err
	}
	found, voters, alive := false, 0, 0
	for _, s := range servers {
		switch {
		case string(s.ID) == id:
			found = true
		case s.Suffrage == raft.Voter:
			voters++
			if g.responds(ctx, s) {
				alive++
			}
		}
	}
	switch {
	case !found:
		return api.Errorf(api.KindNotFound, "no member %q", id)
	case alive <= voters/2:
		return api.Errorf(api.KindConflict,
			"only %d of the %d remaining voters answer, which is no majority", alive, voters)
	case id == g.o.ID:
		if err := g.change(g.raft.LeadershipTransfer()); err != nil {
			return err
		}
		return errNotLeader()
	}
	return g.change(g.raft.RemoveServer(raft.ServerID(id), 0, membershipWait))
}

// responds reports whether a member answers and has not forgotten anything.
func (g *Group) responds(ctx context.Context, s raft.Server) bool {
	ctx, cancel := context.WithTimeout(ctx, g.o.Heartbeat)
	defer cancel()
	a := g.termOf(ctx, s)
	return a.term != 0 && !a.forgotten
}

// Transfer makes the voter with the given ID the leader. If id is empty, it chooses the voter with
// the longest log. Only the leader can transfer leadership.
func (g *Group) Transfer(id string) error {
	if id == "" {
		return g.change(g.raft.LeadershipTransfer())
	}
	servers, err := g.servers()
	if err != nil {
		return err
	}
	for _, s := range servers {
		if string(s.ID) == id && s.Suffrage == raft.Voter {
			return g.change(g.raft.LeadershipTransferToServer(s.ID, s.Address))
		}
	}
	return api.Errorf(api.KindNotFound, "no member %q that has a vote", id)
}

// Snapshot takes a snapshot now and drops the log entries that are no longer needed.
func (g *Group) Snapshot() error {
	err := g.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

func (g *Group) mustLead() error {
	if !g.Leading() {
		return errNotLeader()
	}
	return nil
}

func (g *Group) change(f raft.Future) error {
	err := g.awaitRaft(f)
	switch {
	case errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return errNotLeader()
	case err != nil:
		return fmt.Errorf("change of the group: %w", effect.Unknown(api.KindTimeout, err))
	}
	return nil
}

// KeepsUp reports whether a member answers and has applied nearly everything that this node knows
// to be committed.
func (g *Group) KeepsUp(ctx context.Context, id, address string) bool {
	committed := g.raft.CommitIndex()
	b, err := g.o.Peers.Call(ctx, id, address, MethodApplied, nil)
	last, badErr := decodeNumber(b)
	// The result 0 has two possible meanings. The member has nothing yet and waits for a snapshot,
	// which may cover only a few entries. Or it is not a member according to its own log.
	return err == nil && badErr == nil && last > 0 && last+keepsUpLag >= committed
}

// promote gives a vote to each non-voting member that has kept up with the log at two checks in a
// row. Only the method watch calls it.
func (g *Group) promote(keptUp map[raft.ServerID]bool) {
	if g.leader.leading() == 0 {
		clear(keptUp)
		return
	}
	servers, err := g.servers()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), g.o.Heartbeat)
	defer cancel()
	for _, s := range servers {
		if s.Suffrage != raft.Nonvoter {
			continue
		}
		up := g.KeepsUp(ctx, string(s.ID), string(s.Address))
		if up && keptUp[s.ID] {
			var err error
			if g.o.Promote != nil {
				err = g.o.Promote()
			}
			if err == nil {
				err = g.change(g.raft.AddVoter(s.ID, s.Address, 0, membershipWait))
			}
			if err != nil {
				g.o.Logger.Warn("a member that has caught up got no vote yet", "member", s.ID, "err", err)
			}
			up = false
		}
		keptUp[s.ID] = up
	}
}

// keepsUpLag is how many entries a member that keeps up may be behind.
const keepsUpLag = 64
