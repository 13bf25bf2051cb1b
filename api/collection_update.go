package api

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
)

// UpdateConfig returns a copy of c with the changes of u, or an error if the result is invalid.
func UpdateConfig(c CollectionConfig, u CollectionUpdate) (CollectionConfig, error) {
	var err error
	if c.HNSW, err = withChanges(c.HNSW, u.HNSW); err != nil {
		return c, Errorf(KindInvalid, "hnsw_config: %v", err)
	}
	if c.Optimizer, err = withChanges(c.Optimizer, u.Optimizer); err != nil {
		return c, Errorf(KindInvalid, "optimizers_config: %v", err)
	}
	if len(u.StrictMode) > 0 {
		strict, err := withChanges(*cmp.Or(c.StrictMode, &StrictMode{}), u.StrictMode)
		if err != nil {
			return c, Errorf(KindInvalid, "strict_mode_config: %v", err)
		}
		c.StrictMode = &strict
	}
	updateParams(&c.Params, &u)
	c.MemoryTTLSeconds = *cmp.Or(u.MemoryTTLSeconds, &c.MemoryTTLSeconds)
	if c.RescoringStrategy = cmp.Or(u.RescoringStrategy, c.RescoringStrategy); c.RescoringStrategy == RescoringAuto {
		c.RescoringStrategy = ""
	}
	if len(u.Quantization) > 0 {
		c.Quantization = u.Quantization
	}
	c.Params.Vectors = maps.Clone(c.Params.Vectors)
	for _, name := range slices.Sorted(maps.Keys(u.Vectors)) {
		v, ok := c.Params.Vectors[name]
		if !ok {
			return c, NoVectorName(name)
		}
		if err := u.Vectors[name].checkFormat(&v); err != nil {
			return c, err
		}
		if c.Params.Vectors[name], err = updateVectors(v, name, u.Vectors[name]); err != nil {
			return c, err
		}
	}
	c.Params.SparseVectors = maps.Clone(c.Params.SparseVectors)
	for _, name := range slices.Sorted(maps.Keys(u.SparseVectors)) {
		s, ok := c.Params.SparseVectors[name]
		if !ok {
			return c, NoVectorName(name)
		}
		s.Modifier = cmp.Or(u.SparseVectors[name].Modifier, s.Modifier)
		if s.Index, err = mergeObject(s.Index, u.SparseVectors[name].Index); err != nil {
			return c, Errorf(KindInvalid, "sparse_vectors.%s.index: %v", name, err)
		}
		c.Params.SparseVectors[name] = s
	}
	if c.Metadata, err = mergeObject(c.Metadata, u.Metadata); err != nil {
		return c, Errorf(KindInvalid, "metadata: %v", err)
	}
	return c, c.Validate()
}

// withChanges returns settings with the changes in a JSON object. It decodes into a deep copy,
// because decoding writes through pointers and into maps, and collections share configurations.
func withChanges[T any](settings T, changes json.RawMessage) (changed T, err error) {
	if len(changes) == 0 {
		return settings, nil
	}
	old, err := json.Marshal(settings)
	if err != nil {
		return changed, err
	}
	if err := json.Unmarshal(old, &changed); err != nil {
		return changed, err
	}

	err = json.Unmarshal(changes, &changed)
	return changed, err
}

func updateParams(p *CollectionParams, u *CollectionUpdate) {
	p.OnDiskPayload = *cmp.Or(u.OnDiskPayload, &p.OnDiskPayload)
	p.WriteConsistencyFactor = *cmp.Or(u.WriteConsistencyFactor, &p.WriteConsistencyFactor)
	p.ReadFanOutFactor = cmp.Or(u.ParamsHints.ReadFanOutFactor, p.ReadFanOutFactor)
	p.ReadFanOutDelayMillis = cmp.Or(u.ParamsHints.ReadFanOutDelayMillis, p.ReadFanOutDelayMillis)
	p.Payload = cmp.Or(u.ParamsHints.Payload, p.Payload)
	p.IDTracker = cmp.Or(u.ParamsHints.IDTracker, p.IDTracker)
}

func updateVectors(v VectorParams, name string, u VectorUpdate) (VectorParams, error) {
	var err error
	if v.HNSW, err = mergeObject(v.HNSW, u.HNSW); err != nil {
		return v, Errorf(KindInvalid, "vectors.%s.hnsw_config: %v", name, err)
	}
	if string(u.HNSW) == "{}" {
		v.HNSW = nil
	}
	if len(u.Quantization) > 0 {
		v.Quantization = u.Quantization
	}
	v.OnDisk, v.Memory = cmp.Or(u.OnDisk, v.OnDisk), cmp.Or(u.Memory, v.Memory)
	return v, nil
}

// mergeObject returns a copy of the JSON object old, with the changes in the object update. Members
// that are null in update are removed, and all others are set.
func mergeObject(old, update json.RawMessage) (json.RawMessage, error) {
	if len(update) == 0 {
		return old, nil
	}
	var merged, changes map[string]json.RawMessage
	if len(old) > 0 {
		if err := json.Unmarshal(old, &merged); err != nil {
			return nil, err
		}
	}
	if err := json.Unmarshal(update, &changes); err != nil {
		return nil, err
	}
	if merged == nil {
		merged = map[string]json.RawMessage{}
	}
	for key, value := range changes {
		if string(value) == "null" {
			delete(merged, key)
		} else {
			merged[key] = value
		}
	}
	return json.Marshal(merged)
}

// AddVectors returns a copy of c that also has the vectors v under the given name. If the same
// vectors exist already, it returns c unchanged. If different vectors have this name, it returns an
// error of KindExists.
func AddVectors(c CollectionConfig, name string, v NewVectors) (CollectionConfig, error) {
	if (v.Dense == nil) == (v.Sparse == nil) {
		return c, Errorf(KindInvalid, "vector name %q: expected one of dense and sparse", name)
	}
	dense, hasDense := c.Params.Vectors[name]
	sparse, hasSparse := c.Params.SparseVectors[name]
	if hasDense || hasSparse {
		same := hasDense && v.Dense != nil && sameSpace(dense, *v.Dense) ||
			hasSparse && v.Sparse != nil && sparse.Modifier == v.Sparse.Modifier
		if !same {
			return c, Errorf(KindExists, "vector name %q exists already, with other settings", name)
		}
		return c, nil
	}
	if v.Dense != nil {
		c.Params.Vectors = maps.Clone(c.Params.Vectors)
		if c.Params.Vectors == nil {
			c.Params.Vectors = VectorsParams{}
		}
		c.Params.Vectors[name] = *v.Dense
	} else {
		c.Params.SparseVectors = maps.Clone(c.Params.SparseVectors)
		if c.Params.SparseVectors == nil {
			c.Params.SparseVectors = map[string]SparseParams{}
		}
		c.Params.SparseVectors[name] = *v.Sparse
	}
	return c, c.Validate()
}

// sameSpace reports whether vectors of a and b have the same form and are compared in the same way.
func sameSpace(a, b VectorParams) bool {
	return a.Size == b.Size && a.Distance == b.Distance && a.Datatype == b.Datatype && (a.Multi == nil) == (b.Multi == nil)
}

// RemoveVectors returns a copy of c without the vectors that have the given name.
func RemoveVectors(c CollectionConfig, name string) CollectionConfig {
	c.Params.Vectors, c.Params.SparseVectors = maps.Clone(c.Params.Vectors), maps.Clone(c.Params.SparseVectors)
	delete(c.Params.Vectors, name)
	delete(c.Params.SparseVectors, name)
	return c
}
