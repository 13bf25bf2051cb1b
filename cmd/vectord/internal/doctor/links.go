package doctor

import (
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/internal/health"
)

// diagnoseLinks compares the views of all nodes, and reports the links between running nodes that
// were broken at both looks.
func diagnoseLinks(first, second []look, members health.Peers, found *findings) {
	before, now := linksIn(first), linksIn(second)

	var sentences []string
	for _, from := range slices.Sorted(maps.Keys(now)) {
		for _, to := range now[from] {
			if _, runs := now[to]; runs && slices.Contains(before[from], to) {
				sentences = append(sentences, fmt.Sprintf("Node %d cannot call node %d, although both run (%s to %s).",
					from, to, addressOf(members, from), addressOf(members, to)))
			}
		}
	}

	if len(sentences) > 0 {
		found.add("Check the firewalls, the routes, the names in DNS and the MTU between their cluster ports. "+
			"Do that before anything else: these nodes are not down or lost. They use a detour if a third node reaches both.",
			"%s", health.List(sentences, "\n   "))
	}
}

func addressOf(members health.Peers, node uint64) string {
	if member := members.Find(node); member != nil {
		return member.Address
	}
	return "an unknown address"
}

// linksIn returns the broken links of all nodes that have answered the doctor or another node.
func linksIn(looks []look) health.Links {
	links := health.Links{}
	for _, l := range looks {
		if !l.isMember(view(looks)) {
			continue
		}
		for _, n := range l.health.Nodes {
			if n.State.Answers() {
				links[n.ID] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(links[n.ID], n.CannotCall))))
			}
		}
	}
	return links
}
