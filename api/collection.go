package api

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"
)

// CollectionConfig is the whole configuration of a collection. The API reports its JSON form as
// "config".
type CollectionConfig struct {
	Params       CollectionParams `json:"params"`
	HNSW         HNSWConfig       `json:"hnsw_config"`
	Optimizer    OptimizerConfig  `json:"optimizer_config"`
	WAL          WALConfig        `json:"wal_config"`
	Quantization json.RawMessage  `json:"quantization_config"` // as the client gave it, see ParseQuantization; nil is null
	StrictMode   *StrictMode      `json:"strict_mode_config,omitempty"`
	Metadata     json.RawMessage  `json:"metadata,omitempty"` // an object with the user's own data
	// MemoryTTLSeconds is the time to live of new memories that have no expiry and no pin; 0: none.
	MemoryTTLSeconds int64 `json:"memory_ttl_seconds,omitempty"`

	RescoringStrategy string `json:"rescoring_strategy,omitempty"` // no effect; "" is RescoringAuto
}

// RescoringAuto is the default of CollectionConfig.RescoringStrategy.
const RescoringAuto = "auto"

// CollectionParams are the settings that are chosen when a collection is created.
type CollectionParams struct {
	Vectors                VectorsParams           `json:"vectors"`
	SparseVectors          map[string]SparseParams `json:"sparse_vectors,omitempty"`
	ShardNumber            int                     `json:"shard_number"`
	ReplicationFactor      int                     `json:"replication_factor"`
	WriteConsistencyFactor int                     `json:"write_consistency_factor"`
	OnDiskPayload          bool                    `json:"on_disk_payload"`
	ParamsHints

	// ShardingMethod is ShardingCustom for a collection with shard keys, and otherwise empty. With
	// keys, ShardNumber and ReplicationFactor are the defaults for each key.
	ShardingMethod string `json:"sharding_method,omitempty"`

	// Distributed makes a cluster keep each shard on only ReplicationFactor of its nodes. Otherwise
	// every node keeps all shards. The servers set it if a request names a replication factor.
	Distributed bool `json:"-"`
}

// ParamsHints have no effect. They are only stored, for clients that read them back.
type ParamsHints struct {
	ReadFanOutFactor      *uint32       `json:"read_fan_out_factor,omitempty"`
	ReadFanOutDelayMillis *uint64       `json:"read_fan_out_delay_ms,omitempty"`
	Payload               StorageParams `json:"payload,omitzero"`
	IDTracker             StorageParams `json:"id_tracker,omitzero"`
}

// StorageParams say where payloads or ids are kept.
type StorageParams struct {
	Memory Residency `json:"memory,omitempty"`
}

// HNSWConfig has the parameters of the graph (Malkov and Yashunin, 2016). Each node has up to M
// links, and 2M on layer 0. Inserting a point keeps EfConstruct candidates. There are at most
// MaxLayers layers.
//
// A search that does not set hnsw_ef keeps EfSearch candidates. If EfSearch is 0, each replica
// measures how many candidates searches need to find the share RecallTarget of the ten nearest
// points. It repeats the measurement as the data changes.
//
// Qdrant builds a graph with PayloadM links for each value of an indexed field. Here one graph
// serves all filters, so PayloadM only has an effect if M is 0; see Links.
type HNSWConfig struct {
	M                  int       `json:"m"`
	PayloadM           int       `json:"payload_m,omitempty"`
	EfConstruct        int       `json:"ef_construct"`
	EfSearch           int       `json:"ef_search"`
	RecallTarget       float64   `json:"recall_target"`
	MaxLayers          int       `json:"max_layers"`
	FullScanThreshold  int       `json:"full_scan_threshold"`          // no effect
	MaxIndexingThreads int       `json:"max_indexing_threads"`         // no effect
	OnDisk             bool      `json:"on_disk"`                      // keep the codes out of memory
	Memory             Residency `json:"memory,omitempty"`             // overrides OnDisk
	InlineStorage      *bool     `json:"inline_storage,omitempty"`     // no effect
	IndexingAlgorithm  string    `json:"indexing_algorithm,omitempty"` // no effect
	IndexingEffort     string    `json:"indexing_effort,omitempty"`    // no effect
}

