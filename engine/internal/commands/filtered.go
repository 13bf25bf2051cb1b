package commands

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// FilteredWrite is a write by filter to all shards of a collection. It has one operation, no
// Numbers and no Result. Its shard is the first one of the collection.
type FilteredWrite struct {
	Write
	// Resolved says that the operation has the ids of all matching points. Otherwise it has no ids.
	Resolved bool
}

// Append encodes the command.
func (w *FilteredWrite) Append(dst []byte) ([]byte, error) {
	return w.appendBody(appendFlag(w.appendKind(dst, KindNumberedFilter, KindFilteredWrite), w.Resolved))
}

// DecodeFilteredWrite reads the body of a FilteredWrite.
func DecodeFilteredWrite(kind Kind, b []byte) (*FilteredWrite, error) {
	r := binary.Reader{Rest: b}
	var w Write
	if kind = w.readKind(&r, KindNumberedFilter, kind); kind != KindFilteredWrite {
		return nil, fmt.Errorf("decode write by filter: command of kind %d", kind)
	}

	resolved := r.Byte() != 0
	if err := w.readBody(&r); err != nil {
		return nil, err
	}
	if len(w.Operations) != 1 {
		return nil, fmt.Errorf("decode write by filter: %d operations, expected one", len(w.Operations))
	}
	if op := &w.Operations[0]; op.Filter == nil { // a filter without conditions is decoded as none
		op.Filter = &api.Filter{}
	}
	return &FilteredWrite{Write: w, Resolved: resolved}, nil
}

// ContinueWrite applies the pending writes of a collection to some points of one shard.
type ContinueWrite struct {
	Shard uint32
	Write uint64 // log index of the FilteredWrite whose filter matches the points
	Left  int    // how many points of all shards it still has to change, including these
	Last  bool   // the write ends with these points
	IDs   []api.PointID
}

// Append encodes the command.
func (c *ContinueWrite) Append(dst []byte) []byte {
	dst = binary.AppendFixed32(appendKind(dst, KindContinueWrite), c.Shard)
	dst = binary.AppendUvarint(binary.AppendFixed64(dst, c.Write), c.Left)
	return appendIDs(appendFlag(dst, c.Last), c.IDs)
}

// DecodeContinueWrite reads the body of a ContinueWrite.
func DecodeContinueWrite(b []byte) (*ContinueWrite, error) {
	r := binary.Reader{Rest: b}
	c := &ContinueWrite{Shard: r.Fixed32(), Write: r.Fixed64(), Left: r.Int(), Last: r.Byte() != 0, IDs: readIDs(&r)}
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("decode continuation of a write: %w", err)
	}
	return c, nil
}

func appendFlag(dst []byte, set bool) []byte {
	if set {
		return append(dst, 1)
	}
	return append(dst, 0)
}
