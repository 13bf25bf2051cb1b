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
	b.SetEf(64, GrowthMin+GrowthStep, Measurement{})
	b.Close()
	b.open()
	if ef() != 64 || b.Growth() != GrowthMin+GrowthStep {
		t.Errorf("ef %d and growth %d after a restart, want 64 and %d", ef(), b.Growth(), GrowthMin+GrowthStep)
	}
	set := b.VectorSet()
	for _, damage := range [][]byte{nil, []byte("vdrecal\x01"), bytes.Repeat([]byte{0xff}, tuningFileSize),
		savedTuning{of: storage.VectorSet{Shard: 2}, ef: 64}.encode(),
		savedTuning{of: storage.VectorSet{Shard: 1, Number: 1}, ef: 64}.encode(),
		savedTuning{of: set, ef: EfMax + 1}.encode(), savedTuning{of: set, ef: 64, remedies: remediesEnd}.encode(),
		savedTuning{of: set, ef: 64, measured: Measurement{Recall: 2}}.encode(),
		savedTuning{of: set, ef: 64, growth: GrowthMax + 1}.encode(), append(savedTuning{of: set, ef: 64}.encode(), 0)} {
		err := b.store.WriteFile(tuningName(set), func(w io.Writer) error {
			_, err := w.Write(damage)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		b.Close()
		b.open()
		if ef() != api.UncalibratedEf {
			t.Errorf("ef %d from the file % x", ef(), damage)
		}
	}
}

func FuzzDecodeTuning(f *testing.F) {
	set := storage.VectorSet{Shard: 1, Number: 2}
	f.Add(savedTuning{set, 64, GrowthMax, MoreLinks, Measurement{7, 1000, 300, 0.96}}.encode())
	f.Add([]byte(tuningMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := decodeTuning(b, set); err == nil && !bytes.Equal(s.encode(), b) {
			t.Errorf("% x reads as %+v, which is written as % x", b, s, s.encode())
		}
	})
}
