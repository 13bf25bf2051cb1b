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
}

// NewMemory returns a budget of so many bytes.
func NewMemory(bytes int) *Memory {
	return &Memory{bytes: bytes, shares: New(bytes, "bytes of requests and answers in memory")}
}

// Bytes returns the size of the budget.
func (m *Memory) Bytes() int { return m.bytes }

// RequestBytesMax returns the size of the largest request that leaves room for others.
func (m *Memory) RequestBytesMax() int { return m.bytes / 2 }

// Used returns how many bytes are counted. After Grow or Overdraw, they can be more than Bytes.
func (m *Memory) Used() int { return int(m.used.Load()) }

// Grow counts n more bytes for a request of p that already holds so many, until Return is called.
// If they exceed the budget or a share, it counts nothing and returns an error of KindOverloaded.
//
// Large requests that grow in small steps can fill the budget to the last byte. So a request that
// stays small may exceed the budget and the shares by a sixteenth of the budget.
func (m *Memory) Grow(p Principal, held, n int) error {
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
// only the bytes beyond the usual growth count. A body may need more than its share, such as an
// upload of many tiny points. It then takes more than half of the budget, so that no second one
// fits, but leaves room for ordinary requests.
func (m *Memory) TakeDecoded(bodyBytes, decodedBytes int, take func(n int) error) error {
	const usualGrowth = 2
	if most := 2 * m.bytes; decodedBytes > most {
		return api.Errorf(api.KindTooLarge, "the request has %d bytes, but would take about %d bytes of memory "+
			"when decoded, at most %d are accepted: split it into smaller requests", bodyBytes, decodedBytes, most)
	}
	if n := min(decodedBytes-usualGrowth*bodyBytes, m.bytes/8*5-bodyBytes); n > 0 {
		return take(n)
	}
	return nil
}

// TakeFromShare is like Grow, but only a full share refuses the bytes. It is for requests that
// other clients must not be able to hold up.
func (m *Memory) TakeFromShare(p Principal, n int) error {
	err := m.shares.Take(p, n)
	if err == nil {
		m.used.Add(int64(n))
	}
	return err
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
