package rest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// collectionJSON is the body of PUT /collections/{name}.
type collectionJSON struct {
	Vectors       vectorsParamsJSON `json:"vectors"`
	SparseVectors sparseJSON        `json:"sparse_vectors,omitempty"`
	collectionParamsJSON
	ShardingMethod string                         `json:"sharding_method,omitempty"`
	HNSW           *hnswJSON                      `json:"hnsw_config,omitempty"`
	Optimizers     *optimizersJSON                `json:"optimizers_config,omitempty"`
	Quantization   jsontext.Value                 `json:"quantization_config,omitempty"`
	StrictMode     *api.StrictMode                `json:"strict_mode_config,omitempty"`
	Metadata       jsontext.Value                 `json:"metadata,omitempty"`
	InitFrom       notOffered                     `json:"init_from,omitzero"`
	WAL            *walJSON                       `json:"wal_config,omitempty"`
	Models         map[string]api.CollectionModel `json:"models,omitempty"`            // not in Qdrant's API
	MemoryTTL      int64                          `json:"memory_ttl_seconds,omitzero"` // neither

	RescoringStrategy string `json:"rescoring_strategy,omitempty"`
	// Qdrant also accepts these names.
	OptimizersAlias   *optimizersJSON `json:"optimizer_config,omitempty"`
	QuantizationAlias jsontext.Value  `json:"quantization,omitempty"`
}

// The fields of these types are pointers, so that the function replace can tell which settings were
// given, and copies only those. The fields have the same JSON names as in package api's
// configuration.

type collectionParamsJSON struct {
	ShardNumber            *countJSON `json:"shard_number,omitempty"`
	ReplicationFactor      *countJSON `json:"replication_factor,omitempty"`
	WriteConsistencyFactor *countJSON `json:"write_consistency_factor,omitempty"`
	OnDiskPayload          *bool      `json:"on_disk_payload,omitempty"`
	api.ParamsHints
}

// hnswJSON holds the settings of the HNSW graph. ef_search, recall_target and max_layers are not in
// Qdrant's API.
type hnswJSON struct {
	M                  *countJSON    `json:"m"`
	PayloadM           *countJSON    `json:"payload_m,omitempty"`
	EfConstruct        *countJSON    `json:"ef_construct"`
	EfSearch           *countJSON    `json:"ef_search"`
	RecallTarget       *float64      `json:"recall_target"`
	MaxLayers          *countJSON    `json:"max_layers"`
	FullScanThreshold  *countJSON    `json:"full_scan_threshold"`
	MaxIndexingThreads *countJSON    `json:"max_indexing_threads"`
	OnDisk             *bool         `json:"on_disk"`
	Memory             api.Residency `json:"memory,omitempty"`
	InlineStorage      *bool         `json:"inline_storage,omitempty"`
	IndexingAlgorithm  string        `json:"indexing_algorithm,omitempty"`
	IndexingEffort     string        `json:"indexing_effort,omitempty"`
}

// optimizersJSON holds the settings of background work.
type optimizersJSON struct {
	DeletedThreshold       *shareJSON  `json:"deleted_threshold,omitempty"`
	VacuumMinVectorNumber  *countJSON  `json:"vacuum_min_vector_number,omitempty"`
	DefaultSegmentNumber   *countJSON  `json:"default_segment_number,omitempty"`
	MaxSegmentSize         *countJSON  `json:"max_segment_size,omitempty"`
	MemmapThreshold        *countJSON  `json:"memmap_threshold,omitempty"`
	IndexingThreshold      *countJSON  `json:"indexing_threshold,omitempty"`
	FlushIntervalSec       *countJSON  `json:"flush_interval_sec,omitempty"`
	MaxOptimizationThreads threadsJSON `json:"max_optimization_threads,omitzero"`
	PreventUnoptimized     *bool       `json:"prevent_unoptimized,omitempty"`
}

