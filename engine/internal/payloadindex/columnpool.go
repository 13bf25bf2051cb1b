package payloadindex

import (
	"container/list"
	"sync"
	"sync/atomic"
)

// ColumnPool bounds the memory of the columns of many shards. Any reader can make a shard create
// columns, so they must not take the room of writes. It is safe for concurrent use.
type ColumnPool struct {
	bytesMax int64
	bytes    atomic.Int64 // Invariant: the sum of Column.bytes

	mu      sync.Mutex // guards columns and Column.pooled; taken after Columns.mu, and before Column.mu
	columns list.List  // of *Column, the most recently used first
}

// NewColumnPool returns a pool whose columns stop growing at bytesMax.
func NewColumnPool(bytesMax int64) *ColumnPool { return &ColumnPool{bytesMax: bytesMax} }

// MakeRoom drops the least recently used columns until half of the pool is free. It keeps the
// columns of some tests, which are about to grow.
func (p *ColumnPool) MakeRoom(tests []Test) {
	keep := map[*Column]bool{}
	for _, t := range tests {
		keep[t.Column] = true
	}
	p.shrink(p.bytesMax/2, keep)
}

// Clear drops all columns.
func (p *ColumnPool) Clear() { p.shrink(0, nil) }

func (p *ColumnPool) shrink(bytes int64, keep map[*Column]bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for e := p.columns.Back(); e != nil && p.bytes.Load() > bytes; {
		c := e.Value.(*Column)
		e = e.Prev()
		if !keep[c] {
			p.remove(c)
		}
	}
}

func (p *ColumnPool) full() bool { return p.bytes.Load() >= p.bytesMax }

// add makes a new column part of the pool.
func (p *ColumnPool) add(c *Column) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.pooled = p.columns.PushFront(c)
}

// touch notes the use of a column. It returns false if the column was dropped.
func (p *ColumnPool) touch(c *Column) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.pooled == nil {
		return false
	}
	p.columns.MoveToFront(c.pooled)
	return true
}

// drop frees a column, unless that has happened already.
func (p *ColumnPool) drop(c *Column) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.pooled != nil {
		p.remove(c)
	}
}

// remove needs the lock.
func (p *ColumnPool) remove(c *Column) {
	p.columns.Remove(c.pooled)
	c.pooled = nil
	c.empty()
}
