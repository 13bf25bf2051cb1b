// Package health decides how many current copies each Raft group of a cluster has, and which nodes
// may stop.
//
// It is the only place that decides this. The probes, the status of collections, the metrics, the
// overview, cluster doctor, the placement of copies and the removal of nodes all read a Cluster.
// The package only computes: node/internal/cluster asks the nodes for their reports.
package health

import (
	"fmt"
	"slices"
	"strings"
)

// Cluster is the health of a cluster, as one node has seen it. It is the response to GET
// /cluster/health. Nobody changes it after Survey.Health has returned it.
type Cluster struct {
	Healthy bool    `json:"healthy"` // all groups are healthy, and no node is leaving
	Nodes   []Node  `json:"nodes"`
	Groups  []Group `json:"groups"` // the cluster's own group comes first
}

// Node is a member of the cluster.
type Node struct {
	ID      uint64 `json:"id"`
	Address string `json:"address"`
	State   State  `json:"state"`   // of its copy of the cluster's own group
	Copies  int    `json:"copies"`  // of shards and teams, current or not
	Leaving bool   `json:"leaving"` // its copies move away, and then it is removed
	// MayStop is true if every group of the node keeps a majority of current copies without it. This
	// holds for one node at a time.
	MayStop  bool     `json:"may_stop"`
	NeededBy []string `json:"needed_by,omitempty"` // names of the groups that would lack a majority
	// CannotCall has the members that do not answer this node, whether they run or not.
	CannotCall []uint64 `json:"cannot_call,omitempty"`
}

// Group is a Raft group: the cluster's own, a shard of a distributed collection, or a team.
type Group struct {
	Name       string `json:"name"`   // for people
	Number     uint32 `json:"number"` // api.ShardPlacement.Shard; 0: the cluster's own group
	Collection string `json:"collection,omitempty"`
	Team       string `json:"team,omitempty"`
	Status     Status `json:"status"`
	Problem    string `json:"problem,omitempty"` // empty if it is healthy
	Leader     uint64 `json:"leader,omitempty"`  // 0: no node that answers leads it
	Wanted     int    `json:"wanted"`            // number of copies that it should have
	Current    int    `json:"current"`           // number of copies that are Current
	Copies     []Copy `json:"copies"`
}

// Copy is a replica that a group has or should have.
type Copy struct {
	Node    uint64 `json:"node"`
	State   State  `json:"state"`
	Voter   bool   `json:"voter"`   // the group counts it when it computes its majority
	Planned bool   `json:"planned"` // false: the group drops it as soon as the planned copies vote
}

// State is the state of a copy.
type State string

// The states of a copy.
const (
	// Current means that the copy votes, follows the leader, and has applied everything that the
	// leader had applied when the survey began.
	Current     State = "current"
	Behind      State = "behind"      // it votes, but lacks entries or does not hear the leader
	Leaderless  State = "leaderless"  // it votes, but without a leader nobody knows what it lacks
	Joining     State = "joining"     // it is new or has lost data, and has no vote yet
	Opening     State = "opening"     // its node is loading it
	Missing     State = "missing"     // its node does not have it, or cannot open it
	Unreachable State = "unreachable" // its node does not answer
	Removed     State = "removed"     // its node is no longer a member of the cluster
)

var stateTexts = map[State]string{Behind: "is behind", Joining: "is catching up and has no vote yet",
	Opening: "is loading its copy", Missing: "lacks its copy", Unreachable: "does not answer",
	Removed: "is no longer a member"}

// Answers reports whether the node of a copy in this state is a member that answers.
func (s State) Answers() bool { return s != Unreachable && s != Removed }

// Status is the state of a group.
type Status string

// The states of a group, from the best to the worst. The first three accept writes.
const (
	Healthy     Status = "healthy"     // it has exactly the planned copies, and all are current
	Moving      Status = "moving"      // it has enough current copies, and gains or drops one
	Degraded    Status = "degraded"    // too few copies are current, or a voter is not
	Electing    Status = "electing"    // it has no leader, but the copies that respond can elect one
	Unavailable Status = "unavailable" // it has no leader until more copies answer
	Lost        Status = "lost"        // the members of the cluster are no majority of its voters
)

// Own returns the cluster's own group, which has all data that are not distributed.
func (c *Cluster) Own() *Group { return &c.Groups[0] }

// Distributed returns the groups of shards and teams.
func (c *Cluster) Distributed() []Group { return c.Groups[1:] }

// Group returns the group with this number, or nil.
func (c *Cluster) Group(number uint32) *Group {
	i, ok := slices.BinarySearchFunc(c.Groups, number, func(g Group, n uint32) int { return int(g.Number) - int(n) })
	if !ok {
		return nil
	}
	return &c.Groups[i]
}

// Node returns the member with this ID, or nil.
func (c *Cluster) Node(id uint64) *Node {
	if i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.ID == id }); i >= 0 {
		return &c.Nodes[i]
	}
	return nil
}

