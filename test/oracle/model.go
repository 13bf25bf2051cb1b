// Package oracle is a simple vector database in Go maps. It gives the answers that a vectord engine
// must give, exactly but slowly. Model tests compare the engine with it, and the server's tests use
// it instead of an engine.
//
// It is written from the description of the API. It shares little code with the engine, such as the
// types of package api and the text analysis, so that the two are unlikely to have the same
// bugs. Where the API allows several results, the model gives the simplest one.
package oracle

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// Model keeps collections in memory. Its methods are safe for concurrent use.
type Model struct {
	// Clock returns the time in milliseconds since the Unix epoch; nil: the system's time. It must be
	// set before the first call.
	Clock func() int64

	mu          sync.Mutex // guards the fields below
	collections map[string]*collection
	aliases     map[string]string // alias → collection
	attempts    map[string]attempt
	stored      map[string]memoryAttempt
	operations  uint64 // the id of the last operation
	snapshots   []snapshot
	made        int // number of snapshots created so far, deleted ones included
}

type collection struct {
	config api.CollectionConfig
	points map[api.PointID]point
	fields map[string]api.FieldSchema    // payload indexes by path; their types decide how filters compare values
	texts  map[string]*text.Analyzer     // analyzers of the indexes of type text
	skips  map[string][]api.MemoryResult // by requestOf, the first results with a skipped memory
}

// point is never changed in place, so copies of the map of points may share it.
type point struct {
	version uint64
	vectors map[string]api.Vector
	expires int64
	payload map[string]any // nil if there is none; numbers are json.Number
}

// attempt is a write with an idempotency key.
type attempt struct {
	collection string
	ops        []api.Operation
	results    []api.UpdateResult
}

// New returns an empty model.
func New() *Model {
	return &Model{collections: map[string]*collection{}, aliases: map[string]string{}, attempts: map[string]attempt{},
		stored: map[string]memoryAttempt{}}
}

func noCollection(name string) error {
	return api.Errorf(api.KindNotFound, "Collection `%s` doesn't exist!", name)
}

func noPoint(id api.PointID) error {
	return api.Errorf(api.KindNotFound, "No point with id %s found", id)
}

func (m *Model) now() int64 {
	if m.Clock != nil {
		return m.Clock()
	}
	return time.Now().UnixMilli()
}

// expire deletes the points that have expired.
func (c *collection) expire(now int64) {
	maps.DeleteFunc(c.points, func(_ api.PointID, p point) bool { return p.expires != 0 && p.expires <= now })
}

// find returns the collection with a name or alias, without its expired points. The caller holds
// m.mu.
func (m *Model) find(name string) (*collection, error) {
	if target, ok := m.aliases[name]; ok {
		name = target
	}
	c, ok := m.collections[name]
	if !ok {
		return nil, noCollection(name)
	}
	c.expire(m.now())
	return c, nil
}

// findLookup is like find, for a collection in which a query looks up points.
func (m *Model) findLookup(name string) (*collection, error) {
	c, err := m.find(name)
	if err != nil {
		return nil, noLookup(name)
	}
	return c, nil
}

func noLookup(name string) error {
	return api.Errorf(api.KindNotFound, "Collection %s not found", name)
}

// CreateCollection creates an empty collection.
func (m *Model) CreateCollection(_ context.Context, name string, config api.CollectionConfig) error {
	if err := api.CheckCollectionName(name); err != nil {
		return err
	}
	if err := cmp.Or(config.Validate(), config.CheckChoices()); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.collections[name]; ok {
		return api.Errorf(api.KindExists, "Collection `%s` already exists!", name)
	}
	if _, ok := m.aliases[name]; ok {
		return api.Errorf(api.KindInvalid,
			"Can't create collection with name %s. Alias with the same name already exists", name)
	}
	m.collections[name] = &collection{config: config, points: map[api.PointID]point{},
		fields: map[string]api.FieldSchema{}, texts: map[string]*text.Analyzer{}}
	return nil
}

