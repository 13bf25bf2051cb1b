package shards

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/replica"
	"github.com/vectord/vectord/replication/group"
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
//     that do not answer at once.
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
	// recoverAfter is how long a group must have no leader before it is recovered automatically.
	recoverAfter = 5 * time.Second
	// censusTimeout is how long a node may take to describe its copy.
	censusTimeout = 2 * time.Second
)

// Keys among the values of a replica's log.
var (
	keyGroup    = []byte("vectord-group")    // the ShardPlacement.Group to which the replica belongs
	keySurvivor = []byte("vectord-survivor") // the random number of step 1; 0 after step 2
	keyNeeded   = []byte("vectord-needed")   // see keeper.needed
)

// errOutdated means that the group of this node's replica was replaced by a recovery.
var errOutdated = errors.New("the shard was recovered from another copy")

// copyState describes one node's copy of a shard.
type copyState struct {
	group.LogState
	Node  uint64
	Group uint32 // see vectord.ShardPlacement
}

// intact reports whether the copy belongs to the present group, and has everything that it has
// acknowledged.
func (c *copyState) intact(p placed) bool { return c != nil && c.Group == p.Group && !c.Forgotten }

// ownCopy describes this node's copy of a shard.
func (s *Set) ownCopy(shard uint32) (*copyState, error) {
	k := s.keeper(shard)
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
	return &copyState{state, s.o.Node, k.group.Load()}, err
}

// A census has the copies of a shard whose nodes have answered.
type census struct {
	placed
	copies map[uint64]*copyState // by node
	best   *copyState            // the copy with the longest log; nil: no copy has data
}

