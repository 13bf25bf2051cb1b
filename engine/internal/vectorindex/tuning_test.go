package vectorindex

import (
	"bytes"
	"io"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
)

// TestTuningAfterAStart checks that the measured ef survives a restart, and that a damaged file
// does no harm.
func TestTuningAfterAStart(t *testing.T) {
	b := newBench(t, 2, api.Euclid)
	ef := func() int { return b.EfFor(&b.spec.HNSW, MeasuredHits) }
	b.SetEf(64, GrowthMin+GrowthStep)
	b.Close()
	if b.open(); ef() != 64 || b.Growth() != GrowthMin+GrowthStep {
		t.Errorf("ef %d and growth %d after a restart, want 64 and %d", ef(), b.Growth(), GrowthMin+GrowthStep)
	}
	set := b.VectorSet()
	for _, damage := range [][]byte{nil, []byte("vdrecal\x01"), bytes.Repeat([]byte{0xff}, tuningFileSize),
		encodeTuning(storage.VectorSet{Shard: 2}, 64, 0, GrowthMin),
		encodeTuning(storage.VectorSet{Shard: 1, Number: 1}, 64, 0, GrowthMin),
		encodeTuning(set, EfMax+1, 0, GrowthMin), encodeTuning(set, 64, remediesEnd, GrowthMin),
		encodeTuning(set, 64, 0, GrowthMax+1)} {
		err := b.store.WriteFile(tuningName(set), func(w io.Writer) error {
			_, err := w.Write(damage)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		b.Close()
		if b.open(); ef() != api.UncalibratedEf {
			t.Errorf("ef %d from the file % x", ef(), damage)
		}
	}
}

func FuzzDecodeTuning(f *testing.F) {
	set := storage.VectorSet{Shard: 1, Number: 2}
	f.Add(encodeTuning(set, 64, MoreLinks, GrowthMax))
	f.Add([]byte(tuningMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		ef, r, g, err := decodeTuning(b, set)
		if err == nil && !bytes.Equal(encodeTuning(set, ef, r, g), b) {
			t.Errorf("% x reads as %d, %v and %d, which is written as % x", b, ef, r.Names(), g, encodeTuning(set, ef, r, g))
		}
	})
}
