package reshard

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/storage"
)

// A shard that will be replaced records each change in a table of its DB. The key of a row is the
// shard's Journal, the index of the log entry, and the item that has changed. The row is empty.
//
// An item is a point or an idempotency record. All items of a shard are copied in ascending order
// first. Then the changed items are copied as they are at that time, again and again, until there
// are no more.
const (
	// Table has the recorded changes. The scheduler has no table with this letter.
	Table = 'c'

	itemPoint  = 'p' // followed by the id
	itemRecord = 'r' // followed by the key of the idempotency record
	itemEnd    = 'z' // comes after all items
)

const (
	// Each call of Rows or Changes returns about this many items or bytes at most.
	itemsMax = 1000
	bytesMax = 4 << 20
)

// Journal stands for the recorded changes of one shard. It is the beginning of their keys. The zero
// value is the Journal of a distributed shard, which is alone in its DB.
type Journal string

// JournalOf returns the Journal of a shard in the main DB.
func JournalOf(shard uint32) Journal { return Journal(binary.BigEndian.AppendUint32(nil, shard)) }

// NoteChange records that a log entry has changed a point.
func (j Journal) NoteChange(b *storage.Batch, index uint64, id api.PointID) {
	b.PutRow(Table, id.AppendBinary(j.key(index, itemPoint)), nil)
}

// NoteRecord records that a log entry has stored an idempotency record.
func (j Journal) NoteRecord(b *storage.Batch, index uint64, key [16]byte) {
	b.PutRow(Table, append(j.key(index, itemRecord), key[:]...), nil)
}

func (j Journal) key(index uint64, item byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(j), index), item)
}

// Drop removes the recorded changes.
func (j Journal) Drop(b *storage.Batch) { b.DropRows(Table, []byte(j)) }

// Source reads the content of a shard that will be replaced.
type Source struct {
	storage.Reader
	Schema       *schema.Schema
	Shard, Group uint32
	Journal      Journal
}

// Content is a part of the content of a shard, as it is at the time of reading.
type Content struct {
	Points  []api.Point
	Deleted []api.PointID // points that do not exist any more
	Records []logentry.IdempotencyRecord
	bytes   int
}

// Full reports whether there may be more to copy after this part.
func (c *Content) Full() bool {
	return len(c.Points)+len(c.Deleted)+len(c.Records) >= itemsMax || c.bytes >= bytesMax
}

// Empty reports whether there is nothing to copy.
func (c *Content) Empty() bool { return len(c.Points)+len(c.Deleted)+len(c.Records) == 0 }

// Rows reads the next items of the shard. The first call gets nil, and each further call the
// position that the previous call returned. At the end the position stays the same.
func (s *Source) Rows(from []byte) (c Content, next []byte, err error) {
	switch {
	case len(from) == 0:
		from = []byte{itemPoint}
	case from[0] == itemPoint, from[0] == itemRecord && len(from) == 17, from[0] == itemEnd:
	default:
		return c, nil, fmt.Errorf("position %x is not one of a shard's rows", from)
	}
	if from[0] == itemPoint {
		var start *api.PointID
		if len(from) > 1 {
			id, _, err := api.DecodePointID(from[1:])
			if err != nil {
				return c, nil, err
			}
			start = &id
		}
		next = append([]byte{itemRecord}, make([]byte, 16)...)
		err = s.ScanPoints(s.Shard, start, func(id api.PointID, row storage.PointRow) (bool, error) {
			if c.Full() {
				next = id.AppendBinary([]byte{itemPoint})
				return false, nil
			}
			return true, s.addPoint(&c, id, row)
		})
		return c, next, err
	}
	next = []byte{itemEnd}
	if from[0] == itemEnd {
		return c, next, nil
	}
	err = s.ScanIdempotencyRecords(s.Group, [16]byte(from[1:]), func(key [16]byte, r storage.IdempotencyRecord) (bool, error) {
		if c.Full() {
			next = append([]byte{itemRecord}, key[:]...)
			return false, nil
		}
		c.addRecord(key, r)
		return true, nil
	})
	return c, next, err
}

