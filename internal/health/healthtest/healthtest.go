// Package healthtest describes clusters for tests.
package healthtest

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
)

// ThreePeers returns the members of a healthy cluster. Node 1 leads.
func ThreePeers() health.Peers {
	var m health.Peers
	for id := range uint64(3) {
		m = append(m, api.Peer{ID: id + 1, Address: fmt.Sprintf("10.0.0.%d:6336", id+1), Version: "1.0.0",
			Voter: true, Leader: id == 0, Alive: true, Applied: 100, Term: 2})
	}
	return m
}

// Cluster returns the health of a cluster whose leader has applied 100 entries when the survey
// begins. The given nodes keep a shard, which has no leader.
func Cluster(m health.Peers, shard []uint64) *health.Cluster {
	s := health.Survey{Reports: map[uint64]health.Report{}, Targets: map[uint32]uint64{0: 100}}
	if shard != nil {
		s.Placements = []health.Placement{{Collection: "c", ShardPlacement: api.ShardPlacement{Shard: 1, Nodes: shard}}}
	}
	for _, p := range m {
		s.Members = append(s.Members, health.Member{Node: p.ID, Voter: p.Voter, Address: p.Address})
	}
	for _, p := range m {
		if p.Alive {
			s.Reports[p.ID] = health.Report{1: {Votes: true},
				0: {Votes: p.Voter, Leading: p.Leader, Applied: p.Applied, Members: s.Members}}
		}
	}
	return s.Health()
}
