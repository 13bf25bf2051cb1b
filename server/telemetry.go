package server

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	runtimemetrics "runtime/metrics"

	"golang.org/x/sys/cpu"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// This file describes the running process at GET /telemetry. The server never sends this data
// anywhere by itself.

func (a *monitoringAPI) getTelemetry(r *request) error {
	args := r.http.QueryArgs()
	level := uint64(0)
	if v := args.Peek("details_level"); v != nil {
		var err error
		if level, err = strconv.ParseUint(string(v), 10, 32); err != nil {
			return badParameter("details_level", v, "a non-negative integer")
		}
	}
	anonymize, err := r.params.boolean("anonymize")
	if err != nil {
		return err
	}
	perCollection, err := r.params.boolean("per_collection")
	if err != nil {
		return err
	}
	if perCollection {
		return api.Errorf(api.KindUnsupported, "per_collection: requests are not counted by collection")
	}
	return r.json(a.describe(level, anonymize))
}

// responses returns the number and duration of all responses since the start.
func (all *metrics) responses() responsesTelemetry {
	out := responsesTelemetry{Responses: map[string]map[string]statusTelemetry{}}
	for _, m := range all.routes {
		m.byStatus.Range(func(status, counted any) bool {
			a := counted.(*statusCounts)
			// Programs look routes up by the paths of Qdrant's API description.
			path := strings.Replace(m.route.path, "/collections/{name}", "/collections/{collection_name}", 1)
			key, n := m.route.method+" "+path, a.count.Load()
			if out.Responses[key] == nil {
				out.Responses[key] = map[string]statusTelemetry{}
			}
			out.Responses[key][strconv.Itoa(status.(int))] = statusTelemetry{Count: n, MeanMicros: float64(a.micros.Load()) / float64(max(n, 1)),
				TotalMicros: a.micros.Load(), LastResponded: time.UnixMilli(a.last.Load()).UTC()}
			return true
		})
	}
	return out
}

// The levels of detail.
const (
	detailMachine  = 1
	detailSettings = 2
	detailShards   = 3
)

// telemetry is the response to GET /telemetry.
type telemetry struct {
	ID          string               `json:"id"`
	App         appTelemetry         `json:"app"`
	Collections collectionsTelemetry `json:"collections"`
	Cluster     clusterTelemetry     `json:"cluster"`
	Requests    requestsTelemetry    `json:"requests"`
	Memory      *memoryTelemetry     `json:"memory,omitempty"`
	Hardware    *hardwareTelemetry   `json:"hardware,omitempty"`
}

type appTelemetry struct {
	Name     string           `json:"name"`
	Version  string           `json:"version"`
	Features *featureSet      `json:"features,omitempty"`
	System   *systemTelemetry `json:"system,omitempty"`
	JWTRBAC  bool             `json:"jwt_rbac"`
	Startup  time.Time        `json:"startup"`
}

// featureSet lists features of Qdrant builds that the tests of its clients check. vectord has none
// of them.
type featureSet struct {
	Debug        bool `json:"debug"`
	ServiceDebug bool `json:"service_debug_feature"`
	RecoveryMode bool `json:"recovery_mode"`
	GPU          bool `json:"gpu"`
	RocksDB      bool `json:"rocksdb"`
	Staging      bool `json:"staging"`
}

type systemTelemetry struct {
	Distribution string `json:"distribution"`
	IsDocker     bool   `json:"is_docker"`
	Cores        int    `json:"cores"`
	CPUFlags     string `json:"cpu_flags"` // features of the CPU that determine which vector code runs
}

type clusterTelemetry struct {
	Enabled bool `json:"enabled"`
}

type collectionsTelemetry struct {
	Number int   `json:"number_of_collections"`
	List   []any `json:"collections,omitempty"`
}

// collectionSummary describes a collection at the level detailMachine.
type collectionSummary struct {
	Vectors         int                  `json:"vectors"` // number of indexed vectors
	OptimizerStatus any                  `json:"optimizers_status"`
	Params          api.CollectionParams `json:"params"`
}

// collectionTelemetry describes a collection at detailSettings and above.
type collectionTelemetry struct {
	ID       string               `json:"id"`
	InitTime *int                 `json:"init_time_ms"` // not measured
	Config   api.CollectionConfig `json:"config"`

	Shards     []shardTelemetry `json:"shards,omitzero"`
	Transfers  []any            `json:"transfers,omitzero"`
	Resharding []any            `json:"resharding,omitzero"`
}

type shardTelemetry struct {
	ID              int                 `json:"id"`
	Key             *string             `json:"key"` // not supported
	Local           localShardTelemetry `json:"local"`
	Remote          []any               `json:"remote"`
	ReplicateStates map[string]string   `json:"replicate_states"`
}

type localShardTelemetry struct {
	Status    api.CollectionStatus `json:"status"`
	Points    int                  `json:"num_points"`
	Optimized int                  `json:"total_optimized_points"` // not counted, but clients require it
}

type requestsTelemetry struct {
	REST responsesTelemetry `json:"rest"`
	GRPC responsesTelemetry `json:"grpc"`
}

