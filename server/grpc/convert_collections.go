package grpcserver

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// configOf decodes the configuration of a new collection. Settings that are not given keep their
// defaults.
func configOf(m *qdrant.CreateCollection) (api.CollectionConfig, error) {
	c := api.DefaultCollectionConfig(0, 0)
	if m.GetShardingMethod() == qdrant.ShardingMethod_Custom {
		c.Params.ShardingMethod = api.ShardingCustom
	}
	for _, n := range []struct {
		given *uint32
		into  *int
	}{
		{m.ShardNumber, &c.Params.ShardNumber},
		{m.ReplicationFactor, &c.Params.ReplicationFactor},
		{m.WriteConsistencyFactor, &c.Params.WriteConsistencyFactor},
	} {
		if n.given != nil {
			*n.into = number(uint64(*n.given))
		}
	}
	c.Params.Distributed = m.ReplicationFactor != nil
	if m.OnDiskPayload != nil {
		c.Params.OnDiskPayload = *m.OnDiskPayload
	}
	more, err := newer[newerCreateCollection](m)
	if err != nil {
		return c, err
	}
	c.Params.Payload.Memory, c.Params.IDTracker = memoryOf(m.GetPayload().GetMemory()), more.IDTracker.params()
	if c.RescoringStrategy, err = more.Rescoring.name(); err != nil {
		return c, err
	}
	if c.Params.Vectors, err = vectorsParamsOf(m.GetVectorsConfig()); err != nil {
		return c, err
	}
	if c.Params.SparseVectors, err = sparseParamsOf(m.GetSparseVectorsConfig()); err != nil {
		return c, err
	}
	raw, err := settings(m.GetHnswConfig(), nil)
	if err := merge("hnsw_config", raw, err, &c.HNSW); err != nil {
		return c, err
	}
	raw, err = settings(m.GetWalConfig(), nil)
	if err := merge("wal_config", raw, err, &c.WAL); err != nil {
		return c, err
	}
	raw, err = optimizerSettings(m.GetOptimizersConfig())
	if err := merge("optimizers_config", raw, err, &c.Optimizer); err != nil {
		return c, err
	}
	raw, err = strictSettings(m.GetStrictModeConfig())
	if err := merge("strict_mode_config", raw, err, &c.StrictMode); err != nil {
		return c, err
	}
	if c.Quantization, err = quantizationOf(m.GetQuantizationConfig()); err != nil {
		return c, err
	}
	if c.Metadata, err = payloadJSON("metadata", m.GetMetadata()); err != nil {
		return c, err
	}
	return c, c.Validate()
}

// params returns the settings of a message, which may be nil.
func (m *idTrackerMessage) params() api.StorageParams {
	if m == nil || m.Memory == nil {
		return api.StorageParams{}
	}
	return api.StorageParams{Memory: memoryOf(*m.Memory)}
}

// name returns the JSON name of a strategy, or "" for nil.
func (e *rescoringStrategy) name() (string, error) {
	if e == nil {
		return "", nil
	}
	name, err := e.MarshalText()
	return string(name), err
}

func vectorsParamsOf(m *qdrant.VectorsConfig) (api.VectorsParams, error) {
	named := m.GetParamsMap().GetMap()
	if one := m.GetParams(); one != nil {
		named = map[string]*qdrant.VectorParams{"": one}
	}
	if len(named) == 0 {
		return nil, nil
	}
	out := api.VectorsParams{}
	for name, p := range named {
		v := api.VectorParams{Size: number(p.GetSize()), OnDisk: p.OnDisk, Memory: memoryOf(p.GetMemory())}
		if text, ok := distances.of(p.GetDistance()); ok { // otherwise Validate reports that it is missing
			v.Distance, _ = api.ParseDistance(text)
		}
		v.Datatype, _ = datatypes.of(p.GetDatatype())
		if p.GetMultivectorConfig() != nil {
			v.Multi = &api.MultiParams{Comparator: api.MaxSim}
		}
		var err error
		if v.HNSW, err = settings(p.GetHnswConfig(), nil); err != nil {
			return nil, err
		}
		if v.Quantization, err = quantizationOf(p.GetQuantizationConfig()); err != nil {
			return nil, err
		}
		out[name] = v
	}
	return out, nil
}

func sparseParamsOf(m *qdrant.SparseVectorConfig) (map[string]api.SparseParams, error) {
	if len(m.GetMap()) == 0 {
		return nil, nil
	}
	out := map[string]api.SparseParams{}
	for name, p := range m.GetMap() {
		var s api.SparseParams
		if p.Modifier != nil {
			s.Modifier, _ = modifiers.of(p.GetModifier())
		}
		var err error
		if s.Index, err = settings(p.GetIndex(), nil); err != nil {
			return nil, err
		}
		out[name] = s
	}
	return out, nil
}

