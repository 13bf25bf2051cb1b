package rest

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// AppendFloats appends the components of a vector.
func AppendFloats(dst []byte, v []float32) []byte {
	dst = append(dst, '[')
	for i, x := range v {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = AppendFloat(dst, x)
	}
	return append(dst, ']')
}

// AppendFloat appends the shortest text that reads back as the same float32.
func AppendFloat(dst []byte, x float32) []byte {
	if dst, ok := appendFraction(dst, x); ok {
		return dst
	}
	return jsontext.AppendFloat(dst, float64(api.Finite(float64(x))), 32)
}

// CheckFinite refuses numbers that JSON cannot represent.
func CheckFinite(v []float32) error {
	for i, x := range v {
		if x-x != 0 {
			return fmt.Errorf("component %d of the vector is %v", i, x)
		}
	}
	return nil
}

// appendFraction appends the shortest decimal that reads back as x, like jsontext.AppendFloat, or
// returns false and leaves dst unchanged. It is a fast path for the components of vectors, which
// are most of the bytes that the server writes.
//
// It multiplies x by a power of ten so that nine digits precede the point. In a float64, this takes
// only one rounding.
//
// Then it drops one or two of the last digits, if the rounded decimal still reads back as x. That
// is so if the decimal differs from x by less than half the distance between x and the next
// float32. The variable half has this limit, multiplied by the same power of ten. If the remaining
// digits end with zeros, these are dropped too.
//
// If a rounding error could matter, which is rare, appendFraction returns false.
func appendFraction(dst []byte, x float32) ([]byte, bool) {
	const (
		least, beyond = 1e-5, 1 // the range of |x|
		fractionBits  = 1<<23 - 1
		margin        = 1e-3 // far more than the rounding errors
	)
	magnitude := math.Float32bits(x) &^ (1 << 31)
	a := math.Float32frombits(magnitude)
	if !(a >= least && a < beyond) || magnitude&fractionBits == 0 { // at a power of two the distances to the two neighbours differ
		return dst, false
	}
	decimals := 9 // digits after the point
	for limit := float32(0.1); a < limit; limit /= 10 {
		decimals++
	}
	scaled := float64(a) * powersOfTen[decimals]
	half := float64(math.Float32frombits(magnitude&^fractionBits)) * 0x1p-24 * powersOfTen[decimals]

	hundreds, tens, ones := uint64(scaled/100+0.5), uint64(scaled/10+0.5), uint64(scaled+0.5)
	off100, off10, off1 := math.Abs(scaled-float64(100*hundreds)), math.Abs(scaled-float64(10*tens)),
		math.Abs(scaled-float64(ones))
	if math.Abs(off100-half) < margin || math.Abs(off10-half) < margin || off100 > 50-margin || off10 > 5-margin || off1 > 0.5-margin || half > 50-margin {
		return dst, false
	}
	digits := ones
	if off10 < half {
		digits = tens
		decimals--
	}
	if off100 < half {
		digits = hundreds
		decimals--
		for digits%10 == 0 {
			digits /= 10
			decimals--
		}
	}
	if x < 0 {
		dst = append(dst, '-')
	}
	// Write sixteen digits; only the last ones are used.
	var text [18]byte
	binary.LittleEndian.PutUint64(text[2:], asciiDigits(digits/1e8))
	binary.LittleEndian.PutUint64(text[10:], asciiDigits(digits%1e8))
	from := len(text) - decimals
	text[from-2], text[from-1] = '0', '.'
	return append(dst, text[from-2:]...), true
}

// asciiDigits returns the eight digits of x, with the first one in the lowest byte. It splits x
// into halves, pairs and digits, working on all parts in parallel.
func asciiDigits(x uint64) uint64 {
	x = x/10000 | x%10000<<32
	hundreds := x * 10486 >> 20 & (0x7f<<32 | 0x7f) // x/100 of each half
	x = hundreds | (x-100*hundreds)<<16
	tens := x * 103 >> 10 & (0xf<<48 | 0xf<<32 | 0xf<<16 | 0xf)
	return (tens | (x-10*tens)<<8) + 0x3030303030303030
}
