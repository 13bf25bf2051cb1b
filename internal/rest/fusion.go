package rest

import (
	"strconv"

	"github.com/vectord/vectord/api"
)

// fusionForm merges the prefetched lists by a method without parameters.
type fusionForm struct {
	Fusion string `json:"fusion"`
}

func (f *fusionForm) read(q *api.Query) error {
	switch f.Fusion {
	case "rrf":
		q.Fusion = &api.Fusion{Method: api.ReciprocalRank}
	case "dbsf":
		q.Fusion = &api.Fusion{Method: api.DistributionScore}
	default:
		return api.Errorf(api.KindInvalid, "fusion: expected rrf or dbsf, got %s", api.Excerpt(f.Fusion))
	}
	return nil
}

func (f *fusionForm) write(q *api.Query) (bool, error) {
	f.Fusion = "rrf"
	if q.Fusion != nil && q.Fusion.Method == api.DistributionScore {
		f.Fusion = "dbsf"
		return q.Fusion.Weights == nil, nil
	}
	return q.Fusion != nil && q.Fusion.K == 0 && q.Fusion.Weights == nil, nil
}

// rrfForm merges the prefetched lists by a reciprocal rank fusion with parameters.
type rrfForm struct {
	RRF struct {
		K       *uint64       `json:"k,omitempty"`
		Weights list[float32] `json:"weights,omitempty"`
	} `json:"rrf"`
}

func (f *rrfForm) read(q *api.Query) error {
	q.Fusion = &api.Fusion{Method: api.ReciprocalRank, Weights: f.RRF.Weights}
	if k := f.RRF.K; k != nil {
		if *k < 1 || *k > api.MaxRankConstant {
			return OutOfRange("rrf.k", *k, "from 1 to "+strconv.Itoa(api.MaxRankConstant))
		}
		q.Fusion.K = int(*k)
	}
	return nil
}

func (f *rrfForm) write(q *api.Query) (bool, error) {
	if q.Fusion == nil || q.Fusion.Method != api.ReciprocalRank || q.Fusion.K == 0 && q.Fusion.Weights == nil {
		return false, nil
	}
	f.RRF.K, f.RRF.Weights = unlessZero(q.Fusion.K), q.Fusion.Weights
	return true, nil
}

// dbsfForm merges the prefetched lists by their normalized scores, with weights.
type dbsfForm struct {
	DBSF struct {
		Weights list[float32] `json:"weights"`
	} `json:"dbsf"`
}

func (f *dbsfForm) read(q *api.Query) error {
	q.Fusion = &api.Fusion{Method: api.DistributionScore, Weights: f.DBSF.Weights}
	return nil
}

func (f *dbsfForm) write(q *api.Query) (bool, error) {
	if q.Fusion == nil || q.Fusion.Method != api.DistributionScore || q.Fusion.Weights == nil {
		return false, nil
	}
	f.DBSF.Weights = q.Fusion.Weights
	return true, nil
}