// UpdateCollection changes settings. The resulting configuration must be valid.
func (m *Model) UpdateCollection(_ context.Context, name string, u api.CollectionUpdate) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, ok := m.collections[cmp.Or(m.aliases[name], name)]
	if !ok {
		return noCollection(name)
	}
	config, err := api.UpdateConfig(c.config, u)
	if err != nil {
		return err
	}
	if err := config.CheckChoices(); err != nil {
		return err
	}
	c.config = config
	return nil
}

// DeleteCollection removes a collection, its points and the aliases that point to it.
func (m *Model) DeleteCollection(_ context.Context, name string) (existed bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.collections[name]; !ok {
		return false, nil
	}
	delete(m.collections, name)
	maps.DeleteFunc(m.aliases, func(_, target string) bool { return target == name })
	return true, nil
}

// Collections returns the names of the collections, sorted.
func (m *Model) Collections() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.collections))
}

// TextModels returns the only model that the package knows, which makes sparse vectors.
func (m *Model) TextModels() []api.TextModel {
	return []api.TextModel{{Name: "Qdrant/bm25", Default: true}}
}

// Map places the matching points on a line, because the model does not know which map is best.
func (m *Model) Map(ctx context.Context, collection string, r api.MapRequest) (api.PointMap, error) {
	page, err := m.Scroll(ctx, collection, api.ScrollRequest{Filter: r.Filter, Limit: r.Limit})
	var out api.PointMap
	for i := range page.Points {
		out.IDs = append(out.IDs, page.Points[i].ID)
		out.X, out.Y = append(out.X, float32(i)/float32(len(page.Points))), append(out.Y, 0.5)
	}
	out.Total = len(out.IDs)
	return out, err
}

// SlowSearches returns nothing, because the model does not measure its searches.
func (m *Model) SlowSearches() []api.SlowSearch { return nil }

// ReachableInfo is the same as CollectionInfo.
func (m *Model) ReachableInfo(name string) (api.CollectionInfo, error) {
	return m.CollectionInfo(name)
}

// Placement returns nil, because the model has no distributed collections.
func (m *Model) Placement(name string) ([]api.ShardPlacement, error) {
	_, err := m.CollectionInfo(name)
	return nil, err
}

// CollectionInfo describes a collection. The model has no vector index, so all points count as
// indexed. It has no shards either, so the first shard has all points.
func (m *Model) CollectionInfo(name string) (api.CollectionInfo, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return api.CollectionInfo{}, err
	}
	info := api.CollectionInfo{
		Status:         api.StatusGreen,
		Points:         len(c.points),
		IndexedVectors: len(c.points),
		Config:         c.config,
		Fields:         map[string]api.FieldInfo{},
		ShardPoints:    make([]int, c.config.Params.ShardNumber)}
	info.ShardPoints[0] = len(c.points)
	for name, schema := range c.fields {
		field := api.FieldInfo{FieldSchema: schema}
		for _, p := range c.points {
			if anyElement(lookUp(p.payload, name), func(v any) bool { return v != nil }) {
				field.Points++
			}
		}
		info.Fields[name] = field
	}
	return info, nil
}

// CreateFieldIndex records a payload index.
func (m *Model) CreateFieldIndex(_ context.Context, collection, field string, schema api.FieldSchema, _ bool) (api.UpdateResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(collection)
	if err != nil {
		return api.UpdateResult{}, err
	}
	if err := api.CheckFieldName(field); err != nil {
		return api.UpdateResult{}, err
	}
	if !schema.Type.Valid() {
		return api.UpdateResult{}, api.Errorf(api.KindInvalid, "field_schema: unknown type %q", schema.Type)
	}
	if _, err := parsePath(field); err != nil {
		return api.UpdateResult{}, err
	}
	delete(c.texts, field)
	if schema.Type == api.FieldText {
		var params text.Params
		if len(schema.Params) > 0 {
			if err := json.Unmarshal(schema.Params, &params); err != nil {
				return api.UpdateResult{}, err
			}
		}
		if _, err := schema.Scoring(); err != nil {
			return api.UpdateResult{}, err
		}
		if c.texts[field], err = text.New(params); err != nil {
			return api.UpdateResult{}, err
		}
	}
	c.fields[field] = schema
	m.operations++
	return api.UpdateResult{OperationID: m.operations}, nil
}

