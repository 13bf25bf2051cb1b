package cluster

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/replication/raftgroup"
)

// TestLossless checks in which cases the copy of node 1 certainly has every acknowledged write.
func TestLossless(t *testing.T) {
	type situation struct {
		voters, joining, former []uint64
		intact, forgotten       []uint64 // the other nodes that answer
		earlier                 []uint64 // the members before a change that may not be committed
		unseen                  bool     // node 1 has missed a placement
	}
	f := func(want bool, s situation) {
		t.Helper()
		own := &copyState{Node: 1, LogState: raftgroup.LogState{LastIndex: 9, Changing: s.earlier != nil}}
		for _, node := range s.earlier {
			own.Earlier = append(own.Earlier, id(node))
		}
		v := census{copies: map[uint64]*copyState{1: own}, best: own}
		v.ShardPlacement = api.ShardPlacement{Version: 3, Nodes: append(s.voters, s.joining...), Former: s.former}
		for i, node := range v.Nodes {
			own.Members = append(own.Members, raftgroup.Member{ID: id(node), Voter: i < len(s.voters)})
		}
		for _, node := range s.intact {
			v.copies[node] = &copyState{Node: node}
		}
		for _, node := range s.forgotten {
			v.copies[node] = &copyState{Node: node, LogState: raftgroup.LogState{Forgotten: true}}
		}
		var k replicaRunner
		if !s.unseen {
			k.needed.Store(v.Version)
		}
		if got := k.lossless(&v); got != want {
			t.Errorf("%+v: got %t", s, got)
		}
	}
	type nodes = []uint64
	f(true, situation{voters: nodes{1, 2}})
	f(true, situation{voters: nodes{1, 2}, forgotten: nodes{2}})
	f(true, situation{voters: nodes{1, 2}, former: nodes{3}})
	f(true, situation{voters: nodes{1, 2}, joining: nodes{3}, intact: nodes{3}})
	f(false, situation{voters: nodes{1, 2}, joining: nodes{3}}) // 2 may have given 3 a vote
	f(false, situation{voters: nodes{1, 2}, former: nodes{3}, earlier: nodes{1, 2, 3}})
	f(true, situation{voters: nodes{1, 2}, former: nodes{3}, earlier: nodes{1, 2}}) // 2 has a new address
	f(false, situation{voters: nodes{1, 2}, unseen: true})                          // 2 may have continued alone
	f(false, situation{voters: nodes{2}, joining: nodes{1}})
	f(false, situation{voters: nodes{1, 2, 3}})
	f(false, situation{voters: nodes{1, 2, 3}, forgotten: nodes{2, 3}})
}