// newVectorsOf decodes the parameters of a new vector name.
func newVectorsOf(m *qdrant.CreateVectorNameRequest) (api.NewVectors, error) {
	if d := m.GetDenseConfig(); d != nil {
		all, err := vectorsParamsOf(qdrant.NewVectorsConfig(&qdrant.VectorParams{Size: d.GetSize(),
			Distance: d.GetDistance(), MultivectorConfig: d.GetMultivectorConfig(), Datatype: d.Datatype}))
		return api.NewVectors{Dense: new(all[""])}, err
	}
	s := m.GetSparseConfig()
	if s == nil {
		return api.NewVectors{}, missing("dense_config")
	}
	params := &qdrant.SparseVectorParams{Modifier: s.Modifier}
	if s.Datatype != nil {
		params.Index = &qdrant.SparseIndexConfig{Datatype: s.Datatype}
	}
	all, err := sparseParamsOf(qdrant.NewSparseVectorsConfig(map[string]*qdrant.SparseVectorParams{"": params}))
	return api.NewVectors{Sparse: new(all[""])}, err
}

// strictSettings returns the strict mode's limits as JSON. In the message, the limits by vector
// name are nested one level deeper than in the JSON.
func strictSettings(m *qdrant.StrictModeConfig) (json.RawMessage, error) {
	apart := values{"multivector_config": nil, "sparse_config": nil}
	if multi := m.GetMultivectorConfig(); multi != nil {
		apart["multivector_config"] = multi.GetMultivectorConfig()
	}
	if sparse := m.GetSparseConfig(); sparse != nil {
		apart["sparse_config"] = sparse.GetSparseConfig()
	}
	return settings(m, apart)
}

// strictMode is the inverse of strictSettings.
func strictMode(s *api.StrictMode) (*qdrant.StrictModeConfig, error) {
	apart := values{"multivector_config": nil, "sparse_config": nil}
	if s.Multivector != nil {
		apart["multivector_config"] = values{"multivector_config": s.Multivector}
	}
	if s.Sparse != nil {
		apart["sparse_config"] = values{"sparse_config": s.Sparse}
	}
	return told[qdrant.StrictModeConfig](s, apart)
}

// optimizerSettings returns the settings of background work as JSON. An automatic number of threads
// is null.
func optimizerSettings(m *qdrant.OptimizersConfigDiff) (json.RawMessage, error) {
	if m == nil {
		return nil, nil
	}
	if t := m.DeletedThreshold; t != nil && !(*t >= 0 && *t <= 1) {
		return nil, outOfRange("optimizers_config.deleted_threshold", *t, "from 0 to 1")
	}
	apart := values{"max_optimization_threads": nil, "deprecated_max_optimization_threads": nil}
	if _, auto := m.GetMaxOptimizationThreads().GetVariant().(*qdrant.MaxOptimizationThreads_Setting_); auto {
		apart["max_optimization_threads"] = json.RawMessage("null")
	}
	threads := m.DeprecatedMaxOptimizationThreads
	if v, ok := m.GetMaxOptimizationThreads().GetVariant().(*qdrant.MaxOptimizationThreads_Value); ok {
		threads = &v.Value
	}
	if threads != nil {
		const threadsMax = 1024
		if *threads > threadsMax {
			return nil, outOfRange("optimizers_config.max_optimization_threads", *threads, "from 0 to 1024")
		}
		apart["max_optimization_threads"] = *threads
	}
	return settings(m, apart)
}

// quantizationFields are the fields that the messages for creating and for changing a quantization
// share.
type quantizationFields interface {
	comparable
	GetScalar() *qdrant.ScalarQuantization
	GetProduct() *qdrant.ProductQuantization
	GetBinary() *qdrant.BinaryQuantization
	GetTurboquant() *qdrant.TurboQuantization
}