type walJSON struct {
	CapacityMB    *countJSON `json:"wal_capacity_mb"`
	SegmentsAhead *countJSON `json:"wal_segments_ahead"`
	RetainClosed  *countJSON `json:"wal_retain_closed,omitempty"`
}

// settings returns the given settings as JSON, or nil for a nil argument.
func settings[T any](of *T) (json.RawMessage, error) {
	if of == nil {
		return nil, nil
	}
	return jsonv2.Marshal(of, jsonv2.OmitZeroStructFields(true))
}

// replace copies the given settings into config and leaves the others unchanged.
func replace[T any](config any, by *T) error {
	given, err := settings(by)
	if err != nil || given == nil {
		return err
	}
	return json.Unmarshal(given, config)
}

// countJSON is an integer from 0 to 2^40.
type countJSON uint64

func (c *countJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	err := jsonv2.UnmarshalDecode(d, (*uint64)(c))
	if err == nil && *c > 1<<40 {
		err = invalid(*c, "at most 1099511627776")
	}
	return err
}

// number returns the integer, or nil if it is not given.
func (c *countJSON) number() *int {
	if c == nil {
		return nil
	}
	return new(int(*c))
}

// shareJSON is a number from 0 to 1.
type shareJSON float64

func (s *shareJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	err := jsonv2.UnmarshalDecode(d, (*float64)(s))
	if err == nil && (*s < 0 || *s > 1) {
		err = invalid(*s, "from 0 to 1")
	}
	return err
}

// threadsJSON is a number of threads as JSON. "auto" becomes null, which removes an earlier number.
type threadsJSON string

func (t *threadsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*t = ""
	var given any
	if err := jsonv2.UnmarshalDecode(d, &given); err != nil || given == nil {
		return err
	}
	if given == "auto" {
		*t = "null"
		return nil
	}
	n, ok := given.(float64)
	switch {
	case !ok:
		return invalid(api.Excerpt(fmt.Append(nil, given)), `a number or "auto"`)
	case n < 0 || n > 1024 || n != float64(int(n)):
		return invalid(n, "an integer from 0 to 1024")
	}
	*t = threadsJSON(strconv.Itoa(int(n)))
	return nil
}

func (t threadsJSON) MarshalJSON() ([]byte, error) { return []byte(t), nil }

// ReadCollection reads the body of PUT /collections/{name}. Settings that are not given keep their
// defaults.
func ReadCollection(body []byte) (api.CollectionConfig, error) {
	var b collectionJSON
	if err := decode(body, &b); err != nil {
		return api.CollectionConfig{}, err
	}
	c, err := b.config()
	if err == nil {
		err = c.Validate()
	}
	return c, err
}

func (b *collectionJSON) config() (c api.CollectionConfig, err error) {
	c = api.DefaultCollectionConfig(0, 0)
	if b.ShardingMethod != "auto" {
		c.Params.ShardingMethod = b.ShardingMethod
	}
	c.Params.Vectors, c.StrictMode = b.Vectors.params, b.StrictMode
	if c.Params.SparseVectors, err = b.SparseVectors.params(); err != nil {
		return c, err
	}
	if err := errors.Join(replace(&c.Params, &b.collectionParamsJSON), replace(&c.HNSW, b.HNSW),
		replace(&c.Optimizer, cmp.Or(b.Optimizers, b.OptimizersAlias)), replace(&c.WAL, b.WAL)); err != nil {
		return c, err
	}
	if err := c.SetModels(b.Models); err != nil {
		return c, err
	}
	c.Params.Distributed = b.ReplicationFactor != nil
	c.RescoringStrategy, c.MemoryTTLSeconds = b.RescoringStrategy, b.MemoryTTL
	if !given(b.Quantization) {
		b.Quantization = b.QuantizationAlias
	}
	if c.Quantization, err = quantizationOf(b.Quantization); err != nil {
		return c, err
	}
	c.Metadata, err = metadataOf(b.Metadata)
	return c, err
}

