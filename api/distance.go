package api

import (
	"math"
)

// Distance is the measure by which vectors are compared.
type Distance uint8

// The distances. The zero value is invalid, so that a forgotten distance is an error.
const (
	Cosine    Distance = iota + 1 // dot product of the normalized vectors; larger is nearer
	Dot                           // dot product; larger is nearer
	Euclid                        // L2 distance; smaller is nearer
	Manhattan                     // L1 distance; smaller is nearer
)

var distanceNames = [...]string{Cosine: "Cosine", Dot: "Dot", Euclid: "Euclid", Manhattan: "Manhattan"}

// Valid reports whether d is one of the four distances.
func (d Distance) Valid() bool { return d >= Cosine && d <= Manhattan }

// String returns the name of the distance in the API, such as "Cosine".
func (d Distance) String() string {
	if !d.Valid() {
		return "unknown distance"
	}
	return distanceNames[d]
}

// ParseDistance parses the name of a distance, as String writes it.
func ParseDistance(s string) (Distance, error) {
	for d := Cosine; d <= Manhattan; d++ {
		if distanceNames[d] == s {
			return d, nil
		}
	}
	return 0, Errorf(KindInvalid, "unknown distance %q, expected one of Cosine, Euclid, Dot, Manhattan", s)
}

// MarshalText implements encoding.TextMarshaler.
func (d Distance) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Distance) UnmarshalText(b []byte) (err error) {
	*d, err = ParseDistance(string(b))
	return err
}

// LargerIsNearer reports whether a larger score means a nearer vector.
func (d Distance) LargerIsNearer() bool { return d == Cosine || d == Dot }

// Nearer reports whether score a is nearer than score b.
func (d Distance) Nearer(a, b float32) bool {
	if d.LargerIsNearer() {
		return a > b
	}
	return a < b
}

// Finite converts x to the nearest float32. An infinity becomes the largest finite value, and NaN
// becomes 0. Scores are always finite, because JSON has no other numbers.
func Finite(x float64) float32 {
	if x != x {
		return 0
	}
	return float32(min(max(x, -math.MaxFloat32), math.MaxFloat32))
}

// Normalize scales v to length 1 in place. Points and queries of a Cosine collection are kept in
// this form. It does not change a zero vector. Nor does it change a vector whose length is 1 except
// for rounding, so that normalizing twice gives the same result as normalizing once.
func Normalize(v []float32) {
	var sum float64
	for _, x := range v {
		sum += float64(x) * float64(x)
	}
	if sum == 0 || math.Abs(sum-1) < 1e-6 {
		return
	}
	scale := 1 / math.Sqrt(sum)
	for i, x := range v {
		v[i] = float32(float64(x) * scale)
	}
}
