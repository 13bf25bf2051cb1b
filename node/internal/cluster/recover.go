package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/replication/raftgroup"
)

// A group that has lost its majority can neither elect a leader nor add members. Recovery replaces
// it by a new group, which begins with the copy that has the longest log: the survivor.
//
//  1. The survivor stores a random number, and proposes a command with that number to the cluster's
//     log. The command gives the shard a new group number.
//  2. When the survivor sees its random number in the catalog, it applies its whole log and becomes
//     the only member of the new group. The ID of its node would not do: an old backup of that
//     node's disk has the same ID, and must not start the group a second time.
//  3. As the leader, it adds the other nodes of the placement as usual. The healer replaces those
//     that are down, without its usual delay.
//
// Raft's connections and all calls between nodes carry the group number, so copies of the old group
// never talk to the new one. A node closes its old copy as soon as it sees the new number, and
// removes it when the new group has a leader. Until then, another recovery can still use that copy.
//
// Each acknowledged write is in the logs of at least two voters, unless there was only one. So if a
// single member is missing, the longest of the other logs has every such write. That is the usual
// case with two copies, and the survivor then recovers the group by itself. In all other cases an
// operator must accept the possible loss.

const (
	// censusAfter is how long a replica may have no leader before it asks the other copies why.
	censusAfter = 2 * time.Second
	// recoverAfter is the default of Config.RecoverAfter.
	recoverAfter = 5 * time.Second
	// censusTimeout is how long a node may take to describe its copy.
	censusTimeout = 2 * time.Second
)

// Keys among the values of a replica's log.
var (
	keyGroup    = []byte("vectord-group")    // the ShardPlacement.Group to which the replica belongs
	keySurvivor = []byte("vectord-survivor") // the random number of step 1; 0 after step 2
	keyNeeded   = []byte("vectord-needed")   // see replicaRunner.needed
)

// errOutdated means that the group of this node's replica was replaced by a recovery.
var errOutdated = errors.New("the shard was recovered from another copy")

// copyState describes one node's copy of a shard.
type copyState struct {
	raftgroup.LogState
	Node  uint64
	Group uint32 // see api.ShardPlacement
}

// intact reports whether the copy belongs to the present group, and has everything that it has
// acknowledged.
func (c *copyState) intact(p catalogEntry) bool {
	return c != nil && c.Group == p.Group && !c.Forgotten
}

// ownCopy describes this node's copy of a shard.
func (m *Manager) ownCopy(shard uint32) (*copyState, error) {
	k := m.runner(shard)
	if k == nil {
		return nil, errElsewhere()
	}
	if old := k.outdated.Load(); old != nil {
		return old, nil
	}
	k.users.enter()
	defer k.users.leave()
	r := k.opened.Load()
	if r == nil {
		return nil, errElsewhere()
	}
	state, err := r.Group.LogState()
	return &copyState{state, m.o.Node, k.group.Load()}, err
}

// A census has the copies of a shard whose nodes have answered.
type census struct {
	catalogEntry
	copies map[uint64]*copyState // by node
	best   *copyState            // the copy with the longest log; nil: no copy has data
}

// census asks all nodes that may keep a shard for their copies.
func (m *Manager) census(ctx context.Context, p catalogEntry) census {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()
	nodes := slices.Concat(p.Nodes, p.Former)
	responses := make([]copyState, len(nodes))
	var asked service.WaitGroup
	for i, node := range nodes {
		asked.Go(func() {
			reply, err := m.callNode(ctx, node, call{shard: p.Shard, method: copyStateNumber}.append(nil))
			if err != nil || decode(reply, &responses[i]) != nil {
				responses[i] = copyState{}
			}
		})
	}
	asked.Wait()
	v := census{catalogEntry: p, copies: map[uint64]*copyState{}}
	for i, node := range nodes {
		c := &responses[i]
		if c.Node != node { // no response, or another node has taken over the address
			continue
		}
		v.copies[node] = c
		if c.LastIndex == 0 {
			continue
		}
		if v.best == nil {
			v.best = c
		}
		order := cmp.Or(cmp.Compare(c.Group, v.best.Group), cmp.Compare(c.LastTerm, v.best.LastTerm),
			cmp.Compare(c.LastIndex, v.best.LastIndex))
		if order > 0 || order == 0 && v.best.Forgotten {
			v.best = c
		}
	}
	return v
}