// DeleteFieldIndex removes a payload index.
func (m *Model) DeleteFieldIndex(_ context.Context, collection, field string) (api.UpdateResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(collection)
	if err != nil {
		return api.UpdateResult{}, err
	}
	if err := api.CheckFieldName(field); err != nil {
		return api.UpdateResult{}, err
	}
	delete(c.fields, field)
	delete(c.texts, field)
	m.operations++
	return api.UpdateResult{OperationID: m.operations}, nil
}

// CreateVectorName adds a named vector to the configuration. No point has such a vector yet.
func (m *Model) CreateVectorName(_ context.Context, collection, name string, v api.NewVectors) (api.UpdateResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(collection)
	if err != nil {
		return api.UpdateResult{}, err
	}
	config, err := api.AddVectors(c.config, name, v)
	if err != nil {
		return api.UpdateResult{}, err
	}
	if err := config.CheckChoices(); err != nil {
		return api.UpdateResult{}, err
	}
	c.config = config
	m.operations++
	return api.UpdateResult{OperationID: m.operations}, nil
}

// ChangeModel refuses, because a Model embeds no texts.
func (m *Model) ChangeModel(context.Context, string, api.ModelChange) error {
	return api.Errorf(api.KindUnsupported, "there are no models")
}

// CancelModelChange finds nothing to cancel.
func (m *Model) CancelModelChange(context.Context, string) (bool, error) { return false, nil }

// ShardKeys finds no keys. Tests model each key as a collection of its own.
func (m *Model) ShardKeys(string) ([]api.ShardKey, error) { return nil, nil }

// CreateShardKey refuses every key.
func (m *Model) CreateShardKey(context.Context, string, api.NewShardKey) error { return errNoShardKeys }

// DeleteShardKey refuses every key.
func (m *Model) DeleteShardKey(context.Context, string, api.ShardKey) error { return errNoShardKeys }

var errNoShardKeys = api.Errorf(api.KindInvalid, "the model has no shard keys")

// DeleteVectorName removes a named vector from the configuration and from all points.
func (m *Model) DeleteVectorName(_ context.Context, collection, name string) (api.UpdateResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(collection)
	if err != nil {
		return api.UpdateResult{}, err
	}
	_, dense := c.config.Params.Vectors[name]
	if _, sparse := c.config.Params.SparseVectors[name]; !dense && !sparse {
		return api.UpdateResult{}, api.NoVectorName(name)
	}
	c.config = api.RemoveVectors(c.config, name)
	for id, p := range c.points {
		p.vectors = maps.Clone(p.vectors)
		delete(p.vectors, name)
		c.points[id] = p
	}
	m.operations++
	return api.UpdateResult{OperationID: m.operations}, nil
}

// CollectionExists reports whether a collection or an alias has this name.
func (m *Model) CollectionExists(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, err := m.find(name)
	return err == nil
}

// UpdateAliases applies all actions in order, or none.
func (m *Model) UpdateAliases(_ context.Context, actions []api.AliasAction) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	aliases := maps.Clone(m.aliases)
	for _, a := range actions {
		if err := m.updateAlias(aliases, a); err != nil {
			return err
		}
	}
	m.aliases = aliases
	return nil
}

func (m *Model) updateAlias(aliases map[string]string, a api.AliasAction) error {
	free := func(name string) error {
		if err := api.CheckCollectionName(name); err != nil {
			return err
		}
		if _, ok := m.collections[name]; ok {
			return api.Errorf(api.KindExists, "Collection `%s` already exists!", name)
		}
		return nil
	}
	switch {
	case a.Create != nil:
		if _, ok := m.collections[a.Create.Collection]; !ok {
			return noCollection(a.Create.Collection)
		}
		if err := free(a.Create.Name); err != nil {
			return err
		}
		aliases[a.Create.Name] = a.Create.Collection
	case a.Rename != nil:
		target, ok := aliases[a.Rename.Old]
		if !ok {
			return api.Errorf(api.KindNotFound, "Alias %s does not exists!", a.Rename.Old)
		}
		if err := free(a.Rename.New); err != nil {
			return err
		}
		delete(aliases, a.Rename.Old)
		aliases[a.Rename.New] = target
	default:
		delete(aliases, a.Delete)
	}
	return nil
}

