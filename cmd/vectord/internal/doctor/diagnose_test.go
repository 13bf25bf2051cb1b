package doctor

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/health/healthtest"
	"github.com/vectord/vectord/internal/monitor"
)

// TestDiagnose checks that every problem is reported, without false ones, and that a healthy
// cluster has none.
func TestDiagnose(t *testing.T) {
	type looks = []look
	well := func() looks {
		var all looks
		for id := range uint64(3) {
			all = append(all, look{url: fmt.Sprintf("http://n%d", id+1), self: id + 1, members: healthtest.ThreePeers(),
				metrics: map[string]float64{"vectord_raft_log_bytes": 3e8}})
		}
		return all
	}
	f := func(change func(first, second looks), want ...string) {
		t.Helper()
		first, second := well(), well()
		change(first, second)
		for i, l := range second {
			if l.health == nil && l.members != nil {
				second[i].health = healthtest.Cluster(l.members, nil)
			}
		}
		found := diagnose(first, second)
		for i, w := range want {
			if i < len(found) && !strings.Contains(found[i].Wrong, w) {
				t.Errorf("finding %d: %q lacks %q", i, found[i].Wrong, w)
			}
		}
		if len(found) != len(want) {
			t.Errorf("%d findings, want %d: %+v", len(found), len(want), found)
		}
		for _, x := range found {
			if !strings.HasSuffix(x.Wrong, ".") || !strings.HasSuffix(x.Remedy, ".") {
				t.Errorf("no sentences: %+v", x)
			}
		}
	}
	each := func(all looks, change func(m health.Peers)) {
		for i := range all {
			change(all[i].members)
		}
	}
	f(func(_, _ looks) {})
	// An election was in progress at the first look, and is over at the second.
	f(func(first, _ looks) { each(first, func(m health.Peers) { m[0].Leader = false }) })
	f(func(_, second looks) { each(second, func(m health.Peers) { m[0].Leader = false }) },
		"The cluster has no leader at present")
	f(func(_, second looks) {
		each(second, func(m health.Peers) { m[1].Alive, m[2].Alive, m[0].Leader = false, false, false })
	},
		"The cluster has no majority", "Node 2 (10.0.0.2:6336) does not answer",
		"Node 3 (10.0.0.3:6336) does not answer")
	f(func(_, second looks) { each(second, func(m health.Peers) { m[2].Alive = false }) },
		"No other voter may fail: 2 of 3 voters are current",
		"Node 3 (10.0.0.3:6336) does not answer")
	f(func(_, second looks) {
		for i := range second {
			second[i].members = second[i].members[:2]
		}
		second[2] = second[1]
	}, "No other voter may fail: 2 of 2 voters", "The number of voters is even: 2 tolerate the failure of 0, as 1 would")
	f(func(_, second looks) { each(second, func(m health.Peers) { m[1].Voter, m[2].Voter = false, false }) },
		"There is only one voter", "Node 2 (10.0.0.2:6336) is no voter yet", "Node 3 (10.0.0.3:6336) is no voter yet")
	f(func(first, second looks) {
		for _, all := range []looks{first, second} {
			for i := range all {
				all[i].members = append(all[i].members, api.Peer{ID: 4, Address: "10.0.0.4:6336", Version: "1.0.0",
					Voter: true, Alive: true, Applied: 100})
			}
		}
	}, "The number of voters is even: 4 tolerate the failure of 1, as 3 would")

	// A node may lack entries that were added during the survey, but no older ones.
	f(func(_, second looks) { each(second, func(m health.Peers) { m[0].Applied, m[1].Applied = 5000, 100 }) })
	f(func(_, second looks) {
		each(second, func(m health.Peers) { m[0].Applied, m[1].Applied, m[2].Applied = 5000, 99, 4999 })
	},
		"No other voter may fail", "Node 2 (10.0.0.2:6336) is behind")

	// Only node 2 knows of its broken link. A link that breaks for a moment is no finding.
	breakLink := func(all looks) {
		all[1].health = healthtest.Cluster(healthtest.ThreePeers(), nil)
		all[1].health.Nodes[1].CannotCall = []uint64{1}
	}
	f(func(_, second looks) { breakLink(second) })
	f(func(first, second looks) { breakLink(first); breakLink(second) }, "Node 2 cannot call node 1, although both run (10.0.0.2:6336 to 10.0.0.1:6336).")

	// All members are well, but a shard is not.
	f(func(_, second looks) { second[0].health = healthtest.Cluster(healthtest.ThreePeers(), []uint64{1, 9}) },
		`Shard 0 of collection "c" has lost its majority for good, and accepts no writes: node 9 is no longer a member`)
	f(func(_, second looks) {
		second[0].health = healthtest.Cluster(healthtest.ThreePeers(), nil)
		second[0].health.Nodes[1].Leaving = true
	}, "Node 2 (10.0.0.2:6336) is leaving")

	f(func(_, second looks) { each(second, func(m health.Peers) { m[1].Version = "1.1.0" }) },
		"The nodes run different versions: 1.0.0 on 1, 3; 1.1.0 on 2")
	f(func(_, second looks) { each(second, func(m health.Peers) { m[1].Version, m[1].Alive = "", false }) },
		"No other voter may fail", "Node 2 (10.0.0.2:6336) does not answer")
	f(func(_, second looks) { second[0].clock, second[1].clock = time.Second, -time.Second })
	f(func(_, second looks) { second[0].clock, second[1].clock = 9*time.Second, -time.Second },
		"The clock of node 1 is about 10s ahead of node 2")
	f(func(_, second looks) { second[0].metrics = map[string]float64{"vectord_log_time_ahead_seconds": 7200} },
		"The time of a log on node 1 is 2h0m0s in the future")
	f(func(_, second looks) { second[0].metrics = map[string]float64{"vectord_log_time_hold_seconds": 1800} },
		"The time of a log on node 1 has jumped")
	f(func(_, second looks) { second[1].metrics["vectord_raft_log_bytes"] = 1.5 * (1 << 30) },
		"The replicated log of node 2 takes 1.50 GiB")
	f(func(_, second looks) { second[0].metrics["vectord_cluster_overdue_members"] = 2 },
		"Members that have been absent for a long time still count as voters: 2")
	f(func(_, second looks) { second[2].ready = "the disk is full" },
		"Node 3 at http://n3 is not ready: the disk is full")
	f(func(_, second looks) { second[1] = look{url: "http://n2", err: io.ErrUnexpectedEOF} },
		"http://n2 does not report its state: unexpected EOF")
	f(func(_, second looks) { second[1] = look{url: "http://n2", alone: true} },
		"The server at http://n2 is standalone")
	f(func(_, second looks) { second[1] = look{url: "http://n2", self: 9} },
		"Node 9 at http://n2 has not joined a cluster yet")
	f(func(_, second looks) {
		second[1].self, second[1].members = 9, health.Peers{{ID: 9, Voter: true, Leader: true,
			Alive: true, Version: "1.0.0"}}
	}, "Node 9 at http://n2 is not a member of the other nodes' cluster")
	notices := []monitor.Warning{
		{Level: monitor.LevelError, Path: "/collections/c/cluster", Text: "Collection \"c\" does not answer completely: so."},
		{Level: monitor.LevelWarning, Path: "/collections/d", Text: "Searches of collection \"d\" are slow."}}
	f(func(first, second looks) {
		first[0].notices, second[0].notices = notices, notices
		first[1].notices, second[1].notices = notices[:1], notices[:1]
	}, "Collection \"c\" does not answer completely")
	f(func(_, second looks) { second[2].metrics["vectord_storage_disk_free_bytes"] = 9 << 20 },
		"Node 3 at http://n3 refuses writes: its disk has only 9")
	f(func(_, second looks) { second[0].notices = notices }) // for a moment only

	// Only removed nodes were asked.
	f(func(_, second looks) {
		for i := range second {
			second[i].self = 9
			second[i].members[0].Leader = false
		}
	}, "Node 9 at http://n1 is not a member", "Node 9 at http://n2", "Node 9 at http://n3")
	f(func(_, second looks) { // the nodes were removed between two requests
		for i := range second {
			second[i].health = healthtest.Cluster(healthtest.ThreePeers(), nil)
			second[i].health.Nodes = nil
		}
	}, "Node 1 at http://n1 is not a member", "Node 2 at http://n2", "Node 3 at http://n3")
	f(func(_, second looks) {
		for i := range second {
			second[i].members = nil
		}
	}, "Node 1 at http://n1 has not joined", "Node 2 at http://n2", "Node 3 at http://n3")
	f(func(_, second looks) { second[1].members[0].Leader, second[1].members[2].Leader = false, true },
		"The nodes disagree about who leads: node 1 is the leader for 1, 3, node 3 is the leader for 2")
	f(func(_, second looks) {
		for i := range second {
			second[i] = look{url: second[i].url, err: io.EOF}
		}
	}, "http://n1", "http://n2", "http://n3")

	// The leader's view counts. Without a leader, the view of the node that sees the most members
	// does.
	f(func(_, second looks) { second[2].members[1].Alive = false })
	f(func(_, second looks) { second[0].members[2].Alive = false }, "No other voter may fail",
		"Node 3 (10.0.0.3:6336) does not answer")
	f(func(_, second looks) {
		each(second, func(m health.Peers) { m[0].Leader = false })
		second[0].members[1].Alive, second[0].members[2].Alive = false, false
	}, "The cluster has no leader at present")
}
