package rest

import (
	"strconv"

	"github.com/vectord/vectord/api"
)

// nearestForm returns the points nearest to an example. Without MMR, a body can also have just the
// example instead of this object.
type nearestForm struct {
	Nearest exampleJSON `json:"nearest"`
	MMR     *mmrJSON    `json:"mmr,omitempty"`
}

// mmrJSON asks for a diverse result: points that differ from one another.
type mmrJSON struct {
	Diversity  *float32 `json:"diversity,omitempty"`
	Candidates *uint64  `json:"candidates_limit,omitempty"`
}

func (f *nearestForm) read(q *api.Query) error {
	q.Nearest = &f.Nearest.Example
	if f.MMR == nil {
		return nil
	}
	q.MMR = &api.MMR{Diversity: api.DefaultDiversity}
	if f.MMR.Diversity != nil {
		q.MMR.Diversity = *f.MMR.Diversity
	}
	if c := f.MMR.Candidates; c != nil {
		if *c > api.MaxMMRCandidates {
			return OutOfRange("mmr.candidates_limit", *c, strconv.Itoa(api.MaxMMRCandidates)+" or less")
		}
		q.MMR.Candidates = int(*c)
	}
	return nil
}

func (f *nearestForm) write(q *api.Query) (bool, error) {
	if q.Nearest == nil {
		return false, nil
	}
	f.Nearest.Example = *q.Nearest
	if q.MMR != nil {
		f.MMR = &mmrJSON{&q.MMR.Diversity, unlessZero(q.MMR.Candidates)}
	}
	return true, nil
}
