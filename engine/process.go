package engine

import (
	runtimemetrics "runtime/metrics"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/machine"
)

// Process is what the DBs of one process share: the memory limit and the metrics. A member of a
// cluster has several DBs, because each distributed shard and each team has its own.
type Process struct {
	// CommandBytes is api.MaxCommandBytes. Only tests change it, before they open a DB. It must
	// be the same for all replicas.
	CommandBytes int
	// NewestVersion is logversion.Newest. Tests of upgrades raise it, before they open a DB.
	NewestVersion uint32

	memoryLimit   int64                 // bytes; 0: none
	machineMemory func() (int64, error) // machine.Memory, except in tests
	metrics       *metrics
	indexes       *vectorindex.Metrics
	columns       *payloadindex.ColumnPool

	mu sync.RWMutex // guards dbs, and is held while a method uses the DBs
	// dbs are the open DBs. The node's main DB comes first, because it opens first and closes last.
	dbs []*DB
	// This hot set stays empty and only keeps the counters of closed DBs. Without these, the sums
	// over all hot sets would decrease when a DB closes.
	past *vectorindex.HotSet
}

// NewProcess returns a process without DBs. memoryLimit is in bytes; 0 means no limit. The metrics
// are registered with registry, unless it is nil.
func NewProcess(memoryLimit int64, registry prometheus.Registerer) *Process {
	p := &Process{CommandBytes: api.MaxCommandBytes, NewestVersion: logversion.Newest, memoryLimit: memoryLimit,
		machineMemory: machine.Memory, past: vectorindex.NewHotSet(0)}
	p.columns = payloadindex.NewColumnPool(columnBytes(memoryLimit))
	p.metrics = newMetrics(p, registry)
	p.indexes = vectorindex.NewMetrics(registry, p.eachHotSet, p.eachIndex)
	return p
}

// MemoryLimit returns the limit in bytes, or 0 if there is none.
func (p *Process) MemoryLimit() int64 { return p.memoryLimit }

// Memory returns how many bytes the process uses: the memory of the Go runtime, the graphs and
// caches outside of it, and an estimate for the program.
func (p *Process) Memory() int64 {
	samples := []runtimemetrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	runtimemetrics.Read(samples)
	_, outside, _ := p.memoryBytes()
	return int64(samples[0].Value.Uint64()-samples[1].Value.Uint64()) + outside + p.mallocBytes() + programBytes
}

// Refusal returns why writes that add data are refused, or nil if they are accepted.
func (p *Process) Refusal() (err error) {
	p.each(func(db *DB) {
		if err == nil {
			err = db.budget.Refusal()
		}
	})
	return err
}

// Points returns how many points the process keeps.
func (p *Process) Points() (n int64) {
	p.each(func(db *DB) { n += db.size().Points })
	return n
}

func (p *Process) join(db *DB) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dbs = append(p.dbs, db)
}

func (p *Process) leave(db *DB) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dbs = slices.DeleteFunc(p.dbs, func(other *DB) bool { return other == db })
	p.past.AddCounts(db.hot)
}

// memoryBytes returns how many bytes all DBs use on the Go heap and outside of it, and the number
// of DBs.
func (p *Process) memoryBytes() (heap, outside int64, dbs int) {
	p.each(func(db *DB) {
		h, out := db.memoryBytes()
		heap, outside, dbs = heap+h, outside+out, dbs+1
	})
	return heap, outside, dbs
}

// taskBytes returns how many bytes the tasks of all DBs use.
func (p *Process) taskBytes() (bytes int64) {
	p.each(func(db *DB) {
		if db.taskBytes != nil {
			bytes += db.taskBytes()
		}
	})
	return bytes
}

// HeapLimit returns the part of the memory limit that the Go heap may use now. There must be a
// limit.
func (p *Process) HeapLimit() int64 {
	_, outside, _ := p.memoryBytes()
	return heapLimit(p.memoryLimit, outside, p.mallocBytes())
}

// mallocBytes returns how many bytes the stores of all DBs use outside the Go heap.
func (p *Process) mallocBytes() (bytes int64) {
	p.each(func(db *DB) { bytes += db.store.MallocBytes() })
	return bytes
}

// ofMain returns a function that calls value with the node's main DB.
func (p *Process) ofMain(value func(*DB) int) func() float64 {
	return func() float64 {
		p.mu.RLock()
		defer p.mu.RUnlock()
		if len(p.dbs) == 0 {
			return 0
		}
		return float64(value(p.dbs[0]))
	}
}

func (p *Process) each(fn func(*DB)) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	for _, db := range p.dbs {
		fn(db)
	}
}

func (p *Process) eachShard(fn func(*shard.Shard)) { p.each(func(db *DB) { db.eachShard(fn) }) }

func (p *Process) eachIndex(fn func(*vectorindex.Index)) { p.each(func(db *DB) { db.eachIndex(fn) }) }

func (p *Process) eachHotSet(fn func(*vectorindex.HotSet)) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	fn(p.past)
	for _, db := range p.dbs {
		fn(db.hot)
	}
}
