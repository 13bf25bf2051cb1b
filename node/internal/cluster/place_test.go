package cluster

import (
	"fmt"
	"slices"
	"testing"
)

// TestPlace checks that the copies of a shard are on different nodes. The numbers of copies per
// node may differ by one, and the numbers of leaders by two. Collections with one shard must not
// all go to the same node.
func TestPlace(t *testing.T) {
	nodes := []uint64{11, 22, 33, 44, 55}
	for shards := 1; shards <= 64; shards++ {
		for copies := 1; copies <= len(nodes); copies++ {
			keeps, leads := map[uint64]int{}, map[uint64]int{}
			for i, of := range place("c", shards, copies, nodes, nil) {
				if distinct := slices.Compact(slices.Sorted(slices.Values(of))); len(distinct) != copies {
					t.Fatalf("%d shards, %d copies: shard %d is on %v", shards, copies, i, of)
				}
				leads[of[0]]++
				for _, node := range of {
					keeps[node]++
				}
			}
			if least, most := extremes(keeps, nodes); most-least > 1 {
				t.Errorf("%d shards, %d copies: nodes keep %v", shards, copies, keeps)
			}
			if least, most := extremes(leads, nodes); most-least > 2 {
				t.Errorf("%d shards, %d copies: nodes lead %v", shards, copies, leads)
			}
		}
	}
	first := map[uint64]int{}
	for i := range 1000 {
		leads := map[uint64]int{}
		for _, of := range place(fmt.Sprint("c", i), 3, 2, nodes[:3], nil) {
			leads[of[0]]++
		}
		if len(leads) != 3 {
			t.Fatalf("of three nodes these lead the three shards of collection c%d: %v", i, leads)
		}
		first[place(fmt.Sprint("c", i), 1, 1, nodes, nil)[0][0]]++
	}
	if least, _ := extremes(first, nodes); least < 150 {
		t.Errorf("1,000 collections of one shard are on %v", first)
	}
}

func extremes(counts map[uint64]int, nodes []uint64) (least, most int) {
	least = counts[nodes[0]]
	for _, node := range nodes {
		least, most = min(least, counts[node]), max(most, counts[node])
	}
	return least, most
}