// census asks all nodes that may keep a shard for their copies.
func (s *Set) census(ctx context.Context, p placed) census {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()
	nodes := slices.Concat(p.Nodes, p.Former)
	answers := make([]copyState, len(nodes))
	var asked sync.WaitGroup
	for i, node := range nodes {
		asked.Go(func() {
			reply, err := s.callNode(ctx, node, call{shard: p.Shard, method: copyStateNumber}.append(nil))
			if err != nil || decode(reply, &answers[i]) != nil {
				answers[i] = copyState{}
			}
		})
	}
	asked.Wait()
	v := census{placed: p, copies: map[uint64]*copyState{}}
	for i, node := range nodes {
		c := &answers[i]
		if c.Node != node { // no answer, or another node has taken over the address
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
		if c.Group == v.Group && slices.ContainsFunc(c.Members, func(m group.Member) bool { return m.Leader }) {
			return true
		}
		if c.intact(v.placed) && slices.Contains(voters, id(node)) && slices.Equal(c.Voters(), voters) {
			able++
		}
	}
	return able > len(voters)/2
}

// missing returns the nodes that may have had acknowledged writes, and have no intact copy now.
func (v *census) missing() (nodes []uint64) {
	for _, m := range v.best.Members {
		node, _ := strconv.ParseUint(m.ID, 10, 64) // every node's id is a number
		nodes = append(nodes, node)
	}
	if v.best.Changing || len(nodes) == 0 { // the group may have gone on with its earlier members
		nodes = slices.Concat(nodes, v.Nodes, v.Former)
	}
	slices.Sort(nodes)
	return slices.DeleteFunc(slices.Compact(nodes), func(node uint64) bool { return v.copies[node].intact(v.placed) })
}

// lossless reports whether this node's copy, which is the best one, has every acknowledged write.
func (k *keeper) lossless(v *census) bool {
	return v.best.intact(v.placed) && len(v.best.Voters()) > 1 && len(v.missing()) <= 1 && k.needed.Load() == v.Version
}

// unsettled reports whether this node has one of two copies, and the method lossless would not yet
// accept it after the loss of the other one.
func (k *keeper) unsettled(g *group.Group) bool {
	p, _ := k.set.placement(k.shard)
	if len(p.Nodes) != 2 {
		return false
	}
	state, err := g.LogState()
	return err == nil && state.Changing || k.needed.Load() != p.Version
}

// noteNeeded raises the field needed to the version of p, if that is certain.
func (k *keeper) noteNeeded(ctx context.Context, r *replica.Replica, p placed) error {
	needed := k.needed.Load()
	if needed == p.Version || len(p.Nodes) == 1 && p.Nodes[0] != k.set.o.Node {
		return nil
	}
	if needed+1 != p.Version { // this node has not seen the placements in between
		if leader, _ := r.Group.Leader(); leader == "" || r.Group.Synced(ctx) != nil {
			return nil
		}
	}
	if err := k.logs.SetUint64(keyNeeded, uint64(p.Version)); err != nil {
		return err
	}
	k.needed.Store(p.Version)
	return nil
}

// halfOfPair reports whether this node has one of two copies, and has applied every acknowledged
// write. That needs no answer of the other node. The catalog changes before the members of a group
// do, so it shows that the other copy has not gone on without this one.
func (k *keeper) halfOfPair(ctx context.Context, g *group.Group) bool {
	if state, err := g.LogState(); err != nil || !state.Pair() || state.Unapplied || k.set.cluster.Current(ctx) != nil {
		return false
	}
	k.set.look()
	p, _ := k.set.placement(k.shard)
	return k.needed.Load() == p.Version && k.group.Load() == p.Group
}

// rescue looks after a group that has no leader. It recovers the group if that loses nothing, and
// if the missing copy will not come back soon. Until then, it lets one of two copies apply its
// whole log, so that this copy can answer reads.
func (k *keeper) rescue(ctx context.Context, r *replica.Replica, p placed) error {
	if leader, _ := r.Group.Leader(); leader != "" || k.led.IsZero() {
		k.led, k.warned = time.Now(), false
	}
	headless := time.Since(k.led)
	if headless < censusAfter {
		return nil
	}
	v := k.set.census(ctx, p)
	own := v.copies[k.set.o.Node]
	if own == nil || v.alive() {
		return nil
	}
	if own == v.best && k.lossless(&v) {
		away := slices.ContainsFunc(v.missing(), func(node uint64) bool {
			_, err := k.set.address(node)
			return err == nil && v.copies[node] == nil // a member whose copy may be intact
		})
		if headless >= recoverAfter && (!away || headless >= k.set.o.ReplaceAfter) {
			err := k.survive(ctx, p)
			if err == nil {
				return nil
			}
			if !k.warned {
				k.warned = true
				k.set.logger(k.shard).Warn("a shard has lost its majority, and is not recovered yet", "err", err)
			}
		}
	}
	if own.Pair() && own.Unapplied && k.needed.Load() == p.Version {
		k.apply = &own.LogState
		return errReopen
	}
	return nil
}

// survive proposes that this node's copy begins a new group.
func (k *keeper) survive(ctx context.Context, p placed) error {
	k.users.enter() // keeps the log from being removed
	defer k.users.leave()
	if k.opened.Load() == nil && k.outdated.Load() == nil {
		return errElsewhere()
	}
	// An earlier proposal may still take effect, so its number stays.
	k.survivor.CompareAndSwap(0, rand.Uint64N(1<<53)+1)
	number := k.survivor.Load()
	if err := k.logs.SetUint64(keySurvivor, number); err != nil {
		return err
	}
	return k.set.catalog.RecoverGroup(ctx,
		engine.Recovery{Collection: p.collection, Team: p.team, Shard: p.Shard, Version: p.Version, Survivor: number})
}

// survives reports whether the catalog has chosen this node's copy to begin a new group, and the
// copy has not done so yet.
func (k *keeper) survives(p placed) bool {
	return p.Survivor != 0 && p.Survivor == k.survivor.Load()
}

// joinGroup finds out to which group the replica belongs, before the replica is opened. It returns
// errOutdated if that group was replaced. The result alone is true if the replica must become the
// only member of its group.
func (k *keeper) joinGroup(o group.Options, p placed) (alone bool, err error) {
	number, err1 := o.Logs.GetUint64(keyGroup)
	survivor, err2 := o.Logs.GetUint64(keySurvivor)
	needed, err3 := o.Logs.GetUint64(keyNeeded)
	state, err4 := group.LogStateOf(o)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return false, err
	}
	k.group.Store(uint32(number))
	k.survivor.Store(survivor)
	k.needed.Store(uint32(needed))
	// The recovery of a whole cluster has placed all shards that this node has on this node alone.
	alone = k.survives(p) || k.set.o.Recover && p.Wanted > 0 && p.Nodes[0] == k.set.o.Node
	switch {
	case p.Group <= k.group.Load(): // it is lower while this node's catalog catches up
		return alone, nil
	case !alone && state.LastIndex > 0:
		k.outdated.Store(&copyState{state, k.set.o.Node, k.group.Load()})
		return false, errOutdated
	}
	k.group.Store(p.Group)
	return alone, o.Logs.SetUint64(keyGroup, uint64(p.Group))
}

// beginAlone applies the replica's whole log, and makes the replica the only member of its group.
func (k *keeper) beginAlone(r *replica.Replica, o group.Options) error {
	if err := group.Recover(r, o); err != nil {
		return err
	}
	k.survivor.Store(0)
	k.set.logger(k.shard).Warn("a shard or team continues with this node's copy alone")
	return o.Logs.SetUint64(keySurvivor, 0)
}

