package commands

import (
	"bytes"
	"errors"
	"io"
	"math"
	"strconv"
	"strings"
	"sync"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// Fingerprint returns a hash that tells a repeated submission of a task from another task. Its
// upper half is the same for all ways to write the JSON of the payload and the metadata. Its lower
// half depends on their bytes. Fingerprints are stored, so neither half may change. Compare them
// with SameTask.
func Fingerprint(n api.NewTask) uint64 {
	ofBytes := hashOfTask(n)
	n.Payload = binary.AppendFixed64(nil, hashOfValue(n.Payload))
	n.Metadata = binary.AppendFixed64(nil, hashOfValue(n.Metadata))
	return hashOfTask(n)&^math.MaxUint32 | ofBytes&math.MaxUint32
}

// SameTask reports whether two fingerprints agree in either half. For two different tasks, that
// happens once in 2³¹ times.
func SameTask(a, b uint64) bool { return a>>32 == b>>32 || uint32(a) == uint32(b) }

// hashOfTask returns a hash of the bytes of a task.
func hashOfTask(n api.NewTask) uint64 {
	// The refs belong to the fingerprint, because the tasks that they name get new ids with each
	// submission. The trace does not, because each attempt to submit has its own.
	n.TraceParent = ""
	body := AppendBody(nil, &n)
	for _, ref := range n.DependsOnRefs {
		body = binary.AppendBytes(body, ref)
	}
	return xxh3.Hash(body)
}

// FingerprintOfResult returns a hash that tells a repeated completion from a different one.
func FingerprintOfResult(result []byte) uint64 {
	return xxh3.Hash(result) | 1 // 0 means that the task was not completed
}

// SameValue reports whether two JSON texts have the same value. An empty text means null.
func SameValue(a, b []byte) bool { return hashOfValue(a) == hashOfValue(b) }

// A valueHasher reads one JSON text at a time.
type valueHasher struct {
	text     bytes.Reader
	decoder  jsontext.Decoder
	unquoted []byte
}

var valueHashers = sync.Pool{New: func() any { return new(valueHasher) }}

// hashOfValue returns the same hash for all JSON texts with the same value, and 0 for null. A text
// without a clear value is hashed as it is. Examples are invalid JSON, an object with a name twice,
// and half of a surrogate pair. Fingerprints are stored, so the hash must never change.
func hashOfValue(text []byte) uint64 {
	if len(text) == 0 {
		return 0
	}
	h := valueHashers.Get().(*valueHasher)
	defer valueHashers.Put(h)
	h.text.Reset(text)
	defer h.text.Reset(nil)
	h.decoder.Reset(&h.text)
	if hash, err := h.next(); err == nil {
		if _, err := h.decoder.ReadToken(); errors.Is(err, io.EOF) {
			return hash
		}
	}
	return xxh3.Hash(text)
}

// next reads a value and returns its hash. The decoder limits the depth of the recursion.
func (h *valueHasher) next() (uint64, error) {
	kind := h.decoder.PeekKind()
	if kind == '[' || kind == '{' {
		return h.members(kind)
	}
	text, err := h.decoder.ReadValue()
	switch {
	case err != nil || kind == 'n':
		return 0, err
	case kind == '0':
		return xxh3.HashStringSeed(plainNumber(string(text)), uint64(kind)), nil
	case kind == '"':
		h.unquoted, err = jsontext.AppendUnquote(h.unquoted[:0], text)
		text = h.unquoted
	}
	return xxh3.HashSeed(text, uint64(kind)), err
}

// members reads an array or an object. It adds up the hashes of the members, each mixed with its
// position or its name. So the order of the members matters only in an array.
func (h *valueHasher) members(kind jsontext.Kind) (sum uint64, err error) {
	if _, err = h.decoder.ReadToken(); err != nil {
		return 0, err
	}
	for i := uint64(0); h.decoder.PeekKind() != ']' && h.decoder.PeekKind() != '}'; i++ {
		place := i
		if kind == '{' {
			if place, err = h.next(); err != nil {
				return 0, err
			}
		}
		value, err := h.next()
		if err != nil {
			return 0, err
		}
		sum += mix(place, value)
	}
	_, err = h.decoder.ReadToken()
	return mix(uint64(kind), sum), err
}

func mix(a, b uint64) uint64 {
	var both [16]byte
	return xxh3.Hash(binary.AppendFixed64(binary.AppendFixed64(both[:0], a), b))
}

// plainNumber writes a number as digits without zeros at either end, and an exponent. It does not
// round, so numbers of any length stay different.
func plainNumber(n string) string {
	mantissa, power, found := strings.Cut(strings.ToLower(n), "e")
	var exponent int64
	if found {
		var err error
		if exponent, err = strconv.ParseInt(power, 10, 32); err != nil {
			return n
		}
	}
	unsigned := strings.TrimPrefix(mantissa, "-")
	whole, fraction, _ := strings.Cut(unsigned, ".")
	digits := strings.TrimRight(whole+fraction, "0")
	exponent += int64(len(whole) - len(digits))
	if digits = strings.TrimLeft(digits, "0"); digits == "" {
		return "0"
	}
	return mantissa[:len(mantissa)-len(unsigned)] + digits + "e" + strconv.FormatInt(exponent, 10)
}