// Eligible returns the nodes that may get new copies now, in ascending order.
func (c *Cluster) Eligible() (nodes []uint64) {
	for _, n := range c.Nodes {
		if n.State == Current && !n.Leaving {
			nodes = append(nodes, n.ID)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Copy returns the copy on a node, or nil.
func (g *Group) Copy(node uint64) *Copy {
	if i := slices.IndexFunc(g.Copies, func(c Copy) bool { return c.Node == node }); i >= 0 {
		return &g.Copies[i]
	}
	return nil
}

// Voters returns the number of voters, whatever their state.
func (g *Group) Voters() int { return g.count(func(c Copy) bool { return c.Voter }) }

// Stuck reports whether the group has no leader and cannot elect one.
func (g *Group) Stuck() bool { return g.Status == Unavailable || g.Status == Lost }

func (g *Group) count(is func(Copy) bool) (n int) {
	for _, c := range g.Copies {
		if is(c) {
			n++
		}
	}
	return n
}

// Majority returns how many of a group's voters must have a write.
func Majority(voters int) int { return voters/2 + 1 }

// Sentence describes the problem of a group that is not healthy.
func (g *Group) Sentence() string {
	return strings.ToUpper(g.Name[:1]) + g.Name[1:] + " " + g.Problem + "."
}

// Awaited returns a group that a starting node must wait for before it is ready, or nil.
//
// A restarted node waits until its own votes count again. A new node also waits for its first
// copies, and until the groups have replaced the copies of removed nodes, because it may stand in
// for one of them. Restarted nodes do not: after a power cut, a long move would keep all nodes out
// of service.
//
// No node waits for something that needs another node to start. Otherwise two nodes could wait for
// each other, or for a group that has lost its majority.
func (c *Cluster) Awaited(node uint64, isNew bool) *Group {
	for i := range c.Groups {
		g := &c.Groups[i]
		own := g.Copy(node)
		switch {
		case own != nil && own.State == Opening:
		case g.Leader != 0 && own != nil && own.State != Current && (own.Voter || isNew):
		case isNew && g.Number != 0 && (g.Status == Electing || c.repairs(g)):
		default:
			continue
		}
		return g
	}
	return nil
}

// repairs reports whether a group has a copy on a removed node, and can replace that copy now.
func (c *Cluster) repairs(g *Group) bool {
	return g.Leader != 0 && g.count(func(c Copy) bool { return c.State == Removed }) > 0 &&
		g.count(func(c Copy) bool { return c.Planned && c.State == Unreachable }) == 0 &&
		g.count(func(c Copy) bool { return c.Planned && c.State == Removed }) <= c.spares(g, 0)
}

// spares counts the nodes that could take a copy of a group, now or when they have caught up. It
// skips the given node.
func (c *Cluster) spares(g *Group, skip uint64) (n int) {
	for _, other := range c.Nodes {
		if has := g.Copy(other.ID); other.ID != skip && other.State.Answers() && !other.Leaving &&
			(has == nil || !has.Planned) {
			n++
		}
	}
	return n
}

// Obstacle is a group that would lose something if a node left.
type Obstacle struct {
	Group *Group
	Loss  string // says what would be lost, and begins with the group's name
}

// Obstacles returns the shards and teams whose copy on a node cannot move to another node, or that
// need the node for a missing copy.
func (c *Cluster) Obstacles(node uint64) (all []Obstacle) {
	for i := range c.Distributed() {
		g := &c.Distributed()[i]
		own, missing := g.Copy(node), g.Wanted-g.count(func(c Copy) bool { return c.Planned })
		tooFew := fmt.Sprintf("would have fewer than its %d copies, because no other node can take one", g.Wanted)
		if own == nil { // after a restore, the node may be about to get a missing copy
			if left := c.spares(g, node); left < missing && left < c.spares(g, 0) {
				all = append(all, Obstacle{g, g.Name + " " + tooFew})
			}
			continue
		}
		others := g.count(func(c Copy) bool { return c.Node != node && c.Voter && c.State != Removed })
		toReplace := g.count(func(has Copy) bool {
			return has.Planned && (has.Node == node || has.State == Removed || c.Node(has.Node).Leaving)
		})
		var loss string
		switch {
		case g.Stuck() && others == 0:
			loss = "would lose its only copy, and all its data"
		case g.Stuck():
			loss = "has no majority that could make a new copy, and may stay unavailable and lose its last writes"
		case own.Planned && toReplace+missing > c.spares(g, node):
			loss = tooFew
		default:
			continue
		}
		all = append(all, Obstacle{g, g.Name + " " + loss})
	}
	return all
}

// listedMax is how many items List names.
const listedMax = 20

// List joins texts for a message. It names the first ones, and counts the rest.
func List(texts []string, separator string) string {
	if more := len(texts) - listedMax; more > 0 {
		texts = append(texts[:listedMax:listedMax], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(texts, separator)
}
