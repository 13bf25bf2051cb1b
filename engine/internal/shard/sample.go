package shard

import (
	"math/rand/v2"

	"github.com/vectord/vectord/api"
)

// Sample keeps a random sample of the ids that its method offer gets. Each id is equally likely to
// be in the sample (Vitter: ACM TOMS 11, 1985).
type Sample struct {
	most int
	Seen int
	IDs  []api.PointID
}

func (r *Sample) offer(id api.PointID) {
	r.Seen++
	if len(r.IDs) < r.most {
		r.IDs = append(r.IDs, id)
	} else if at := rand.IntN(r.Seen); at < r.most {
		r.IDs[at] = id
	}
}
