package mcpserver

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
)

const (
	defaultCollections = 100
	maxCollections     = 1_000
	defaultHits        = 10
	maxHits            = 1_000
	maxPoints          = 1_000 // per call
)

func (s *Server) addCollectionTools() {
	addTool(s, toolSpec{name: "list_collections", needs: auth.Read, scope: auth.ScopeListed, effect: readOnly,
		description: "List the collections that the caller may read, sorted by name."}, s.listCollections)
	addTool(s, toolSpec{name: "create_collection", needs: auth.Manage, scope: auth.ScopeCollection, effect: additiveIdempotent,
		required: []string{"collection", "size"}, description: "Create a collection of points with one dense vector each."},
		s.createCollection)
	addTool(s, toolSpec{name: "upsert_points", needs: auth.Write, scope: auth.ScopeTenant, effect: mutatingIdempotent, required: []string{"collection", "points"},
		description: "Store points with a vector and a payload. A point replaces the one with the same id."}, s.upsertPoints)
	addTool(s, toolSpec{name: "search_points", needs: auth.Read, scope: auth.ScopeTenant, effect: readOnly,
		required: []string{"collection"}, description: "Find the points nearest to a vector or a text."}, s.searchPoints)
}

type listCollectionsIn struct {
	After string `json:"after,omitempty" jsonschema:"the last name of the page before"`
	Limit int    `json:"limit,omitempty" jsonschema:"default 100"`
}

type listCollectionsOut struct {
	Collections []collectionOut `json:"collections"`
	More        bool            `json:"more"` // there are more; to list them, pass the last name as the argument "after"
}

type collectionOut struct {
	Name    string      `json:"name"`
	Points  int         `json:"points"`
	Status  string      `json:"status"`
	Vectors []vectorOut `json:"vectors"`
}

type vectorOut struct {
	Name     string              `json:"name,omitempty"` // absent for the default vector
	Size     int                 `json:"size"`
	Distance api.Distance        `json:"distance"`
	Model    api.CollectionModel `json:"model,omitzero"`
}

func (s *Server) listCollections(ctx context.Context, in listCollectionsIn) (out listCollectionsOut, err error) {
	limit, err := numberWithin("limit", in.Limit, defaultCollections, maxCollections)
	if err != nil {
		return out, err
	}
	out.Collections = []collectionOut{}
	caller := &visitOf(ctx).caller
	for _, name := range s.engine.Collections() {
		if name <= in.After || !caller.Sees(name) {
			continue
		}
		if len(out.Collections) == limit {
			out.More = true
			break
		}
		c, err := s.describeCollection(caller.Within(name))
		if api.KindOf(err) == api.KindNotFound || api.CodeOf(err) == api.CodeNoTenantField { // deleted meanwhile, or not for this tenant
			continue
		}
		if err != nil {
			return out, err
		}
		out.Collections = append(out.Collections, c)
	}
	return out, nil
}

func (s *Server) describeCollection(name string) (collectionOut, error) {
	info, err := s.engine.CollectionInfo(name)
	if err != nil {
		return collectionOut{}, err
	}
	name, _, _ = api.SplitTenant(name)
	out := collectionOut{Name: name, Points: info.Points, Status: string(info.Status), Vectors: []vectorOut{}}
	for _, vector := range slices.Sorted(maps.Keys(info.Config.Params.Vectors)) {
		p := info.Config.Params.Vectors[vector]
		out.Vectors = append(out.Vectors, vectorOut{vector, p.Size, p.Distance, info.Models[vector].Brief()})
	}
	return out, nil
}

// numberWithin returns the value of an optional argument. If the value is 0, it returns the default
// value, which is otherwise. It refuses values above most.
func numberWithin(name string, value, otherwise, most int) (int, error) {
	if value == 0 {
		return otherwise, nil
	}
	if value < 1 || value > most {
		return 0, api.Errorf(api.KindUnprocessable, "%s: value %d invalid, must be from 1 to %d", name, value, most)
	}
	return value, nil
}

type createCollectionIn struct {
	collectionArgument
	Size     int          `json:"size" jsonschema:"components of a vector; 384 for texts"`
	Distance api.Distance `json:"distance,omitempty" jsonschema:"default Cosine"`
}

type createCollectionOut struct {
	Collection string `json:"collection"`
}

func (s *Server) createCollection(ctx context.Context, in createCollectionIn) (createCollectionOut, error) {
	if !in.Distance.Valid() {
		in.Distance = api.Cosine
	}
	err := s.engine.CreateCollection(ctx, in.Collection, api.DefaultCollectionConfig(in.Size, in.Distance))
	return createCollectionOut{in.Collection}, err
}

type upsertPointsIn struct {
	collectionArgument
	Points []pointIn `json:"points" jsonschema:"up to 1000 of {id?, text or vector, payload?}"`
	Using  string    `json:"using,omitempty"`
	Model  string    `json:"model,omitempty"`
}

type pointIn struct {
	ID      *api.PointID         `json:"id,omitempty"`
	Vector  []float32            `json:"vector,omitempty"`
	Text    string               `json:"text,omitempty"`
	Vectors map[string][]float32 `json:"vectors,omitempty"`
	Payload json.RawMessage      `json:"payload,omitempty"`
}

