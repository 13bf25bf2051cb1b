package shard

import (
	"context"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/admission"
)

// Usage returns the number of the matching points, and their bytes as api.TenantUsage defines them.
// It reads only the points that have changed since an earlier call. It holds no lock, so it may
// miss a point that is just being replaced.
func (s *Shard) Usage(ctx context.Context, r *Request) (u api.TenantUsage, err error) {
	slots, err := s.matchingSlots(ctx, r)
	if err != nil {
		return u, err
	}

	known, dense := s.sizes.upTo(s.slots.limit()), DenseBytes(r.Schema)
	var read admission.Steps
	for _, slot := range slots {
		p, ok := s.slots.get(slot)
		if !ok {
			continue
		}

		entry := known[slot].Load()
		if entry == 0 || uint32(entry>>32) != uint32(p.version) {
			if err := read.Next(ctx); err != nil {
				return u, err
			}
			bytes, err := s.ownBytes(r.Schema, p.id)
			if err != nil {
				return u, err
			}
			entry = p.version<<32 | uint64(bytes)
			known[slot].Store(entry)
		}

		u.Points++
		u.Bytes += dense + int64(uint32(entry))
	}
	return u, nil
}

// matchingSlots returns the slots of the matching points that have not expired.
func (s *Shard) matchingSlots(ctx context.Context, r *Request) (slots []uint32, err error) {
	err = s.settled(ctx, r.Filter, r.Now, func(found *payloadindex.Matches) error {
		if found != nil {
			slots = found.AsFilter().AppendSlots(nil)
			return nil
		}
		for slot := range s.slots.limit() {
			slots = append(slots, slot)
		}
		return nil
	})
	return slots, err
}

// DenseBytes returns the bytes that the dense vectors of a schema add to each point. They also
// count if the point lacks them, because it may get them without a write of its own.
func DenseBytes(c *schema.Schema) (bytes int64) {
	for _, spec := range c.Specs {
		if spec.Kind == api.DenseVector {
			bytes += 4 * int64(spec.Dim)
		}
	}
	return bytes
}

// ownBytes returns the bytes of a point's payload, and of its vectors that have no fixed size.
func (s *Shard) ownBytes(c *schema.Schema, id api.PointID) (int, error) {
	row, _, err := s.Store.Point(s.ID, id)
	if err != nil {
		return 0, err
	}

	bytes := len(row.Payload)
	for _, number := range row.Vectors {
		spec := c.SpecOf(number)
		if spec == nil || spec.Kind == api.DenseVector {
			continue
		}
		v, _, err := spec.Read(s.Store.Reader, s.ID, row.Slot)
		if err != nil {
			return 0, err
		}
		bytes += 4 * (len(v.Values) + len(v.Indices))
	}
	return bytes, nil
}

// sizeCache keeps the results of ownBytes by slot. An entry has the low half of the point's version
// in its high half, so a change of the point makes it invalid. Shards whose usage nobody asks for
// have no entries.
type sizeCache struct {
	entries atomic.Pointer[[]atomic.Uint64]
}

// upTo returns the entries, of which there are at least so many. An entry that is stored while
// another call grows the cache may get lost, which only costs a read.
func (c *sizeCache) upTo(slots uint32) []atomic.Uint64 {
	var old []atomic.Uint64
	if entries := c.entries.Load(); entries != nil {
		old = *entries
	}
	if len(old) >= int(slots) {
		return old
	}

	grown := make([]atomic.Uint64, slots+slots/4)
	for i := range old {
		grown[i].Store(old[i].Load())
	}
	c.entries.Store(&grown)
	return grown
}