// quantizationOf returns a quantization_config as JSON, or nil if there is none.
func quantizationOf[M quantizationFields](m M) (raw json.RawMessage, err error) {
	var absent M
	if m == absent {
		return nil, nil
	}
	var kind string
	if s := m.GetScalar(); s != nil {
		kind = "scalar"
		raw, err = settings(s, values{"type": "int8"})
	} else if p := m.GetProduct(); p != nil {
		kind = "product"
		raw, err = settings(p, nil)
	} else if b := m.GetBinary(); b != nil {
		kind = "binary"
		apart := values{"query_encoding": nil}
		if b.GetQueryEncoding().GetVariant() != nil {
			apart["query_encoding"] = queryEncodings.given(b.GetQueryEncoding().GetSetting())
		}
		raw, err = settings(b, apart)
	} else if t := m.GetTurboquant(); t != nil {
		kind = "turbo"
		raw, err = settings(t, nil)
	} else if d, ok := any(m).(*qdrant.QuantizationConfigDiff); ok && d.GetDisabled() != nil {
		return json.RawMessage(api.QuantizationDisabled), nil
	} else {
		return nil, missing("quantization_config: the kind")
	}
	if err != nil {
		return nil, err
	}
	if raw, err = json.Marshal(values{kind: raw}); err != nil {
		return nil, err
	}
	_, err = api.ParseQuantization(raw)
	return raw, err
}

// updateOf decodes the changes to a collection.
func updateOf(m *qdrant.UpdateCollection) (u api.CollectionUpdate, err error) {
	if u, err = paramsUpdateOf(m.GetParams()); err != nil {
		return u, err
	}
	more, err := newer[newerUpdateCollection](m)
	if err != nil {
		return u, err
	}
	if u.RescoringStrategy, err = more.Rescoring.name(); err != nil {
		return u, err
	}
	if u.HNSW, err = settings(m.GetHnswConfig(), nil); err != nil {
		return u, err
	}
	if u.Optimizer, err = optimizerSettings(m.GetOptimizersConfig()); err != nil {
		return u, err
	}
	if u.StrictMode, err = strictSettings(m.GetStrictModeConfig()); err != nil {
		return u, err
	}
	if u.Quantization, err = quantizationOf(m.GetQuantizationConfig()); err != nil {
		return u, err
	}
	if u.SparseVectors, err = sparseParamsOf(m.GetSparseVectorsConfig()); err != nil {
		return u, err
	}
	if u.Metadata, err = payloadJSON("metadata", m.GetMetadata()); err != nil {
		return u, err
	}
	named := m.GetVectorsConfig().GetParamsMap().GetMap()
	if one := m.GetVectorsConfig().GetParams(); one != nil {
		named = map[string]*qdrant.VectorParamsDiff{"": one}
	}
	for name, v := range named {
		if u.Vectors == nil {
			u.Vectors = map[string]api.VectorUpdate{}
		}
		changed := api.VectorUpdate{OnDisk: v.OnDisk, Memory: memoryOf(v.GetMemory())}
		if changed.HNSW, err = settings(v.GetHnswConfig(), nil); err != nil {
			return u, err
		}
		if changed.Quantization, err = quantizationOf(v.GetQuantizationConfig()); err != nil {
			return u, err
		}
		u.Vectors[name] = changed
	}
	return u, nil
}

// paramsUpdateOf decodes the changes to the parameters of a collection.
func paramsUpdateOf(p *qdrant.CollectionParamsDiff) (u api.CollectionUpdate, err error) {
	if p == nil {
		return u, nil
	}
	u.OnDiskPayload = p.OnDiskPayload
	if p.ReplicationFactor != nil {
		u.ReplicationFactor = new(int(*p.ReplicationFactor))
	}
	if p.WriteConsistencyFactor != nil {
		u.WriteConsistencyFactor = new(int(*p.WriteConsistencyFactor))
	}
	more, err := newer[newerCollectionParamsDiff](p)
	u.ParamsHints = api.ParamsHints{ReadFanOutFactor: p.ReadFanOutFactor, ReadFanOutDelayMillis: p.ReadFanOutDelayMs,
		Payload: api.StorageParams{Memory: memoryOf(p.GetPayload().GetMemory())}, IDTracker: more.IDTracker.params()}
	return u, err
}

// aliasActionsOf decodes the steps of a change of aliases.
func aliasActionsOf(in []*qdrant.AliasOperations) ([]api.AliasAction, error) {
	out := make([]api.AliasAction, len(in))
	for i, step := range in {
		var named []string
		switch a := step.GetAction().(type) {
		case *qdrant.AliasOperations_CreateAlias:
			out[i].Create = &api.Alias{Name: a.CreateAlias.GetAliasName(), Collection: a.CreateAlias.GetCollectionName()}
			named = []string{out[i].Create.Name, out[i].Create.Collection}
		case *qdrant.AliasOperations_RenameAlias:
			out[i].Rename = &api.AliasRename{Old: a.RenameAlias.GetOldAliasName(), New: a.RenameAlias.GetNewAliasName()}
			named = []string{out[i].Rename.Old, out[i].Rename.New}
		case *qdrant.AliasOperations_DeleteAlias:
			out[i].Delete = a.DeleteAlias.GetAliasName()
			named = []string{out[i].Delete}
		default:
			return nil, api.Errorf(api.KindInvalid, "actions[%d]: is empty", i)
		}
		for _, name := range named {
			if err := api.CheckCollectionName(name); err != nil {
				return nil, api.Errorf(api.KindOf(err), "actions[%d]: %v", i, err)
			}
		}
	}
	return out, nil
}

