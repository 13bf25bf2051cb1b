package scheduler

import (
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/examples"
)

// This file has the examples of versions that stored no tags; see affinity.IsLegacy. They are among
// the examples without tags, and also count for tagged tasks that their agent may get.

// legacySource identifies the legacy examples that count for a scope with tags. The zero value
// stands for none.
type legacySource struct {
	version uint64 // of their Set
	owners  uint64 // the sum of the hashes of their owners
}

func (d *dispatcher) legacySourceOf(q *queue, scope examples.Scope) (s legacySource) {
	untagged := q.examples.Of("")
	for owner := range untagged.LegacyOwners() {
		if d.servesScope(q, scope, owner) {
			s.version = untagged.Version()
			s.owners += xxh3.HashStringSeed(owner.AgentID, uint64(owner.TradeID))
		}
	}
	return s
}

// legacyFor returns the legacy examples that count for a scope with tags. The scope's own
// corrections may overrule them.
func (d *dispatcher) legacyFor(q *queue, scope examples.Scope) []*affinity.Learned {
	if d.legacySourceOf(q, scope) == (legacySource{}) {
		return nil
	}

	return slices.DeleteFunc(q.examples.Of("").All(), func(e *affinity.Learned) bool {
		isOverruled := q.examples.Of(scope).Overrules(e)
		return isOverruled || !affinity.IsLegacy(&e.RoutingExample) || !d.servesScope(q, scope, examples.OwnerOf(e))
	})
}

// servesScope reports whether the owner of legacy examples may get the tasks of a scope with tags.
// If that agent is gone, all agents of its trade must have the tags. That does not suffice for a
// tenant's examples, because only another tenant's agents may be left.
func (d *dispatcher) servesScope(q *queue, scope examples.Scope, owner examples.Owner) bool {
	if scope == "" {
		return false
	}
	if a := d.state.agents[owner.AgentID]; a != nil {
		return a.missing(scope.Tags()) == ""
	}
	if owner.OfTenant {
		return false
	}

	all := d.rosterOf(q, "")
	heir := all.Heir(&api.RoutingExample{TradeID: owner.TradeID, Description: owner.Description})
	return heir != 0 && d.rosterOf(q, scope).Count(heir) == all.Count(heir)
}
