package api

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"strconv"

	"github.com/google/uuid"
)

// PointID identifies a point within its collection. It is an unsigned 64-bit number or a UUID. Ids
// can be compared with ==. The zero value is the number 0.
type PointID struct {
	uuid      [16]byte
	number    uint64
	partition uint32 // see InPartition
	isUUID    bool
}

// hyphenatedBytes is the length of a UUID in its usual form, with four hyphens.
const hyphenatedBytes = 36

// NumberID returns the numeric id n.
func NumberID(n uint64) PointID { return PointID{number: n} }

// UUIDID returns the id for the 16 bytes of a UUID.
func UUIDID(b [16]byte) PointID { return PointID{uuid: b, isUUID: true} }

// ParsePointID parses an id from a URL path: a decimal number, or a UUID in simple, hyphenated or
// urn:uuid: form. The case of its letters does not matter.
func ParsePointID(s string) (PointID, error) {
	if n, err := strconv.ParseUint(s, 10, 64); err == nil {
		return NumberID(n), nil
	}
	return parseUUID(s)
}

// parseUUID accepts the forms of uuid.Parse, except the one in braces.
func parseUUID(s string) (PointID, error) {
	u, err := uuid.Parse(s)
	if err != nil || len(s) == hyphenatedBytes+len("{}") {
		return PointID{}, invalidID(s)
	}
	return UUIDID(u), nil
}

func invalidID(s string) error {
	if len(s) > 80 {
		s = s[:80] + "…"
	}
	return Errorf(KindInvalid,
		"value %q is not a valid point ID, valid values are either an unsigned integer or a UUID", s)
}

// IsUUID reports whether the id is a UUID, and not a number.
func (id PointID) IsUUID() bool { return id.isUUID }

// Number returns the number of a numeric id.
func (id PointID) Number() uint64 { return id.number }

// UUID returns the bytes of a UUID id.
func (id PointID) UUID() [16]byte { return id.uuid }

// InPartition returns the id with another partition. The engine uses partitions while it reads
// several shard keys, to tell equal ids of different keys apart. Partitions are neither stored nor
// sent, and all ids in requests and results have the partition 0.
func (id PointID) InPartition(partition uint32) PointID {
	id.partition = partition
	return id
}

// Partition returns the partition of the id; see InPartition.
func (id PointID) Partition() uint32 { return id.partition }

// Compare orders ids. Numbers come before UUIDs. Numbers are ordered by value, UUIDs by their
// bytes.
func (id PointID) Compare(other PointID) int {
	if id.isUUID != other.isUUID {
		if other.isUUID {
			return -1
		}
		return 1
	}
	order := cmp.Compare(id.number, other.number)
	if id.isUUID {
		order = bytes.Compare(id.uuid[:], other.uuid[:])
	}
	if order != 0 {
		return order
	}
	return cmp.Compare(id.partition, other.partition)
}

// Tags of the binary form. They make numbers sort before UUIDs.
const (
	idTagNumber = 0x01
	idTagUUID   = 0x02
)

// UniqueIDs returns the ids in their order, without repetitions. It modifies the slice.
func UniqueIDs(ids []PointID) []PointID {
	seen := map[PointID]bool{}
	unique := ids[:0]
	for _, id := range ids {
		if !seen[id] {
			seen[id] = true
			unique = append(unique, id)
		}
	}
	return unique
}

// AppendBinary appends the binary form of the id: a tag byte, and 8 or 16 bytes in big-endian
// order. The binary forms sort like the ids.
func (id PointID) AppendBinary(dst []byte) []byte {
	if id.isUUID {
		return append(append(dst, idTagUUID), id.uuid[:]...)
	}
	return binary.BigEndian.AppendUint64(append(dst, idTagNumber), id.number)
}

// DecodePointID decodes the form of AppendBinary from the front of b. The result rest has the bytes
// that follow the id.
func DecodePointID(b []byte) (id PointID, rest []byte, err error) {
	switch {
	case len(b) >= 9 && b[0] == idTagNumber:
		return NumberID(binary.BigEndian.Uint64(b[1:])), b[9:], nil
	case len(b) >= 17 && b[0] == idTagUUID:
		return UUIDID([16]byte(b[1:17])), b[17:], nil
	}
	return PointID{}, b, fmt.Errorf("malformed binary point id % x", b[:min(len(b), 17)])
}

// Hash spreads ids evenly over 64 bits. It determines the shard of a point, so it is part of the
// storage format and must not change.
func (id PointID) Hash() uint64 {
	h := id.number
	if id.isUUID {
		h = mix64(binary.BigEndian.Uint64(id.uuid[:8])) ^ binary.BigEndian.Uint64(id.uuid[8:])
	}
	return mix64(h)
}

// mix64 is the finalizer of SplitMix64 (Steele, Lea, Flood, 2014).
func mix64(z uint64) uint64 {
	z += 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// String returns the decimal number or the lower-case hyphenated UUID.
func (id PointID) String() string {
	if !id.isUUID {
		return strconv.FormatUint(id.number, 10)
	}
	return uuid.UUID(id.uuid).String()
}

// AppendJSON appends the id as a JSON number or string.
func (id PointID) AppendJSON(dst []byte) []byte {
	if !id.isUUID {
		return strconv.AppendUint(dst, id.number, 10)
	}
	dst = append(dst, '"')
	dst = append(dst, id.String()...)
	return append(dst, '"')
}

// MarshalJSON implements json.Marshaler.
func (id PointID) MarshalJSON() ([]byte, error) { return id.AppendJSON(nil), nil }

// UnmarshalJSON accepts an unsigned integer up to 2^64-1, without loss of precision, or a string
// with a UUID. It refuses a string of digits.
func (id *PointID) UnmarshalJSON(b []byte) error {
	b = bytes.TrimSpace(b)
	var err error
	if len(b) >= 2 && b[0] == '"' && b[len(b)-1] == '"' {
		*id, err = parseUUID(string(b[1 : len(b)-1]))
		return err
	}
	n, err := strconv.ParseUint(string(b), 10, 64)
	if err != nil {
		return invalidID(string(b))
	}
	*id = NumberID(n)
	return nil
}