// MarshalCollection returns the body of PUT /collections/{name}. A body with a replication factor
// creates a distributed collection. So MarshalCollection includes the factor only if c is
// distributed or has more than one replica.
func MarshalCollection(c *api.CollectionConfig) ([]byte, error) {
	plain := *c
	_ = plain.SetModels(nil) // cannot fail without models
	b := collectionJSON{
		Vectors:           vectorsParamsJSON{plain.Params.Vectors},
		Models:            c.Models(),
		ShardingMethod:    c.Params.ShardingMethod,
		Quantization:      jsontext.Value(c.Quantization),
		StrictMode:        c.StrictMode,
		RescoringStrategy: c.RescoringStrategy,
		MemoryTTL:         c.MemoryTTLSeconds,
		Metadata:          jsontext.Value(c.Metadata)}
	if err := errors.Join(convert(&b.SparseVectors, c.Params.SparseVectors), convert(&b.collectionParamsJSON, c.Params),
		convert(&b.HNSW, c.HNSW), convert(&b.Optimizers, c.Optimizer), convert(&b.WAL, c.WAL)); err != nil {
		return nil, err
	}
	if !c.Params.Distributed && c.Params.ReplicationFactor == 1 {
		b.ReplicationFactor = nil
	}
	return Marshal(&b)
}

// convert copies a value to another type with the same JSON.
func convert(to, from any) error {
	b, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return jsonv2.Unmarshal(b, to)
}

// ReadCollectionUpdate reads the body of PATCH /collections/{name}. Settings that determine the
// format of stored data cannot change.
func ReadCollectionUpdate(body []byte) (u api.CollectionUpdate, err error) {
	var b struct {
		Vectors map[string]struct {
			HNSW         *hnswJSON      `json:"hnsw_config"`
			Quantization jsontext.Value `json:"quantization_config"`
			OnDisk       *bool          `json:"on_disk"`
			Memory       api.Residency  `json:"memory"`
			Size         int            `json:"size"`
			Distance     *api.Distance  `json:"distance"`
			Datatype     string         `json:"datatype"`
		} `json:"vectors"`
		SparseVectors sparseJSON           `json:"sparse_vectors"`
		HNSW          *hnswJSON            `json:"hnsw_config"`
		Optimizers    *optimizersJSON      `json:"optimizers_config"`
		Quantization  jsontext.Value       `json:"quantization_config"`
		StrictMode    *api.StrictMode      `json:"strict_mode_config"`
		Metadata      jsontext.Value       `json:"metadata"`
		Params        collectionParamsJSON `json:"params"`
		MemoryTTL     *int64               `json:"memory_ttl_seconds"`

		RescoringStrategy string          `json:"rescoring_strategy"`
		OptimizersAlias   *optimizersJSON `json:"optimizer_config"`
	}
	if err := decode(body, &b); err != nil {
		return u, err
	}
	if b.Params.ShardNumber != nil {
		return u, api.Errorf(api.KindUnsupported, "params.shard_number: only resharding changes it")
	}
	for name, v := range b.Vectors {
		if u.Vectors == nil {
			u.Vectors = map[string]api.VectorUpdate{}
		}
		var errs [2]error
		changed := api.VectorUpdate{OnDisk: v.OnDisk, Memory: v.Memory, Size: v.Size, Distance: v.Distance, Datatype: v.Datatype}
		changed.HNSW, errs[0] = v.HNSW.update(vectorField(name) + ".hnsw_config")
		changed.Quantization, errs[1] = quantizationOf(v.Quantization)
		if err := cmp.Or(errs[:]...); err != nil {
			return u, err
		}
		u.Vectors[name] = changed
	}
	var errs [6]error
	u.HNSW, errs[0] = b.HNSW.update("hnsw_config")
	u.SparseVectors, errs[1] = b.SparseVectors.params()
	u.Optimizer, errs[2] = settings(cmp.Or(b.Optimizers, b.OptimizersAlias))
	u.StrictMode, errs[3] = settings(b.StrictMode)
	u.Quantization, errs[4] = quantizationOf(b.Quantization)
	u.Metadata, errs[5] = metadataOf(b.Metadata)
	u.OnDiskPayload, u.ParamsHints, u.RescoringStrategy = b.Params.OnDiskPayload, b.Params.ParamsHints, b.RescoringStrategy
	u.MemoryTTLSeconds = b.MemoryTTL
	u.ReplicationFactor, u.WriteConsistencyFactor = b.Params.ReplicationFactor.number(), b.Params.WriteConsistencyFactor.number()
	return u, cmp.Or(errs[:]...)
}

