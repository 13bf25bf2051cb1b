package api

import (
	"encoding/binary"
	"math"
	"slices"
)

// ModelFingerprint identifies a model by what it computes: it has the vectors of a few fixed texts.
// For each vector it keeps a step, as a little-endian float32, and the first components, as signed
// bytes that are multiplied by the step. Its form is part of the log's format.
type ModelFingerprint []byte

const (
	fingerprintComponents = 128 // shorter vectors are padded with zeros
	fingerprintRowBytes   = 4 + fingerprintComponents

	// The same model does not compute the same bits everywhere: weights of 8 bits alone cost up to
	// 0.005 of the cosine.
	fingerprintCosineMin      = 0.99
	fingerprintLengthRatioMax = 1.1
)

// NewModelFingerprint returns the fingerprint of a model that has computed these vectors.
func NewModelFingerprint(vectors [][]float32) (f ModelFingerprint) {
	for _, v := range vectors {
		v = v[:min(len(v), fingerprintComponents)]
		var step float32
		for _, x := range v {
			step = max(step, max(x, -x)/math.MaxInt8)
		}
		var codes [fingerprintComponents]byte
		for i := 0; i < len(v) && step > 0; i++ {
			codes[i] = byte(int8(math.Round(float64(v[i] / step))))
		}
		f = append(binary.LittleEndian.AppendUint32(f, math.Float32bits(step)), codes[:]...)
	}
	return f
}

// Matches reports whether two fingerprints differ only by rounding. The lengths of the vectors
// count unless the distance is Cosine.
func (f ModelFingerprint) Matches(other ModelFingerprint, d Distance) bool {
	if len(f) == 0 || len(f) != len(other) || len(f)%fingerprintRowBytes != 0 {
		return false
	}
	for at := 0; at < len(f); at += fingerprintRowBytes {
		a, b := f[at:at+fingerprintRowBytes], other[at:at+fingerprintRowBytes]
		var ab, aa, bb int
		for i := 4; i < fingerprintRowBytes; i++ {
			x, y := int(int8(a[i])), int(int8(b[i]))
			ab, aa, bb = ab+x*y, aa+x*x, bb+y*y
		}
		normA, normB := math.Sqrt(float64(aa)), math.Sqrt(float64(bb))
		if (aa == 0) != (bb == 0) || float64(ab) < fingerprintCosineMin*normA*normB {
			return false
		}
		normA *= float64(math.Float32frombits(binary.LittleEndian.Uint32(a)))
		normB *= float64(math.Float32frombits(binary.LittleEndian.Uint32(b)))
		if d != Cosine && max(normA, normB) > fingerprintLengthRatioMax*min(normA, normB) {
			return false
		}
	}
	return true
}

// Vectors returns the beginnings of the vectors, as far as the fingerprint knows them.
func (f ModelFingerprint) Vectors() (vectors [][]float32) {
	for ; len(f) >= fingerprintRowBytes; f = f[fingerprintRowBytes:] {
		step, v := math.Float32frombits(binary.LittleEndian.Uint32(f)), make([]float32, fingerprintComponents)
		for i := range v {
			v[i] = step * float32(int8(f[4+i]))
		}
		vectors = append(vectors, v)
	}
	return vectors
}

// Normalized returns the fingerprint for the same model if its vectors are scaled to length 1. The
// lengths of the model then mean nothing, so all steps are 0.
func (f ModelFingerprint) Normalized() ModelFingerprint {
	f = slices.Clone(f)
	for row := range slices.Chunk(f, fingerprintRowBytes) {
		binary.LittleEndian.PutUint32(row, 0)
	}
	return f
}

// IsNormalized reports whether the fingerprint is a result of Normalized.
func (f ModelFingerprint) IsNormalized() bool {
	for at := 0; at+fingerprintRowBytes <= len(f); at += fingerprintRowBytes {
		if binary.LittleEndian.Uint32(f[at:]) != 0 {
			return false
		}
	}
	return len(f) > 0
}