// alive reports whether the group has a leader, or enough copies to elect one.
func (v *census) alive() bool {
	if v.best == nil {
		return false
	}
	voters, able := v.best.Voters(), 0
	for node, c := range v.copies {
		if c.Group == v.Group && slices.ContainsFunc(c.Members, func(m raftgroup.Member) bool { return m.Leader }) {
			return true
		}
		if c.intact(v.catalogEntry) && slices.Contains(voters, id(node)) && slices.Equal(c.Voters(), voters) {
			able++
		}
	}
	return able > len(voters)/2
}

// missing returns the nodes that may have had acknowledged writes, and have no intact copy now.
func (v *census) missing() (nodes []uint64) {
	ids := slices.Clone(v.best.Earlier) // the group may have gone on with its earlier members
	for _, m := range v.best.Members {
		ids = append(ids, m.ID)
	}
	for _, member := range ids {
		node, _ := strconv.ParseUint(member, 10, 64) // every node's id is a number
		nodes = append(nodes, node)
	}
	if len(nodes) == 0 { // the copy is closed, and does not know its members
		nodes = slices.Concat(v.Nodes, v.Former)
	}
	slices.Sort(nodes)
	return slices.DeleteFunc(slices.Compact(nodes), func(node uint64) bool { return v.copies[node].intact(v.catalogEntry) })
}

// lossless reports whether this node's copy, which is the best one, has every acknowledged write.
func (rr *replicaRunner) lossless(v *census) bool {
	return v.best.intact(v.catalogEntry) && len(v.best.Voters()) > 1 && len(v.missing()) <= 1 && rr.needed.Load() == v.Version
}

// unsettled reports whether this node has one of two copies, and the method lossless would not yet
// accept it after the loss of the other one.
func (rr *replicaRunner) unsettled(g *raftgroup.Group) bool {
	p, _ := rr.manager.placement(rr.shard)
	if len(p.Nodes) != 2 {
		return false
	}
	state, err := g.LogState()
	return err == nil && state.Changing || rr.needed.Load() != p.Version
}

// noteNeeded raises the field needed to the version of p, if that is certain.
func (rr *replicaRunner) noteNeeded(ctx context.Context, r *replica.Replica, p catalogEntry) error {
	needed := rr.needed.Load()
	if needed == p.Version || len(p.Nodes) == 1 && p.Nodes[0] != rr.manager.o.Node {
		return nil
	}
	if needed+1 != p.Version { // this node has not seen the placements in between
		if leader, _ := r.Group.Leader(); leader == "" || r.Group.Synced(ctx) != nil {
			return nil
		}
	}
	if err := rr.logs.SetUint64(keyNeeded, uint64(p.Version)); err != nil {
		return err
	}
	rr.needed.Store(p.Version)
	return nil
}

// halfOfPair reports whether this node has one of two copies, and has applied every acknowledged
// write. That needs no response of the other node. The catalog changes before the members of a
// group do, so it shows that the other copy has not gone on without this one.
func (rr *replicaRunner) halfOfPair(ctx context.Context, g *raftgroup.Group) bool {
	if state, err := g.LogState(); err != nil || !state.Pair() || state.Unapplied || rr.manager.cluster.Current(ctx) != nil {
		return false
	}
	rr.manager.readCatalog()
	p, _ := rr.manager.placement(rr.shard)
	return rr.needed.Load() == p.Version && rr.group.Load() == p.Group
}

// rescue looks after a group that has no leader. It recovers the group if that loses nothing, and
// if the missing copy will not come back soon. Until then, it lets one of two copies apply its
// whole log, so that this copy can answer reads.
func (rr *replicaRunner) rescue(ctx context.Context, r *replica.Replica, p catalogEntry) error {
	if leader, _ := r.Group.Leader(); leader != "" || rr.led.IsZero() {
		rr.led, rr.warned = time.Now(), false
	}
	headless := time.Since(rr.led)
	if headless < censusAfter {
		return nil
	}
	v := rr.manager.census(ctx, p)
	own := v.copies[rr.manager.o.Node]
	if own == nil || v.alive() {
		return nil
	}
	if own == v.best && headless >= rr.manager.o.RecoverAfter {
		recovered, err := rr.recoverByItself(ctx, &v, headless)
		if recovered {
			return nil
		}
		if err != nil && !rr.warned {
			rr.warned = true
			rr.manager.logger(rr.shard).Warn("a shard has lost its majority, and is not recovered yet", "err", err)
		}
	}
	if own.Pair() && own.Unapplied && rr.needed.Load() == p.Version {
		rr.apply = &own.LogState
		return errReopen
	}
	return nil
}

