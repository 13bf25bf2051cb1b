package commands

import (
	"encoding/json"

	"github.com/vectord/vectord/api"
)

// UnmarshalJSON also decodes the command of commit 7aebcdca, which had the whole configuration in
// place of a patch. A node that lagged when its cluster was upgraded still finds it in its log.
func (c *PutQueue) UnmarshalJSON(b []byte) error {
	type plain PutQueue
	stored := struct {
		*plain
		Config *api.QueueConfig `json:"config"`
	}{plain: (*plain)(c)}
	if err := json.Unmarshal(b, &stored); err != nil || stored.Config == nil {
		return err
	}

	// Without these settings, a paused queue would stay paused.
	settings, err := json.Marshal(map[string]any{"paused": stored.Config.Paused, "max_in_flight": stored.Config.MaxInFlight})
	c.Patch = api.QueuePatch{Initial: stored.Config, Replace: true, Settings: settings}
	return err
}
