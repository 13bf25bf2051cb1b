package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// Survey has the facts from which the health of a cluster follows.
type Survey struct {
	Members    []Member          // of the cluster, as the asking node knows them
	Leaving    []uint64          // nodes
	Placements []Placement       // of all shards and teams
	Reports    map[uint64]Report // of the nodes that answered
	// Targets has, for each group, the index that its leader had applied when the survey began. A
	// busy leader is always ahead of its followers, so they only need to reach this index.
	Targets map[uint32]uint64
}

// Placement is the catalog's entry of a shard or a team.
type Placement struct {
	api.ShardPlacement
	Collection string
	Index      int  // of the shard within its collection
	New        bool // the shard will replace the collection's present shards
	Team       string
}

// Report describes the replicas of one node, by Group.Number. Nodes send it to each other as JSON.
type Report map[uint32]Replica

// Replica is what a node says about its replica of a group.
type Replica struct {
	Opening    bool   `json:"opening,omitempty"` // if true, the other fields are zero
	Votes      bool   `json:"votes,omitempty"`   // it is a voter by its own log, and has lost no data
	Leading    bool   `json:"leading,omitempty"`
	Leaderless bool   `json:"leaderless,omitempty"` // it knows no leader
	Term       uint64 `json:"term,omitempty"`
	Applied    uint64 `json:"applied,omitempty"`
	// Unsettled is true for one of two copies that has not yet applied the last change of members.
	// Until then, it could not continue alone without an operator.
	Unsettled bool `json:"unsettled,omitempty"`
	// Members may be empty if the replica follows a leader, whose list counts.
	Members []Member `json:"members,omitempty"`
	// CannotCall has the nodes that do not answer this one. Only the cluster's own group has it.
	CannotCall []uint64 `json:"cannot_call,omitempty"`
}

// Member is a member of a group.
type Member struct {
	Node    uint64 `json:"node"`
	Voter   bool   `json:"voter,omitempty"`
	Address string `json:"address,omitempty"` // only in the cluster's own group
}

// Begin sets the targets from the first reports.
func (s *Survey) Begin() {
	s.Targets = map[uint32]uint64{}
	for _, report := range s.Reports {
		for number, r := range report {
			if r.Leading {
				s.Targets[number] = max(s.Targets[number], r.Applied)
			}
		}
	}
}

// Lagging returns the nodes with a vote that have not reached a target yet. They are worth asking
// again in a moment.
func (s *Survey) Lagging() (nodes []uint64) {
	for node, report := range s.Reports {
		for number, r := range report {
			if r.Votes && (r.Applied < s.Targets[number] || r.Unsettled && !r.Leaderless) {
				nodes = append(nodes, node)
				break
			}
		}
	}
	return nodes
}

// Health computes the health of the cluster.
func (s *Survey) Health() *Cluster {
	members := s.Members
	if leader, r := s.authority(0); leader != 0 {
		members = r.Members
	}
	own := Group{Name: "the cluster"}
	var all []uint64
	for _, m := range members {
		all = append(all, m.Node)
		if m.Voter {
			own.Wanted++
		}
	}
	s.fill(&own, api.ShardPlacement{Nodes: all}, members, all)
	c := &Cluster{Nodes: make([]Node, len(members)), Groups: []Group{own}}
	for _, p := range s.Placements {
		g := Group{Name: p.name(), Number: p.Shard, Collection: p.Collection, Team: p.Team,
			Wanted: p.Copies()}
		s.fill(&g, p.ShardPlacement, nil, all)
		c.Groups = append(c.Groups, g)
	}
	slices.SortFunc(c.Groups, func(a, b Group) int { return cmp.Compare(a.Number, b.Number) })
	c.Healthy = !slices.ContainsFunc(c.Groups, func(g Group) bool { return g.Status != Healthy })

	links := Links{}
	for node, report := range s.Reports {
		links[node] = report[0].CannotCall
	}
	for i, m := range members {
		c.Nodes[i] = c.node(m, slices.Contains(s.Leaving, m.Node), links)
		c.Healthy = c.Healthy && !c.Nodes[i].Leaving
	}
	return c
}

func (p *Placement) name() string {
	switch {
	case p.Team != "":
		return fmt.Sprintf("team %q", p.Team)
	case p.New:
		return fmt.Sprintf("new shard %d of collection %q", p.Index, p.Collection)
	}
	return fmt.Sprintf("shard %d of collection %q", p.Index, p.Collection)
}

// authority returns the leader of a group and its replica. Without a leader, it returns 0 and the
// most advanced replica that knows the members.
func (s *Survey) authority(number uint32) (leader uint64, best Replica) {
	for node, report := range s.Reports {
		switch r := report[number]; {
		case r.Leading && (leader == 0 || r.Term > best.Term):
			leader, best = node, r
		case leader == 0 && len(r.Members) > 0 && r.Applied >= best.Applied:
			best = r
		}
	}
	return leader, best
}