// A graph has from linksMin to linksMax links, and at most candidatesMax for EfConstruct. It
// doubles these if it misses its recall target.
const (
	linksMin, linksMax = 2, 64
	candidatesMax      = 4096
)

// efSearchMax is the largest HNSWConfig.EfSearch. A single search may ask for more, see MaxEf.
const efSearchMax = 10_000

// Links returns how many links each node of the graph has, or 0 if there is no graph. That is the
// possible number nearest to M, or to PayloadM if M is 0.
func (h *HNSWConfig) Links() int {
	asked := cmp.Or(h.M, h.PayloadM)
	if asked <= 0 {
		return 0
	}
	return min(max(asked, linksMin), linksMax)
}

// Candidates returns the possible number nearest to EfConstruct.
func (h *HNSWConfig) Candidates() int { return min(h.EfConstruct, candidatesMax) }

// A collection may choose its recall target from RecallTargetMin to RecallTargetMax.
const (
	DefaultRecallTarget = 0.95
	RecallTargetMin     = 0.5
	RecallTargetMax     = 0.999
	// UncalibratedEf is the number of candidates that a search keeps if the collection sets no
	// EfSearch and the replica has not measured the right number yet.
	UncalibratedEf = 128
)

// OptimizerConfig has the settings of background work. Only IndexingThreshold has an effect: below
// this many KiB of vectors no graph is built, and 0 turns indexing off. The other settings are only
// stored, for clients that read them back.
type OptimizerConfig struct {
	DeletedThreshold       float64 `json:"deleted_threshold"`
	VacuumMinVectorNumber  int     `json:"vacuum_min_vector_number"`
	DefaultSegmentNumber   int     `json:"default_segment_number"`
	MaxSegmentSize         *int    `json:"max_segment_size"`
	MemmapThreshold        *int    `json:"memmap_threshold"`
	IndexingThreshold      int     `json:"indexing_threshold"`
	FlushIntervalSec       int     `json:"flush_interval_sec"`
	MaxOptimizationThreads *int    `json:"max_optimization_threads"` // nil is "auto"
	PreventUnoptimized     *bool   `json:"prevent_unoptimized,omitempty"`
}

// WALConfig has no effect. It is only stored, for clients that read it back.
type WALConfig struct {
	CapacityMB    int  `json:"wal_capacity_mb"`
	SegmentsAhead int  `json:"wal_segments_ahead"`
	RetainClosed  *int `json:"wal_retain_closed,omitempty"`
}

// DefaultCollectionConfig returns the configuration of a collection if the client gives only the
// size and the distance of the vectors.
func DefaultCollectionConfig(size int, distance Distance) CollectionConfig {
	return CollectionConfig{
		Params: CollectionParams{
			Vectors:     VectorsParams{"": {Size: size, Distance: distance}},
			ShardNumber: 1, ReplicationFactor: 1, WriteConsistencyFactor: 1, OnDiskPayload: true,
		},
		HNSW: HNSWConfig{M: 16, EfConstruct: 200, RecallTarget: DefaultRecallTarget, MaxLayers: 5, FullScanThreshold: 10_000},
		Optimizer: OptimizerConfig{DeletedThreshold: 0.2, VacuumMinVectorNumber: 1000, IndexingThreshold: 10_000,
			FlushIntervalSec: 5},
		WAL: WALConfig{CapacityMB: 32},
	}
}