// Changes reads the items that have changed after a position. It returns the position of the last
// change that it has read. The first call gets nil.
func (s *Source) Changes(after []byte) (c Content, last []byte, err error) {
	last = after
	read := map[string]bool{} // the items in c
	journal := []byte(s.Journal)
	err = s.ScanRows(Table, slices.Concat(journal, after, []byte{0}), func(key, _ []byte) (bool, error) {
		key, ours := bytes.CutPrefix(key, journal)
		if !ours {
			return false, nil
		}
		last = bytes.Clone(key)
		if item := key[8:]; !read[string(item)] {
			read[string(item)] = true
			if err := s.add(&c, item); err != nil {
				return false, err
			}
		}
		return !c.Full(), nil
	})
	return c, last, err
}

// add reads an item that has changed.
func (s *Source) add(c *Content, item []byte) error {
	if item[0] == itemRecord {
		key := [16]byte(item[1:])
		r, ok, err := s.IdempotencyRecord(s.Group, key)
		if ok {
			c.addRecord(key, r)
		}
		return err
	}
	id, _, err := api.DecodePointID(item[1:])
	if err != nil {
		return err
	}
	row, ok, err := s.Point(s.Shard, id)
	switch {
	case err != nil:
		return err
	case !ok:
		c.Deleted = append(c.Deleted, id)
		return nil
	}
	return s.addPoint(c, id, row)
}

func (s *Source) addPoint(c *Content, id api.PointID, row storage.PointRow) error {
	p := api.Point{ID: id, Payload: bytes.Clone(row.Payload), Expires: row.Expires}
	c.bytes += len(p.Payload)
	for _, number := range row.Vectors {
		spec := s.Schema.SpecOf(number)
		if spec == nil {
			continue // the name was dropped
		}
		v, ok, err := spec.Read(s.Reader, s.Shard, row.Slot)
		if err != nil {
			return err
		}
		if !ok {
			continue // see shard.Writer.move
		}
		c.bytes += 4 * (len(v.Values) + len(v.Indices))
		p.Vectors = append(p.Vectors, api.NamedVector{Name: spec.Name, Vector: v})
	}
	c.Points = append(c.Points, p)
	return nil
}

func (c *Content) addRecord(key [16]byte, r storage.IdempotencyRecord) {
	c.bytes += len(r.Result)
	c.Records = append(c.Records,
		logentry.IdempotencyRecord{Key: key, Time: r.Time, Fingerprint: r.Fingerprint, Result: bytes.Clone(r.Result)})
}

// Divide returns the part of the content for each of the shards that replace the given one.
func (c *Content) Divide(shard uint32, shards int) ([]Content, error) {
	parts := make([]Content, shards)
	for _, p := range c.Points {
		of := &parts[p.ID.Hash()%uint64(shards)]
		of.Points = append(of.Points, p)
	}
	for _, id := range c.Deleted {
		of := &parts[id.Hash()%uint64(shards)]
		of.Deleted = append(of.Deleted, id)
	}
	for _, r := range c.Records {
		if commands.IsReceipt(r.Result) {
			if err := addReceipt(parts, r); err != nil {
				return nil, err
			}
			continue
		}

		var shardIndex int
		r.Key, shardIndex = Moved(r.Key, shard, shards)
		parts[shardIndex].Records = append(parts[shardIndex].Records, r)
	}
	return parts, nil
}

// addReceipt gives a receipt to each new shard that may get one of its points, and to its new home.
func addReceipt(parts []Content, r logentry.IdempotencyRecord) error {
	receipt, err := commands.DecodeReceipt(r.Result)
	if err != nil {
		return err
	}

	home := commands.ReceiptKey(r.Key).Home(len(parts))
	for i := range parts {
		within := receipt.Within(commands.SliceOf(i, len(parts)))
		if len(within.Done) > 0 || i == home {
			r.Result = within.Encode()
			parts[i].Records = append(parts[i].Records, r)
		}
	}
	return nil
}

// Operations returns the operations that write the points.
func (c *Content) Operations() (ops []api.Operation) {
	if len(c.Points) > 0 {
		ops = append(ops, api.Operation{Kind: api.OpUpsert, Points: c.Points})
	}
	if len(c.Deleted) > 0 {
		ops = append(ops, api.Operation{Kind: api.OpDelete, IDs: c.Deleted})
	}
	return ops
}
