package gossip

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// stateBytesMax is the maximum size of a message. Even the full state of originsMax nodes with
// records of the maximum size is smaller.
const stateBytesMax = 12 << 20

// A message consists of messageFormat, flags, the sender's ID, and items. Each item is a kind, a
// length and a body. Readers skip unknown kinds. Packets, streams and the full states of
// memberlist's push-pull all carry messages.
const (
	messageFormat = 1

	flagBulk = 1 // a response or a full state: most nodes already know its content

	itemRecord = 1 // hops, origin, incarnation, sequence, the encoded record
	itemDigest = 3 // at most one; for each known record: origin, incarnation, sequence, 8 bytes that are zero
	itemWant   = 4 // origin, wantRecord
	// Kind 2 and the 8 bytes of a digest were for counters that no version of vectord has used.

	wantRecord = 1
)

type message struct {
	from    string
	bulk    bool
	records []recordItem
	digest  []digestEntry
	asks    bool     // there is a digest, which may be empty
	wants   []string // nodes whose records the sender asks for
}

type recordItem struct {
	hops    uint8 // how many nodes have sent the record so far, the sender of this message included
	origin  string
	version Version
	raw     []byte // encoded, as received, including fields that this version does not know
	record  published
}

type digestEntry struct {
	origin  string
	version Version
}

func appendHeader(dst []byte, from string, flags byte) []byte {
	return binary.AppendBytes(append(dst, messageFormat, flags), from)
}

func appendRecordItem(dst []byte, it recordItem) []byte {
	body := binary.AppendBytes([]byte{it.hops}, it.origin)
	body = appendUvarints(body, it.version.Incarnation, it.version.Sequence)
	return appendField(dst, itemRecord, append(body, it.raw...))
}

func appendDigestItem(dst []byte, digest []digestEntry) []byte {
	var body []byte
	for _, e := range digest {
		body = binary.AppendBytes(body, e.origin)
		body = appendUvarints(body, e.version.Incarnation, e.version.Sequence)
		body = binary.AppendFixed64(body, 0)
	}
	return appendField(dst, itemDigest, body)
}

func appendWantItem(dst []byte, origin string) []byte {
	return appendField(dst, itemWant, append(binary.AppendBytes(nil, origin), wantRecord))
}

// decodeMessage decodes a message. The message's items alias b. If any part is malformed, it
// refuses the whole message with KindInvalid.
func decodeMessage(b []byte) (message, error) {
	var m message
	if len(b) > stateBytesMax {
		return m, api.Errorf(api.KindInvalid, "gossip message of %d bytes, at most %d are allowed",
			len(b), stateBytesMax)
	}
	r := newReader(b)
	if format := r.Byte(); format != messageFormat {
		return m, api.Errorf(api.KindInvalid, "gossip message of %d bytes is not of format %d",
			len(b), messageFormat)
	}
	m.bulk = r.Byte()&flagBulk != 0
	m.from = r.text(IDBytesMax)
	for len(r.Rest) > 0 {
		kind, f := r.field()
		switch kind {
		case itemRecord:
			it := recordItem{hops: f.Byte(), origin: f.text(IDBytesMax), version: f.version()}
			it.raw = f.Rest
			var err error
			if it.record, err = decodeRecord(it.raw); err != nil {
				return message{}, err
			}
			f.check(len(m.records) < originsMax)
			m.records = append(m.records, it)
		case itemDigest:
			f.check(!m.asks)
			m.asks = true
			for len(f.Rest) > 0 {
				e := digestEntry{f.text(IDBytesMax), Version{Incarnation: f.Uvarint(), Sequence: f.Uvarint()}}
				f.Fixed64()
				f.check(len(m.digest) < originsMax)
				m.digest = append(m.digest, e)
			}
		case itemWant:
			origin, parts := f.text(IDBytesMax), f.Byte()
			f.check(len(m.wants) < originsMax)
			if parts&wantRecord != 0 {
				m.wants = append(m.wants, origin)
			}
		}
		r.check(f.Err == nil)
	}
	if r.Err != nil {
		return message{}, api.Errorf(api.KindInvalid, "gossip message of %d bytes is malformed", len(b))
	}
	return m, nil
}