// fill sets the copies of a group and all that follows from them. If members is nil, the replicas
// say who the members are. The nodes in cluster are the members of the whole cluster.
func (s *Survey) fill(g *Group, p api.ShardPlacement, members []Member, cluster []uint64) {
	var authority Replica
	g.Leader, authority = s.authority(g.Number)
	if members == nil {
		members = authority.Members
	}
	if members == nil {
		members = s.assumed(p, cluster)
	}
	g.Copies = []Copy{}
	for _, node := range p.Nodes {
		g.Copies = append(g.Copies, Copy{Node: node, Planned: true})
	}
	for _, m := range members {
		if g.Copy(m.Node) == nil {
			g.Copies = append(g.Copies, Copy{Node: m.Node})
		}
		g.Copy(m.Node).Voter = m.Voter
	}
	for i := range g.Copies {
		if c := &g.Copies[i]; slices.Contains(cluster, c.Node) {
			c.State = s.state(g, c, authority)
		} else {
			c.State = Removed
		}
	}
	g.Current = g.count(func(c Copy) bool { return c.State == Current })
	g.Status = g.status()
	g.Problem = g.problem()
}

// assumed returns the members of a group of which no replica has named any. A node that kept the
// group earlier may still have the only data, unless it reports that it has no replica.
func (s *Survey) assumed(p api.ShardPlacement, cluster []uint64) (members []Member) {
	for _, node := range slices.Concat(p.Nodes, p.Former) {
		report, answered := s.Reports[node]
		r, has := report[p.Shard]
		switch {
		case slices.Contains(p.Nodes, node): // an open replica without a vote waits to be added
			members = append(members, Member{Node: node, Voter: !has || r.Opening || r.Votes})
		case has || !answered && slices.Contains(cluster, node):
			members = append(members, Member{Node: node, Voter: true})
		}
	}
	return members
}

func (s *Survey) state(g *Group, c *Copy, leader Replica) State {
	report, answered := s.Reports[c.Node]
	r, has := report[g.Number]
	target, ok := s.Targets[g.Number]
	if !ok { // the leader was elected during the survey
		target = leader.Applied
	}
	switch {
	case !answered:
		return Unreachable
	case !has:
		return Missing
	case r.Opening:
		return Opening
	case !c.Voter || !r.Votes:
		return Joining
	case g.Leader == 0:
		return Leaderless
	case r.Leaderless || r.Unsettled || r.Term != leader.Term || r.Applied < target:
		return Behind
	}
	return Current
}

func (g *Group) status() Status {
	voters := g.Voters()
	in := func(states ...State) int {
		return g.count(func(c Copy) bool { return c.Voter && slices.Contains(states, c.State) })
	}
	switch {
	case g.Leader != 0 && (g.Current < g.Wanted || g.Current < voters):
		return Degraded
	case g.Leader != 0 && g.count(func(c Copy) bool { return !c.Planned || c.State != Current }) > 0:
		return Moving
	case g.Leader != 0:
		return Healthy
	case voters == 0 && g.Number == 0: // the asking node has not joined yet
		return Unavailable
	case voters-in(Removed) < Majority(voters):
		return Lost
	// Voters that have lost data take part in an election only if all voters do.
	case in(Leaderless, Opening) >= Majority(voters) || in(Leaderless, Opening, Joining) == voters:
		return Electing
	}
	return Unavailable
}

func (g *Group) problem() string {
	var text string
	switch g.Status {
	case Healthy:
		return ""
	case Moving:
		text = "is changing its copies"
	case Degraded:
		text = fmt.Sprintf("has %d of %d current copies", g.Current, max(g.Wanted, g.Voters()))
	case Electing:
		text = "has no leader at present, and accepts no writes"
	case Unavailable:
		text = "has no majority, and accepts no writes"
	case Lost:
		text = "has lost its majority for good, and accepts no writes"
	}
	var reasons []string
	for _, c := range g.Copies {
		if reason, ok := stateTexts[c.State]; ok {
			reasons = append(reasons, fmt.Sprintf("node %d %s", c.Node, reason))
		} else if !c.Planned {
			reasons = append(reasons, fmt.Sprintf("node %d gives up its copy", c.Node))
		}
	}
	if len(reasons) == 0 {
		return text
	}
	return text + ": " + strings.Join(reasons, ", ")
}

func (c *Cluster) node(m Member, leaving bool, links Links) Node {
	n := Node{ID: m.Node, Address: m.Address, State: c.Own().Copy(m.Node).State, Leaving: leaving,
		CannotCall: links[m.Node]}
	for i := range c.Groups {
		g := &c.Groups[i]
		own := g.Copy(m.Node)
		if own == nil {
			continue
		}
		if g.Number != 0 {
			n.Copies++
		}
		voters, left := g.Voters(), g.linkedWithout(m.Node, links)
		if !own.Voter {
			voters++ // it may get its vote just before it stops
		}
		if left < Majority(voters) {
			n.NeededBy = append(n.NeededBy, g.Name)
		}
	}
	n.MayStop = len(n.NeededBy) == 0
	return n
}

// linkedWithout returns how many current copies a leader could reach at most without a node.
func (g *Group) linkedWithout(node uint64, links Links) (most int) {
	var left []uint64
	for _, c := range g.Copies {
		if c.Node != node && c.State == Current {
			left = append(left, c.Node)
		}
	}

	for _, leader := range left {
		most = max(most, links.linked(leader, left))
	}
	return most
}
