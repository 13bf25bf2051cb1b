package gossip

import (
	"cmp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// Limits of what a node publishes. Both the publisher and the receivers check them.
const (
	recordBytesMax  = 8 << 10 // a record, encoded
	IDBytesMax      = 64      // a node's id
	addressBytesMax = 261     // host:port, the host of 255 bytes at most
	buildBytesMax   = 64      // Record.Build

	suspicionsMax = 16 // suspicions in one record
	versionMax    = 1 << 62
)

// Version orders what one node publishes: by its incarnation, which rises with each start of the
// node, and then by a sequence number. Both are at least 1. The zero Version means that nothing was
// heard of the node.
type Version struct {
	Incarnation, Sequence uint64
}

// Compare returns -1 if v is older than w, 0 if v and w are equal, and 1 if v is newer.
func (v Version) Compare(w Version) int {
	return cmp.Or(cmp.Compare(v.Incarnation, w.Incarnation), cmp.Compare(v.Sequence, w.Sequence))
}

func (v Version) valid() bool {
	return v.Incarnation-1 < versionMax && v.Sequence-1 < versionMax
}

// Record is what a node publishes about itself. It is only a hint, and may be out of date when it
// is read. The zero value is an empty record.
type Record struct {
	Addresses   Addresses
	Build       string // the program's version
	Commands    Range  // versions of commands that the node can apply
	MemoryBytes uint64 // memory that the node uses
}

// Addresses are where a node listens, each host:port.
type Addresses struct {
	Gossip string // set by this package; Publish ignores it
	Raft   string
}

// Range is an inclusive range of versions.
type Range struct {
	Min, Max uint32
}

// published is what nodes send: a node's record, and what this package adds to it.
type published struct {
	Record
	suspicions []suspicion
}

// suspicion says that another node did not answer the probes of the node that publishes the
// suspicion. It contains the other node's ID, and the last version of that node that the publisher
// knew. The suspicion ends when the other node publishes a newer version.
type suspicion struct {
	id      string
	version Version
}

// The fields of an encoded record. Each is a tag, a length and a body. Readers skip unknown tags,
// and everything in a body after the parts that they know. So fields and parts can be added. Tags
// are never reused.
const (
	fieldGossip    = 2
	fieldRaft      = 3
	fieldBuild     = 5
	fieldCommands  = 6 // min, max
	fieldSuspicion = 9 // repeated: id, incarnation, sequence
	fieldMemory    = 10
	// The tags 4, 7 and 8 are reserved.
)

// appendRecord encodes p. Equal values have equal encodings.
func appendRecord(dst []byte, p published) []byte {
	for _, f := range []struct {
		tag  uint64
		text string
	}{{fieldGossip, p.Addresses.Gossip}, {fieldRaft, p.Addresses.Raft}, {fieldBuild, p.Build}} {
		if f.text != "" {
			dst = appendField(dst, f.tag, []byte(f.text))
		}
	}
	var body []byte
	if p.Commands != (Range{}) {
		body = appendUvarints(body[:0], uint64(p.Commands.Min), uint64(p.Commands.Max))
		dst = appendField(dst, fieldCommands, body)
	}
	if p.MemoryBytes != 0 {
		dst = appendField(dst, fieldMemory, appendUvarints(body[:0], p.MemoryBytes))
	}
	for _, s := range p.suspicions {
		body = binary.AppendBytes(body[:0], s.id)
		body = appendUvarints(body, s.version.Incarnation, s.version.Sequence)
		dst = appendField(dst, fieldSuspicion, body)
	}
	return dst
}

// decodeRecord decodes a record of this or a later version of the program. Its errors are of
// KindInvalid.
func decodeRecord(b []byte) (published, error) {
	var p published
	if len(b) > recordBytesMax {
		return p, api.Errorf(api.KindInvalid, "gossip record of %d bytes, at most %d are allowed",
			len(b), recordBytesMax)
	}
	r := newReader(b)
	for len(r.Rest) > 0 {
		tag, f := r.field()
		switch tag {
		case fieldGossip:
			p.Addresses.Gossip = f.all(addressBytesMax)
		case fieldRaft:
			p.Addresses.Raft = f.all(addressBytesMax)
		case fieldBuild:
			p.Build = f.all(buildBytesMax)
		case fieldCommands:
			p.Commands = Range{Min: f.Uvarint32(), Max: f.Uvarint32()}
		case fieldMemory:
			p.MemoryBytes = f.Uvarint()
		case fieldSuspicion:
			f.check(len(p.suspicions) < suspicionsMax)
			p.suspicions = append(p.suspicions, suspicion{id: f.text(IDBytesMax), version: f.version()})
		}
		r.check(f.Err == nil)
	}
	if r.Err != nil {
		return published{}, api.Errorf(api.KindInvalid, "gossip record of %d bytes is malformed", len(b))
	}
	return p, nil
}

// check returns an error for a record that other nodes would refuse.
func (r Record) check() error {
	if len(r.Addresses.Raft) > addressBytesMax {
		return api.Errorf(api.KindInvalid, "gossip record: raft address of %d bytes, at most %d are allowed",
			len(r.Addresses.Raft), addressBytesMax)
	}
	if len(r.Build) > buildBytesMax {
		return api.Errorf(api.KindInvalid, "gossip record: build of %d bytes, at most %d are allowed",
			len(r.Build), buildBytesMax)
	}
	return nil
}

// reader reads records and messages.
type reader struct{ binary.Reader }

func newReader(b []byte) reader { return reader{binary.Reader{Rest: b}} }

// check makes the reader fail unless ok is true.
func (r *reader) check(ok bool) {
	if !ok {
		r.Fail(binary.ErrMalformed)
	}
}

// field reads what appendField has written. The returned reader reads only the body of that field.
func (r *reader) field() (tag uint64, body reader) { return r.Uvarint(), newReader(r.Bytes()) }

func (r *reader) version() Version {
	v := Version{Incarnation: r.Uvarint(), Sequence: r.Uvarint()}
	r.check(v.valid())
	return v
}

// text reads a string of 1 to limit bytes.
func (r *reader) text(limit int) string {
	b := r.Bytes()
	r.check(len(b) > 0 && len(b) <= limit)
	return string(b)
}

// all returns everything that is not read yet as a string. The reader fails if that is longer than
// limit bytes.
func (r *reader) all(limit int) string {
	r.check(len(r.Rest) <= limit)
	return string(r.Rest)
}

func appendField(dst []byte, tag uint64, body []byte) []byte {
	return binary.AppendBytes(binary.AppendUvarint(dst, tag), body)
}

func appendUvarints(dst []byte, values ...uint64) []byte {
	for _, v := range values {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}
