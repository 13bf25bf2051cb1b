package doctor

import (
	"fmt"
	"strconv"

	"github.com/vectord/vectord/internal/health"
)

// This file turns the health of a cluster into findings.

// healthView returns the health as the leader sees it. Without a leader, it returns the view of the
// member that reaches the most nodes. It returns nil if no member has reported any.
func healthView(looks []look) (best *health.Cluster) {
	most, members := -1, view(looks)
	for _, l := range looks {
		if !l.isMember(members) {
			continue
		}
		sees := 0
		for _, n := range l.health.Nodes {
			if n.State.Answers() {
				sees++
			}
		}
		if l.health.Own().Leader == l.self {
			sees += len(l.health.Nodes)
		}
		if sees > most {
			best, most = l.health, sees
		}
	}
	return best
}

// diagnoseMajority reports if the cluster's own group has no majority, or none to spare.
func diagnoseMajority(own *health.Group, found *findings) {
	all := own.Voters()
	needed := health.Majority(all)
	switch {
	case own.Stuck():
		found.add("Start the nodes that are down. If they are lost for good, see docs/operations/recovery.md, \"When the majority is lost\".",
			"%s", own.Sentence())
	case own.Leader == 0:
		found.add(electionRemedy, "%s", own.Sentence())
	case all == 1:
		found.add("Start two more nodes with --cluster-join.",
			"There is only one voter: if it fails, the cluster stops, and its data exists nowhere else.")
	case own.Current <= needed:
		remedy := "Start the nodes that are down, or let new ones join and remove those that are lost."
		if all == own.Current {
			remedy = "Start another node with --cluster-join."
		}
		found.add(remedy, "No other voter may fail: %d of %d voters are current, and a majority needs %d.", own.Current, all, needed)
	}
	if all%2 == 0 {
		*found = append(*found, Finding{Harmless: true, Remedy: "This does no harm, but consider adding a node or removing one.",
			Wrong: fmt.Sprintf("The number of voters is even: %d tolerate the failure of %d, as %d would, and need one more for each write.",
				all, all-needed, all-1)})
	}
}

const electionRemedy = "An election takes up to three seconds, so check again. " +
	"If there is still no leader, the nodes do not reach each other's cluster ports."

// groupRemedies has what to do about shards and teams, the worst status first.
var groupRemedies = []struct {
	status health.Status
	remedy string
}{
	{health.Lost, "If a removed node still has its data, start it again. Otherwise " + recoverRemedy},
	{health.Unavailable, "Start the nodes that are down. If they are lost for good, " + recoverRemedy},
	{health.Electing, electionRemedy},
	{health.Degraded, "Start the nodes that are down, and wait until the copies are current. If there are fewer nodes than copies, let another one join."},
	{health.Moving, "Wait until the copies have moved."},
}

const recoverRemedy = "use vectord cluster recover-shard or recover-team."

// diagnoseGroups reports the shards and teams that are not healthy, with one finding for each
// status.
func diagnoseGroups(h *health.Cluster, found *findings) {
	for _, r := range groupRemedies {
		var sentences []string
		for _, g := range h.Distributed() {
			if g.Status == r.status {
				sentences = append(sentences, g.Sentence())
			}
		}
		if len(sentences) > 0 {
			found.add(r.remedy, "%s", health.List(sentences, "\n   "))
		}
	}
}

// diagnoseNodes reports the members that are not current, or that are leaving.
func diagnoseNodes(h *health.Cluster, found *findings) {
	for _, n := range h.Nodes {
		switch n.State {
		case health.Current, health.Leaderless:
		case health.Unreachable:
			found.add("Start it, unless it runs and only its links are broken. If it is lost, let a new node join and remove the lost one (vectord cluster remove).",
				"Node %d (%s) does not answer the others.", n.ID, n.Address)
		case health.Behind:
			found.add("Wait if it was away. If it stays behind, its disk, processor or network is slower than the others', or it has too little memory.",
				"Node %d (%s) is behind: it does not hear the leader, or lacks entries that the leader applied a second earlier.",
				n.ID, n.Address)
		default:
			found.add("Wait until it has caught up. If it takes long, see its log.",
				"Node %d (%s) is no voter yet: it is catching up.", n.ID, n.Address)
		}
		if n.Leaving {
			found.add("Do not stop it yet. vectord cluster remove shows the progress, and ends the removal with --abort.",
				"Node %d (%s) is leaving, and still has %d copies.", n.ID, n.Address, n.Copies)
		}
	}
}

// mayStop says in sentences which of the running nodes may stop. h may be nil.
func mayStop(h *health.Cluster) (lines []string) {
	if h == nil {
		return nil
	}
	var free []string
	for _, n := range h.Nodes {
		switch {
		case !n.State.Answers():
		case n.MayStop:
			free = append(free, strconv.FormatUint(n.ID, 10))
		default:
			lines = append(lines, fmt.Sprintf("Node %d may not stop: without it, there is no majority for %s.",
				n.ID, health.List(n.NeededBy, ", ")))
		}
	}
	if len(free) > 0 {
		lines = append(lines, "One of these nodes may stop: "+health.List(free, ", ")+".")
	}
	return lines
}
