package health

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// surveyOf returns a survey of a healthy cluster with the nodes 1 to n. The nodes 1 to copies keep
// shard 7. Node 1 leads both groups.
func surveyOf(n, copies uint64) *Survey {
	s := &Survey{Reports: map[uint64]Report{},
		Placements: []Placement{{Collection: "c", ShardPlacement: api.ShardPlacement{Shard: 7}}}}
	for node := uint64(1); node <= n; node++ {
		s.Members = append(s.Members, Member{Node: node, Voter: true})
		s.Reports[node] = Report{0: {Votes: true, Term: 2, Applied: 10}}
		if node <= copies {
			s.Placements[0].Nodes = append(s.Placements[0].Nodes, node)
			s.Reports[node][7] = Replica{Votes: true, Term: 2, Applied: 10}
		}
	}
	s.change(1, 0, func(r *Replica) { r.Leading, r.Members = true, s.Members })
	s.change(1, 7, func(r *Replica) { r.Leading, r.Members = true, s.Members[:copies:copies] })
	s.Begin()
	return s
}

func (s *Survey) change(node uint64, group uint32, f func(*Replica)) {
	r := s.Reports[node][group]
	f(&r)
	s.Reports[node][group] = r
}

// A fault changes a survey.
type fault func(*Survey)

func of(node uint64, f func(*Replica)) fault { return func(s *Survey) { s.change(node, 7, f) } }
func down(node uint64) fault                 { return func(s *Survey) { delete(s.Reports, node) } }

var resigned = of(1, func(r *Replica) { r.Leading, r.Leaderless = false, true })

// replaced gives a node an empty disk, and so the ID 9.
func replaced(node uint64) fault {
	return func(s *Survey) {
		s.Members = append([]Member(nil), s.Members...)
		s.Members[node-1].Node = 9
		s.change(1, 0, func(r *Replica) { r.Members = s.Members })
		delete(s.Reports, node)
		s.Reports[9] = Report{0: {Votes: true, Term: 2, Applied: 10}}
	}
}

// moving plans the copy of one node on another one, which has no vote yet.
func moving(from, to uint64) fault {
	return func(s *Survey) {
		s.Placements[0].Nodes[from-1], s.Placements[0].Former = to, []uint64{from}
		s.change(1, 7, func(r *Replica) { r.Members = append(r.Members, Member{Node: to}) })
		s.Reports[to][7] = Replica{Term: 2}
	}
}

func healthOf(n, copies uint64, faults ...fault) *Cluster {
	s := surveyOf(n, copies)
	for _, f := range faults {
		f(s)
	}
	return s.Health()
}

