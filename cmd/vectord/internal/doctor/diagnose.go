package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/node"
)

const (
	// clockTolerance is how far clocks may differ. The Date header has a resolution of one second,
	// and servers update it once a second, so the measured difference can be wrong by up to 1.5 s.
	clockTolerance = 3 * time.Second

	// logBytesHigh is a log size that a node exceeds only if it takes no snapshots. A node takes a
	// snapshot after every 256 MiB of log. It keeps the last 1,024 entries before the snapshot,
	// each of up to 256 KiB.
	logBytesHigh = 1 << 30
)

// findings are in the order in which they were found.
type findings []Finding

func (f *findings) add(remedy, wrong string, args ...any) {
	*f = append(*f, Finding{Wrong: fmt.Sprintf(wrong, args...), Remedy: remedy})
}

// diagnose returns the problems, worst first. Its parameters are two looks at the same nodes, in
// the same order. It reports only the problems in the later look.
func diagnose(first, second []look) []Finding {
	var found findings
	m := view(second)
	h := healthView(second)
	diagnoseLinks(first, second, m, &found) // first, because they may cause all other problems
	if h != nil {
		diagnoseMajority(h.Own(), &found)
		diagnoseGroups(h, &found)
	}
	for _, l := range second {
		switch {
		case l.err != nil:
			found.add("Check that it is running, that the address and the key are correct, and what its log says.",
				"%s does not report its state: %v.", l.url, l.err)
		case l.alone:
			found.add("Start it with --cluster-listen, and with --cluster-join unless it should start a new cluster.",
				"The server at %s is standalone and not in a cluster.", l.url)
		case l.ledger != nil:
			diagnoseLedger(&l, &found)
		case len(l.members) == 0 && len(m) == 0:
			found.add("If there is a cluster, the node's log says which of its servers refuse the node, and why. If not, start one server without --cluster-join.",
				"Node %d at %s has not joined a cluster yet.", l.self, l.url)
		case len(l.members) == 0:
			found.add("Its log says which servers it asks and what they answer. All nodes need the same cluster name and the same secret or authority, and must reach each other's cluster ports.",
				"Node %d at %s has not joined a cluster yet.", l.self, l.url)
		case !l.isMember(m):
			found.add("Stop it. If its data are not needed, start it again with an empty data directory and --cluster-join.",
				"Node %d at %s is not a member of the other nodes' cluster: it was removed, or it has started its own cluster.",
				l.self, l.url)
		case l.ready != "":
			found.add("Wait if it has just started. Otherwise see its log.", "Node %d at %s is not ready: %s.", l.self, l.url, l.ready)
		}
	}
	diagnoseLeaders(second, m, &found)
	if h != nil {
		diagnoseNodes(h, &found)
	}
	if h != nil && h.Healthy { // otherwise the collections repeat the problems of their groups
		diagnoseCollections(first, second, &found)
	}
	diagnoseVersions(m, &found)
	diagnoseClocks(second, &found)
	for _, l := range second {
		if overdue := l.metrics["vectord_cluster_overdue_members"]; overdue > 0 {
			found.add("Let a new node join: members that are absent for so long are removed as soon as three other voters are left and their copies have moved.",
				"Members that have been absent for a long time still count as voters: %v.", overdue)
		}
		differed := time.Unix(int64(l.metrics["vectord_raft_differed_timestamp_seconds"]), 0)
		if ago := time.Since(differed); ago < node.DifferenceRecent {
			found.add("The node that differs from the majority automatically gets new data. The logs show the cause.",
				"The data of node %d differed from another node's %v ago.", l.self, ago.Round(time.Second))
		}
		if free := l.metrics["vectord_storage_disk_free_bytes"]; free > 0 && free < api.DiskReserve {
			found.add("Make room on its disk: see docs/operations/disks.md.",
				"Node %d at %s refuses writes: its disk has only %.1f MiB left.", l.self, l.url, free/(1<<20))
		}
		if bytes := l.metrics["vectord_raft_log_bytes"]; bytes > logBytesHigh {
			found.add("Its log says why it took no Raft snapshot; the disk may be full. Without these snapshots the log grows until the disk is full.",
				"The replicated log of node %d takes %.2f GiB, far more than a node keeps if it takes Raft snapshots.", l.self, bytes/(1<<30))
		}
	}
	return found
}

// view returns the members as the leader sees them. Without a leader, it returns the view of the
// node that sees the largest number of live voters. The views of removed nodes do not count.
func view(looks []look) (best health.Peers) {
	most := -1
	for _, l := range looks {
		p := l.members.Find(l.self)
		if p == nil {
			continue
		}
		_, sees := l.members.Voters()
		if p.Leader {
			sees += len(l.members) // prefer the leader's view to all others
		}
		if sees > most {
			best, most = l.members, sees
		}
	}
	return best
}