// Aliases returns all aliases, sorted by name.
func (m *Model) Aliases() []api.Alias {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]api.Alias, 0, len(m.aliases))
	for _, name := range slices.Sorted(maps.Keys(m.aliases)) {
		out = append(out, api.Alias{Name: name, Collection: m.aliases[name]})
	}
	return out
}

// ResolveAlias returns the collection that an alias stands for. It returns any other name
// unchanged.
func (m *Model) ResolveAlias(name string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if target, ok := m.aliases[name]; ok {
		return target
	}
	return name
}

// Write checks all operations, then applies them in order until one is refused. The operations
// before that one remain applied.
func (m *Model) Write(_ context.Context, name string, ops []api.Operation, o api.WriteOptions) ([]api.UpdateResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if first, ok := m.attempts[o.IdempotencyKey]; ok && o.IdempotencyKey != "" {
		if first.collection != name || !reflect.DeepEqual(first.ops, ops) {
			return nil, api.Errorf(api.KindInvalid, "Idempotency-Key %q was used with another request", o.IdempotencyKey)
		}
		return first.results, nil
	}
	c, err := m.find(name)
	if err != nil {
		return nil, err
	}
	for i := range ops {
		if err := c.check(&ops[i]); err != nil {
			return nil, err
		}
	}
	results := make([]api.UpdateResult, 0, len(ops))
	for i := range ops {
		m.operations++
		points := maps.Clone(c.points)
		if err := c.apply(points, &ops[i], m.operations); err != nil {
			return nil, err
		}
		c.points = points
		c.expire(m.now())
		results = append(results, api.UpdateResult{OperationID: m.operations})
	}
	if o.IdempotencyKey != "" {
		m.attempts[o.IdempotencyKey] = attempt{name, ops, results}
	}
	return results, nil
}

// check returns an error if an operation is invalid regardless of the points in the collection.
func (c *collection) check(op *api.Operation) error {
	if op.Filter != nil {
		if err := checkPaths(op.Filter); err != nil {
			return err
		}
	}
	for i, p := range op.Points {
		if op.Kind == api.OpUpdateVectors && len(p.Vectors) == 0 {
			return api.Errorf(api.KindUnprocessable, "points[%d].vector: must specify vectors to update for point", i)
		}
		if _, err := c.vectors(p.Vectors); err != nil {
			return err
		}
		if _, err := decodePayload(p.Payload); err != nil {
			return err
		}
	}
	if op.Kind == api.OpDeleteVectors {
		if len(op.Keys) == 0 {
			return api.Errorf(api.KindUnprocessable, "no vector names are given")
		}
		for _, name := range op.Keys {
			if _, err := c.kind(name); err != nil {
				return err
			}
		}
		return nil
	}
	if err := checkPaths(op.UpdateFilter); err != nil {
		return err
	}
	if op.Kind == api.OpUpsert || op.Kind == api.OpUpdateVectors || op.Kind == api.OpDelete {
		return nil
	}
	_, err := payloadChange(op)
	return err
}

// apply applies one operation to points.
func (c *collection) apply(points map[api.PointID]point, op *api.Operation, id uint64) error {
	switch op.Kind {
	case api.OpUpsert, api.OpUpdateVectors:
		return c.put(points, op, id)
	case api.OpDelete:
		ids, err := c.selected(points, op, false)
		for _, id := range ids {
			delete(points, id)
		}
		return err
	}
	ids, err := c.selected(points, op, true)
	if err != nil {
		return err
	}
	if op.Kind == api.OpDeleteVectors {
		for _, pointID := range ids {
			p := points[pointID]
			kept := maps.Clone(p.vectors)
			maps.DeleteFunc(kept, func(name string, _ api.Vector) bool { return slices.Contains(op.Keys, name) })
			if len(kept) < len(p.vectors) {
				p.vectors, p.version = kept, id
				points[pointID] = p
			}
		}
		return nil
	}
	change, err := payloadChange(op)
	if err != nil {
		return err
	}
	for _, pointID := range ids {
		p := points[pointID]
		p.version, p.payload = id, change(p.payload)
		points[pointID] = p
	}
	return nil
}