// CollectionUpdateOf returns the body that ReadCollectionUpdate reads.
func CollectionUpdateOf(u *api.CollectionUpdate) any {
	type vectors struct {
		HNSW         json.RawMessage `json:"hnsw_config,omitempty"`
		Quantization json.RawMessage `json:"quantization_config,omitempty"`
		OnDisk       *bool           `json:"on_disk,omitzero"`
		Memory       api.Residency   `json:"memory,omitzero"`
		Size         int             `json:"size,omitzero"`
		Distance     *api.Distance   `json:"distance,omitzero"`
		Datatype     string          `json:"datatype,omitzero"`
	}
	type params struct {
		ReplicationFactor      *int  `json:"replication_factor,omitzero"`
		WriteConsistencyFactor *int  `json:"write_consistency_factor,omitzero"`
		OnDiskPayload          *bool `json:"on_disk_payload,omitzero"`
		api.ParamsHints
	}
	changed := map[string]vectors{}
	for name, v := range u.Vectors {
		changed[name] = vectors(v)
	}
	return struct {
		Vectors           map[string]vectors          `json:"vectors,omitempty"`
		SparseVectors     map[string]api.SparseParams `json:"sparse_vectors,omitempty"`
		HNSW              json.RawMessage             `json:"hnsw_config,omitempty"`
		Optimizers        json.RawMessage             `json:"optimizers_config,omitempty"`
		Quantization      json.RawMessage             `json:"quantization_config,omitempty"`
		StrictMode        json.RawMessage             `json:"strict_mode_config,omitempty"`
		Metadata          json.RawMessage             `json:"metadata,omitempty"`
		RescoringStrategy string                      `json:"rescoring_strategy,omitzero"`
		MemoryTTL         *int64                      `json:"memory_ttl_seconds,omitzero"`
		Params            params                      `json:"params"`
	}{changed, u.SparseVectors, u.HNSW, u.Optimizer, u.Quantization, u.StrictMode, u.Metadata, u.RescoringStrategy,
		u.MemoryTTLSeconds, params{u.ReplicationFactor, u.WriteConsistencyFactor, u.OnDiskPayload, u.ParamsHints}}
}

// update returns the settings of the graph that change.
func (h *hnswJSON) update(field string) (json.RawMessage, error) {
	if h != nil && h.MaxLayers != nil {
		return nil, api.Errorf(api.KindUnsupported, "%s: max_layers of an existing collection cannot change", field)
	}
	return settings(h)
}

// quantizationOf checks a quantization_config and returns it as compact JSON, or nil if it is not
// given.
func quantizationOf(raw jsontext.Value) (json.RawMessage, error) {
	if !given(raw) {
		return nil, nil
	}
	if string(raw) == api.QuantizationDisabled {
		return json.RawMessage(raw.Clone()), nil
	}
	compact, err := rawObject(raw, "quantization_config")
	if err != nil {
		return nil, err
	}
	_, err = api.ParseQuantization(compact)
	return compact, err
}

func metadataOf(raw jsontext.Value) (json.RawMessage, error) {
	if !given(raw) {
		return nil, nil
	}
	return rawObject(raw, "metadata")
}

// vectorsParamsJSON describes the vectors of a new collection. In JSON, it is one description, or
// an object that maps names to descriptions.
type vectorsParamsJSON struct{ params api.VectorsParams }

