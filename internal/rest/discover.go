package rest

import "github.com/vectord/vectord/api"

// discoverForm returns the points nearest to a target, within a context.
type discoverForm struct {
	Discover discoverJSON `json:"discover"`
}

// discoverJSON has a target and pairs that give its context.
type discoverJSON struct {
	Target  *exampleJSON `json:"target,omitempty"`
	Context pairsJSON    `json:"context,omitempty"`
}

func (f *discoverForm) read(q *api.Query) error { return f.Discover.read(q) }

func (j *discoverJSON) read(q *api.Query) error {
	if j.Target == nil {
		return missing("discover.target")
	}
	pairs, err := j.Context.pairs("discover.context")
	q.Discover = &api.Discover{Target: j.Target.Example, Context: pairs}
	return err
}

func (f *discoverForm) write(q *api.Query) (bool, error) {
	if q.Discover == nil {
		return false, nil
	}
	f.Discover = discoverJSON{&exampleJSON{q.Discover.Target}, pairsOf(q.Discover.Context)}
	return true, nil
}