// Validate returns an error unless all settings are valid.
func (c *CollectionConfig) Validate() error {
	err := checkRanges("",
		rangeCheck{"shard_number", c.Params.ShardNumber, 1, MaxShards},
		rangeCheck{"replication_factor", c.Params.ReplicationFactor, 1, 64},
		rangeCheck{"write_consistency_factor", c.Params.WriteConsistencyFactor, 1, 64},
		rangeCheck{"optimizers_config.indexing_threshold", c.Optimizer.IndexingThreshold, 0, 1 << 30},
		rangeCheck{"memory_ttl_seconds", int(c.MemoryTTLSeconds), 0, MaxMemoryMillis / 1000},
	)
	if err != nil {
		return err
	}
	if m := c.Params.ShardingMethod; m != "" && m != ShardingCustom {
		return Errorf(KindInvalid, "sharding_method: expected auto or custom, got %q", Excerpt(m))
	}
	if err := c.HNSW.check("hnsw_config"); err != nil {
		return err
	}
	if _, err := ParseQuantization(c.Quantization); err != nil {
		return err
	}
	if err := c.StrictMode.check(); err != nil {
		return err
	}
	return c.checkVectors()
}

type rangeCheck struct {
	field     string
	value     int
	low, high int
}

func checkRanges(prefix string, checks ...rangeCheck) error {
	for _, r := range checks {
		if r.value < r.low || r.value > r.high {
			return Errorf(KindUnprocessable,
				"%s%s: value %d invalid, must be from %d to %d", prefix, r.field, r.value, r.low, r.high)
		}
	}
	return nil
}

func (h *HNSWConfig) check(field string) error {
	err := checkRanges(field+".",
		rangeCheck{"m", h.M, 0, MaxLimit},
		rangeCheck{"ef_construct", h.EfConstruct, 4, MaxLimit},
		rangeCheck{"ef_search", h.EfSearch, 0, efSearchMax},
		rangeCheck{"max_layers", h.MaxLayers, 1, 16},
		rangeCheck{"full_scan_threshold", h.FullScanThreshold, 0, 1 << 30},
		rangeCheck{"max_indexing_threads", h.MaxIndexingThreads, 0, 1024},
	)
	if err != nil {
		return err
	}
	if t := h.RecallTarget; !(t >= RecallTargetMin && t <= RecallTargetMax) {
		return Errorf(KindUnprocessable,
			"%s.recall_target: value %v invalid, must be from %v to %v", field, t, RecallTargetMin, RecallTargetMax)
	}
	return nil
}

func (c *CollectionConfig) checkVectors() error {
	if n := len(c.Params.Vectors) + len(c.Params.SparseVectors); n > MaxVectorNames {
		return Errorf(KindUnprocessable, "vectors: %d names, at most %d are accepted", n, MaxVectorNames)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Params.Vectors)) {
		if err := c.checkVector(name); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Params.SparseVectors)) {
		if err := CheckVectorName(name); err != nil {
			return err
		}
		if _, twice := c.Params.Vectors[name]; twice {
			return Errorf(KindInvalid, "sparse_vectors: the name %q is one of vectors too", name)
		}
		if m := c.Params.SparseVectors[name].Modifier; m != "" && m != "none" && m != ModifierIDF {
			return Errorf(KindInvalid, "sparse_vectors.%s.modifier: expected none or idf, got %q", name, Excerpt(m))
		}
	}
	return nil
}

func (c *CollectionConfig) checkVector(name string) error {
	if err := CheckVectorName(name); err != nil {
		return err
	}
	v, field := c.Params.Vectors[name], "vectors"
	if name != "" {
		field += "." + name
	}
	if !v.Distance.Valid() {
		return Errorf(KindInvalid, "%s.distance is missing or unknown, expected one of Cosine, Euclid, Dot, Manhattan", field)
	}
	if err := checkRanges(field+".", rangeCheck{"size", v.Size, 1, MaxDimension}); err != nil {
		return err
	}
	if v.Next != nil {
		if err := checkRanges(field+".next.", rangeCheck{"size", v.Next.Size, 1, MaxDimension}); err != nil {
			return err
		}
	}
	if err := checkEnum(field+".datatype", cmp.Or(v.Datatype, Float32), datatypes); err != nil {
		return err
	}
	if v.Multi != nil && v.Multi.Comparator != MaxSim {
		return Errorf(KindInvalid,
			"%s.multivector_config.comparator: expected max_sim, got %q", field, Excerpt(v.Multi.Comparator))
	}
	h, err := c.HNSWOf(name)
	if err != nil {
		return err
	}
	if err := h.check(field + ".hnsw_config"); err != nil {
		return err
	}
	_, err = c.QuantizationOf(name)
	return err
}