func (c *collection) put(points map[api.PointID]point, op *api.Operation, id uint64) error {
	if op.Kind == api.OpUpdateVectors {
		for _, p := range op.Points {
			if _, ok := points[p.ID]; !ok {
				return noPoint(p.ID)
			}
		}
	}
	last := map[api.PointID]int{}
	for i, p := range op.Points {
		last[p.ID] = i
	}
	for i, p := range op.Points {
		if op.Kind == api.OpUpsert && last[p.ID] != i {
			continue
		}
		vectors, err := c.vectors(p.Vectors)
		if err != nil {
			return err
		}
		old, exists := points[p.ID]
		switch {
		case exists && op.UpdateMode == api.WriteNew, !exists && op.UpdateMode == api.WriteExists,
			exists && op.UpdateFilter != nil && !matches(op.UpdateFilter, c.seen(p.ID, old)):
			continue
		}
		kept := point{version: id, vectors: vectors, expires: p.Expires}
		if op.Kind == api.OpUpdateVectors {
			kept = old
			kept.version, kept.vectors = id, maps.Clone(old.vectors)
			maps.Copy(kept.vectors, vectors)
		} else if kept.payload, err = decodePayload(p.Payload); err != nil {
			return err
		}
		points[p.ID] = kept
	}
	return nil
}

// kind returns the kind of the vectors with a name.
func (c *collection) kind(name string) (api.VectorKind, error) {
	if _, ok := c.config.Params.SparseVectors[name]; ok {
		return api.SparseVector, nil
	}
	v, ok := c.config.Params.Vectors[name]
	if !ok {
		return 0, api.NoVectorName(name)
	}
	if v.Multi != nil {
		return api.MultiVector, nil
	}
	return api.DenseVector, nil
}

// vectors checks the vectors of a client's point and returns them as the collection stores them.
func (c *collection) vectors(given api.Vectors) (map[string]api.Vector, error) {
	out := map[string]api.Vector{}
	for _, v := range given {
		if _, twice := out[v.Name]; twice {
			return nil, api.Errorf(api.KindInvalid, "vector name %q is given twice", v.Name)
		}
		kept, err := c.vector(v.Name, v.Vector)
		if err != nil {
			return nil, err
		}
		out[v.Name] = kept
	}
	return out, nil
}

// vector checks a client's vector and returns it as the collection stores it.
func (c *collection) vector(name string, v api.Vector) (api.Vector, error) {
	kind, err := c.kind(name)
	if err != nil {
		return v, err
	}
	v = v.Clone()
	size := c.config.Params.Vectors[name].Size
	if err := v.Check(name, kind, size); err != nil {
		return v, err
	}
	if kind != api.SparseVector && c.config.Params.Vectors[name].Distance == api.Cosine {
		for row := range slices.Chunk(v.Values, size) {
			api.Normalize(row)
		}
	}
	return v, nil
}

// selected returns the ids of the points that op selects. An id that does not exist is an error if
// mustExist is set, and is left out otherwise.
func (c *collection) selected(points map[api.PointID]point, op *api.Operation, mustExist bool) ([]api.PointID, error) {
	var out []api.PointID
	if op.Filter != nil {
		if err := checkPaths(op.Filter); err != nil {
			return nil, err
		}
		for id, p := range points {
			if matches(op.Filter, c.seen(id, p)) {
				out = append(out, id)
			}
		}
		return out, nil
	}
	for _, id := range op.IDs {
		if _, ok := points[id]; ok {
			out = append(out, id)
		} else if mustExist {
			return nil, noPoint(id)
		}
	}
	return out, nil
}