// recoverByItself proposes that this node's copy, which is the best one, begins a new group. It
// returns an error if that could lose writes, and false while the missing copy may come back.
func (rr *replicaRunner) recoverByItself(ctx context.Context, v *census, headless time.Duration) (bool, error) {
	if !rr.lossless(v) {
		return false, fmt.Errorf("its best copy may lack the last writes, which the nodes %v had", v.missing())
	}
	away := slices.ContainsFunc(v.missing(), func(node uint64) bool {
		_, err := rr.manager.address(node)
		return err == nil && v.copies[node] == nil // a member whose copy may be intact
	})
	if away && headless < rr.manager.o.ReplaceAfter {
		return false, nil
	}
	err := rr.survive(ctx, v.catalogEntry)
	return err == nil, err
}

// survive proposes that this node's copy begins a new group.
func (rr *replicaRunner) survive(ctx context.Context, p catalogEntry) error {
	rr.users.enter() // keeps the log from being removed
	defer rr.users.leave()
	if rr.opened.Load() == nil && rr.outdated.Load() == nil {
		return errElsewhere()
	}
	// An earlier proposal may still take effect, so its number stays.
	rr.survivor.CompareAndSwap(0, rand.Uint64N(1<<53)+1)
	number := rr.survivor.Load()
	if err := rr.logs.SetUint64(keySurvivor, number); err != nil {
		return err
	}
	return rr.manager.catalog.RecoverGroup(ctx,
		engine.Recovery{Collection: p.collection, Team: p.team, Shard: p.Shard, Version: p.Version, Survivor: number})
}

// survives reports whether the catalog has chosen this node's copy to begin a new group, and the
// copy has not done so yet.
func (rr *replicaRunner) survives(p catalogEntry) bool {
	return p.Survivor != 0 && p.Survivor == rr.survivor.Load()
}

// joinGroup finds out to which group the replica belongs, before the replica is opened. It returns
// errOutdated if that group was replaced. The result alone is true if the replica must become the
// only member of its group.
func (rr *replicaRunner) joinGroup(o raftgroup.Options, p catalogEntry) (alone bool, err error) {
	number, err1 := o.Logs.GetUint64(keyGroup)
	survivor, err2 := o.Logs.GetUint64(keySurvivor)
	needed, err3 := o.Logs.GetUint64(keyNeeded)
	state, err4 := raftgroup.LogStateOf(o)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return false, err
	}
	rr.group.Store(uint32(number))
	rr.survivor.Store(survivor)
	rr.needed.Store(uint32(needed))
	// The recovery of a whole cluster has placed all shards that this node has on this node alone.
	alone = rr.survives(p) || rr.manager.o.Recover && p.Wanted > 0 && p.Nodes[0] == rr.manager.o.Node
	switch {
	case p.Group <= rr.group.Load(): // it is lower while this node's catalog catches up
		return alone, nil
	case !alone && (state.LastIndex > 0 || state.Forgotten):
		rr.outdated.Store(&copyState{state, rr.manager.o.Node, rr.group.Load()})
		return false, errOutdated
	}
	rr.group.Store(p.Group)
	return alone, o.Logs.SetUint64(keyGroup, uint64(p.Group))
}

// beginAlone applies the replica's whole log, and makes the replica the only member of its group.
func (rr *replicaRunner) beginAlone(r *replica.Replica, o raftgroup.Options) error {
	if err := raftgroup.Recover(r, o); err != nil {
		return err
	}
	rr.survivor.Store(0)
	rr.manager.logger(rr.shard).Warn("a shard or team continues with this node's copy alone")
	return o.Logs.SetUint64(keySurvivor, 0)
}

// outlive keeps an outdated copy closed until the new group has a leader, and then returns errGone.
// It returns nil if another recovery has chosen the copy, or the manager closes.
func (rr *replicaRunner) outlive() error {
	defer rr.users.wait()
	defer rr.outdated.Store(nil)
	for ; rr.manager.stop.Err() == nil; rr.manager.sleep(attendInterval) {
		p, ok, err := rr.present()
		switch {
		case err != nil:
			continue
		case !ok:
			return errGone
		case rr.survives(p):
			return nil
		}
		if _, led := (shardClient{rr.manager, p.ShardPlacement}).leader(rr.manager.stop); led {
			rr.manager.logger(rr.shard).Warn("a shard was recovered from another copy: this node removes its old one")
			return errGone
		}
	}
	return nil
}

