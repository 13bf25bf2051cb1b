package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

const (
	collection = "points"
	herds      = 4
	batchSize  = 25
	fillBatch  = 500
	topics     = 200
	colors     = 10
	checked    = 10 // points that are compared after each change
	graveSize  = 1_000
	// foundMin is the share of searches for an existing vector that must find it. Searches have a
	// recall of 0.95, and with fewer than searchesMin of them chance decides too much.
	foundMin    = 0.9
	searchesMin = 1_000
)

// herd is the points of a collection that a single job changes. So the job knows what the server
// must have.
type herd struct {
	*run
	number int
	random *rand.Rand
	live   []point // in any order
	dead   []uint64
	lastID uint64
	clock  uint64 // number of changes

	searches, found int
}

type point struct {
	id      uint64
	vector  uint64 // the change that wrote the vector
	changed uint64 // the last change
}

// vectorOf returns the vector that a change gives to a point. Points of the same topic are similar.
func vectorOf(id, change uint64) []float32 {
	topic, own := rand.New(rand.NewPCG(id%topics, 0)), rand.New(rand.NewPCG(id, change))
	v := make([]float32, dimension)
	for i := range v {
		v[i] = float32(topic.NormFloat64() + own.NormFloat64()/2)
	}
	return v
}

func (h *herd) stored(p point) api.Point {
	return api.Point{ID: api.NumberID(p.id), Vectors: api.Unnamed(vectorOf(p.id, p.vector)),
		Payload: fmt.Appendf(nil, `{"herd":%d,"changed":%d,"color":%d}`, h.number, p.changed, p.id%colors)}
}

// filter returns a filter for one value of a payload field.
func filter(field string, value int) *api.Filter {
	f := new(api.Filter)
	if err := json.Unmarshal(fmt.Appendf(nil, `{"must":[{"key":%q,"match":{"value":%d}}]}`, field, value), f); err != nil {
		panic(err)
	}
	return f
}

func (h *herd) next() point {
	h.lastID++
	return point{uint64(h.number)<<40 | h.lastID, h.clock, h.clock}
}

// fill writes the first n points.
func (h *herd) fill(ctx context.Context, n int) error {
	for len(h.live) < n {
		var batch []api.Point
		for range min(fillBatch, n-len(h.live)) {
			p := h.next()
			h.live = append(h.live, p)
			batch = append(batch, h.stored(p))
		}
		if _, err := h.client.Load(ctx, collection, batch, api.WriteOptions{}); err != nil {
			return err
		}
	}
	return nil
}

// change changes some random points in one of several ways, and checks that the next requests see
// it.
func (h *herd) change(ctx context.Context) error {
	h.clock++
	first := len(h.live) - min(batchSize, len(h.live)/2)
	for i := first; i < len(h.live); i++ {
		j := h.random.IntN(i + 1)
		h.live[i], h.live[j] = h.live[j], h.live[i]
	}
	before, after := h.live[first:], make([]point, len(h.live)-first)
	var operations string
	switch h.random.IntN(3) {
	case 0: // delete them, and insert as many
		for i, old := range before {
			after[i] = h.next()
			h.dead = append(h.dead, old.id)
		}
		operations = fmt.Sprintf(`%s,{"delete":{"points":%s}}`, h.upsert(after), ids(before))
	case 1: // replace them
		for i, old := range before {
			after[i] = point{old.id, h.clock, h.clock}
		}
		operations = h.upsert(after)
	default: // change their payloads
		for i, old := range before {
			after[i] = point{old.id, old.vector, h.clock}
		}
		operations = fmt.Sprintf(`{"set_payload":{"payload":{"changed":%d},"points":%s}}`, h.clock, ids(before))
	}
	// A repeated request has the same effect. It needs no idempotency key, which the server would
	// keep for a day.
	body := []byte(`{"operations":[` + operations + `]}`)
	if err := h.client.Do(ctx, http.MethodPost, "/collections/"+collection+"/points/batch?wait=true", body, nil); err != nil {
		return err
	}
	copy(before, after)
	h.changed.Add(int64(len(after)))
	h.dead = h.dead[max(0, len(h.dead)-graveSize):]
	return h.check(ctx)
}

func (h *herd) upsert(points []point) string {
	body := []byte(`{"upsert":{"points":[`)
	for i, p := range points {
		if i > 0 {
			body = append(body, ',')
		}
		body = client.AppendPoint(body, h.stored(p))
	}
	return string(body) + `]}}`
}

