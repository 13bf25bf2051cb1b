package rest

import (
	"encoding/json"

	"github.com/vectord/vectord/api"
)

// Flags has all feature flags.
type Flags struct {
	Flags []api.FlagInfo `json:"flags"`
}

// FlagHistory has the changes of a feature flag, the newest first.
type FlagHistory struct {
	Changes []api.FlagChange `json:"changes"`
}

// FlagOutcomes is the body of POST /flags/{flag}/outcomes.
type FlagOutcomes struct {
	Outcomes []api.FlagOutcome `json:"outcomes"`
}

// ReadFlag reads the body of PUT /flags/{flag}.
func ReadFlag(body []byte) (f api.Flag, err error) {
	if err := decodeOwn(body, &f); err != nil {
		return f, err
	}
	for name, value := range f.Variants {
		if value == nil { // elsewhere null means that a field is absent, but here it is a value
			f.Variants[name] = json.RawMessage("null")
		}
	}
	return f, nil
}