func (v *vectorsParamsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*v = vectorsParamsJSON{}
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	switch raw.Kind() {
	case 'n':
		return nil
	case '{':
	default:
		return api.Errorf(api.KindInvalid, "expected an object, got %s", api.Excerpt(raw))
	}
	var object map[string]jsontext.Value
	if err := decodeInner(raw, &object); err != nil {
		return err
	}
	v.params = api.VectorsParams{}
	named := map[string]jsontext.Value{"": raw}
	size, bare := object["size"]
	if _, ok := object["distance"]; ok && !bare {
		return missing("vectors.size")
	}
	if !bare || size.Kind() == '{' {
		named = object
	}
	for _, name := range slices.Sorted(maps.Keys(named)) {
		if v.params[name], err = vectorParams(named[name], vectorField(name)); err != nil {
			return err
		}
	}
	return nil
}

func (v vectorsParamsJSON) MarshalJSON() ([]byte, error) { return v.params.MarshalJSON() }

// vectorField returns the path of a vector's settings in the body.
func vectorField(name string) string {
	if name == "" {
		return "vectors"
	}
	return "vectors." + api.Excerpt(name)
}

func vectorParams(raw jsontext.Value, field string) (out api.VectorParams, err error) {
	var p struct {
		Size         *countJSON       `json:"size"`
		Distance     *api.Distance    `json:"distance"`
		OnDisk       *bool            `json:"on_disk"`
		Memory       api.Residency    `json:"memory"`
		HNSW         *hnswJSON        `json:"hnsw_config"`
		Quantization jsontext.Value   `json:"quantization_config"`
		Datatype     string           `json:"datatype"`
		Multi        *api.MultiParams `json:"multivector_config"`
	}
	if err := decodeInner(raw, &p); err != nil {
		return out, err
	}
	if p.Size == nil {
		return out, missing(field + ".size")
	}
	if p.Distance == nil {
		return out, missing(field + ".distance")
	}
	out = api.VectorParams{Size: int(*p.Size), Distance: *p.Distance, OnDisk: p.OnDisk, Memory: p.Memory,
		Datatype: p.Datatype, Multi: p.Multi}
	if out.Quantization, err = quantizationOf(p.Quantization); err != nil {
		return out, err
	}
	out.HNSW, err = settings(p.HNSW)
	return out, err
}

// sparseJSON describes the sparse vectors of a collection by name. The settings of a name may be
// null.
type sparseJSON map[string]*struct {
	Index    *sparseIndexJSON `json:"index,omitempty"`
	Modifier string           `json:"modifier,omitempty"`
}

type sparseIndexJSON struct {
	FullScanThreshold *countJSON    `json:"full_scan_threshold,omitempty"`
	OnDisk            *bool         `json:"on_disk,omitempty"`
	Memory            api.Residency `json:"memory,omitempty"`
	Datatype          string        `json:"datatype,omitempty"`
}

func (s sparseJSON) params() (map[string]api.SparseParams, error) {
	if len(s) == 0 {
		return nil, nil
	}
	out := map[string]api.SparseParams{}
	for name, of := range s {
		var p api.SparseParams
		if of != nil {
			p.Modifier = of.Modifier
			var err error
			if p.Index, err = settings(of.Index); err != nil {
				return nil, err
			}
		}
		out[name] = p
	}
	return out, nil
}

type newSparseJSON struct {
	Modifier string `json:"modifier,omitzero"`
	Datatype string `json:"datatype,omitzero"`
}

// NewVectorsOf returns the body that ReadNewVectors reads. It has no settings of a sparse index but
// the datatype.
func NewVectorsOf(v api.NewVectors) (body any, err error) {
	b := struct {
		Dense  *api.VectorParams `json:"dense,omitzero"`
		Sparse *newSparseJSON    `json:"sparse,omitzero"`
	}{Dense: v.Dense}
	if v.Sparse != nil {
		b.Sparse = &newSparseJSON{Modifier: v.Sparse.Modifier}
		if len(v.Sparse.Index) > 0 {
			err = decode(v.Sparse.Index, b.Sparse, jsonv2.RejectUnknownMembers(true))
		}
	}
	return b, err
}