type upsertPointsOut struct {
	IDs       []api.PointID `json:"ids"`                       // ids of the points, in the same order
	Truncated int           `json:"truncated_texts,omitempty"` // texts that were longer than the model reads
}

func (s *Server) upsertPoints(ctx context.Context, in upsertPointsIn) (out upsertPointsOut, err error) {
	if len(in.Points) > maxPoints {
		return out, api.Errorf(api.KindUnprocessable, "points: %d of them, at most %d are accepted",
			len(in.Points), maxPoints)
	}
	points := make([]api.Point, len(in.Points))
	out.IDs = make([]api.PointID, len(in.Points))
	for i := range in.Points {
		if points[i], err = in.Points[i].point(in.Using, in.Model); err != nil {
			return out, api.Errorf(api.KindOf(err), "points[%d].%v", i, err)
		}
		out.IDs[i] = points[i].ID
	}
	if len(points) == 0 {
		return out, nil
	}
	results, err := s.engine.Write(ctx, in.Collection, []api.Operation{{Kind: api.OpUpsert, Points: points}},
		api.WriteOptions{})
	if err != nil {
		return out, err
	}
	out.Truncated = results[0].Truncated
	return out, nil
}

// point returns the point to write.
func (p *pointIn) point(using, model string) (api.Point, error) {
	point := api.Point{Payload: p.Payload}
	if string(p.Payload) == "null" {
		point.Payload = nil
	}
	if point.Payload != nil {
		if err := checkPayload(point.Payload); err != nil {
			return point, err
		}
	}
	if p.ID != nil {
		point.ID = *p.ID
	} else {
		point.ID = newID()
	}
	switch {
	case p.Vector != nil && p.Text != "":
		return point, api.Errorf(api.KindInvalid, "vector: cannot be given together with text")
	case p.Vector != nil:
		point.Vectors = append(point.Vectors, api.NamedVector{Name: using, Vector: api.Dense(p.Vector)})
	case p.Text != "":
		point.Vectors = append(point.Vectors, api.NamedVector{Name: using, Vector: textVector(p.Text, model)})
	}
	for _, name := range slices.Sorted(maps.Keys(p.Vectors)) {
		if _, twice := point.Vectors.Get(name); twice {
			return point, api.Errorf(api.KindInvalid, "vectors: %q is given twice", name)
		}
		point.Vectors = append(point.Vectors, api.NamedVector{Name: name, Vector: api.Dense(p.Vectors[name])})
	}
	return point, nil
}

func checkPayload(payload json.RawMessage) error {
	if len(payload) > api.MaxPayloadBytes {
		return api.Errorf(api.KindUnprocessable, "payload: %d bytes, at most %d are accepted",
			len(payload), api.MaxPayloadBytes)
	}
	if depth := api.JSONDepth(payload); depth > api.MaxPayloadDepth {
		return api.Errorf(api.KindUnprocessable, "payload: nested %d deep, at most %d are accepted",
			depth, api.MaxPayloadDepth)
	}
	var object map[string]json.RawMessage
	if err := json.Unmarshal(payload, &object); err != nil {
		return api.Errorf(api.KindInvalid, "payload: expected an object")
	}
	return nil
}

func textVector(text, model string) api.Vector {
	return api.Vector{Kind: api.TextVector, Text: &api.Document{Text: text, Model: model}}
}

// newID returns a random UUID, of version 4.
func newID() api.PointID {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return api.UUIDID(b)
}

type searchPointsIn struct {
	collectionArgument
	Vector         []float32   `json:"vector,omitempty" jsonschema:"instead of text"`
	Text           string      `json:"text,omitempty" jsonschema:"what to search for"`
	Model          string      `json:"model,omitempty"`
	Using          string      `json:"using,omitempty"`
	Filter         *api.Filter `json:"filter,omitempty" jsonschema:"as in Qdrant: {\"must\": [{\"key\": \"city\", \"match\": {\"value\": \"Berlin\"}}]}"`
	Limit          int         `json:"limit,omitempty" jsonschema:"default 10"`
	ScoreThreshold *float32    `json:"score_threshold,omitempty"`
}

type searchPointsOut struct {
	Points []hitOut `json:"points"` // nearest first
}

type hitOut struct {
	ID      api.PointID     `json:"id"`
	Score   float32         `json:"score"`
	Payload json.RawMessage `json:"payload,omitempty"`
}

func (s *Server) searchPoints(ctx context.Context, in searchPointsIn) (out searchPointsOut, err error) {
	q := api.Query{Using: in.Using, Filter: in.Filter, ScoreThreshold: in.ScoreThreshold,
		Select: api.Selection{Payload: true}}
	switch {
	case (in.Vector == nil) == (in.Text == ""):
		return out, api.Errorf(api.KindInvalid, "vector: exactly one of vector and text must be given")
	case in.Text != "":
		q.Nearest = &api.Example{Vector: textVector(in.Text, in.Model)}
	default:
		q.Nearest = api.Near(in.Vector)
	}
	if q.Limit, err = numberWithin("limit", in.Limit, defaultHits, maxHits); err != nil {
		return out, err
	}
	hits, err := s.engine.Search(ctx, in.Collection, q)
	if err != nil {
		return out, err
	}
	out.Points = make([]hitOut, len(hits))
	for i, h := range hits {
		out.Points[i] = hitOut{ID: h.ID, Score: h.Score, Payload: h.Payload}
	}
	return out, nil
}
