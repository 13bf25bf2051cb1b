package durable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"
)

// Pebble writes its logs and manifests as records, and splits each record into one or more chunks.
// A chunk never crosses the end of a 32 KiB block. It begins with a header. These are the fields of
// the header and their sizes in bytes; numbers are little-endian:
//
//	checksum 4 · size of the payload 2 · encoding 1 · number of the log 4 · synced 8
//
// The checksum covers everything after it. In manifests, the header ends after the encoding. In
// logs of Pebble's older formats, it ends after the number. The field synced is a guarantee: when
// the chunk was written, the log was durable at least up to that position.
const (
	blockSize      = 32 << 10
	headerShort    = 4 + 2 + 1
	headerNumbered = headerShort + 4
	headerSynced   = headerNumbered + 8

	encodingLast = 12 // the highest valid encoding
	// encodingTrailer marks the empty chunk at the end of a closed log. It contains the number of
	// the next log and has no checksum.
	encodingTrailer = 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns the checksum that chunks use: a rotated and shifted CRC-32C.
func checksum(b []byte) uint32 { return mask(crc32.Checksum(b, castagnoli)) }

func mask(c uint32) uint32 { return (c>>15 | c<<17) + 0xa282ead8 }

// chunk is a part of a record.
type chunk struct {
	payload     []byte // valid until the next call of the reader
	first, last bool   // whether it is the first or last chunk of its record
	synced      int64
}

// reader reads the chunks of one log or manifest in order.
type reader struct {
	r        io.Reader
	number   uint32 // number of the log; chunks with other numbers remain from an earlier use of the file
	manifest bool
	block    []byte // the current block; only the last one may be shorter than blockSize
	start    int64  // position of the block in the file
	at       int    // offset of the next chunk in the block
	closed   bool   // the log ended with a trailer, so Pebble has closed it
	ended    bool   // the file ended after the last chunk
}

// position returns the position in the file where the next chunk begins, or should begin.
func (r *reader) position() int64 { return r.start + int64(r.at) }

// next returns the next chunk. It returns false where Pebble's replay stops: at the end of the log
// or at a damaged chunk.
func (r *reader) next() (c chunk, ok bool, err error) {
	for {
		rest := r.block[r.at:]
		if len(rest) < headerShort || isPadding(rest) {
			more, err := r.load()
			if err != nil || !more {
				r.ended = allZero(r.block[r.at:])
				return chunk{}, false, err
			}
			continue
		}
		if !r.manifest && isTrailer(rest, r.number) {
			r.at += headerNumbered
			r.closed = true
			return chunk{}, false, nil
		}
		c, size := r.decode(rest)
		r.at += size
		return c, size > 0, nil
	}
}

// load reads the next block. It returns false if there is none.
func (r *reader) load() (bool, error) {
	if r.block != nil && len(r.block) < blockSize {
		return false, nil
	}
	r.at = len(r.block) // even for the last block, because its padding is part of the log
	next := slices.Grow(r.block[:0], blockSize)[:blockSize]
	n, err := io.ReadFull(r.r, next)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	if err != nil || n == 0 {
		return false, err
	}
	r.start += int64(len(r.block))
	r.block, r.at = next[:n], 0
	return true, nil
}

// isPadding reports whether the rest of a block is padding, because it is too short for another
// chunk.
func isPadding(rest []byte) bool {
	if len(rest) >= headerSynced {
		return false
	}
	if len(rest) >= headerNumbered {
		return allZero(rest)
	}
	return allZero(rest[:headerShort])
}

func allZero(b []byte) bool { return !slices.ContainsFunc(b, func(b byte) bool { return b != 0 }) }

func isTrailer(b []byte, number uint32) bool {
	return len(b) >= headerNumbered && bytes.Equal(b[:headerShort], []byte{headerShort - 1: encodingTrailer}) &&
		binary.LittleEndian.Uint32(b[headerShort:]) == number+1
}

// decode returns the chunk at the start of b and its size, or size 0 if there is no valid chunk.
func (r *reader) decode(b []byte) (c chunk, size int) {
	if len(b) < headerShort || b[headerShort-1] == 0 || b[headerShort-1] > encodingLast {
		return chunk{}, 0
	}
	// There are four encodings for each kind of header: a whole record, and a record's first,
	// middle and last chunk.
	kind, part := (b[headerShort-1]-1)/4, (b[headerShort-1]-1)%4
	header := [...]int{headerShort, headerNumbered, headerSynced}[kind]
	end := header + int(binary.LittleEndian.Uint16(b[4:]))
	if end > len(b) || kind > 0 && binary.LittleEndian.Uint32(b[headerShort:]) != r.number ||
		binary.LittleEndian.Uint32(b) != checksum(b[headerShort-1:end]) {
		return chunk{}, 0
	}
	c = chunk{payload: b[header:end], first: part < 2, last: part == 0 || part == 3}
	if header == headerSynced {
		c.synced = int64(binary.LittleEndian.Uint64(b[headerNumbered:]))
	}
	return c, end
}

// skip must be called when the method next has found a damaged chunk. It moves to the first valid
// chunk after the damaged one, or returns false if there is none. It works only for logs, not for
// manifests.
func (r *reader) skip() (bool, error) {
	number := binary.LittleEndian.AppendUint32(nil, r.number)
	for {
		for from := r.at + 1; from+headerNumbered <= len(r.block); {
			found := bytes.Index(r.block[from+headerShort:], number)
			if found < 0 {
				break
			}
			from += found
			if _, size := r.decode(r.block[from:]); size > 0 {
				r.at = from
				return true, nil
			}
			from++
		}
		if more, err := r.load(); err != nil || !more {
			return false, err
		}
		if _, size := r.decode(r.block); size > 0 {
			return true, nil
		}
	}
}