// ReadNewVectors reads the body of PUT /collections/{name}/vectors/{vector}.
func ReadNewVectors(body []byte) (v api.NewVectors, err error) {
	var b struct {
		Dense  jsontext.Value `json:"dense"`
		Sparse *newSparseJSON `json:"sparse"`
	}
	if err := decode(body, &b); err != nil {
		return v, err
	}
	if given(b.Dense) {
		dense, err := vectorParams(b.Dense, "dense")
		if err != nil {
			return v, err
		}
		v.Dense = &dense
	}
	if b.Sparse != nil {
		v.Sparse = &api.SparseParams{Modifier: b.Sparse.Modifier}
		if b.Sparse.Datatype != "" {
			if v.Sparse.Index, err = settings(&sparseIndexJSON{Datatype: b.Sparse.Datatype}); err != nil {
				return v, err
			}
		}
	}
	if v.Dense == nil && v.Sparse == nil {
		return v, missing("dense")
	}
	return v, nil
}

// FieldIndex is a payload index to create.
type FieldIndex struct {
	Name   string
	Schema api.FieldSchema
}

// FieldIndexOf returns the body that ReadFieldIndex reads.
func FieldIndexOf(name string, schema api.FieldSchema) any {
	if len(schema.Params) > 0 {
		return map[string]any{"field_name": name, "field_schema": schema.Params}
	}
	return map[string]any{"field_name": name, "field_schema": schema.Type}
}

// ReadFieldIndex reads the body of PUT /collections/{name}/index.
func ReadFieldIndex(body []byte) (index FieldIndex, err error) {
	var b struct {
		Name   *string        `json:"field_name"`
		Schema jsontext.Value `json:"field_schema"`
	}
	if err := decode(body, &b); err != nil {
		return index, err
	}
	switch {
	case b.Name == nil:
		return index, missing("field_name")
	case !given(b.Schema):
		return index, missing("field_schema")
	}
	index.Name = *b.Name
	if err := api.CheckFieldName(index.Name); err != nil {
		return index, err
	}
	index.Schema, err = api.ParseFieldSchema(b.Schema)
	return index, err
}

// infoJSON is the response to GET /collections/{name}.
type infoJSON struct {
	Status          api.CollectionStatus           `json:"status"`
	OptimizerStatus any                            `json:"optimizer_status"`
	Points          int                            `json:"points_count"`
	Indexed         int                            `json:"indexed_vectors_count"`
	Segments        int                            `json:"segments_count"` // vectord has no segments and reports its shards
	Config          api.CollectionConfig           `json:"config"`
	Fields          map[string]api.FieldInfo       `json:"payload_schema"`
	Warnings        []warningJSON                  `json:"warnings,omitempty"`
	UpdateQueue     updateQueueJSON                `json:"update_queue"`
	Created         api.Timestamp                  `json:"created_at,omitzero"`
	RequestHints    []string                       `json:"request_hints"`            // not in Qdrant's API
	Recall          recallJSON                     `json:"recall,omitempty"`         // not in Qdrant's API
	Models          map[string]api.CollectionModel `json:"models,omitempty"`         // not in Qdrant's API
	PendingWrites   []api.PendingWrite             `json:"pending_writes,omitempty"` // not in Qdrant's API
	ModelChange     *api.ModelChangeProgress       `json:"model_change,omitempty"`   // not in Qdrant's API
	Embedding       *api.EmbeddingProgress         `json:"embedding,omitempty"`      // not in Qdrant's API
}