func aliasDescriptions(aliases []api.Alias) []*qdrant.AliasDescription {
	out := make([]*qdrant.AliasDescription, len(aliases))
	for i, a := range aliases {
		out[i] = &qdrant.AliasDescription{AliasName: a.Name, CollectionName: a.Collection}
	}
	return out
}

var collectionStatus = map[api.CollectionStatus]qdrant.CollectionStatus{
	api.StatusGreen:  qdrant.CollectionStatus_Green,
	api.StatusYellow: qdrant.CollectionStatus_Yellow,
	api.StatusGrey:   qdrant.CollectionStatus_Grey,
	api.StatusRed:    qdrant.CollectionStatus_Red,
}

func collectionInfo(info *api.CollectionInfo) (*qdrant.CollectionInfo, error) {
	indexed, live := uint64(info.IndexedVectors), uint64(info.Points)
	out := &qdrant.CollectionInfo{
		Status:              collectionStatus[info.Status],
		OptimizerStatus:     &qdrant.OptimizerStatus{Ok: info.Problem == "", Error: info.Problem},
		SegmentsCount:       uint64(len(info.ShardPoints)), // vectord has no segments and reports its shards
		PointsCount:         &live,
		IndexedVectorsCount: &indexed,
		PayloadSchema:       map[string]*qdrant.PayloadSchemaInfo{},
		UpdateQueue:         &qdrant.UpdateQueueInfo{Length: uint64(len(info.PendingWrites))},
	}
	for _, text := range rest.Warnings(info) {
		out.Warnings = append(out.Warnings, &qdrant.CollectionWarning{Message: text})
	}
	if info.Created != 0 {
		if err := setNewer(out, &newerCollectionInfo{CreatedAt: timestamppb.New(info.Created.Time())}); err != nil {
			return nil, err
		}
	}
	var err error
	if out.Config, err = collectionConfig(&info.Config); err != nil {
		return nil, err
	}
	for name, field := range info.Fields {
		if out.PayloadSchema[name], err = schemaInfo(&field); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func collectionConfig(c *api.CollectionConfig) (out *qdrant.CollectionConfig, err error) {
	c, out = new(rest.ShownConfig(*c)), &qdrant.CollectionConfig{}
	if err := setNewer(out, &newerCollectionConfig{Rescoring: rescoringStrategies.optional(c.RescoringStrategy)}); err != nil {
		return nil, err
	}
	if out.Params, err = collectionParams(&c.Params); err != nil {
		return nil, err
	}
	if out.HnswConfig, err = told[qdrant.HnswConfigDiff](c.HNSW, nil); err != nil {
		return nil, err
	}
	if out.WalConfig, err = told[qdrant.WalConfigDiff](c.WAL, nil); err != nil {
		return nil, err
	}
	if out.OptimizerConfig, err = told[qdrant.OptimizersConfigDiff](c.Optimizer, values{"max_optimization_threads": nil}); err != nil {
		return nil, err
	}
	out.OptimizerConfig.MaxOptimizationThreads = qdrant.NewMaxOptimizationThreadsSetting(qdrant.MaxOptimizationThreads_Auto)
	if n := c.Optimizer.MaxOptimizationThreads; n != nil {
		threads := uint64(*n)
		out.OptimizerConfig.DeprecatedMaxOptimizationThreads = &threads
		out.OptimizerConfig.MaxOptimizationThreads = qdrant.NewMaxOptimizationThreads(threads)
	}
	if out.QuantizationConfig, err = quantizationConfig(c.Quantization); err != nil {
		return nil, err
	}
	if c.StrictMode != nil {
		if out.StrictModeConfig, err = strictMode(c.StrictMode); err != nil {
			return nil, err
		}
	}
	out.Metadata, err = payloadValues(c.Metadata)
	return out, err
}

func collectionParams(p *api.CollectionParams) (*qdrant.CollectionParams, error) {
	replicas, consistent := uint32(p.ReplicationFactor), uint32(p.WriteConsistencyFactor)
	out := &qdrant.CollectionParams{ShardNumber: uint32(p.ShardNumber), OnDiskPayload: p.OnDiskPayload,
		ReplicationFactor: &replicas, WriteConsistencyFactor: &consistent,
		ReadFanOutFactor: p.ReadFanOutFactor, ReadFanOutDelayMs: p.ReadFanOutDelayMillis}
	if memory := residencies.optional(string(p.Payload.Memory)); memory != nil {
		out.Payload = &qdrant.PayloadStorageParams{Memory: memory}
	}
	if memory := residencies.optional(string(p.IDTracker.Memory)); memory != nil {
		if err := setNewer(out, &newerCollectionParams{IDTracker: &idTrackerMessage{Memory: memory}}); err != nil {
			return nil, err
		}
	}
	if p.ShardingMethod == api.ShardingCustom {
		out.ShardingMethod = qdrant.ShardingMethod_Custom.Enum()
	}
	named := map[string]*qdrant.VectorParams{}
	for _, name := range slices.Sorted(maps.Keys(p.Vectors)) {
		var err error
		if named[name], err = vectorParams(p.Vectors[name]); err != nil {
			return nil, err
		}
	}
	if unnamed, ok := named[""]; ok && len(named) == 1 {
		out.VectorsConfig = qdrant.NewVectorsConfig(unnamed)
	} else {
		out.VectorsConfig = qdrant.NewVectorsConfigMap(named)
	}
	if len(p.SparseVectors) == 0 {
		return out, nil
	}
	sparse := map[string]*qdrant.SparseVectorParams{}
	for name, s := range p.SparseVectors {
		params, err := sparseParams(s)
		if err != nil {
			return nil, err
		}
		sparse[name] = params
	}
	out.SparseVectorsConfig = qdrant.NewSparseVectorsConfig(sparse)
	return out, nil
}

func vectorParams(v api.VectorParams) (out *qdrant.VectorParams, err error) {
	out = &qdrant.VectorParams{Size: uint64(v.Size), Distance: distances[v.Distance.String()], OnDisk: v.OnDisk,
		Memory: residencies.optional(string(v.Memory)), Datatype: datatypes.optional(v.Datatype)}
	if v.Multi != nil {
		out.MultivectorConfig = &qdrant.MultiVectorConfig{Comparator: qdrant.MultiVectorComparator_MaxSim}
	}
	if len(v.HNSW) > 0 {
		if out.HnswConfig, err = told[qdrant.HnswConfigDiff](v.HNSW, nil); err != nil {
			return nil, err
		}
	}
	if len(v.Quantization) > 0 {
		out.QuantizationConfig, err = quantizationConfig(v.Quantization)
	}
	return out, err
}

func sparseParams(s api.SparseParams) (out *qdrant.SparseVectorParams, err error) {
	out = &qdrant.SparseVectorParams{Modifier: modifiers.optional(s.Modifier)}
	if len(s.Index) > 0 {
		out.Index, err = told[qdrant.SparseIndexConfig](s.Index, nil)
	}
	return out, err
}

// quantizationConfig converts a quantization_config of rest.ShownConfig. null becomes nil.
func quantizationConfig(raw json.RawMessage) (*qdrant.QuantizationConfig, error) {
	var c struct{ Scalar, Product, Binary, Turbo *json.RawMessage }
	if err := json.Unmarshal(raw, &c); err != nil {
		return nil, err
	}
	switch {
	case c.Scalar != nil:
		s, err := told[qdrant.ScalarQuantization](c.Scalar, values{"type": qdrant.QuantizationType_Int8})
		return qdrant.NewQuantizationScalar(s), err
	case c.Product != nil:
		p, err := told[qdrant.ProductQuantization](c.Product, nil)
		return qdrant.NewQuantizationProduct(p), err
	case c.Binary != nil:
		b, err := binaryQuantization(*c.Binary)
		return qdrant.NewQuantizationBinary(b), err
	case c.Turbo != nil:
		t, err := told[qdrant.TurboQuantization](c.Turbo, nil)
		return &qdrant.QuantizationConfig{Quantization: &qdrant.QuantizationConfig_Turboquant{Turboquant: t}}, err
	}
	return nil, nil
}

func binaryQuantization(raw json.RawMessage) (*qdrant.BinaryQuantization, error) {
	var named struct {
		QueryEncoding string `json:"query_encoding"`
	}
	if err := json.Unmarshal(raw, &named); err != nil {
		return nil, err
	}
	b, err := told[qdrant.BinaryQuantization](raw, values{"query_encoding": nil})
	if encoding, ok := queryEncodings[named.QueryEncoding]; ok && err == nil {
		b.QueryEncoding = qdrant.NewBinaryQuantizationQueryEncodingSetting(encoding)
	}
	return b, err
}