// HNSWOf returns the graph settings for the vectors called name.
func (c *CollectionConfig) HNSWOf(name string) (HNSWConfig, error) {
	h, err := withChanges(c.HNSW, c.Params.Vectors[name].HNSW)
	if err != nil {
		return h, Errorf(KindInvalid, "vectors.%s.hnsw_config: %v", name, err)
	}
	return h, nil
}

// QuantizationOf returns the quantization of the graph for the vectors called name.
func (c *CollectionConfig) QuantizationOf(name string) (Quantization, error) {
	v := c.Params.Vectors[name]
	raw := v.Quantization
	if len(raw) == 0 {
		raw = c.Quantization
	}
	q, err := ParseQuantization(raw)
	return q.comparing(v.Distance), err
}

// CollectionStatus describes the state of a collection's background work. In a cluster, it is also
// yellow if too few copies are current, and red if a shard has no majority.
type CollectionStatus string

// The states of a collection.
const (
	StatusGreen  CollectionStatus = "green"  // the graph has all points that it should have
	StatusYellow CollectionStatus = "yellow" // points wait for the graph or for new codes, or the recall of a new graph is not known yet
	StatusGrey   CollectionStatus = "grey"   // as yellow, but the memory limit stops the work
	StatusRed    CollectionStatus = "red"    // new points are refused, or background work failed and is retried; see CollectionInfo.Problem
)

// CollectionInfo is a collection's configuration and state.
type CollectionInfo struct {
	Status         CollectionStatus
	Problem        string           // the failure, if the status is red
	TextsRefused   string           // why the server refuses texts, if the collection has no fingerprint yet
	Points         int              // without deleted and expired points
	ShardPoints    []int            // points of each shard, in the order of the shards' numbers
	ShardKeys      []ShardKey       // only with shard keys: the key of each of these shards
	Placement      []ShardPlacement // only for a distributed collection: the nodes of these shards
	Resharding     *ReshardingProgress
	PendingWrites  []PendingWrite
	ModelChange    *ModelChangeProgress // nil: none is running
	Embedding      *EmbeddingProgress   // nil: no passage is waiting; Embedded also counts other points
	IndexedVectors int                  // vectors of all names in graphs and inverted indexes
	VectorBytes    int64                // approximate size of all vectors
	PayloadBytes   int64                // approximate size of all payloads
	Created        Timestamp
	Config         CollectionConfig
	Models         map[string]CollectionModel // by name of the dense vectors that have one; may be nil
	Recall         map[string]RecallState     // by name of the dense vectors
	Fields         map[string]FieldInfo       // payload indexes by field; may be nil
	// IndexBytes is the memory of the indexes by name of the vectors, for MetricSearchMemory. A name
	// is missing while its graph is being replaced. Clients do not get this field.
	IndexBytes map[string]int64
}

// RecallTolerance is how far the measured recall may be below its target without a warning. A
// measurement has few queries, so it varies.
const RecallTolerance = 0.02

// RecallState describes how well searches find the ten nearest points. Each replica measures it on
// its own.
type RecallState struct {
	// Ef is the number of candidates that a search keeps unless it sets hnsw_ef. If it differs between
	// shards, this is the largest.
	Ef int `json:"ef"`
	// Ratio is the share of the ten nearest points that searches found with Ef, by the latest
	// measurement. nil: not measured yet.
	Ratio   *float64 `json:"ratio"`
	Queries int      `json:"queries"` // number of queries in that measurement

	// Remedies lists measures that were taken because no Ef was enough with the usual graph:
	// "int8_codes" (instead of a coarser substitute, see Quantization.Replaces), "finer_codes"
	// (float32 codes instead of int8), "more_links", or "scan" (compare all vectors).
	Remedies []string `json:"remedies,omitempty"`

	// CodesOnDisk says why the codes of the graph are on disk: OnDiskForMemory, OnDiskBySetting or
	// OnDiskWhileIdle. It is empty if they are in memory. Their place does not change the recall.
	CodesOnDisk string `json:"codes_on_disk,omitempty"`
}