// diagnoseLeaders reports if the nodes disagree about the leader.
func diagnoseLeaders(looks []look, m health.Peers, found *findings) {
	takes := map[uint64][]string{}
	for _, l := range looks {
		if p := l.members.Leader(); p != nil && m.Find(l.self) != nil {
			takes[p.ID] = append(takes[p.ID], strconv.FormatUint(l.self, 10))
		}
	}
	if len(takes) < 2 {
		return
	}
	var parts []string
	for _, id := range slices.Sorted(maps.Keys(takes)) {
		parts = append(parts, fmt.Sprintf("%d is the leader for %s", id, strings.Join(takes[id], ", ")))
	}
	found.add("This is normal for a moment during an election, so check again. If it persists, some nodes do not reach each other.",
		"The nodes disagree about who leads: node %s.", strings.Join(parts, ", node "))
}

// diagnoseCollections reports collections that had a serious problem at both looks.
func diagnoseCollections(first, second []look, found *findings) {
	said := map[string]bool{}
	for i, l := range second {
		for _, n := range l.notices {
			lasting := slices.ContainsFunc(first[i].notices, func(before monitor.Warning) bool {
				return before.Path == n.Path && before.Level == n.Level
			})
			if lasting && n.Level == monitor.LevelError && strings.HasPrefix(n.Path, "/collections/") && !said[n.Path] {
				said[n.Path] = true
				found.add("The logs of the nodes that keep the collection show the cause.", "%s", n.Text)
			}
		}
	}
}

func diagnoseVersions(m health.Peers, found *findings) {
	versions := map[string][]string{}
	for _, p := range m {
		if p.Alive {
			versions[p.Version] = append(versions[p.Version], strconv.FormatUint(p.ID, 10))
		}
	}
	if len(versions) < 2 {
		return
	}
	var parts []string
	for _, v := range slices.Sorted(maps.Keys(versions)) {
		parts = append(parts, fmt.Sprintf("%s on %s", v, strings.Join(versions[v], ", ")))
	}
	found.add("Complete the upgrade, one node at a time.", "The nodes run different versions: %s.", strings.Join(parts, "; "))
}

func diagnoseClocks(looks []look, found *findings) {
	var least, most *look
	for i := range looks {
		l := &looks[i]
		if l.err != nil || l.alone {
			continue
		}
		diagnoseLogTime(l, found)
		if least == nil || l.clock < least.clock {
			least = l
		}
		if most == nil || l.clock > most.clock {
			most = l
		}
	}
	if least == nil || most.clock-least.clock <= clockTolerance {
		return
	}
	found.add("Synchronize all machines with the same time servers. Until then, all nodes use the time of the majority.",
		"The clock of node %d is about %v ahead of node %d's.", most.self, (most.clock - least.clock).Round(time.Second), least.self)
}

func diagnoseLogTime(l *look, found *findings) {
	duration := func(metric string) time.Duration { return time.Duration(l.metrics[metric]) * time.Second }
	if ahead := duration("vectord_log_time_ahead_seconds"); ahead > clock.Tolerance {
		found.add("Make sure that the clocks of the machines are right, then run vectord clock repair.",
			"The time of a log on node %d is %v in the future.", l.self, ahead)
	} else if hold := duration("vectord_log_time_hold_seconds"); hold > time.Minute {
		found.add("If the clocks of the machines are wrong, correct them now. If they are right, run vectord clock confirm.",
			"The time of a log on node %d has jumped, and what has expired by this will be deleted in %v.", l.self, hold)
	}
}

// diagnoseLedger reports which members of a ledger are absent or have lied, as one of them sees it.
func diagnoseLedger(l *look, found *findings) {
	for i, m := range l.ledger {
		if m.Evidence != nil {
			found.add("Check the evidence with vectord verify, and ask the member's operator. A member that was restored from a copy does this, too: it needs a new key, and so a new ledger.",
				"Member %d (%s) has signed two statements that contradict each other. %s/ledger/members has them as evidence.",
				i, m.Address, l.url)
		}
		if !m.Alive {
			found.add("Ask its operator to start it. If it runs, it does not reach the others, or has another list of members.",
				"Member %d (%s) does not talk to the member at %s.", i, m.Address, l.url)
		}
	}
	if err := l.ledger.Err(); err != nil {
		found.add("Start the members that are absent.", "The member at %s cannot write: %v.", l.url, err)
	}
}

// notLookedAt lists the members that were not checked directly, because their HTTP addresses were
// not given or did not answer.
func notLookedAt(looks []look) string {
	var unseen []string
	for _, p := range view(looks) {
		if !slices.ContainsFunc(looks, func(l look) bool { return l.self == p.ID && l.err == nil }) {
			unseen = append(unseen, fmt.Sprintf("%d (%s)", p.ID, p.Address))
		}
	}
	if len(unseen) == 0 {
		return ""
	}
	return "Not checked directly, because the address of the HTTP API was not given or did not answer: node " +
		strings.Join(unseen, ", ") + "."
}
