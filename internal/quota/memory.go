package quota

import (
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// DefaultMemoryBytes is the size of the Memory of a server that was not given one.
const DefaultMemoryBytes = 512 << 20

// Memory is the budget of bytes for the requests and responses of all protocols. Unlike a Limit, it
// enforces the whole as well as the shares. Its methods may be called concurrently.
type Memory struct {
	bytes  int
	used   atomic.Int64
	shares *Limit

	written     atomic.Int64 // the part of used that writes have taken for themselves
	writeShares *Limit       // of written

	line  line
	extra atomic.Int64 // bytes that the request with the line's turn has beside the budget
}

// NewMemory returns a budget of so many bytes.
func NewMemory(bytes int) *Memory {
	m := &Memory{bytes: bytes, shares: New(bytes, "bytes of requests and answers in memory")}
	m.writeShares = New(m.writtenMax(), "bytes of writes in memory")
	return m
}

// writtenMax returns how much of the budget writes may use. The rest is for reads, because writes
// wait until their deadlines while a cluster has no majority.
func (m *Memory) writtenMax() int { return max(1, m.bytes/4*3) }

// workMax returns how much memory a request may need for its decoded form, or for one piece of
// work.
func (m *Memory) workMax() int { return 2 * m.bytes }

// most returns how much of the budget a request of p gets on an idle server.
func (m *Memory) most(p Principal) int {
	if p == Owner {
		return m.bytes
	}
	return m.shares.Each()
}

func errTooLarge(bytes, most int) error {
	return api.Errorf(api.KindTooLarge, "the request would take at least %d bytes of memory, at most %d are accepted", bytes, most)
}

// Bytes returns the size of the budget.
func (m *Memory) Bytes() int { return m.bytes }

// RequestBytesMax returns the size of the largest request that leaves room for others.
func (m *Memory) RequestBytesMax() int { return m.bytes / 2 }

// Used returns how many bytes are counted. They can be more than Bytes.
func (m *Memory) Used() int { return int(m.used.Load() + m.extra.Load()) }

// Grow counts n more bytes for a request of p that already holds so many, until Return is called.
// If they exceed the budget or a share, it counts nothing and returns an error of KindOverloaded,
// or of KindTooLarge if they would also do so on an idle server.
//
// Large requests that grow in small steps can fill the budget to the last byte. So a request that
// stays small may exceed the budget and the shares by a sixteenth of the budget.
func (m *Memory) Grow(p Principal, held, n int) error {
	if most := m.most(p); held+n > most {
		return errTooLarge(held+n, most)
	}

	headroom := 0
	if small := m.bytes / 256; held+n <= small {
		headroom = m.bytes / 16
	}
	if err := m.shares.take(p, n, headroom); err != nil {
		return err
	}
	if m.used.Add(int64(n)) > int64(m.bytes+headroom) {
		m.Return(p, n)
		return api.Errorf(api.KindOverloaded, "requests and answers in memory would exceed %d bytes", m.bytes)
	}
	return nil
}

// TakeDecoded reserves memory for the decoded form of a body that is already counted. It calls take
// with the number of bytes, unless there are none. If the decoded form is too large even for an
// idle server, it returns an error of KindTooLarge.
//
// The budget is a small part of the memory limit because every body grows when it is decoded. So
// only the bytes beyond the usual growth count.
func (m *Memory) TakeDecoded(bodyBytes, decodedBytes int, take func(n int) error) error {
	const usualGrowth = 2
	if most := m.workMax(); decodedBytes > most {
		return api.Errorf(api.KindTooLarge, "the request has %d bytes, but would take about %d bytes of memory "+
			"when decoded, at most %d are accepted: split it into smaller requests", bodyBytes, decodedBytes, most)
	}
	if n := decodedBytes - usualGrowth*bodyBytes; n > 0 {
		return take(n)
	}
	return nil
}

// Overdraw is like Grow, but refuses nothing. It is for a response that already exists.
func (m *Memory) Overdraw(p Principal, n int) {
	m.shares.add(p, n)
	m.used.Add(int64(n))
}

// Return stops counting n bytes of p.
func (m *Memory) Return(p Principal, n int) {
	m.shares.Return(p, n)
	m.used.Add(int64(-n))
}
