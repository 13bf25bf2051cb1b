package vectorindex

import (
	"math"
	"slices"

	"github.com/x448/float16"

	"github.com/vectord/vectord/api"
)

// float16Max is the largest finite half-precision float.
const float16Max = 65504

// roundTo rounds the components in place to values that a datatype can hold. uint8 rounds down to a
// whole number from 0 to 255. float16 rounds to the nearest finite half-precision float (IEEE 754
// binary16), and ties to even.
func roundTo(datatype string, values []float32) {
	switch datatype {
	case api.Uint8:
		for i, x := range values {
			values[i] = float32(math.Floor(float64(min(max(x, 0), 255))))
		}
	case api.Float16:
		for i, x := range values {
			values[i] = float16.Fromfloat32(min(max(x, -float16Max), float16Max)).Float32()
		}
	}
}

// roundingErrorMax is how far rounding may move a model's vector, as a share of its length. That
// leaves a cosine of 0.995.
const roundingErrorMax = 0.1

// CheckEmbedded returns an error if the datatype cannot hold a vector that a model has made.
// Clients choose the datatype for their own vectors, so those are rounded without a check.
func (s *Spec) CheckEmbedded(model string, v []float32) error { return s.checkRounding(model, v, 0) }

// CheckModel is CheckEmbedded for the vectors of a fingerprint.
func (s *Spec) CheckModel(model string, f api.ModelFingerprint) error {
	if !s.Rounds() {
		return nil
	}
	var lift float32
	if s.datatype == api.Uint8 {
		lift = 0.5 // a fingerprint may have 2.99 for 3, which uint8 would round down
	}
	for _, v := range f.Vectors() {
		if err := s.checkRounding(model, v, lift); err != nil {
			return err
		}
	}
	return nil
}

// Rounds reports whether the datatype changes components.
func (s *Spec) Rounds() bool { return s.datatype == api.Uint8 || s.datatype == api.Float16 }

// checkRounding adds lift to each component before it rounds it.
func (s *Spec) checkRounding(model string, v []float32, lift float32) error {
	if !s.Rounds() {
		return nil
	}
	v = slices.Clone(v)
	if s.Distance == api.Cosine && !s.keepsLength() {
		api.Normalize(v)
	}
	rounded := make([]float32, len(v))
	for i, x := range v {
		rounded[i] = x + lift
	}
	roundTo(s.datatype, rounded)
	var lost, whole float64
	for i, x := range v {
		d := float64(x - rounded[i])
		lost, whole = lost+d*d, whole+float64(x)*float64(x)
	}
	if lost <= roundingErrorMax*roundingErrorMax*whole {
		return nil
	}
	return api.Refuse(api.KindUnsupported, api.CodeModelMismatch,
		"the collection has the datatype %s, which cannot hold the vectors of model %q: "+
			"send vectors instead of texts, or use a collection with the datatype float32", s.datatype, model)
}