// outlive keeps an outdated copy closed until the new group has a leader, and then returns errGone.
// It returns nil if another recovery has chosen the copy, or the set closes.
func (k *keeper) outlive() error {
	defer k.users.wait()
	defer k.outdated.Store(nil)
	for ; k.set.stop.Err() == nil; k.set.pause(attendInterval) {
		p, ok, err := k.present()
		switch {
		case err != nil:
			continue
		case !ok:
			return errGone
		case k.survives(p):
			return nil
		}
		if _, led := (reach{k.set, p.ShardPlacement}).leader(k.set.stop); led {
			k.set.logger(k.shard).Warn("a shard was recovered from another copy: this node removes its old one")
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
func (s *Set) Recover(ctx context.Context, shard uint32, acceptLoss bool) error {
	v, err := s.recoverable(ctx, shard)
	if err != nil {
		return err
	}
	body, err := encode(call{shard: shard, method: recoverNumber}.append(nil), recoverCall{acceptLoss})
	if err == nil {
		_, err = s.callNode(ctx, v.best.Node, body)
	}
	for err == nil {
		if _, led := (reach{s, v.ShardPlacement}).leader(ctx); led {
			return nil
		}
		if s.pause(askPause); ctx.Err() != nil || s.stop.Err() != nil {
			return vectord.Errorf(vectord.KindTimeout, "node %d is still recovering %s, and continues to do so",
				v.best.Node, v.title())
		}
	}
	return err
}

// recoverable returns the census of a shard, or an error if the shard needs no recovery or has no
// copy left.
func (s *Set) recoverable(ctx context.Context, shard uint32) (v census, err error) {
	if err := s.cluster.Synced(ctx); err != nil {
		return v, err
	}
	s.look()
	p, ok := s.placement(shard)
	if !ok {
		return v, vectord.Errorf(vectord.KindNotFound, "the shard or team was deleted")
	}
	switch v = s.census(ctx, p); {
	case v.best == nil:
		return v, vectord.Errorf(vectord.KindConflict,
			"no node that answers has data of %s: start a node that has, or delete it and restore a backup", p.title())
	case v.alive():
		return v, vectord.Errorf(vectord.KindConflict, "%s has a majority of its copies, and needs no recovery", p.title())
	}
	return v, nil
}

// recoverHere answers the call recoverNumber, which goes to the node with the best copy.
func (s *Set) recoverHere(ctx context.Context, shard uint32, body []byte) error {
	var c recoverCall
	if err := decode(body, &c); err != nil {
		return vectord.Errorf(vectord.KindInvalid, "malformed call of a shard: %v", err)
	}
	v, err := s.recoverable(ctx, shard)
	if err != nil {
		return err
	}
	k := s.keeper(shard)
	switch {
	case k == nil || v.best.Node != s.o.Node:
		return vectord.Errorf(vectord.KindConflict, "the copies of %s are changing: try again", v.title())
	case k.survives(v.placed):
		return nil
	case k.lossless(&v):
	case c.AcceptLoss:
		s.logger(shard).Warn("an operator has accepted that the last writes of a shard may be lost", "missing", v.missing())
	default:
		return vectord.Errorf(vectord.KindConflict,
			"the best copy of %s is on node %d, and may lack the last writes, which the nodes %s had: "+
				"start these nodes, or stop them for good and accept the loss (accept_loss, --accept-loss)",
			v.title(), s.o.Node, strings.Trim(fmt.Sprint(v.missing()), "[]"))
	}
	return k.survive(ctx, v.placed)
}

// title names a shard or a team in errors.
func (p *placed) title() string {
	if p.team != "" {
		return fmt.Sprintf("team %q", p.team)
	}
	return fmt.Sprintf("shard %d of collection `%s`", p.number, p.collection)
}

// outgoing returns the number by which this node names a shard in calls. For a recovered shard,
// that is the number of the new group. A node that still runs the old group does not know this
// number, and refuses the call.
func (s *Set) outgoing(shard uint32) uint32 {
	p, _ := s.placement(shard)
	return cmp.Or(p.Group, shard)
}

// incoming returns the shard that a number in a call names.
func (s *Set) incoming(number uint32) uint32 {
	if shard, ok := s.recovered.Load(number); ok {
		return shard.(uint32)
	}
	return number
}

// catchUp waits until this node's catalog has been up to date once; see Set.informed.
func (s *Set) catchUp() {
	for s.cluster.Synced(s.stop) != nil {
		if s.pause(askPause); s.stop.Err() != nil {
			return
		}
	}
	s.look()
	s.informed.Store(true)
}

// mayBeOutdated reports whether a shard may have been recovered while this node was down, and its
// old copies could form a majority without the survivor.
func (s *Set) mayBeOutdated(shard uint32) bool {
	if s.informed.Load() {
		return false
	}
	p, _ := s.placement(shard)
	return len(p.Nodes) > 2
}