// payloadChange returns the function that applies op to a payload. The function does not change its
// argument.
func payloadChange(op *api.Operation) (func(map[string]any) map[string]any, error) {
	given, err := decodePayload(op.Payload)
	if err != nil {
		return nil, err
	}
	switch op.Kind {
	case api.OpSetPayload:
		if op.Key == "" {
			return func(p map[string]any) map[string]any { return merge(p, given) }, nil
		}
		path, err := parsePath(op.Key)
		if err != nil {
			return nil, err
		}
		return func(p map[string]any) map[string]any { return setAt(p, path, given) }, nil
	case api.OpOverwritePayload:
		return func(map[string]any) map[string]any { return given }, nil
	case api.OpDeletePayload:
		paths, err := parsePaths(op.Keys)
		if err != nil {
			return nil, err
		}
		return func(p map[string]any) map[string]any { return removeAll(p, paths) }, nil
	case api.OpClearPayload:
		return func(map[string]any) map[string]any { return nil }, nil
	}
	return nil, api.Errorf(api.KindInvalid, "operation of unknown kind %d", op.Kind)
}

// Retrieve returns the existing points among ids, in the order of ids.
func (m *Model) Retrieve(_ context.Context, name string, request api.RetrieveRequest) ([]api.Record, error) {
	ids, s := request.IDs, request.Select
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return nil, err
	}
	pick, err := c.picker(s)
	if err != nil {
		return nil, err
	}
	var out []api.Record
	for _, id := range ids {
		if p, ok := c.points[id]; ok {
			out = append(out, pick(id, p))
		}
	}
	return out, nil
}

// seen returns a point as filters see it.
func (c *collection) seen(id api.PointID, p point) subject {
	return subject{id: id, vectors: slices.Collect(maps.Keys(p.vectors)), payload: p.payload, collection: c}
}

// picker returns the function that builds a record from the selected parts of a point.
func (c *collection) picker(s api.Selection) (func(api.PointID, point) api.Record, error) {
	for _, name := range s.VectorNames {
		if _, err := c.kind(name); err != nil {
			return nil, err
		}
	}
	include, err := parsePaths(s.Include)
	if err != nil {
		return nil, err
	}
	exclude, err := parsePaths(s.Exclude)
	if err != nil {
		return nil, err
	}
	return func(id api.PointID, p point) api.Record {
		r := api.Record{ID: id, Version: p.version, Expires: p.expires}
		if s.Vectors {
			r.Vectors = api.Vectors{}
			for _, name := range slices.Sorted(maps.Keys(p.vectors)) {
				if len(s.VectorNames) == 0 || slices.Contains(s.VectorNames, name) {
					r.Vectors = append(r.Vectors, api.NamedVector{Name: name, Vector: p.vectors[name].Clone()})
				}
			}
		}
		if s.Payload && p.payload != nil {
			payload := p.payload
			if len(include) > 0 {
				payload = keepAll(payload, include)
			}
			r.Payload = encodePayload(removeAll(payload, exclude))
		}
		return r
	}, nil
}

// matching returns the ids of the matching points in ascending order.
func (c *collection) matching(f *api.Filter) []api.PointID {
	var out []api.PointID
	for id, p := range c.points {
		if matches(f, c.seen(id, p)) {
			out = append(out, id)
		}
	}
	slices.SortFunc(out, api.PointID.Compare)
	return out
}

// Scroll returns a page of the matching points, in the order of their ids or of a payload value.
func (m *Model) Scroll(_ context.Context, name string, r api.ScrollRequest) (api.ScrollPage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return api.ScrollPage{}, err
	}
	pick, err := c.picker(r.Select)
	if err != nil {
		return api.ScrollPage{}, err
	}
	if err := checkPaths(r.Filter); err != nil {
		return api.ScrollPage{}, err
	}
	var page api.ScrollPage
	if r.OrderBy != nil {
		if r.Offset != nil {
			return page, api.Errorf(api.KindInvalid, "offset with order_by")
		}
		found, err := c.inOrder(r.OrderBy, c.matching(r.Filter))
		for _, f := range cut(found, 0, r.Limit) {
			record := pick(f.id, c.points[f.id])
			record.Order = f.order
			page.Points = append(page.Points, record)
		}
		return page, err
	}
	for _, id := range c.matching(r.Filter) {
		if r.Offset != nil && id.Compare(*r.Offset) < 0 {
			continue
		}
		if len(page.Points) == r.Limit {
			page.Next = &id
			break
		}
		page.Points = append(page.Points, pick(id, c.points[id]))
	}
	return page, nil
}

