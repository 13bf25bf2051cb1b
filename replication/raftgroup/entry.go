package raftgroup

import (
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/vectord/vectord/internal/binary"
)

// An entry is the data of one raft.Log: the operations that a leader has batched. Its encoding, all
// numbers little-endian or varints:
//
//	version 1 byte · term uvarint · time uvarint · count uvarint · operations ·
//	CRC-32C of everything before, 4 bytes
//
// The encoding of an operation:
//
//	origin 8 bytes · number uvarint · group uvarint · size uvarint · command
type entry struct {
	term uint64 // in which the leader proposed it
	time int64  // milliseconds since the Unix epoch, by the leader's clock
	ops  []operation
}

// An operation is a proposal as it is stored in the log. A process recognises its own operations by
// the fields origin and number.
type operation struct {
	origin  uint64 // random number of the process that proposed it, drawn when the process started
	number  uint64
	group   uint32
	command []byte

	// asOf is not stored. Unless it is 0, the leader refuses the operation if its log has a setting
	// after this entry, see deferred.go.
	asOf uint64
}

const (
	entryVersion = 1
	// maxOperations is how many operations an entry may have. The position of an operation in its
	// entry must fit in operationBits bits.
	maxOperations = 1 << operationBits
	operationBits = 12
	// operationOverhead bounds the encoded size of an operation without its command. Uvarints of 64
	// and 32 bits take at most 10 and 5 bytes.
	operationOverhead = 8 + 10 + 2*5
	operationSizeMin  = 8 + 3
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errDamaged = errors.New("damaged log entry")

// beginEntry appends the header of an entry with count operations. The caller then appends the
// operations with appendOperation, and the checksum with sealEntry.
func beginEntry(dst []byte, term uint64, time int64, count int) []byte {
	dst = append(dst, entryVersion)
	dst = binary.AppendUvarint(dst, term)
	dst = binary.AppendUvarint(dst, time)
	return binary.AppendUvarint(dst, count)
}

func appendOperation(dst []byte, op *operation) []byte {
	dst = binary.AppendFixed64(dst, op.origin)
	dst = binary.AppendUvarint(dst, op.number)
	dst = binary.AppendUvarint(dst, op.group)
	return binary.AppendBytes(dst, op.command)
}

func sealEntry(dst []byte) []byte {
	return binary.AppendFixed32(dst, crc32.Checksum(dst, castagnoli))
}

// decodeEntry decodes an entry. Its commands alias b.
func decodeEntry(b []byte) (entry, error) {
	if len(b) < 1+crc32.Size {
		return entry{}, fmt.Errorf("%w: %d bytes", errDamaged, len(b))
	}
	end := len(b) - crc32.Size
	sum := binary.Reader{Rest: b[end:]}
	if stored, computed := sum.Fixed32(), crc32.Checksum(b[:end], castagnoli); stored != computed {
		return entry{}, fmt.Errorf("%w: checksum is %08x, expected %08x", errDamaged, computed, stored)
	}
	if b[0] != entryVersion {
		return entry{}, fmt.Errorf("log entry of version %d, this program reads version %d", b[0], entryVersion)
	}
	r := binary.Reader{Rest: b[1:end]}
	e := entry{term: r.Uvarint(), time: r.Int64()}
	e.ops = make([]operation, min(r.Count(operationSizeMin), maxOperations))
	for i := range e.ops {
		e.ops[i] = readOperation(&r)
	}
	if err := r.End(); err != nil {
		return entry{}, fmt.Errorf("%w: operations: %w", errDamaged, err)
	}
	return e, nil
}

func readOperation(r *binary.Reader) operation {
	return operation{origin: r.Fixed64(), number: r.Uvarint(), group: r.Uvarint32(), command: r.Bytes()}
}
