package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/replication/raftgroup"
)

const (
	// joinBackoff is the time between attempts to become a member.
	joinBackoff = 500 * time.Millisecond
	// After joinWarnAfter, a node that cannot join also logs that there is no leader.
	joinWarnAfter = 10 * time.Second
)

// begin starts a cluster if the node is not a member of one yet and Config.Join is empty. With
// Options.Recover, it makes the node the only member of its cluster.
func (m *Member) begin(r *replica.Replica, o raftgroup.Options) error {
	index, _, err := r.LastApplied()
	if err != nil {
		return err
	}
	if err := m.describeCheckpoint(r.DB, o, index); err != nil {
		return err
	}

	known, err := raftgroup.Known(o)
	switch {
	case err != nil:
		return err
	case known: // the node has been a member before
	case len(m.config.Join) == 0:
		if err = r.DB.RaiseVersionAlone(m.process.NewestVersion); err == nil {
			err = r.DB.PlaceAlone(m.id, m.shards.Has)
		}
		if err == nil {
			err = r.DB.BeginLog()
		}
		if err == nil {
			err = raftgroup.Bootstrap(r, o)
		}
		if err != nil {
			return fmt.Errorf("start a cluster: %w", err)
		}
	case index > 0:
		return api.Errorf(api.KindConflict,
			"data directory %q has data, which joining a cluster would replace: "+
				"join with an empty directory, or start a cluster with this one and let the others join it",
			m.identity.dataDir)
	default:
		if err := markNew(m.logs); err != nil {
			return err
		}
	}
	if m.recovering {
		if err := r.DB.BeginLog(); err != nil { // clients may know entries that only the lost nodes had
			return err
		}
		if err := m.identity.note(false); err != nil { // otherwise the node would wait for the lost nodes
			return err
		}
		if err := raftgroup.Recover(recovered{r, m}, o); err != nil {
			return err
		}
	}
	return nil
}

// recovered is the state of a node that becomes the only member of its cluster. When all entries of
// the log have been applied, Checkpoint also makes the node the only one that keeps its shards.
type recovered struct {
	*replica.Replica
	m *Member
}

// Checkpoint implements raftgroup.State.
func (r recovered) Checkpoint(dir string) error {
	if err := r.DB.PlaceAlone(r.m.id, r.m.shards.Has); err != nil {
		return err
	}
	return r.Replica.Checkpoint(dir)
}

// join sends this node's address to the cluster whenever the list of members has another address
// for it, or it has no leader. A node has no leader if it is new, or if the cluster has removed it.
// Its own log may not tell, because Raft does not wait until it has the entry that removes it.
//
// If an operator has removed the node, the leader refuses. Then the node returns only after a
// restart, or if a leader treats it as a member after all.
func (m *Member) join() {
	begun := time.Now()
	said := map[string]string{} // address -> last error logged, so that a lasting error is not logged again
	for m.stop.Err() == nil {
		_, member, current := m.listed()
		switch leader, _ := m.group.Leader(); {
		case leader != "" && (current || !member):
			m.removed.Store(false)
		case !m.removed.Load():
			m.askToJoin(member, time.Since(begun) > joinWarnAfter, said)
		}
		_ = service.Sleep(m.stop, joinBackoff)
	}
}

// askToJoin asks the servers that may know the leader, until one accepts the node or says that it
// was removed. It logs why others did not. Shortly after a start it is normal that there is no
// leader yet.
func (m *Member) askToJoin(member, late bool, said map[string]string) {
	for _, address := range m.seeds() {
		body, err := json.Marshal(JoinRequest{ID: m.raftID, Address: m.transport.Addr().String(),
			Commands: m.process.NewestVersion, HadLeader: m.group.HadLeader()})
		if err != nil {
			panic(err) // impossible for these types
		}
		ctx, cancel := context.WithTimeout(m.stop, callTimeout)
		_, err = m.transport.Call(ctx, address, methodJoin, body)
		cancel()
		if err == nil || m.stop.Err() != nil {
			return
		}
		if api.CodeOf(err) == codeRemoved {
			m.removed.Store(true)
			m.logger.Warn("this node was removed from its cluster, and refuses requests: stop it")
			return
		}
		refused := api.KindOf(err) == api.KindConflict || // for example by a node of another cluster
			api.CodeOf(err) == api.CodeUpgrade
		if text := err.Error(); said[address] != text &&
			(refused || !member && (late || api.CodeOf(err) != api.CodeNotLeader)) {
			said[address] = text
			m.logger.Warn("this node could not join the cluster yet", "asked", address, "err", err)
		}
	}
}

// seeds returns the addresses of nodes that may know the leader. A node without data joins only the
// cluster of Config.Join. Gossip may also know nodes of another cluster that used its address.
func (m *Member) seeds() []string {
	seeds := m.config.Join
	if members, err := m.group.Members(); err == nil {
		for _, peer := range members {
			if peer.ID != m.raftID {
				seeds = append(seeds[:len(seeds):len(seeds)], peer.Address)
			}
		}
	}
	for _, peer := range m.gossip.Members() {
		if m.db.LogID() != 0 && peer.Addresses.Raft != "" && peer.ID != m.raftID {
			seeds = append(seeds[:len(seeds):len(seeds)], peer.Addresses.Raft)
		}
	}
	if len(seeds) == 0 {
		return []string{m.transport.Addr().String()} // this node is the only member, and its address has changed
	}
	return seeds
}

// listed reports what this node's log says about members: whether there are any, whether this node
// is one, and whether its present address is in the list.
func (m *Member) listed() (known, member, current bool) {
	members, err := m.group.Members()
	if err != nil {
		return false, false, false
	}
	for _, peer := range members {
		if peer.ID == m.raftID {
			return true, true, peer.Address == m.transport.Addr().String()
		}
	}
	return len(members) > 0, false, false
}

