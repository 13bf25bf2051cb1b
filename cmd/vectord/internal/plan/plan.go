// Package plan computes the memory, the disk and the number of servers that a collection needs.
package plan

import (
	"math"
	"math/bits"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/index/quant"
)

// Workload describes a collection and its use.
type Workload struct {
	Points       int64
	Dim          int
	Codec        string  // codes of the graph, such as api.CodecInt8
	Compression  int     // one of api.Compressions for api.CodecProduct, otherwise 0
	PayloadBytes int     // average size of a payload as JSON
	Replicas     int     // copies of each point, on different servers
	Searches     float64 // per second; 0: few
	// ServerMemory is the largest memory that a server may have, in bytes. If more is needed, the
	// points are divided among more servers. 0 means that each server keeps all points.
	ServerMemory int64
}

// Needs is what a Workload needs. All sizes are in bytes and for one server.
type Needs struct {
	Servers     int   `json:"servers"`
	Points      int64 `json:"points"`
	Index       int64 `json:"index_bytes"`       // graph and slot table in memory
	MemoryLimit int64 `json:"memory_limit"`      // for --memory-limit
	Memory      int64 `json:"memory"`            // of the machine
	Data        int64 `json:"data_bytes"`        // points on disk
	SavedGraph  int64 `json:"saved_graph_bytes"` // on disk
	Disk        int64 `json:"disk"`              // size of the disk
	Cores       int   `json:"cores"`

	// These are the smallest values that work. The codes of the graph are then on disk.
	ServersMin     int   `json:"servers_min"`
	MemoryLimitMin int64 `json:"memory_limit_min"` // for the points of one of Servers
	MemoryMin      int64 `json:"memory_min"`       // of such a machine
	Codes          int64 `json:"codes_bytes"`      // the part of Index that is then on disk
}

const (
	// PointsMax is the largest number of points in a Workload. With it, no size exceeds 2^63 bytes.
	PointsMax = 100_000_000_000
	// PayloadBytesMax is the largest average size of a payload.
	PayloadBytesMax = 32 << 20
	// ServersMax is the largest number of servers that a plan may have.
	ServersMax = 1_000

	// memoryShare is the share of a machine's memory that a server takes by default.
	memoryShare = 0.75
	// logBytes is the disk space for the logs of a node in a cluster.
	logBytes = 1 << 30
	// searchesPerCore is a cautious estimate for searches with a graph, over HTTP, on a slow core.
	searchesPerCore = 1_000
	// coresMin lets searches continue while a core builds the graph.
	coresMin = 2
)

func (w *Workload) check() error {
	invalid := func(what string, value, least, most any) error {
		return api.Errorf(api.KindInvalid, "%s: %v invalid, must be from %v to %v", what, value, least, most)
	}
	switch {
	case w.Points < 1 || w.Points > PointsMax:
		return invalid("points", w.Points, 1, PointsMax)
	case w.Dim < 1 || w.Dim > api.MaxDimension:
		return invalid("dim", w.Dim, 1, api.MaxDimension)
	case w.PayloadBytes < 0 || w.PayloadBytes > PayloadBytesMax:
		return invalid("payload", w.PayloadBytes, 0, PayloadBytesMax)
	case w.Replicas < 1 || w.Replicas > ServersMax:
		return invalid("replicas", w.Replicas, 1, ServersMax)
	case !(w.Searches >= 0 && w.Searches <= ServersMax*searchesPerCore):
		return invalid("searches", w.Searches, 0, ServersMax*searchesPerCore)
	}
	return nil
}

// Compute returns what a workload needs. The plan has at least as many servers as replicas.
func Compute(w Workload) (Needs, error) {
	if err := w.check(); err != nil {
		return Needs{}, err
	}
	fits := func(memory int64) bool { return w.ServerMemory <= 0 || memory <= w.ServerMemory }
	for servers, fewest := w.Replicas, 0; servers <= ServersMax; servers++ {
		n := w.with(servers)
		if fewest == 0 && fits(n.MemoryMin) {
			fewest = servers
		}
		if fits(n.Memory) {
			n.ServersMin = fewest
			return n, nil
		}
	}
	return Needs{}, api.Errorf(api.KindInvalid,
		"%d servers with %d MiB each are too small for these points", ServersMax, w.ServerMemory>>20)
}