// Count returns the number of matching points.
func (m *Model) Count(_ context.Context, name string, r api.CountRequest) (int, error) {
	f := r.Filter
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return 0, err
	}
	if err := checkPaths(f); err != nil {
		return 0, err
	}
	return len(c.matching(f)), nil
}

// HasMatch reports whether any point matches.
func (m *Model) HasMatch(ctx context.Context, name string, f *api.Filter) (bool, error) {
	n, err := m.Count(ctx, name, api.CountRequest{Filter: f})
	return n > 0, err
}

// SearchBatch runs the queries one after the other.
func (m *Model) SearchBatch(ctx context.Context, name string, queries []api.Query) ([][]api.Hit, error) {
	results := make([][]api.Hit, len(queries))
	for i, q := range queries {
		var err error
		results[i], err = m.Search(ctx, name, q)
		if q.Failure != nil && m.CollectionExists(name) {
			*q.Failure = api.QueryFailure{}
			err = q.Failure.Catch(err)
		}
		if err != nil {
			return nil, fmt.Errorf("searches[%d]: %w", i, err)
		}
	}
	return results, nil
}

// similarity compares a query's vector with a stored one. A larger value means that the vectors are
// nearer. overlap is false for sparse vectors without a common component.
func (c *collection) similarity(name string, query, stored *api.Vector) (value float64, overlap bool) {
	distance, size := c.distance(name), c.config.Params.Vectors[name].Size
	switch query.Kind {
	case api.SparseVector:
		return sparseScore(query, stored)
	case api.MultiVector:
		for row := range slices.Chunk(query.Values, size) {
			best := math.Inf(-1)
			for other := range slices.Chunk(stored.Values, size) {
				best = max(best, similarity(distance, row, other))
			}
			value += best
		}
		return value, true
	}
	return similarity(distance, query.Values, stored.Values), true
}

// shown converts a similarity to the score that clients see.
func shown(d api.Distance, similarity float64) float64 {
	switch d {
	case api.Euclid:
		return math.Sqrt(-similarity)
	case api.Manhattan:
		return -similarity
	}
	return similarity
}

// sparseScore returns the dot product of two sparse vectors.
func sparseScore(a, b *api.Vector) (sum float64, overlap bool) {
	for i, index := range a.Indices {
		if j := slices.Index(b.Indices, index); j >= 0 {
			sum, overlap = sum+float64(a.Values[i])*float64(b.Values[j]), true
		}
	}
	return sum, overlap
}

// similarity is the textbook formula of each distance, except that the Euclidean distance is
// squared. The distances are negated, so that a larger value always means that the vectors are
// nearer.
func similarity(d api.Distance, a, b []float32) (sum float64) {
	for i := range a {
		x, y := float64(a[i]), float64(b[i])
		switch d {
		case api.Euclid:
			sum -= (x - y) * (x - y)
		case api.Manhattan:
			sum -= math.Abs(x - y)
		default:
			sum += x * y
		}
	}
	return sum
}

// Ready returns nil: a model is always ready.
func (m *Model) Ready() error { return nil }

// checkPaths returns an error if a payload path in f cannot be read.
func checkPaths(f *api.Filter) error {
	if f == nil {
		return nil
	}
	lists := [][]api.Condition{f.Must, f.Should, f.MustNot}
	if f.MinShould != nil {
		lists = append(lists, f.MinShould.Conditions)
	}
	for _, list := range lists {
		for _, c := range list {
			if err := checkPaths(c.Filter); err != nil {
				return err
			}
			path := c.IsEmpty + c.IsNull // at most one of them is set
			switch {
			case c.Field != nil:
				path = c.Field.Key
			case c.Nested != nil:
				path = c.Nested.Key
				if err := checkPaths(c.Nested.Filter); err != nil {
					return err
				}
			}
			if path == "" {
				continue
			}
			if _, err := parsePath(path); err != nil {
				return err
			}
		}
	}
	return nil
}