// JoinRequest is the body of methodJoin.
type JoinRequest struct {
	ID        string `json:"id"`
	Address   string `json:"address"`
	Commands  uint32 `json:"commands"` // highest version of commands that the node supports
	Forwarded bool   `json:"forwarded"`
	// HadLeader is true if the node has had a leader since its start. If it is no member any more,
	// it has not been restarted since its removal.
	HadLeader bool `json:"had_leader"`
}

// codeRemoved refuses the JoinRequest of a node that an operator has removed. Clients never see it.
const codeRemoved api.Code = "removed"

// Admit lets a node join the cluster, if it can apply the log's commands.
func (m *Member) Admit(ctx context.Context, r JoinRequest) error {
	if active := m.db.Version(); r.Commands < active {
		return api.Refuse(api.KindUnsupported, api.CodeUpgrade,
			"version %d of the log's commands is active, but the new node only knows version %d: start it with a newer vectord",
			active, r.Commands)
	}
	if known, _, _ := m.listed(); !known {
		return api.Refuse(api.KindClosed, api.CodeNotLeader,
			"this server is not in a cluster either: unless there is one already, start one server without --cluster-join")
	}
	err := m.add(ctx, r)
	if api.CodeOf(err) == api.CodeNotLeader && !r.Forwarded {
		r.Forwarded = true
		err = m.callLeader(ctx, methodJoin, r)
	}
	return err
}

// add makes a node a member, or stores its new address. It refuses if another node runs at this
// address, if a copy of this node runs elsewhere, or if the node has run since its removal.
func (m *Member) add(ctx context.Context, r JoinRequest) error {
	select {
	case m.adding <- struct{}{}: // otherwise add could replace an address that a member has just sent
		defer func() { <-m.adding }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := m.mustLead(); err != nil {
		return err
	}
	members, err := m.group.Members()
	if err != nil {
		return err
	}
	known := slices.ContainsFunc(members, func(peer raftgroup.Member) bool { return peer.ID == r.ID })
	id, _ := strconv.ParseUint(r.ID, 10, 64)
	_, marked := m.db.Leaving()[id]
	removed := marked && !known
	if removed && r.HadLeader {
		return api.Refuse(api.KindConflict, codeRemoved, "node %d was removed, and joins again only after a restart", id)
	}
	for _, peer := range members {
		if (peer.ID == r.ID) == (peer.Address == r.Address) {
			continue
		}
		p, err := m.Ask(ctx, peer)
		switch {
		case peer.ID == r.ID && err == nil && p.Address != r.Address:
			return api.Errorf(api.KindConflict,
				"a server with a copy of the same data directory runs at %s: stop one of the two, and let it join with an empty directory",
				p.Address)
		case peer.ID == r.ID || err == nil && p.Address != peer.Address: // one of the two has moved
		case api.KindOf(err) != api.KindConflict:
			return api.Errorf(api.KindExists,
				"address %s belongs to member %s: if that node has lost its data, remove it first", peer.Address, peer.ID)
		case !known:
			m.logger.Warn("a member has lost its data: it is removed, and the new node at its address takes its place",
				"member", peer.ID, "address", peer.Address, "node", r.ID)
			if err := m.group.Remove(ctx, peer.ID); err != nil {
				return err
			}
		}
	}
	if removed { // otherwise it would be removed again
		if err := m.db.UnmarkLeaving(ctx, id); err != nil {
			return err
		}
	}
	if !known {
		if err := m.promiseShare(ctx, id); err != nil {
			return err
		}
	}
	return m.group.Add(r.ID, r.Address)
}

// recallTimeout is how long a node that has lost a part of its log waits for a leader that can
// send it that part.
const recallTimeout = 8 * time.Second

// settleTimeout is how long a starting node waits for a leader. An election may take that long.
const settleTimeout = 5 * time.Second

// settle waits until this node has everything that the other nodes have. The node may have been
// away for long. If its process was killed, it may also have entries at the end of its log that it
// has not applied yet, because only the leader knows whether these entries are committed. Without a
// leader, the node continues with what it has.
func (m *Member) settle() {
	for m.stop.Err() == nil {
		ctx, cancel := context.WithTimeout(m.stop, settleTimeout)
		err := m.group.Synced(ctx)
		cancel()
		leader, _ := m.group.Leader()
		if err != nil && leader != "" {
			continue // there is a leader, but catching up takes longer than settleTimeout
		}
		if err != nil && m.group.Votes() { // a node without a vote does not answer yet
			m.logger.Warn("there is no leader: answering with the data of this node", "err", err)
		}
		if err == nil {
			m.clock.Await(m.stop)
		}
		m.settled.Store(true)
		return
	}
}

// CaughtUp returns nil once this node has caught up with the others since its start, or has waited
// for a leader in vain. A node without a vote never counts as caught up.
func (m *Member) CaughtUp() error {
	if m.settled.Load() && m.group.Votes() && !m.removed.Load() {
		return nil
	}
	text := "this node has not caught up with the cluster yet"
	switch known, member, _ := m.listed(); {
	case m.removed.Load() || known && !member:
		text = "this node was removed from its cluster"
	case !known:
		text = "this node has not joined a cluster yet"
	}
	return api.Refuse(api.KindClosed, api.CodeNotLeader, "%s", text)
}

// Ready returns nil once this node has caught up, and has got its copies of shards and teams. It
// does not wait for groups that lack a majority.
func (m *Member) Ready() error {
	if err := m.CaughtUp(); err != nil {
		return err
	}
	return m.shards.Complete()
}
