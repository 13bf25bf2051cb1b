package memory

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
)

// override is the metadata of an agent's fact that contradicts a memory of the user. A successor
// would belong to the user, and so tell all other agents what this one has heard. Instead the fact
// replaces that memory in each context that may have both.
type override struct {
	Overrides *api.PointID `json:"overrides"`
}

func overrides(fact, old *api.Memory) bool {
	var o override
	return json.Unmarshal(fact.Metadata, &o) == nil && o.Overrides != nil && *o.Overrides == *old.ID
}

func mayBeOverridden(m *api.Memory) bool {
	return m.Kind != api.MemoryMessage && m.Scope.UserID != "" && m.Scope.AgentID == "" && !m.Pinned
}

// overriders returns the newest fact that overrides each of the memories, by the memory's id. list
// selects one user's facts.
func overriders(ctx context.Context, from backend.Memories, collection string, list api.MemoryList, memories []api.Memory) (map[api.PointID]*api.Memory, error) {
	memories = slices.DeleteFunc(slices.Clone(memories), func(m api.Memory) bool { return !mayBeOverridden(&m) })
	if len(memories) == 0 {
		return nil, nil
	}
	filter := &api.Filter{Must: []api.Condition{namesAny(overridesPath, idsOf(memories))}}
	if !list.Filter.Empty() {
		filter.Must = append(filter.Must, api.Condition{Filter: list.Filter})
	}
	list.Filter, list.Limit, list.Select = filter, api.MaxMemories, api.Selection{Payload: true}
	page, err := from.ListMemories(ctx, collection, list)
	facts, found := backend.DecodeMemories(page.Memories), map[api.PointID]*api.Memory{}
	for _, old := range memories {
		if at := slices.IndexFunc(facts, func(fact api.Memory) bool { return overrides(&fact, &old) }); at >= 0 {
			found[*old.ID] = &facts[at]
		}
	}
	return found, err
}