func ids(points []point) string {
	list := make([]uint64, len(points))
	for i, p := range points {
		list[i] = p.id
	}
	text, err := json.Marshal(list)
	if err != nil {
		panic(err)
	}
	return string(text)
}

// check compares some points with the server: the latest, some others, and some deleted ones. It
// also searches for one of them.
func (h *herd) check(ctx context.Context) error {
	want := map[api.PointID]uint64{} // the last change; 0: the point was deleted
	for i := range checked {
		p := h.live[len(h.live)-1-i]
		want[api.NumberID(p.id)] = p.changed
		p = h.live[h.random.IntN(len(h.live))]
		want[api.NumberID(p.id)] = p.changed
		if len(h.dead) > 0 {
			want[api.NumberID(h.dead[h.random.IntN(len(h.dead))])] = 0
		}
	}
	asked := make([]api.PointID, 0, len(want))
	for id := range want {
		asked = append(asked, id)
	}
	records, err := h.client.Points().Retrieve(ctx, collection, api.RetrieveRequest{IDs: asked, Select: api.Selection{Payload: true}})
	if err != nil {
		return err
	}
	if err := compare(want, records); err != nil {
		return err
	}
	p := h.live[len(h.live)-1-h.random.IntN(batchSize)%len(h.live)]
	exact := h.clock%10 == 0
	hits, err := h.client.Points().Search(ctx, collection, api.Query{Limit: 10, Params: api.SearchParams{Exact: exact},
		Nearest: &api.Example{Vector: api.Dense(vectorOf(p.id, p.vector))}})
	if err != nil {
		return err
	}
	found := len(hits) > 0 && hits[0].ID == api.NumberID(p.id)
	if exact && !found {
		return fmt.Errorf("an exact search for the vector of point %d does not find it", p.id)
	}
	h.searches++
	if found {
		h.found++
	}
	return nil
}

// compare returns an error unless the records are exactly the wanted points.
func compare(want map[api.PointID]uint64, records []api.Record) error {
	for _, r := range records {
		var payload struct {
			Changed uint64 `json:"changed"`
		}
		if err := json.Unmarshal(r.Payload, &payload); err != nil {
			return err
		}
		switch changed, ok := want[r.ID]; {
		case !ok:
			return fmt.Errorf("point %s must not exist", r.ID)
		case changed == 0:
			return fmt.Errorf("point %s was deleted, and is there again", r.ID)
		case changed != payload.Changed:
			return fmt.Errorf("point %s has change %d, and should have %d", r.ID, payload.Changed, changed)
		}
		delete(want, r.ID)
	}
	for id, changed := range want {
		if changed != 0 {
			return fmt.Errorf("point %s is lost", id)
		}
	}
	return nil
}

// compareAll compares all points with the server.
func (h *herd) compareAll(ctx context.Context) error {
	want := map[api.PointID]uint64{}
	for _, p := range h.live {
		want[api.NumberID(p.id)] = p.changed
	}
	var records []api.Record
	request := api.ScrollRequest{Filter: filter("herd", h.number), Limit: fillBatch, Select: api.Selection{Payload: true}}
	for {
		page, err := h.client.Points().Scroll(ctx, collection, request)
		if err != nil {
			return err
		}
		records = append(records, page.Points...)
		if page.Next == nil {
			break
		}
		request.Offset = page.Next
	}
	if err := compare(want, records); err != nil {
		return err
	}
	if n, found := h.searches, h.found; n >= searchesMin && float64(found) < foundMin*float64(n) {
		return fmt.Errorf("only %d of %d searches found the point with the same vector", found, n)
	}
	return nil
}

// search searches for a random vector, half of the time with a filter.
func (r *run) search(random *rand.Rand) func(context.Context) error {
	return func(ctx context.Context) error {
		q := api.Query{Limit: 10, Select: api.Selection{Payload: true},
			Nearest: &api.Example{Vector: api.Dense(vectorOf(random.Uint64(), 0))}}
		color := random.IntN(2 * colors)
		if color < colors {
			q.Filter = filter("color", color)
		}
		hits, err := r.client.Points().Search(ctx, collection, q)
		if err != nil {
			return err
		}
		if len(hits) != q.Limit {
			return fmt.Errorf("%d hits, expected %d", len(hits), q.Limit)
		}
		for _, hit := range hits {
			if q.Filter != nil && hit.ID.Number()%colors != uint64(color) {
				return errors.New("a hit does not match the filter")
			}
		}
		return nil
	}
}