// responsesTelemetry counts the responses of one protocol.
type responsesTelemetry struct {
	Responses map[string]map[string]statusTelemetry `json:"responses"` // by "METHOD path", then by status
}

// statusTelemetry counts the responses of a route with one status.
type statusTelemetry struct {
	Count         uint64    `json:"count"`
	MeanMicros    float64   `json:"avg_duration_micros"`
	TotalMicros   uint64    `json:"total_duration_micros"`
	LastResponded time.Time `json:"last_responded"`
}

// memoryTelemetry describes the memory that Go manages. Memory-mapped files are not included.
type memoryTelemetry struct {
	Active    uint64 `json:"active_bytes"`
	Allocated uint64 `json:"allocated_bytes"`
	Metadata  uint64 `json:"metadata_bytes"`
	Resident  uint64 `json:"resident_bytes"`
	Retained  uint64 `json:"retained_bytes"`
}

// hardwareTelemetry is always empty, because vectord does not measure the cost of collections.
type hardwareTelemetry struct {
	Collections map[string]any `json:"collection_data"`
}

// describe describes the process and its collections. The levels are as in Qdrant's API: 0
// describes the process and its responses, 1 adds the machine and a summary of each collection, 2
// their settings, and 3 or more their shards. If anonymize is set, names are replaced and metadata
// are left out.
func (a *monitoringAPI) describe(level uint64, anonymize bool) telemetry {
	names := a.engine.Collections()
	t := telemetry{
		ID:          a.process.id,
		App:         appTelemetry{Name: "vectord", Version: a.process.version, JWTRBAC: a.process.jwtRBAC, Startup: a.process.started.UTC().Truncate(time.Second)},
		Collections: collectionsTelemetry{Number: len(names)},
		Requests:    requestsTelemetry{REST: a.metrics.responses(), GRPC: responsesTelemetry{map[string]map[string]statusTelemetry{}}},
	}
	if level < detailMachine {
		return t
	}
	t.App.Features, t.App.System = &featureSet{}, describeSystem()
	t.Memory, t.Hardware = describeMemory(), &hardwareTelemetry{map[string]any{}}
	for _, name := range names {
		info, err := a.engine.CollectionInfo(name)
		if err != nil {
			continue // just deleted
		}
		if anonymize {
			name = anonymous(name)
			info.Config.Metadata = nil
			info.Config.Params.Vectors = anonymousKeys(info.Config.Params.Vectors)
			info.Config.Params.SparseVectors = anonymousKeys(info.Config.Params.SparseVectors)
		}
		t.Collections.List = append(t.Collections.List, describeCollection(level, name, &info))
	}
	return t
}

func describeCollection(level uint64, name string, info *api.CollectionInfo) any {
	if level < detailSettings {
		return collectionSummary{info.IndexedVectors, rest.OptimizerStatus(info.Problem), info.Config.Params}
	}
	c := collectionTelemetry{ID: name, Config: rest.ShownConfig(info.Config)}
	if level < detailShards {
		return c
	}
	c.Shards, c.Transfers, c.Resharding = []shardTelemetry{}, []any{}, []any{}
	for i, points := range info.ShardPoints {
		c.Shards = append(c.Shards,
			shardTelemetry{ID: i, Local: localShardTelemetry{Status: info.Status, Points: points}, Remote: []any{},
				ReplicateStates: map[string]string{strconv.Itoa(rest.AlonePeerID): "Active"}})
	}
	return c
}

func describeSystem() *systemTelemetry {
	_, err := os.Stat("/.dockerenv")
	var flags []string
	for _, f := range []struct {
		has  bool
		name string
	}{{cpu.X86.HasAVX2, "avx2"}, {cpu.X86.HasFMA, "fma"}, {cpu.X86.HasAVX512F, "avx512f"}, {cpu.ARM64.HasASIMD, "neon"}} {
		if f.has {
			flags = append(flags, f.name)
		}
	}
	return &systemTelemetry{Distribution: runtime.GOOS, IsDocker: err == nil, Cores: runtime.NumCPU(),
		CPUFlags: strings.Join(flags, ",")}
}

func describeMemory() *memoryTelemetry {
	const objects, unused, total, released = 0, 1, 2, 3
	samples := []runtimemetrics.Sample{{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
		{Name: "/memory/classes/metadata/mcache/inuse:bytes"}, {Name: "/memory/classes/metadata/mspan/inuse:bytes"},
		{Name: "/memory/classes/metadata/other:bytes"}}
	runtimemetrics.Read(samples)
	v := func(i int) uint64 { return samples[i].Value.Uint64() }
	return &memoryTelemetry{Active: v(objects) + v(unused), Allocated: v(objects), Metadata: v(4) + v(5) + v(6),
		Resident: v(total) - v(released), Retained: v(total)}
}

// anonymous replaces a name by its hash, so that the same name always gets the same replacement.
func anonymous(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:8])
}

// anonymousKeys makes the names of vectors anonymous, except the empty name of the default vector.
func anonymousKeys[M ~map[string]V, V any](m M) M {
	out := make(M, len(m))
	for name, v := range m {
		if name == "" {
			out[name] = v
		} else {
			out[anonymous(name)] = v
		}
	}
	return out
}
