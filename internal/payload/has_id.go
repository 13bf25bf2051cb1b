package payload

import "github.com/vectord/vectord/api"

// hasID compiles {"has_id": [1, 2]}.
func hasID(_ *compiler, of *api.Condition) test {
	if of.HasID == nil {
		return nil
	}
	ids := make(map[api.PointID]struct{}, len(*of.HasID))
	for _, id := range *of.HasID {
		ids[id] = struct{}{}
	}
	return func(p View, _ Value) bool {
		_, ok := ids[p.ID.InPartition(0)]
		return ok
	}
}
