package rest

import "github.com/vectord/vectord/api"

// sampleForm returns random points.
type sampleForm struct {
	Sample string `json:"sample"`
}

func (f *sampleForm) read(q *api.Query) error {
	if f.Sample != "random" {
		return api.Errorf(api.KindInvalid, "sample: expected random, got %s", api.Excerpt(f.Sample))
	}
	q.Sample = true
	return nil
}

func (f *sampleForm) write(q *api.Query) (bool, error) {
	f.Sample = "random"
	return q.Sample, nil
}