func TestGroups(t *testing.T) {
	f := func(h *Cluster, want string) {
		t.Helper()
		g := h.Group(7)
		var states []State
		for _, c := range g.Copies {
			states = append(states, c.State)
		}
		var free []uint64
		for _, n := range h.Nodes {
			if n.MayStop {
				free = append(free, n.ID)
			}
		}
		if got := fmt.Sprintf("%s %v, may stop %v", g.Status, states, free); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
		if healthy := g.Status == Healthy; h.Healthy != healthy || (g.Problem == "") != healthy {
			t.Errorf("%s: healthy %v, problem %q", g.Status, h.Healthy, g.Problem)
		}
	}
	f(healthOf(3, 3), "healthy [current current current], may stop [1 2 3]")
	f(healthOf(3, 2), "healthy [current current], may stop [3]")
	f(healthOf(3, 1), "healthy [current], may stop [2 3]")
	f(healthOf(3, 3, of(1, func(r *Replica) { r.Applied = 5000 })), "healthy [current current current], may stop [1 2 3]")
	f(healthOf(3, 3, of(3, func(r *Replica) { r.Applied-- })), "degraded [current current behind], may stop [3]")
	f(healthOf(3, 3, of(3, func(r *Replica) { r.Leaderless = true })), "degraded [current current behind], may stop [3]")
	f(healthOf(3, 2, of(2, func(r *Replica) { r.Unsettled = true })), "degraded [current behind], may stop [3]")
	f(healthOf(3, 3, of(3, func(r *Replica) { r.Term-- })), "degraded [current current behind], may stop [3]")
	f(healthOf(3, 3, of(3, func(r *Replica) { r.Votes = false })), "degraded [current current joining], may stop [3]")
	f(healthOf(3, 3, of(3, func(r *Replica) { *r = Replica{Opening: true} })), "degraded [current current opening], may stop [3]")
	f(healthOf(3, 3, func(s *Survey) { delete(s.Reports[3], 7) }), "degraded [current current missing], may stop [3]")
	f(healthOf(3, 3, down(3)), "degraded [current current unreachable], may stop [3]")
	f(healthOf(3, 3, replaced(3)), "degraded [current current removed], may stop [9]")
	f(healthOf(3, 3, replaced(3), moving(3, 9)), "degraded [current current joining removed], may stop []")
	f(healthOf(5, 3, moving(3, 4)), "moving [current current joining current], may stop [1 2 3 4 5]")
	f(healthOf(3, 1, func(s *Survey) { s.Placements[0].Wanted = 3 }), "degraded [current], may stop [2 3]")
	f(healthOf(3, 3, resigned), "electing [leaderless leaderless leaderless], may stop []")
	f(healthOf(5, 2, resigned, down(2)), "unavailable [leaderless unreachable], may stop [3 4 5]")
	f(healthOf(3, 2, resigned, replaced(2)), "lost [leaderless removed], may stop [9 3]")
	// The only data are on the node from which they were about to move.
	f(healthOf(5, 1, moving(1, 2), down(1)), "unavailable [joining unreachable], may stop []")
}

func TestAwaited(t *testing.T) {
	f := func(h *Cluster, node uint64, ifNew, ifRestarted bool) {
		t.Helper()
		if a, b := h.Awaited(node, true) != nil, h.Awaited(node, false) != nil; a != ifNew || b != ifRestarted {
			t.Errorf("waits if it is new: %v, if it has restarted: %v", a, b)
		}
	}
	f(healthOf(3, 3), 3, false, false)
	f(healthOf(3, 3, of(3, func(r *Replica) { r.Applied-- })), 3, true, true)
	f(healthOf(3, 3, of(3, func(r *Replica) { r.Votes = false })), 3, true, true)
	f(healthOf(3, 2, resigned, of(2, func(r *Replica) { *r = Replica{Opening: true} })), 2, true, true)
	f(healthOf(3, 3, replaced(3)), 9, true, false)
	f(healthOf(3, 3, replaced(3), resigned), 9, true, false)
	f(healthOf(3, 3, replaced(3), moving(3, 9)), 9, true, false)
	// Nobody waits for another node to start.
	f(healthOf(3, 3, down(2)), 3, false, false)
	f(healthOf(3, 2, resigned, down(2)), 1, false, false)
	f(healthOf(3, 2, resigned, replaced(2)), 9, false, false)
}

func TestObstacles(t *testing.T) {
	f := func(h *Cluster, node uint64, want string) {
		t.Helper()
		got := ""
		for _, o := range h.Obstacles(node) {
			got += o.Loss
		}
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	f(healthOf(4, 3), 3, "")
	f(healthOf(3, 1), 1, "")
	f(healthOf(4, 3, down(3)), 3, "")
	f(healthOf(4, 3, resigned), 3, "")
	f(healthOf(3, 2, resigned, down(2)), 3, "")
	f(healthOf(3, 3), 3, `shard 0 of collection "c" would have fewer than its 3 copies`)
	f(healthOf(4, 3, down(4)), 3, "fewer than its 3 copies")
	f(healthOf(4, 3, func(s *Survey) { s.Leaving = []uint64{4} }), 3, "fewer than its 3 copies")
	f(healthOf(4, 3, func(s *Survey) { s.Leaving = []uint64{2} }), 3, "fewer than its 3 copies")
	f(healthOf(3, 1, down(1)), 1, "its only copy")
	f(healthOf(3, 1, moving(1, 2), down(1)), 1, "its only copy")
	f(healthOf(3, 2, resigned, down(2)), 2, "has no majority")
}