// requestHints are the fields and parameters of Qdrant's requests that the server accepts although
// they have no effect. They are the same for all collections, so they are no warning.
var requestHints = []string{"ordering", "params.acorn", "count.exact", "facet.exact", "snapshot.priority",
	"move_shard.method", "replicate_shard.method", "replicate_shard.from_peer_id"}

// updateQueueJSON counts the writes that were accepted and have not reached all their points yet.
type updateQueueJSON struct {
	Length int `json:"length"`
}

type warningJSON struct {
	Message string `json:"message"`
}

func infoOf(info api.CollectionInfo) infoJSON {
	out := infoJSON{Status: info.Status, OptimizerStatus: OptimizerStatus(info.Problem), Points: info.Points, Indexed: info.IndexedVectors,
		Segments: len(info.ShardPoints), Config: ShownConfig(info.Config), Fields: info.Fields, Recall: info.Recall,
		Models: info.Models, PendingWrites: info.PendingWrites, ModelChange: info.ModelChange, Embedding: info.Embedding,
		UpdateQueue: updateQueueJSON{len(info.PendingWrites)}, Created: info.Created, RequestHints: requestHints}
	for _, text := range Warnings(&info) {
		out.Warnings = append(out.Warnings, warningJSON{text})
	}
	return out
}

func (i *infoJSON) info() (api.CollectionInfo, error) {
	out := api.CollectionInfo{Status: i.Status, Points: i.Points, IndexedVectors: i.Indexed, Config: i.Config, Created: i.Created,
		Fields: i.Fields, Recall: i.Recall, Models: i.Models, PendingWrites: i.PendingWrites, ModelChange: i.ModelChange,
		Embedding: i.Embedding}
	if status, ok := i.OptimizerStatus.(map[string]any); ok {
		out.Problem, _ = status["error"].(string)
	}
	replaceQuantizations(&out.Config, "null", api.QuantizationDisabled) // see ShownConfig
	return out, nil
}

// OptimizerStatus returns the state of background work in the form of Qdrant's API. problem is
// empty if there is no problem.
func OptimizerStatus(problem string) any {
	if problem == "" {
		return "ok"
	}
	return map[string]string{"error": problem}
}

// ShownConfig returns a configuration as Qdrant's API would show it. vectord's default
// quantization appears as scalar int8, and disabled quantization as null.
func ShownConfig(c api.CollectionConfig) api.CollectionConfig {
	if len(c.Quantization) == 0 || string(c.Quantization) == "null" {
		c.Quantization = json.RawMessage(`{"scalar":{"type":"int8"}}`)
	}
	replaceQuantizations(&c, api.QuantizationDisabled, "null")
	return c
}

// replaceQuantizations replaces one value of quantization_config by another, in the collection and
// in a copy of its vectors.
func replaceQuantizations(c *api.CollectionConfig, from, to string) {
	if string(c.Quantization) == from {
		c.Quantization = json.RawMessage(to)
	}
	c.Params.Vectors = maps.Clone(c.Params.Vectors)
	for name, v := range c.Params.Vectors {
		if string(v.Quantization) == from {
			v.Quantization = json.RawMessage(to)
			c.Params.Vectors[name] = v
		}
	}
}

// recallJSON has a recall state for each vector name. If a collection has only the default vectors,
// the JSON is their state itself, without a name.
type recallJSON map[string]api.RecallState

func (r recallJSON) MarshalJSON() ([]byte, error) {
	if unnamed, ok := r[""]; ok && len(r) == 1 {
		return json.Marshal(unnamed)
	}
	return json.Marshal(map[string]api.RecallState(r))
}

func (r *recallJSON) UnmarshalJSON(b []byte) error {
	var states map[string]json.RawMessage
	if err := json.Unmarshal(b, &states); err != nil {
		return err
	}
	if ef := states["ef"]; len(ef) > 0 && ef[0] != '{' { // a number, not the state of vectors called ef
		states = map[string]json.RawMessage{"": b}
	}
	return convert((*map[string]api.RecallState)(r), states)
}