// with returns the needs of the workload if its points are divided among the given number of
// servers.
func (w *Workload) with(servers int) Needs {
	points := (w.Points*int64(w.Replicas) + int64(servers) - 1) / int64(servers)
	n := Needs{Servers: servers, Points: points}
	withoutCodes := indexBytes(points, 0)
	n.Index = indexBytes(points, w.codeBytes())
	n.MemoryLimit = engine.MemoryLimitFor(n.Index)
	n.MemoryLimitMin = engine.MemoryLimitFor(withoutCodes)
	n.Memory = int64(float64(n.MemoryLimit) / memoryShare)
	n.MemoryMin = int64(float64(n.MemoryLimitMin) / memoryShare)
	n.Codes = n.Index - withoutCodes
	n.Data = points * int64(w.pointBytes())
	n.SavedGraph = points * int64(w.codeBytes()+savedNodeBytes)
	// The disk has room for a second copy of the data. A node receives one after a long absence,
	// and a snapshot needs one too.
	n.Disk = 2*(n.Data+n.SavedGraph) + logBytes
	// If one server is down, the others must do its work.
	working := max(servers-1, 1)
	n.Cores = max(int(math.Ceil(w.Searches/searchesPerCore/float64(working))), coresMin)
	return n
}

// These sizes follow from the formats of index/hnsw, index/quant, engine and storage.
// TestAgainstServers compares the result with real servers.
const (
	rowAlign = 64 // codes take a multiple of this

	// nodeBytes is the average size of a node in the graph, without its code. A node has 32 links
	// on the lowest layer, 16 links on each higher layer, and five 32-bit numbers. All higher
	// layers together have a fifteenth as many nodes as the lowest layer.
	nodeBytes = 32*4 + 16*4/15 + 5*4
	// savedNodeBytes is the average size of a node without its code in the graph's file.
	savedNodeBytes = 137
	slotBytes      = 24 // an entry in the slot table
	// After points have been replaced, there is one free slot for every freeShare points.
	freeShare = 16

	// rowsBytes is for the keys, ids, checksums and versions of a point on disk.
	rowsBytes = 75
	// payloadShare is the compressed size of a payload, divided by the size of its JSON.
	payloadShare = 0.8
)

// codeBytes returns the size of a vector in the graph. Whether int8 codes also get a sketch depends
// on the data, so only a quarter of the largest sketch counts. Then a plan is within 15 % either
// way.
func (w *Workload) codeBytes() int {
	size := w.Dim
	switch w.Codec {
	case api.CodecInt8:
		size = (size + rowAlign - 1) / rowAlign * rowAlign
		return size + quant.SketchSizeMax(size)/4
	case api.CodecFloat32:
		size = 4 * w.Dim
	case api.CodecBinary:
		size = (w.Dim+63)/64*8 + 12
	case api.CodecProduct:
		size = (4*w.Dim + w.Compression - 1) / w.Compression
	}
	return (size + rowAlign - 1) / rowAlign * rowAlign
}

// indexBytes returns the memory for points in a graph that has so many bytes of each code in
// memory. The graph also has a hash table of codes, whose size is a power of two.
func indexBytes(points int64, codeBytes int) int64 {
	slots := points + points/freeShare
	table := int64(8) << bits.Len64(uint64(points+points/2))
	return slots*int64(codeBytes+nodeBytes+slotBytes) + table
}

// pointBytes returns the size of a point on disk.
func (w *Workload) pointBytes() int {
	return 4*w.Dim + rowsBytes + int(payloadShare*float64(w.PayloadBytes))
}