// The reasons why codes are on disk.
const (
	OnDiskForMemory = "memory_limit" // the memory limit leaves no room for them
	OnDiskBySetting = "on_disk"      // the collection's settings ask for it
	OnDiskWhileIdle = "idle"         // they were not used for a while, or not since the start
)

// CollectionUpdate changes settings of a collection. Absent fields leave their settings unchanged.
// Its JSON form is part of the log's format.
type CollectionUpdate struct {
	HNSW          json.RawMessage         `json:"hnsw,omitempty"`      // only the settings of HNSWConfig that change
	Optimizer     json.RawMessage         `json:"optimizer,omitempty"` // only the settings of OptimizerConfig that change
	Vectors       map[string]VectorUpdate `json:"vectors,omitempty"`
	SparseVectors map[string]SparseParams `json:"sparse_vectors,omitempty"` // by name; only the settings that change
	OnDiskPayload *bool                   `json:"on_disk_payload,omitempty"`
	Quantization  json.RawMessage         `json:"quantization,omitempty"` // empty: unchanged; else see ParseQuantization
	StrictMode    json.RawMessage         `json:"strict_mode,omitempty"`  // only the settings of StrictMode that change
	Metadata      json.RawMessage         `json:"metadata,omitempty"`     // merged key by key; null removes a key

	MemoryTTLSeconds *int64 `json:"memory_ttl_seconds,omitempty"`

	WriteConsistencyFactor *int        `json:"write_consistency_factor,omitempty"`
	ParamsHints            ParamsHints `json:"params_hints,omitzero"`
	RescoringStrategy      string      `json:"rescoring_strategy,omitempty"`

	// ReplicationFactor begins to spread a collection that all nodes of a cluster keep, so that each
	// of its shards has this many copies. The log has its own command for that.
	ReplicationFactor *int `json:"-"`
}

// VectorUpdate changes the settings of the vectors of one name.
type VectorUpdate struct {
	HNSW         json.RawMessage `json:"hnsw,omitempty"` // only the settings that change; {} restores the settings of the collection
	Quantization json.RawMessage `json:"quantization,omitempty"`
	OnDisk       *bool           `json:"on_disk,omitempty"`
	Memory       Residency       `json:"memory,omitempty"`

	// These cannot change. An update may repeat them; zero: it does not.
	Size     int       `json:"-"`
	Distance *Distance `json:"-"`
	Datatype string    `json:"-"`
}

// checkFormat returns an error if the update names another format than the stored vectors have.
func (u VectorUpdate) checkFormat(v *VectorParams) error {
	if cmp.Or(u.Size, v.Size) != v.Size || u.Distance != nil && *u.Distance != v.Distance ||
		u.Datatype != "" && u.Datatype != cmp.Or(v.Datatype, Float32) {
		return Errorf(KindUnsupported, "vectors: size, distance and datatype cannot change: "+
			"create another collection or vector name, and copy the points")
	}
	return nil
}

// NoVectorName returns the error for a vector name that a collection does not have.
func NoVectorName(name string) error {
	return Errorf(KindInvalid, "Not existing vector name error: %s", name)
}

// CheckCollectionName returns an error unless name is valid for a collection or an alias.
func CheckCollectionName(name string) error {
	n := utf8.RuneCountInString(name)
	switch {
	case n < 1 || n > MaxCollectionNameSize:
		return Errorf(KindUnprocessable, "collection_name: length %d invalid, must be from 1 to %d", n, MaxCollectionNameSize)
	case !utf8.ValidString(name):
		return Errorf(KindUnprocessable, "collection_name: %q is not valid UTF-8", name)
	}
	return checkCharacters("collection_name", name)
}

func checkCharacters(what, name string) error {
	if i := strings.IndexAny(name, "<>:\"/\\|?*\x00\x1f"); i >= 0 {
		return Errorf(KindUnprocessable, "%s: %q contains the forbidden character %q", what, name, name[i])
	}
	return nil
}