// recoverCall holds the arguments of the call recoverNumber.
type recoverCall struct{ AcceptLoss bool }

// Recover makes a shard or a team that has lost its majority continue with its best remaining copy,
// and waits until it has a leader. Unless acceptLoss is set, Recover refuses if that copy may lack
// acknowledged writes.
func (m *Manager) Recover(ctx context.Context, shard uint32, acceptLoss bool) error {
	v, err := m.recoverable(ctx, shard)
	if err != nil {
		return err
	}
	body, err := encode(call{shard: shard, method: recoverNumber}.append(nil), recoverCall{acceptLoss})
	if err == nil {
		_, err = m.callNode(ctx, v.best.Node, body)
	}
	if err == nil && !m.awaitLeader(ctx, v.ShardPlacement) {
		return effect.Unfinished(api.KindTimeout, "node %d is still recovering %s, and continues to do so",
			v.best.Node, v.title())
	}
	return err
}

// recoverable returns the census of a shard, or an error if the shard needs no recovery or has no
// copy left.
func (m *Manager) recoverable(ctx context.Context, shard uint32) (v census, err error) {
	if err := m.cluster.Synced(ctx); err != nil {
		return v, err
	}
	m.readCatalog()
	p, ok := m.placement(shard)
	if !ok {
		return v, api.Errorf(api.KindNotFound, "the shard or team was deleted")
	}
	switch v = m.census(ctx, p); {
	case v.best == nil:
		return v, api.Errorf(api.KindConflict,
			"no node that answers has data of %s: start a node that has, or delete it and restore a backup", p.title())
	case v.alive():
		return v, api.Errorf(api.KindConflict, "%s has a majority of its copies, and needs no recovery", p.title())
	}
	return v, nil
}

// recoverHere answers the call recoverNumber, which goes to the node with the best copy.
func (m *Manager) recoverHere(ctx context.Context, shard uint32, body []byte) error {
	var c recoverCall
	if err := decode(body, &c); err != nil {
		return api.Errorf(api.KindInvalid, "malformed call of a shard: %v", err)
	}
	v, err := m.recoverable(ctx, shard)
	if err != nil {
		return err
	}
	k := m.runner(shard)
	switch {
	case k == nil || v.best.Node != m.o.Node:
		return api.Errorf(api.KindConflict, "the copies of %s are changing: try again", v.title())
	case k.survives(v.catalogEntry):
		return nil
	case k.lossless(&v):
	case c.AcceptLoss:
		m.logger(shard).Warn("an operator has accepted that the last writes of a shard may be lost", "missing", v.missing())
	default:
		return api.Errorf(api.KindConflict,
			"the best copy of %s is on node %d, and may lack the last writes, which the nodes %s had: "+
				"start these nodes, or stop them for good and accept the loss (accept_loss, --accept-loss)",
			v.title(), m.o.Node, strings.Trim(fmt.Sprint(v.missing()), "[]"))
	}
	return k.survive(ctx, v.catalogEntry)
}

// title names a shard or a team in errors.
func (p *catalogEntry) title() string {
	if p.team != "" {
		return fmt.Sprintf("team %q", p.team)
	}
	return fmt.Sprintf("shard %d of collection `%s`", p.number, p.collection)
}

// outgoing returns the number by which this node names a shard in calls. For a recovered shard,
// that is the number of the new group. A node that still runs the old group does not know this
// number, and refuses the call.
func (m *Manager) outgoing(shard uint32) uint32 {
	p, _ := m.placement(shard)
	return cmp.Or(p.Group, shard)
}

// incoming returns the shard that a number in a call names.
func (m *Manager) incoming(number uint32) uint32 {
	if shard, ok := m.recovered.Load(number); ok {
		return shard.(uint32)
	}
	return number
}

// catchUp waits until this node's catalog has been up to date once; see Manager.informed.
func (m *Manager) catchUp() {
	for m.cluster.Synced(m.stop) != nil {
		m.sleep(askBackoff)
		if m.stop.Err() != nil {
			return
		}
	}
	m.readCatalog()
	m.informed.Store(true)
}

// mayBeOutdated reports whether a shard may have been recovered while this node was down, and its
// old copies could form a majority without the survivor.
func (m *Manager) mayBeOutdated(shard uint32) bool {
	if m.informed.Load() {
		return false
	}
	p, _ := m.placement(shard)
	return len(p.Nodes) > 2
}
